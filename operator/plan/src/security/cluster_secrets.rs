//! The keys, certificates and tokens of a cluster, and the Secret that stores them.

use std::collections::BTreeMap;
use std::fmt;

use agent_types::{GossipKey, KeyError};
use k8s_openapi::ByteString;
use operator_api::agent::text_file;
use operator_api::agent::tls::issue::Pair;
use operator_api::agent::tls::pem;
use serde_json::json;
use uuid::Uuid;

use super::{Stages, federation, token_rotation};

/// Annotation with the stages, for example `gossip=Full,tls=Full,acl=Full`. Volume claims have it,
/// too.
pub const STAGES: &str = "consulcluster.dev/stages";
/// Prefix of the annotations that record completed rotation requests.
const DONE: &str = "consulcluster.dev/done-";
/// Annotation that records that the Secret was lost and rebuilt.
const MADE_AGAIN: &str = "consulcluster.dev/made-again";

/// Whether this key of the Secret is temporary, for example during a rotation.
pub fn is_temporary(key: &str) -> bool {
    key.starts_with("next-")
        || matches!(key, "gossip-next.key" | "gossip-old.key" | federation::FILE)
}

/// All keys, certificates and tokens of a cluster. `Debug` does not show them.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterSecrets {
    /// Current rollout stages.
    pub stages: Stages,
    /// Gossip encryption key, in base64.
    pub gossip_key: String,
    /// The next gossip key, until all agents know it.
    pub gossip_next: Option<String>,
    /// The previous gossip key, until no agent has it.
    pub gossip_old: Option<String>,
    /// Creation time of the gossip key, in seconds since 1970. 0 if unknown.
    pub gossip_key_created: i64,
    /// Certificate authorities that the agents trust, in PEM format.
    pub authorities: String,
    /// The operator's certificate authority. None if the user provides the certificates.
    pub signer: Option<Pair>,
    /// Certificate of the servers.
    pub server: Pair,
    /// Certificate of the clients. None if the user provides certificates and there are no clients.
    pub client: Option<Pair>,
    /// Certificates that are being rolled out.
    pub next: Option<NextCertificates>,
    /// ACL tokens.
    pub tokens: Tokens,
    /// Completed rotation requests: annotation name and value.
    pub done: BTreeMap<String, String>,
    /// Whether the Secret was rebuilt.
    pub rebuild: RebuildState,
    /// State of the federation with other datacenters.
    pub federation: federation::State,
}

/// Whether the Secret is the original one or was rebuilt from the Secrets that pods mount. The annotation is never removed,
/// because a server-side apply does not remove fields that were set at creation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RebuildState {
    /// The original Secret.
    #[default]
    Original,
    /// The Secret was rebuilt, but a leftover gossip key may still have to be removed, or the CA has to be replaced.
    InProgress,
    /// Rebuilt and complete.
    Complete,
}

/// Certificates that replace the current ones.
#[derive(Clone, PartialEq, Eq)]
pub struct NextCertificates {
    /// See [`ClusterSecrets`].
    pub authorities: String,
    /// See [`ClusterSecrets`].
    pub signer: Option<Pair>,
    /// See [`ClusterSecrets`].
    pub server: Pair,
    /// See [`ClusterSecrets`].
    pub client: Option<Pair>,
}

/// Secret IDs of the ACL tokens.
#[derive(Clone, PartialEq, Eq)]
pub struct Tokens {
    /// The operator's own token and the state of token rotations. None until `old_formats` has added it to an old Secret.
    pub rotation: Option<token_rotation::State>,
    /// Management token of the administrators.
    pub management: String,
    /// Token that agents register themselves with.
    pub agent: String,
    /// Token for DNS queries.
    pub dns: String,
    /// `agent_recovery` token of the servers: works without a leader.
    pub recovery: String,
    /// `agent_recovery` token of the clients. It differs, so that access to a client's files does
    /// not allow stopping servers.
    pub client_recovery: String,
}

impl Tokens {
    /// Whether this is the secret ID of one of the cluster's current or revoked ACL tokens.
    pub(super) fn contains(&self, secret: &str) -> bool {
        let is_rotated = self
            .rotation
            .as_ref()
            .is_some_and(|state| state.contains(secret));
        is_rotated
            || [&self.management, &self.agent, &self.dns]
                .into_iter()
                .any(|own| own == secret)
    }
}

impl fmt::Debug for ClusterSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterSecrets({:?})", self.stages)
    }
}

