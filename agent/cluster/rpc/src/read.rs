//! Options and replies of reads.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Error;
use agent_state::Answer;
use agent_state::queries::FromAnswer;

/// Consistency mode of a read: which servers may answer it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Consistency {
    /// The leader, while its lease is valid.
    #[default]
    Default,
    /// The leader, after a quorum has confirmed its leadership.
    Consistent,
    /// Any server, from its own copy of the state.
    Stale,
}

/// Options of one read.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ReadOptions {
    /// Which servers may answer.
    pub consistency: Consistency,
    /// Answer only once the result's index is above this one; 0 answers at once.
    pub min_index: u64,
    /// Maximum time to wait for `min_index`, jitter included. The caller applies Consul's defaults and bounds.
    pub wait: Duration,
    /// With [`Consistency::Stale`]: ask the leader instead when the server's last contact with it is older than this.
    pub max_stale: Option<Duration>,
}

impl ReadOptions {
    /// Options for a stale read, which any server can answer. It blocks until the index is above `min_index`, unless that is 0.
    pub fn stale_after(min_index: u64, wait: Duration) -> Self {
        Self {
            consistency: Consistency::Stale,
            min_index,
            wait: if min_index == 0 { Duration::ZERO } else { wait },
            max_stale: None,
        }
    }
}

/// Result of a read, with the values of its response headers.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Reply<T = Answer> {
    /// The result.
    pub answer: T,
    /// `X-Consul-Index`: never 0.
    pub index: u64,
    /// `X-Consul-KnownLeader`.
    pub known_leader: bool,
    /// `X-Consul-LastContact`.
    pub last_contact: Duration,
    /// Whether ACLs removed something from the result. On the wire this is [`super::Answer::Filtered`].
    #[serde(skip)]
    pub filtered: bool,
    /// The ID of the watched list, if the result came in a [`WatchReply`](crate::WatchReply). Callers that get the same ID from one
    /// datacenter may read the same rows.
    #[serde(skip)]
    pub list: Option<Uuid>,
}

impl<T> Reply<T> {
    /// The same reply with a converted answer.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Reply<U> {
        Reply {
            answer: convert(self.answer),
            index: self.index,
            known_leader: self.known_leader,
            last_contact: self.last_contact,
            filtered: self.filtered,
            list: self.list,
        }
    }
}

impl Reply {
    /// Converts the answer to the result type of its query.
    ///
    /// # Errors
    /// [`Error::UNEXPECTED_RESPONSE`] if the answer belongs to another kind of query.
    pub fn typed<T: FromAnswer>(self) -> Result<Reply<T>, Error> {
        let Some(answer) = T::from_answer(self.answer) else {
            return Err(Error::UNEXPECTED_RESPONSE);
        };
        Ok(Reply {
            answer,
            index: self.index,
            known_leader: self.known_leader,
            last_contact: self.last_contact,
            filtered: self.filtered,
            list: self.list,
        })
    }
}
