//! Reads the snapshots, restores, schedules and data copies that concern a cluster.

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use super::Reader;
use crate::observe::data_copy;
use crate::observe::safety_snapshot::{self, Change};
use crate::snapshot::{CopyObjects, KubeObjects, SafetySnapshotLookup, Snapshot};
use crate::{Error, names};
use operator_api::crd::{ConsulRestore, ConsulSnapshot, ConsulSnapshotSchedule, JobPhase};
use operator_backup::initial_restore::{self, Attempts};
use operator_backup::{JOB, job_status};

impl Reader<'_> {
    /// Kind and name of a running snapshot or restore of this cluster, if a hibernation is about to begin. They are listed as
    /// dynamic objects, so that an object that this version cannot parse does not affect the cluster.
    pub(super) async fn running_backup(
        &self,
        objects: &KubeObjects,
    ) -> Result<Option<String>, Error> {
        if !self.cluster.spec.hibernate || objects.hibernation().is_some() {
            return Ok(None);
        }

        let running = json!(JobPhase::Running);
        for resource in [
            ApiResource::erase::<ConsulSnapshot>(&()),
            ApiResource::erase::<ConsulRestore>(&()),
        ] {
            let client = self.client.clone();
            let api: Api<DynamicObject> = Api::namespaced_with(client, self.namespace, &resource);
            let all = api.list(&ListParams::default()).await?;
            let found = all.items.iter().find(|object| {
                let spec = &object.data["spec"];
                let status = &object.data["status"];
                spec["cluster"] == self.name && status["phase"] == running
            });
            if let Some(found) = found {
                return Ok(Some(format!("{} {}", resource.kind, found.name_any())));
            }
        }
        Ok(None)
    }

    /// The ConsulRestore for `spec.restoreFrom`. If there is none, the Jobs and pods that an earlier one may have left.
    pub(super) async fn restore_attempts(&self) -> Result<Attempts, Error> {
        let name = initial_restore::name(self.cluster);
        let mut attempts = Attempts {
            current: self.api::<ConsulRestore>().get_opt(&name).await?,
            unfinished: Vec::new(),
        };
        if attempts.current.is_some() {
            return Ok(attempts);
        }

        let of_restores = ListParams::default().labels(&format!("{JOB}=restore"));
        for job in self.api::<Job>().list(&of_restores).await? {
            if !job_status::is_finished(&job) {
                attempts.unfinished.push(("Job", job.metadata));
            }
        }
        for pod in self.api::<Pod>().list(&of_restores).await? {
            let phase = pod.status.and_then(|status| status.phase);
            if !matches!(phase.as_deref(), Some("Succeeded" | "Failed")) {
                attempts.unfinished.push(("Pod", pod.metadata));
            }
        }
        Ok(attempts)
    }

    /// The Job that copies the data of another cluster, and the Secrets that it needs.
    pub(super) async fn copy(&self, objects: &KubeObjects) -> Result<CopyObjects, Error> {
        let source = data_copy::awaited_source(self.cluster);
        if source.is_none() && !data_copy::is_unwanted(self.cluster, objects) {
            return Ok(CopyObjects::default());
        }

        let uid = self.cluster.metadata.uid.as_deref().unwrap_or_default();
        let job = self
            .api::<Job>()
            .get_opt(&names::data_copy(self.name, uid))
            .await?;
        let mut secrets = Vec::new();
        for (_, name, _) in source.into_iter().flat_map(|source| source.secrets()) {
            secrets.extend(self.api::<Secret>().get_opt(name).await?);
        }
        Ok(CopyObjects { job, secrets })
    }

    /// Looks for the `ConsulSnapshot` that comes before a change. Reads nothing while there is no change.
    pub(super) async fn safety_snapshot(&self, snapshot: &Snapshot) -> SafetySnapshotLookup {
        // Consider both the spec's image and the current one. Whether the change has to wait for a check is only known after the
        // observe stage.
        let images = [false, true].map(|is_held| snapshot.image(is_held));
        let changes = images
            .iter()
            .flatten()
            .map(|image| safety_snapshot::change(snapshot, image));
        let change = changes.max().unwrap_or(Change::None);
        // A cluster that owes its restore has no data to save.
        if change == Change::None || snapshot.debt().closes_cluster() {
            return SafetySnapshotLookup::Skipped;
        }

        let name = safety_snapshot::name(snapshot);
        let found = self.find_safety_snapshot(&name, change).await;
        // Do not fail the read stage, which would also block repairs.
        found.unwrap_or_else(|error| SafetySnapshotLookup::Failed(error.to_string()))
    }

    async fn find_safety_snapshot(
        &self,
        name: &str,
        change: Change,
    ) -> Result<SafetySnapshotLookup, Error> {
        Ok(match self.api::<ConsulSnapshot>().get_opt(name).await? {
            Some(found) => SafetySnapshotLookup::Found(Box::new(found.status.unwrap_or_default())),
            None if change == Change::Ahead => SafetySnapshotLookup::Absent {
                schedule: self.schedule().await?.map(Box::new),
            },
            None => SafetySnapshotLookup::Absent { schedule: None },
        })
    }

    /// The schedule of this cluster that is not suspended. If there are several, the first by name. Schedules are listed as
    /// dynamic objects, so that a schedule that this version cannot parse does not affect the cluster.
    async fn schedule(&self) -> Result<Option<ConsulSnapshotSchedule>, Error> {
        let resource = ApiResource::erase::<ConsulSnapshotSchedule>(&());
        let client = self.client.clone();
        let api: Api<DynamicObject> = Api::namespaced_with(client, self.namespace, &resource);
        let all = api.list(&ListParams::default()).await?.items.into_iter();
        let readable = all.filter_map(|object| object.try_parse::<ConsulSnapshotSchedule>().ok());
        let active = readable
            .filter(|schedule| schedule.spec.cluster == self.name && !schedule.spec.suspend);
        Ok(active.min_by_key(|schedule| schedule.name_any()))
    }
}
