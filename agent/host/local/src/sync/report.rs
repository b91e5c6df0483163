//! Reports of the rows that cannot be synced to the catalog, with the causes.

use std::fmt;

use agent_rpc::Error;

/// A row of this node in the catalog.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Row {
    /// The node itself, with its addresses and metadata.
    Node,
    /// A service, by ID.
    Service(String),
    /// A check, by ID.
    Check(String),
}

impl Row {
    pub(super) fn id(&self) -> &str {
        match self {
            Self::Node => "",
            Self::Service(id) | Self::Check(id) => id,
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node => f.write_str("the node's addresses and metadata"),
            Self::Service(id) => write!(f, "service {id:?}"),
            Self::Check(id) => write!(f, "check {id:?}"),
        }
    }
}

/// Why a sync request failed. Each cause needs a different remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The token does not exist, or lacks a permission.
    Acl,
    /// The state has reached its quota.
    Quota,
    /// A request rate or concurrency limit was exceeded.
    Limit,
    /// No leader is available to handle requests.
    Unavailable,
    /// The catalog rejects the row itself.
    Rejected,
}

impl Cause {
    /// Every cause.
    pub const ALL: [Self; 5] = [
        Self::Acl,
        Self::Quota,
        Self::Limit,
        Self::Unavailable,
        Self::Rejected,
    ];
}

/// A failed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// Why the request failed.
    pub cause: Cause,
    /// The error message.
    pub text: String,
}

impl From<&Error> for Refusal {
    fn from(error: &Error) -> Self {
        let cause = match error {
            Error::Denied(_) => Cause::Acl,
            Error::QuotaExceeded { .. } => Cause::Quota,
            _ if error.is_rate_limited() => Cause::Limit,
            Error::Busy => Cause::Limit,
            Error::Refused(_) => Cause::Rejected,
            _ => Cause::Unavailable,
        };
        let text = error.to_string();
        Self { cause, text }
    }
}

/// A row that differs in the catalog, and whose last write has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unsynced {
    /// The row.
    pub row: Row,
    /// The name of the service that the row belongs to; empty for the node.
    pub service_name: String,
    /// Whether the catalog may list an instance as healthier than it is.
    pub is_bad_news: bool,
    /// Whether an agent token with `node:write` would be enough to write the row.
    pub needs_agent_token: bool,
    /// Why the write has failed.
    pub refusal: Refusal,
}

/// The failures that keep the catalog from being in sync with this agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SyncReport {
    /// The rows that cannot be written.
    pub rows: Vec<Unsynced>,
    /// Why the agent cannot read all its rows from the catalog, and so cannot find stale rows to remove.
    pub unread: Option<Refusal>,
}

impl SyncReport {
    /// Number of rows that fail with `cause`. A failed read counts as one row.
    pub fn count(&self, cause: Cause) -> usize {
        let refusals = self.rows.iter().map(|row| &row.refusal).chain(&self.unread);
        refusals.filter(|refusal| refusal.cause == cause).count()
    }
}
