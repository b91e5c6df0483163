//! What the leader of a secondary datacenter reports about its replication.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::Error;

/// The current replication problems, by kind of data.
pub type ReplicationProblems = BTreeMap<Replicated, ReplicationProblem>;

/// Data that is replicated from the primary datacenter. Append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Replicated {
    /// Config entries, which include intentions.
    ConfigEntries,
    /// Policies, roles and global tokens.
    Acl,
    /// The roots of the mesh, and an intermediate certificate.
    CertificateAuthority,
}

impl Replicated {
    /// The name of this kind of data in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::ConfigEntries => "config entries",
            Self::Acl => "ACLs",
            Self::CertificateAuthority => "the mesh CA",
        }
    }
}

/// Why data is not replicated. Append only.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ReplicationProblem {
    /// The primary was rebuilt without its data. The address is that of a server in the WAN pool.
    #[error(
        "the primary datacenter is a new cluster: restore a snapshot of the previous primary there, or run `agent join -wan -accept-primary {0}` to replace the replicated data with the data of the new primary"
    )]
    NewPrimary(SocketAddr),
    /// The replication token's ACLs hide some of the primary's config entries.
    #[error(
        "the primary datacenter hides config entries or intentions from acl.tokens.replication"
    )]
    HiddenEntries,
    /// The last attempt failed.
    #[error(transparent)]
    Failed(#[from] Error),
}
