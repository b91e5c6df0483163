//! Compares the metadata of pods and their templates with `spec.commonMetadata`.

use serde_json::Value;

use operator_api::crd::ConsulCluster;
use operator_api::k8s::types::{ObjectMeta, PodTemplateSpec};
use operator_plan::common_metadata;

/// The patch for a pod template's metadata. `None` if it is up to date.
pub(crate) fn template_changes(
    cluster: &ConsulCluster,
    template: &PodTemplateSpec,
) -> Option<Value> {
    pod_changes(cluster, template.metadata.as_ref()?)
}

/// The patch for a pod's metadata, ignoring the keys of `spec.podMetadata`.
pub(crate) fn pod_changes(cluster: &ConsulCluster, live: &ObjectMeta) -> Option<Value> {
    let spec = &cluster.spec;
    let own = spec.pod_metadata.clone().unwrap_or_default();
    common_metadata::patch(live, &spec.common_metadata, &own)
}
