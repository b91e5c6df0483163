//! Errors of requests between agents.
//!
//! The wire format has no variant for some causes, so those causes are sent as text only. This file parses that text, so its
//! string constants are part of the protocol.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use agent_acl::Denied;
use agent_env::{Shortage, ShortageError};

const QUOTA_EXCEEDED: &str = "state quota exceeded: ";
const ACL_DISABLED: &str =
    "ACLs are disabled on this server, but enabled on the agent that asked it to resolve a token";
const PERMISSION_DENIED: &str = "Permission denied";
const UNKNOWN_TOKEN: &str = "ACL not found";
const UNKNOWN_AUTH_METHOD: &str = "ACL not found: auth method ";
const BEARER_REJECTED: &str = " rejected the bearer token: ";

/// The causes of [`Error::CaUnavailable`].
static CA_UNAVAILABLE: [agent_ca::Error; 4] = [
    agent_ca::Error::Disabled,
    agent_ca::Error::Uninitialized,
    agent_ca::Error::Expired,
    agent_ca::Error::RateLimited,
];

/// Why a request to the cluster failed. Append only: the variant's number is its wire form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum Error {
    /// There was no leader for as long as the request could wait. A write was not proposed.
    #[error("No cluster leader")]
    NoLeader,
    /// Gossip knows no server.
    #[error("No known Consul servers")]
    NoServers,
    /// The request was sent, and may have been executed. The cause is not part of the wire form.
    #[error("rpc error making call: {0}; the outcome of the request is unknown")]
    Unknown(#[serde(skip)] UnknownCause),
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
    /// The leader's log cannot grow, with the text of a [`ShortageError`]. Nothing was proposed.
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
    Denied(Denial),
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
    /// The ID of a write is no longer valid. This copy was not applied, and the origin may start over with a new ID.
    #[error("the write was not applied in time, try again")]
    ExpiredWrite,
    /// The origin must send this write to the primary datacenter, which has the given name. Nothing was done.
    #[error("this write belongs to the primary datacenter {0:?}")]
    BelongsToPrimary(String),
    // The variants below are sent as `Refused`. Add variants with their own wire form above them.
    /// The write was refused because the state has reached its quota.
    #[error("{}{}", QUOTA_EXCEEDED, .detail)]
    #[serde(skip)]
    QuotaExceeded {
        /// The sizes and the remedy.
        detail: String,
    },
    /// A server without ACLs was asked to resolve a token.
    #[error("{}", ACL_DISABLED)]
    #[serde(skip)]
    AclDisabled,
    /// The CA currently cannot sign any certificate.
    #[error("{0}")]
    #[serde(skip)]
    CaUnavailable(&'static agent_ca::Error),
}

/// Why the outcome of a request is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, thiserror::Error)]
pub enum UnknownCause {
    /// No response arrived before the deadline.
    #[error("timed out")]
    Timeout,
    /// The connection broke before the response arrived.
    #[error("the connection to the server was lost")]
    ConnectionLost,
    /// The leader was deposed, or the server that forwarded the request lost the leader. Servers report only this cause.
    #[default]
    #[error("the leader was lost before it confirmed the request")]
    LeaderLost,
    /// A write got no result, and no leader could be asked for it before the deadline.
    #[error("the write was sent, but no leader could be reached afterwards")]
    NoLeader,
    /// A write got no result, and the leader could not look it up before the deadline.
    #[error("the write was sent, but afterwards the leader was overloaded or had a full disk")]
    LeaderUnable,
    /// A write got no result, and the servers no longer know it.
    #[error("the servers no longer remember the write")]
    Forgotten,
    /// The response cannot be decoded, or belongs to another kind of request.
    #[error("the server sent an unexpected response")]
    UnexpectedResponse,
}

/// The message of [`Error::Denied`], and its cause.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("{text}")]
#[serde(from = "String", into = "String")]
pub struct Denial {
    kind: DenialKind,
    text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DenialKind {
    UnknownToken,
    UnknownAuthMethod,
    BearerRejected,
    Other,
}

impl Serialize for Error {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::QuotaExceeded { .. } | Self::AclDisabled | Self::CaUnavailable(_) => {
                Self::serialize(&Self::Refused(self.to_string()), serializer)
            }
            _ => Self::serialize(self, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Error {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match Self::deserialize(deserializer)? {
            Self::Refused(text) => match text.strip_prefix(QUOTA_EXCEEDED) {
                Some(detail) => Self::quota_exceeded(detail),
                None if text == ACL_DISABLED => Self::AclDisabled,
                None => CA_UNAVAILABLE
                    .iter()
                    .find(|cause| cause.to_string() == text)
                    .map_or(Self::Refused(text), Self::CaUnavailable),
            },
            other => other,
        })
    }
}

impl From<String> for Denial {
    fn from(text: String) -> Self {
        let kind = if text.starts_with(UNKNOWN_AUTH_METHOD) {
            DenialKind::UnknownAuthMethod
        } else if text.contains(BEARER_REJECTED) {
            DenialKind::BearerRejected
        } else if !text.starts_with(PERMISSION_DENIED) && text.contains(UNKNOWN_TOKEN) {
            DenialKind::UnknownToken
        } else {
            DenialKind::Other
        };
        Self { kind, text }
    }
}

impl From<&str> for Denial {
    fn from(text: &str) -> Self {
        Self::from(text.to_owned())
    }
}

impl From<Denial> for String {
    fn from(denial: Denial) -> Self {
        denial.text
    }
}

impl Error {
    /// The error of a request that got no response before its deadline.
    pub const TIMEOUT: Self = Self::Unknown(UnknownCause::Timeout);

    /// The error of a request that got the response to another kind of request.
    pub const UNEXPECTED_RESPONSE: Self = Self::Unknown(UnknownCause::UnexpectedResponse);

    /// The error of a login with an auth method that does not exist.
    pub fn unknown_auth_method(name: &str) -> Self {
        Self::Denied(format!("{UNKNOWN_AUTH_METHOD}{name:?} not found").into())
    }

    /// Whether the auth method of a login does not exist.
    pub fn is_unknown_auth_method(&self) -> bool {
        matches!(self, Self::Denied(why) if why.kind == DenialKind::UnknownAuthMethod)
    }

    /// The error of a login whose bearer token the auth method rejected.
    pub fn bearer_rejected(method: &str, why: &str) -> Self {
        Self::Denied(
            format!("{PERMISSION_DENIED}: auth method {method:?}{BEARER_REJECTED}{why}").into(),
        )
    }

    /// Whether the auth method rejected the bearer token of a login.
    pub fn is_bearer_rejected(&self) -> bool {
        matches!(self, Self::Denied(why) if why.kind == DenialKind::BearerRejected)
    }

    /// The error of a write that is refused because the state has reached its quota.
    pub fn quota_exceeded(detail: &str) -> Self {
        let detail = detail.to_owned();
        Self::QuotaExceeded { detail }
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
        matches!(self, Self::Denied(why) if why.kind == DenialKind::UnknownToken)
    }
}

fn no_room(reason: &str) -> String {
    let ShortageError { shortage, detail } = ShortageError::from_wire(reason);
    match shortage {
        Shortage::DiskSpace => format!("no room on the leader's disk: {detail}"),
        _ => format!("the leader is {shortage}: {detail}"),
    }
}

impl From<agent_raft::Error> for Error {
    fn from(error: agent_raft::Error) -> Self {
        match error {
            agent_raft::Error::NotLeader => Error::NoLeader,
            agent_raft::Error::Unknown => Error::Unknown(UnknownCause::LeaderLost),
            agent_raft::Error::Refused(why) => Error::Refused(why),
            agent_raft::Error::NoRoom(why) => Error::NoRoom(why),
            agent_raft::Error::Stopped(_) => Error::ShuttingDown,
        }
    }
}

impl From<Denied> for Error {
    fn from(Denied(why): Denied) -> Self {
        Error::Denied(why.into())
    }
}

impl From<agent_ca::Error> for Error {
    fn from(error: agent_ca::Error) -> Self {
        CA_UNAVAILABLE
            .iter()
            .find(|cause| **cause == error)
            .map_or_else(|| Self::Refused(error.to_string()), Self::CaUnavailable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_of_an_unknown_outcome_is_not_sent() {
        assert_eq!(postcard::to_vec(&Error::TIMEOUT).unwrap(), [2]);
        let received: Error = postcard::from_bytes(&[2]).unwrap();
        assert_eq!(received, Error::Unknown(UnknownCause::LeaderLost));
    }

    #[test]
    fn error_texts_are_decoded_to_typed_errors() {
        let refused = 6;
        let denied = 12;
        let decode = |variant: u8, text: &str| {
            let bytes = postcard::to_vec(&(variant, text)).unwrap();
            let error: Error = postcard::from_bytes(&bytes).unwrap();
            assert_eq!(postcard::to_vec(&error).unwrap(), bytes);
            assert_eq!(error.to_string(), text);
            error
        };
        assert_eq!(
            decode(refused, "state quota exceeded: x"),
            Error::quota_exceeded("x")
        );
        assert!(matches!(
            decode(refused, "Rate limit reached, try again later"),
            Error::CaUnavailable(agent_ca::Error::RateLimited)
        ));
        for cause in &CA_UNAVAILABLE {
            assert_eq!(
                decode(refused, &cause.to_string()),
                Error::from(cause.clone())
            );
        }
        assert_eq!(decode(refused, ACL_DISABLED), Error::AclDisabled);
        assert_eq!(decode(refused, "x"), Error::Refused("x".to_owned()));
        assert!(decode(denied, "token does not exist: ACL not found").is_unknown_token());
        assert!(!decode(denied, "Permission denied: key 'ACL not found'").is_unknown_token());
        assert!(decode(denied, "ACL not found: auth method x not found").is_unknown_auth_method());
        let rejected = "Permission denied: auth method x rejected the bearer token: y";
        assert!(decode(denied, rejected).is_bearer_rejected());
    }
}
