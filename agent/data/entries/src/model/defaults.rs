//! `service-defaults` and `proxy-defaults`, and the settings of proxies that other kinds share with them.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    Block, FailoverPolicy, List, Map, Nanos, PrioritizeByLocality, blocks, is_default, is_left_out,
    optional,
};

/// A `service-defaults` entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceDefaults {
    #[serde(skip_serializing_if = "is_left_out")]
    pub protocol: String,
    #[serde(skip_serializing_if = "is_default")]
    pub mode: String,
    pub transparent_proxy: TransparentProxy,
    #[serde(rename = "MutualTLSMode", skip_serializing_if = "is_default")]
    pub mutual_tls_mode: String,
    pub mesh_gateway: MeshGateway,
    pub expose: Expose,
    #[serde(rename = "ExternalSNI", skip_serializing_if = "is_default")]
    pub external_sni: String,
    #[serde(skip_serializing_if = "is_default")]
    pub upstream_config: Block<UpstreamConfig>,
    #[serde(skip_serializing_if = "is_default")]
    pub destination: Block<Destination>,
    #[serde(skip_serializing_if = "is_default")]
    pub max_inbound_connections: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub local_connect_timeout_ms: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub local_request_timeout_ms: i64,
    #[serde(
        rename = "MaxRequestHeadersKB",
        deserialize_with = "optional",
        skip_serializing_if = "is_default"
    )]
    pub max_request_headers_kb: Option<i64>,
    #[serde(skip_serializing_if = "is_default")]
    pub balance_inbound_connections: String,
    #[serde(skip_serializing_if = "is_default")]
    pub rate_limits: Block<RateLimits>,
    #[serde(skip_serializing_if = "is_default")]
    pub envoy_extensions: Vec<Extension>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
}

/// The `proxy-defaults` entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProxyDefaults {
    /// Defaults for `Proxy.Config`, which has user-defined keys.
    #[serde(skip_serializing_if = "is_left_out")]
    pub config: Value,
    #[serde(skip_serializing_if = "is_default")]
    pub mode: String,
    pub transparent_proxy: TransparentProxy,
    #[serde(rename = "MutualTLSMode", skip_serializing_if = "is_default")]
    pub mutual_tls_mode: String,
    pub mesh_gateway: MeshGateway,
    pub expose: Expose,
    /// Responses always have it: without it, the consul-k8s injector panics and admits no pod.
    #[serde(skip_serializing_if = "is_left_out")]
    pub access_logs: Block<AccessLogs>,
    #[serde(skip_serializing_if = "is_default")]
    pub envoy_extensions: Vec<Extension>,
    #[serde(skip_serializing_if = "is_default")]
    pub failover_policy: Block<FailoverPolicy>,
    #[serde(skip_serializing_if = "is_default")]
    pub prioritize_by_locality: Block<PrioritizeByLocality>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
}

/// Settings for proxies to which a firewall redirects traffic.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TransparentProxy {
    #[serde(skip_serializing_if = "is_default")]
    pub outbound_listener_port: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub dialed_directly: bool,
}

/// Which mesh gateway carries the traffic to another datacenter.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MeshGateway {
    /// `none`, `local` or `remote`; empty if unset.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: String,
}

/// The paths of an application that its sidecar serves without TLS and intentions.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Expose {
    #[serde(skip_serializing_if = "is_default")]
    pub checks: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub paths: Vec<ExposedPath>,
}

/// One exposed path.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ExposedPath {
    #[serde(skip_serializing_if = "is_default")]
    pub listener_port: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub path: String,
    #[serde(skip_serializing_if = "is_default")]
    pub local_path_port: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub protocol: String,
    pub parsed_from_check: bool,
}

/// Settings for the upstreams of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UpstreamConfig {
    #[serde(skip_serializing_if = "is_default")]
    pub overrides: Vec<Upstream>,
    #[serde(skip_serializing_if = "is_default")]
    pub defaults: Block<Upstream>,
}

