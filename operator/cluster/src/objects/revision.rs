//! The revision label, which shows whether a pod was started with the current spec.

use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::names;
use crate::pod_status;
use operator_api::k8s::annotate;

/// Metadata and pod template of a workload that exists.
pub(super) type Live<'a> = (&'a ObjectMeta, &'a PodTemplateSpec);

/// Hashes of the pod template and the configuration that pods are started with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Revision {
    /// Covers the template and the part of the configuration that needs a restart.
    pub current: String,
    /// Covers the whole configuration. Release 0.1.0 used this hash as the label.
    pub former: String,
    /// Covers the same as `current`, except for the resources of the agent.
    pub without_resources: String,
}

/// Maximum number of labels in the annotation [`names::RESIZABLE`]. Pods get the newest label soon after a change, so older ones
/// are not needed.
const RESIZABLE_MAX: usize = 8;

impl Revision {
    /// The label for the pods of a workload.
    ///
    /// An operator upgrade must not restart pods, so a workload keeps its label from release 0.1.0 while the current hash is
    /// unchanged. After a configuration change, that label can no longer be computed, so an annotation maps it to the current
    /// hash. This is needed as long as upgrades from release 0.1.0 are supported.
    pub(super) fn label(&self, workload: &mut ObjectMeta, live: Option<Live<'_>>) -> String {
        let former = live.and_then(|live| self.former_label(live));
        if let Some(label) = &former {
            annotate(workload, names::FORMER_REVISION, self.stands_for(label));
        }
        former.unwrap_or_else(|| self.current.clone())
    }

    /// The live template's label, if it is a release 0.1.0 label that is equivalent to the current hash.
    fn former_label(&self, (metadata, template): Live<'_>) -> Option<String> {
        let label = pod_status::revision(template.metadata.as_ref()?);
        let annotations = metadata.annotations.as_ref();
        let noted = annotations.and_then(|all| all.get(names::FORMER_REVISION));
        let is_same = label == self.former || noted == Some(&self.stands_for(&label));
        (label != self.current && is_same).then_some(label)
    }

    fn stands_for(&self, label: &str) -> String {
        format!("{label}={}", self.current)
    }

    /// Records in an annotation which revision labels differ from `label` only in the agent's resources. This cannot be
    /// recomputed from a pod, because the hashes cover the resources as written in the spec, and the API server stores them in
    /// normalized form.
    pub(super) fn note_resizable(
        &self,
        workload: &mut ObjectMeta,
        label: &str,
        live: Option<Live<'_>>,
    ) {
        let noted = live.and_then(|(live, _)| live.annotations.as_ref()?.get(names::RESIZABLE));
        let (hash, labels) = noted
            .and_then(|noted| noted.split_once(' '))
            .unwrap_or_default();
        let mut labels: Vec<&str> = labels.split(' ').collect();
        labels.retain(|other| hash == self.without_resources && *other != label);
        labels.push(label);
        let newest = labels.split_off(labels.len().saturating_sub(RESIZABLE_MAX));
        let note = format!("{} {}", self.without_resources, newest.join(" "));
        annotate(workload, names::RESIZABLE, note);
    }
}
