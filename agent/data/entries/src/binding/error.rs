//! Why a route is not accepted or not bound. The texts are the messages in the route's status.

use crate::chain;
use crate::envoy_syntax::HeaderError;

/// Why a route is bound to no listener of a gateway.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum BindError {
    #[error("route has not been accepted: {0}")]
    NotAccepted(Refusal),
    #[error("gateway has no {protocol} listener")]
    NoListener { protocol: &'static str },
    #[error("gateway has no {protocol} listener with the name {name:?}")]
    NoListenerWithName {
        protocol: &'static str,
        name: String,
    },
    #[error("listener {name:?} {error}")]
    Listener { name: String, error: ListenerError },
}

/// Why a listener does not accept a route. Each message is printed after the name of the listener.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ListenerError {
    #[error("has the same port as {owner:?}")]
    PortConflict { owner: String },
    #[error("lacks the certificate {name:?}")]
    MissingCertificate { name: String },
    #[error("already has the route {route:?}")]
    RouteConflict { route: String },
    #[error("accepts none of the route's Hostnames")]
    NoCommonHostname,
}

/// Why a route is not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Refusal {
    #[error("route must target at least one upstream service")]
    NoServices,
    #[error("Hostnames: {name:?} must be a host name, with `*` only as its first label")]
    InvalidHostname { name: String },
    #[error("Rules[{index}]: {error}")]
    InvalidRule { index: usize, error: RuleError },
    #[error(
        "service {service:?} is in another namespace or partition: remove Namespace and Partition"
    )]
    ForeignService { service: String },
    #[error(
        "service {service:?} has the protocol {protocol:?}: set Protocol = {wanted:?} in its service-defaults"
    )]
    WrongProtocol {
        service: String,
        protocol: String,
        wanted: &'static str,
    },
    #[error(transparent)]
    Chain(#[from] chain::Error),
}

/// Why Envoy would reject a rule of a route.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum RuleError {
    #[error("{field}.Match must be one of {}, not {given:?}", .known.join(" "))]
    UnknownMatch {
        field: &'static str,
        known: &'static [&'static str],
        given: String,
    },
    #[error("{field}.Value is required")]
    ValueRequired { field: &'static str },
    #[error("{field}.Value is no regular expression: {reason}")]
    InvalidRegex {
        field: &'static str,
        reason: &'static str,
    },
    #[error("Path.Value must start with `/`")]
    RelativePath,
    #[error("Query.Name must have 1 to 1024 bytes")]
    QueryNameLength,
    #[error("URLRewrite.Path must have no control characters")]
    ControlCharacterInRewrite,
    #[error(transparent)]
    Header(#[from] HeaderError),
}

impl Refusal {
    /// The `Reason` of the route's `Accepted` condition.
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Self::NoServices => "NoUpstreamServicesTargeted",
            Self::InvalidHostname { .. } | Self::InvalidRule { .. } => "UnsupportedValue",
            Self::ForeignService { .. } | Self::WrongProtocol { .. } | Self::Chain(_) => {
                "InvalidDiscoveryChain"
            }
        }
    }
}
