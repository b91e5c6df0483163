//! `api-gateway` and its certificates.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    Block, GatewayTls, Jwt, Limits, List, Map, Sds, Timestamp, blocks, is_default, is_left_out,
    optional,
};

/// An `api-gateway` entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiGateway {
    #[serde(rename = "TLS", skip_serializing_if = "is_default")]
    pub tls: Block<GatewayTls>,
    pub listeners: List<ApiListener>,
    #[serde(skip_serializing_if = "is_default")]
    pub defaults: Block<Limits>,
    #[serde(skip_serializing_if = "is_default")]
    pub ext_authz: Block<ExtAuthz>,
    pub status: Status,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
}

/// A port of an API gateway.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiListener {
    pub name: String,
    pub hostname: String,
    pub port: i64,
    pub protocol: String,
    #[serde(rename = "TLS")]
    pub tls: ListenerTls,
    #[serde(skip_serializing_if = "is_default")]
    pub r#override: Block<ListenerPolicy>,
    #[serde(skip_serializing_if = "is_default")]
    pub default: Block<ListenerPolicy>,
    #[serde(
        rename = "MaxRequestHeadersKB",
        deserialize_with = "optional",
        skip_serializing_if = "is_default"
    )]
    pub max_request_headers_kb: Option<i64>,
}

/// The TLS settings of a listener.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ListenerTls {
    pub certificates: List<Reference>,
    #[serde(rename = "SDS", skip_serializing_if = "is_default")]
    pub sds: Block<Sds>,
    #[serde(
        rename(deserialize = "MaxVersion|tls_max_version"),
        skip_serializing_if = "is_left_out"
    )]
    pub max_version: String,
    #[serde(
        rename(deserialize = "MinVersion|tls_min_version"),
        skip_serializing_if = "is_left_out"
    )]
    pub min_version: String,
    #[serde(skip_serializing_if = "is_left_out")]
    pub cipher_suites: List<String>,
}

/// Requirements for the routes of a listener.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ListenerPolicy {
    #[serde(rename = "JWT", skip_serializing_if = "is_default")]
    pub jwt: Block<Jwt>,
}

/// Turns the Envoy extension `builtin/ext-authz` on or off.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ExtAuthz {
    pub enabled: bool,
}

/// Names a gateway or a certificate.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Reference {
    pub kind: String,
    pub name: String,
    /// The listener of a gateway; empty for all.
    pub section_name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub partition: String,
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
}

/// The status of a gateway or route. It is computed for each read, and stored empty.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Status {
    pub conditions: List<Condition>,
}

/// One fact of a status.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Condition {
    pub r#type: String,
    pub status: String,
    pub reason: String,
    pub message: String,
    pub resource: Reference,
    #[serde(skip_serializing_if = "is_default")]
    pub last_transition_time: Timestamp,
}

/// Consul's leader derives this kind from gateways and routes. It can be listed, but nobody writes it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BoundApiGateway {
    pub listeners: Value,
    #[serde(skip_serializing_if = "is_left_out")]
    pub services: Value,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
}

/// An `inline-certificate` entry, which holds PEM text.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct InlineCertificate {
    pub certificate: String,
    pub private_key: String,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
}

/// A `file-system-certificate` entry, which holds paths on the gateway's machine.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FileSystemCertificate {
    pub certificate: String,
    pub private_key: String,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
}

blocks!(ListenerPolicy, ExtAuthz);
