use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use uuid::Uuid;

use super::SmallMap;

/// Id of the node check that gossip maintains.
pub const SERF_HEALTH: &str = "serfHealth";

/// A node of the catalog. External nodes are registered without an agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Node {
    /// Consul node id; `""` in JSON when the registration gave none.
    #[serde(rename = "ID", with = "optional_id")]
    pub id: Option<Uuid>,
    /// Unique name, ignoring case.
    pub node: String,
    /// IP address or host name.
    pub address: String,
    /// Datacenter.
    pub datacenter: String,
    /// Addresses by purpose: lan, wan, lan_ipv4 and so on.
    #[serde(
        serialize_with = "SmallMap::serialize_or_null",
        deserialize_with = "SmallMap::deserialize_or_null"
    )]
    pub tagged_addresses: SmallMap,
    /// Metadata.
    pub meta: SmallMap,
    /// The log index that created it.
    pub create_index: u64,
    /// The log index of its last change.
    pub modify_index: u64,
}

/// An instance of a service on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Service {
    /// Kind of proxy or gateway; empty for a plain service.
    pub kind: String,
    /// The instance ID, unique on its node.
    #[serde(rename = "ID")]
    pub id: String,
    /// Service name; case does not matter.
    pub service: String,
    /// Tags.
    pub tags: Arc<[String]>,
    /// Address if it differs from the node's.
    pub address: String,
    /// Addresses by purpose.
    pub tagged_addresses: SmallMap<ServiceAddress>,
    /// Metadata.
    pub meta: SmallMap,
    /// Port.
    pub port: u16,
    /// Unix socket instead of a port.
    pub socket_path: String,
    /// Weights for DNS SRV answers.
    pub weights: Weights,
    /// Whether anti-entropy keeps tags that were changed in the catalog.
    pub enable_tag_override: bool,
    /// Service mesh settings; `None` for most services.
    pub mesh: Option<Box<Mesh>>,
    /// The log index that created it.
    pub create_index: u64,
    /// The log index of its last change.
    pub modify_index: u64,
}

/// Service mesh settings of a service, stored as registered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mesh {
    /// The service that this proxy belongs to; empty if it is not a proxy.
    pub destination: String,
    /// Whether the service is Connect native.
    pub native: bool,
    /// `Proxy` as JSON; empty for none.
    pub proxy: String,
    /// `Connect` as JSON; empty for none.
    pub connect: String,
}

impl Service {
    /// The service, in lower case, that this instance is a mesh endpoint of.
    pub fn mesh_target(&self) -> Option<String> {
        let mesh = self.mesh.as_deref()?;
        let target = match (&*mesh.destination, mesh.native) {
            ("", true) => &self.service,
            ("", false) => return None,
            (destination, _) => destination,
        };
        Some(target.to_lowercase())
    }
}

/// A tagged address of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceAddress {
    /// IP address or host name.
    pub address: String,
    /// Port.
    pub port: u16,
}

/// Weights for DNS SRV answers, by health.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Weights {
    /// Weight while all checks pass.
    pub passing: u32,
    /// Weight while a check is in warning.
    pub warning: u32,
}

impl Default for Weights {
    fn default() -> Self {
        Self {
            passing: 1,
            warning: 1,
        }
    }
}

/// A check of a node, or of one service on it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Check {
    /// Node name.
    pub node: String,
    /// The check ID, unique on its node.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// The check's name, for users.
    pub name: String,
    /// Status.
    pub status: CheckStatus,
    /// Free-form notes for users.
    pub notes: String,
    /// Output of the last run.
    pub output: String,
    /// The service it checks; empty for the node.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// That service's name, filled in by the store.
    pub service_name: String,
    /// That service's tags, filled in by the store, and shared with its row.
    pub service_tags: Arc<[String]>,
    /// Type of check: http, tcp, ttl and so on.
    #[serde(rename = "Type")]
    pub kind: String,
    /// The check interval, as a Go duration.
    pub interval: String,
    /// The check timeout, as a Go duration.
    pub timeout: String,
    /// Proxy port that exposes the check; 0 for none.
    pub exposed_port: u16,
    /// Definition in JSON for checks that an external monitor runs; empty if the agent runs it.
    pub definition: String,
    /// The log index that created it.
    pub create_index: u64,
    /// The log index of its last change.
    pub modify_index: u64,
}

/// Status of a check. Append only.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckStatus {
    /// Healthy.
    Passing,
    /// Degraded, but still serves.
    Warning,
    /// Unhealthy. Also the initial status before the first run.
    #[default]
    Critical,
}

impl CheckStatus {
    /// Parses Consul's name of a status.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Passing, Self::Warning, Self::Critical]
            .into_iter()
            .find(|status| status.as_str() == text)
    }

    /// Consul's name.
    pub fn as_str(self) -> &'static str {
        match self {
            CheckStatus::Passing => "passing",
            CheckStatus::Warning => "warning",
            CheckStatus::Critical => "critical",
        }
    }
}

impl fmt::Display for CheckStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// An instance of a service with its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceNode {
    /// The node.
    pub node: Arc<Node>,
    /// The instance.
    pub service: Arc<Service>,
}

/// An instance of a service with its node and the checks that decide on its health.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceHealth {
    /// The node.
    pub node: Arc<Node>,
    /// The instance.
    pub service: Arc<Service>,
    /// The node's own checks and the instance's.
    pub checks: Vec<Arc<Check>>,
}

/// A node with its services.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServicesOfNode {
    /// The node.
    pub node: Arc<Node>,
    /// The node's services, ordered by ID.
    pub services: Vec<Arc<Service>>,
}

/// A node with its services and checks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// The node.
    pub node: Arc<Node>,
    /// The node's services, ordered by ID.
    pub services: Vec<Arc<Service>>,
    /// Node and service checks, by check id.
    pub checks: Vec<Arc<Check>>,
}

/// An id that Consul's JSON shows as an empty string when there is none.
mod optional_id {
    use super::{Deserialize, Deserializer, Serialize, Serializer, Uuid};

    pub(super) fn serialize<S: Serializer>(
        id: &Option<Uuid>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        match id {
            None if serializer.is_human_readable() => serializer.serialize_str(""),
            Some(id) if serializer.is_human_readable() => id.serialize(serializer),
            id => id.serialize(serializer),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Uuid>, D::Error> {
        if !deserializer.is_human_readable() {
            return Option::deserialize(deserializer);
        }
        let text = String::deserialize(deserializer)?;
        if text.is_empty() {
            return Ok(None);
        }
        Uuid::try_parse(&text)
            .map(Some)
            .map_err(serde::de::Error::custom)
    }
}
