//! Supporting objects: ServiceAccount, configuration, disruption budget, and the objects for the bootstrap.

use serde_json::{Map, Value, json};

use super::workloads::{selector, server_claim};
use super::{Kind, Object, PodRole, names, network_policy, own_name};
use operator_api::crd::ConsulCluster;
use operator_api::k8s::types::{
    ConfigMap, IntOrString, PersistentVolumeClaim, PodDisruptionBudget, ServiceAccount,
};
use operator_api::k8s::{annotate, set_label};
use operator_api::typed;
use operator_plan::live_settings::{self, Settings};

/// The disruption budget and the network policies. `evictable` is the number of servers that a node
/// drain may evict at a time.
pub(crate) fn policies(cluster: &ConsulCluster, evictable: i32) -> Vec<Box<dyn Object>> {
    let mut all: Vec<Box<dyn Object>> = Vec::new();
    if cluster.spec.has_disruption_budget() {
        all.push(Box::new(budget(cluster, evictable)));
    }
    if cluster.spec.network_policy {
        all.push(Box::new(network_policy::for_servers(cluster)));
    }
    if has_client_policy(cluster) {
        all.push(Box::new(network_policy::for_clients(cluster)));
    }
    all
}

/// Objects that the spec does not ask for.
pub(crate) fn unwanted(cluster: &ConsulCluster) -> Vec<(Kind, String)> {
    let name = own_name(cluster);
    let mut all = Vec::new();
    if !cluster.spec.has_disruption_budget() {
        all.push((Kind::PodDisruptionBudget, names::server(name)));
    }
    if !cluster.spec.network_policy {
        all.push((Kind::NetworkPolicy, names::server(name)));
    }
    if !has_client_policy(cluster) {
        all.push((Kind::NetworkPolicy, names::client(name)));
    }
    if cluster.spec.dns_service().is_none() {
        all.push((Kind::Service, names::dns(name)));
    }
    if !cluster.spec.client_daemon_set {
        all.push((Kind::DaemonSet, names::client_agent(name)));
        all.push((Kind::Service, names::client_agent(name)));
    }
    all
}

/// The ServiceAccount of the pods, unless the spec names one.
pub(crate) fn account(cluster: &ConsulCluster) -> Option<ServiceAccount> {
    let metadata = cluster.child_metadata(own_name(cluster));
    let is_needed = cluster.spec.service_account_name.is_none();
    is_needed
        .then(|| typed! { ServiceAccount { metadata, automount_service_account_token: false } })
}

/// The ConfigMap that all agents share, without orders. Pods refer to it, so it exists even while it is empty.
pub(crate) fn config(cluster: &ConsulCluster) -> ConfigMap {
    let metadata = cluster.child_metadata(&names::config(own_name(cluster)));
    typed! { ConfigMap { metadata } }
}

/// Adds or replaces a file.
pub(crate) fn set_file(map: &mut ConfigMap, name: &str, text: &str) {
    let files = map.data.get_or_insert_default();
    files.insert(name.to_owned(), text.to_owned());
}

/// The configuration file with the operator's node metadata: the hash of the live settings, and the mark of a node agent.
pub(super) fn node_meta_text(cluster: &ConsulCluster, role: PodRole) -> String {
    let mut meta = Map::new();
    let hash = live_settings::hash(cluster);
    if !hash.is_empty() {
        meta.insert(names::LIVE_SETTINGS.to_owned(), json!(hash));
    }
    if role == PodRole::ClientAgents && live_settings::has_room_in_node_meta(cluster, role.mode()) {
        meta.insert(names::NODE_AGENT.to_owned(), json!("true"));
    }

    if meta.is_empty() {
        return "{}".to_owned();
    }
    json!({"node_meta": meta}).to_string()
}

/// ConfigMap key of a configuration file that is being checked. It contains a hash of the content, so a check never reads an
/// outdated file.
pub(super) fn unchecked_key(cluster: &ConsulCluster, role: PodRole) -> String {
    let hash = operator_plan::plan::hash(&role_text(cluster, role));
    format!("{}{hash}", names::UNCHECKED)
}

/// Adds the configuration files of `unchecked` to the agents' ConfigMap.
pub(crate) fn add_unchecked_config(map: &mut ConfigMap, unchecked: &ConsulCluster) {
    for role in [PodRole::Servers, PodRole::Clients] {
        set_file(
            map,
            &unchecked_key(unchecked, role),
            &role_text(unchecked, role),
        );
    }
}

/// The configuration file of a role.
pub(super) fn role_text(cluster: &ConsulCluster, role: PodRole) -> String {
    text(
        operator_plan::agent_config::role_file(&cluster.spec, role.mode()),
        cluster,
    )
}

/// The settings that all roles share and that need a restart.
pub(super) fn restart_text(cluster: &ConsulCluster) -> String {
    text(Settings::of(cluster).restart, cluster)
}

fn text(mut config: Map<String, Value>, cluster: &ConsulCluster) -> String {
    if cluster.spec.domain != operator_api::crd::DEFAULT_DOMAIN {
        config.insert("domain".to_owned(), json!(cluster.spec.domain));
    }
    // Plain data can always be serialized.
    serde_json::to_string_pretty(&config).unwrap_or_else(|_| "{}".to_owned())
}

fn budget(cluster: &ConsulCluster, evictable: i32) -> PodDisruptionBudget {
    typed! { PodDisruptionBudget {
        metadata: cluster.child_metadata(&names::server(own_name(cluster))),
        spec: PodDisruptionBudgetSpec {
            max_unavailable: IntOrString::Int(evictable),
            // While the quorum is lost, no pod is ready. A drain must not evict such pods, because they may hold the last copies
            // of the data.
            unhealthy_pod_eviction_policy: "IfHealthyBudget",
            selector: selector(cluster, PodRole::Servers),
        },
    }}
}

fn has_client_policy(cluster: &ConsulCluster) -> bool {
    cluster.spec.network_policy && (cluster.spec.clients > 0 || cluster.spec.client_daemon_set)
}

/// Value of the permit for the server with that ordinal.
pub(super) fn permit_of(cluster: &ConsulCluster, number: &str) -> String {
    let uid = cluster.metadata.uid.as_deref().unwrap_or_default();
    format!("{uid}-{number}")
}

/// Permits the first server, ordinal 0, to form the cluster. Created once and deleted as soon as
/// the cluster ID is recorded.
pub(crate) fn permit(cluster: &ConsulCluster) -> ConfigMap {
    let metadata = cluster.child_metadata(&names::permit(own_name(cluster)));
    let mut map = typed! { ConfigMap { metadata } };
    set_file(&mut map, names::PERMIT, &permit_of(cluster, "0"));
    map
}

/// Volume claim of the first server, created before it starts so that its UID can be recorded. It
/// has no owner, because volumes outlive the resource.
pub(crate) fn first_claim(cluster: &ConsulCluster, number: usize) -> PersistentVolumeClaim {
    let mut claim = server_claim(cluster);
    claim.metadata.name = Some(names::claim(own_name(cluster), number));
    claim.metadata.namespace = cluster.metadata.namespace.clone();
    // The StatefulSet controller adds its selector to the claims of the other servers.
    set_label(&mut claim.metadata, names::ROLE, PodRole::Servers.role());

    let uid = cluster.metadata.uid.as_deref().unwrap_or_default();
    annotate(&mut claim.metadata, names::RESERVED_BY, uid);
    for (key, note) in names::NOT_PRUNED {
        annotate(&mut claim.metadata, key, note);
    }
    claim
}
