//! The agent itself: its configuration, gossip pools, logs and metrics.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde_json::{Value, json};

use super::{Request, escape_path, escape_segment};
use crate::{Client, Error};
use agent_types::diagnosis::{self, Diagnosis};
use agent_types::percent::{ADDRESS, encode};

/// The path of [`self_`].
pub const SELF_PATH: &str = "/v1/agent/self";
/// The path of [`members`].
pub const MEMBERS_PATH: &str = "/v1/agent/members";
/// The path of [`ready`].
pub const READY_PATH: &str = "/v1/agent/ready";
/// The path that returns the agent's version. It needs neither a token nor a leader.
pub const VERSION_PATH: &str = "/v1/agent/version";

/// The fields of `/v1/agent/self` that this project uses.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AgentSelf {
    /// The agent's datacenter, node name, node ID and version, and whether it is a server.
    pub config: SelfConfig,
    /// The agent's own member record.
    pub member: AgentMember,
    /// The blocks that `info` prints.
    #[serde(default)]
    pub stats: BTreeMap<String, BTreeMap<String, String>>,
}

/// The `Config` part of [`AgentSelf`].
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SelfConfig {
    /// Datacenter.
    pub datacenter: String,
    /// Node name.
    pub node_name: String,
    /// Consul node id.
    #[serde(rename = "NodeID", default)]
    pub node_id: String,
    /// Whether the agent is a server.
    pub server: bool,
    /// The Consul version that the agent reports.
    #[serde(default)]
    pub version: String,
}

/// A member as `/v1/agent/members` lists it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AgentMember {
    /// Node name.
    pub name: String,
    /// Gossip address without the port.
    #[serde(default)]
    pub addr: String,
    /// Gossip port.
    #[serde(default)]
    pub port: u16,
    /// Gossip tags.
    #[serde(default, deserialize_with = "agent_types::go_json::null_is_default")]
    pub tags: BTreeMap<String, String>,
    /// Status.
    #[serde(default)]
    pub status: MemberStatus,
    /// Protocol version in use.
    #[serde(default)]
    pub protocol_cur: u8,
}

/// The status of a gossip member. A number on the wire.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "u8")]
pub enum MemberStatus {
    /// Unknown.
    #[default]
    None,
    /// Alive.
    Alive,
    /// The member is about to leave.
    Leaving,
    /// Left gracefully.
    Left,
    /// The member has stopped responding.
    Failed,
}

impl From<u8> for MemberStatus {
    fn from(number: u8) -> Self {
        match number {
            1 => Self::Alive,
            2 => Self::Leaving,
            3 => Self::Left,
            4 => Self::Failed,
            _ => Self::None,
        }
    }
}

impl fmt::Display for MemberStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::None => "none",
            Self::Alive => "alive",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Failed => "failed",
        })
    }
}

/// Reads the agent's configuration, member record and statistics as raw JSON. [`Client::self_`] parses the commonly used fields
/// into a struct.
pub fn self_() -> Request<Value> {
    Request::get(SELF_PATH)
}

/// Reads information about the agent's machine.
pub fn host() -> Request<Value> {
    Request::get("/v1/agent/host")
}

/// Checks whether the agent is ready; no token is needed. If it is not, the response is a 503 with the reason in the body. Consul
/// has no such endpoint and responds with 404.
pub fn ready() -> Request {
    Request::get(READY_PATH)
}

/// Reads the agent's diagnosis of the cluster.
pub fn diagnosis() -> Request<Diagnosis> {
    Request::get(diagnosis::PATH)
}

/// Lists the members of the LAN pool.
pub fn members() -> Request<Vec<AgentMember>> {
    Request::get(MEMBERS_PATH)
}

/// Lists the members of the WAN pool. Consul's clients respond with `null`.
pub fn members_wan() -> Request<Option<Vec<AgentMember>>> {
    members().param("wan", "1").returning()
}

/// Joins the LAN pool at `address`.
pub fn join(address: &str) -> Request {
    Request::put(format!("/v1/agent/join/{}", escape_path(address)))
}

