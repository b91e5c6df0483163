//! Block `acl`: access control, and the tokens that this agent uses itself.

use std::time::Duration;

use agent_types::Secret;
use serde::{Deserialize, Serialize};

use super::Error;
use super::build::{SECOND, at_least, invalid};
use super::layer::{AclTokensLayer, Layer};
use agent_acl::DefaultPolicy;

/// How a client agent treats a token while no server can resolve it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DownPolicy {
    /// Allow everything.
    Allow,
    /// Deny everything.
    Deny,
    /// Use the cached rules of the token; deny everything to an unknown token.
    ExtendCache,
    /// Like `ExtendCache`, and requests with a cached token never wait for a refresh.
    AsyncCache,
}

impl DownPolicy {
    /// The name used in configuration files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Deny => "deny",
            Self::ExtendCache => "extend-cache",
            Self::AsyncCache => "async-cache",
        }
    }
}

/// Which ACL objects a datacenter replicates from the primary datacenter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AclReplication {
    /// Nothing is replicated: the datacenter has its own ACLs.
    None,
    /// Policies and roles are replicated, and tokens are resolved in the primary datacenter. As an exception, a datacenter that
    /// already has tokens keeps its own ACLs.
    Policies,
    /// Policies, roles and tokens.
    Tokens,
}

/// Access control.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acl {
    /// Whether requests are authorized by token. Default false.
    pub enabled: bool,
    /// The policy that applies when no rule matches. Keys `default_policy`, `acl_default_policy`. Default allow, as in Consul.
    pub default_policy: DefaultPolicy,
    /// See [`DownPolicy`]. Keys `down_policy`, `acl_down_policy`. Default `extend-cache`.
    pub down_policy: DownPolicy,
    /// How long a client caches a token. Keys `token_ttl`, `acl_ttl`. Default 30s. A token's policies and roles are cached with
    /// it, so the shortest of `token_ttl`, `policy_ttl` and `role_ttl` applies.
    pub token_ttl: Duration,
    /// Whether listing keys requires the permission `list`. Default false.
    pub enable_key_list_policy: bool,
    /// Whether tokens set through the API are saved in the data directory. Default false.
    pub enable_token_persistence: bool,
    /// Whether this datacenter's leader replicates policies, roles and tokens of the primary datacenter. Keys
    /// `enable_token_replication`, `enable_acl_replication`. Default false.
    pub enable_token_replication: bool,
    /// Whether auth methods may fetch keys over plain HTTP from other machines. Default false.
    pub enable_insecure_jwks: bool,
    /// The tokens of this agent. Reloadable.
    pub tokens: Tokens,
}

impl Acl {
    /// Which objects a secondary datacenter with these settings replicates.
    pub(super) fn replication_in_secondary(&self) -> AclReplication {
        let tokens = &self.tokens;
        if self.enable_token_replication {
            AclReplication::Tokens
        } else if tokens.replication.0.is_empty() && !tokens.initial_management.0.is_empty() {
            AclReplication::None
        } else {
            AclReplication::Policies
        }
    }
}

/// Secrets of the tokens that an agent uses; empty for none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tokens {
    /// Secret of the management token that the first leader creates. Keys `initial_management`, `master`.
    pub initial_management: Secret,
    /// Token that always grants access to this agent's own endpoints, even if no server is reachable. Keys `agent_recovery`,
    /// `agent_master`.
    #[serde(alias = "agent_master")]
    pub agent_recovery: Secret,
    /// Token for the agent's own requests. Defaults to the `default` token.
    pub agent: Secret,
    /// Token for requests that carry none.
    pub default: Secret,
    /// Token for replication from the primary datacenter.
    pub replication: Secret,
    /// Token for registering the services and checks from configuration files. Defaults to the `default` token.
    pub config_file_service_registration: Secret,
    /// Token for DNS queries. Defaults to the `default` token.
    pub dns: Secret,
}

impl Tokens {
    /// The token for the agent's own requests.
    pub fn for_agent(&self) -> &str {
        first_non_empty(&self.agent, &self.default)
    }

    /// The token for DNS.
    pub fn for_dns(&self) -> &str {
        first_non_empty(&self.dns, &self.default)
    }

    /// The token for services and checks from configuration files.
    pub fn for_config_files(&self) -> &str {
        first_non_empty(&self.config_file_service_registration, &self.default)
    }

