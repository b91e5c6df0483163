//! The errors of a transaction's operations. Their texts are part of replicated outcomes, and must not change.

use std::fmt;

use super::{Outcome, TXN_RESULT_BYTES_MAX};

/// Why an operation of a transaction failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum OpError {
    #[error("the results of the transaction are larger than {TXN_RESULT_BYTES_MAX} bytes")]
    ResultsTooLarge,
    #[error("key {key:?} doesn't exist")]
    MissingKey { key: String },
    #[error("key {key:?} exists")]
    KeyExists { key: String },
    #[error("failed index check for key {key:?}, current modify index {found} != {expected}")]
    IndexCheck {
        key: String,
        found: u64,
        expected: u64,
    },
    #[error("failed session check for key {key:?}, current session {holder:?} != {expected:?}")]
    SessionCheck {
        key: String,
        holder: String,
        expected: String,
    },
    #[error("failed to lock key {key:?} due to lock delay")]
    LockDelay { key: String },
    #[error("failed to lock key {key:?}, lock is already held")]
    LockHeld { key: String },
    #[error("failed to unlock key {key:?}, lock isn't held, or is held by another session")]
    LockNotHeld { key: String },
    #[error("failed to set key {key:?}, index is stale")]
    StaleKeySet { key: String },
    #[error("failed to delete key {key:?}, index is stale")]
    StaleKeyDelete { key: String },
    #[error("{0} doesn't exist")]
    MissingRow(Row),
    #[error("failed to set {0}, index is stale")]
    StaleRowSet(Row),
    #[error("failed to delete {0}, index is stale")]
    StaleRowDelete(Row),
    #[error("Missing node registration")]
    NodeNotRegistered,
    /// A table refused the write, as it would outside a transaction.
    #[error("{0}")]
    Refused(Outcome),
}

/// The catalog row of a failed operation.
#[derive(Debug)]
pub(super) enum Row {
    Node { name: String },
    Service { node: String, id: String },
    Check { node: String, id: String },
}

impl Row {
    pub(super) fn node(name: &str) -> Self {
        Self::Node {
            name: name.to_owned(),
        }
    }

    pub(super) fn service(node: &str, id: &str) -> Self {
        Self::Service {
            node: node.to_owned(),
            id: id.to_owned(),
        }
    }

    pub(super) fn check(node: &str, id: &str) -> Self {
        Self::Check {
            node: node.to_owned(),
            id: id.to_owned(),
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node { name } => write!(f, "node {name:?}"),
            Self::Service { node, id } => write!(f, "service {id:?} on node {node:?}"),
            Self::Check { node, id } => write!(f, "check {id:?} on node {node:?}"),
        }
    }
}
