//! The Raft configuration and leadership.

use serde::Deserialize;

use super::Request;
use crate::{Client, Error};

/// The path of [`configuration`].
pub const CONFIGURATION_PATH: &str = "/v1/operator/raft/configuration";

/// The response of `/v1/operator/raft/configuration`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RaftConfiguration {
    /// Voters and learners.
    pub servers: Vec<RaftPeer>,
    /// Log index of the configuration.
    #[serde(default)]
    pub index: u64,
}

/// One server of a [`RaftConfiguration`].
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RaftPeer {
    /// Consul node id.
    #[serde(rename = "ID")]
    pub id: String,
    /// Node name; `(unknown)` when it is not in the catalog.
    #[serde(default)]
    pub node: String,
    /// Server RPC address.
    #[serde(default)]
    pub address: String,
    /// Whether this server is the leader.
    #[serde(default)]
    pub leader: bool,
    /// Raft protocol version, `3`.
    #[serde(default)]
    pub protocol_version: String,
    /// Whether this server is a voter.
    pub voter: bool,
    /// Last log index that the leader knows to be replicated to this server.
    #[serde(default)]
    pub last_index: u64,
}

/// Reads the leader's server address, which is empty while there is no leader.
pub fn leader() -> Request<String> {
    Request::get("/v1/status/leader")
}

/// Reads the Raft configuration.
pub fn configuration() -> Request<RaftConfiguration> {
    Request::get(CONFIGURATION_PATH)
}

/// Removes the server with this node ID from the Raft configuration.
pub fn remove_peer(id: &str) -> Request {
    remove_peer_by("id", id)
}

/// Transfers leadership to the server with node ID `id`, or to the most up-to-date one.
pub fn transfer_leader(id: Option<&str>) -> Request {
    Request::put("/v1/operator/raft/transfer-leader").params(id.map(|id| ("id", Some(id))))
}

impl Client {
    /// Server address of the leader; `None` while there is none.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn leader(&self) -> Result<Option<String>, Error> {
        let leader = self.send(&leader()).await?;
        Ok(Some(leader).filter(|leader| !leader.is_empty()))
    }

    /// Reads the Raft configuration from the leader. With `stale`, any server may respond, even if there is no leader.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn raft_configuration(&self, stale: bool) -> Result<RaftConfiguration, Error> {
        let request = configuration().params(stale.then_some(("stale", None)));
        self.send(&request).await
    }

    /// Removes a server from the Raft configuration by its RPC address.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn raft_remove_peer_by_address(&self, address: &str) -> Result<(), Error> {
        self.execute(&remove_peer_by("address", address))
            .await
            .map(drop)
    }

    /// Removes a server from the Raft configuration by its node id.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn raft_remove_peer_by_id(&self, id: &str) -> Result<(), Error> {
        self.execute(&remove_peer(id)).await.map(drop)
    }

    /// Transfers leadership to the server with node id `id`, or to the most up-to-date one.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn raft_transfer_leader(&self, id: Option<&str>) -> Result<(), Error> {
        self.execute(&transfer_leader(id)).await.map(drop)
    }
}

fn remove_peer_by(name: &str, value: &str) -> Request {
    Request::delete("/v1/operator/raft/peer").param(name, value)
}
