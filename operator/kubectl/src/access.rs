//! Helpers for the sub-commands that grant access to a cluster: its secrets, the external addresses of its servers, and its ACL
//! API.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context as _, anyhow, bail};
use http::Method;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::ResourceExt as _;
use serde_json::Value;

use super::read::KubeContext;
use operator_api::crd::{ConsulCluster, ExternalAccess, ExternalAccessType, condition};
use operator_api::names;
use operator_kube::agents::{Agents, Reach, Target};
use operator_kube::{find_server, read_cluster_secrets, recorded_address};
use operator_plan::security::ClusterSecrets;

/// The keys, certificates and tokens of a cluster. None if it has never had any.
pub(super) async fn secrets(
    context: &KubeContext,
    cluster: &ConsulCluster,
) -> anyhow::Result<Option<ClusterSecrets>> {
    let status = cluster.status.as_ref();
    if status.is_none_or(|status| status.security.is_none()) {
        return Ok(None);
    }
    let name = names::cluster_secrets(&cluster.name_any());
    let secret = context.api::<Secret>().get(&name).await;
    let secret = secret.with_context(|| format!("cannot read Secret {name}"))?;
    let secrets = read_cluster_secrets(secret).with_context(|| format!("Secret {name}"))?;
    Ok(Some(secrets))
}

/// Fails unless the cluster is ready for its current spec, so that no settings are exported that are about to change.
pub(super) fn check_ready(context: &KubeContext, cluster: &ConsulCluster) -> anyhow::Result<()> {
    let is_ready = cluster.status.as_ref().is_some_and(|status| {
        status.observed_generation == cluster.metadata.generation
            && condition::is_true(&status.conditions, condition::READY)
    });
    if !is_ready {
        let name = cluster.name_any();
        let namespace = &context.namespace;
        bail!(
            "\"{name}\" is not ready; wait for it with: kubectl wait consulcluster/{name} -n {namespace} --for=condition=Ready --timeout=10m"
        );
    }
    Ok(())
}

/// The external addresses of the servers, with this port.
pub(super) async fn server_addresses(
    context: &KubeContext,
    cluster: &ConsulCluster,
    access: &ExternalAccess,
    port: u16,
) -> anyhow::Result<Vec<SocketAddr>> {
    let name = cluster.name_any();
    let addresses: Vec<IpAddr> = match access.access_type {
        ExternalAccessType::HostPort => {
            let pods = context.servers(&name).await?.into_iter();
            pods.filter_map(|pod| pod.status?.host_ip?.parse().ok())
                .collect()
        }
        ExternalAccessType::LoadBalancer => {
            let map = names::addresses(&name);
            let map = context.api::<ConfigMap>().get_opt(&map).await?;
            let data = map.and_then(|map| map.data).unwrap_or_default();
            let ordinals = 0..usize::try_from(cluster.spec.servers).unwrap_or(0);
            ordinals
                .filter_map(|ordinal| recorded_address(&data, ordinal))
                .collect()
        }
    };
    if addresses.is_empty() {
        bail!(
            "no server of \"{name}\" has an external address: see kubectl consulcluster status {name} -n {}",
            context.namespace
        );
    }
    let with_port = addresses.into_iter().map(|ip| SocketAddr::new(ip, port));
    Ok(with_port.collect())
}

/// The ACL API of a cluster, through the API server's pod proxy.
pub(super) struct AclApi {
    agents: Agents,
    server: Target,
}

impl AclApi {
    pub(super) async fn new(
        context: &KubeContext,
        cluster: &ConsulCluster,
    ) -> anyhow::Result<Self> {
        Ok(AclApi {
            agents: Agents::new(context.client.clone(), Reach::Proxy),
            server: find_server(&context.client, &context.namespace, cluster).await?,
        })
    }

    /// Sends a request to `/v1/acl/PATH`.
    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<Value> {
        let body = body.map(Value::to_string).unwrap_or_default();
        let path = format!("/v1/acl/{path}");
        let answer = self.agents.call(&self.server, method, &path, body, None);
        let answer = answer.await.with_context(|| format!("{path} failed"))?;
        // Drop the parser's error, because it may quote a token.
        serde_json::from_str(&answer).map_err(|_| anyhow!("the answer to {path} is not JSON"))
    }

    /// Sends a request to `/v1/agent/PATH`.
    pub(super) async fn call_agent(&self, method: Method, path: &str) -> anyhow::Result<String> {
        let path = format!("/v1/agent/{path}");
        let answer = self
            .agents
            .call(&self.server, method, &path, String::new(), None);
        answer.await.with_context(|| format!("{path} failed"))
    }

    /// Creates a token, or updates the one with the same description, and returns its secret ID.
    pub(super) async fn put_token(&self, token: &Value) -> anyhow::Result<String> {
        let tokens = self.call(Method::GET, "tokens", None).await?;
        let mut tokens = tokens.as_array().into_iter().flatten();
        let known = tokens.find(|known| known["Description"] == token["Description"]);
        let path = match known.and_then(|known| known["AccessorID"].as_str()) {
            Some(id) => format!("token/{}", agent_client::escape_path(id)),
            None => "token".to_owned(),
        };
        let stored = self.call(Method::PUT, &path, Some(token)).await?;
        let secret = stored["SecretID"].as_str().map(str::to_owned);
        secret.context("the server returned a token without a secret ID")
    }
}
