//! Rebuilds a lost [`ClusterSecrets`] from the Secrets that pods mount.
//!
//! No value is generated, because it would not match the running agents. What the mounted Secrets
//! do not contain is restored later: the certificate authority is replaced by a regular rotation,
//! and a gossip key that was being rotated is found in the agents' keyrings.

use std::collections::BTreeMap;

use operator_api::agent::tls::issue::Pair;
use operator_api::agent::tls::pem;
use serde_json::Value;

use super::agent_files::{self, AUTHORITIES, TOKEN};
use super::cluster_secrets::SecretData;
use super::{
    ClusterSecrets, Data, InvalidSecret, RebuildState, Stages, Tokens, bundle, federation, issue,
    token_rotation,
};
use operator_api::crd::{ConsulCluster, Stage};
use operator_api::names;

/// Why a lost Secret cannot be rebuilt. The message contains no secret value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RebuildError {
    /// The mounted Secret with this name does not exist either.
    #[error("Secret {0} is missing as well")]
    Missing(String),
    /// A file of a mounted Secret is missing or invalid.
    #[error("Secret {secret}: {error}")]
    Invalid {
        /// Name of the Secret.
        secret: String,
        /// What is wrong with the file.
        error: InvalidSecret,
    },
    /// A configuration file cannot be parsed.
    #[error("Secret {secret}: {file} is not JSON")]
    NotJson {
        /// Name of the Secret.
        secret: String,
        /// Name of the file.
        file: String,
    },
    /// A configuration file lacks the gossip key.
    #[error("Secret {secret}: {file} has no key")]
    NoGossipKey {
        /// Name of the Secret.
        secret: String,
        /// Name of the file.
        file: String,
    },
    /// A configuration file lacks a token.
    #[error("Secret {secret}: {file} has no token \"{token}\"")]
    NoToken {
        /// Name of the Secret.
        secret: String,
        /// Name of the file.
        file: String,
        /// Name of the token in `acl.tokens`.
        token: String,
    },
    /// The values from both Secrets together fail the final check.
    #[error("Secrets {servers} and {clients}: {error}")]
    Rejected {
        /// Name of the servers' Secret.
        servers: String,
        /// Name of the clients' Secret.
        clients: String,
        /// The result of the check.
        error: InvalidSecret,
    },
}

/// Rebuilds the secrets for the given stages. `now` is in seconds since 1970.
///
/// # Errors
/// One of the two Secrets is missing or invalid. The message says which one, and why.
pub fn rebuild(
    cluster: &ConsulCluster,
    stages: Stages,
    servers: Option<&Data>,
    clients: Option<&Data>,
    now: i64,
) -> Result<ClusterSecrets, RebuildError> {
    let own = cluster.metadata.name.as_deref().unwrap_or_default();
    let [server_name, client_name] = [true, false].map(|server| names::agent_secrets(own, server));
    let servers = Rendered::new(&server_name, servers)?;
    let clients = Rendered::new(&client_name, clients)?;

    let management = servers.text(TOKEN)?.trim().to_owned();
    let server_acl = servers.tokens()?;
    let client_acl = clients.tokens()?;
    let client =
        if clients.has("cert.pem") || clients.has("key.pem") || issue::issues_certificates(cluster)
        {
            Some(clients.pair()?)
        } else {
            None
        };

    let secrets = ClusterSecrets {
        stages,
        gossip_key: servers.gossip_key()?,
        gossip_next: None,
        gossip_old: None,
        // The creation time is unknown. With 0, the key is rotated if the spec limits its age.
        gossip_key_created: 0,
        // The two Secrets are not written atomically, so they may differ during a rotation. Trusting both CAs is always correct.
        authorities: match (servers.authorities()?, clients.authorities()?) {
            (of_servers, of_clients) if of_servers == of_clients => of_servers,
            (of_servers, of_clients) => bundle(&of_servers, &of_clients),
        },
        signer: None,
        server: servers.pair()?,
        client,
        next: None,
        tokens: Tokens {
            rotation: SecretData(servers.data)
                .json(token_rotation::FILE)
                .map_err(|error| servers.invalid(error))?,
            management,
            agent: servers.token(&server_acl, "agent")?,
            dns: servers.token(&server_acl, "dns")?,
            recovery: servers.token(&server_acl, "agent_recovery")?,
            client_recovery: clients.token(&client_acl, "agent_recovery")?,
        },
        // The completed rotation requests are unknown, so they may be applied again.
        done: BTreeMap::new(),
        rebuild: RebuildState::InProgress,
        federation: if servers.has(federation::FILE) {
            federation::State::from_server_config(&servers.json(federation::FILE)?)
        } else {
            federation::State::default()
        },
    };

    secrets.check().map_err(|error| RebuildError::Rejected {
        servers: server_name.clone(),
        clients: client_name.clone(),
        error,
    })?;
    servers.vouched(&secrets.authorities, Some(&secrets.server), now)?;
    clients.vouched(&secrets.authorities, secrets.client.as_ref(), now)?;
    Ok(secrets)
}

