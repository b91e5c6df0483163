//! Finds the workloads and pods of a release that the operator [does not support](operator_plan::plan::release).
//!
//! The agents' version is not enough, because a pod template can be older than its image. The operator would change such a
//! template, and so restart its pods. Every supported template has the annotation [`names::DNS_BASELINE`], and that of the servers
//! also has [`names::DEFAULTS`].

use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Resource, ResourceExt as _};

use crate::objects::{Workload, mounted_files};
use crate::snapshot::Snapshot;
use crate::trial::former_template;
use crate::{names, pod_status};
use operator_api::k8s::annotation;
use operator_plan::plan::release;

/// Kind and name of the first such object.
pub(super) fn unsupported_object(snapshot: &Snapshot) -> Option<String> {
    let objects = &snapshot.objects;
    let mut sets = objects.servers.iter().chain(&objects.clients);
    if let Some(set) = sets.find(|set| template_lacks(*set, names::DNS_BASELINE)) {
        return Some(format!("StatefulSet {}", set.name_any()));
    }
    if let Some(set) = &objects.daemon_set
        && template_lacks(set, names::DNS_BASELINE)
    {
        return Some(format!("DaemonSet {}", set.name_any()));
    }
    if let Some(pod) = objects.pods.iter().find(|pod| lacks_files(pod)) {
        return Some(format!("Pod {}", pod.name_any()));
    }

    // Admission may remove the annotations of a pod, so they count only for pods that have outlived their StatefulSet.
    let Some(servers) = &objects.servers else {
        let mut pods = objects.server_pods(&snapshot.name);
        let (_, pod) = pods.find(|(_, pod)| lacks(&pod.metadata, names::DEFAULTS))?;
        return Some(format!("Pod {}", pod.name_any()));
    };

    // Agents that respond report their version themselves.
    let status = snapshot.stored_status.as_ref();
    let version = status.and_then(|status| status.version.as_deref());
    let ran_old_agents =
        snapshot.answers.is_empty() && version.is_some_and(release::is_unsupported);
    let is_unsupported = ran_old_agents || template_lacks(servers, names::DEFAULTS);
    is_unsupported.then(|| format!("StatefulSet {}", servers.name_any()))
}

/// Whether the template, or the one that a rollback would restore, lacks an annotation.
fn template_lacks(set: &(impl Resource + Workload), key: &str) -> bool {
    let lacks_key = |template: &PodTemplateSpec| {
        let metadata = template.metadata.as_ref();
        metadata.is_some_and(|metadata| lacks(metadata, key))
    };
    set.template().is_some_and(lacks_key) || former_template(set).as_ref().is_some_and(lacks_key)
}

/// Whether an operator has labelled this pod or template with a revision, but has not given it an annotation.
fn lacks(metadata: &ObjectMeta, key: &str) -> bool {
    !pod_status::revision(metadata).is_empty() && annotation(metadata, key).is_none()
}

/// Whether an operator has labelled this pod with a revision, but the pod has no configuration files of that revision.
fn lacks_files(pod: &Pod) -> bool {
    !pod_status::revision(&pod.metadata).is_empty() && mounted_files(pod.spec.as_ref()).is_none()
}
