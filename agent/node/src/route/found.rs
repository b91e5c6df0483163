//! The result of a read, before its answer is built.
//!
//! Blocking, consistency and permissions have already been handled at this point. So requests with the same result can share one
//! answer, and a large answer can be built on the thread pool.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use serde::Serialize;
use tokio::sync::OwnedSemaphorePermit;

use agent_acl::{Denied, Permissions};
use agent_rpc::Reply;
use agent_state::{Answer, Node, Query, SMALL_ROWS_MAX, Service, ServiceHealth, Store};

/// Estimated memory of an answer row that points into the state or holds a key name. The next constant is the estimate for a
/// decoded copy of a row.
const STATE_ROW_BYTES: usize = 48;
const REPLY_ROW_BYTES: usize = 640;

/// Estimated memory of `rows` decoded rows, including their strings, which may have any length.
pub(crate) fn decoded_bytes(rows: usize, content: &impl Serialize) -> usize {
    rows * REPLY_ROW_BYTES + encoded_bytes(content)
}

fn encoded_bytes(content: &impl Serialize) -> usize {
    postcard::serialized_size(content).unwrap_or(0)
}

/// The source from which the answer to a query is built. Pass its methods the same query that produced it.
pub struct Found {
    source: Source,
    /// `X-Consul-KnownLeader`.
    pub known_leader: bool,
    /// `X-Consul-LastContact`.
    pub last_contact: Duration,
    /// For a hit in the agent cache: the time since the servers last confirmed the result.
    pub cache_age: Option<Duration>,
    /// For a client's whole-catalog read: the concurrency permit, held until this read has reserved its memory and built its
    /// answer.
    pub(crate) permit: Option<OwnedSemaphorePermit>,
}

pub(crate) enum Source {
    /// A version of this server's state, and the permissions that filter the answer.
    State(Arc<Store>, Permissions),
    /// The reply of another agent, which may be shared with other reads.
    Reply(Arc<Reply>),
}

/// Identifies an answer: reads of the same query with equal versions have the same answer.
#[derive(Clone)]
pub enum Version {
    /// An answer from the local state: the index of its last change, and the caller's permissions if they affect the answer.
    State(u64, Option<Permissions>),
    /// One reply of another agent.
    Reply(Weak<Reply>),
}

impl PartialEq for Version {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::State(index, own), Self::State(other, theirs)) => {
                let have_same_permissions = match (own, theirs) {
                    (Some(own), Some(theirs)) => own.are_same_as(theirs),
                    _ => own.is_none() && theirs.is_none(),
                };
                index == other && have_same_permissions
            }
            (Self::Reply(reply), Self::Reply(other)) => reply.ptr_eq(other),
            _ => false,
        }
    }
}

impl Version {
    /// Whether this version is at least as recent as `other`, so that a read may still return it after another read has returned
    /// `other`.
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
    /// Creates the result of a query on one version of the state.
    ///
    /// # Errors
    /// If the caller may not run the query.
    pub fn in_state(
        store: Arc<Store>,
        query: &Query,
        permissions: Permissions,
        known_leader: bool,
        last_contact: Duration,
    ) -> Result<Self, Denied> {
        permissions.check(|token| token.check_query(query))?;
        Ok(Self {
            source: Source::State(store, permissions),
            known_leader,
            last_contact,
            cache_age: None,
            permit: None,
        })
    }

    /// Whether building and encoding the answer would hold up other requests.
    pub fn is_large(&self, query: &Query) -> bool {
        match &self.source {
            Source::State(store, permissions) => {
                permissions.rows_up_to(store, query, SMALL_ROWS_MAX + 1) > SMALL_ROWS_MAX
            }
            Source::Reply(reply) => reply.answer.rows() > SMALL_ROWS_MAX,
        }
    }

    /// Estimated upper bound of the answer's memory.
    pub fn bytes(&self, query: &Query) -> usize {
        match &self.source {
            Source::State(..) => self.rows(query) * STATE_ROW_BYTES,
            Source::Reply(_) => self.rows(query) * REPLY_ROW_BYTES,
        }
    }

