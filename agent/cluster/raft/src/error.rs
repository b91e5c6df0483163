use openraft::errors::{ChangeMembershipError, ClientWriteError, Fatal, RaftError};

use super::types::TypeConfig;

/// Error of a proposal, a linearizable read or a configuration change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// This server is not the leader. Nothing was proposed.
    #[error("this server is not the leader")]
    NotLeader,
    /// Leadership was lost: the entry may or may not be committed.
    #[error("leadership was lost; the outcome is unknown")]
    Unknown,
    /// The configuration cannot be changed now.
    #[error("{0}")]
    Refused(String),
    /// The disk is full; the text says why. Nothing was proposed.
    #[error("no room on the disk of this server: {0}")]
    NoRoom(String),
    /// Raft has stopped.
    #[error("raft has stopped: {0}")]
    Stopped(String),
}

pub(super) fn stopped(fatal: &Fatal<TypeConfig>) -> Error {
    Error::Stopped(fatal.to_string())
}

pub(super) fn write_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Error {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => Error::NotLeader,
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => Error::Unknown,
        // A new leader cannot change the configuration before its first commit. Callers retry.
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::UncommittedLeaderLog(_),
        )) => Error::NotLeader,
        RaftError::APIError(other) => Error::Refused(other.to_string()),
        RaftError::Fatal(fatal) => Error::Stopped(fatal.to_string()),
    }
}
