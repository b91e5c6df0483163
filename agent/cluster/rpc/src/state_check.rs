//! Messages that servers exchange to compare their state.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use agent_raft::{FileState, RaftId};

/// A request of one server to another. Append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StateRequest {
    /// Returns the hash of the state at this log index.
    Hash(u64),
    /// Returns the receiver's [`Findings`].
    Findings,
    /// Like [`StateRequest::Findings`], and also tells the receiver to fetch the leader's findings. The request does not carry
    /// the findings itself, because any agent could send it and so forge them.
    Finished,
    /// Rereads the receiver's files, and repairs them.
    VerifyFiles,
}

/// The state of the files of each server.
pub type FileReport = BTreeMap<RaftId, FileState>;

/// The answer to [`StateRequest::Hash`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HashAnswer {
    /// The hash.
    Hash(StateHash),
    /// The server has applied later entries, and did not keep the state at that index.
    Ahead,
    /// The server did not reach that index in time.
    Behind,
}

/// The hash of a server's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateHash {
    /// The release of the server.
    pub release: String,
    /// Version of the canonical form of the state.
    pub version: u8,
    /// A hash of each table that has rows, by its name.
    pub tables: BTreeMap<String, [u8; 16]>,
}

/// The result of one comparison.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateReport {
    /// The log index at which the states were compared.
    pub index: u64,
    /// Every server of the Raft configuration, sorted by name.
    pub servers: Vec<ServerState>,
}

/// One server in a [`StateReport`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerState {
    /// Raft id.
    pub raft_id: RaftId,
    /// Consul node id.
    pub id: Uuid,
    /// Node name.
    pub node: String,
    /// Server RPC address.
    pub address: SocketAddr,
    /// The hash of the server's whole state, in hexadecimal; empty if the server returned none.
    pub hash: String,
    /// How the server's state compares with that of the others.
    pub verdict: Verdict,
}

/// How the state of a server compares with the others. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The state matches that of the majority of the compared servers.
    Agrees,
    /// The state differs from that of the majority, in these tables.
    Differs(Vec<String>),
    /// The compared servers differ in these tables, and no state has a majority.
    NoMajority(Vec<String>),
    /// The state was not compared, for this reason.
    NotCompared(String),
}

impl Verdict {
    /// The remedy for this verdict on the server `node`; `None` if the verdict reports no difference.
    pub fn remedy(&self, node: &str) -> Option<String> {
        match self {
            Self::Agrees | Self::NotCompared(_) => None,
            Self::Differs(_) => Some(format!(
                "On {node}, run `agent operator raft set-aside -node={node}` and start the agent again: it gets the state from the leader. On Kubernetes, delete its volume claim and its pod."
            )),
            Self::NoMajority(_) => Some(
                "Do not set aside the data of any server yet. Bring missing servers back and run `agent operator raft verify`. If there is still no majority, run `agent snapshot save -stale` on each server, and restore the snapshot that has the correct state.".to_owned(),
            ),
        }
    }
}

/// The last conclusive verdict on each server, by Raft id.
pub type Findings = BTreeMap<RaftId, Finding>;

/// A conclusive verdict on a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The leader's term, and the number of the comparison under that leader. The pair orders findings from older to newer.
    pub sequence: (u64, u64),
    /// The log index at which the states were compared.
    pub index: u64,
    /// Node name.
    pub node: String,
    /// The verdict.
    pub verdict: Verdict,
}
