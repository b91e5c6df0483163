//! The tables of the Connect certificate authority: its configuration and its roots.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::command::Outcome;
use super::{Change, Indexes};

/// Shown in place of a private key. A client that sends it back keeps the current key.
pub const HIDDEN: &str = "hidden";

/// The configuration of the certificate authority.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaConfig {
    /// The trust domain is `CLUSTER_ID.consul`.
    pub cluster_id: Uuid,
    /// CA provider: `consul`.
    pub provider: String,
    /// Provider settings: Consul's JSON object, without the private key.
    pub config: String,
    /// The configured private key in PEM; empty if the provider generates one. [`HIDDEN`] in answers.
    pub private_key: String,
    /// Log index that first set it. Set by the state.
    pub create_index: u64,
    /// Log index of its last change. Set by the state.
    pub modify_index: u64,
}

/// A root certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaRoot {
    /// The certificate's fingerprint: SHA-1, in hexadecimal with colons.
    pub id: String,
    /// Name for users.
    pub name: String,
    /// Serial number; 0 if it has more than 64 bits.
    pub serial_number: u64,
    /// Key identifier in hexadecimal with colons.
    pub signing_key_id: String,
    /// Cluster id of the trust domain in which it was issued.
    pub external_trust_domain: String,
    /// Start of the validity period, in milliseconds since the Unix epoch.
    pub not_before_ms: u64,
    /// End of the validity period, in milliseconds since the Unix epoch.
    pub not_after_ms: u64,
    /// The certificate in PEM.
    pub root_cert: String,
    /// Intermediate certificates in PEM. In a secondary datacenter, the first one signs leaf certificates. Next comes a copy of
    /// this root that the previous root has cross-signed, for clients that trust only the previous root.
    pub intermediate_certs: Vec<String>,
    /// `ec` or `rsa`.
    pub private_key_type: String,
    /// Length of the key in bits.
    pub private_key_bits: u32,
    /// The private key that signs leaf certificates, in PEM. It belongs to the active root or, in a secondary datacenter, to the
    /// intermediate certificate. Never shown or sent to a client.
    pub signing_key: String,
    /// Whether this is the active root. Exactly one is.
    pub active: bool,
    /// When it was rotated out, in milliseconds since the Unix epoch.
    pub rotated_out_at_ms: Option<u64>,
    /// Log index that added it. Set by the state.
    pub create_index: u64,
    /// Log index of its last change. Set by the state.
    pub modify_index: u64,
}

/// The roots without private keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaRoots {
    /// The cluster id of the trust domain; `None` before there is a certificate authority.
    pub cluster_id: Option<Uuid>,
    /// Trusted roots, newest first.
    pub roots: Vec<Arc<CaRoot>>,
}

impl CaRoots {
    /// The active root.
    pub fn active(&self) -> Option<&CaRoot> {
        self.roots
            .iter()
            .map(|root| &**root)
            .find(|root| root.active)
    }
}

/// A command for the certificate authority. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CaCommand {
    /// Replaces the configuration and all roots.
    Set {
        /// The configuration. Its indexes are ignored.
        config: Box<CaConfig>,
        /// All roots. Their indexes are ignored.
        roots: Vec<CaRoot>,
        /// Check-and-set: the expected [`super::Store::ca_index`]; 0 for never set.
        cas: u64,
    },
}

/// The tables of the certificate authority.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Ca {
    pub(super) config: Option<Arc<CaConfig>>,
    /// The roots, newest first.
    pub(super) roots: Arc<Vec<Arc<CaRoot>>>,
    /// The last index that changed the roots.
    pub(super) roots_index: u64,
}

impl Ca {
    pub(super) fn restore(
        config: Option<Arc<CaConfig>>,
        roots: Vec<Arc<CaRoot>>,
        roots_index: u64,
    ) -> Self {
        Self {
            config,
            roots: Arc::new(roots),
            roots_index,
        }
    }

    pub(super) fn apply(&mut self, change: &mut Change<'_>, step: &CaCommand) -> Outcome {
        let CaCommand::Set { config, roots, cas } = step;
        if *cas != self.index() {
            return Outcome::Bool(false);
        }
        let index = change.index;
        let old = self.config.as_deref();
        if old.is_some_and(|old| old.cluster_id != config.cluster_id) {
            // Wake the queries for config entries too, because discovery chains contain the trust domain.
            change.changed_topics.entries();
        }
        let config = CaConfig {
            create_index: old.map_or(index, |old| old.create_index),
            modify_index: index,
            ..CaConfig::clone(config)
        };
        self.config = Some(Arc::new(config));
        let rows: Vec<_> = roots.iter().map(|root| self.row(root, index)).collect();
        if rows != *self.roots {
            self.roots = Arc::new(rows);
            self.roots_index = index;
        }
        change.changed_topics.ca();
        Outcome::Bool(true)
    }

    /// The row for a root. An unchanged root keeps its index.
    fn row(&self, root: &CaRoot, index: u64) -> Arc<CaRoot> {
        let old = self.roots.iter().find(|old| old.id == root.id);
        let mut row = CaRoot {
            create_index: old.map_or(index, |old| old.create_index),
            modify_index: old.map_or(index, |old| old.modify_index),
            ..root.clone()
        };
        if old.is_none_or(|old| **old != row) {
            row.modify_index = index;
        }
        Arc::new(row)
    }

    /// The cluster id of the trust domain.
    pub(super) fn cluster_id(&self) -> Option<Uuid> {
        self.config.as_ref().map(|row| row.cluster_id)
    }

    /// The last index that changed the configuration or the roots, for [`CaCommand::Set`].
    pub(super) fn index(&self) -> u64 {
        let config = self.config.as_ref().map_or(0, |row| row.modify_index);
        config.max(self.roots_index)
    }

    /// The roots without their keys.
    pub(super) fn shown(&self) -> CaRoots {
        let without_key = |root: &Arc<CaRoot>| {
            Arc::new(CaRoot {
                signing_key: String::new(),
                ..CaRoot::clone(root)
            })
        };
        CaRoots {
            cluster_id: self.cluster_id(),
            roots: self.roots.iter().map(without_key).collect(),
        }
    }

    /// The configuration without its key.
    pub(super) fn shown_config(&self) -> Option<CaConfig> {
        let mut config = self.config.as_deref()?.clone();
        if !config.private_key.is_empty() {
            HIDDEN.clone_into(&mut config.private_key);
        }
        Some(config)
    }

    /// A copy in which every row was last modified at `index`.
    pub(super) fn moved_to(&self, index: u64) -> Self {
        let config = self.config.as_deref().map(|row| {
            Arc::new(CaConfig {
                create_index: row.create_index.min(index),
                modify_index: index,
                ..row.clone()
            })
        });
        let roots = self.roots.iter().map(|row| {
            Arc::new(CaRoot {
                create_index: row.create_index.min(index),
                modify_index: index,
                ..CaRoot::clone(row)
            })
        });
        Self::restore(config, roots.collect(), index)
    }

    pub(super) fn roots_indexes(&self) -> Indexes {
        Indexes::same(self.roots_index)
    }

    pub(super) fn config_indexes(&self) -> Indexes {
        Indexes::same(self.config.as_ref().map_or(0, |row| row.modify_index))
    }
}
