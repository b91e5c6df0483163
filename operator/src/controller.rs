//! The controller: reconciles clusters, publishes Events and handles errors.
//!
//! One reconciliation makes one observation and carries out one step. It never blocks to wait for a
//! result but requeues the cluster, so no cluster delays another.

pub mod backup;
mod catalog_sync;
mod cluster_cache;
pub mod consul_objects;
mod health;
pub(crate) mod lease;
mod metrics;
mod reconcile;
mod removal;
mod requeue;
mod runner;
mod watch;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::{FutureExt as _, StreamExt as _};
use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::api::core::v1::{
    ConfigMap, Namespace, ObjectReference, PersistentVolumeClaim, Pod, Service, ServiceAccount,
};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::jiff::Timestamp;
use kube::api::ApiResource;
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::{Client, Resource, ResourceExt as _};

use operator_api::crd::{ConsulCluster, ConsulRestore};
use operator_api::names;
use operator_catalog_sync::access::Policy;
use operator_kube::agents::{Agents, Reach};
use operator_kube::events::{self, ClusterEvent};
use operator_kube::{Error, Shared};
use operator_plan::plan::Step;

use cluster_cache::{ClusterCache, Key, Repeat};
pub use health::{Health, serve};
pub use metrics::Metrics;
use reconcile::{reconcile_cluster, reconcile_if_changed};
use runner::{ObjectMetadata, Runner, Scope, dependents};

/// Maximum number of concurrent reconciliations. Each mostly waits for responses.
const CONCURRENCY: u16 = 32;

/// Maximum length of an Event message. The API allows 1024 bytes.
const NOTE_CHARS_MAX: usize = 900;

/// Settings of the controller.
pub struct Options {
    /// Namespace to watch. None for all.
    pub namespace: Option<String>,
    /// Agent image for clusters without `spec.image`.
    pub image: Option<String>,
    /// How agents are reached.
    pub reach: Reach,
    /// Name of this replica, for Events.
    pub identity: String,
    /// Whether this operator is still the leader.
    pub leads: Arc<dyn Fn() -> bool + Send + Sync>,
    /// What catalog syncs may do.
    pub catalog_sync: Policy,
}

/// Reconciles clusters.
pub struct Worker {
    shared: Arc<Shared>,
    recorder: Recorder,
    cache: ClusterCache,
    /// Name of this operator's pod.
    identity: String,
    metrics: Arc<Metrics>,
}

/// Runs until `shutdown` completes, and then until the current reconciliations are done.
pub async fn run(
    client: Client,
    options: Options,
    metrics: Arc<Metrics>,
    shutdown: impl Future<Output = ()> + Send + Sync + 'static,
) {
    let namespace = options.namespace.clone();
    let (reach, policy) = (options.reach, options.catalog_sync.clone());
    let shutdown = shutdown.shared();
    let worker = Arc::new(Worker::new(client, options, metrics));
    let backups = backup::run(
        Arc::new(worker.backups()),
        namespace.clone(),
        shutdown.clone(),
    );
    let objects = consul_objects::run(
        Arc::new(worker.consul_objects()),
        namespace.clone(),
        shutdown.clone(),
    );
    let syncs = catalog_sync::Worker {
        shared: Arc::clone(&worker.shared),
        reach,
        policy,
        recorder: worker.recorder.clone(),
        metrics: Arc::clone(&worker.metrics),
    };
    let syncs = catalog_sync::run(syncs, shutdown.clone());
    let clusters = run_clusters(&worker, namespace.as_deref(), shutdown);
    tokio::join!(clusters, backups, objects, syncs);
}

