//! Errors in the operations of a transaction.

use crate::error::Error;
use agent_types::name::NotPrintable;

/// Why an operation is invalid, whatever the state. The response has the text in the field `What`.
#[derive(Debug, thiserror::Error)]
pub(super) enum OpError {
    #[error("the operation must have one of KV, Node, Service, Check, Session")]
    Empty,
    #[error("unknown {kind} verb {verb:?}")]
    UnknownVerb { kind: &'static str, verb: String },
    #[error("Must provide key")]
    NoKey,
    #[error("the value of key {key:?} is not base64: {error}")]
    InvalidValue {
        key: String,
        error: base64::DecodeError,
    },
    #[error("missing session")]
    NoSession,
    #[error("invalid session {0:?}")]
    InvalidSession(String),
    #[error("ModifyIndex must be an unsigned integer")]
    InvalidModifyIndex,
    #[error("Must provide node")]
    NoNode,
    #[error(transparent)]
    InvalidNodeName(#[from] NotPrintable),
    #[error("Bad node ID: {0}")]
    InvalidNodeId(uuid::Error),
    /// The KV or catalog endpoint would refuse the same key, service or check with this error.
    #[error("{}", .0.text)]
    Refused(Error),
}

impl OpError {
    pub(super) fn unknown_verb(kind: &'static str, verb: &str) -> Self {
        Self::UnknownVerb {
            kind,
            verb: verb.to_owned(),
        }
    }
}
