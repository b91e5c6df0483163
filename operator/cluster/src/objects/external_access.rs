//! What `spec.externalAccess` adds to pods, and the Services and the ConfigMap of the servers' load
//! balancers.

use std::collections::BTreeMap;

use super::pod_template::{PodRole, container_port};
use super::services::{port, service_with};
use super::{names, own_name};
use operator_api::crd::{ConsulCluster, ExternalAccess, ExternalAccessType, ServiceOptions};
use operator_api::k8s::types::{ConfigMap, Container, Service};
use operator_api::k8s::{config_map_volume, field_variable, push, read_only_mount};
use operator_api::typed;
use operator_kube::addresses::{ADDRESSES, Pools};
use operator_plan::pods::Template;
use operator_plan::security;

/// Name of the volume with the load balancers' addresses.
const VOLUME: &str = "consul-addresses";
/// Argument of agents that advertise the address of their pod.
const ADVERTISE_POD: &str = "-advertise=$(POD_IP)";
/// Variable with the address of the pod's node. Users often define `HOST_IP` themselves.
const NODE_IP: &str = "CONSUL_NODE_IP";

/// Changes a pod template as `spec.externalAccess` asks for.
pub(super) fn add_to_template(template: &mut Template, cluster: &ConsulCluster, what: PodRole) {
    let Some(access) = &cluster.spec.external_access else {
        return;
    };
    if what.is_server() {
        server(template, cluster, access);
    } else if what == PodRole::ClientAgents && access.agents {
        client(template.agent(), access.client_port());
    }
}

fn server(template: &mut Template, cluster: &ConsulCluster, access: &ExternalAccess) {
    let agent = template.agent();
    for (name, protocol) in [("gossip-wan", "TCP"), ("gossip-wan-udp", "UDP")] {
        push(&mut agent.ports, container_port(name, 8302, protocol));
    }
    if security::signs_client_certificates(cluster) {
        let flag = "-hcl=auto_encrypt { allow_tls = true }";
        push(&mut agent.args, flag.to_owned());
    }

    let pools = Pools::of(access);
    match access.access_type {
        ExternalAccessType::HostPort => {
            add_node_address(agent);
            for port in agent.ports.iter_mut().flatten() {
                let number = port.container_port;
                if matches!(number, 8300 | 8302) || (number == 8301 && access.agents) {
                    port.host_port = Some(number);
                }
            }
            let flag = match pools {
                Pools::LanAndWan => "-advertise",
                Pools::Wan => "-advertise-wan",
            };
            advertise(agent, pools, format!("{flag}=$({NODE_IP})"));
        }
        ExternalAccessType::LoadBalancer => {
            advertise(agent, pools, pools.argument());
            push(&mut agent.volume_mounts, read_only_mount(VOLUME, ADDRESSES));
            let volume = config_map_volume(VOLUME, names::addresses(own_name(cluster)));
            push(&mut template.pod().volumes, volume);
        }
    }
}

/// Every member must reach every other, so clients advertise the address of their node.
fn client(agent: &mut Container, gossip_port: u16) {
    add_node_address(agent);
    for port in agent.ports.iter_mut().flatten() {
        if port.container_port == 8301 {
            port.container_port = gossip_port.into();
            port.host_port = Some(port.container_port);
        }
    }
    // Without an explicit port, the join address would use the client's own gossip port.
    let mut args = agent.args.iter_mut().flatten();
    if let Some(join) = args.find(|arg| arg.starts_with("-retry-join=")) {
        join.push_str(":8301");
    }
    advertise(agent, Pools::LanAndWan, format!("-advertise=$({NODE_IP})"));
    push(&mut agent.args, format!("-serf-lan-port={gossip_port}"));
}

fn advertise(agent: &mut Container, pools: Pools, argument: String) {
    let args = agent.args.get_or_insert_default();
    args.retain(|arg| pools == Pools::Wan || arg != ADVERTISE_POD);
    args.push(argument);
}

fn add_node_address(agent: &mut Container) {
    push(&mut agent.env, field_variable(NODE_IP, "status.hostIP"));
}

/// The Service of one server. It also publishes a pod that is not ready, because the pod only becomes ready once the other
/// servers can reach it.
pub(crate) fn server_service(
    cluster: &ConsulCluster,
    options: &ServiceOptions,
    ordinal: usize,
    pools: Pools,
) -> Service {
    let name = own_name(cluster);
    let pod = names::server_pod(name, ordinal);
    let metadata = cluster.child_metadata(&pod);
    let mut selector = names::pods(name, "server");
    selector.insert("statefulset.kubernetes.io/pod-name".to_owned(), pod);
    let mut ports = vec![
        port("server", 8300, "TCP"),
        port("gossip-wan", 8302, "TCP"),
        port("gossip-wan-udp", 8302, "UDP"),
    ];
    if pools == Pools::LanAndWan {
        ports.extend([port("gossip", 8301, "TCP"), port("gossip-udp", 8301, "UDP")]);
    }
    let spec = typed! { ServiceSpec { publish_not_ready_addresses: true, selector, ports } };
    service_with(metadata, spec, options)
}

/// The ConfigMap with the addresses of the load balancers.
pub(crate) fn addresses(cluster: &ConsulCluster, data: &BTreeMap<String, String>) -> ConfigMap {
    let metadata = cluster.child_metadata(&names::addresses(own_name(cluster)));
    typed! { ConfigMap { metadata, data: data.clone() } }
}
