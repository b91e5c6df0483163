//! The ACL settings that the spec's agent configuration sets directly, without `spec.acl`. Pure.

use agent_types::Secret;
use serde_json::Value;

use crate::agent_config::{configurations, field};
use operator_api::crd::ConsulClusterSpec;

/// The ACL settings that the operator needs to know to query the agents.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AgentAcl {
    /// Whether agents have ACLs.
    pub enabled: bool,
    /// Whether the default policy is `deny`.
    pub is_closed: bool,
    /// Whether agents have a default token, for requests that carry none.
    pub has_default_token: bool,
    /// Token for requests that the servers answer.
    pub management: Option<Secret>,
    /// Token for requests that an agent answers itself.
    pub recovery: Option<Secret>,
    /// Token with which a secondary datacenter replicates ACLs.
    pub replication: Option<Secret>,
}

impl AgentAcl {
    /// Reads the settings from all configuration in the spec.
    pub fn of(spec: &ConsulClusterSpec) -> Self {
        let mut acl = AgentAcl::default();
        for config in configurations(spec) {
            acl.overlay(&config);
        }
        acl
    }

    /// Whether the agents deny requests without a token.
    pub fn denies(&self) -> bool {
        self.enabled && self.is_closed && !self.has_default_token
    }

    /// Applies a configuration, which has precedence over earlier ones.
    fn overlay(&mut self, config: &Value) {
        let acl = field(config, "acl").unwrap_or(&Value::Null);
        let tokens = field(acl, "tokens").unwrap_or(&Value::Null);
        let enabled = field(acl, "enabled").map(|enabled| *enabled == Value::Bool(true));
        // The deprecated key `acl_datacenter` also enables ACLs.
        let has_legacy = field(config, "acl_datacenter").is_some();
        self.enabled = has_legacy || enabled.unwrap_or(self.enabled);
        let policy = field(acl, "default_policy").or_else(|| field(config, "acl_default_policy"));
        if let Some(policy) = policy {
            self.is_closed = policy.as_str() == Some("deny");
        }
        let token = |names: [&str; 2], legacy| {
            let mut found = names.into_iter().filter_map(|name| field(tokens, name));
            let found = found.next().or_else(|| field(config, legacy))?;
            Some(found.as_str().unwrap_or_default().to_owned())
        };
        let management = token(["initial_management", "master"], "acl_master_token");
        let recovery = token(["agent_recovery", "agent_master"], "acl_agent_master_token");
        let replication = token(["replication", "replication"], "acl_replication_token");
        if let Some(text) = token(["default", "default"], "acl_token") {
            self.has_default_token = !text.is_empty();
        }
        for (own, found) in [
            (&mut self.management, management),
            (&mut self.recovery, recovery),
            (&mut self.replication, replication),
        ] {
            if let Some(text) = found {
                *own = Some(Secret(text)).filter(|secret| !secret.0.is_empty());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn detects_every_way_to_configure_default_deny() {
        let of = |spec: Value| AgentAcl::of(&serde_json::from_value(spec).unwrap());
        let closed =
            "acl { enabled = true default_policy = \"deny\" tokens { agent_recovery = \"r\" } }";
        for spec in [
            json!({"config": {"acl": {"enabled": true, "default_policy": "deny"}}}),
            json!({"config": {"acl_datacenter": "dc1", "ACL_default_policy": "deny"}}),
            json!({"extraArgs": ["-hcl", closed]}),
            json!({"config": {"acl": {"enabled": false}}, "extraArgs": ["-ui", format!("--hcl={closed}")]}),
        ] {
            assert!(of(spec.clone()).denies(), "{spec}");
        }
        let recovery = of(json!({"extraArgs": ["-hcl", closed]})).recovery;
        assert_eq!(recovery, Some(Secret("r".to_owned())));
        for spec in [
            json!({}),
            json!({"config": {"acl_datacenter": "dc1"}}),
            json!({"config": {"acl": {"default_policy": "deny"}}}),
            json!({"config": {"acl": {"enabled": true, "default_policy": "deny", "tokens": {"default": "t"}}}}),
            json!({"config": {"acl_datacenter": null, "acl_default_policy": "deny"}}),
        ] {
            assert!(!of(spec.clone()).denies(), "{spec}");
        }
    }
}
