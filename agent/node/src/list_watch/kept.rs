//! A memory-bounded cache that keeps each value for as long as watchers use it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use uuid::Uuid;

/// A value is dropped after it has been unused for one to two times this duration. The delay is needed because applications pause
/// between requests, for example while they reload a proxy.
const UNUSED_TIME: Duration = Duration::from_secs(30);

/// Memory for all values together.
const BYTES_MAX: usize = 256 << 20;

/// A cache of values by key. A value is in use while a reference to it exists outside the cache.
pub(super) struct Kept<V> {
    slots: Arc<Mutex<Slots<V>>>,
    memory: Arc<Semaphore>,
}

struct Slots<V> {
    by_key: BTreeMap<Uuid, Slot<V>>,
    /// Whether the sweeper task, which drops unused values, is running. It does not run on an agent without watchers.
    is_swept: bool,
}

struct Slot<V> {
    value: Arc<V>,
    /// Whether the value was used at or after the last sweep.
    was_used: bool,
}

impl<V> Default for Kept<V> {
    fn default() -> Self {
        let slots = Slots {
            by_key: BTreeMap::new(),
            is_swept: false,
        };
        Self {
            slots: Arc::new(Mutex::new(slots)),
            memory: Arc::new(Semaphore::new(BYTES_MAX)),
        }
    }
}

impl<V: Send + Sync + 'static> Kept<V> {
    pub(super) fn get(&self, key: Uuid) -> Option<Arc<V>> {
        let mut slots = self.slots.lock();
        let slot = slots.by_key.get_mut(&key)?;
        slot.was_used = true;
        Some(slot.value.clone())
    }

    /// Inserts the value unless the key already has one. Returns the stored value.
    pub(super) fn insert(&self, key: Uuid, value: V) -> Arc<V> {
        let mut slots = self.slots.lock();
        if !std::mem::replace(&mut slots.is_swept, true) {
            let sweep = sweep(Arc::downgrade(&self.slots));
            agent_env::for_all_requests(|| tokio::spawn(sweep));
        }

        let slot = slots.by_key.entry(key).or_insert_with(|| Slot {
            value: Arc::new(value),
            was_used: true,
        });
        slot.value.clone()
    }

    pub(super) fn remove(&self, key: Uuid) -> Option<Arc<V>> {
        let slot = self.slots.lock().by_key.remove(&key)?;
        Some(slot.value)
    }

    /// Reserves memory for a value. The caller must store the permit in the value. `None` if there is not enough memory.
    pub(super) fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = u32::try_from(bytes).ok()?;
        self.memory.clone().try_acquire_many_owned(bytes).ok()
    }
}

/// Periodically drops unused values, and ends when the cache is empty.
async fn sweep<V>(slots: Weak<Mutex<Slots<V>>>) {
    loop {
        tokio::time::sleep(UNUSED_TIME).await;
        let Some(slots) = slots.upgrade() else {
            return;
        };

        let mut slots = slots.lock();
        slots.by_key.retain(|_, slot| {
            let is_used = Arc::strong_count(&slot.value) > 1;
            std::mem::replace(&mut slot.was_used, is_used) || is_used
        });
        if slots.by_key.is_empty() {
            slots.is_swept = false;
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn cached_list_is_freed_only_after_its_watchers_are_gone() {
        let kept = Kept::default();
        for _ in 0..2 {
            let watcher = kept.insert(Uuid::nil(), kept.reserve(BYTES_MAX).unwrap());
            sleep(UNUSED_TIME * 10).await;
            drop(watcher);

            sleep(UNUSED_TIME - Duration::from_secs(1)).await;
            assert!(kept.reserve(1).is_none());
            sleep(UNUSED_TIME * 2).await;
            assert!(kept.get(Uuid::nil()).is_none());
        }
    }
}
