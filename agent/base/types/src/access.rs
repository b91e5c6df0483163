//! Who can join a cluster and who can write to it, as an agent's diagnosis reports it. Pure.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The remedies for an agent that is refused because of its public address.
pub const STRANGER_REMEDY: &str = "give all agents a gossip key (encrypt, with encrypt_verify_outgoing) or verified TLS with a certificate each, or list the networks of all agents in serf_lan_allowed_cidrs, and those of other datacenters in serf_wan_allowed_cidrs";

/// The settings of an agent that decide who can join it and who can write.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Access {
    /// The role of the gossip key in the LAN pool.
    pub gossip_key: KeyUse,
    /// Whether a verified certificate admits an agent at a public address.
    pub certificates: bool,
    /// The only networks in which members may be. Empty if `serf_lan_allowed_cidrs` is not set.
    #[serde(rename = "AllowedCIDRs")]
    pub allowed_cidrs: Vec<String>,
    /// The networks that count as private although their addresses are public.
    pub trusted_networks: Vec<String>,
    /// The networks from which servers of other datacenters may join without a gossip key.
    #[serde(rename = "OpenWANCIDRs")]
    pub open_wan_cidrs: Vec<String>,
    /// The default policy of ACLs.
    #[serde(rename = "ACLs")]
    pub acls: Acls,
}

/// The role of the gossip key in a pool.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeyUse {
    /// The pool has no key.
    #[default]
    None,
    /// Unencrypted messages are accepted too, because `encrypt_verify_incoming` is off.
    Optional,
    /// Only encrypted messages are accepted.
    Required,
}

/// What ACLs do with a request that no rule covers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Acls {
    /// ACLs are not enabled.
    #[default]
    Disabled,
    /// The request is allowed.
    Allow,
    /// The request is denied.
    Deny,
}

impl Access {
    fn joiners(&self) -> String {
        let listed = self.allowed_cidrs.join(", ");
        let secrets = match (self.gossip_key, self.certificates) {
            (KeyUse::Required, _) if listed.is_empty() => {
                return "agents with the gossip key".to_owned();
            }
            (KeyUse::Required, _) => return format!("agents with the gossip key in {listed}"),
            _ if !listed.is_empty() => return format!("any agent in {listed}"),
            (KeyUse::Optional, true) => ", or with the gossip key or a certificate",
            (KeyUse::Optional, false) => ", or with the gossip key",
            (KeyUse::None, true) => ", or with a certificate",
            (KeyUse::None, false) => "",
        };
        let mut networks = vec!["a private network"];
        networks.extend(self.trusted_networks.iter().map(String::as_str));
        format!("any agent in {}{secrets}", networks.join(" or "))
    }
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let writers = match self.acls {
            Acls::Disabled => "anyone who reaches an agent (no ACLs)",
            Acls::Allow => "anyone who reaches an agent (ACLs allow by default)",
            Acls::Deny => "only as ACLs allow",
        };
        write!(f, "join: {}", self.joiners())?;
        if !self.open_wan_cidrs.is_empty() {
            write!(
                f,
                ", and any datacenter in {}",
                self.open_wan_cidrs.join(", ")
            )?;
        }
        write!(f, "; write: {writers}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_line_says_who_can_join_and_who_can_write() {
        for (json, line) in [
            (
                "{}",
                "join: any agent in a private network; write: anyone who reaches an agent (no ACLs)",
            ),
            (
                r#"{"GossipKey": "required", "Certificates": true, "ACLs": "deny"}"#,
                "join: agents with the gossip key; write: only as ACLs allow",
            ),
            (
                r#"{"GossipKey": "optional", "TrustedNetworks": ["11.0.0.0/14"], "ACLs": "deny"}"#,
                "join: any agent in a private network or 11.0.0.0/14, or with the gossip key; write: only as ACLs allow",
            ),
            (
                r#"{"Certificates": true, "AllowedCIDRs": ["0.0.0.0/0"], "ACLs": "allow"}"#,
                "join: any agent in 0.0.0.0/0; write: anyone who reaches an agent (ACLs allow by default)",
            ),
            (
                r#"{"OpenWANCIDRs": ["0.0.0.0/0"], "ACLs": "deny"}"#,
                "join: any agent in a private network, and any datacenter in 0.0.0.0/0; write: only as ACLs allow",
            ),
        ] {
            let access: Access = serde_json::from_str(json).expect("valid");
            assert_eq!(access.to_string(), line);
        }
    }
}
