//! The observed state of the other datacenters.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The federation as the leader sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Federation {
    /// Whether this secondary datacenter has passed all federation checks at least once. Stored outside of the cluster.
    pub verified: bool,
    /// Whether gossip encryption, TLS or ACLs are not enforced.
    pub is_unprotected: bool,
    /// Gossip addresses of the primary's servers, from the exported Secret.
    pub primary_addresses: Vec<String>,
    /// Whether the agents of a secondary datacenter still have the exported certificates, which the
    /// operator cannot renew.
    pub has_exported_certificates: bool,
    /// Whether the primary's Secret was exported again and now contains a gossip key that the agents do not have.
    pub has_other_key: bool,
    /// All datacenters known to the leader or the operator, including the local one. Absent if the leader does not report them.
    pub datacenters: Option<BTreeMap<String, Datacenter>>,
    /// Replication of ACLs from the primary.
    pub replication: Replication,
}

/// One datacenter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Datacenter {
    /// Node names of its servers that are alive in the WAN pool.
    pub servers: Vec<String>,
    /// Why a request to it failed. Absent if it succeeded, or no server is alive.
    pub error: Option<String>,
}

/// State of the ACL replication.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Replication {
    /// The current leader has not completed a replication attempt yet.
    #[default]
    Pending,
    /// The last attempt succeeded.
    Running,
    /// The primary rejected the replication token as unknown, with this error.
    TokenUnknown(String),
    /// The last attempt failed with another error.
    Failed(String),
}

impl Federation {
    /// Whether nothing was observed.
    pub fn is_empty(&self) -> bool {
        *self == Federation::default()
    }

    /// The datacenter with this name, if at least one of its servers is alive.
    pub fn alive(&self, name: &str) -> Option<&Datacenter> {
        let found = self.datacenters.as_ref()?.get(name);
        found.filter(|datacenter| !datacenter.servers.is_empty())
    }
}

impl Datacenter {
    /// The datacenters with live servers in the answer of `/v1/agent/members?wan=1`.
    pub fn all_of(members: &Value) -> BTreeMap<String, Datacenter> {
        let mut all: BTreeMap<String, Datacenter> = BTreeMap::new();
        for member in members.as_array().into_iter().flatten() {
            let names = (member["Tags"]["dc"].as_str(), member["Name"].as_str());
            if let (Some(datacenter), Some(name)) = names
                && member["Status"] == 1
            {
                let node = name.strip_suffix(&format!(".{datacenter}")).unwrap_or(name);
                let servers = &mut all.entry(datacenter.to_owned()).or_default().servers;
                servers.push(node.to_owned());
            }
        }
        all
    }
}

impl Replication {
    /// The state in the answer of `/v1/acl/replication`.
    pub fn of(status: &Value) -> Self {
        let time = |field: &str| {
            let time: k8s_openapi::jiff::Timestamp = status[field].as_str()?.parse().ok()?;
            // Consul reports the zero time for an event that has never happened.
            (time.as_second() > 0).then_some(time)
        };
        let message = status["LastErrorMessage"].as_str().unwrap_or_default();
        match (time("LastSuccess"), time("LastError")) {
            (None, None) => Replication::Pending,
            (success, error) if success >= error => Replication::Running,
            // The API reports the cause only as text.
            _ if message.contains("ACL not found") => Replication::TokenUnknown(message.to_owned()),
            _ => Replication::Failed(message.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn replication_counts_as_failed_if_its_last_error_is_newer_than_its_last_success() {
        let never = "0001-01-01T00:00:00Z";
        let early = "2026-01-01T00:00:00Z";
        let late = "2026-01-01T00:00:00.5Z";
        let of = |success: &str, error: &str| {
            Replication::of(
                &json!({"LastSuccess": success, "LastError": error, "LastErrorMessage": "no path"}),
            )
        };
        let unknown = json!({"LastError": late, "LastErrorMessage": "ACL not found"});
        assert!(matches!(
            Replication::of(&unknown),
            Replication::TokenUnknown(_)
        ));
        assert_eq!(of(never, never), Replication::Pending);
        assert_eq!(of(late, early), Replication::Running);
        assert_eq!(of(early, late), Replication::Failed("no path".to_owned()));
        assert_eq!(of(never, early), Replication::Failed("no path".to_owned()));
    }
}
