//! A cache that is bounded in entries, in memory and in idle time. It holds everything that a read leaves for later reads: the
//! agent cache, both sides of watched lists, and the web interface's summaries.
//!
//! A value is *in use* while a reference to it exists outside the cache. Such a value is never evicted, because that would free
//! no memory.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

/// A cache may use the agent's memory limit divided by `MEMORY_FRACTION`, and at most `BYTES_MAX`.
const MEMORY_FRACTION: u64 = 8;
const BYTES_MAX: u64 = 256 << 20;

/// Interval at which unused values are dropped, and the memory limit is read again. A pod can be resized while it runs.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// Number of values in use after which one search for a value to evict gives up. The next search continues behind them.
const SKIPPED_MAX: usize = 256;

/// Returns the memory that the agent may use, in bytes.
pub(crate) type MemoryLimit = fn() -> Option<u64>;

/// Values by key. The least recently used ones are evicted when the cache is full.
pub struct BoundedCache<K, V>(Arc<Mutex<Slots<K, V>>>);

/// Memory that counts against the limit of a cache until it is dropped.
pub(crate) struct Reservation {
    bytes: usize,
    reserved_bytes: Arc<AtomicUsize>,
}

struct Slots<K, V> {
    by_key: BTreeMap<K, Slot<V>>,
    /// The keys by [`Slot::queued`]. A lookup does not reorder the queue, so that it stays cheap: [`Slots::evict`] does.
    queue: BTreeMap<u64, K>,
    /// Counts the uses of all values, and so orders them.
    clock: u64,
    unused_time_max: Duration,
    entries_max: usize,
    memory_limit: MemoryLimit,
    bytes_max: usize,
    reserved_bytes: Arc<AtomicUsize>,
    /// Whether the task that calls [`Slots::sweep`] is running. An empty cache has no task.
    is_swept: bool,
}

struct Slot<V> {
    value: Arc<V>,
    /// The clock at the last use, and at the use by which the slot is queued.
    used: u64,
    queued: u64,
    /// Number of sweeps since the last use.
    idle_sweeps: u32,
}

impl<K: Ord + Clone + Send + 'static, V: Send + Sync + 'static> BoundedCache<K, V> {
    /// Creates a cache that drops a value once it has been unused for `unused_time_max`, or up to 30 seconds later.
    pub fn new(unused_time_max: Duration) -> Self {
        Self(Arc::new(Mutex::new(Slots {
            by_key: BTreeMap::new(),
            queue: BTreeMap::new(),
            clock: 0,
            unused_time_max,
            entries_max: usize::MAX,
            memory_limit: || None,
            bytes_max: 0,
            reserved_bytes: Arc::default(),
            is_swept: false,
        })))
    }

    pub(crate) fn with_entries_max(self, entries_max: usize) -> Self {
        self.0.lock().entries_max = entries_max;
        self
    }

    pub(crate) fn with_memory_limit(self, memory_limit: MemoryLimit) -> Self {
        self.0.lock().memory_limit = memory_limit;
        self
    }

    pub(crate) fn get(&self, key: &K) -> Option<Arc<V>> {
        self.0.lock().get(key)
    }

    /// Returns the value of a key, which `create` makes if there is none.
    pub fn get_or_insert_with(&self, key: K, create: impl FnOnce() -> V) -> Arc<V> {
        let mut slots = self.0.lock();
        if let Some(value) = slots.get(&key) {
            return value;
        }

        self.start_sweeping(&mut slots);
        while slots.by_key.len() >= slots.entries_max && slots.evict() {}
        slots.insert(key, create())
    }

    /// The most recently used value in a range of keys. This lookup does not count as a use.
    pub(crate) fn peek(&self, keys: impl RangeBounds<K>) -> Option<Arc<V>> {
        let slots = self.0.lock();
        let (_, slot) = slots.by_key.range(keys).max_by_key(|(_, slot)| slot.used)?;
        Some(slot.value.clone())
    }

    /// Removes `value`, unless the key has another value by now.
    pub(crate) fn remove(&self, key: &K, value: &Arc<V>) {
        let mut slots = self.0.lock();
        if let Some(slot) = slots.by_key.get(key)
            && Arc::ptr_eq(&slot.value, value)
        {
            let queued = slot.queued;
            slots.queue.remove(&queued);
            slots.by_key.remove(key);
        }
    }

