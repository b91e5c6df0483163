//! The decisions of the catalog sync. Pure: the crate in `controller/` feeds them with watches and
//! carries them out.
//!
//! - `access`: a sync's permissions in Kubernetes and in Consul, and its ownership marks
//! - `sources`: the relevant fields of Services, EndpointSlices, Ingresses and Nodes
//! - `annotations`, `instances`: the instances of one Service, named as in consul-k8s
//! - `catalog`: the registered state, and the transactions that change it
//! - `export`: the planner from Kubernetes to the catalog
//! - `import`: the planner from the catalog to Kubernetes
//! - `status`: builds the status from the progress
//!
//! May use `operator-api` and the agent's types, but no client and no clock.

pub mod access;
mod annotations;
pub mod catalog;
pub mod export;
pub mod import;
pub mod instances;
pub mod sources;
pub mod status;

use std::fmt;

use data_encoding::HEXLOWER;
use operator_api::readiness::Readiness;
pub use operator_api::watch::{Change, Key};

/// Why a sync, or one of its directions, cannot work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocker {
    /// Reason of the conditions.
    pub reason: &'static str,
    /// What happened, and the remedy.
    pub message: String,
    /// Whether the blocker is transient, possibly transient, or needs an administrator.
    pub readiness: Readiness,
    /// Whether a rate limit refused the request, in which case nothing was changed.
    pub is_rate_limited: bool,
}

impl Blocker {
    /// A blocker that resolves by itself.
    pub fn waiting(reason: &'static str, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: message.into(),
            readiness: Readiness::Waiting,
            is_rate_limited: false,
        }
    }

    /// A blocker that may resolve by itself. The sync stalls if it lasts until the deadline.
    pub fn blocked(reason: &'static str, message: impl Into<String>) -> Self {
        Self {
            readiness: Readiness::Blocked,
            ..Self::waiting(reason, message)
        }
    }

    /// A blocker that needs an administrator.
    pub fn stalled(reason: &'static str, message: impl Into<String>) -> Self {
        Self {
            readiness: Readiness::Stalled,
            ..Self::waiting(reason, message)
        }
    }
}

/// Why one service is not fully synced. It does not block other services.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Failure {
    /// The object that the failure concerns.
    pub subject: Subject,
    /// What happened, and the remedy.
    pub message: String,
}

/// The object that a [`Failure`] concerns.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// A Service of Kubernetes, with its UID.
    Service(Key, String),
    /// Something in the catalog, such as `service "db"`.
    Catalog(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.subject {
            Subject::Service(key, _) => write!(f, "Service {key}: {}", self.message),
            Subject::Catalog(what) => write!(f, "{what} of the catalog: {}", self.message),
        }
    }
}

/// Shortens external text and puts it on one line, for use in a message.
pub fn excerpt(text: &str) -> String {
    const CHARS_MAX: usize = 300;
    let text = text.trim().chars().take(CHARS_MAX);
    text.map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// SHA-1 in hexadecimal. Used only to derive names, as in consul-k8s, and not for security.
fn sha1_hex(text: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, text.as_bytes());
    HEXLOWER.encode(digest.as_ref())
}
