//! Reads and checks the Secrets that the spec refers to.

use std::collections::{BTreeMap, BTreeSet};

use agent_types::GossipKey;
use operator_api::agent::tls::issue::Pair;
use operator_api::agent::tls::pem;
use uuid::Uuid;

use super::certificate_name;
use super::cluster_secrets::{InvalidSecret, SecretData};
use super::federation::Export;
use operator_api::crd::{ConsulCluster, SecretRef, Tls, TlsMode};

/// Data of a Secret.
pub type Data = BTreeMap<String, Vec<u8>>;

/// Names of the Secrets in the spec.
pub fn names(cluster: &ConsulCluster) -> BTreeSet<&str> {
    let refs = [
        key(cluster),
        token(cluster),
        servers(cluster),
        clients(cluster),
    ];
    let refs = refs.into_iter().flatten();
    refs.map(|of| of.name.as_str())
        .chain(exported(cluster))
        .collect()
}

fn exported(cluster: &ConsulCluster) -> Option<&str> {
    cluster.spec.federation.as_ref()?.secret_name.as_deref()
}

fn key(cluster: &ConsulCluster) -> Option<&SecretRef> {
    cluster.spec.gossip.as_ref()?.secret_ref.as_ref()
}

fn token(cluster: &ConsulCluster) -> Option<&SecretRef> {
    cluster.spec.acl.as_ref()?.token_secret_ref.as_ref()
}

fn own_tls(cluster: &ConsulCluster) -> Option<&Tls> {
    let tls = cluster.spec.tls.as_ref();
    tls.filter(|tls| tls.mode == TlsMode::Secret)
}

fn servers(cluster: &ConsulCluster) -> Option<&SecretRef> {
    own_tls(cluster)?.secret_ref.as_ref()
}

fn clients(cluster: &ConsulCluster) -> Option<&SecretRef> {
    own_tls(cluster)?.client_secret_ref.as_ref()
}

/// A certificate with its key and CAs.
#[derive(Clone, PartialEq, Eq)]
pub struct UserCertificate {
    /// Certificate authorities, in PEM format.
    pub authorities: String,
    /// Certificate and key.
    pub pair: Pair,
}

/// Why a Secret that the spec refers to cannot be used. The message contains no secret value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UserSecretError {
    /// The Secret with this name does not exist.
    #[error("Secret {0} is missing")]
    Missing(String),
    /// The federation Secret with this name does not exist.
    #[error(
        "Secret {0} is missing: export it from the primary datacenter with kubectl consulcluster federation-secret"
    )]
    NotExported(String),
    /// A value is missing or invalid.
    #[error("Secret {secret}: {error}")]
    Invalid {
        /// Name of the Secret.
        secret: String,
        /// What is wrong with the value.
        error: InvalidSecret,
    },
    /// The management token is not a UUID.
    #[error("Secret {secret}: {key}: a token must be a UUID")]
    TokenNotUuid {
        /// Name of the Secret.
        secret: String,
        /// Key in the Secret.
        key: String,
    },
}

/// Secrets provided by the user. None if the spec does not refer to one.
#[derive(Clone, Default)]
pub struct UserSecrets {
    /// Gossip key.
    pub gossip_key: Option<Result<String, UserSecretError>>,
    /// Certificate of the servers.
    pub servers: Option<Result<UserCertificate, UserSecretError>>,
    /// Certificate of the clients.
    pub clients: Option<Result<UserCertificate, UserSecretError>>,
    /// Management token.
    pub management: Option<Result<String, UserSecretError>>,
    /// The Secret that the primary datacenter has exported.
    pub federation: Option<Result<Export, UserSecretError>>,
}

impl UserSecrets {
    /// Checks the Secrets, given by name. `now` is in seconds since 1970.
    pub fn read(cluster: &ConsulCluster, secrets: &BTreeMap<String, Data>, now: i64) -> Self {
        let read_value = |of: &SecretRef, usual: &str| {
            let key = of.key.as_deref().unwrap_or(usual).to_owned();
            text(secrets, &of.name, &key).map(|text| (text.trim().to_owned(), key))
        };
        let certified = |of: &SecretRef, server: bool| {
            let text = |key: &str| text(secrets, &of.name, key);
            let found = UserCertificate {
                authorities: text("ca.crt")?,
                pair: Pair {
                    cert: text("tls.crt")?,
                    key: text("tls.key")?,
                },
            };
            let names = [certificate_name(cluster, server), "localhost".to_owned()];
            match pem::check(&found.authorities, &found.pair, &names, now) {
                Ok(()) => Ok(found),
                Err(why) => Err(invalid(&of.name, InvalidSecret::Certificate(why))),
            }
        };

        UserSecrets {
            gossip_key: key(cluster).map(|of| {
                let (text, key) = read_value(of, "key")?;
                match text.parse::<GossipKey>() {
                    Ok(_) => Ok(text),
                    Err(error) => Err(invalid(&of.name, InvalidSecret::GossipKey { key, error })),
                }
            }),
            federation: exported(cluster).map(|name| match secrets.get(name) {
                Some(data) => Export::read(cluster, data).map_err(|error| invalid(name, error)),
                None => Err(UserSecretError::NotExported(name.to_owned())),
            }),
            servers: servers(cluster).map(|of| certified(of, true)),
            clients: clients(cluster).map(|of| certified(of, false)),
            management: token(cluster).map(|of| {
                let (text, key) = read_value(of, "token")?;
                match Uuid::parse_str(&text) {
                    Ok(_) => Ok(text),
                    Err(_) => Err(UserSecretError::TokenNotUuid {
                        secret: of.name.clone(),
                        key,
                    }),
                }
            }),
        }
    }

    /// The first error.
    pub fn problem(&self) -> Option<&UserSecretError> {
        fn error<T>(found: Option<&Result<T, UserSecretError>>) -> Option<&UserSecretError> {
            found?.as_ref().err()
        }
        error(self.gossip_key.as_ref())
            .or_else(|| error(self.servers.as_ref()))
            .or_else(|| error(self.clients.as_ref()))
            .or_else(|| error(self.management.as_ref()))
            .or_else(|| error(self.federation.as_ref()))
    }
}

fn text(
    secrets: &BTreeMap<String, Data>,
    name: &str,
    key: &str,
) -> Result<String, UserSecretError> {
    let Some(data) = secrets.get(name) else {
        return Err(UserSecretError::Missing(name.to_owned()));
    };
    let text = SecretData(data).text(key);
    text.map_err(|error| invalid(name, error))
}

fn invalid(secret: &str, error: InvalidSecret) -> UserSecretError {
    let secret = secret.to_owned();
    UserSecretError::Invalid { secret, error }
}
