//! Helpers for the sub-commands that grant access to a cluster: its secrets, the external addresses of its servers, and its ACL
//! API.

use std::net::{IpAddr, SocketAddr};

use agent_client::api::Request;
use agent_client::api::acl::{self, NewToken};
use anyhow::{Context as _, anyhow, bail};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::ResourceExt as _;
use serde_json::Value;

use super::read::KubeContext;
use operator_api::crd::{ConsulCluster, ExternalAccess, ExternalAccessType, condition};
use operator_api::names;
use operator_kube::addresses::recorded_address;
use operator_kube::agents::{Agents, Reach, Target};
use operator_kube::{find_server, read_cluster_secrets};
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

    /// Sends a request and parses the response.
    pub(super) async fn call(&self, request: Request<Value>) -> anyhow::Result<Value> {
        let answer = self.text(&request).await?;
        // Drop the parser's error, because it may quote a token.
        let parsed = request.parse(answer.as_bytes());
        parsed.map_err(|_| anyhow!("the answer to {} is not JSON", request.path))
    }

    /// Sends a request and returns the response body.
    pub(super) async fn text<T>(&self, request: &Request<T>) -> anyhow::Result<String> {
        let answer = self.agents.call(&self.server, request.clone(), None).await;
        answer.with_context(|| format!("{} failed", request.path))
    }

    /// Creates a token, or updates the one with the same description, and returns its secret ID.
    pub(super) async fn put_token(&self, token: &NewToken) -> anyhow::Result<String> {
        let tokens = self.call(acl::list(acl::Kind::Token)).await?;
        let mut tokens = tokens.as_array().into_iter().flatten();
        let known = tokens.find(|known| known["Description"] == token.description);
        let id = known.and_then(|known| known["AccessorID"].as_str());
        let stored = self.call(acl::write(acl::Kind::Token, id, token)).await?;
        let secret = stored["SecretID"].as_str().map(str::to_owned);
        secret.context("the server returned a token without a secret ID")
    }
}
