//! Observes and creates the `ConsulSnapshot` that comes before a change of the image or a scale-down.
//!
//! Its name has the generation of the spec, so the resource is the only record. It has no owner and belongs to no
//! schedule: it outlives the cluster, and takes no snapshot's place in a retention.

use futures::future::{BoxFuture, FutureExt as _};
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, ResourceExt as _};

use super::objects::{Workload as _, replica_count};
use super::trial::Fallback;
use super::{Error, Kube, names, pod_status, post_params};
use operator_api::crd::{
    ConsulSnapshot, ConsulSnapshotSchedule, ConsulSnapshotSpec, ConsulSnapshotStatus, JobPhase,
};
use operator_api::k8s::set_label;
use operator_backup::job::short;
use operator_plan::common_metadata;
use operator_plan::observe::{SafetySnapshot, SafetySnapshotState};

/// Label of such a snapshot: name of its cluster.
const BEFORE_CHANGE: &str = "consulcluster.dev/before-change";

/// How far the servers are with another image or a lower number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    /// There is none.
    None,
    /// Some servers are changed, or the change is being reverted. No new snapshot is taken.
    Begun,
    /// No server is changed yet.
    Ahead,
}

/// `images` are those of the servers' pods.
fn image_change(images: &[&str], wanted: &str) -> Change {
    match images.iter().filter(|image| **image != wanted).count() {
        0 => Change::None,
        others if others == images.len() => Change::Ahead,
        _ => Change::Begun,
    }
}

/// The number of servers is only even on the way from one size to another.
fn scale_down(replicas: usize, wanted: usize) -> Change {
    match replicas {
        _ if replicas <= wanted => Change::None,
        _ if replicas.is_multiple_of(2) => Change::Begun,
        _ => Change::Ahead,
    }
}

/// None if it is verified.
fn state_of(status: ConsulSnapshotStatus) -> Option<SafetySnapshotState> {
    let message = status.message.unwrap_or_default();
    let is_stuck = status.conditions.iter().any(|c| c.reason == "PodProblem");
    Some(match status.phase {
        JobPhase::Completed => return None,
        JobPhase::Failed => SafetySnapshotState::Failed(message),
        JobPhase::Running if !is_stuck => SafetySnapshotState::Running(String::new()),
        JobPhase::Running | JobPhase::Pending => SafetySnapshotState::Running(message),
    })
}

impl Kube {
    /// The snapshot that a change waits for. Reads nothing while there is no change.
    pub(super) fn observe_safety_snapshot(
        &self,
    ) -> BoxFuture<'_, Result<Option<SafetySnapshot>, Error>> {
        async move {
            let change = self.change()?;
            // A broken destination must not stop a change that release 0.3.0 carried out.
            let is_new = super::defaults::are_noted(&self.cluster.metadata);
            let asked = self.cluster.spec.update_policy.snapshot_before_change;
            if !asked.unwrap_or(is_new) || change == Change::None {
                return Ok(None);
            }
            let name = self.safety_snapshot_name();
            // An error of the observation would hold up repairs, too.
            let state = match self.safety_snapshot_state(&name, change).await {
                Ok(state) => state,
                Err(error) => Some(SafetySnapshotState::Running(error.to_string())),
            };
            Ok(state.map(|state| SafetySnapshot { name, state }))
        }
        .boxed()
    }

    async fn safety_snapshot_state(
        &self,
        name: &str,
        change: Change,
    ) -> Result<Option<SafetySnapshotState>, Error> {
        Ok(match self.api::<ConsulSnapshot>().get_opt(name).await? {
            Some(found) => state_of(found.status.unwrap_or_default()),
            None if change == Change::Begun => None,
            None => self.schedule().await?.map(|_| SafetySnapshotState::Due),
        })
    }

    /// Creates the snapshot, with the destination and the limits of the schedule. Safe to repeat.
    pub(super) fn take_safety_snapshot<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>> {
        async move {
            let Some(ConsulSnapshotSchedule { spec, .. }) = self.schedule().await? else {
                return Err(Error::Changed("the schedule was deleted".to_owned()));
            };
            let spec = ConsulSnapshotSpec {
                cluster: spec.cluster,
                destination: spec.destination,
                time_limit_seconds: spec.time_limit_seconds,
                resources: spec.resources,
            };
            let mut snapshot = ConsulSnapshot::new(name, spec);
            let metadata = &mut snapshot.metadata;
            set_label(metadata, "app.kubernetes.io/managed-by", names::MANAGER);
            set_label(metadata, BEFORE_CHANGE, &self.name);
common_metadata::add(metadata, &self.cluster.spec.common_metadata);
            self.check_leadership()?;
            let error = match self.api().create(&post_params(), &snapshot).await {
                Ok(_) => return Ok(()),
                Err(kube::Error::Api(status)) if status.code == 409 => return Ok(()),
                Err(error) => Error::from(error),
            };
            Err(match error.refusal() {
                Some(refusal) => Error::Incomplete(format!(
                    "{refusal}; set spec.updatePolicy.snapshotBeforeChange to false to continue without it"
                )),
                None => error,
            })
        }
        .boxed()
    }

    fn change(&self) -> Result<Change, Error> {
        let (Some(set), None) = (&self.objects.servers, self.objects.hibernation()) else {
            return Ok(Change::None);
        };
        // Admission may rewrite the image of a pod, so that of its template counts.
        let (last_ready, latest) = (Fallback::next(set), set.revision());
        let images: Vec<&str> = (self.objects.server_pods(&self.name))
            .filter_map(|(_, pod)| match pod_status::revision(&pod.metadata) {
                revision if revision == last_ready.revision => last_ready.image.as_deref(),
                revision if revision == latest => pod_status::template_image(set),
                _ => pod_status::agent_image(pod.spec.as_ref()),
            })
            .collect();
        let image = image_change(&images, &self.image()?);
        Ok(image.max(scale_down(replica_count(set), self.desired.servers)))
    }

    /// At most 63 characters. The UID tells it from those of an earlier cluster with the same name.
    fn safety_snapshot_name(&self) -> String {
        let metadata = &self.cluster.metadata;
        let start: String = self.name.chars().take(36).collect();
        let generation = metadata.generation.unwrap_or_default();
        let uid = short(metadata.uid.as_deref().unwrap_or_default());
        format!("{start}-before-{generation}-{uid}")
    }

    /// The first schedule of this cluster by name that is not suspended. Not listed as typed objects, so that one that
    /// this version cannot read does not affect the cluster.
    async fn schedule(&self) -> Result<Option<ConsulSnapshotSchedule>, Error> {
        let resource = ApiResource::erase::<ConsulSnapshotSchedule>(&());
        let client = self.shared.client.clone();
        let api: Api<DynamicObject> = Api::namespaced_with(client, &self.namespace, &resource);
        let all = api.list(&ListParams::default()).await?.items.into_iter();
        let readable = all.filter_map(|object| object.try_parse::<ConsulSnapshotSchedule>().ok());
        let active = readable.filter(|one| one.spec.cluster == self.name && !one.spec.suspend);
        Ok(active.min_by_key(|schedule| schedule.name_any()))
    }
}
