//! The types that openraft is instantiated with.

use std::fmt;
use std::net::SocketAddr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::runtime::TokioRuntime;
use agent_state::Outcome;

/// The Raft id of a server: a random number that is generated with each `raft/` directory and stored in it.
///
/// It is never the Consul node id, a pod name or an ordinal, because those outlive the directory. A server that returns with the
/// same id and an empty log could elect itself from an old configuration (`docs/reference/guarantees.md`, safety rule 7).
pub type RaftId = u64;

openraft::declare_raft_types!(
    /// The type parameters of openraft.
    pub TypeConfig:
        D = Payload,
        R = Outcome,
        NodeId = RaftId,
        Node = PeerNode,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, RaftId>,
        AsyncRuntime = TokioRuntime,
);

/// An encoded command of the state machine (see `state::Command::encode`).
///
/// It is stored and sent as these bytes, so neither the log nor the network encodes it again.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payload(pub Bytes);

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Payload({} bytes)", self.0.len())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A server in the Raft configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerNode {
    /// The Consul node id, which `operator raft list-peers` shows as ID.
    pub node_id: Uuid,
    /// Node name at the time when the server was added.
    pub name: String,
    /// Address of its server RPC.
    pub addr: SocketAddr,
}

impl Default for PeerNode {
    /// Exists only to satisfy openraft's trait bounds. The default value is never part of a configuration.
    fn default() -> Self {
        Self {
            node_id: Uuid::nil(),
            name: String::new(),
            addr: SocketAddr::from(([0, 0, 0, 0], 0)),
        }
    }
}

/// openraft's log id, with our types filled in.
pub type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
/// openraft's log entry, with our types filled in.
pub type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
/// openraft's vote, with our types filled in.
pub type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
/// A membership configuration with the log id that set it.
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
/// Metadata of a snapshot.
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
