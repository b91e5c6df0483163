//! The NetworkPolicies of a cluster.

use super::services::DNS_PORT;
use super::workloads::selector;
use super::{PodRole, names, own_name};
use operator_api::crd::ConsulCluster;
use operator_api::k8s::types::{
    IntOrString, LabelSelector, NetworkPolicy, NetworkPolicyIngressRule as Rule,
};
use operator_api::typed;
use operator_plan::security::agent_files::HTTPS_PORT;

/// Number and protocol.
type Port = (u16, &'static str);

const HTTP: &[Port] = &[(names::HTTP_PORT, "TCP"), (HTTPS_PORT, "TCP")];
const RPC: &[Port] = &[(8300, "TCP")];
const LAN_GOSSIP: &[Port] = &[(8301, "TCP"), (8301, "UDP")];
const WAN_GOSSIP: &[Port] = &[(8302, "TCP"), (8302, "UDP")];

/// Allows Raft and LAN gossip from agents of this cluster, WAN gossip between its servers, and HTTP
/// from everywhere, and DNS too if there is a Service for it. With `spec.externalAccess`, servers of
/// other datacenters connect from addresses that are not known here.
pub(super) fn for_servers(cluster: &ConsulCluster) -> NetworkPolicy {
    let servers = selector(cluster, PodRole::Servers);
    let mut rules = vec![
        allow(HTTP),
        allow_from(all_agents(cluster), &[RPC, LAN_GOSSIP].concat()),
        allow_from(servers.clone(), WAN_GOSSIP),
    ];
    if cluster.spec.external_access.is_some() {
        rules.push(allow(&[RPC, WAN_GOSSIP].concat()));
    }
    if cluster.spec.dns_service().is_some() {
        rules.push(allow(&[(DNS_PORT, "UDP"), (DNS_PORT, "TCP")]));
    }
    policy(cluster, &names::server(own_name(cluster)), servers, rules)
}

/// Allows gossip with clients from agents of this cluster, and HTTP and DNS from everywhere. Whether clients answer
/// DNS queries depends on their revision: see `dns_port`.
pub(super) fn for_clients(cluster: &ConsulCluster) -> NetworkPolicy {
    let values = vec!["client".to_owned(), "client-agent".to_owned()];
    let role = typed! { LabelSelectorRequirement { key: names::ROLE, operator: "In", values } };
    let mut clients = all_agents(cluster);
    clients.match_expressions = Some(vec![role]);

    let rules = vec![
        allow(&[HTTP, &[(DNS_PORT, "TCP"), (DNS_PORT, "UDP")]].concat()),
        allow_from(all_agents(cluster), LAN_GOSSIP),
    ];
    policy(cluster, &names::client(own_name(cluster)), clients, rules)
}

fn policy(
    cluster: &ConsulCluster,
    name: &str,
    pod_selector: LabelSelector,
    mut ingress: Vec<Rule>,
) -> NetworkPolicy {
    if cluster.spec.has_mesh() {
        // Proxies run in any namespace.
        ingress.push(allow(&[(names::GRPC_PORT, "TCP")]));
    }
    typed! { NetworkPolicy {
        metadata: cluster.child_metadata(name),
        spec: NetworkPolicySpec { pod_selector, policy_types: vec!["Ingress".to_owned()], ingress },
    }}
}

fn all_agents(cluster: &ConsulCluster) -> LabelSelector {
    let label = (names::CLUSTER.to_owned(), own_name(cluster).to_owned());
    typed! { LabelSelector { match_labels: Some([label].into()) } }
}

fn allow(ports: &[Port]) -> Rule {
    let ports = ports.iter().map(|&(number, protocol)| {
        typed! { NetworkPolicyPort { port: IntOrString::Int(number.into()), protocol } }
    });
    typed! { NetworkPolicyIngressRule { ports: Some(ports.collect()) } }
}

fn allow_from(pod_selector: LabelSelector, ports: &[Port]) -> Rule {
    Rule {
        from: Some(vec![typed! { NetworkPolicyPeer { pod_selector } }]),
        ..allow(ports)
    }
}