/// The Secret is invalid. The message does not contain any of its values.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSecret {
    /// The Secret lacks this key.
    #[error("{0} is missing")]
    Missing(String),
    /// The value of this key is empty or binary.
    #[error("{0} is empty or not text")]
    NotText(String),
    /// The JSON in this key cannot be parsed.
    #[error("{0} is damaged")]
    Damaged(String),
    /// The token in this key is not a UUID.
    #[error("{0} is not a UUID")]
    NotUuid(String),
    /// The annotation [`STAGES`] cannot be read.
    #[error("annotation {STAGES} is missing or invalid")]
    Stages,
    /// The creation time of the gossip key cannot be parsed.
    #[error("gossip.since is not a number")]
    GossipKeyTime,
    /// A gossip key cannot be parsed.
    #[error("{key}: {error}")]
    GossipKey {
        /// Key in the Secret.
        key: String,
        /// The parser's error.
        error: KeyError,
    },
    /// A certificate or its private key is rejected. The verifier's message names the key.
    #[error("{0}")]
    Certificate(String),
    /// CA certificates are rejected.
    #[error("{key}: {reason}")]
    Authorities {
        /// Key in the Secret.
        key: String,
        /// The verifier's message.
        reason: String,
    },
    /// A federation Secret was exported for another cluster.
    #[error("it was exported for {field} {exported:?}, and the spec has {own:?}")]
    ExportedForOther {
        /// The field of the spec that differs.
        field: &'static str,
        /// The value in the Secret.
        exported: String,
        /// The value in the spec.
        own: String,
    },
    /// A federation Secret has too many addresses, or one that cannot be parsed.
    #[error("addresses must be 1 to {max} lines such as 192.0.2.1:8302")]
    Addresses {
        /// Maximum number of addresses.
        max: usize,
    },
}

/// Data of a Secret, by key. Secrets may be edited by hand, so the encodings of common editors and shells are accepted.
pub(super) struct SecretData<'a>(pub(super) &'a BTreeMap<String, Vec<u8>>);

impl SecretData<'_> {
    fn maybe(&self, key: &str) -> Result<Option<String>, InvalidSecret> {
        match self.0.get(key) {
            None => Ok(None),
            Some(bytes) => match text_file::decode(bytes) {
                Ok(text) if !text.trim().is_empty() => Ok(Some(text)),
                _ => Err(InvalidSecret::NotText(key.to_owned())),
            },
        }
    }

    pub(super) fn text(&self, key: &str) -> Result<String, InvalidSecret> {
        let text = self.maybe(key)?;
        text.ok_or_else(|| InvalidSecret::Missing(key.to_owned()))
    }

    /// Reads a token, key or name, and trims the surrounding white space.
    pub(super) fn word(&self, key: &str) -> Result<String, InvalidSecret> {
        Ok(self.text(key)?.trim().to_owned())
    }

    /// Parses a JSON value. The parser's error is dropped, because it may quote a token.
    pub(super) fn json<T: serde::de::DeserializeOwned>(
        &self,
        key: &str,
    ) -> Result<Option<T>, InvalidSecret> {
        let parsed = self.maybe(key)?.map(|text| serde_json::from_str(&text));
        parsed
            .transpose()
            .map_err(|_| InvalidSecret::Damaged(key.to_owned()))
    }

    pub(super) fn pair(&self, name: &str) -> Result<Option<Pair>, InvalidSecret> {
        let cert = self.maybe(&format!("{name}.crt"))?;
        let key = || self.text(&format!("{name}.key"));
        cert.map(|cert| Ok(Pair { cert, key: key()? })).transpose()
    }

    fn needed(&self, name: &str) -> Result<Pair, InvalidSecret> {
        let pair = self.pair(name)?;
        pair.ok_or_else(|| InvalidSecret::Missing(format!("{name}.crt")))
    }
}

impl ClusterSecrets {
    /// Parses the Secret.
    ///
    /// # Errors
    /// The first key that is missing or invalid.
    pub fn read(
        annotations: &BTreeMap<String, String>,
        data: &BTreeMap<String, Vec<u8>>,
    ) -> Result<Self, InvalidSecret> {
        let stages = annotations.get(STAGES).map(String::as_str);
        let Some(stages) = stages.and_then(Stages::read) else {
            return Err(InvalidSecret::Stages);
        };
        let held = SecretData(data);
        let next = match held.maybe("next-ca.crt")? {
            None => None,
            Some(authorities) => Some(NextCertificates {
                authorities,
                signer: held.pair("next-signer")?,
                server: held.needed("next-server")?,
                client: held.pair("next-client")?,
            }),
        };
        let done = annotations.iter().filter_map(|(key, value)| {
            let name = key.strip_prefix(DONE)?;
            Some((name.to_owned(), value.clone()))
        });
        let rebuild = match annotations.get(MADE_AGAIN).map(String::as_str) {
            None => RebuildState::Original,
            Some("whole") => RebuildState::Complete,
            Some(_) => RebuildState::InProgress,
        };
        let trimmed = |key: String| key.trim().to_owned();
        let since = held.word("gossip.since")?.parse();

        let secrets = ClusterSecrets {
            stages,
            gossip_key: held.word("gossip.key")?,
            gossip_next: held.maybe("gossip-next.key")?.map(trimmed),
            gossip_old: held.maybe("gossip-old.key")?.map(trimmed),
            gossip_key_created: since.map_err(|_| InvalidSecret::GossipKeyTime)?,
            authorities: held.text("ca.crt")?,
            signer: held.pair("signer")?,
            server: held.needed("server")?,
            client: held.pair("client")?,
            next,
            tokens: Tokens {
                rotation: held.json(token_rotation::FILE)?,
                management: held.word("token")?,
                agent: held.word("agent.token")?,
                dns: held.word("dns.token")?,
                recovery: held.word("recovery.token")?,
                client_recovery: held.word("client-recovery.token")?,
            },
            done: done.collect(),
            rebuild,
            federation: held.json(federation::FILE)?.unwrap_or_default(),
        };
        secrets.check()?;
        Ok(secrets)
    }

