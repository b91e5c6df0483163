//! State shared by the blocking queries on one topic.

use parking_lot::Mutex;
use tokio::sync::Notify;

use agent_state::{Indexes, Query, Store};

/// Wakes the queries on a topic. For a large prefix it also caches the indexes, because computing them scans all its keys.
#[derive(Default)]
pub(super) struct WaitList {
    pub(super) changed: Notify,
    memo: Mutex<Memo>,
}

#[derive(Default)]
struct Memo {
    /// The topic is the same in all published versions of the store from this log index on.
    unchanged_since: Option<u64>,
    /// The cached indexes, with the [`Store::reaped_index`] at which they were computed. They stay valid until the topic or the
    /// reaped index changes.
    known: Option<(u64, Indexes)>,
}

impl Memo {
    fn covers(&self, store: &Store) -> bool {
        self.unchanged_since
            .is_some_and(|since| store.last_index() >= since)
    }
}

impl WaitList {
    /// Starts tracking changes from `index`, the log index of the current store. Does nothing if the list has had a waiter
    /// before.
    pub(super) fn begin_at(&self, index: u64) {
        self.memo.lock().unchanged_since.get_or_insert(index);
    }

    /// Records that the topic changes at this log index, and clears the cache. Call it before that version of the store is
    /// published.
    pub(super) fn record_change(&self, index: u64) {
        *self.memo.lock() = Memo {
            unchanged_since: Some(index),
            known: None,
        };
    }

    /// Whether [`Self::indexes`] would take long.
    pub(super) fn is_slow(&self, store: &Store, query: &Query) -> bool {
        query.key_prefix().is_some() && self.known(store).is_none() && store.has_slow_index(query)
    }

    pub(super) fn indexes(&self, store: &Store, query: &Query) -> Indexes {
        if query.key_prefix().is_none() {
            return store.indexes(query);
        }
        if let Some(indexes) = self.known(store) {
            return indexes;
        }

        // The indexes of an empty prefix also change when unrelated keys change. They are never cached, because computing them is
        // never slow.
        let indexes = store.indexes(query);
        if store.has_slow_index(query) {
            let mut memo = self.memo.lock();
            if memo.covers(store) {
                memo.known = Some((store.reaped_index(), indexes));
            }
        }
        indexes
    }

    fn known(&self, store: &Store) -> Option<Indexes> {
        let memo = self.memo.lock();
        let (reaped, indexes) = memo.known?;
        (memo.covers(store) && reaped == store.reaped_index()).then_some(indexes)
    }
}
