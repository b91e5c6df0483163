//! `rate-limit` and `control-plane-request-limit`, which limit the requests that servers answer.

use serde::{Deserialize, Serialize};

use super::{Block, Float, List, Map, blocks, is_default, optional};

/// The `rate-limit` entry. Its keys are spelled as in Consul's Go client.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct GlobalRateLimit {
    #[serde(rename = "config", skip_serializing_if = "is_default")]
    pub config: Block<RateLimitConfig>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
}

/// The limits of each server, in requests per second.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RateLimitConfig {
    #[serde(deserialize_with = "optional")]
    pub read_rate: Option<Float>,
    #[serde(deserialize_with = "optional")]
    pub write_rate: Option<Float>,
    #[serde(rename = "priority")]
    pub priority: bool,
    #[serde(rename = "excludeEndpoints")]
    pub exclude_endpoints: List<String>,
    /// Consul does not have this field.
    #[serde(skip_serializing_if = "is_default")]
    pub clients: Vec<ClientLimit>,
}

/// The limit for one token or address.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClientLimit {
    #[serde(rename = "AccessorID", skip_serializing_if = "is_default")]
    pub accessor_id: String,
    #[serde(skip_serializing_if = "is_default")]
    pub address: String,
    #[serde(deserialize_with = "optional")]
    pub rate: Option<Float>,
}

/// A `control-plane-request-limit` entry: limits for each address, overall and by category.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RequestLimit {
    pub mode: String,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: Map<String>,
    pub read_rate: Float,
    pub write_rate: Float,
    #[serde(rename = "ACL", skip_serializing_if = "is_default")]
    pub acl: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub catalog: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub config_entry: Block<Rates>,
    #[serde(rename = "ConnectCA", skip_serializing_if = "is_default")]
    pub connect_ca: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub coordinate: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub discovery_chain: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub server_discovery: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub health: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub intention: Block<Rates>,
    #[serde(rename = "KV", skip_serializing_if = "is_default")]
    pub kv: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub tenancy: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub prepared_query: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub session: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub txn: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub auto_config: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub federation_state: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub internal: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub peer_stream: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub peering: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub data_plane: Block<Rates>,
    #[serde(rename = "DNS", skip_serializing_if = "is_default")]
    pub dns: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub subscribe: Block<Rates>,
    #[serde(skip_serializing_if = "is_default")]
    pub resource: Block<Rates>,
}

/// Requests per second; 0 for no limit.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Rates {
    pub read_rate: Float,
    pub write_rate: Float,
}

impl RequestLimit {
    /// The limits of the categories, each with the prefix of its operations.
    pub(crate) fn categories(&self) -> [(&'static str, &Rates); 23] {
        [
            ("ACL", &self.acl),
            ("Catalog", &self.catalog),
            ("ConfigEntry", &self.config_entry),
            ("ConnectCA", &self.connect_ca),
            ("Coordinate", &self.coordinate),
            ("DiscoveryChain", &self.discovery_chain),
            ("ServerDiscovery", &self.server_discovery),
            ("Health", &self.health),
            ("Intention", &self.intention),
            ("KVS", &self.kv),
            ("Tenancy", &self.tenancy),
            ("PreparedQuery", &self.prepared_query),
            ("Session", &self.session),
            ("Txn", &self.txn),
            ("AutoConfig", &self.auto_config),
            ("FederationState", &self.federation_state),
            ("Internal", &self.internal),
            ("PeerStream", &self.peer_stream),
            ("Peering", &self.peering),
            ("DataPlane", &self.data_plane),
            ("DNS", &self.dns),
            ("Subscribe", &self.subscribe),
            ("Resource", &self.resource),
        ]
    }
}

blocks!(RateLimitConfig, Rates);
