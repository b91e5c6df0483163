//! Observes the progress of the data copy from another cluster, for `spec.bootstrap.from`.

use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt as _;

use super::bootstrap_state;
use crate::objects::{self, Object as _};
use crate::snapshot::{KubeObjects, Snapshot};
use crate::{names, pod_status};
use operator_api::crd::{BootstrapSource, ConsulCluster, Copied};
use operator_backup::data_copy;
use operator_plan::observe::{BootstrapState, CopyState};
use operator_plan::status::completed_copy;

/// Whether the pod copies data.
pub(crate) fn is_copy(pod: &Pod) -> bool {
    let role = pod.labels().get(names::ROLE);
    role.is_some_and(|role| role == names::DATA_COPY)
}

/// The source of the data, while a formed cluster waits for its copy.
pub(crate) fn awaited_source(cluster: &ConsulCluster) -> Option<&BootstrapSource> {
    let is_formed = matches!(bootstrap_state(cluster), BootstrapState::Done(_));
    if !is_formed || finished(cluster).is_some() {
        return None;
    }
    cluster.spec.copies_from()
}

/// Whether an unfinished copy has pods although the spec no longer asks for it.
pub(crate) fn is_unwanted(cluster: &ConsulCluster, objects: &KubeObjects) -> bool {
    !objects.copies.is_empty()
        && completed_copy(cluster.status.as_ref()).is_none()
        && cluster.spec.copies_from().is_none()
}

/// The state of the copy, and its record for the status. There is no record if the spec asks for no copy and none was
/// done.
pub(super) fn observe(snapshot: &Snapshot, image: &str) -> (CopyState, Option<Copied>) {
    let Snapshot { cluster, copy, .. } = snapshot;
    let Some(from) = cluster.spec.copies_from() else {
        return (
            CopyState::Due,
            completed_copy(cluster.status.as_ref()).cloned(),
        );
    };
    if let Some(record) = finished(cluster) {
        return (CopyState::Done, Some(record));
    }

    let pods = snapshot.objects.copies.as_slice();
    let mut state = copy.job.as_ref().map_or(CopyState::Due, |job| {
        let uid = cluster.metadata.uid.as_deref().unwrap_or_default();
        let wanted = objects::data_copy(cluster, from, image);
        let revision = pod_status::revision(wanted.metadata());
        data_copy::state(job, pods, uid, &revision, snapshot.now)
    });
    // Report missing Secrets in advance. Otherwise the pod would not start, and only its Events would say why.
    if state == CopyState::Due
        && awaited_source(cluster).is_some()
        && let Some(missing) = missing_secret(from, &copy.secrets)
    {
        state = CopyState::Blocked(missing);
    }

    let job = copy.job.as_ref().map(|job| (job, pods));
    let record = data_copy::record(&from.address, &state, job);
    (state, Some(record))
}

/// The record of a copy that was completed or skipped.
fn finished(cluster: &ConsulCluster) -> Option<Copied> {
    let status = cluster.status.as_ref();
    completed_copy(status)
        .cloned()
        .or_else(|| data_copy::skipped(status))
}

/// Describes the first missing Secret or key among those that the spec names.
fn missing_secret(from: &BootstrapSource, secrets: &[Secret]) -> Option<String> {
    from.secrets().find_map(|(field, name, key)| {
        let Some(secret) = secrets.iter().find(|secret| secret.name_any() == name) else {
            return Some(format!(
                "{field}: there is no Secret \"{name}\" in this namespace: create it"
            ));
        };
        let value = secret.data.as_ref().and_then(|data| data.get(key));
        value.is_none_or(|value| value.0.is_empty()).then(|| {
            format!("{field}: the Secret \"{name}\" has no value for the key \"{key}\": add it")
        })
    })
}