async fn run_clusters(
    worker: &Arc<Worker>,
    namespace: Option<&str>,
    shutdown: impl Future<Output = ()> + Clone + Send + 'static,
) {
    let scope = Scope::new(&worker.shared, namespace, &worker.metrics);
    let mut runner = Runner::new(scope, ApiResource::erase::<ConsulCluster>(&()), CONCURRENCY);

    // Supporting objects are only read again after a change.
    let changes = |kind: &ApiResource, labels: &str, is_support: bool| {
        let worker = Arc::clone(worker);
        dependents(scope.watch(kind, labels), clusters_of).inspect(move |key| {
            worker.cache.object_changed(key);
            if is_support {
                worker.cache.support_object_changed(key);
            }
        })
    };
    for (kind, is_support) in [
        (ApiResource::erase::<Pod>(&()), false),
        (ApiResource::erase::<StatefulSet>(&()), false),
        (ApiResource::erase::<PersistentVolumeClaim>(&()), false),
        (ApiResource::erase::<ConsulRestore>(&()), false),
        (ApiResource::erase::<ConfigMap>(&()), true),
        (ApiResource::erase::<Service>(&()), true),
        (ApiResource::erase::<ServiceAccount>(&()), true),
        (ApiResource::erase::<PodDisruptionBudget>(&()), true),
        (ApiResource::erase::<NetworkPolicy>(&()), true),
        (ApiResource::erase::<DaemonSet>(&()), true),
    ] {
        runner = runner.trigger(changes(&kind, &names::any(), is_support));
    }
    if namespace.is_none() {
        runner = runner.trigger(changes(&ApiResource::erase::<Namespace>(&()), "", true));
    }

    let pruned = Arc::clone(worker);
    let runner = runner.prune(move |clusters| {
        pruned.cache.retain(clusters);
        pruned.metrics.retain_clusters(clusters);
    });
    runner.run(shutdown, Arc::clone(worker), reconcile).await;
}

/// The cluster that an object belongs to, and those whose CA it has or asks for.
fn clusters_of(object: &ObjectMetadata) -> Vec<Key> {
    let cluster = |(key, value): (&String, &String)| {
        if key == names::CLUSTER {
            Some((object.namespace()?, value.clone()))
        } else {
            Some((value.clone(), key.strip_prefix(names::CA_OF)?.to_owned()))
        }
    };
    object.labels().iter().filter_map(cluster).collect()
}

async fn reconcile(object: Arc<ObjectMetadata>, worker: Arc<Worker>) -> Option<Duration> {
    let key = runner::key(&object);
    worker.metrics.reconciles.inc();
    if object.metadata.deletion_timestamp.is_some() {
        // Kubernetes deletes the objects through their owner references, and volumes as the
        // StatefulSet's retention policy says.
        return None;
    }
    let started = Instant::now();
    let result = reconcile_if_changed(&key, object.resource_version(), &worker).await;
    worker.metrics.reconciled(started.elapsed());
    match result {
        Ok((step, pause)) => {
            worker.metrics.step(&step);
            worker.cache.succeeded(&key);
            let known = i64::try_from(worker.cache.len()).unwrap_or(i64::MAX);
            worker.metrics.clusters.set(known);
            Some(pause)
        }
        Err(Error::Gone) => {
            worker.cache.forget(&key);
            worker.metrics.forget_cluster(&key);
            None
        }
        Err(error) => {
            worker.metrics.failed(&error);
            if !error.is_passing() {
                tracing::warn!(namespace = key.0, cluster = key.1, %error, "reconciliation failed");
            }

            let failures = worker.cache.failed(&key);
            // What is impossible has an Event of its own.
            if !matches!(error, Error::Impossible(_)) && error.is_reported(failures) {
                let event = events::warning("Failed", error.to_string());
                let reference = object.object_ref(&ApiResource::erase::<ConsulCluster>(&()));
                worker.publish_once(&key, &reference, event).await;
            }

            let delay = if error.is_passing() {
                requeue::passing(failures)
            } else {
                requeue::failed(failures)
            };
            tracing::debug!(namespace = key.0, cluster = key.1, %error, ?delay, "requeued");
            Some(delay.max(error.retry_after()))
        }
    }
}

