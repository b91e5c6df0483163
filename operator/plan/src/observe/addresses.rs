//! The observed state of the servers' advertised addresses.

use serde::{Deserialize, Serialize};

/// Differences between the servers' advertised and desired addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Addresses {
    /// Why a server has no external address yet. No server can start with the new spec until the address is assigned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<String>,
    /// Why a server that is being added has no external address yet. This does not block the other servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_for_new: Option<String>,
    /// Node names of the servers that still advertise the address from an earlier version of the spec.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outdated: Vec<String>,
    /// Node names of the servers that are no longer reachable at their advertised address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<String>,
}

impl Addresses {
    /// Whether all servers advertise their desired addresses.
    pub fn are_current(&self) -> bool {
        *self == Addresses::default()
    }
}