/// Joins the WAN pool at `address`.
pub fn join_wan(address: &str) -> Request {
    join(address).param("wan", "1")
}

/// Makes the agent leave gracefully and stop.
pub fn leave() -> Request {
    Request::put("/v1/agent/leave")
}

/// Forces a failed member into the left state.
pub fn force_leave(node: &str) -> Request {
    Request::put(format!("/v1/agent/force-leave/{}", escape_segment(node)))
}

/// Downloads a Go profile, such as `heap`. Only Consul's agents have profiles.
pub fn profile(name: &str) -> Request {
    Request::get(format!("/debug/pprof/{}", escape_segment(name)))
}

/// Reloads the agent's configuration files.
pub fn reload() -> Request {
    Request::put("/v1/agent/reload")
}

/// Sets one of the agent's own tokens, such as `default` or `agent_recovery`.
pub fn set_token(name: &str, secret: &str) -> Request<Value> {
    let path = format!("/v1/agent/token/{}", escape_path(name));
    Request::put(path).with_json(&json!({ "Token": secret }))
}

/// Reads the current metrics.
pub fn metrics() -> Request<Value> {
    Request::get("/v1/agent/metrics")
}

/// Streams the metrics, with one report per collection interval.
pub fn metrics_stream() -> Request {
    Request::get("/v1/agent/metrics/stream")
}

/// Streams the log at this level.
pub fn monitor(level: &str) -> Request {
    Request::get("/v1/agent/monitor").param("loglevel", level)
}

impl Client {
    /// The agent's configuration, member record and statistics.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn self_(&self) -> Result<AgentSelf, Error> {
        self.send(&self_().returning()).await
    }

    /// The blocks that `info` prints.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn stats(&self) -> Result<BTreeMap<String, BTreeMap<String, String>>, Error> {
        Ok(self.self_().await?.stats)
    }

    /// The members of the LAN pool, in the agent's order.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn members(&self) -> Result<Vec<AgentMember>, Error> {
        self.send(&members()).await
    }

    /// The members of the WAN pool: the servers of all datacenters.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn members_wan(&self) -> Result<Vec<AgentMember>, Error> {
        Ok(self.send(&members_wan()).await?.unwrap_or_default())
    }

    /// Makes the agent join the LAN pool at `address`.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn join(&self, address: &str) -> Result<(), Error> {
        self.execute(&join_as_typed(address)).await.map(drop)
    }

    /// Makes a server join the WAN pool at `address`.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn join_wan(&self, address: &str) -> Result<(), Error> {
        let request = join_as_typed(address).param("wan", "1");
        self.execute(&request).await.map(drop)
    }

    /// Like [`Client::join_wan`], but also allows this secondary datacenter to replicate from a primary that was rebuilt without
    /// its data.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn join_new_primary(&self, address: &str) -> Result<(), Error> {
        let request = join_as_typed(address)
            .param("wan", "1")
            .param("accept-primary", "1");
        self.execute(&request).await.map(drop)
    }

    /// Makes the agent leave gracefully and stop. Returns when the leave has completed.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn leave(&self) -> Result<(), Error> {
        self.execute(&leave()).await.map(drop)
    }

    /// Forces a failed member into the left state. With `prune`, it is removed at once.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn force_leave(&self, node: &str, prune: bool) -> Result<(), Error> {
        let request = force_leave(node).params(prune.then_some(("prune", None)));
        self.execute(&request).await.map(drop)
    }

    /// As [`Client::force_leave`], in the WAN pool.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn force_leave_wan(&self, node: &str, prune: bool) -> Result<(), Error> {
        let request = force_leave(node)
            .param("wan", "1")
            .params(prune.then_some(("prune", None)));
        self.execute(&request).await.map(drop)
    }

    /// Reloads the agent's configuration files.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn reload(&self) -> Result<(), Error> {
        self.execute(&reload()).await.map(drop)
    }
}

/// Like [`join`], but does not escape the colons and brackets of the address, so that the URL is readable in error messages.
fn join_as_typed(address: &str) -> Request {
    Request::put(format!("/v1/agent/join/{}", encode(address, ADDRESS)))
}
