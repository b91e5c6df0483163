//! Lets requests for the same list share one evaluation and one encoding, and bounds the memory of all lists.
//!
//! Each request runs its own blocking wait, consistency check and token check. Only then does it look for a shared body that
//! matches the [`Version`] of its result.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};

use super::list::List;
use super::response::Body;
use agent_node::Version;

/// Memory budget for the rows of all lists that are being sent. Further large reads wait until memory is free.
const ROWS_BYTES_MAX: u32 = 256 << 20;

/// Memory budget for JSON that is cached for other readers. When it is exhausted, readers encode their own.
const KEPT_BYTES_MAX: usize = 64 << 20;

/// Maximum number of bodies cached for one `Question`. Tokens with different permissions get different bodies.
const VERSIONS_MAX: usize = 8;

/// The memory that large responses may use together. Cloning is cheap.
#[derive(Clone)]
pub(super) struct Memory {
    rows: Arc<Semaphore>,
    kept: Arc<Semaphore>,
}

impl Default for Memory {
    fn default() -> Self {
        Self {
            rows: Arc::new(Semaphore::new(ROWS_BYTES_MAX as usize)),
            kept: Arc::new(Semaphore::new(KEPT_BYTES_MAX)),
        }
    }
}

impl Memory {
    /// Waits until there is memory for the rows of a list. A list larger than the whole budget waits until no other list holds
    /// any.
    pub(super) async fn reserve(&self, bytes: usize) -> OwnedSemaphorePermit {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let permit = self
            .rows
            .clone()
            .acquire_many_owned(bytes.min(ROWS_BYTES_MAX));
        permit.await.expect("the semaphore is never closed")
    }

    /// Reserves memory to cache JSON for other readers, if any is left.
    pub(super) fn keep(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = u32::try_from(bytes).ok()?;
        self.kept.clone().try_acquire_many_owned(bytes).ok()
    }
}

type Key = Arc<[u8]>;

/// The slot for a shared body. The request that builds the body holds the lock.
type Place = Arc<tokio::sync::Mutex<Option<SharedBody>>>;

/// The distinct queries that requests are currently blocked on or reading. Requests for the same query share one entry.
#[derive(Clone, Default)]
pub(super) struct Questions(Arc<Mutex<BTreeMap<Key, Weak<Question>>>>);

/// The shared bodies for one distinct query. It exists as long as any request for that query does.
pub(super) struct Question {
    all: Questions,
    key: Key,
    /// Oldest first.
    versions: Mutex<Vec<(Version, Place)>>,
}

/// A body, and whether ACLs removed something from it.
pub(super) struct SharedBody(KeptBody, bool);

enum KeptBody {
    Whole {
        bytes: Bytes,
        _memory: OwnedSemaphorePermit,
    },
    /// A weak reference, so that the list lives only while it is being read. Otherwise idle watchers would pin its memory.
    List(Weak<List>),
}

impl Questions {
    /// Returns the `Question` with this key, creating it if needed. The key must cover everything that the body depends on,
    /// except the [`Version`].
    pub(super) fn join(&self, key: &[u8]) -> Arc<Question> {
        let mut all = self.0.lock();
        if let Some(question) = all.get(key).and_then(Weak::upgrade) {
            return question;
        }
        let question = Arc::new(Question {
            all: self.clone(),
            key: key.into(),
            versions: Mutex::default(),
        });
        all.insert(question.key.clone(), Arc::downgrade(&question));
        question
    }
}

impl Question {
    /// Locks the slot for a version's body, waiting while another request is building it.
    pub(super) async fn lock(&self, version: Version) -> OwnedMutexGuard<Option<SharedBody>> {
        let place = {
            let mut versions = self.versions.lock();
            let known = versions.iter().find(|(known, _)| *known == version);
            known.map(|(_, place)| place.clone()).unwrap_or_else(|| {
                versions.retain(|(known, _)| known.is_as_recent_as(&version));
                if versions.len() >= VERSIONS_MAX {
                    versions.remove(0);
                }
                let place = Arc::default();
                versions.push((version, Arc::clone(&place)));
                place
            })
        };
        place.lock_owned().await
    }
}

impl Drop for Question {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        // Another request may have replaced the entry already.
        if all
            .get(&self.key)
            .is_some_and(|entry| entry.strong_count() == 0)
        {
            all.remove(&self.key);
        }
    }
}

impl SharedBody {
    /// Keeps a body for other requests, if there is memory for that.
    pub(super) fn of(body: &Body, is_filtered: bool, memory: &Memory) -> Option<Self> {
        let kept = match body {
            Body::Whole(bytes) => KeptBody::Whole {
                _memory: memory.keep(bytes.len())?,
                bytes: bytes.clone(),
            },
            Body::List(list) => KeptBody::List(Arc::downgrade(list)),
            Body::Stream(_) => return None,
        };
        Some(Self(kept, is_filtered))
    }

    /// The body, if it still exists, and whether ACLs removed something from it.
    pub(super) fn get(&self) -> Option<(Body, bool)> {
        let body = match &self.0 {
            KeptBody::Whole { bytes, .. } => Body::Whole(bytes.clone()),
            KeptBody::List(list) => Body::List(list.upgrade()?),
        };
        Some((body, self.1))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn shared_response_body_is_built_once_per_index_and_freed_after_the_last_request() {
        let questions = Questions::default();
        let memory = Memory::default();
        let first = questions.join(b"a");
        let other = questions.join(b"a");
        let version = |index| Version::State(index, None);
        let mut place = first.lock(version(7)).await;
        assert!(other.lock(version(7)).now_or_never().is_none());
        *place = SharedBody::of(&Body::Whole("[]".into()), true, &memory);
        drop((place, first));
        assert!(other.lock(version(7)).await.is_some());
        assert!(questions.join(b"b").lock(version(7)).await.is_none());
        assert!(other.lock(version(8)).await.is_none());
        assert_eq!(memory.kept.available_permits(), KEPT_BYTES_MAX);
        drop(other);
        assert!(questions.0.lock().is_empty());
    }

    #[tokio::test]
    async fn list_larger_than_the_memory_budget_is_served_while_other_lists_wait() {
        let memory = Memory::default();
        let all = memory.reserve(usize::MAX).await;
        assert!(memory.reserve(1).now_or_never().is_none());
        drop(all);
        assert!(memory.reserve(1).now_or_never().is_some());
        assert!(memory.keep(KEPT_BYTES_MAX + 1).is_none());
    }
}
