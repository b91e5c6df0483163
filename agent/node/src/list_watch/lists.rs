//! The lists that other agents watch on this server.

use std::sync::Arc;

use tokio::sync::Mutex;
use uuid::Uuid;

use super::versions::Versions;
use super::{UNUSED_TIME_MAX, hash};
use crate::bounded_cache::{BoundedCache, MemoryLimit, Reservation};
use crate::route::found::Source;
use crate::{Caller, Found, Scope, Server, Version};
use agent_metrics::{Counter, Metrics};
use agent_rpc::{ListUpdate, ListVersion, WatchReply};
use agent_state::{Query, SMALL_ROWS_MAX};

/// Minimum length of a watched list. A shorter list gains nothing from patches.
const ROWS_MIN: usize = 2;

/// Estimated memory of a list apart from its rows.
const LIST_BYTES: usize = 1024;

pub(crate) struct WatchedLists {
    lists: BoundedCache<Uuid, List>,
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
}

struct Content {
    versions: Versions,
    /// The source from which the newest version was built. It omits the permissions, which are part of the list's key.
    origin: Version,
    filtered: bool,
    _memory: Reservation,
}

impl WatchedLists {
    pub(crate) fn new(memory_limit: MemoryLimit, metrics: &Metrics) -> Self {
        let replies = |kind| metrics.counter("rpc.watch.replies", &[("kind", kind)]);
        Self {
            lists: BoundedCache::new(UNUSED_TIME_MAX).with_memory_limit(memory_limit),
            whole_replies: replies("whole"),
            patch_replies: replies("changes"),
        }
    }

    pub(crate) fn watcher(&self, copy: Option<ListVersion>) -> Watcher {
        Watcher {
            copy,
            _list: copy.and_then(|copy| self.lists.get(&copy.list)),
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
        let list = match watched.lists.get(&key) {
            Some(list) => list,
            None => self.begin_list(key, query, found).await?,
        };

        let (index, origin) = match found.source() {
            Source::State(store, _) => {
                let indexes = store.indexes(query);
                (indexes.shown, Version::State(indexes.changed, None))
            }
            Source::Reply(reply) => (reply.index, found.version(query)),
        };

        let mut content = list.content.lock().await;
        if content
            .as_ref()
            .is_none_or(|content| content.origin != origin)
        {
            if found.is_large(query) {
                agent_env::move_to_pool().await;
            }
            *content = self.next_content(content.take(), origin, query, found);
        }
        let Some(Content {
            versions, filtered, ..
        }) = &*content
        else {
            watched.lists.remove(&key, &list);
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
        let list = || List {
            content: Mutex::default(),
        };
        Some(lists.get_or_insert_with(key, list))
    }

    /// Adds `found` as the newest version. `None` if there is no memory for it.
    fn next_content(
        &self,
        before: Option<Content>,
        origin: Version,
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

/// The cache key of a list, which is also its ID. Watchers with the same key may read the same rows.
///
/// If another server has filtered the reply, this server does not know which permissions were applied. The key then contains
/// that server's ID of the list, or else the caller's token.
fn key_of(scope: &Scope, query: &Query, found: &Found) -> Uuid {
    match found.source() {
        Source::State(_, permissions) => hash(&(query, "state", permissions.digest_for(query))),
        Source::Reply(reply) if let Some(list) = reply.list => {
            hash(&(query, "list", list, &scope.remote_datacenter))
        }
        Source::Reply(_) => {
            let secret = match &scope.caller {
                Caller::Agent => None,
                Caller::Token(secret) => Some(secret),
            };
            hash(&(query, "reply", secret, &scope.remote_datacenter))
        }
    }
}
