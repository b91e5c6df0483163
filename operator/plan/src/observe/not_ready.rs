//! Why a server is not ready. `/v1/agent/ready` returns the reason as plain text, and only this module interprets that text.

use agent_types::readiness::{NOT_APPLIED, is_transient};
use serde::{Deserialize, Serialize};

/// Part of the reason that an agent gives when its volume is full.
const DISK_FULL: &str = "no room on the disk";

/// A server's reason for not being ready. Its serialized form is the text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct NotReady {
    /// The reason as the agent reported it.
    pub text: String,
    /// Whether this reason also occurs during a planned restart, in which the cluster still accepts writes.
    pub is_transient: bool,
    /// Whether the server follows the leader, and is applying its log.
    pub is_catching_up: bool,
    /// Whether the server's volume is full.
    pub is_disk_full: bool,
}

impl From<String> for NotReady {
    fn from(text: String) -> Self {
        NotReady {
            is_transient: is_transient(&text),
            is_catching_up: text.contains(NOT_APPLIED),
            is_disk_full: text.contains(DISK_FULL),
            text,
        }
    }
}

impl From<NotReady> for String {
    fn from(reason: NotReady) -> Self {
        reason.text
    }
}