    /// Checks for values that agents would reject. Expired certificates are accepted, because the operator must be able to load
    /// the Secret in order to replace them.
    pub(super) fn check(&self) -> Result<(), InvalidSecret> {
        for (name, pair) in self.pairs() {
            if let Some(Err(why)) = pair.map(pem::check_pair) {
                return Err(InvalidSecret::Certificate(
                    why.replace("tls.", &format!("{name}.")),
                ));
            }
        }
        for (key, text) in self.bundles() {
            if let Some(Err(reason)) = text.map(|text| pem::check_authorities(text)) {
                let key = key.to_owned();
                return Err(InvalidSecret::Authorities { key, reason });
            }
        }
        for (key, text) in self.gossip_keys() {
            if let Some(Err(error)) = text.map(|text| text.parse::<GossipKey>()) {
                let key = key.to_owned();
                return Err(InvalidSecret::GossipKey { key, error });
            }
        }
        for (key, text) in self.token_secrets() {
            if Uuid::parse_str(text).is_err() {
                return Err(InvalidSecret::NotUuid(key.to_owned()));
            }
        }
        Ok(())
    }

    /// Annotations of the Secret.
    pub fn annotations(&self) -> BTreeMap<String, String> {
        let stages = self.stages.to_string();
        let done = self.done.iter();
        let done = done.map(|(name, value)| (format!("{DONE}{name}"), value.clone()));
        let again = match self.rebuild {
            RebuildState::Original => None,
            RebuildState::InProgress => Some("under way"),
            RebuildState::Complete => Some("whole"),
        };
        let again = again.map(|again| (MADE_AGAIN.to_owned(), again.to_owned()));
        done.chain([(STAGES.to_owned(), stages)])
            .chain(again)
            .collect()
    }

    /// Data of the Secret.
    pub fn data(&self) -> BTreeMap<String, ByteString> {
        let mut all = BTreeMap::new();
        let mut put = |key: &str, text: &str| {
            all.insert(key.to_owned(), ByteString(text.into()));
        };

        for (name, pair) in self.pairs() {
            if let Some(Pair { cert, key }) = pair {
                put(&format!("{name}.crt"), cert);
                put(&format!("{name}.key"), key);
            }
        }
        for (key, text) in self.bundles().into_iter().chain(self.gossip_keys()) {
            if let Some(text) = text {
                put(key, text);
            }
        }
        for (key, text) in self.token_secrets() {
            put(key, text);
        }

        put("gossip.since", &self.gossip_key_created.to_string());
        if self.federation != federation::State::default() {
            put(federation::FILE, &json!(self.federation).to_string());
        }
        if let Some(state) = &self.tokens.rotation {
            put(token_rotation::FILE, &json!(state).to_string());
        }
        all
    }

    /// The certificate of the servers or of the clients, and the CAs that they trust.
    pub(super) fn tls_files(&self, server: bool) -> (Option<&Pair>, String) {
        if server {
            (Some(&self.server), self.server_authorities())
        } else {
            (self.client.as_ref(), self.authorities.clone())
        }
    }

    fn pairs(&self) -> [(&str, Option<&Pair>); 6] {
        let next = self.next.as_ref();
        [
            ("signer", self.signer.as_ref()),
            ("server", Some(&self.server)),
            ("client", self.client.as_ref()),
            ("next-signer", next.and_then(|next| next.signer.as_ref())),
            ("next-server", next.map(|next| &next.server)),
            ("next-client", next.and_then(|next| next.client.as_ref())),
        ]
    }

    fn bundles(&self) -> [(&str, Option<&String>); 2] {
        let next = self.next.as_ref().map(|next| &next.authorities);
        [("ca.crt", Some(&self.authorities)), ("next-ca.crt", next)]
    }

    fn gossip_keys(&self) -> [(&str, Option<&String>); 3] {
        [
            ("gossip.key", Some(&self.gossip_key)),
            ("gossip-next.key", self.gossip_next.as_ref()),
            ("gossip-old.key", self.gossip_old.as_ref()),
        ]
    }

    fn token_secrets(&self) -> [(&str, &String); 5] {
        [
            ("token", &self.tokens.management),
            ("agent.token", &self.tokens.agent),
            ("dns.token", &self.tokens.dns),
            ("recovery.token", &self.tokens.recovery),
            ("client-recovery.token", &self.tokens.client_recovery),
        ]
    }
}
