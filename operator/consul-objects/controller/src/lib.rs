//! Controllers for Consul's own objects: config entries, ACL policies, roles, tokens and auth methods.
//! `operator_consul_objects` makes the decisions.
//!
//! Each reconcile reads the resource and its object in Consul. Agents do not report changes, so it is
//! repeated every minute.
//!
//! May use `operator-runtime`, `operator-kube` and the operator's pure crates, but no other controller.
//! Of the agent, it may use the groups from `host` down.

mod apply;
mod consul;
mod read;
mod recent;
mod reconcile;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::lock::Mutex;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::DynamicObject;
use kube::runtime::events::Recorder;
use serde_json::Value;

use operator_api::crd::ConsulCluster;
pub use operator_consul_objects::ObjectKind;
use operator_consul_objects::{Claim, Declared, FINALIZER, remains};
use operator_kube::agents::Connection;
use operator_kube::{Error, Shared};
use operator_runtime::removal::set_finalizer;
use operator_runtime::runner::{self, ObjectMetadata, Runner, Scope};
use operator_runtime::{Context, Metrics, requeue};
use recent::Recent;

/// Maximum number of concurrent reconciles of each kind.
const CONCURRENCY: u16 = 8;
/// Requeue delay after an error. `PASSING` applies to transient errors, such as conflicts.
const FAILED: Duration = Duration::from_secs(10);
const PASSING: Duration = Duration::from_secs(1);
/// Retry interval for a resource whose CRD does not match this operator version.
const UNSERVED: Duration = Duration::from_secs(60);

/// Reconciles the resources for Consul's own objects.
pub struct Worker {
    shared: Arc<Shared>,
    /// The clock.
    pub now: Box<dyn Fn() -> Timestamp + Send + Sync>,
    recorder: Recorder,
    metrics: Arc<Metrics>,
    clusters: Recent<Option<ConsulCluster>>,
    connections: Recent<Connection>,
    claims: Recent<Vec<Claim>>,
    tokens: Recent<Vec<Value>>,
    /// Held while tokens are listed, so that only one long response is in memory.
    listing_lock: Mutex<()>,
}

/// Runs the controllers until `shutdown` completes. Watches `namespace`, or all namespaces if it is `None`.
pub async fn run(
    worker: Arc<Worker>,
    namespace: Option<String>,
    shutdown: impl Future<Output = ()> + Clone + Send + Sync + 'static,
) {
    let scope = Scope::new(&worker.shared, namespace.as_deref(), &worker.metrics);
    join_all(ObjectKind::ALL.map(|kind| {
        let runner = Runner::new(scope, kind.resource(), CONCURRENCY);
        let reconcile = move |object, worker| reconcile(kind, object, worker);
        runner.run(shutdown.clone(), Arc::clone(&worker), reconcile)
    }))
    .await;
}

async fn reconcile(
    kind: ObjectKind,
    object: Arc<ObjectMetadata>,
    worker: Arc<Worker>,
) -> Option<Duration> {
    let (namespace, name) = runner::key(&object);
    let error = match worker.reconcile(kind, &namespace, &name).await {
        Ok(again) => return again.map(requeue::jitter),
        Err(Error::Gone) => return None,
        Err(error) => error,
    };

    // The cluster's own controller reports agents and API servers that do not respond.
    if !matches!(error, Error::Agent(_)) && error.is_reported(0) {
        tracing::warn!(namespace, name, ?kind, %error, "reconciliation failed");
        worker.metrics.failed(&error);
    }

    let delay = match &error {
        // Only an update of the operator or the CRD can fix this.
        Error::Incomplete(_) => UNSERVED,
        error if error.is_passing() => PASSING,
        _ => FAILED,
    };
    Some(requeue::jitter(delay.max(error.retry_after())))
}

impl Worker {
    /// Creates a worker without sending anything.
    pub fn new(context: Context) -> Self {
        Worker {
            shared: context.shared,
            now: Box::new(Timestamp::now),
            recorder: context.recorder,
            metrics: context.metrics,
            clusters: Recent::default(),
            connections: Recent::default(),
            claims: Recent::default(),
            tokens: Recent::default(),
            listing_lock: Mutex::default(),
        }
    }

    /// Reconciles one resource once. Returns the delay before the next reconcile.
    ///
    /// # Errors
    /// The reconcile failed. Retrying is safe.
    pub async fn reconcile(
        &self,
        kind: ObjectKind,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Duration>, Error> {
        let api = self.api(kind, namespace);
        let mut object = api.get_opt(name).await?.ok_or(Error::Gone)?;
        match Declared::read(kind, &object) {
            Ok(declared) => Box::pin(reconcile::reconcile(self, object, &declared)).await,
            Err(error) => {
                // An unreadable resource must not block the deletion of its namespace.
                let cluster = object.data.pointer("/spec/cluster").and_then(Value::as_str);
                let cluster = self.cluster(namespace, cluster.unwrap_or_default()).await?;
                let policy = object.data.pointer("/spec/deletionPolicy");
                let is_retained = policy.and_then(Value::as_str) == Some("Retain");
                if is_retained || !remains((*cluster).as_ref()) {
                    set_finalizer(&self.shared, &api, &mut object, FINALIZER, false).await?;
                }
                let kind = kind.resource().kind;
                let why =
                    format!("the CRD of {kind} does not match this operator version: {error}");
                Err(Error::Incomplete(why))
            }
        }
    }

    fn api(&self, kind: ObjectKind, namespace: &str) -> Api<DynamicObject> {
        Api::namespaced_with(self.shared.client.clone(), namespace, &kind.resource())
    }
}
