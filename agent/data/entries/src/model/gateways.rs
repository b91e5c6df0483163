//! `ingress-gateway` and `terminating-gateway`.

use serde::{Deserialize, Serialize};

use super::{
    Block, HeaderModifiers, List, Map, PassiveHealthCheck, blocks, is_default, is_left_out,
};

/// An `ingress-gateway` entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IngressGateway {
    #[serde(rename = "TLS")]
    pub tls: GatewayTls,
    pub listeners: List<IngressListener>,
    #[serde(skip_serializing_if = "is_default")]
    pub defaults: Block<IngressDefaults>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
}

/// The TLS settings of a gateway or of its listener.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct GatewayTls {
    pub enabled: bool,
    #[serde(rename = "SDS", skip_serializing_if = "is_default")]
    pub sds: Block<Sds>,
    #[serde(rename = "TLSMinVersion", skip_serializing_if = "is_default")]
    pub tls_min_version: String,
    #[serde(rename = "TLSMaxVersion", skip_serializing_if = "is_default")]
    pub tls_max_version: String,
    #[serde(skip_serializing_if = "is_default")]
    pub cipher_suites: Vec<String>,
}

/// A certificate from an SDS server in Envoy's bootstrap.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Sds {
    #[serde(skip_serializing_if = "is_default")]
    pub cluster_name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub cert_resource: String,
}

/// A port of an ingress gateway.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IngressListener {
    pub port: i64,
    pub protocol: String,
    #[serde(rename = "TLS", skip_serializing_if = "is_default")]
    pub tls: Block<GatewayTls>,
    pub services: List<IngressService>,
}

/// A service behind an ingress gateway.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IngressService {
    pub name: String,
    #[serde(skip_serializing_if = "is_left_out")]
    pub hosts: List<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    pub partition: String,
    #[serde(rename = "TLS", skip_serializing_if = "is_default")]
    pub tls: Block<ServiceTls>,
    #[serde(skip_serializing_if = "is_default")]
    pub request_headers: Block<HeaderModifiers>,
    #[serde(skip_serializing_if = "is_default")]
    pub response_headers: Block<HeaderModifiers>,
    #[serde(skip_serializing_if = "is_default")]
    pub max_connections: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub max_pending_requests: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub max_concurrent_requests: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub passive_health_check: Block<PassiveHealthCheck>,
}

/// The TLS settings of one service behind a gateway.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceTls {
    #[serde(rename = "SDS", skip_serializing_if = "is_default")]
    pub sds: Block<Sds>,
}

/// The limits for services that set none.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IngressDefaults {
    #[serde(skip_serializing_if = "is_left_out")]
    pub max_connections: i64,
    #[serde(skip_serializing_if = "is_left_out")]
    pub max_pending_requests: i64,
    #[serde(skip_serializing_if = "is_left_out")]
    pub max_concurrent_requests: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub passive_health_check: Block<PassiveHealthCheck>,
}

/// A `terminating-gateway` entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TerminatingGateway {
    pub services: List<LinkedService>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
}

/// A service behind a terminating gateway.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LinkedService {
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    #[serde(rename = "CAFile", skip_serializing_if = "is_default")]
    pub ca_file: String,
    #[serde(skip_serializing_if = "is_default")]
    pub cert_file: String,
    #[serde(skip_serializing_if = "is_default")]
    pub key_file: String,
    #[serde(rename = "SNI", skip_serializing_if = "is_default")]
    pub sni: String,
    #[serde(skip_serializing_if = "is_default")]
    pub disable_auto_host_rewrite: bool,
}

impl IngressGateway {
    /// The services of all listeners.
    pub fn services(&self) -> impl Iterator<Item = &IngressService> {
        self.listeners
            .iter()
            .flat_map(|listener| &listener.services)
    }
}

blocks!(GatewayTls, Sds, ServiceTls, IngressDefaults);
