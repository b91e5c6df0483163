//! Replies to blocking queries on lists. They carry only the changes relative to the copy that the requesting agent has.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use agent_state::{Answer, Patch};

/// Identifies a version of a list that a server keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListVersion {
    /// A hash of the query and of the permissions that filter its answer.
    pub list: Uuid,
    /// Rises by one with each change. It begins at random, so that the versions of other servers do not match.
    pub number: u64,
}

/// The reply to a [`Request::Watch`](crate::Request::Watch). The other fields are those of a [`Reply`](crate::Reply).
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WatchReply {
    /// The version of the list after `update` is applied.
    pub version: ListVersion,
    /// The list, or how it differs from the copy.
    pub update: ListUpdate,
    /// `X-Consul-Index`.
    pub index: u64,
    /// `X-Consul-KnownLeader`.
    pub known_leader: bool,
    /// `X-Consul-LastContact`.
    pub last_contact: Duration,
    /// Whether ACLs removed something from the list.
    pub filtered: bool,
}

/// The data that brings a copy of a list up to date. Append only.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum ListUpdate {
    /// The whole list.
    Whole(Arc<Answer>),
    /// The patches since the version of the copy, oldest first.
    Patches(Vec<Arc<Patch>>),
}

impl ListUpdate {
    /// The size of the update, in the unit of [`Answer::rows`].
    pub fn rows(&self) -> usize {
        match self {
            Self::Whole(answer) => answer.rows(),
            Self::Patches(patches) => patches.iter().map(|patch| patch.rows()).sum(),
        }
    }
}
