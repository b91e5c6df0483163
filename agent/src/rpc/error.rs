//! Errors of requests between agents.

use serde::{Deserialize, Serialize};

use agent_env::{Shortage, ShortageError};

/// How the reason of a write that the quota refuses begins. Agents of 0.4.0 know no variant for it.
const QUOTA_EXCEEDED: &str = "state quota exceeded: ";

/// Why a request to the cluster failed. Append only: the variant's number is its wire form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Error {
    /// There was no leader for as long as the request could wait. A write was not proposed.
    #[error("No cluster leader")]
    NoLeader,
    /// Gossip knows no server.
    #[error("No known Consul servers")]
    NoServers,
    /// The request was sent, but no answer came in time: its outcome is unknown.
    #[error("rpc error making call: timed out; the outcome of the request is unknown")]
    Unknown,
    /// No member has this name.
    #[error("agent: No node found with name '{0}'")]
    NoSuchMember(String),
    /// The Raft configuration has no such server.
    #[error("address \"{0}\" was not found in the Raft configuration")]
    NoSuchPeer(String),
    /// There is no other voter to transfer leadership to.
    #[error("cannot find peer")]
    NoTransferTarget,
    /// The request was refused, with the reason.
    #[error("{0}")]
    Refused(String),
    /// The server is shutting down, or stopped after a storage error.
    #[error("agent is shutting down")]
    ShuttingDown,
    /// The leader's log cannot grow, with a [`Shortage::reason`]. Nothing was proposed.
    #[error("{}", no_room(.0))]
    NoRoom(String),
    /// This node or the leader has reached its limit of concurrent requests. Nothing was done.
    #[error("too many concurrent requests, try again later")]
    Busy,
    /// No server of that datacenter is known.
    #[error("No path to datacenter")]
    NoPath,
    /// The datacenter is known, but none of its servers could be reached. Nothing was done.
    #[error("Remote DC has no server currently reachable")]
    Unreachable,
    /// The token lacks the permission, or does not exist. Nothing was done.
    #[error("{0}")]
    Denied(String),
    /// This server's request rate is exceeded (`limits.request_limits`). Nothing was done; another server may accept the
    /// request.
    #[error("rate limit exceeded, try again later or against a different server")]
    RateExceeded,
    /// The leader's request rate is exceeded, for a request that only the leader can answer. Nothing was done.
    #[error(
        "rate limit exceeded for operation that can only be performed by the leader, try again later"
    )]
    LeaderRateExceeded,
    /// This agent's own rate of requests to servers is exceeded (`limits.rpc_rate`). Nothing was done.
    #[error("RPC rate limit exceeded")]
    CallRateExceeded,
}

/// The refusal of a server without ACLs to resolve a token. The wire has only this text.
const ACL_DISABLED: &str =
    "ACLs are disabled on this server, but enabled on the agent that asked it to resolve a token";

/// The texts by which the wire tells refused logins apart. Older agents know no variants for them.
const UNKNOWN_AUTH_METHOD: &str = "ACL not found: auth method ";
const BEARER_REJECTED: &str = " rejected the bearer token: ";

impl Error {
    /// The error of a login with an auth method that does not exist.
    pub(crate) fn unknown_auth_method(name: &str) -> Self {
        Self::Denied(format!("{UNKNOWN_AUTH_METHOD}{name:?} not found"))
    }

    /// Whether the auth method of a login does not exist.
    pub(crate) fn is_unknown_auth_method(&self) -> bool {
        matches!(self, Self::Denied(why) if why.starts_with(UNKNOWN_AUTH_METHOD))
    }

    /// The error of a login whose bearer token proves no identity.
    pub(crate) fn bearer_rejected(method: &str, why: &str) -> Self {
        Self::Denied(format!(
            "Permission denied: auth method {method:?}{BEARER_REJECTED}{why}"
        ))
    }

    /// Whether the bearer token of a login proves no identity.
    pub(crate) fn is_bearer_rejected(&self) -> bool {
        matches!(self, Self::Denied(why) if why.contains(BEARER_REJECTED))
    }

    /// The error of a server without ACLs that is asked to resolve a token.
    pub(crate) fn acl_disabled() -> Self {
        Self::Refused(ACL_DISABLED.to_owned())
    }

    /// The error of a write that the quota of the state refuses.
    pub fn quota_exceeded(detail: &str) -> Self {
        Self::Refused(format!("{QUOTA_EXCEEDED}{detail}"))
    }

    /// Whether the quota of the state has refused the write.
    pub fn is_quota_exceeded(&self) -> bool {
        matches!(self, Self::Refused(why) if why.starts_with(QUOTA_EXCEEDED))
    }

    /// Whether a rate limit has refused the request: that of a token, an address, a server or this agent.
    pub fn is_rate_limited(&self) -> bool {
        matches!(
            self,
            Self::RateExceeded | Self::LeaderRateExceeded | Self::CallRateExceeded
        )
    }

    /// Whether the token does not exist, or has expired.
    pub fn is_unknown_token(&self) -> bool {
        matches!(self, Self::Denied(why) if !why.starts_with("Permission denied") && why.contains("ACL not found"))
    }
}

fn no_room(reason: &str) -> String {
    let ShortageError { shortage, detail } = ShortageError::from_wire(reason);
    match shortage {
        Shortage::DiskSpace => format!("no room on the leader's disk: {detail}"),
        _ => format!("the leader is {shortage}: {detail}"),
    }
}
