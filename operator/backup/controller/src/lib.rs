//! Controllers for snapshots, schedules and restores. `operator_backup` makes the decisions.
//!
//! May use `operator-runtime`, `operator-kube` and the operator's pure crates, but no other controller.
//! Of the agent, it may use the groups from `host` down.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{FutureExt as _, join_all};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Pod, Service, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ApiResource, DeleteParams, DynamicObject, ListParams, PropagationPolicy};
use kube::core::object::HasStatus;
use kube::runtime::events::Recorder;
use kube::{Api, Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use operator_api::crd::{
    ConsulCluster, ConsulRestore, ConsulSnapshot, ConsulSnapshotSchedule, JobPhase, LastBackup,
};
use operator_backup::job::JobOwner;
use operator_backup::job_status::{self, JobStatus};
use operator_backup::restore_test::applies as has_restore_tests;
use operator_backup::{JOB, SCHEDULE, SCHEDULE_UID, hibernates, job, once, schedule, snapshot};
use operator_kube::{
    Error, Shared, delete_params, events, find_server, foreign_service, ignore_not_found,
    pod_refusal, post_params,
};
use operator_plan::common_metadata;
use operator_plan::pods::Manifest;
use operator_plan::problem::Problem;
use operator_runtime::runner::{self, ObjectMetadata, Runner, Scope, owners};
use operator_runtime::{Context, Metrics, publish};

mod records;
mod restore;
mod restore_test;

/// Maximum number of concurrent reconciliations of each kind.
const CONCURRENCY: u16 = 8;
/// Requeue delay after an error. `PASSING` applies to transient errors, such as conflicts.
const FAILED: Duration = Duration::from_secs(10);
const PASSING: Duration = Duration::from_millis(500);

/// Reconciles snapshots, schedules and restores.
pub struct Worker {
    shared: Arc<Shared>,
    /// The clock.
    pub now: Box<dyn Fn() -> Timestamp + Send + Sync>,
    recorder: Recorder,
    metrics: Arc<Metrics>,
}

/// Kind of a reconciled resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Snapshot,
    Schedule,
    Restore,
}

/// Runs the controllers until `shutdown` completes. Watches `namespace`, or all namespaces if it is `None`.
pub async fn run(
    worker: Arc<Worker>,
    namespace: Option<String>,
    shutdown: impl Future<Output = ()> + Clone + Send + Sync + 'static,
) {
    let scope = Scope::new(&worker.shared, namespace.as_deref(), &worker.metrics);
    let jobs = |purpose| {
        let events = scope.watch(&ApiResource::erase::<Job>(&()), &format!("{JOB}={purpose}"));
        owners(events, |job| {
            Some(job.owner_references().first()?.name.clone())
        })
    };
    let snapshot = ApiResource::erase::<ConsulSnapshot>(&());
    let scheduled = owners(scope.watch(&snapshot, SCHEDULE), |snapshot| {
        snapshot.labels().get(SCHEDULE).cloned()
    });

    let runner = |resource| Runner::new(scope, resource, CONCURRENCY);
    let snapshots = runner(snapshot).trigger(jobs("snapshot"));
    let restores = runner(ApiResource::erase::<ConsulRestore>(&())).trigger(jobs("restore"));
    let metrics = Arc::clone(&worker.metrics);
    let schedules = runner(ApiResource::erase::<ConsulSnapshotSchedule>(&()))
        .trigger(scheduled)
        .prune(move |schedules| metrics.retain_schedules(schedules));

    let runners = [
        (Kind::Snapshot, snapshots),
        (Kind::Schedule, schedules),
        (Kind::Restore, restores),
    ];
    join_all(runners.map(|(kind, runner)| {
        let reconcile = move |object, worker| reconcile(kind, object, worker);
        runner.run(shutdown.clone(), Arc::clone(&worker), reconcile)
    }))
    .await;
}