    pub(crate) fn clear(&self) {
        let mut slots = self.0.lock();
        slots.queue.clear();
        slots.by_key.clear();
    }

    /// Reserves memory for a value, and evicts other values if necessary. The caller must store the reservation in the value.
    /// `None` if the values in use leave too little memory.
    pub(crate) fn reserve(&self, bytes: usize) -> Option<Reservation> {
        let mut slots = self.0.lock();
        self.start_sweeping(&mut slots);
        slots.make_room(bytes).then(|| {
            slots.reserved_bytes.fetch_add(bytes, Ordering::Relaxed);
            Reservation {
                bytes,
                reserved_bytes: slots.reserved_bytes.clone(),
            }
        })
    }

    fn start_sweeping(&self, slots: &mut Slots<K, V>) {
        if !std::mem::replace(&mut slots.is_swept, true) {
            slots.read_memory_limit();
            let sweep = Self::sweep_until_empty(Arc::downgrade(&self.0));
            agent_env::for_all_requests(|| agent_env::spawn(sweep));
        }
    }

    async fn sweep_until_empty(slots: Weak<Mutex<Slots<K, V>>>) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let Some(slots) = slots.upgrade() else {
                return;
            };

            let mut slots = slots.lock();
            slots.sweep();
            if slots.by_key.is_empty() {
                slots.is_swept = false;
                return;
            }
        }
    }
}

impl<K: Ord + Clone, V> Slots<K, V> {
    fn get(&mut self, key: &K) -> Option<Arc<V>> {
        let slot = self.by_key.get_mut(key)?;
        slot.mark_used(&mut self.clock);
        Some(slot.value.clone())
    }

    fn insert(&mut self, key: K, value: V) -> Arc<V> {
        self.clock += 1;
        let value = Arc::new(value);
        let slot = Slot {
            value: value.clone(),
            used: self.clock,
            queued: self.clock,
            idle_sweeps: 0,
        };
        self.queue.insert(slot.queued, key.clone());
        self.by_key.insert(key, slot);
        value
    }

    /// Evicts values until `bytes` are free. Returns whether that has succeeded.
    fn make_room(&mut self, bytes: usize) -> bool {
        let Some(reserved_max) = self.bytes_max.checked_sub(bytes) else {
            return false;
        };
        while self.reserved_bytes.load(Ordering::Relaxed) > reserved_max {
            if !self.evict() {
                return false;
            }
        }
        true
    }

    /// Evicts the least recently used value that is not in use. Returns whether it has found one.
    fn evict(&mut self) -> bool {
        let mut skipped = 0;
        while skipped < SKIPPED_MAX.min(self.by_key.len())
            && let Some((queued, key)) = self.queue.pop_first()
        {
            let slot = self.by_key.get_mut(&key).expect("a queued key has a slot");
            if slot.used == queued {
                if !slot.is_in_use() {
                    self.by_key.remove(&key);
                    return true;
                }
                slot.mark_used(&mut self.clock);
                skipped += 1;
            }
            slot.queued = slot.used;
            self.queue.insert(slot.queued, key);
        }
        false
    }

    /// Drops the values that have been unused for too long, or that exceed a lowered memory limit.
    fn sweep(&mut self) {
        self.by_key.retain(|_, slot| {
            if slot.is_in_use() {
                slot.mark_used(&mut self.clock);
                return true;
            }
            let is_expired = SWEEP_INTERVAL * slot.idle_sweeps >= self.unused_time_max;
            slot.idle_sweeps += 1;
            if is_expired {
                self.queue.remove(&slot.queued);
            }
            !is_expired
        });

        self.read_memory_limit();
        self.make_room(0);
    }

    fn read_memory_limit(&mut self) {
        let share = (self.memory_limit)().map_or(BYTES_MAX, |bytes| bytes / MEMORY_FRACTION);
        self.bytes_max = share.min(BYTES_MAX) as usize;
    }
}

impl<V> Slot<V> {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.value) > 1
    }

    fn mark_used(&mut self, clock: &mut u64) {
        *clock += 1;
        self.used = *clock;
        self.idle_sweeps = 0;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.reserved_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