    /// The memory of one row of the answer, excluding its strings.
    pub(crate) fn row_bytes(&self, query: &Query) -> usize {
        match (&self.source, query) {
            (Source::Reply(_), _) | (_, Query::Merged(_)) => REPLY_ROW_BYTES,
            (Source::State(..), _) => STATE_ROW_BYTES,
        }
    }

    /// Estimated memory of `answer`, which was built from this result.
    pub(crate) fn bytes_of(&self, query: &Query, answer: &Answer) -> usize {
        let owns_texts = matches!(self.source, Source::Reply(_))
            || matches!(query, Query::KvKeys { .. } | Query::Merged(_));
        let text_bytes = if owns_texts { encoded_bytes(answer) } else { 0 };
        answer.rows() * self.row_bytes(query) + text_bytes
    }

    pub(crate) fn source(&self) -> &Source {
        &self.source
    }

    /// Builds the answer on the calling thread. Also returns whether ACLs filtered it.
    pub(crate) fn answer(&self, query: &Query) -> (Answer, bool) {
        match &self.source {
            Source::State(store, permissions) => permissions.answer(store, query),
            Source::Reply(reply) => (reply.answer.clone(), reply.filtered),
        }
    }

    /// Estimated upper bound of the number of rows in the answer.
    pub fn rows(&self, query: &Query) -> usize {
        match &self.source {
            Source::State(store, permissions) => permissions.rows_up_to(store, query, usize::MAX),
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
            Source::State(store, permissions) => {
                let relevant = if query.is_of_catalog() && permissions.sees_catalog() {
                    None
                } else {
                    Some(permissions.clone())
                };
                Version::State(store.changed_index(query), relevant)
            }
            Source::Reply(reply) => Version::Reply(Arc::downgrade(reply)),
        }
    }

    /// The catalog, if this server has it and the token may read all nodes and services.
    pub fn whole_catalog(&self) -> Option<WholeCatalog<'_>> {
        match &self.source {
            Source::State(store, permissions) if permissions.sees_catalog() => {
                Some(WholeCatalog(store))
            }
            Source::State(..) | Source::Reply(_) => None,
        }
    }

    /// Builds the answer, on the thread pool if it is large. The calling task then stays on the pool until it next waits.
    pub async fn reply(self, query: &Query) -> Reply {
        if self.is_large(query) {
            agent_env::move_to_pool().await;
        }
        self.reply_here(query)
    }

    /// Builds the answer on the calling thread, filtered by the token's permissions.
    pub fn reply_here(self, query: &Query) -> Reply {
        let (store, permissions) = match self.source {
            Source::State(store, permissions) => (store, permissions),
            Source::Reply(reply) => {
                return Reply {
                    known_leader: self.known_leader,
                    last_contact: self.last_contact,
                    ..Arc::unwrap_or_clone(reply)
                };
            }
        };
        let (answer, filtered) = permissions.answer(&store, query);
        Reply {
            answer,
            index: store.index_of(query),
            known_leader: self.known_leader,
            last_contact: self.last_contact,
            filtered,
            list: None,
        }
    }
}

/// The nodes and services of a state, for a caller who may read all of them. It gives access to no other table.
#[derive(Clone, Copy)]
pub struct WholeCatalog<'a>(&'a Store);

impl<'a> WholeCatalog<'a> {
    /// See [`Store::service_names`].
    pub fn service_names(self) -> impl Iterator<Item = (&'a str, Option<&'a str>)> {
        self.0.service_names()
    }

    /// See [`Store::instances`].
    pub fn instances(
        self,
        meta: &'a BTreeMap<String, String>,
    ) -> impl Iterator<Item = (&'a Node, &'a Service)> {
        self.0.instances(meta)
    }

    /// See [`Store::service_versions`].
    pub fn service_versions(self) -> BTreeMap<Arc<str>, [u64; 2]> {
        self.0.service_versions()
    }

    /// See [`Store::instances_and_proxies`].
    pub fn instances_and_proxies(self, service: &str) -> Vec<ServiceHealth> {
        self.0.instances_and_proxies(service)
    }
}
