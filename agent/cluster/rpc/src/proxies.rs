//! The status of proxies, as agents exchange it and as `/v1/connect/proxy-status` shows it.

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A proxy or gateway, and its xDS stream. Fields that are not known are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ProxyStatus {
    /// The node on which the proxy is registered.
    pub node: String,
    /// The proxy's service ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// `connect-proxy`, or the kind of a gateway.
    pub kind: String,
    /// The service of a sidecar, or the name of a gateway.
    pub service: String,
    /// Whether the proxy has the current configuration.
    pub state: ProxyState,
    /// Why the proxy is in that state, if known.
    pub reason: String,
    /// Node name of the agent that serves the proxy, or that served it last.
    pub agent: String,
    /// When the proxy's stream began, or when its last stream ended.
    pub since: Option<Timestamp>,
    /// The version of Envoy.
    pub envoy_version: String,
    /// The earliest expiry among the proxy's certificates from the mesh CA.
    pub certificate_expires_at: Option<Timestamp>,
    /// The last resource that the proxy has rejected on this stream.
    pub last_rejection: Option<ProxyRejection>,
    /// The resources that the proxy's token cannot read, each with the missing permission.
    pub missing_permissions: Vec<String>,
    /// The accessor ID of the proxy's token, if the token lacks a permission.
    #[serde(rename = "AccessorID")]
    pub accessor_id: Option<Uuid>,
    /// When the proxy's agent reported this status.
    pub reported_at: Option<Timestamp>,
}

/// The state of a proxy's stream, the worst first. Append only: the variant's number is its wire form.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProxyState {
    /// The proxy's token is unknown, or lacks write permission for its service.
    Refused,
    /// The proxy has no stream, although it had one earlier or its health checks pass.
    Disconnected,
    /// The proxy has rejected a part of its current configuration.
    Rejecting,
    /// The proxy has not acknowledged its current configuration, or its agent cannot read that configuration.
    Behind,
    /// The proxy has had no stream since its agent started.
    NeverConnected,
    /// The proxy's agent has not reported its status.
    #[default]
    Unknown,
    /// The proxy has acknowledged its current configuration.
    InSync,
}

/// A resource that Envoy has rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ProxyRejection {
    /// When Envoy rejected the resource.
    pub at: Timestamp,
    /// Type and name of the resource.
    pub resource: String,
    /// Envoy's explanation.
    pub message: String,
}

/// The proxies that a token may read, by node and ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyList {
    /// The proxies.
    pub proxies: Vec<ProxyStatus>,
    /// Whether ACLs filtered proxies out of the list.
    pub is_filtered: bool,
}

impl ProxyState {
    /// Whether the proxy has a stream.
    pub fn is_connected(self) -> bool {
        matches!(self, Self::Rejecting | Self::Behind | Self::InSync)
    }
}

impl fmt::Display for ProxyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Refused => "refused",
            Self::Disconnected => "disconnected",
            Self::Rejecting => "rejecting",
            Self::Behind => "behind",
            Self::NeverConnected => "never connected",
            Self::Unknown => "unknown",
            Self::InSync => "in sync",
        })
    }
}

impl ProxyStatus {
    /// Whether the proxy had a stream that has ended. A proxy that never had a stream may not use xDS at all, like HAProxy.
    pub fn has_lost_stream(&self) -> bool {
        self.state == ProxyState::Disconnected && self.since.is_some()
    }

    /// Whether the proxy's token is refused, or cannot read a resource that the proxy needs.
    pub fn lacks_permission(&self) -> bool {
        self.state == ProxyState::Refused || !self.missing_permissions.is_empty()
    }
}
