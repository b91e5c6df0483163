//! The record that a datacenter's operator publishes to the others, stored as a comment in an ACL policy.
//!
//! Write access to a record allows adding a trusted CA. Records are therefore stored in policies, not in KV: writing a policy
//! needs `acl = "write"`, which application tokens do not have. Policies are also replicated to every datacenter. A record
//! contains no secret.

use std::collections::BTreeSet;

use operator_api::agent::api::acl::NewPolicy;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Maximum number of records that are read. Each costs one request, and adds a CA to every TLS handshake.
pub const DATACENTERS_MAX: usize = 64;

/// Prefix of the policies' names. The datacenter follows.
const PREFIX: &str = "consul-operator-federation-";

/// Start of the line with the record.
const MARKER: &str = "# record: ";

/// The ACL rules that a secondary datacenter needs to replicate ACLs, config entries and the mesh's CA.
const REPLICATION_RULES: &str = r#"acl = "write"
operator = "write"
service_prefix "" { policy = "read" intentions = "read" }
"#;

/// The keys and CAs of one datacenter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Record {
    /// Version of the record. It increases with each change, and is at least the time of the change in seconds since 1970. Lower
    /// versions are ignored, so an old record from a restored snapshot cannot remove a trusted CA.
    pub serial: i64,
    /// The CAs of its servers' certificates, in PEM format.
    pub authorities: String,
    /// SHA-256 of each CA that all its servers trust.
    pub trusts: BTreeSet<String>,
    /// SHA-256 of the gossip key that the datacenter starts agents with. For the primary, the key that it is about to use.
    pub gossip_key: String,
    /// SHA-256 of the next gossip key. The primary proposes it, and a secondary datacenter accepts it by publishing the same
    /// value. Empty if there is none.
    pub next_key: String,
    /// Whether this is a placeholder for a datacenter whose Secret was exported, but that has not joined yet.
    pub is_expected: bool,
}

/// Name of a datacenter's policy. A secondary datacenter's replication token uses the same policy.
pub fn policy_name(datacenter: &str) -> String {
    format!("{PREFIX}{datacenter}")
}

/// The datacenter whose policy has this name. None for any other policy.
pub fn datacenter_of_policy(name: &str) -> Option<&str> {
    name.strip_prefix(PREFIX)
}

impl Record {
    /// The datacenter name and policy ID of each record policy in the response of `/v1/acl/policies`.
    pub fn listed(policies: &Value) -> impl Iterator<Item = (&str, &str)> {
        let policies = policies.as_array().into_iter().flatten();
        policies.filter_map(|policy| {
            Some((
                datacenter_of_policy(policy["Name"].as_str()?)?,
                policy["ID"].as_str()?,
            ))
        })
    }

    /// Parses the record in a policy. None if it is missing or damaged.
    pub fn of_policy(policy: &Value) -> Option<Self> {
        let mut lines = policy["Rules"].as_str()?.lines();
        serde_json::from_str(lines.find_map(|line| line.strip_prefix(MARKER))?).ok()
    }

    /// The policy with this record.
    pub fn policy(&self, datacenter: &str, primary: &str) -> NewPolicy {
        let rules = if datacenter == primary {
            ""
        } else {
            REPLICATION_RULES
        };
        NewPolicy {
            name: policy_name(datacenter),
            description: format!(
                "CAs and key digests of datacenter {datacenter}, maintained by its operator"
            ),
            rules: format!("{rules}{MARKER}{}\n", json!(self)),
            datacenters: None,
        }
    }
}
