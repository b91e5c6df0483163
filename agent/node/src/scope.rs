//! The scope of a request: its target datacenter, its token, and the rate limits that apply to it.

use std::sync::Arc;

use super::Node;
use crate::prepared::AgentGrant;
use agent_config::Config;
use agent_state::ANONYMOUS_SECRET;

/// The settings that all requests of a [`Node`] handle share.
#[derive(Clone)]
pub(crate) struct Scope {
    /// The target datacenter; `None` for the agent's own.
    pub(crate) remote_datacenter: Option<Arc<str>>,
    pub(crate) caller: Caller,
    pub(crate) limited_by: LimitedBy,
    /// Whether the results stay in the agent cache. A list is then watched from its first read on, so that the entries of tokens
    /// with the same permissions share their rows.
    pub(crate) is_cached: bool,
}

/// The identity whose permissions apply to a handle's requests.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Caller {
    /// The agent itself: the local server allows everything. Other servers treat its requests as anonymous.
    Agent,
    /// The token with this secret id; empty for the anonymous token.
    Token(Arc<str>),
}

/// Which rate limits apply to the requests of a handle.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LimitedBy {
    Nobody,
    /// Only the limits of the servers that receive the requests.
    Servers,
    /// The limits of the servers and of this agent.
    All,
}

impl Caller {
    /// The secret ID of the token, or that of the anonymous token.
    pub(crate) fn secret(&self) -> &str {
        match self {
            Self::Token(secret) if !secret.is_empty() => secret,
            _ => ANONYMOUS_SECRET,
        }
    }
}

impl Scope {
    /// The scope of a caller in this agent's datacenter.
    pub(crate) fn of(caller: Caller) -> Self {
        Self {
            remote_datacenter: None,
            caller,
            limited_by: LimitedBy::All,
            is_cached: false,
        }
    }

    pub(crate) fn with_caller(&self, caller: Caller) -> Self {
        Self {
            caller,
            ..self.clone()
        }
    }

    /// The scope with this token. An empty secret selects the anonymous token.
    pub(crate) fn with_secret(&self, secret: &str) -> Self {
        self.with_caller(Caller::Token(secret.into()))
    }

    pub(crate) fn for_datacenter(&self, datacenter: &str, config: &Config) -> Self {
        Self {
            remote_datacenter: (datacenter != config.datacenter).then(|| datacenter.into()),
            ..self.clone()
        }
    }

    /// See [`Node::without_rate_limits`].
    pub(crate) fn without_rate_limits(mut self) -> Self {
        self.limited_by = self.limited_by.min(LimitedBy::Servers);
        self
    }
}

impl Node {
    /// A handle whose requests go to a datacenter.
    #[must_use]
    pub fn for_datacenter(&self, datacenter: &str) -> Self {
        self.with_scope(self.scope.for_datacenter(datacenter, self.config()))
    }

    /// A handle with the permissions of a token. An empty secret selects the agent's default token.
    #[must_use]
    pub fn with_token(&self, secret: &str) -> Self {
        self.with_caller(self.inner.tokens.or_default(secret))
    }

    /// A handle with the token for DNS.
    #[must_use]
    pub fn with_dns_token(&self) -> Self {
        self.with_caller(self.inner.tokens.dns())
    }

    /// A handle with the agent's own permissions: the local server allows everything, other servers treat it as
    /// anonymous.
    #[must_use]
    pub fn as_agent(&self, _: AgentGrant) -> Self {
        self.with_caller(Caller::Agent)
    }

    /// A handle for token lookups by the audit log, which must not count against the rate limits.
    #[must_use]
    pub fn for_audit(&self, secret: &str) -> Self {
        self.with_token(secret).without_rate_limits()
    }

    /// A handle that is exempt from this agent's rate limits, for requests that were counted on arrival or that the
    /// cluster itself makes.
    pub fn without_rate_limits(mut self) -> Self {
        self.scope = self.scope.without_rate_limits();
        self
    }

    /// A handle that is exempt from the rate limits of both this agent and the servers. Use it only for reads whose number the
    /// agent controls, and that deliver health failures and deny intentions. An application that floods the servers with the same
    /// token must not keep a deny intention from reaching a proxy.
    pub fn unlimited(mut self) -> Self {
        self.scope.limited_by = LimitedBy::Nobody;
        self
    }

    /// The secret id of this handle's token, or that of the anonymous token.
    pub fn secret(&self) -> String {
        self.scope.caller.secret().to_owned()
    }

    pub(super) fn with_caller(&self, caller: Caller) -> Self {
        self.with_scope(self.scope.with_caller(caller))
    }

    fn with_scope(&self, scope: Scope) -> Self {
        let inner = self.inner.clone();
        Self { inner, scope }
    }
}
