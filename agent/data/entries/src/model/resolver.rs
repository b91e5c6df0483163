//! `service-resolver`.

use serde::{Deserialize, Serialize};

use super::{Block, Map, Nanos, Timeout, as_text, blocks, is_default};

/// A `service-resolver` entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceResolver {
    #[serde(skip_serializing_if = "is_default")]
    pub default_subset: String,
    #[serde(skip_serializing_if = "is_default")]
    pub subsets: Map<Subset>,
    #[serde(skip_serializing_if = "is_default")]
    pub redirect: Block<Redirect>,
    /// By subset; `*` stands for the others.
    #[serde(skip_serializing_if = "is_default")]
    pub failover: Map<Failover>,
    #[serde(serialize_with = "as_text", skip_serializing_if = "is_default")]
    pub connect_timeout: Nanos,
    #[serde(serialize_with = "as_text", skip_serializing_if = "is_default")]
    pub request_timeout: Timeout,
    #[serde(skip_serializing_if = "is_default")]
    pub prioritize_by_locality: Block<PrioritizeByLocality>,
    #[serde(skip_serializing_if = "is_default")]
    pub load_balancer: Block<LoadBalancer>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
}

/// Some instances of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Subset {
    #[serde(skip_serializing_if = "is_default")]
    pub filter: String,
    #[serde(skip_serializing_if = "is_default")]
    pub only_passing: bool,
}

/// The target that gets all traffic of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Redirect {
    #[serde(skip_serializing_if = "is_default")]
    pub service: String,
    #[serde(skip_serializing_if = "is_default")]
    pub service_subset: String,
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    pub partition: String,
    #[serde(skip_serializing_if = "is_default")]
    pub datacenter: String,
    #[serde(skip_serializing_if = "is_default")]
    pub peer: String,
    #[serde(skip_serializing_if = "is_default")]
    pub sameness_group: String,
}

/// Where traffic goes when no instance is healthy.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Failover {
    #[serde(skip_serializing_if = "is_default")]
    pub service: String,
    #[serde(skip_serializing_if = "is_default")]
    pub service_subset: String,
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    pub datacenters: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub targets: Vec<FailoverTarget>,
    #[serde(skip_serializing_if = "is_default")]
    pub policy: Block<FailoverPolicy>,
    #[serde(skip_serializing_if = "is_default")]
    pub sameness_group: String,
}

/// One target of a failover.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FailoverTarget {
    #[serde(skip_serializing_if = "is_default")]
    pub service: String,
    #[serde(skip_serializing_if = "is_default")]
    pub service_subset: String,
    #[serde(skip_serializing_if = "is_default")]
    pub partition: String,
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    pub datacenter: String,
    #[serde(skip_serializing_if = "is_default")]
    pub peer: String,
}

/// The order of failover targets, a feature of Consul Enterprise.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FailoverPolicy {
    #[serde(skip_serializing_if = "is_default")]
    pub mode: String,
    #[serde(skip_serializing_if = "is_default")]
    pub regions: Vec<String>,
}

/// Whether near instances are preferred, a feature of Consul Enterprise.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PrioritizeByLocality {
    #[serde(skip_serializing_if = "is_default")]
    pub mode: String,
}

/// How a proxy chooses an instance.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LoadBalancer {
    #[serde(skip_serializing_if = "is_default")]
    pub policy: String,
    #[serde(skip_serializing_if = "is_default")]
    pub ring_hash_config: Block<RingHashConfig>,
    #[serde(skip_serializing_if = "is_default")]
    pub least_request_config: Block<LeastRequestConfig>,
    #[serde(skip_serializing_if = "is_default")]
    pub hash_policies: Vec<HashPolicy>,
}

/// Settings for the policy `ring_hash`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RingHashConfig {
    #[serde(skip_serializing_if = "is_default")]
    pub minimum_ring_size: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub maximum_ring_size: i64,
}

/// Settings for the policy `least_request`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LeastRequestConfig {
    #[serde(skip_serializing_if = "is_default")]
    pub choice_count: i64,
}

/// A part of a request that goes into its hash.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HashPolicy {
    #[serde(skip_serializing_if = "is_default")]
    pub field: String,
    #[serde(skip_serializing_if = "is_default")]
    pub field_value: String,
    #[serde(skip_serializing_if = "is_default")]
    pub cookie_config: Block<CookieConfig>,
    #[serde(rename = "SourceIP", skip_serializing_if = "is_default")]
    pub source_ip: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub terminal: bool,
}

/// The cookie that a proxy sets if a request lacks it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CookieConfig {
    #[serde(skip_serializing_if = "is_default")]
    pub session: bool,
    #[serde(rename = "TTL", skip_serializing_if = "is_default")]
    pub ttl: Nanos,
    #[serde(skip_serializing_if = "is_default")]
    pub path: String,
}

impl LoadBalancer {
    /// Whether the policy chooses an instance by a hash of the request.
    pub fn is_hashing(&self) -> bool {
        matches!(self.policy.as_str(), "ring_hash" | "maglev")
    }
}

blocks!(
    ServiceResolver,
    Redirect,
    FailoverPolicy,
    PrioritizeByLocality,
    LoadBalancer,
    RingHashConfig,
    LeastRequestConfig,
    CookieConfig
);
