//! Reads what a plan needs. Nothing is written here.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use serde_json::Value;

use super::Worker;
use super::consul::Consul;
use super::reconcile::Interruption;
use operator_api::crd::{ConsulCluster, condition};
use operator_consul_objects::{Claim, Declared, Issuer, ObjectKind, Observed};
use operator_kube::agents::Connection;
use operator_kube::{Error, find_server};
use operator_runtime::removal;

const NO_KEYS: &str = "Kubernetes publishes no keys for its ServiceAccount tokens: set the API server's --service-account-issuer to an https URL";

impl Worker {
    /// The cluster of a resource, if it exists.
    pub(super) async fn read_cluster(
        &self,
        declared: &Declared,
        now: Timestamp,
    ) -> Result<Arc<Option<ConsulCluster>>, Error> {
        let namespace = &declared.namespace;
        let name = &declared.content.cluster;
        if declared.is_deleted {
            // Bypass the cache, because the cluster may have been deleted together with this resource.
            self.clusters.forget(namespace, name);
        } else if condition::is_true(&declared.status.conditions, condition::RECONCILING) {
            // Refresh the cached cluster, because the resource may be waiting for it to become ready.
            self.clusters.expire(namespace, name, now);
        }
        self.cluster(namespace, name).await
    }

    /// Whether the resource is being deleted because its CRD is being deleted.
    pub(super) async fn is_crd_deleted(&self, declared: &Declared) -> Result<bool, Error> {
        if !declared.is_deleted {
            return Ok(false);
        }
        removal::is_crd_deleted(&self.shared.client, &declared.kind.resource().plural).await
    }

    /// Reads the resource's object, and the other inputs of its plan.
    pub(super) async fn read(
        &self,
        declared: &Declared,
        cluster: &ConsulCluster,
        consul: &Consul<'_>,
        now: Timestamp,
    ) -> Result<Observed, Interruption> {
        let namespace = &declared.namespace;
        if declared.is_deleted {
            // Refresh the cached claims, because a resource that replaces this one may have been created at the same time.
            let plural = declared.kind.resource().plural;
            self.claims.expire(namespace, &plural, now);
        }

        let mut observed = Observed {
            claims: self.claims(declared.kind, namespace).await?,
            object: consul.find(declared.current_id()).await?,
            ..Observed::default()
        };
        if let Some(id) = declared.previous_id() {
            observed.previous_token = consul.find(Some(id)).await?;
        }
        if declared.is_deleted {
            return Ok(observed);
        }

        if declared.needs_tokens(cluster, observed.object.as_ref()) {
            observed.tokens = self.tokens(declared, consul, now).await?;
        }
        if let Some(name) = &declared.content.secret_name {
            let secrets: Api<Secret> = Api::namespaced(self.shared.client.clone(), namespace);
            observed.secret = secrets.get_opt(name).await?;
        }
        for (request, if_missing) in declared.rule_targets() {
            if consul.get(request).await?.is_none() {
                observed.missing_target = Some(if_missing);
                break;
            }
        }
        Ok(observed)
    }

    /// The cluster, if it exists.
    pub(super) async fn cluster(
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
    pub(super) async fn connection(
        &self,
        namespace: &str,
        cluster: &ConsulCluster,
    ) -> Result<Arc<Connection>, Error> {
        let name = cluster.name_any();
        let now = (self.now)();
        if let Some(connection) = self.connections.get(namespace, &name, now) {
            return Ok(connection);
        }
        let server = find_server(&self.shared.client, namespace, cluster).await?;
        let own = self.shared.agents.with_own_token(&server).await;
        let connection = self.shared.agents.connect(own.unwrap_or(server))?;
        Ok(self.connections.insert(namespace, &name, now, connection))
    }

    /// The issuer of ServiceAccount tokens. Kubernetes lets every ServiceAccount read it.
    pub(super) async fn issuer(&self) -> Result<Issuer, Error> {
        let configuration = self.discover("/.well-known/openid-configuration").await?;
        let key_set = self.discover("/openid/v1/jwks").await?;
        Issuer::read(&configuration, &key_set).ok_or_else(|| Error::Incomplete(NO_KEYS.to_owned()))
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

    /// The tokens of resources and operators. Resources that are reconciled in the same second share one request.
    async fn tokens(
        &self,
        declared: &Declared,
        consul: &Consul<'_>,
        now: Timestamp,
    ) -> Result<Arc<Vec<Value>>, Interruption> {
        let namespace = &declared.namespace;
        let cluster = &declared.content.cluster;
        let _only_one = self.listing_lock.lock().await;
        self.tokens.expire(namespace, cluster, now);
        if let Some(tokens) = self.tokens.get(namespace, cluster, now) {
            return Ok(tokens);
        }

        let tokens = consul.owned_tokens().await?;
        Ok(self.tokens.insert(namespace, cluster, now, tokens))
    }

    /// The claims of all resources of one kind in a namespace.
    async fn claims(&self, kind: ObjectKind, namespace: &str) -> Result<Arc<Vec<Claim>>, Error> {
        let plural = kind.resource().plural;
        let now = (self.now)();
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
