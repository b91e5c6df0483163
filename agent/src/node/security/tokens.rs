//! The agent's own tokens: changes at run time, and their optional storage in the data directory.

use std::path::PathBuf;

use crate::config::Tokens;
use crate::node::{Error, Node};
use agent_env::{Disk, text_file, write_atomic};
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

/// The configured tokens, replaced by those that were set through the API and stored in `file`.
pub(in crate::node) fn with_persisted(
    disk: &dyn Disk,
    file: &std::path::Path,
    configured: &Tokens,
) -> Tokens {
    let mut tokens = configured.clone();
    if !disk.exists(file) {
        return tokens;
    }
    let read = disk.read(file).map_err(|error| error.to_string());
    let persisted = read.and_then(|bytes| {
        let text = text_file::decode(bytes).map_err(|error| error.to_string())?;
        serde_json::from_str::<Tokens>(&text).map_err(|error| match error.is_data() {
            // The error would repeat a secret.
            true => "a token is not a string".to_owned(),
            false => error.to_string(),
        })
    });
    match persisted {
        Ok(mut persisted) => {
            for each in ALL {
                let persisted = std::mem::take(each.secret_mut(&mut persisted));
                if !persisted.0.is_empty() {
                    *each.secret_mut(&mut tokens) = persisted;
                }
            }
        }
        Err(error) => tracing::error!(
            target: "acl",
            "cannot read {}, using the tokens of the configuration instead of those set through the API: {error}",
            file.display()
        ),
    }
    tokens
}

impl Node {
    fn tokens_file(&self) -> Option<PathBuf> {
        let config = &self.inner.config;
        let persisted = config.acl.enable_token_persistence;
        persisted.then(|| config.data_dir.join("acl-tokens.json"))
    }

    /// Sets the agent's token for one purpose; an empty secret removes it.
    ///
    /// # Errors
    /// If the token cannot be stored in the data directory. It is in use until the agent restarts.
    pub fn set_token(&self, token_use: TokenUse, secret: &str) -> Result<(), Error> {
        let _one = self.inner.changing_tokens.lock();
        let mut tokens = Tokens::clone(&self.inner.tokens.load());
        *token_use.secret_mut(&mut tokens) = Secret(secret.to_owned());
        self.set_tokens(tokens);
        self.local().retry_denied();
        let Some(file) = self.tokens_file() else {
            return Ok(());
        };
        // Configured tokens stay out of the file, or a reload could no longer change them.
        let mut persisted = with_persisted(&*self.inner.env.disk, &file, &Tokens::default());
        *token_use.secret_mut(&mut persisted) = Secret(secret.to_owned());
        let text = serde_json::to_vec(&persisted).map_err(|e| Error::Refused(e.to_string()))?;
        let written = write_atomic(&*self.inner.env.disk, &file, &text);
        written.map_err(|error| {
            Error::Refused(format!(
                "the token is in use until the agent restarts, but cannot be written to {}: {error}",
                file.display()
            ))
        })
    }

    /// Applies the tokens of a configuration, except those that were set through the API and stored.
    pub(in crate::node) fn reload_tokens(&self, configured: &Tokens) {
        let _one = self.inner.changing_tokens.lock();
        let tokens = match self.tokens_file() {
            Some(file) => with_persisted(&*self.inner.env.disk, &file, configured),
            None => configured.clone(),
        };
        self.set_tokens(tokens);
        self.local().retry_denied();
    }
}
