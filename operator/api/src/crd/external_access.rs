//! `spec.externalAccess`: how servers are reached from networks that have no route to pod addresses.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ConsulClusterSpec, Invalid, ServiceOptions, ServiceType, TrafficPolicy};

const BALANCER_RULE: &str = "self.type == 'LoadBalancer' || !(has(self.annotations) || has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges))";
const BALANCER_MESSAGE: &str =
    "annotations, loadBalancerClass and loadBalancerSourceRanges need type: LoadBalancer";

const TRAFFIC_RULE: &str = "self.type == 'LoadBalancer' || !has(self.externalTrafficPolicy)";
const TRAFFIC_MESSAGE: &str = "externalTrafficPolicy needs type: LoadBalancer";

const PORT_RULE: &str = "!(self in [8300, 8301, 8302, 8500, 8501, 8600])";
const PORT_MESSAGE: &str = "clientGossipPort must not be a port that agents already use (8300, 8301, 8302, 8500, 8501, 8600): choose another one, such as 8303";

pub(super) const CLIENTS_RULE: &str =
    "!has(self.externalAccess) || !self.externalAccess.agents || self.clients == 0";
pub(super) const CLIENTS_MESSAGE: &str = "externalAccess needs clients: 0, because every gossip member must reach every other, and client pods have no external address: use clientDaemonSet, or set externalAccess.agents: false if only other datacenters connect";

pub(super) const POLICY_RULE: &str = "!has(self.externalAccess) || !self.externalAccess.agents || !has(self.networkPolicy) || !self.networkPolicy";
pub(super) const POLICY_MESSAGE: &str = "networkPolicy would block the gossip of external agents: remove it and use a firewall, or set externalAccess.agents: false if only other datacenters connect";

pub(super) const POLICY_CHANGE_RULE: &str = "!has(oldSelf.externalAccess) || !oldSelf.externalAccess.agents || !has(self.networkPolicy) || !self.networkPolicy";
pub(super) const POLICY_CHANGE_MESSAGE: &str = "networkPolicy would block servers that still use their external addresses: change externalAccess first, and set networkPolicy when the cluster is Ready again";

pub(super) const ADVERTISE_RULE: &str = "!has(self.externalAccess) || ((!has(self.config) || !has(self.config.advertise_addr_wan)) && (!has(self.extraArgs) || self.extraArgs.all(a, !a.contains('advertise_addr'))))";
pub(super) const ADVERTISE_MESSAGE: &str = "externalAccess sets the advertised addresses: remove advertise_addr and advertise_addr_wan from config and extraArgs";

/// Default gossip port of the DaemonSet's agents. It differs from 8301, which a server on the same node uses as a host port.
const CLIENT_GOSSIP_PORT: u16 = 8303;

/// Addresses of the servers for agents and datacenters that have no route to pod addresses.
#[derive(KubeSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(
    validation = Rule::new(BALANCER_RULE).message(BALANCER_MESSAGE),
    validation = Rule::new(TRAFFIC_RULE).message(TRAFFIC_MESSAGE)
)]
pub struct ExternalAccess {
    /// `HostPort`: each server has the ports 8300 to 8302 of its Kubernetes node, so it needs a node of
    /// its own and the Pod Security level `privileged`. `LoadBalancer`: each server has a Service
    /// `NAME-server-N`, whose load balancer must have an IP address and carry TCP and UDP.
    #[serde(rename = "type")]
    pub access_type: ExternalAccessType,
    /// Whether external agents, for example on virtual machines, join this datacenter. Default: true. If
    /// true, every member needs an external address. Therefore `clients` must be 0, and the agents of
    /// `clientDaemonSet` get a host port. With false, only servers of other datacenters connect.
    #[serde(default = "super::spec::yes")]
    pub agents: bool,
    /// Host port on which the agents of `clientDaemonSet` gossip: 1024 to 65535. Default: 8303.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1024, max = 65535))]
    #[x_kube(validation = Rule::new(PORT_RULE).message(PORT_MESSAGE))]
    pub client_gossip_port: Option<i32>,
    /// Additional DNS names and IP addresses in the servers' certificate, for HTTPS clients outside of the
    /// Kubernetes cluster. At most 16. Agents need no additional names, because they verify only
    /// `server.DATACENTER.DOMAIN`. When you add a name, the operator reissues its certificates without a
    /// restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        inner(length(max = 253), regex(pattern = NAME_PATTERN))
    )]
    pub certificate_names: Vec<String>,
    /// Annotations of the servers' Services, for example for an internal load balancer. Only for type
    /// `LoadBalancer`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// As `service.loadBalancerClass`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 316))]
    pub load_balancer_class: Option<String>,
    /// As `service.loadBalancerSourceRanges`. Include the ranges of pods and Kubernetes nodes: the
    /// servers reach each other through their load balancers, too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 64)))]
    pub load_balancer_source_ranges: Vec<String>,
    /// As `service.externalTrafficPolicy`: `Local` keeps the addresses of the machines, and saves a
    /// hop. Only for type `LoadBalancer`. Default: `Cluster`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_traffic_policy: Option<TrafficPolicy>,
}

/// A DNS name without wildcard, an IPv4 address or an IPv6 address.
const NAME_PATTERN: &str = r"^(([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)*[a-z]([-a-z0-9]{0,61}[a-z0-9])?|((25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])|([0-9a-f]{0,4}:){2,7}[0-9a-f]{0,4})$";

/// How each server gets its external address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ExternalAccessType {
    /// Ports of its Kubernetes node.
    HostPort,
    /// A Service of type `LoadBalancer`.
    LoadBalancer,
}

impl ExternalAccess {
    /// Gossip port of the DaemonSet's agents.
    pub fn client_port(&self) -> u16 {
        let port = self.client_gossip_port;
        port.and_then(|port| u16::try_from(port).ok())
            .unwrap_or(CLIENT_GOSSIP_PORT)
    }

    /// Options of the servers' Services. None if the servers have none.
    pub fn service(&self) -> Option<ServiceOptions> {
        (self.access_type == ExternalAccessType::LoadBalancer).then(|| ServiceOptions {
            service_type: ServiceType::LoadBalancer,
            annotations: self.annotations.clone(),
            load_balancer_class: self.load_balancer_class.clone(),
            load_balancer_source_ranges: self.load_balancer_source_ranges.clone(),
            external_traffic_policy: self.external_traffic_policy,
            ..ServiceOptions::default()
        })
    }
}

/// Checks the rules between fields.
pub(super) fn validate(spec: &ConsulClusterSpec) -> Result<(), Invalid> {
    let Some(access) = &spec.external_access else {
        return Ok(());
    };
    let for_balancer = !access.annotations.is_empty()
        || access.load_balancer_class.is_some()
        || !access.load_balancer_source_ranges.is_empty();
    let mut args = spec.extra_args.iter();
    let advertises = spec.config.contains_key("advertise_addr_wan")
        || args.any(|arg| arg.contains("advertise_addr"));
    let is_used = matches!(access.client_port(), 8300..=8302 | 8500 | 8501 | 8600);
    Invalid::first(
        "spec.externalAccess",
        &[
            (for_balancer && access.service().is_none(), BALANCER_MESSAGE),
            (
                access.external_traffic_policy.is_some() && access.service().is_none(),
                TRAFFIC_MESSAGE,
            ),
            (is_used, PORT_MESSAGE),
            (access.agents && spec.clients > 0, CLIENTS_MESSAGE),
            (access.agents && spec.network_policy, POLICY_MESSAGE),
            (advertises, ADVERTISE_MESSAGE),
        ],
    )
}
