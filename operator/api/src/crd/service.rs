//! Fields of `ConsulCluster.spec` for the Services in front of the servers.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ConsulClusterSpec, Invalid};

/// CEL rule for the fields that only a load balancer has.
const BALANCER_RULE: &str = "self.type == 'LoadBalancer' || !(has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges))";
const BALANCER_MESSAGE: &str =
    "loadBalancerClass and loadBalancerSourceRanges need type: LoadBalancer";

/// CEL rule for `externalTrafficPolicy`, which needs an externally reachable Service.
const OUTSIDE_RULE: &str = "self.type != 'ClusterIP' || !has(self.externalTrafficPolicy)";
const OUTSIDE_MESSAGE: &str = "externalTrafficPolicy needs type: NodePort or LoadBalancer";

/// The Service for applications.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(
    validation = Rule::new(BALANCER_RULE).message(BALANCER_MESSAGE),
    validation = Rule::new(OUTSIDE_RULE).message(OUTSIDE_MESSAGE)
)]
pub struct ServiceOptions {
    /// Type of the Service. Default: `ClusterIP`, which is only reachable inside the Kubernetes
    /// cluster.
    #[serde(default, rename = "type")]
    pub service_type: ServiceType,
    /// Additional annotations, for example for a cloud's load balancer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Additional labels. Labels that the operator sets take precedence.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Class of the load balancer, for example `example.com/internal`. Only for type
    /// `LoadBalancer`. Default: the Kubernetes cluster's own. A change replaces the load balancer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 316))]
    pub load_balancer_class: Option<String>,
    /// Networks that the load balancer accepts connections from, for example `10.0.0.0/8`. Only for
    /// type `LoadBalancer`, and only if the load balancer supports it. At most 64. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 64)))]
    pub load_balancer_source_ranges: Vec<String>,
    /// Whether connections from outside may be forwarded to another Kubernetes node. `Local` keeps
    /// the client's address. Only for types `NodePort` and `LoadBalancer`. Default: `Cluster`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_traffic_policy: Option<TrafficPolicy>,
}

/// Type of a Service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ServiceType {
    /// A cluster-internal IP address.
    #[default]
    #[serde(rename = "ClusterIP")]
    ClusterIp,
    /// Also a port on every Kubernetes node.
    NodePort,
    /// Also an external load balancer.
    LoadBalancer,
}

/// Whether connections from outside may be forwarded to another Kubernetes node. `Local` keeps the
/// client's address. Only for types `NodePort` and `LoadBalancer`. Default: `Cluster`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TrafficPolicy {
    /// Pods on any Kubernetes node.
    Cluster,
    /// Pods on the same Kubernetes node.
    Local,
}

/// The Service for DNS.
#[derive(KubeSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(
    validation = Rule::new(BALANCER_RULE).message(BALANCER_MESSAGE),
    validation = Rule::new(OUTSIDE_RULE).message(OUTSIDE_MESSAGE)
)]
pub struct Dns {
    /// Create the Service `NAME-dns`. Default: true.
    #[serde(default = "super::spec::yes")]
    pub enabled: bool,
    /// Cluster IP of the Service, from the Service CIDR, so that CoreDNS can forward to it.
    /// Default: any free address. A change recreates the Service.
    #[serde(default, rename = "clusterIP", skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 2, max = 45), regex(pattern = r"^[0-9a-fA-F:.]+$"))]
    pub cluster_ip: Option<String>,
    /// Type of the Service. Default: `ClusterIP`, which is only reachable inside the Kubernetes
    /// cluster.
    #[serde(default, rename = "type")]
    pub service_type: ServiceType,
    /// Additional annotations, for example for a cloud's load balancer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Additional labels. Labels that the operator sets take precedence.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Same as `service.loadBalancerClass`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 316))]
    pub load_balancer_class: Option<String>,
    /// Same as `service.loadBalancerSourceRanges`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 64)))]
    pub load_balancer_source_ranges: Vec<String>,
    /// Same as `service.externalTrafficPolicy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_traffic_policy: Option<TrafficPolicy>,
}

impl Dns {
    /// The options that the DNS Service shares with the Service for applications.
    pub fn service(&self) -> ServiceOptions {
        let Dns {
            enabled: _,
            cluster_ip: _,
            service_type,
            annotations,
            labels,
            load_balancer_class,
            load_balancer_source_ranges,
            external_traffic_policy,
        } = self.clone();
        ServiceOptions {
            service_type,
            annotations,
            labels,
            load_balancer_class,
            load_balancer_source_ranges,
            external_traffic_policy,
        }
    }
}

/// Checks the rules of the Services.
pub(super) fn validate(spec: &ConsulClusterSpec) -> Result<(), Invalid> {
    let dns = spec.dns.as_ref().map(Dns::service);
    let services = [
        ("spec.service", spec.service.as_ref()),
        ("spec.dns", dns.as_ref()),
    ];
    for (field, service) in services {
        if let Some(problem) = service.and_then(problem) {
            return Err(Invalid::new(field, problem));
        }
    }
    Ok(())
}

fn problem(service: &ServiceOptions) -> Option<&'static str> {
    let for_balancer =
        service.load_balancer_class.is_some() || !service.load_balancer_source_ranges.is_empty();
    if for_balancer && service.service_type != ServiceType::LoadBalancer {
        return Some(BALANCER_MESSAGE);
    }
    let for_outside = service.external_traffic_policy.is_some();
    (for_outside && service.service_type == ServiceType::ClusterIp).then_some(OUTSIDE_MESSAGE)
}
