//! The `ConsulCatalogSync` resource.

// Each printer column repeats the `printcolumn` attribute.
#![allow(clippy::duplicated_attributes)]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{CatalogSync, DIRECTION_MESSAGE, DIRECTION_RULE, ToConsul, ToKubernetes};
use crate::crd::DeletionPolicy;

/// Sync between the Services of Kubernetes and the catalog of one Consul cluster.
#[derive(CustomResource, KubeSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[kube(
    group = "consulcluster.dev",
    version = "v1alpha1",
    kind = "ConsulCatalogSync",
    plural = "consulcatalogsyncs",
    shortname = "ccsync",
    namespaced,
    derive = "PartialEq",
    doc = "A sync between the Services of Kubernetes and the catalog of a Consul cluster, which may run elsewhere. The operator creates one for spec.catalogSync of a ConsulCluster.",
    status = "ConsulCatalogSyncStatus",
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Synced\")].reason"
    ),
    printcolumn(
        name = "Instances",
        type_ = "integer",
        json_path = ".status.instances",
        description = "Instances in the catalog"
    ),
    printcolumn(
        name = "Services",
        type_ = "integer",
        json_path = ".status.services",
        description = "Services created in Kubernetes"
    ),
    printcolumn(name = "Failed", type_ = "integer", json_path = ".status.failed"),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Synced\")].message",
        priority = 1
    )
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(
    validation = Rule::new(DIRECTION_RULE).message(DIRECTION_MESSAGE),
    validation = Rule::new("has(self.cluster) != has(self.external)").message("set either cluster, for a ConsulCluster in this namespace, or external, for a cluster that runs elsewhere"),
    validation = Rule::new("has(self.cluster) == has(oldSelf.cluster) && (!has(self.cluster) || self.cluster == oldSelf.cluster)").message("cluster cannot change, because the synced instances would stay in the old cluster: create another resource")
)]
pub struct ConsulCatalogSyncSpec {
    /// Name of a ConsulCluster in this namespace. Cannot change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 40),
        regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$")
    )]
    pub cluster: Option<String>,
    /// A Consul cluster that runs elsewhere. This resource's namespace must be in the operator's
    /// `--catalog-sync-trusted-namespaces`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<ExternalCluster>,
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
    /// What happens to instances and Services when this resource is deleted. Default: `Delete`.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// A Consul cluster that runs elsewhere, and how to connect to it.
#[derive(KubeSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[x_kube(
    validation = Rule::new("self.address.matches('^https?://[^/?#@ ]+/?$')").message("address must be the http or https URL of an agent, without a path or credentials, such as https://consul.example.com:8501"),
    validation = Rule::new("self.address.startsWith('https:') || !(has(self.caSecret) || has(self.tlsServerName))").message("caSecret and tlsServerName need an address that begins with https://")
)]
pub struct ExternalCluster {
    /// URL of an agent or load balancer, for example `https://consul.example.com:8501`. The operator's pod
    /// must reach it.
    #[schemars(length(min = 8, max = 512))]
    pub address: String,
    /// Secret in this namespace with an ACL token under `token`. Default: no token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$")
    )]
    pub token_secret: Option<String>,
    /// Secret in this namespace with the CA certificates under `ca.crt`. Default: the CAs in the
    /// operator's image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$")
    )]
    pub ca_secret: Option<String>,
    /// Name in the agent's certificate, for example `server.dc1.consul`. Default: the host in the
    /// address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub tls_server_name: Option<String>,
    /// DNS domain of the cluster, for ExternalName Services. Default: `consul`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 128),
        regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?\.?$")
    )]
    pub domain: Option<String>,
}

/// Observed state of a catalog sync.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ConsulCatalogSyncStatus {
    /// Generation of the spec that this status is based on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// `Ready`: the sync works and is up to date. `Synced`: the sync is ready and no service has failed.
    /// `Reconciling`: the sync is waiting. `Stalled`: an administrator must act.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// Number of instances that the sync manages in the catalog.
    pub instances: i64,
    /// Number of Services that the sync manages in Kubernetes.
    pub services: i64,
    /// Number of services that could not be fully synced, in either direction.
    pub failed: i64,
    /// The first ten failed services, with the reasons.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<String>,
    /// Time when the sync fell behind. Set only while the sync is more than a few seconds behind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub behind_since: Option<Time>,
    /// Owner recorded in the catalog node's metadata. It combines the UID of `kube-system` with this
    /// resource's namespace and name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Catalog node on which this sync registers instances.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_name: Option<String>,
    /// Namespace in which this sync creates Services.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_namespace: Option<String>,
}

/// The condition `Synced` of a cluster's ConsulCatalogSync.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CatalogSyncSummary {
    /// `Synced`, or the reason why the sync is incomplete.
    pub reason: String,
    /// Explanation of `reason`, with the remedy.
    pub message: String,
}

impl CatalogSync {
    /// The ConsulCatalogSync spec that implements these settings for a cluster.
    pub fn for_cluster(&self, cluster: &str) -> ConsulCatalogSyncSpec {
        let Self {
            to_consul,
            to_kubernetes,
            adopt_existing,
            deletion_policy,
        } = self.clone();
        ConsulCatalogSyncSpec {
            cluster: Some(cluster.to_owned()),
            external: None,
            to_consul,
            to_kubernetes,
            adopt_existing,
            deletion_policy,
        }
    }
}
