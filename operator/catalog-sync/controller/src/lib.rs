//! Runs one task for each `ConsulCatalogSync`. `operator_catalog_sync` makes the decisions.
//!
//! A task can be aborted safely at any point, so a changed spec simply replaces the task.
//!
//! May use `operator-runtime`, `operator-kube` and the operator's pure crates, but no other controller.
//! Of the agent, it may use the groups from `host` down.

mod clean_up;
mod cluster;
mod connect;
mod consul;
mod export;
mod heartbeat;
mod import;
mod report;
mod task;
mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use kube::api::ApiResource;
use kube::runtime::events::Recorder;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use connect::Credentials;
use operator_api::crd::ConsulCatalogSync;
use operator_catalog_sync::access::Policy;
use operator_catalog_sync::{Blocker, Change, Key, excerpt};
use operator_kube::agents::Reach;
use operator_kube::{Error, Shared};
use operator_runtime::runner::{ObjectMetadata, Scope};
use operator_runtime::watch::changes;
use operator_runtime::{Context, Metrics};

/// The condition reason while the API server forbids one of the operator's requests.
const MISSING_PERMISSIONS: &str = "MissingPermissions";

/// Clients and settings that all syncs share.
pub struct Worker {
    shared: Arc<Shared>,
    reach: Reach,
    policy: Policy,
    recorder: Recorder,
    metrics: Arc<Metrics>,
}

impl Worker {
    /// Creates a worker without sending anything.
    pub fn new(context: Context, reach: Reach, policy: Policy) -> Self {
        Worker {
            shared: context.shared,
            reach,
            policy,
            recorder: context.recorder,
            metrics: context.metrics,
        }
    }
}

/// The task of one resource.
struct Running {
    uid: Option<String>,
    generation: Option<i64>,
    is_deleted: bool,
    /// The last credentials that were read. They outlive the task, because a Secret is often deleted together with its sync.
    credentials: Arc<Mutex<Option<Credentials>>>,
    task: JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Runs until `shutdown` completes. Synced objects are left in place for the next leader.
pub async fn run(
    worker: Worker,
    shutdown: impl Future<Output = ()> + Clone + Send + Sync + 'static,
) {
    let worker = Arc::new(worker);
    let clusters = cluster::run(Arc::clone(&worker), shutdown.clone());
    let syncs = async {
        tokio::select! { () = supervise(&worker) => {}, () = shutdown => {} }
    };
    tokio::join!(clusters, syncs);
}

async fn supervise(worker: &Arc<Worker>) {
    let resource = ApiResource::erase::<ConsulCatalogSync>(&());
    let namespace = worker.policy.watched_namespace.as_deref();
    let scope = Scope::new(&worker.shared, namespace, &worker.metrics);
    let mut changes = changes(scope.watch(&resource, ""), Some);
    let mut running: BTreeMap<Key, Running> = BTreeMap::new();
    while let Some(change) = changes.next().await {
        let mut gone = Vec::new();
        match change {
            Change::Lost => {}
            Change::Set(_, Some(object)) => start(worker, &mut running, &object),
            Change::Set(key, None) => gone.push(key),
            Change::Listed(all) => {
                gone.extend(running.keys().filter(|key| !all.contains_key(key)).cloned());
                for object in all.values() {
                    start(worker, &mut running, object);
                }
            }
        }
        for key in gone {
            running.remove(&key);
            worker.metrics.catalog_sync.forget(&key);
            let worker = Arc::clone(worker);
            tokio::spawn(async move { cluster::reconcile(&worker, &key).await });
        }
    }
}

/// Starts the task of a resource, unless one is already running for this spec.
fn start(worker: &Arc<Worker>, running: &mut BTreeMap<Key, Running>, object: &ObjectMetadata) {
    let key = Key::of(object);
    let meta = &object.metadata;
    let is_deleted = meta.deletion_timestamp.is_some();
    let same = running.get(&key).filter(|old| old.uid == meta.uid);
    if same.is_some_and(|old| (old.generation, old.is_deleted) == (meta.generation, is_deleted)) {
        return;
    }
    let credentials = same
        .map(|old| Arc::clone(&old.credentials))
        .unwrap_or_default();
    let task = task::run(Arc::clone(worker), key.clone(), Arc::clone(&credentials));
    let new = Running {
        uid: meta.uid.clone(),
        generation: meta.generation,
        is_deleted,
        credentials,
        task: tokio::spawn(task),
    };
    running.insert(key, new);
}

/// Delay before the next attempt, after `failures` consecutive failures.
fn retry_delay(failures: u32) -> Duration {
    agent_env::doubled(Duration::from_millis(100), Duration::from_secs(5), failures)
}

/// Repeats an attempt with backoff until it succeeds. The attempt reports its own errors.
async fn until_ok<T, E, F: Future<Output = Result<T, E>>>(attempt: impl Fn() -> F) -> T {
    let mut failures = 0;
    loop {
        if let Ok(value) = attempt().await {
            return value;
        }
        failures += 1;
        tokio::time::sleep(retry_delay(failures)).await;
    }
}

fn api_blocker(error: &kube::Error) -> Blocker {
    match error {
        kube::Error::Api(status) if status.code == 403 => {
            let message = format!(
                "the operator lacks a permission: {}. Set catalogSync.enabled=true in its Helm chart, or bind the roles of `operator rbac --catalog-sync`",
                excerpt(&status.message)
            );
            Blocker::blocked(MISSING_PERMISSIONS, message)
        }
        error => {
            let message = format!(
                "a request to the API server failed: {}",
                excerpt(&error.to_string())
            );
            Blocker::waiting("KubernetesUnavailable", message)
        }
    }
}

/// Converts the error of a request into a [`Blocker`].
fn blocker(error: impl Into<Error>) -> Blocker {
    match error.into() {
        Error::Api(error) => api_blocker(&error),
        Error::Incomplete(message) => Blocker::stalled("ClusterUnavailable", message),
        other => Blocker::waiting("ClusterUnavailable", other.to_string()),
    }
}