impl Worker {
    /// Creates a worker without sending anything.
    pub fn new(client: Client, options: Options, metrics: Arc<Metrics>) -> Self {
        let agents = Agents::new(client.clone(), options.reach);
        Worker::with_agents(client, agents, options, metrics)
    }

    /// As [`Worker::new`], with this client of the agents.
    pub fn with_agents(
        client: Client,
        agents: Agents,
        options: Options,
        metrics: Arc<Metrics>,
    ) -> Self {
        let reporter = Reporter {
            controller: names::MANAGER.to_owned(),
            instance: Some(options.identity.clone()),
        };
        Worker {
            shared: Arc::new(Shared {
                client: client.clone(),
                agents,
                image: options.image,
                watches_all_namespaces: options.namespace.is_none(),
                leads: options.leads,
                clock: Box::new(Timestamp::now),
            }),
            recorder: Recorder::new(client, reporter),
            cache: ClusterCache::default(),
            identity: options.identity,
            metrics,
        }
    }

    /// Replaces the system's clock.
    ///
    /// # Panics
    /// If the worker is already in use.
    pub fn with_clock(mut self, clock: impl Fn() -> Timestamp + Send + Sync + 'static) -> Self {
        Arc::get_mut(&mut self.shared).expect("a new worker").clock = Box::new(clock);
        self
    }

    /// The worker for snapshots and restores.
    pub fn backups(&self) -> backup::Worker {
        backup::Worker::new(self)
    }

    /// The worker for config entries, ACL policies, roles and tokens.
    pub fn consul_objects(&self) -> consul_objects::Worker {
        consul_objects::Worker::new(self)
    }

    /// Reconciles one cluster once. Returns the step and the delay before the next reconciliation.
    ///
    /// # Errors
    /// Why it failed; retrying is safe.
    pub async fn reconcile(&self, namespace: &str, name: &str) -> Result<(Step, Duration), Error> {
        let key = (namespace.to_owned(), name.to_owned());
        reconcile_cluster(&key, self.cache.versions(&key, None), self).await
    }

    /// Reconciles one cluster, with a quick check if it was steady at that resource version.
    ///
    /// # Errors
    /// As for [`Worker::reconcile`].
    pub async fn reconcile_if_changed(
        &self,
        namespace: &str,
        name: &str,
        version: Option<String>,
    ) -> Result<(Step, Duration), Error> {
        reconcile_if_changed(&(namespace.to_owned(), name.to_owned()), version, self).await
    }

    /// Reports a change of a supporting object, which is then read again.
    pub fn support_object_changed(&self, namespace: &str, name: &str) {
        let key = (namespace.to_owned(), name.to_owned());
        self.cache.object_changed(&key);
        self.cache.support_object_changed(&key);
    }

    /// Publishes an Event unless it was published recently.
    async fn publish_once(&self, key: &Key, reference: &ObjectReference, event: ClusterEvent) {
        if self.cache.is_new_event(key, Repeat::AfterSteady, &event) {
            self.publish(reference, &event).await;
        }
    }

    async fn publish(&self, reference: &ObjectReference, event: &ClusterEvent) {
        publish(&self.recorder, reference, event).await;
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn publish(recorder: &Recorder, reference: &ObjectReference, event: &ClusterEvent) {
    let short = |most: usize| event.note.chars().take(most).collect::<String>();
    let event = Event {
        type_: if event.warning {
            EventType::Warning
        } else {
            EventType::Normal
        },
        reason: event.reason.to_owned(),
        note: Some(short(NOTE_CHARS_MAX)),
        // Kubernetes combines Events with the same action. Without the message, the second server's
        // Event would only increase the count of the first one.
        action: short(100),
        secondary: None,
    };
    if let Err(error) = recorder.publish(&event, reference).await {
        tracing::debug!(%error, "cannot publish an Event");
    }
}

/// Time limit for completing the current reconciliations at shutdown. The pod's grace period has to
/// cover this and the release of the Lease.
pub const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(20);
