//! The agent's own tokens: changes at run time, and their optional storage in the data directory.

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::{Caller, Error};
use agent_config::{Config, Tokens};
use agent_env::{Disk, Env, text_file, write_atomic};
use agent_local::{CatalogToken, Local};
use agent_types::Secret;

/// Purpose of a token of the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenUse {
    /// The agent's own requests to servers.
    Agent,
    /// Access to this agent's API when no server can resolve tokens.
    AgentRecovery,
    /// Registration of services and checks from configuration files.
    Files,
    /// Requests without a token.
    Default,
    /// DNS queries.
    Dns,
    /// Replication from the primary datacenter.
    Replication,
}

impl TokenUse {
    /// Parses the name in the HTTP path, including Consul's old names.
    pub fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "agent" | "acl_agent_token" => TokenUse::Agent,
            "agent_recovery" | "agent_master" | "acl_agent_master_token" => TokenUse::AgentRecovery,
            "config_file_service_registration" => TokenUse::Files,
            "default" | "acl_token" => TokenUse::Default,
            "dns" => TokenUse::Dns,
            "replication" | "acl_replication_token" => TokenUse::Replication,
            _ => return None,
        })
    }

    /// The name in `acl.tokens` and in the HTTP path.
    fn name(self) -> &'static str {
        match self {
            TokenUse::Agent => "agent",
            TokenUse::AgentRecovery => "agent_recovery",
            TokenUse::Files => "config_file_service_registration",
            TokenUse::Default => "default",
            TokenUse::Dns => "dns",
            TokenUse::Replication => "replication",
        }
    }

    fn secret_mut(self, tokens: &mut Tokens) -> &mut Secret {
        match self {
            TokenUse::Agent => &mut tokens.agent,
            TokenUse::AgentRecovery => &mut tokens.agent_recovery,
            TokenUse::Files => &mut tokens.config_file_service_registration,
            TokenUse::Default => &mut tokens.default,
            TokenUse::Dns => &mut tokens.dns,
            TokenUse::Replication => &mut tokens.replication,
        }
    }
}

const ALL: [TokenUse; 6] = [
    TokenUse::Agent,
    TokenUse::AgentRecovery,
    TokenUse::Files,
    TokenUse::Default,
    TokenUse::Dns,
    TokenUse::Replication,
];

/// The tokens that were set through the API and stored in `file`.
fn read_persisted(disk: &dyn Disk, file: &std::path::Path) -> Tokens {
    if !disk.exists(file) {
        return Tokens::default();
    }
    let read = disk.read(file).map_err(|error| error.to_string());
    let persisted = read.and_then(|bytes| {
        let text = text_file::decode(&bytes).map_err(|error| error.to_string())?;
        serde_json::from_str::<Tokens>(&text).map_err(|error| {
            if error.is_data() {
                // Replace the parser's error, which would quote a secret.
                "a token is not a string".to_owned()
            } else {
                error.to_string()
            }
        })
    });
    persisted.unwrap_or_else(|error| {
        tracing::error!(
            target: "acl",
            "cannot read {}, using the tokens of the configuration instead of those set through the API: {error}",
            file.display()
        );
        Tokens::default()
    })
}

/// The tokens that the agent itself uses.
pub struct AgentTokens {
    env: Env,
    config: Arc<Config>,
    local: Local,
    active: ArcSwap<Tokens>,
    /// The tokens from the most recently loaded configuration. This lock is also held while `active` and the token file are
    /// changed.
    configured: Mutex<Tokens>,
}

impl AgentTokens {
    pub(crate) fn new(env: &Env, config: &Arc<Config>, local: &Local) -> Arc<Self> {
        Arc::new(Self {
            env: env.clone(),
            config: config.clone(),
            local: local.clone(),
            active: ArcSwap::from_pointee(config.acl.tokens.clone()),
            configured: Mutex::default(),
        })
    }

    /// The token with this secret, or the default token if the secret is empty.
    pub(crate) fn or_default(&self, secret: &str) -> Caller {
        Caller::Token(match secret {
            "" => self.active.load().default.0.as_str().into(),
            secret => secret.into(),
        })
    }

    pub(crate) fn agent(&self) -> Caller {
        Caller::Token(self.active.load().for_agent().into())
    }

    pub(crate) fn dns(&self) -> Caller {
        Caller::Token(self.active.load().for_dns().into())
    }

