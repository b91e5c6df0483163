//! `mesh` and `exported-services`, of which a cluster has one each.

use serde::{Deserialize, Serialize};

use super::{Block, Map, blocks, is_default, is_left_out};

/// The `mesh` entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Mesh {
    pub transparent_proxy: MeshTransparentProxy,
    #[serde(
        rename = "AllowEnablingPermissiveMutualTLS",
        skip_serializing_if = "is_default"
    )]
    pub allow_enabling_permissive_mutual_tls: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub validate_clusters: bool,
    #[serde(rename = "TLS", skip_serializing_if = "is_default")]
    pub tls: Block<MeshTls>,
    #[serde(rename = "HTTP", skip_serializing_if = "is_default")]
    pub http: Block<MeshHttp>,
    #[serde(skip_serializing_if = "is_default")]
    pub peering: Block<Peering>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
}

/// Settings for all transparent proxies.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MeshTransparentProxy {
    pub mesh_destinations_only: bool,
}

/// The TLS settings of sidecars.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MeshTls {
    #[serde(skip_serializing_if = "is_default")]
    pub incoming: Block<TlsParameters>,
    #[serde(skip_serializing_if = "is_default")]
    pub outgoing: Block<TlsParameters>,
}

/// The versions and cipher suites for one direction.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TlsParameters {
    #[serde(rename = "TLSMinVersion", skip_serializing_if = "is_default")]
    pub tls_min_version: String,
    #[serde(rename = "TLSMaxVersion", skip_serializing_if = "is_default")]
    pub tls_max_version: String,
    #[serde(skip_serializing_if = "is_default")]
    pub cipher_suites: Vec<String>,
}

/// The HTTP settings of all proxies.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MeshHttp {
    pub sanitize_x_forwarded_client_cert: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub incoming: Block<IncomingHttp>,
}

/// Settings for the requests that a proxy receives.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IncomingHttp {
    #[serde(skip_serializing_if = "is_default")]
    pub request_normalization: Block<RequestNormalization>,
}

/// How a request is normalized before intentions are applied.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RequestNormalization {
    #[serde(skip_serializing_if = "is_default")]
    pub insecure_disable_path_normalization: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub merge_slashes: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub path_with_escaped_slashes_action: String,
    #[serde(skip_serializing_if = "is_default")]
    pub headers_with_underscores_action: String,
}

/// Settings for cluster peering, which is not supported.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Peering {
    #[serde(skip_serializing_if = "is_left_out")]
    pub peer_through_mesh_gateways: bool,
}

/// The `exported-services` entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ExportedServices {
    #[serde(skip_serializing_if = "is_default")]
    pub services: Vec<ExportedService>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
}

/// A service that other clusters may use.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ExportedService {
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    pub consumers: Vec<Consumer>,
}

/// Who may use an exported service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Consumer {
    #[serde(skip_serializing_if = "is_default")]
    pub partition: String,
    #[serde(
        rename(deserialize = "Peer|peer_name"),
        skip_serializing_if = "is_default"
    )]
    pub peer: String,
    #[serde(skip_serializing_if = "is_default")]
    pub sameness_group: String,
}

blocks!(
    MeshTls,
    TlsParameters,
    MeshHttp,
    IncomingHttp,
    RequestNormalization,
    Peering
);
