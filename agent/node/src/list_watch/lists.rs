//! The lists that other agents watch on this server.

use std::sync::{Arc, Weak};

use tokio::sync::{Mutex, OwnedSemaphorePermit};
use uuid::Uuid;

use super::hash;
use super::kept::Kept;
use super::versions::Versions;
use crate::route::found::Source;
use crate::{Caller, Found, Reply, Scope, Server};
use agent_metrics::{Counter, Metrics};
use agent_raft::IndexCache;
use agent_rpc::{ListUpdate, ListVersion, WatchReply};
use agent_state::{Query, SMALL_ROWS_MAX};

/// Minimum length of a watched list. A shorter list gains nothing from patches.
const ROWS_MIN: usize = 2;

/// Estimated memory of a list apart from its rows.
const LIST_BYTES: usize = 1024;

pub(crate) struct WatchedLists {
    lists: Kept<List>,
    whole_replies: Counter,
    patch_replies: Counter,
}

/// A blocking query from an agent that can keep a copy of the list.
pub(crate) struct Watcher {
    copy: Option<ListVersion>,
    /// Keeps the list cached while the request waits.
    _list: Option<Arc<List>>,
}

/// The answers to one query for callers with the same permissions.
struct List {
    /// The cached versions of the list. The first watcher that sees a change builds the new version, while the others wait for
    /// this lock.
    content: Mutex<Option<Content>>,
    indexes: IndexCache,
}

struct Content {
    versions: Versions,
    /// The source from which the newest version was built.
    origin: Origin,
    filtered: bool,
    _memory: OwnedSemaphorePermit,
}

/// The source of a list's answer. Reads with the same origin have the same answer.
enum Origin {
    /// This server's state, with the index of the answer's last change.
    State(u64),
    Reply(Weak<Reply>),
}

impl Origin {
    fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::State(own), Self::State(other)) => own == other,
            (Self::Reply(own), Self::Reply(other)) => own.ptr_eq(other),
            _ => false,
        }
    }
}

impl WatchedLists {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let replies = |kind| metrics.counter("rpc.watch.replies", &[("kind", kind)]);
        Self {
            lists: Kept::default(),
            whole_replies: replies("whole"),
            patch_replies: replies("changes"),
        }
    }

    pub(crate) fn watcher(&self, copy: Option<ListVersion>) -> Watcher {
        Watcher {
            copy,
            _list: copy.and_then(|copy| self.lists.get(copy.list)),
        }
    }
}

impl Server {
    /// The reply that updates the watcher's copy to `found`. `None` if this server does not cache the list, because it is too
    /// short or there is no memory for it.
    pub(crate) async fn reply_to_watcher(
        &self,
        watcher: &Watcher,
        scope: &Scope,
        query: &Query,
        found: &Found,
    ) -> Option<WatchReply> {
        let watched = &self.watched_lists;
        let key = key_of(scope, query, found);
        let list = match watched.lists.get(key) {
            Some(list) => list,
            None => self.begin_list(key, query, found).await?,
        };

        let (index, origin) = match found.source() {
            Source::State(store, _) => {
                let indexes = list.indexes.get(store, query).await;
                (indexes.shown, Origin::State(indexes.changed))
            }
            Source::Reply(reply) => (reply.index, Origin::Reply(Arc::downgrade(reply))),
        };

        let mut content = list.content.lock().await;
        if !(content.as_ref()).is_some_and(|content| content.origin.is_same(&origin)) {
            if found.is_large(query) {
                agent_env::move_to_pool().await;
            }
            *content = self.next_content(content.take(), origin, query, found);
        }
        let Some(Content {
            versions, filtered, ..
        }) = &*content
        else {
            watched.lists.remove(key);
            return None;
        };

        let copy = watcher.copy.filter(|copy| copy.list == key);
        let update = versions.update_from(copy.map(|copy| copy.number));
        match update {
            ListUpdate::Whole(_) => watched.whole_replies.count(),
            ListUpdate::Patches(_) => watched.patch_replies.count(),
        }
        Some(WatchReply {
            version: ListVersion {
                list: key,
                number: versions.number(),
            },
            update,
            index: index.max(1),
            known_leader: found.known_leader,
            last_contact: found.last_contact,
            filtered: *filtered,
        })
    }

    async fn begin_list(&self, key: Uuid, query: &Query, found: &Found) -> Option<Arc<List>> {
        if found.is_large(query) {
            agent_env::move_to_pool().await;
        }
        let rows = found.rows(query);
        if rows < ROWS_MIN {
            return None;
        }

        // Check the memory first, to avoid building a large list that does not fit.
        let lists = &self.watched_lists.lists;
        if rows > SMALL_ROWS_MAX {
            drop(lists.reserve(LIST_BYTES + rows * found.row_bytes(query))?);
        }
        let list = List {
            content: Mutex::default(),
            indexes: self.shared.index_cache(query),
        };
        Some(lists.insert(key, list))
    }

    /// Adds `found` as the newest version. `None` if there is no memory for it.
    fn next_content(
        &self,
        before: Option<Content>,
        origin: Origin,
        query: &Query,
        found: &Found,
    ) -> Option<Content> {
        let (answer, filtered) = found.answer(query);
        let answer_bytes = found.bytes_of(query, &answer);
        let versions = match before.map(|content| content.versions) {
            Some(mut versions) => {
                versions.push(answer);
                versions
            }
            None => Versions::new(answer, self.env.random.next_u64()),
        };

        let bytes = LIST_BYTES + answer_bytes + versions.patch_bytes();
        Some(Content {
            versions,
            origin,
            filtered,
            _memory: self.watched_lists.lists.reserve(bytes)?,
        })
    }
}

/// The cache key of a list. Watchers with the same key may read the same rows. If another server has already filtered the reply,
/// the key contains the caller's token, because this server does not know which permissions were applied.
fn key_of(scope: &Scope, query: &Query, found: &Found) -> Uuid {
    match found.source() {
        Source::State(_, permissions) => hash(&(query, "state", permissions.digest_for(query))),
        Source::Reply(_) => {
            let secret = match &scope.caller {
                Caller::Agent => None,
                Caller::Token(secret) => Some(secret),
            };
            hash(&(query, "reply", secret, &scope.remote_datacenter))
        }
    }
}