/// Settings for one upstream or, without a name, for all.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Upstream {
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub partition: String,
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    #[serde(skip_serializing_if = "is_left_out")]
    pub peer: String,
    #[serde(rename = "EnvoyListenerJSON", skip_serializing_if = "is_default")]
    pub envoy_listener_json: String,
    #[serde(rename = "EnvoyClusterJSON", skip_serializing_if = "is_default")]
    pub envoy_cluster_json: String,
    #[serde(skip_serializing_if = "is_default")]
    pub protocol: String,
    #[serde(skip_serializing_if = "is_default")]
    pub connect_timeout_ms: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub limits: Block<Limits>,
    #[serde(skip_serializing_if = "is_default")]
    pub passive_health_check: Block<PassiveHealthCheck>,
    pub mesh_gateway: MeshGateway,
    #[serde(skip_serializing_if = "is_default")]
    pub balance_outbound_connections: String,
}

/// Envoy's circuit breakers. An unset limit has Envoy's default.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Limits {
    #[serde(deserialize_with = "optional", skip_serializing_if = "is_default")]
    pub max_connections: Option<i64>,
    #[serde(deserialize_with = "optional", skip_serializing_if = "is_default")]
    pub max_pending_requests: Option<i64>,
    #[serde(deserialize_with = "optional", skip_serializing_if = "is_default")]
    pub max_concurrent_requests: Option<i64>,
    /// Only API gateways apply it.
    #[serde(skip_serializing_if = "is_default")]
    pub passive_health_check: Block<PassiveHealthCheck>,
}

/// Envoy's outlier detection.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PassiveHealthCheck {
    #[serde(skip_serializing_if = "is_default")]
    pub interval: Nanos,
    #[serde(skip_serializing_if = "is_default")]
    pub max_failures: i64,
    #[serde(deserialize_with = "optional", skip_serializing_if = "is_default")]
    pub enforcing_consecutive_5xx: Option<i64>,
    #[serde(deserialize_with = "optional", skip_serializing_if = "is_default")]
    pub enforcing_consecutive_gateway_failure: Option<i64>,
    #[serde(deserialize_with = "optional", skip_serializing_if = "is_default")]
    pub consecutive_5xx: Option<i64>,
    #[serde(deserialize_with = "optional", skip_serializing_if = "is_default")]
    pub consecutive_gateway_failure: Option<i64>,
    #[serde(deserialize_with = "optional", skip_serializing_if = "is_default")]
    pub max_ejection_percent: Option<i64>,
    #[serde(deserialize_with = "optional", skip_serializing_if = "is_default")]
    pub base_ejection_time: Option<Nanos>,
}

/// A service outside the mesh that is not in the catalog.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Destination {
    #[serde(skip_serializing_if = "is_default")]
    pub addresses: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub port: i64,
}

/// Rate limits of a service, a feature of Consul Enterprise.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RateLimits {
    pub instance_level: InstanceRateLimits,
}

/// The rate limits of each instance.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct InstanceRateLimits {
    pub requests_per_second: i64,
    pub requests_max_burst: i64,
    pub routes: List<RouteRateLimit>,
}

/// The rate limit for some paths.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RouteRateLimit {
    pub path_exact: String,
    pub path_prefix: String,
    pub path_regex: String,
    pub requests_per_second: i64,
    pub requests_max_burst: i64,
}

/// An Envoy extension.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Extension {
    pub name: String,
    pub required: bool,
    pub arguments: Value,
    pub consul_version: String,
    pub envoy_version: String,
}

/// Envoy's access logs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AccessLogs {
    #[serde(skip_serializing_if = "is_default")]
    pub enabled: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub disable_listener_logs: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub r#type: String,
    #[serde(skip_serializing_if = "is_default")]
    pub path: String,
    #[serde(rename = "JSONFormat", skip_serializing_if = "is_default")]
    pub json_format: String,
    #[serde(skip_serializing_if = "is_default")]
    pub text_format: String,
}

impl ProxyDefaults {
    /// The protocol of services without `service-defaults`; empty if unset.
    pub fn protocol(&self) -> &str {
        self.config["protocol"].as_str().unwrap_or_default()
    }
}

blocks!(
    ServiceDefaults,
    ProxyDefaults,
    UpstreamConfig,
    Upstream,
    Limits,
    PassiveHealthCheck,
    Destination,
    RateLimits,
    AccessLogs
);