async fn reconcile(
    kind: Kind,
    object: Arc<ObjectMetadata>,
    worker: Arc<Worker>,
) -> Option<Duration> {
    let (namespace, name) = runner::key(&object);
    if object.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let again = match kind {
        Kind::Snapshot => worker.snapshot(&namespace, &name).await,
        Kind::Schedule => worker.schedule(&namespace, &name).await,
        Kind::Restore => worker.restore(&namespace, &name).await,
    };
    match again {
        Ok(again) => again,
        Err(Error::Gone) => None,
        Err(error) if error.is_passing() => Some(PASSING.max(error.retry_after())),
        Err(error) => {
            tracing::warn!(namespace, name, ?kind, %error, "reconciliation failed");
            worker.metrics.failed(&error);
            Some(FAILED.max(error.retry_after()))
        }
    }
}

impl Worker {
    /// Creates a worker without sending anything.
    pub fn new(context: Context) -> Self {
        Worker {
            shared: context.shared,
            now: Box::new(Timestamp::now),
            recorder: context.recorder,
            metrics: context.metrics,
        }
    }

    fn api<K>(&self, namespace: &str) -> Api<K>
    where
        K: Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.shared.client.clone(), namespace)
    }

    /// Reconciles one `ConsulSnapshot`. Returns the delay before the next reconciliation.
    ///
    /// # Errors
    /// The reconcile failed. Retrying is safe.
    pub async fn snapshot(&self, namespace: &str, name: &str) -> Result<Option<Duration>, Error> {
        let found: ConsulSnapshot = self.get(namespace, name).await?.ok_or(Error::Gone)?;
        self.record_result(&found).await?;
        let cluster = self.get(namespace, &found.spec.cluster).await?;
        let before = found.status.clone().unwrap_or_default();
        let job_owner = snapshot::job_owner(&found);
        let (_, job) = self.job(namespace, &job_owner, &before.conditions).await?;
        let expired = self.expired(namespace, &found, &job).await?;
        let target = if before.phase.is_final() {
            None
        } else {
            cluster.as_ref()
        };

        let restores = if target.is_some() && job == JobStatus::Absent {
            self.list(namespace, &ListParams::default()).await?
        } else {
            Vec::new()
        };

        let mut input = snapshot::Input {
            snapshot: &found,
            cluster: cluster.as_ref(),
            foreign_service: self.foreign_service(namespace, target).await?,
            default_image: self.shared.image.as_deref(),
            restores: &restores,
            job,
            expired,
            refusal: None,
            now: (self.now)(),
        };

        let mut decision = snapshot::decide(&input);
        match &decision.action {
            snapshot::JobAction::Nothing => {}
            snapshot::JobAction::Create(job) => {
                let created = self.create_job(namespace, cluster.as_ref(), job.clone());
                input.refusal = refusal_of("Job", created.boxed().await)?;
                if input.refusal.is_some() {
                    decision = snapshot::decide(&input);
                } else {
                    tracing::info!(namespace, snapshot = name, "snapshot started");
                }
            }
            snapshot::JobAction::Delete { uid } => {
                self.delete_job(namespace, &job::name(&job_owner), uid)
                    .await?;
            }
        }

        self.forget(namespace, &decision.forget).await?;
        let ends = decision.status.phase.is_final() && !before.phase.is_final();
        if ends && decision.status.phase == JobPhase::Completed {
            let noted = self.note_backup(namespace, &found, &decision.status).await;
            // The snapshot is valid even if the cluster's status cannot be updated.
            if let Some(refusal) = noted.as_ref().err().and_then(Error::refusal) {
                tracing::warn!(
                    namespace,
                    snapshot = name,
                    refusal,
                    "cannot record the snapshot in the cluster's status"
                );
            } else {
                noted?;
            }
        }

        self.write_status(&found, &decision.status).await?;
        if ends && once::recorded_result(&found).is_none() {
            let message = decision.status.message.clone().unwrap_or_default();
            let good = decision.status.phase == JobPhase::Completed;
            tracing::info!(namespace, snapshot = name, good, "{message}");
            self.metrics.backup_ended(good);
            let event = if good {
                events::normal("SnapshotVerified", message)
            } else {
                events::warning("SnapshotFailed", message)
            };
            publish(&self.recorder, &found.object_ref(&()), &event).await;
        }
        Ok(decision.again)
    }

    /// Deletes the resources of expired snapshots whose files are gone. If the API server refuses a deletion, the schedule's next
    /// snapshot tries again.
    async fn forget(&self, namespace: &str, expired: &[String]) -> Result<(), Error> {
        let api: Api<ConsulSnapshot> = self.api(namespace);
        let mut failed = None;
        for snapshot in expired {
            self.shared.check_leadership()?;
            let deleted = api.delete(snapshot, &DeleteParams::default()).await;
            if deleted.is_ok() {
                tracing::info!(namespace, snapshot, "deleted an expired snapshot");
            }
            if let Err(error) = ignore_not_found(deleted).map_err(Error::from) {
                match error.refusal() {
                    Some(refusal) => tracing::warn!(
                        namespace,
                        snapshot,
                        refusal,
                        "cannot delete an expired snapshot"
                    ),
                    None => failed = failed.or(Some(error)),
                }
            }
        }
        failed.map_or(Ok(()), Err)
    }

    /// Reconciles one `ConsulSnapshotSchedule`. Returns the delay before the next reconciliation.
    ///
    /// # Errors
    /// The reconcile failed. Retrying is safe.
    pub async fn schedule(&self, namespace: &str, name: &str) -> Result<Option<Duration>, Error> {
        let found: ConsulSnapshotSchedule = self.get(namespace, name).await?.ok_or(Error::Gone)?;
        let uid = found.uid().unwrap_or_default();
        let made = self.made(namespace, &uid).await?;
        let cluster = self.get(namespace, &found.spec.cluster).await?;
        let mut input = schedule::Input {
            schedule: &found,
            made: &made,
            hibernated: cluster.as_ref().is_some_and(hibernates),
            refusal: None,
            now: (self.now)(),
        };

        let mut decision = schedule::decide(&input);
        if let Some(make) = &mut decision.make {
            if let Some(cluster) = &cluster {
                common_metadata::add(&mut make.metadata, &cluster.spec.common_metadata);
            }
            // The name contains the scheduled time, so an existing snapshot is the right one.
            let created = self.create::<ConsulSnapshot>(namespace, make).await;
            input.refusal = refusal_of("ConsulSnapshot", created)?;
        }
        if input.refusal.is_some() {
            decision = schedule::decide(&input);
        }

        self.forget(namespace, &decision.forget).await?;
        if has_restore_tests(&found) {
            self.test_restore(&found, &made, cluster.as_ref(), &mut decision)
                .boxed()
                .await?;
        }
        self.metrics.schedule(namespace, &found, &decision.status);
        self.write_status(&found, &decision.status).await?;
        Ok(decision.again)
    }

    async fn get<K>(&self, namespace: &str, name: &str) -> Result<Option<K>, Error>
    where
        K: Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
        K: Clone + DeserializeOwned + std::fmt::Debug,
    {
        Ok(self.api(namespace).get_opt(name).await?)
    }

    /// Returns a problem if the Service with the cluster's name has another owner.
    async fn foreign_service(
        &self,
        namespace: &str,
        cluster: Option<&ConsulCluster>,
    ) -> Result<Option<Problem>, Error> {
        let Some(cluster) = cluster else {
            return Ok(None);
        };
        let found = self.get::<Service>(namespace, &cluster.name_any()).await?;
        Ok(found.and_then(|service| foreign_service(&service.metadata, cluster)))
    }

    /// Reads a resource's Job and its state. `conditions` are the resource's current conditions.
    async fn job(
        &self,
        namespace: &str,
        job_owner: &JobOwner<'_>,
        conditions: &[Condition],
    ) -> Result<(Option<Job>, JobStatus), Error> {
        let name = job::name(job_owner);
        let found = self.get::<Job>(namespace, &name).await?;
        let pods = match found {
            Some(_) => {
                let with = ListParams::default().labels(&format!("job-name={name}"));
                self.api::<Pod>(namespace).list(&with).await?.items
            }
            None => Vec::new(),
        };
        let mut status = job_status::read(found.as_ref(), &pods, job_owner.uid);
        if !pods.is_empty() {
            return Ok((found, status));
        }
        let Some(job) = &found else {
            return Ok((found, status));
        };
        if let JobStatus::Running { problem, .. } = &mut status {
            *problem = match self.missing_account(namespace, job).await? {
                Some(problem) => Some(problem),
                None => pod_refusal(self.api(namespace), &job.metadata).await?,
            };
        }
        job_status::keep_problem(&mut status, job, conditions);
        Ok((found, status))
    }

    /// A message if the Job's ServiceAccount does not exist. Kubernetes reports that only in an Event, and keeps retrying.
    async fn missing_account(&self, namespace: &str, job: &Job) -> Result<Option<String>, Error> {
        let pod = job.spec.as_ref().and_then(|job| job.template.spec.as_ref());
        let Some(name) = pod.and_then(|pod| pod.service_account_name.as_deref()) else {
            return Ok(None);
        };
        let found = self.get::<ServiceAccount>(namespace, name).await?;
        let text = || format!("there is no ServiceAccount \"{name}\" in this namespace: create it");
        Ok(found.is_none().then(text))
    }

    /// Snapshots of the schedule with that UID.
    async fn made(&self, namespace: &str, uid: &str) -> Result<Vec<ConsulSnapshot>, Error> {
        let with = ListParams::default().labels(&format!("{SCHEDULE_UID}={uid}"));
        self.list(namespace, &with).await
    }

    /// Lists resources as dynamic objects and skips those that this version cannot parse, so that they do not affect the others.
    async fn list<K>(&self, namespace: &str, with: &ListParams) -> Result<Vec<K>, Error>
    where
        K: Resource<DynamicType = ()> + DeserializeOwned,
    {
        let resource = ApiResource::erase::<K>(&());
        let api: Api<DynamicObject> =
            Api::namespaced_with(self.shared.client.clone(), namespace, &resource);
        let read = |object: DynamicObject| {
            let name = object.name_any();
            let parsed = object.try_parse::<K>().inspect_err(|error| {
                tracing::warn!(namespace, kind = resource.kind, name, %error, "ignoring a resource that cannot be parsed");
            });
            parsed.ok()
        };
        let all = api.list(with).await?;
        Ok(all.items.into_iter().filter_map(read).collect())
    }

    /// Returns the candidates for deletion by retention. Before the Job is created, these are the expired snapshots that the Job
    /// must delete. After the Job has succeeded, they are all other snapshots of the schedule, because the Job's report says
    /// which were deleted.
    async fn expired(
        &self,
        namespace: &str,
        found: &ConsulSnapshot,
        job: &JobStatus,
    ) -> Result<Vec<snapshot::ExpiredSnapshot>, Error> {
        let labels = found.labels();
        let (Some(schedule), Some(uid)) = (labels.get(SCHEDULE), labels.get(SCHEDULE_UID)) else {
            return Ok(Vec::new());
        };
        if !matches!(job, JobStatus::Absent | JobStatus::Succeeded { .. })
            || found.status.as_ref().is_some_and(|s| s.phase.is_final())
        {
            return Ok(Vec::new());
        }

        let made = self.made(namespace, uid).await?;
        if *job != JobStatus::Absent {
            let others = made.iter().filter(|s| s.name_any() != found.name_any());
            return Ok(others.map(schedule::expired).collect());
        }

        let schedule: Option<ConsulSnapshotSchedule> = self.get(namespace, schedule).await?;
        // If the schedule no longer exists, no retention applies and nothing expires.
        let schedule = schedule.filter(|schedule| schedule.metadata.uid.as_ref() == Some(uid));
        let Some(schedule) = schedule else {
            return Ok(Vec::new());
        };

        let all = ListParams::default();
        let clusters = self.list::<ConsulCluster>(namespace, &all).await?;
        let restores = self.list::<ConsulRestore>(namespace, &all).await?;
        let protected = schedule::protected(&schedule, &made, &clusters, &restores);
        let retention = &schedule.spec.retention;
        let now = (self.now)();
        Ok(schedule::retire(retention, &made, found, &protected, now))
    }

    /// Creates the Job of a snapshot or restore. The Job uses the operator's own token if that exists in the cluster.
    async fn create_job(
        &self,
        namespace: &str,
        cluster: Option<&ConsulCluster>,
        mut job: Box<Manifest<Job>>,
    ) -> Result<(), Error> {
        if let Some(cluster) = cluster
            && let Ok(server) = find_server(&self.shared.client, namespace, cluster).await
            && self.shared.agents.with_own_token(&server).await.is_some()
        {
            job::use_operator_token(&mut job.typed, &cluster.name_any());
        }
        self.create::<Job>(namespace, &job).await
    }

    /// Creates an object. Succeeds if one with that name exists.
    async fn create<K>(&self, namespace: &str, object: &impl serde::Serialize) -> Result<(), Error>
    where
        K: Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
    {
        self.shared.check_leadership()?;
        let value: DynamicObject = serde_json::from_value(json!(object))?;
        let resource = ApiResource::erase::<K>(&());
        let api: Api<DynamicObject> =
            Api::namespaced_with(self.shared.client.clone(), namespace, &resource);
        match api.create(&post_params(), &value).await {
            Ok(_) => Ok(()),
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn delete_job(&self, namespace: &str, name: &str, uid: &str) -> Result<(), Error> {
        self.shared.check_leadership()?;
        let params = DeleteParams {
            propagation_policy: Some(PropagationPolicy::Background),
            ..delete_params(Some(uid.to_owned()), None)
        };
        let deleted = self.api::<Job>(namespace).delete(name, &params).await;
        Ok(ignore_not_found(deleted)?)
    }

    /// Replaces the status that was read. Fails with a conflict if it was changed in the meantime.
    async fn write_status<K>(&self, found: &K, status: &K::Status) -> Result<(), Error>
    where
        K: Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
        K: HasStatus<Status: Clone + PartialEq> + Serialize + DeserializeOwned + Clone,
    {
        if found.status() == Some(status) {
            return Ok(());
        }
        self.shared.check_leadership()?;
        let mut changed = found.clone();
        *changed.status_mut() = Some(status.clone());
        let api = self.api::<K>(&found.namespace().unwrap_or_default());
        api.replace_status(&found.name_any(), &post_params(), &changed)
            .await?;
        Ok(())
    }

    /// Records the latest verified snapshot in the status of the cluster.
    async fn note_backup(
        &self,
        namespace: &str,
        found: &ConsulSnapshot,
        status: &operator_api::crd::ConsulSnapshotStatus,
    ) -> Result<(), Error> {
        let cluster: Option<ConsulCluster> = self.get(namespace, &found.spec.cluster).await?;
        let Some(cluster) = cluster else {
            return Ok(());
        };
        let (Some(time), Some(index), Some(size_bytes)) = (
            status.completion_time.clone(),
            status.index,
            status.size_bytes,
        ) else {
            return Ok(());
        };

        let mut own = cluster.status.clone().unwrap_or_default();
        if own
            .last_backup
            .as_ref()
            .is_some_and(|last| last.time >= time)
        {
            return Ok(());
        }
        own.last_backup = Some(LastBackup {
            name: found.metadata.name.clone(),
            time,
            index,
            size_bytes,
        });
        self.write_status(&cluster, &own).await
    }
}

/// The message for the status, if a quota, a policy or an unreachable webhook keeps an object from being created.
fn refusal_of(kind: &str, created: Result<(), Error>) -> Result<Option<String>, Error> {
    let Err(error) = created else { return Ok(None) };
    if let Error::Api(cause) = &error
        && let kube::Error::Api(status) = &**cause
        && error.is_reported(0)
    {
        return Ok(Some(format!(
            "the API server refuses the {kind}: {}",
            status.message
        )));
    }
    Err(error)
}
