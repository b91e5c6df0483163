//! The controller of `ConsulCluster`.
//!
//! A reconcile has five stages, and carries out one step. It never blocks to wait for a result but requeues the cluster, so no
//! cluster delays another.
//!
//! | stage | from | to | effects |
//! | --- | --- | --- | --- |
//! | `read` | API objects, the agents' answers | `Snapshot` | only reads |
//! | `observe` | `Snapshot` | `Observation` | pure |
//! | `plan` | `Snapshot`, `Observation` | [`operator_apply::Plan`], `Intent` | pure |
//! | [`operator_apply::apply`] | `Plan` | [`operator_apply::Outcome`] | writes |
//! | `report` | all of the above | status, Events, requeue | pure |
//!
//! May use `operator-apply`, `operator-runtime` and the crates below them, but no other controller.
//! Of the agent, it may use the groups from `host` down.

mod reconcile;

// The stages, in order.
mod read;
mod snapshot;

mod observe;

mod plan;

mod report;

// Pure modules that several stages use.
mod defaults;
mod node_agents;
mod objects;
mod old_formats;
mod resize;
mod rollout;
mod trial;
mod volumes;

// What is kept between reconciles.
mod cluster_cache;
mod steady_check;

#[cfg(test)]
mod fixtures;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::api::core::v1::{
    ConfigMap, Namespace, ObjectReference, PersistentVolumeClaim, Pod, Service, ServiceAccount,
};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::jiff::Timestamp;
use kube::api::ApiResource;
use kube::runtime::events::{Recorder, Reporter};
use kube::{Client, Resource, ResourceExt as _};

use operator_api::crd::{ConsulCluster, ConsulRestore};
use operator_api::names;
use operator_kube::agents::Agents;
use operator_kube::events::ClusterEvent;
use operator_kube::{Error, Shared, agents, diff, events, ownership, pod_status, targets};
use operator_plan::plan::Step;
use operator_runtime::runner::{self, ObjectMetadata, Runner, Scope, dependents};
use operator_runtime::{Context, Key, Metrics, Options, publish, requeue};

use cluster_cache::ClusterCache;
use reconcile::{reconcile, reconcile_if_changed};
use report::Memory;

/// Maximum number of concurrent reconciliations. Each mostly waits for responses.
const CONCURRENCY: u16 = 32;

/// Reconciles clusters.
pub struct Worker {
    shared: Arc<Shared>,
    recorder: Recorder,
    cache: ClusterCache,
    /// Name of this operator's pod.
    identity: String,
    metrics: Arc<Metrics>,
}

/// Runs the controller until `shutdown` completes. Watches `namespace`, or all namespaces if it is `None`.
pub async fn run(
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
    runner.run(shutdown, Arc::clone(worker), on_trigger).await;
}

/// The clusters to reconcile when an object changes: the cluster that it belongs to, and the clusters whose CA bundle it holds or
/// requests.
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

/// Reconciles a cluster after a watch event or a timer. Returns the delay before the next reconcile.
async fn on_trigger(object: Arc<ObjectMetadata>, worker: Arc<Worker>) -> Option<Duration> {
    let key = runner::key(&object);
    worker.metrics.reconciles.inc();
    if object.metadata.deletion_timestamp.is_some() {
        // Kubernetes deletes dependent objects through their owner references, and volumes according to the StatefulSet's
        // retention policy.
        return None;
    }

    let waited = worker.cache.since_last_step(&key);
    let started = Instant::now();
    let result = reconcile_if_changed(&worker, &key, object.resource_version()).await;
    worker.metrics.reconciled(started.elapsed());

    match result {
        Ok((step, delay)) => {
            worker.metrics.step(&step);
            if let Some(waited) = waited
                && !matches!(step, Step::Wait(_))
            {
                worker.metrics.waited.inc_by(waited.as_secs_f64());
            }
            worker.cache.with_memory(&key, Memory::recovered);
            let known = i64::try_from(worker.cache.len()).unwrap_or(i64::MAX);
            worker.metrics.clusters.set(known);
            Some(requeue::jitter(delay))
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

            worker.cache.invalidate(&key);
            let (events, delay) = worker
                .cache
                .with_memory(&key, |memory| report::failure(&error, memory));
            let reference = object.object_ref(&ApiResource::erase::<ConsulCluster>(&()));
            worker.publish(&reference, &events).await;
            tracing::debug!(namespace = key.0, cluster = key.1, %error, ?delay, "requeued");
            Some(requeue::jitter(delay).max(error.retry_after()))
        }
    }
}

impl Worker {
    /// Creates a worker without sending anything.
    pub fn new(client: Client, options: Options, metrics: Arc<Metrics>) -> Self {
        let agents = Agents::new(client.clone(), options.reach);
        Worker::with_agents(client, agents, options, metrics)
    }

    /// Like [`Worker::new`], but with a custom client for the agents.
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
                terminating_namespace: Default::default(),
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

    /// The context that this worker shares with the other controllers.
    pub fn context(&self) -> Context {
        Context {
            shared: Arc::clone(&self.shared),
            recorder: self.recorder.clone(),
            metrics: Arc::clone(&self.metrics),
        }
    }

    /// Reconciles one cluster once. Returns the step and the delay before the next reconciliation.
    ///
    /// # Errors
    /// The reconcile failed. Retrying is safe.
    pub async fn reconcile(&self, namespace: &str, name: &str) -> Result<(Step, Duration), Error> {
        let key = (namespace.to_owned(), name.to_owned());
        Box::pin(reconcile(self, &key, self.cache.versions(&key, None))).await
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
        reconcile_if_changed(self, &(namespace.to_owned(), name.to_owned()), version).await
    }

    /// Reports a change of a supporting object, which is then read again.
    pub fn support_object_changed(&self, namespace: &str, name: &str) {
        let key = (namespace.to_owned(), name.to_owned());
        self.cache.object_changed(&key);
        self.cache.support_object_changed(&key);
    }

    async fn publish(&self, reference: &ObjectReference, events: &[ClusterEvent]) {
        for event in events {
            publish(&self.recorder, reference, event).await;
        }
    }
}
