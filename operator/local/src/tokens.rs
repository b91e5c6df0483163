//! Tokens for agents that deny requests without one.

use agent_client::Client;
use agent_types::Secret;

use operator_api::crd::ConsulClusterSpec;
use operator_plan::security::AgentAcl;

/// The tokens in `spec.config` that the operator uses to query the agents. Empty if the agents allow anonymous requests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tokens {
    /// For requests that the servers answer.
    management: Option<Secret>,
    /// For requests that an agent answers itself, even without a leader.
    recovery: Option<Secret>,
}

/// Why the agents would deny the operator's requests.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The configuration lacks these tokens.
    #[error(
        "spec.config.acl: default_policy is \"deny\", but {} {} missing; set each to a new UUID, which `operator local` needs to query the agents",
        .0.join(" and "),
        if .0.len() == 1 { "is" } else { "are" }
    )]
    Read(Vec<String>),
    /// The running agents do not know the new tokens.
    #[error(
        "spec.config.acl: the running agents do not have tokens.initial_management and tokens.agent_recovery yet; set them with default_policy: allow first, or run `operator local down` first"
    )]
    Change,
}

impl Tokens {
    /// Reads the tokens from the agents' configuration.
    ///
    /// # Errors
    /// A required token is missing.
    pub fn read(spec: &ConsulClusterSpec) -> Result<Self, Error> {
        Tokens::of(AgentAcl::of(spec))
    }

    fn of(acl: AgentAcl) -> Result<Self, Error> {
        if !acl.denies() {
            return Ok(Tokens::default());
        }
        let tokens = [
            ("initial_management", &acl.management),
            ("agent_recovery", &acl.recovery),
        ];
        let missing: Vec<_> = tokens
            .into_iter()
            .filter(|(_, token)| token.is_none())
            .map(|(name, _)| format!("tokens.{name}"))
            .collect();
        if !missing.is_empty() {
            return Err(Error::Read(missing));
        }
        Ok(Tokens {
            management: acl.management,
            recovery: acl.recovery,
        })
    }

    /// Checks a spec change for running agents. Agents are replaced one by one, so all of them must already accept the tokens
    /// before the first one denies anonymous requests.
    ///
    /// # Errors
    /// The running agents do not have the new tokens yet.
    pub fn check_change(before: &ConsulClusterSpec, now: &ConsulClusterSpec) -> Result<(), Error> {
        let before = AgentAcl::of(before);
        let now = AgentAcl::of(now);
        if !before.enabled || !now.denies() {
            return Ok(());
        }
        // Compute the tokens that the running agents would accept if they already denied anonymous requests.
        let known = AgentAcl {
            is_closed: true,
            has_default_token: false,
            ..before
        };
        if Tokens::of(known) == Tokens::of(now) {
            Ok(())
        } else {
            Err(Error::Change)
        }
    }

    /// The client with the token for requests that the servers answer.
    ///
    /// # Errors
    /// The token cannot be sent.
    pub fn for_servers(&self, client: &Client) -> Result<Client, agent_client::Error> {
        with(client, self.management.as_ref())
    }

    /// The client with the token for requests that the agent answers itself.
    ///
    /// # Errors
    /// The token cannot be sent.
    pub fn for_agent(&self, client: &Client) -> Result<Client, agent_client::Error> {
        with(client, self.recovery.as_ref())
    }
}

fn with(client: &Client, token: Option<&Secret>) -> Result<Client, agent_client::Error> {
    match token {
        Some(Secret(token)) => client.with_token(token),
        None => Ok(client.clone()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(config: Value) -> ConsulClusterSpec {
        serde_json::from_value(json!({ "config": config })).unwrap()
    }

    #[test]
    fn default_deny_requires_tokens_and_the_error_says_which_are_missing() {
        let read = |tokens: Value| {
            let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
            Tokens::read(&spec(json!({ "acl": acl })))
        };
        let missing = read(json!({"master": "a", "agent_recovery": ""}))
            .unwrap_err()
            .to_string();
        assert!(
            missing.contains(", but tokens.agent_recovery is missing"),
            "{missing}"
        );
        let tokens = read(json!({"master": "a", "agent_recovery": "b"})).unwrap();
        assert_eq!(tokens.management, Some(Secret("a".to_owned())));
        assert_eq!(tokens.recovery, Some(Secret("b".to_owned())));
        let open = json!({"enabled": true, "tokens": {"agent_recovery": "b"}});
        for config in [json!({}), json!({ "acl": open })] {
            assert_eq!(Tokens::read(&spec(config)), Ok(Tokens::default()));
        }
    }

    #[test]
    fn default_deny_is_refused_if_running_agents_lack_the_operators_tokens() {
        let acl = |policy: &str, token: &str| {
            let tokens = json!({"initial_management": token, "agent_recovery": token});
            let acl = json!({"enabled": true, "default_policy": policy, "tokens": tokens});
            spec(json!({ "acl": acl }))
        };
        let changes = [
            (spec(json!({})), acl("deny", "a"), true),
            (acl("allow", "a"), acl("deny", "a"), true),
            (acl("allow", ""), acl("deny", "a"), false),
            (acl("deny", "b"), acl("deny", "a"), false),
            (acl("deny", "b"), acl("allow", "a"), true),
        ];
        for (before, now, allowed) in changes {
            let checked = Tokens::check_change(&before, &now);
            assert_eq!(checked.is_ok(), allowed, "{before:?} {now:?}");
        }
    }
}
