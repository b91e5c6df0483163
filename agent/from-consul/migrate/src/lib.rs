//! Copies the contents of a running Consul cluster to another cluster, over the HTTP API of both.
//!
//! [`Migration`] compares, copies and follows changes. The old cluster is accessed only through [`ReadOnly`], which sends only
//! GET requests. Each kind of object is read into inventories (`read.rs`, `inventory.rs`, `catalog.rs`), a pure comparison
//! decides what to write (`compare.rs`), and `objects.rs` writes it. Keys are compared in pieces instead (`keys.rs`).
//!
//! May use the group `from-consul` and those below it: `host`, `cluster`, `data`, `client`, `base`.

mod catalog;
mod compare;
mod continuity;
mod inventory;
mod keys;
mod kind;
mod migration;
mod object;
mod objects;
mod preflight;
mod read;
mod report;
mod request;
mod retry;
mod sessions;
mod side;
mod tally;
mod validate;
mod wildcards;

pub use catalog::CatalogScope;
pub use kind::{Kind, ParseKindsError};
pub use migration::{Migration, Options};
pub use object::Omission;
pub use report::{Phase, report};
pub use side::{ReadOnly, Side, Target};
pub use tally::{Names, Observer, Tallies, Tally, failed_count};

/// Why a migration ended. The messages are for users.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request failed permanently.
    #[error("{side}: {path}: {source}")]
    Read {
        /// The cluster.
        side: Side,
        /// Path of the request.
        path: String,
        /// The reason.
        source: Box<agent_client::Error>,
    },
    /// An answer is not the expected JSON.
    #[error("{side}: {path}: cannot parse the response: {source}")]
    Decode {
        /// The cluster.
        side: Side,
        /// Path of the request.
        path: String,
        /// The reason.
        source: serde_json::Error,
    },
    /// ACLs filtered a list, so the token sees only part of it.
    #[error(
        "{side}: the token may not read everything in {path}: use a token with the policy global-management"
    )]
    Filtered {
        /// The cluster.
        side: Side,
        /// Path of the list.
        path: String,
    },
    /// ACLs may filter results for this token, and this Consul version does not report filtering.
    #[error(
        "{side}: before version 1.11, Consul does not report results that ACLs filtered: use a token with the policy global-management"
    )]
    Unreliable {
        /// The cluster.
        side: Side,
    },
    /// The token may not read secrets.
    #[error(
        "{side}: the token may not read the secrets of {}: it needs {} = \"write\"; or select other kinds with -only",
        kind.name(),
        if *kind == Kind::ConfigEntries { "mesh" } else { "acl" }
    )]
    Hidden {
        /// The cluster.
        side: Side,
        /// The kind with the secrets.
        kind: Kind,
    },
    /// A cluster with ACLs was given no valid token.
    #[error("{side}: requests need an ACL token, and the token is missing or unknown")]
    NoToken {
        /// The cluster.
        side: Side,
    },
    /// The old cluster has ACLs enabled and the new one does not, so ACL objects cannot be copied.
    #[error(
        "the old cluster has ACLs enabled, but the new one does not: set acl.enabled there, or select the kinds to copy with -only"
    )]
    AclsDisabled,
    /// The cluster would be copied to itself.
    #[error("-from and -to are the same cluster")]
    SameCluster,
    /// The new side stopped working.
    #[error("{}: {reason}; run the same command again to continue", Side::New)]
    Lost {
        /// The last error.
        reason: String,
    },
}

impl From<side::Refusal> for Error {
    fn from(refusal: side::Refusal) -> Self {
        Self::Lost {
            reason: refusal.reason,
        }
    }
}
