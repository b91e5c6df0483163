//! Settings of the catalog sync, which `ConsulCluster.spec.catalogSync` and `ConsulCatalogSync` share.

mod resource;
mod selector;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::DeletionPolicy;
use super::spec::yes;
pub use resource::{
    CatalogSyncSummary, ConsulCatalogSync, ConsulCatalogSyncSpec, ConsulCatalogSyncStatus,
    ExternalCluster,
};
pub use selector::{LabelOperator, LabelRequirement, ServiceSelector};

const DIRECTION_RULE: &str = "has(self.toConsul) || has(self.toKubernetes)";
const DIRECTION_MESSAGE: &str =
    "set toConsul, toKubernetes or both; {} turns a direction on with its defaults";

/// Sync between the Services of Kubernetes and the catalog.
#[derive(KubeSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(validation = Rule::new(DIRECTION_RULE).message(DIRECTION_MESSAGE))]
pub struct CatalogSync {
    /// Register Services of Kubernetes in the catalog. Default: off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to_consul: Option<ToConsul>,
    /// Create a Service for each service of the catalog. Default: off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to_kubernetes: Option<ToKubernetes>,
    /// Take over the node and the Services created by the consul-k8s catalog sync. Stop the consul-k8s sync
    /// first. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopt_existing: bool,
    /// What happens to instances and Services when the whole sync is removed. Default: `Delete`.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// Which Services are registered in the catalog, and how.
#[derive(KubeSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(
    validation = Rule::new("!has(self.namespaces) || size(self.namespaces) < 2 || !('*' in self.namespaces)").message("namespaces cannot combine \"*\" with names: to leave namespaces out, use excludeNamespaces")
)]
pub struct ToConsul {
    /// Namespaces whose Services are registered, or `["*"]` for all. At most 256. Default: the namespace of
    /// this resource. To sync other namespaces, list this resource's namespace in the operator's
    /// `--catalog-sync-trusted-namespaces`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 63)))]
    #[x_kube(validation = Rule::new("self.all(n, n.matches('^([*]|[a-z0-9-]+)$'))").message("namespaces must be exact names of namespaces, or \"*\": patterns are not supported"))]
    pub namespaces: Vec<String>,
    /// Namespaces to skip when `namespaces` is `["*"]`. At most 256. Default: `kube-system` and
    /// `kube-public`.
    #[serde(default = "default_excluded")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 63)))]
    #[x_kube(validation = Rule::new("self.all(n, n.matches('^[a-z0-9-]+$'))").message("excludeNamespaces must be exact names of namespaces: patterns are not supported"))]
    pub exclude_namespaces: Vec<String>,
    /// Labels that a Service must have. Default: any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<ServiceSelector>,
    /// Also register Services that lack the annotation `consul.hashicorp.com/service-sync`. Default: true.
    #[serde(default = "yes")]
    pub sync_by_default: bool,
    /// Register Services of type ClusterIP, with the addresses of their pods. Default: true.
    #[serde(default = "yes", rename = "clusterIPServices")]
    pub cluster_ip_services: bool,
    /// Register the pods of a LoadBalancer Service instead of its load balancer. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub load_balancer_endpoints: bool,
    /// Which Kubernetes node address is registered for NodePort Services. Default: `ExternalFirst`.
    #[serde(default)]
    pub node_port_address: NodePortAddress,
    /// If an Ingress routes `/` to a Service, register the Ingress instead of the Service's pods. Default:
    /// `Disabled`.
    #[serde(default)]
    pub ingress: IngressAddress,
    /// Prefix of each name in the catalog, at most 63 characters. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    #[x_kube(validation = Rule::new("self.matches('^[a-zA-Z0-9_-]*$')").message("prefix may only have letters, digits, '-' and '_', because it is part of DNS names"))]
    pub prefix: Option<String>,
    /// Append `-NAMESPACE` to each name in the catalog. Default: true.
    #[serde(default = "yes")]
    pub namespace_suffix: bool,
    /// First tag of each instance. `toKubernetes` leaves out services with this tag. Default: `k8s`.
    #[serde(default = "default_tag")]
    #[schemars(length(min = 1, max = 255))]
    pub tag: String,
    /// Catalog node on which the instances are registered. Each sync needs its own node. Default:
    /// `k8s-sync`. If the name changes, the sync removes all instances and then registers them on the new
    /// node.
    #[serde(default = "default_node")]
    #[schemars(length(max = 63))]
    #[x_kube(validation = Rule::new("self.matches('^[a-zA-Z0-9-]+$')").message("nodeName must have 1 to 63 letters, digits or '-', because it is part of DNS names"))]
    pub node_name: String,
    /// Mark all instances critical when the sync has been down for this long: 20 to 86400 seconds. Allow
    /// time for an operator restart, for example 120. Default: instances keep their last status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 20, max = 86400))]
    pub fail_after_seconds: Option<i32>,
}

/// Address of a Kubernetes node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum NodePortAddress {
    /// The ExternalIP, or else the InternalIP.
    #[default]
    ExternalFirst,
    /// The ExternalIP. Pods on nodes without one are left out.
    ExternalOnly,
    /// The InternalIP.
    InternalOnly,
}

/// Address of an Ingress.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum IngressAddress {
    /// Ingresses are not read.
    #[default]
    Disabled,
    /// The host of the rule.
    Host,
    /// The first address in the status of the Ingress.
    LoadBalancer,
}

/// Which services of the catalog become Services, and of which type.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(
    validation = Rule::new("!has(self.port) || self.serviceType == 'ClusterIP'").message("port needs serviceType: ClusterIP, because an ExternalName Service has no ports")
)]
pub struct ToKubernetes {
    /// Namespace that gets the Services. Default: this resource's namespace. To use another namespace,
    /// list this resource's namespace in the operator's `--catalog-sync-trusted-namespaces`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    #[x_kube(validation = Rule::new("self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')").message("namespace must be the name of one namespace"))]
    pub namespace: Option<String>,
    /// Type of the Services. Default: `ExternalName`. To use `ClusterIP`, list this resource's namespace
    /// in the operator's `--catalog-sync-trusted-namespaces`.
    #[serde(default)]
    pub service_type: SyncedServiceType,
    /// Port of all ClusterIP Services, for instances whose ports differ or change. Default: the port
    /// of the instances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: Option<i32>,
    /// Prefix of each Service name, at most 40 characters. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 40))]
    #[x_kube(validation = Rule::new("self.matches('^([a-z][-a-z0-9]*)?$')").message("prefix must start with a lower-case letter and contain only lower-case letters, digits and '-', because it is part of Service names"))]
    pub prefix: Option<String>,
    /// Sync only services with these names. At most 1024. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1024), inner(length(min = 1, max = 255)))]
    pub services: Vec<String>,
    /// Sync only services that have an instance with this tag. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub tag: Option<String>,
}

/// Type of the Kubernetes Services that represent catalog services.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SyncedServiceType {
    /// An alias of `NAME.service.consul`. The cluster's DNS must forward that domain.
    #[default]
    ExternalName,
    /// A cluster IP, with EndpointSlices of the healthy instances.
    ClusterIP,
}

fn default_excluded() -> Vec<String> {
    vec!["kube-system".to_owned(), "kube-public".to_owned()]
}

fn default_tag() -> String {
    "k8s".to_owned()
}

fn default_node() -> String {
    "k8s-sync".to_owned()
}
