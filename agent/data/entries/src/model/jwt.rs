//! `jwt-provider`, and references to it. They are stored, but no proxy verifies a JWT.

use serde::{Deserialize, Serialize};

use super::{Block, Map, Nanos, blocks, is_default, is_left_out};

/// Requires a JWT from one of these providers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Jwt {
    #[serde(skip_serializing_if = "is_default")]
    pub providers: Vec<RequiredProvider>,
}

/// Names a `jwt-provider` entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RequiredProvider {
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub verify_claims: Vec<Claim>,
}

/// A value that a JWT must have.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Claim {
    #[serde(skip_serializing_if = "is_default")]
    pub path: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub value: String,
}

/// A `jwt-provider` entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JwtProvider {
    #[serde(rename = "JSONWebKeySet", skip_serializing_if = "is_default")]
    pub json_web_key_set: Block<KeySet>,
    #[serde(skip_serializing_if = "is_default")]
    pub issuer: String,
    #[serde(skip_serializing_if = "is_default")]
    pub audiences: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub locations: Vec<JwtLocation>,
    #[serde(skip_serializing_if = "is_default")]
    pub forwarding: Block<JwtForwarding>,
    #[serde(skip_serializing_if = "is_default")]
    pub clock_skew_seconds: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub cache_config: Block<JwtCache>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
}

/// The source of a provider's keys.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct KeySet {
    #[serde(skip_serializing_if = "is_default")]
    pub local: Block<LocalKeys>,
    #[serde(skip_serializing_if = "is_default")]
    pub remote: Block<RemoteKeys>,
}

/// Keys in the entry or in a file.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LocalKeys {
    #[serde(rename = "JWKS", skip_serializing_if = "is_default")]
    pub jwks: String,
    #[serde(skip_serializing_if = "is_default")]
    pub filename: String,
}

/// Keys that a proxy fetches.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RemoteKeys {
    #[serde(rename = "URI", skip_serializing_if = "is_default")]
    pub uri: String,
    #[serde(skip_serializing_if = "is_default")]
    pub request_timeout_ms: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub cache_duration: Nanos,
    #[serde(skip_serializing_if = "is_default")]
    pub fetch_asynchronously: bool,
    #[serde(rename = "UseSNI", skip_serializing_if = "is_default")]
    pub use_sni: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub retry_policy: Block<KeyRetries>,
    #[serde(rename = "JWKSCluster", skip_serializing_if = "is_default")]
    pub jwks_cluster: Block<KeyCluster>,
}

/// How often a proxy tries to fetch keys.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct KeyRetries {
    #[serde(skip_serializing_if = "is_default")]
    pub num_retries: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub retry_policy_back_off: Block<KeyBackoff>,
}

/// The pauses between two tries.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct KeyBackoff {
    #[serde(skip_serializing_if = "is_default")]
    pub base_interval: Nanos,
    #[serde(skip_serializing_if = "is_default")]
    pub max_interval: Nanos,
}

/// The connection to the server with the keys.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct KeyCluster {
    #[serde(skip_serializing_if = "is_default")]
    pub discovery_type: String,
    #[serde(rename = "TLSCertificates", skip_serializing_if = "is_default")]
    pub tls_certificates: Block<KeyClusterTls>,
    #[serde(skip_serializing_if = "is_default")]
    pub connect_timeout: Nanos,
}

/// The CA of the server with the keys.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct KeyClusterTls {
    #[serde(skip_serializing_if = "is_default")]
    pub ca_certificate_provider_instance: Block<CertificateProvider>,
    #[serde(rename = "TrustedCA", skip_serializing_if = "is_default")]
    pub trusted_ca: Block<TrustedCa>,
}

/// A certificate provider in Envoy's bootstrap.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CertificateProvider {
    #[serde(skip_serializing_if = "is_default")]
    pub instance_name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub certificate_name: String,
}

/// The source of a CA certificate.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TrustedCa {
    #[serde(skip_serializing_if = "is_default")]
    pub filename: String,
    #[serde(skip_serializing_if = "is_default")]
    pub environment_variable: String,
    #[serde(skip_serializing_if = "is_default")]
    pub inline_string: String,
    #[serde(skip_serializing_if = "is_default")]
    pub inline_bytes: String,
}

/// Where a request carries its JWT.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JwtLocation {
    #[serde(skip_serializing_if = "is_default")]
    pub header: Block<HeaderLocation>,
    #[serde(skip_serializing_if = "is_default")]
    pub query_param: Block<NamedLocation>,
    #[serde(skip_serializing_if = "is_default")]
    pub cookie: Block<NamedLocation>,
}

/// A header with a JWT.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HeaderLocation {
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub value_prefix: String,
    #[serde(skip_serializing_if = "is_default")]
    pub forward: bool,
}

/// A query parameter or cookie with a JWT.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NamedLocation {
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
}

/// How the payload of a JWT reaches the application.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JwtForwarding {
    #[serde(skip_serializing_if = "is_default")]
    pub header_name: String,
    #[serde(skip_serializing_if = "is_left_out")]
    pub pad_forward_payload_header: bool,
}

/// The cache of verified JWTs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JwtCache {
    #[serde(skip_serializing_if = "is_default")]
    pub size: i64,
}

impl Jwt {
    pub fn is_required(&self) -> bool {
        !self.providers.is_empty()
    }
}

blocks!(
    Jwt,
    KeySet,
    LocalKeys,
    RemoteKeys,
    KeyRetries,
    KeyBackoff,
    KeyCluster,
    KeyClusterTls,
    CertificateProvider,
    TrustedCa,
    HeaderLocation,
    NamedLocation,
    JwtForwarding,
    JwtCache
);
