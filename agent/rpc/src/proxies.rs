//! The status of proxies, as agents exchange it and as `/v1/connect/proxy-status` shows it.

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A proxy or gateway, and its xDS stream. What is not known is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ProxyStatus {
    /// The node on which it is registered.
    pub node: String,
    /// Its service ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// `connect-proxy`, or the kind of a gateway.
    pub kind: String,
    /// The service of a sidecar, or the name of a gateway.
    pub service: String,
    /// Whether it has the current configuration.
    pub state: ProxyState,
    /// Why it is in that state, if more is known.
    pub reason: String,
    /// The node name of the agent that serves it, or did so last.
    pub agent: String,
    /// When its stream began, or when the last one ended.
    pub since: Option<Timestamp>,
    /// The version of Envoy.
    pub envoy_version: String,
    /// The end of the first of its certificates from the mesh's CA.
    pub certificate_expires_at: Option<Timestamp>,
    /// The last resource that it has rejected on this stream.
    pub last_rejection: Option<ProxyRejection>,
    /// What its token cannot read, each with the permission.
    pub missing_permissions: Vec<String>,
    /// The accessor ID of its token, if it lacks a permission.
    #[serde(rename = "AccessorID")]
    pub accessor_id: Option<Uuid>,
    /// When its agent has reported this.
    pub reported_at: Option<Timestamp>,
}

/// The state of a proxy's stream, the worst first. Append only: the variant's number is its wire form.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProxyState {
    /// Its token is unknown, or may not write its service.
    Refused,
    /// It has no stream, although it had one, or its checks pass.
    Disconnected,
    /// It has rejected a part of its current configuration.
    Rejecting,
    /// It has not acknowledged its current configuration, or its agent cannot read that.
    Behind,
    /// It has had no stream since its agent started.
    NeverConnected,
    /// The agent that would know has not reported.
    #[default]
    Unknown,
    /// It has acknowledged its current configuration.
    InSync,
}

/// A resource that Envoy has rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ProxyRejection {
    /// When.
    pub at: Timestamp,
    /// Its type and name.
    pub resource: String,
    /// Envoy's explanation.
    pub message: String,
}

/// The proxies that a token may read, by node and ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyList {
    /// The proxies.
    pub proxies: Vec<ProxyStatus>,
    /// Whether ACLs have removed others.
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
    /// Whether its stream has ended. One that never had a stream may not use xDS at all, like HAProxy.
    pub fn has_lost_stream(&self) -> bool {
        self.state == ProxyState::Disconnected && self.since.is_some()
    }

    /// Whether its token is refused, or cannot read something that it needs.
    pub fn lacks_permission(&self) -> bool {
        self.state == ProxyState::Refused || !self.missing_permissions.is_empty()
    }
}
