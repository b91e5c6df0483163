//! What a read has found, before its answer is built.
//!
//! Waiting, consistency and permissions are settled by then. So requests that have found the same can share one answer,
//! and a large one can be built on the pool.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use serde::Serialize;
use tokio::sync::OwnedSemaphorePermit;

use agent_acl::{Denied, Permissions};
use agent_rpc::Reply;
use agent_state::{Answer, Node, Query, SMALL_ROWS_MAX, Service, ServiceHealth, Store};

/// Estimated memory of a row in an answer: pointers into the state or the name of a key, and a decoded copy.
const STATE_ROW_BYTES: usize = 48;
const REPLY_ROW_BYTES: usize = 640;

/// About how much memory so many decoded rows take, with their texts, which may have any length.
pub(crate) fn decoded_bytes(rows: usize, content: &impl Serialize) -> usize {
    rows * REPLY_ROW_BYTES + encoded_bytes(content)
}

fn encoded_bytes(content: &impl Serialize) -> usize {
    let size = postcard::ser_flavors::Size::default();
    postcard::serialize_with_flavor(content, size).unwrap_or(0)
}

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

pub(crate) enum Source {
    /// A version of this server's state, and the token that limits the answer.
    State(Arc<Store>, Permissions),
    /// The reply of another agent, which other reads may have too.
    Reply(Arc<Reply>),
}

/// Identifies an answer: reads of the same query with equal versions have the same.
#[derive(Clone)]
pub enum Version {
    /// The index of the answer's last change, and the permissions unless they make no difference.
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
    /// A version of the state, for a query.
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

    /// The memory of a row of the answer, without its texts.
    pub(crate) fn row_bytes(&self, query: &Query) -> usize {
        match (&self.source, query) {
            (Source::Reply(_), _) | (_, Query::Merged(_)) => REPLY_ROW_BYTES,
            (Source::State(..), _) => STATE_ROW_BYTES,
        }
    }

    /// About how much memory the answer takes that was built from this.
    pub(crate) fn bytes_of(&self, query: &Query, answer: &Answer) -> usize {
        let owns_texts = matches!(self.source, Source::Reply(_))
            || matches!(query, Query::KvKeys { .. } | Query::Merged(_));
        let text_bytes = if owns_texts { encoded_bytes(answer) } else { 0 };
        answer.rows() * self.row_bytes(query) + text_bytes
    }

    pub(crate) fn source(&self) -> &Source {
        &self.source
    }

    /// Builds the answer on the calling thread. Also returns whether ACLs hide a part.
    pub(crate) fn answer(&self, query: &Query) -> (Answer, bool) {
        match &self.source {
            Source::State(store, permissions) => permissions.answer(store, query),
            Source::Reply(reply) => (reply.answer.clone(), reply.filtered),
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

    /// Builds the answer, on the pool if it is large. The caller then goes on there until it waits.
    pub async fn reply(self, query: &Query) -> Reply {
        if self.is_large(query) {
            agent_env::move_to_pool().await;
        }
        self.reply_here(query)
    }

    /// Builds the answer on the calling thread, without what the token may not read.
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
