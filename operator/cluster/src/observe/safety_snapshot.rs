//! The `ConsulSnapshot` that a change of the image or a scale-down waits for.

use crate::objects::{Workload as _, replica_count};
use crate::pod_status;
use crate::snapshot::{SafetySnapshotLookup, Snapshot};
use crate::trial::Fallback;
use operator_api::crd::{ConsulSnapshotStatus, JobPhase};
use operator_backup::job::short;
use operator_plan::observe::{SafetySnapshot, SafetySnapshotState};
use operator_plan::plan::MAX_SERVERS;

/// Progress of an image change or a scale-down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    /// No change needs a snapshot.
    None,
    /// Some servers are changed, or the change is being reverted. No new snapshot is taken.
    Begun,
    /// No server has been changed yet.
    Ahead,
}

/// The snapshot that the change to this image, or to fewer servers, waits for.
pub(super) fn observe(snapshot: &Snapshot, image: &str) -> Option<SafetySnapshot> {
    let state = match (change(snapshot, image), &snapshot.safety_snapshot) {
        (Change::None, _) | (_, SafetySnapshotLookup::Skipped) => return None,
        (_, SafetySnapshotLookup::Found(status)) => state_of(status)?,
        (_, SafetySnapshotLookup::Failed(error)) => SafetySnapshotState::Running(error.clone()),
        (Change::Ahead, SafetySnapshotLookup::Absent { schedule: Some(_) }) => {
            SafetySnapshotState::Due
        }
        (_, SafetySnapshotLookup::Absent { .. }) => return None,
    };
    Some(SafetySnapshot {
        name: name(snapshot),
        state,
    })
}

/// Progress of the change to this image, or to fewer servers.
pub(crate) fn change(snapshot: &Snapshot, image: &str) -> Change {
    let Snapshot {
        cluster, objects, ..
    } = snapshot;
    if cluster.spec.update_policy.snapshot_before_change == Some(false) {
        return Change::None;
    }
    let (Some(set), None) = (&objects.servers, objects.hibernation()) else {
        return Change::None;
    };

    // Use the image of the pod's template, because admission may rewrite the image in the pod.
    let last_ready = Fallback::next(set);
    let latest = set.revision();
    let images: Vec<&str> = objects
        .server_pods(&snapshot.name)
        .filter_map(|(_, pod)| match pod_status::revision(&pod.metadata) {
            revision if revision == last_ready.revision => last_ready.image.as_deref(),
            revision if revision == latest => pod_status::template_image(set),
            _ => pod_status::agent_image(pod.spec.as_ref()),
        })
        .collect();

    let servers = usize::try_from(cluster.spec.servers)
        .unwrap_or(0)
        .min(MAX_SERVERS);
    image_change(&images, image).max(scale_down(replica_count(set), servers))
}

/// The name of the `ConsulSnapshot`, at most 63 characters long. The UID distinguishes it from the snapshots of an earlier
/// cluster with the same name.
pub(crate) fn name(snapshot: &Snapshot) -> String {
    let metadata = &snapshot.cluster.metadata;
    let start: String = snapshot.name.chars().take(36).collect();
    let generation = metadata.generation.unwrap_or_default();
    let uid = short(metadata.uid.as_deref().unwrap_or_default());
    format!("{start}-before-{generation}-{uid}")
}

/// Progress of an image change, given the images of the server pods.
fn image_change(images: &[&str], wanted: &str) -> Change {
    match images.iter().filter(|image| **image != wanted).count() {
        0 => Change::None,
        others if others == images.len() => Change::Ahead,
        _ => Change::Begun,
    }
}

/// Progress of a scale-down. An even replica count means that it has begun, because valid cluster sizes are odd.
fn scale_down(replicas: usize, wanted: usize) -> Change {
    match replicas {
        _ if replicas <= wanted => Change::None,
        _ if replicas.is_multiple_of(2) => Change::Begun,
        _ => Change::Ahead,
    }
}

/// The state of an unfinished or failed snapshot. `None` once it is completed and verified.
fn state_of(status: &ConsulSnapshotStatus) -> Option<SafetySnapshotState> {
    let message = status.message.clone().unwrap_or_default();
    let is_stuck = status.conditions.iter().any(|c| c.reason == "PodProblem");
    Some(match status.phase {
        JobPhase::Completed => return None,
        JobPhase::Failed => SafetySnapshotState::Failed(message),
        JobPhase::Running if !is_stuck => SafetySnapshotState::Running(String::new()),
        JobPhase::Running | JobPhase::Pending => SafetySnapshotState::Running(message),
    })
}
