//! State of the cluster as servers report it: Raft configuration, health, datacenters, gossip keys.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use agent_gossip::{KeyringOp, Status};
use agent_types::coordinate::Coordinate;
use agent_types::diagnosis::CatalogHealth;

/// One server of the Raft configuration, as `/v1/operator/raft/configuration` shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftServer {
    /// Consul node id.
    pub id: Uuid,
    /// Node name; empty when unknown.
    pub node: String,
    /// Server RPC address.
    pub address: SocketAddr,
    /// Whether the server is the leader.
    pub leader: bool,
    /// Whether the server is a voter.
    pub voter: bool,
    /// Last log index that the leader knows the server to have.
    pub last_index: u64,
}

/// Reference to one server of the Raft configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRef {
    /// By server RPC address.
    Address(String),
    /// By Consul node id.
    Id(String),
}

/// Health of one server of the Raft configuration, as autopilot reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerHealth {
    /// Consul node id.
    pub id: Uuid,
    /// Node name.
    pub name: String,
    /// Server RPC address.
    pub address: SocketAddr,
    /// Status in gossip; `None` when gossip does not know the server.
    #[serde(with = "status_name")]
    pub member_status: Option<Status>,
    /// Consul version that the server reports in its `build` tag.
    pub version: String,
    /// Whether the server is the leader.
    pub leader: bool,
    /// Time since the server last answered the leader; zero for the leader, `None` before its first answer.
    pub last_contact: Option<Duration>,
    /// Term of the server's last log entry, as far as the leader knows.
    pub last_term: u64,
    /// Index of the server's last log entry, as far as the leader knows.
    pub last_index: u64,
    /// Whether the server is healthy.
    pub healthy: bool,
    /// Whether the server is a voter.
    pub voter: bool,
    /// Time of the last change of `healthy`, in milliseconds since the Unix epoch.
    pub stable_since_ms: u64,
}

impl ServerHealth {
    /// The status in gossip as the API shows it: `alive`, `leaving`, `left`, `failed` or `none`.
    pub fn member_status_name(&self) -> String {
        status_name::of(self.member_status)
    }
}

/// The wire format of [`ServerHealth::member_status`], which is the name of the status.
mod status_name {
    use agent_gossip::Status;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn of(status: Option<Status>) -> String {
        status.map_or_else(|| "none".to_owned(), |status| status.to_string())
    }

    pub(super) fn serialize<S: Serializer>(
        status: &Option<Status>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        to.serialize_str(&of(*status))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Status>, D::Error> {
        let name = String::deserialize(from)?;
        let all = [Status::Alive, Status::Leaving, Status::Left, Status::Failed];
        Ok(all.into_iter().find(|status| status.to_string() == name))
    }
}

/// Health of all servers of the Raft configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterHealth {
    /// The servers, sorted by name.
    pub servers: Vec<ServerHealth>,
    /// Whether all servers are healthy.
    pub healthy: bool,
    /// How many healthy voters may fail before the quorum is lost.
    pub failure_tolerance: usize,
}

/// The status that a server reports about itself, even without a leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerStatus {
    /// Consul node id.
    pub id: Uuid,
    /// Whether the server is a leader with a quorum, or is in contact with one.
    pub has_leader: bool,
    /// Term of the server's last log entry.
    pub last_term: u64,
    /// Index of the server's last log entry; 0 if it has no Raft data.
    pub last_index: u64,
    /// The health of the catalog in the server's state, if requested.
    pub catalog: Option<CatalogHealth>,
}

/// A datacenter and the network coordinates of its servers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Datacenter {
    /// Name of the datacenter.
    pub name: String,
    /// Coordinates of its servers in the WAN pool, by node name, as far as they are known.
    pub places: Vec<(String, Coordinate)>,
}

/// Gossip keys that the members of one pool have installed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolKeys {
    /// Whether this is the WAN pool.
    pub wan: bool,
    /// Datacenter of the server that asked the members.
    pub datacenter: String,
    /// Number of members that have each key, by key in base64.
    pub keys: BTreeMap<String, usize>,
    /// Number of members that encrypt with each key, by key in base64.
    pub primary: BTreeMap<String, usize>,
    /// Number of members that were asked.
    pub nodes: usize,
    /// Errors of members that failed, by member name.
    pub errors: BTreeMap<String, String>,
}

impl PoolKeys {
    /// Combines the answers of the members of one pool.
    pub fn of<E: std::fmt::Display>(
        wan: bool,
        datacenter: &str,
        answers: impl IntoIterator<Item = (String, Result<Vec<String>, E>)>,
    ) -> Self {
        let mut pool = Self {
            wan,
            datacenter: datacenter.to_owned(),
            ..Self::default()
        };
        for (name, answer) in answers {
            pool.nodes += 1;
            match answer {
                Err(error) => drop(pool.errors.insert(name, error.to_string())),
                Ok(keys) => {
                    if let Some(primary) = keys.first() {
                        *pool.primary.entry(primary.clone()).or_default() += 1;
                    }
                    for key in keys {
                        *pool.keys.entry(key).or_default() += 1;
                    }
                }
            }
        }
        pool
    }

    /// The reason to refuse a keyring operation in this pool, if any. It is based on the keys of the members that have answered.
    pub fn refusal(&self, op: &KeyringOp) -> Option<String> {
        let has =
            |keys: &BTreeMap<String, usize>, key: &str| keys.get(key.trim()).copied().unwrap_or(0);
        match op {
            KeyringOp::List | KeyringOp::Install(_) => None,
            KeyringOp::Use(key) => {
                let lacking = self.nodes - self.errors.len() - has(&self.keys, &key.0);
                (lacking > 0).then(|| {
                    format!(
                        "Requested key is not in the keyring of {lacking} nodes: install it first"
                    )
                })
            }
            KeyringOp::Remove(key) => {
                let users = has(&self.primary, &key.0);
                (users > 0).then(|| {
                    format!("Removing the primary key is not allowed: {users} nodes use it")
                })
            }
        }
    }
}
