//! Finds the workloads and pods of a release that the operator [does not support](operator_plan::plan::release).

use k8s_openapi::api::core::v1::{PodSpec, PodTemplateSpec};
use kube::{Resource, ResourceExt as _};

use crate::objects::{Workload, mounted_files};
use crate::pod_status;
use crate::snapshot::Snapshot;
use crate::trial::former_template;
use operator_plan::plan::release;
use operator_plan::pods;

/// Kind and name of the first such object.
pub(super) fn unsupported_object(snapshot: &Snapshot) -> Option<String> {
    let objects = &snapshot.objects;
    let mut sets = objects.servers.iter().chain(&objects.clients);
    if let Some(set) = sets.find(|set| has_unsupported_template(*set)) {
        return Some(format!("StatefulSet {}", set.name_any()));
    }
    if let Some(set) = &objects.daemon_set
        && has_unsupported_template(set)
    {
        return Some(format!("DaemonSet {}", set.name_any()));
    }
    for pod in &objects.pods {
        if lacks_files(&pod_status::revision(&pod.metadata), pod.spec.as_ref()) {
            return Some(format!("Pod {}", pod.name_any()));
        }
    }

    // Agents that respond report their version themselves.
    let servers = objects.servers.as_ref()?;
    if !snapshot.answers.is_empty() {
        return None;
    }
    let status = snapshot.stored_status.as_ref();
    let is_unsupported = match status.and_then(|status| status.version.as_deref()) {
        Some(version) => release::is_unsupported(version),
        // A hibernated cluster may have no version in its status. Every revision of a supported release has the OS selector.
        None => {
            objects.hibernation().is_some() && !servers.template().is_some_and(pods::selects_os)
        }
    };
    is_unsupported.then(|| format!("StatefulSet {}", servers.name_any()))
}

/// Whether the template, or the one that a rollback would restore, has an unsupported form.
fn has_unsupported_template(set: &(impl Resource + Workload)) -> bool {
    let is_unsupported = |template: &PodTemplateSpec| {
        lacks_files(
            &pod_status::template_revision(template),
            template.spec.as_ref(),
        )
    };
    set.template().is_some_and(is_unsupported)
        || former_template(set).as_ref().is_some_and(is_unsupported)
}

/// Whether an operator has labelled this pod with a revision, but the pod has no configuration files of that revision.
fn lacks_files(revision: &str, pod: Option<&PodSpec>) -> bool {
    !revision.is_empty() && mounted_files(pod).is_none()
}
