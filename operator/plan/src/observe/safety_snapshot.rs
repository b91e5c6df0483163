//! The snapshot before a change of the image or a scale-down.

use serde::{Deserialize, Serialize};

/// A snapshot that a change waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SafetySnapshot {
    /// Name of its `ConsulSnapshot`.
    pub name: String,
    /// Progress of the snapshot.
    pub state: SafetySnapshotState,
}

/// State of a [`SafetySnapshot`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SafetySnapshotState {
    /// The `ConsulSnapshot` has not been created yet.
    Due,
    /// The snapshot is being taken. Holds the reason why it makes no progress, or an empty string if none is known.
    Running(String),
    /// The snapshot failed, for this reason.
    Failed(String),
}