    /// The token for replication from the primary datacenter.
    pub fn for_replication(&self) -> &str {
        first_non_empty(&self.replication, &self.agent)
    }
}

fn first_non_empty<'a>(preferred: &'a Secret, fallback: &'a Secret) -> &'a str {
    if preferred.0.is_empty() {
        &fallback.0
    } else {
        &preferred.0
    }
}

impl Default for Acl {
    fn default() -> Self {
        Self {
            enabled: false,
            default_policy: DefaultPolicy::Allow,
            down_policy: DownPolicy::ExtendCache,
            token_ttl: SECOND * 30,
            enable_key_list_policy: false,
            enable_token_persistence: false,
            enable_token_replication: false,
            enable_insecure_jwks: false,
            tokens: Tokens::default(),
        }
    }
}

/// Validates the ACL settings.
///
/// # Errors
/// An unknown policy, or `default_policy = "deny"` without ACLs.
pub(super) fn check(layer: &Layer, warnings: &mut Vec<String>) -> Result<Acl, Error> {
    let acl = &layer.acl;
    let default_policy = match acl.default_policy.as_deref().unwrap_or("allow") {
        "allow" => DefaultPolicy::Allow,
        "deny" => DefaultPolicy::Deny,
        other => {
            return invalid(format!(
                "acl.default_policy cannot be {other:?}: must be \"allow\" or \"deny\""
            ));
        }
    };
    let down_policy = match acl.down_policy.as_deref().unwrap_or("extend-cache") {
        "allow" => DownPolicy::Allow,
        "deny" => DownPolicy::Deny,
        "extend-cache" => DownPolicy::ExtendCache,
        "async-cache" => DownPolicy::AsyncCache,
        other => {
            return invalid(format!(
                "acl.down_policy cannot be {other:?}: must be \"allow\", \"deny\", \"extend-cache\" or \"async-cache\""
            ));
        }
    };

    let enabled = acl.enabled.unwrap_or(false);
    if !enabled && default_policy == DefaultPolicy::Deny {
        return invalid(
            "acl.default_policy = \"deny\" has no effect without acl.enabled = true: the API would be open to everybody",
        );
    }

    let tokens = tokens(&acl.tokens)?;
    if enabled && !tokens.initial_management.0.is_empty() && !layer.server.unwrap_or(false) {
        warnings.push(
            "acl.tokens.initial_management has no effect on a client: servers create that token"
                .to_owned(),
        );
    }

    let ttl = |key, value, default| at_least(key, value, default, Duration::ZERO);
    let token_ttl = ttl("acl.token_ttl", acl.token_ttl, SECOND * 30)?;
    let policy_ttl = ttl("acl.policy_ttl", acl.policy_ttl, token_ttl)?;
    let role_ttl = ttl("acl.role_ttl", acl.role_ttl, token_ttl)?;
    Ok(Acl {
        enabled,
        default_policy,
        down_policy,
        token_ttl: token_ttl.min(policy_ttl).min(role_ttl),
        enable_key_list_policy: acl.enable_key_list_policy.unwrap_or(false),
        enable_token_persistence: acl.enable_token_persistence.unwrap_or(false),
        enable_token_replication: acl.enable_token_replication.unwrap_or(false),
        enable_insecure_jwks: acl.enable_insecure_jwks.unwrap_or(false),
        tokens,
    })
}

fn tokens(layer: &AclTokensLayer) -> Result<Tokens, Error> {
    let secret = |key: &str, value: &Option<String>| {
        let text = value.clone().unwrap_or_default();
        if text.chars().any(|c| c.is_whitespace() || c.is_control()) {
            return invalid(format!(
                "acl.tokens.{key} contains whitespace or a control character"
            ));
        }
        Ok(Secret(text))
    };
    Ok(Tokens {
        initial_management: secret("initial_management", &layer.initial_management)?,
        agent_recovery: secret("agent_recovery", &layer.agent_recovery)?,
        agent: secret("agent", &layer.agent)?,
        default: secret("default", &layer.default)?,
        replication: secret("replication", &layer.replication)?,
        config_file_service_registration: secret(
            "config_file_service_registration",
            &layer.config_file_service_registration,
        )?,
        dns: secret("dns", &layer.dns)?,
    })
}
