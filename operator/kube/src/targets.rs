//! Finds the agents that can be queried, from their pods.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};
use rand::seq::IndexedRandom as _;

use super::agents::{AgentCredentials, AgentError, Target};
use super::{Error, credentials_by_pod, names, pod_status, read_cluster_secrets};
use operator_api::crd::ConsulCluster;
use operator_plan::observe::Observed;
use operator_plan::plan::{ClusterState, Desired};
use operator_plan::security::ClusterSecrets;

/// The agent in a pod of a StatefulSet, whether it runs or not. None if the pod has no address.
pub fn target(
    cluster: &ConsulCluster,
    namespace: &str,
    pod: &Pod,
    credentials: impl Fn(&Pod, bool) -> Arc<AgentCredentials>,
) -> Option<Target> {
    let own = cluster.name_any();
    let prefix = cluster.spec.prefix(&own);
    let name = pod.metadata.name.clone()?;
    let server = names::number(&names::server(&own), &name);
    let node = match (server, names::number(&names::client(&own), &name)) {
        (Some(number), _) => format!("{prefix}-server-{number}"),
        (None, Some(number)) => format!("{prefix}-client-{number}"),
        (None, None) => return None,
    };
    Some(Target {
        node,
        credentials: credentials(pod, server.is_some()),
        pod: name,
        namespace: namespace.to_owned(),
        address: pod.status.as_ref()?.pod_ip.clone()?,
    })
}

/// The agents in these pods that can be queried.
pub fn running(
    cluster: &ConsulCluster,
    namespace: &str,
    pods: &[Pod],
    secrets: Option<&ClusterSecrets>,
) -> Vec<Target> {
    let credentials = credentials_by_pod(cluster, secrets);
    pods.iter()
        .filter(|pod| is_running(pod))
        .filter_map(|pod| target(cluster, namespace, pod, &credentials))
        .collect()
}

/// The observed leader among these agents.
pub fn leader(targets: Vec<Target>, desired: &Desired, observed: &Observed) -> Option<Target> {
    let leader = ClusterState::new(desired, observed).leader?.slot;
    targets
        .into_iter()
        .find(|target| target.node == leader.name)
}

/// Selects the pods of a cluster that have this role.
pub fn pods_of_role(cluster: &str, role: &str) -> ListParams {
    ListParams::default().labels(&names::pod_selector(cluster, role))
}

/// Node name of the leader according to the status.
pub fn recorded_leader(cluster: &ConsulCluster) -> Option<&str> {
    cluster.status.as_ref()?.leader.as_deref()
}

/// Whether the agent can be queried.
pub fn is_running(pod: &Pod) -> bool {
    pod_status::agent_address(pod).is_some()
}

/// Whether the agent's container is ready. Other containers of its pod may be down.
pub fn is_serving(pod: &Pod) -> bool {
    let agent = pod_status::agent_container(pod);
    is_running(pod) && agent.is_some_and(|container| container.ready)
}

/// Picks any server whose agent is ready. That server forwards requests to the leader where needed.
///
/// # Errors
/// An API error, the cluster's Secret is damaged, or no server is ready.
pub async fn find_server(
    client: &Client,
    namespace: &str,
    cluster: &ConsulCluster,
) -> Result<Target, Error> {
    let (targets, _) = ready_servers(client, namespace, cluster).await?;
    // Choose at random, because a server that has just failed still counts as ready for a while.
    let chosen = targets.choose(&mut rand::rng()).cloned();
    chosen.ok_or_else(|| {
        Error::Agent(AgentError {
            node: cluster.name_any(),
            is_forbidden: false,
            is_internal: false,
            reason: "no server is ready".to_owned(),
        })
    })
}

/// The servers whose agents are ready, and the secrets of their cluster.
pub async fn ready_servers(
    client: &Client,
    namespace: &str,
    cluster: &ConsulCluster,
) -> Result<(Vec<Target>, Option<ClusterSecrets>), Error> {
    let own = cluster.name_any();
    let secrets = find_secrets(&Api::namespaced(client.clone(), namespace), &own).await?;
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let pods = pods.list(&pods_of_role(&own, "server")).await?;
    let credentials = credentials_by_pod(cluster, secrets.as_ref());
    let ready = pods.items.iter().filter(|pod| is_serving(pod));
    let targets = ready.filter_map(|pod| target(cluster, namespace, pod, &credentials));
    Ok((targets.collect(), secrets))
}

/// The keys, certificates and tokens of the cluster with this name, if it has any.
pub async fn find_secrets(
    api: &Api<Secret>,
    cluster: &str,
) -> Result<Option<ClusterSecrets>, Error> {
    let name = names::cluster_secrets(cluster);
    let secrets = api
        .get_opt(&name)
        .await?
        .map(read_cluster_secrets)
        .transpose();
    secrets.map_err(|why| Error::Incomplete(format!("Secret {name}: {why}")))
}
