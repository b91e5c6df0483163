//! Autopilot's configuration, and its view of the servers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Request;

const CONFIGURATION_PATH: &str = "/v1/operator/autopilot/configuration";

/// The autopilot configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Configuration {
    /// Whether failed servers are removed from the Raft configuration.
    pub cleanup_dead_servers: bool,
    /// A server is unhealthy if its last contact with the leader is older than this Go duration.
    pub last_contact_threshold: String,
    /// A server is unhealthy if it lags behind the leader by more than this many log entries.
    pub max_trailing_logs: u64,
    /// Minimum number of voters: a failed server is not removed if fewer would remain.
    pub min_quorum: u64,
    /// How long a new server must be healthy before it votes, as a Go duration.
    pub server_stabilization_time: String,
    /// Node metadata key that names the redundancy zone.
    pub redundancy_zone_tag: String,
    /// Whether upgrade migrations are disabled.
    pub disable_upgrade_migration: bool,
    /// Node metadata key that overrides the version in upgrade migrations.
    pub upgrade_version_tag: String,
    /// Index at which the configuration was created.
    pub create_index: u64,
    /// Index at which the configuration was last modified.
    pub modify_index: u64,
}

/// The health of the servers.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct State {
    /// Whether all servers are healthy.
    pub healthy: bool,
    /// Number of voters that can fail without a loss of the quorum.
    pub failure_tolerance: u64,
    /// The failure tolerance if non-voters are promoted in time.
    #[serde(default)]
    pub optimistic_failure_tolerance: u64,
    /// Node ID of the leader.
    pub leader: String,
    /// Node IDs of the voters.
    pub voters: Vec<String>,
    /// The servers by node ID.
    pub servers: BTreeMap<String, StateServer>,
}

/// One server of a [`State`].
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StateServer {
    /// Node name.
    pub name: String,
    /// Server RPC address.
    pub address: String,
    /// The Consul version that the server reports.
    pub version: String,
    /// Role in Raft, such as `leader` or `voter`.
    pub status: String,
    /// Autopilot's type of the server, such as `voter`.
    pub node_type: String,
    /// Gossip status, such as `alive`.
    pub node_status: String,
    /// Whether the server is healthy.
    pub healthy: bool,
    /// Time since the last contact with the leader, as a Go duration.
    pub last_contact: String,
    /// Term of the last log entry.
    pub last_term: u64,
    /// Index of the last log entry.
    pub last_index: u64,
    /// Node metadata.
    #[serde(default)]
    pub meta: Option<BTreeMap<String, String>>,
}

/// Reads the configuration.
pub fn configuration() -> Request<Configuration> {
    Request::get(CONFIGURATION_PATH)
}

/// Replaces the configuration. The response is `false` if a check-and-set failed.
pub fn set_configuration(configuration: &impl Serialize) -> Request<bool> {
    Request::put(CONFIGURATION_PATH).with_json(configuration)
}

/// Reads the health of the servers. The status is 200 even if servers are unhealthy.
pub fn state() -> Request<State> {
    Request::get("/v1/operator/autopilot/state")
}
