//! What a read has found, before its answer is built.
//!
//! Waiting, consistency and permissions are settled by then. So requests that have found the same can share one answer,
//! and a large one can be built on the pool.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;

use agent_acl::{ResolvedToken, SharedResolvedToken};
use agent_rpc::Reply;
use agent_state::{Answer, Outcome, Query, SMALL_ROWS_MAX, Store, TxnOp};

/// Estimated memory of a row in an answer: pointers into the state or the name of a key, and a decoded copy.
const STATE_ROW_BYTES: usize = 48;
pub(super) const REPLY_ROW_BYTES: usize = 640;

/// The source of the answer to a query. Each method takes the query that it was found for.
pub struct Found {
    source: Source,
    /// `X-Consul-KnownLeader`.
    pub known_leader: bool,
    /// `X-Consul-LastContact`.
    pub last_contact: Duration,
    /// For a hit in the agent cache: for how long the servers have not confirmed the result.
    pub cache_age: Option<Duration>,
    /// For a client's read of the whole catalog: lets the next one begin, once this one has its memory and its answer.
    pub(crate) permit: Option<OwnedSemaphorePermit>,
}

enum Source {
    /// A version of this server's state, and the token that limits the answer.
    State(Arc<Store>, Option<SharedResolvedToken>),
    /// The reply of another agent, which other reads may have too.
    Reply(Arc<Reply>),
}

/// Identifies an answer: reads of the same query with equal versions have the same.
#[derive(Clone)]
pub enum Version {
    /// The index of the answer's last change, and the token unless it makes no difference.
    State(u64, Option<SharedResolvedToken>),
    /// One reply of another agent.
    Reply(Weak<Reply>),
}

impl PartialEq for Version {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::State(index, None), Self::State(other, None)) => index == other,
            (Self::State(index, Some(token)), Self::State(other, Some(other_token))) => {
                index == other && token.has_permissions_of(other_token)
            }
            (Self::Reply(reply), Self::Reply(other)) => reply.ptr_eq(other),
            _ => false,
        }
    }
}

impl Version {
    /// Whether requests may still find this version after one has found `other`.
    pub fn is_as_recent_as(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::State(index, _), Self::State(other, _)) => index >= other,
            (Self::Reply(reply), _) => reply.strong_count() > 0,
            (Self::State(..), Self::Reply(_)) => false,
        }
    }
}

impl From<Arc<Reply>> for Found {
    fn from(reply: Arc<Reply>) -> Self {
        Self {
            known_leader: reply.known_leader,
            last_contact: reply.last_contact,
            cache_age: None,
            permit: None,
            source: Source::Reply(reply),
        }
    }
}

impl Found {
    /// A version of the state, for a token that may run the query.
    pub fn in_state(
        store: Arc<Store>,
        holder: Option<SharedResolvedToken>,
        known_leader: bool,
        last_contact: Duration,
    ) -> Self {
        Self {
            source: Source::State(store, holder),
            known_leader,
            last_contact,
            cache_age: None,
            permit: None,
        }
    }

    /// Whether building and encoding the answer would hold up other requests.
    pub fn is_large(&self, query: &Query) -> bool {
        match &self.source {
            Source::State(store, _) => store.is_large(query),
            Source::Reply(reply) => reply.answer.rows() > SMALL_ROWS_MAX,
        }
    }

    /// About how much memory the answer takes at most.
    pub fn bytes(&self, query: &Query) -> usize {
        match &self.source {
            Source::State(..) => self.rows(query) * STATE_ROW_BYTES,
            Source::Reply(_) => self.rows(query) * REPLY_ROW_BYTES,
        }
    }

    /// About how many rows the answer has at most.
    pub fn rows(&self, query: &Query) -> usize {
        match &self.source {
            Source::State(store, _) => store.rows(query),
            Source::Reply(reply) => reply.answer.rows(),
        }
    }

    /// `X-Consul-Index`.
    pub fn index(&self, query: &Query) -> u64 {
        match &self.source {
            Source::State(store, _) => store.index_of(query),
            Source::Reply(reply) => reply.index.max(1),
        }
    }

    /// The version of the answer.
    pub fn version(&self, query: &Query) -> Version {
        match &self.source {
            Source::State(store, holder) => {
                let matters = |holder: &&SharedResolvedToken| {
                    !(query.is_of_catalog() && holder.sees_catalog())
                };
                Version::State(
                    store.changed_index(query),
                    holder.as_ref().filter(matters).cloned(),
                )
            }
            Source::Reply(reply) => Version::Reply(Arc::downgrade(reply)),
        }
    }

    /// The state, if this server has it and the token may read all nodes and services.
    pub fn whole_catalog(&self) -> Option<&Store> {
        match &self.source {
            Source::State(store, holder)
                if holder.as_ref().is_none_or(|holder| holder.sees_catalog()) =>
            {
                Some(store)
            }
            Source::State(..) | Source::Reply(_) => None,
        }
    }

    /// Builds the answer, on the pool if it is large. The caller then goes on there until it waits.
    pub async fn reply(self, query: &Query) -> Reply {
        if self.is_large(query) {
            agent_env::move_to_pool().await;
        }
        self.reply_here(query)
    }

    /// Builds the answer on the calling thread, without what the token may not read.
    pub fn reply_here(self, query: &Query) -> Reply {
        let (store, holder) = match self.source {
            Source::State(store, holder) => (store, holder),
            Source::Reply(reply) => {
                return Reply {
                    known_leader: self.known_leader,
                    last_contact: self.last_contact,
                    ..Arc::unwrap_or_clone(reply)
                };
            }
        };
        let limited = holder.as_ref().and_then(|holder| match query {
            Query::Txn(ops) => match refused_txn(holder, &store, ops)? {
                Outcome::TxnFailed(errors) => Some(Answer::Txn(Err(errors))),
                _ => None,
            },
            query => holder.broader_query(query).map(|other| store.query(&other)),
        });
        let mut answer = limited.unwrap_or_else(|| store.query(query));
        let filtered = holder.is_some_and(|holder| holder.filter(query, &mut answer));
        Reply {
            answer,
            index: store.index_of(query),
            known_leader: self.known_leader,
            last_contact: self.last_contact,
            filtered,
        }
    }
}

/// The refusal of a transaction with operations that the token does not allow, if so.
pub(crate) fn refused_txn(holder: &ResolvedToken, store: &Store, ops: &[TxnOp]) -> Option<Outcome> {
    let errors = holder.check_txn(store, ops);
    (!errors.is_empty()).then_some(Outcome::TxnFailed(errors))
}