    pub(crate) fn replication(&self) -> Caller {
        Caller::Token(self.active.load().for_replication().into())
    }

    /// The token that syncs a service or check to the catalog.
    pub(crate) fn for_catalog(&self, token: &CatalogToken) -> Caller {
        match token {
            CatalogToken::Agent => self.agent(),
            CatalogToken::Files => {
                let tokens = self.active.load();
                // Falling back to the agent token is not a privilege escalation: anyone who can write the agent's configuration
                // files also controls its token.
                if !self.config.acl.enabled && tokens.config_file_service_registration.0.is_empty()
                {
                    return self.agent();
                }
                Caller::Token(tokens.for_config_files().into())
            }
            CatalogToken::Default => self.or_default(""),
            CatalogToken::Explicit(secret) => self.or_default(&secret.0),
        }
    }

    /// The token to retry with if the token from [`Self::for_catalog`] is denied. If the agent token was tried first, this is the
    /// token for configuration files. Otherwise there is none.
    pub(crate) fn fallback_for_catalog(&self, token: &CatalogToken) -> Option<Caller> {
        let tokens = self.active.load();
        let secret = tokens.for_config_files();
        let is_untried = *token == CatalogToken::Files
            && !secret.is_empty()
            && self.for_catalog(token).secret() != secret;
        is_untried.then(|| Caller::Token(secret.into()))
    }

    pub(super) fn is_recovery(&self, secret: &str) -> bool {
        !secret.is_empty() && secret == self.active.load().agent_recovery.0
    }

    fn tokens_file(&self) -> Option<PathBuf> {
        let config = &self.config;
        let persisted = config.acl.enable_token_persistence;
        persisted.then(|| config.data_dir.join("acl-tokens.json"))
    }

    /// Sets the agent's token for one purpose; an empty secret removes it.
    ///
    /// # Errors
    /// If the token cannot be stored in the data directory. It is in use until the agent restarts.
    pub fn set_token(&self, token_use: TokenUse, secret: &str) -> Result<(), Error> {
        let _guard = self.configured.lock();
        let mut tokens = Tokens::clone(&self.active.load());
        *token_use.secret_mut(&mut tokens) = Secret(secret.to_owned());
        self.active.store(Arc::new(tokens));
        // A token changes no row, so a full sync can only help with what was refused.
        if self.local.has_refusals() {
            self.local.retry_denied();
        }

        let Some(file) = self.tokens_file() else {
            return Ok(());
        };
        // Do not persist configured tokens, or a reload could no longer change them.
        let mut persisted = read_persisted(&*self.env.disk, &file);
        *token_use.secret_mut(&mut persisted) = Secret(secret.to_owned());
        let text = serde_json::to_vec(&persisted).map_err(|e| Error::Refused(e.to_string()))?;
        let written = write_atomic(&*self.env.disk, &file, &text);
        written.map_err(|error| {
            Error::Refused(format!(
                "the token is in use until the agent restarts, but cannot be written to {}: {error}",
                file.display()
            ))
        })
    }

    /// Applies the tokens of a configuration. A token set through the API is kept if it is persisted, or if its configuration key
    /// has not changed.
    pub(crate) fn reload(&self, configured: &Tokens) {
        let mut last = self.configured.lock();
        let mut before = std::mem::replace(&mut *last, configured.clone());
        let mut active = Tokens::clone(&self.active.load());
        let read = |file: PathBuf| read_persisted(&*self.env.disk, &file);
        let mut persisted = self.tokens_file().map(read).unwrap_or_default();
        let mut tokens = configured.clone();

        for each in ALL {
            let [before, active, persisted, token] =
                [&mut before, &mut active, &mut persisted, &mut tokens]
                    .map(|all| each.secret_mut(all));
            let (kept, origin) = if !persisted.0.is_empty() {
                (persisted, "persisted")
            } else if !active.0.is_empty() && before == token {
                (active, "set")
            } else {
                continue;
            };
            if !token.0.is_empty() && token != kept {
                let name = each.name();
                tracing::warn!(
                    target: "acl",
                    "acl.tokens.{name} is not used, because another token was {origin} through the API. To use it, run 'agent acl set-agent-token {name} \"\"', and then 'agent reload'"
                );
            }
            std::mem::swap(token, kept);
        }
        self.active.store(Arc::new(tokens));
        self.local.retry_denied();
    }
}
