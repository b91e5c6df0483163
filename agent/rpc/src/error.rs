//! Errors of requests between agents.
//!
//! Agents of 0.4.0 have no variant for some causes, so those causes are sent as text only. This file parses that text, so its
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
            agent_raft::Error::Unknown => Error::Unknown,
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
    fn error_texts_of_release_0_4_0_are_decoded_to_typed_errors() {
        let refused = 6;
        let denied = 12;
        let decode = |variant: u8, text: &str| {
            let bytes = postcard::to_stdvec(&(variant, text)).unwrap();
            let error: Error = postcard::from_bytes(&bytes).unwrap();
            assert_eq!(postcard::to_stdvec(&error).unwrap(), bytes);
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