/// One of the two Secrets that pods mount.
struct Rendered<'a> {
    name: &'a str,
    data: &'a Data,
}

impl<'a> Rendered<'a> {
    fn new(name: &'a str, data: Option<&'a Data>) -> Result<Self, RebuildError> {
        let data = data.ok_or_else(|| RebuildError::Missing(name.to_owned()))?;
        Ok(Rendered { name, data })
    }

    fn invalid(&self, error: InvalidSecret) -> RebuildError {
        let secret = self.name.to_owned();
        RebuildError::Invalid { secret, error }
    }

    fn has(&self, file: &str) -> bool {
        self.data.contains_key(file)
    }

    fn text(&self, file: &str) -> Result<String, RebuildError> {
        let text = SecretData(self.data).text(file);
        text.map_err(|error| self.invalid(error))
    }

    /// Parses a configuration file. The parser's error is not used, because it may quote the
    /// content.
    fn json(&self, file: &str) -> Result<Value, RebuildError> {
        serde_json::from_str(&self.text(file)?).map_err(|_| RebuildError::NotJson {
            secret: self.name.to_owned(),
            file: file.to_owned(),
        })
    }

    fn authorities(&self) -> Result<String, RebuildError> {
        let text = self.text(AUTHORITIES)?;
        pem::check_authorities(&text).map_err(|reason| {
            let key = AUTHORITIES.to_owned();
            self.invalid(InvalidSecret::Authorities { key, reason })
        })?;
        Ok(text)
    }

    fn pair(&self) -> Result<Pair, RebuildError> {
        Ok(Pair {
            cert: self.text("cert.pem")?,
            key: self.text("key.pem")?,
        })
    }

    /// Reads the gossip key. The files of all stages have the same key.
    fn gossip_key(&self) -> Result<String, RebuildError> {
        let file = agent_files::gossip_file(Stage::Full);
        let key = self.json(&file)?["encrypt"].as_str().map(str::to_owned);
        key.ok_or_else(|| RebuildError::NoGossipKey {
            secret: self.name.to_owned(),
            file,
        })
    }

    fn tokens(&self) -> Result<Value, RebuildError> {
        Ok(self.json(&agent_files::acl_file(Stage::Full))?["acl"]["tokens"].take())
    }

    fn token(&self, tokens: &Value, name: &str) -> Result<String, RebuildError> {
        let file = agent_files::acl_file(Stage::Full);
        let token = tokens[name].as_str().map(str::to_owned);
        token.ok_or_else(|| RebuildError::NoToken {
            secret: self.name.to_owned(),
            file,
            token: name.to_owned(),
        })
    }

    /// Checks that this Secret's certificate is signed by the CAs, in case the Secret was restored from another point in time.
    fn vouched(
        &self,
        authorities: &str,
        pair: Option<&Pair>,
        now: i64,
    ) -> Result<(), RebuildError> {
        let Some(pair) = pair else { return Ok(()) };
        pem::check(authorities, pair, &[], now).map_err(|why| {
            let why = why
                .replace("tls.crt", "cert.pem")
                .replace("tls.key", "key.pem")
                .replace("ca.crt", AUTHORITIES);
            self.invalid(InvalidSecret::Certificate(why))
        })
    }
}
