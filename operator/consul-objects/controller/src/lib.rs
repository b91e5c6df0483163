//! Controllers for Consul's own objects: config entries, ACL policies, roles, tokens and auth methods.
//! `operator_consul_objects` makes the decisions.
//!
//! Each look reads the resource and its object in Consul. Agents do not report changes, so looks
//! are repeated every minute.

mod look;
mod recent;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DynamicObject, ListParams};
use kube::runtime::events::Recorder;
use kube::{Api, ResourceExt as _};
use serde_json::Value;

use look::Look;
use operator_api::crd::ConsulCluster;
pub use operator_consul_objects::ObjectKind;
use operator_consul_objects::{Claim, Declared, FINALIZER, Issuer, remains};
use operator_kube::agents::Connection;
use operator_kube::{Error, Shared, find_server};
use operator_runtime::removal::set_finalizer;
use operator_runtime::runner::{self, ObjectMetadata, Runner, Scope};
use operator_runtime::{Context, Metrics, requeue};
use recent::Recent;

/// Maximum number of concurrent looks of each kind.
const CONCURRENCY: u16 = 8;
/// Delay after an error, and after one that is expected to pass, such as a conflict.
const FAILED: Duration = Duration::from_secs(10);
const PASSING: Duration = Duration::from_secs(1);
/// Between two attempts to read a resource whose CRD does not match this version.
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
}

/// Runs until `shutdown` completes. `namespace` is the one to watch, None for all.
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
        // Only another version of the operator or the CRD changes that.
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
        }
    }

    /// Looks at one resource and its object once. Returns the delay before the next look.
    ///
    /// # Errors
    /// Why it failed; retrying is safe.
    pub async fn reconcile(
        &self,
        kind: ObjectKind,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Duration>, Error> {
        let api = self.api(kind, namespace);
        let mut object = api.get_opt(name).await?.ok_or(Error::Gone)?;
        match Declared::read(kind, &object) {
            Ok(declared) => Look::new(self, api, object, declared).run().await,
            Err(error) => {
                // It must not keep its namespace from being deleted.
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

    /// The cluster, if it exists.
    async fn cluster(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Arc<Option<ConsulCluster>>, Error> {
        let now = (self.now)();
        if let Some(cluster) = self.clusters.get(namespace, name, now) {
            return Ok(cluster);
        }
        let api: Api<ConsulCluster> = Api::namespaced(self.shared.client.clone(), namespace);
        let cluster = api.get_opt(name).await?;
        Ok(self.clusters.insert(namespace, name, now, cluster))
    }

    /// A connection to a server of the cluster.
    async fn connection(
        &self,
        namespace: &str,
        cluster: &ConsulCluster,
    ) -> Result<Arc<Connection>, Error> {
        let (name, now) = (cluster.name_any(), (self.now)());
        if let Some(connection) = self.connections.get(namespace, &name, now) {
            return Ok(connection);
        }
        let server = find_server(&self.shared.client, namespace, cluster).await?;
        let own = self.shared.agents.with_own_token(&server).await;
        let connection = self.shared.agents.connect(own.unwrap_or(server))?;
        Ok(self.connections.insert(namespace, &name, now, connection))
    }

    /// The issuer of ServiceAccount tokens. Kubernetes lets every ServiceAccount read it.
    async fn issuer(&self) -> Result<Issuer, Error> {
        let configuration = self.discover("/.well-known/openid-configuration").await?;
        let key_set = self.discover("/openid/v1/jwks").await?;
        Issuer::read(&configuration, &key_set).ok_or_else(|| {
Error::Incomplete("Kubernetes publishes no keys for its ServiceAccount tokens: set the API server's --service-account-issuer to an https URL".to_owned())
})
    }

    /// A discovery document of the API server. Null if there is none.
    async fn discover(&self, path: &'static str) -> Result<Value, Error> {
        let mut request = http::Request::new(Vec::new());
        *request.uri_mut() = http::Uri::from_static(path);
        match self.shared.client.request(request).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(Value::Null),
            Err(kube::Error::Api(status)) if status.code == 403 => Err(Error::Incomplete(format!(
                "the operator may not read {path}: bind the ClusterRole system:service-account-issuer-discovery to its ServiceAccount"
            ))),
            other => Ok(other?),
        }
    }

    /// What the resources of one kind in a namespace want to manage.
    async fn claims(&self, kind: ObjectKind, namespace: &str) -> Result<Arc<Vec<Claim>>, Error> {
        let (plural, now) = (kind.resource().plural, (self.now)());
        if let Some(claims) = self.claims.get(namespace, &plural, now) {
            return Ok(claims);
        }
        let api = self.api(kind, namespace);
        let all = api.list(&ListParams::default()).await?.items;
        let claims = all.iter().filter_map(|object| Claim::of(kind, object));
        let claims = claims.collect();
        Ok(self.claims.insert(namespace, &plural, now, claims))
    }
}
