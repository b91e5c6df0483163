//! The entries of the agent cache, limited in number and in bytes. Pure.

use std::collections::BTreeMap;

use tokio::time::Instant;

/// Maximum number of entries, and maximum estimated memory of their results. Beyond these, the least recently read entries are
/// evicted.
const ENTRIES_MAX: usize = 4096;
const BYTES_MAX: usize = 256 << 20;

pub(super) struct Entries<K, V> {
    all: BTreeMap<K, Slot<V>>,
    bytes: usize,
}

pub(super) struct Slot<V> {
    pub(super) value: V,
    /// Time of the last read.
    pub(super) used: Instant,
    bytes: usize,
}

impl<K, V> Default for Entries<K, V> {
    fn default() -> Self {
        Self {
            all: BTreeMap::new(),
            bytes: 0,
        }
    }
}

impl<K: Ord + Clone, V> Entries<K, V> {
    /// Returns an entry without updating its last read time.
    pub(super) fn peek(&self, key: &K) -> Option<&Slot<V>> {
        self.all.get(key)
    }

    pub(super) fn read(&mut self, key: &K, now: Instant) -> Option<&V> {
        let slot = self.all.get_mut(key)?;
        slot.used = now;
        Some(&slot.value)
    }

    /// Adds an entry that has no result yet.
    pub(super) fn insert(&mut self, key: K, value: V, used: Instant) {
        self.remove(&key);
        self.all.insert(
            key.clone(),
            Slot {
                value,
                used,
                bytes: 0,
            },
        );
        self.make_room_for(&key);
    }

    /// Sets the size of an entry's result, and evicts other entries if necessary. An entry that alone exceeds the limit is kept
    /// until the cache next changes.
    pub(super) fn resize(&mut self, key: &K, bytes: usize) {
        if let Some(slot) = self.all.get_mut(key) {
            self.bytes = self.bytes - slot.bytes + bytes;
            slot.bytes = bytes;
            self.make_room_for(key);
        }
    }

    pub(super) fn remove(&mut self, key: &K) {
        if let Some(slot) = self.all.remove(key) {
            self.bytes -= slot.bytes;
        }
    }

    fn make_room_for(&mut self, kept: &K) {
        while self.all.len() > ENTRIES_MAX || self.bytes > BYTES_MAX {
            let others = self.all.iter().filter(|(key, _)| *key != kept);
            let Some((oldest, _)) = others.min_by_key(|(_, slot)| slot.used) else {
                return;
            };
            self.remove(&oldest.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn least_recently_read_entries_are_evicted() {
        let start = Instant::now();
        let at = |seconds: usize| start + Duration::from_secs(seconds as u64);
        let keys = |entries: &Entries<usize, ()>| entries.all.keys().copied().collect::<Vec<_>>();
        let mut entries = Entries::default();
        for key in 0..3 {
            entries.insert(key, (), at(key));
            entries.resize(&key, BYTES_MAX / 3);
        }
        entries.read(&0, at(3));
        entries.resize(&2, BYTES_MAX / 2);
        assert_eq!(keys(&entries), [0, 2]);
        entries.resize(&2, BYTES_MAX + 1);
        assert_eq!(keys(&entries), [2]);

        for key in 10..=10 + ENTRIES_MAX {
            entries.insert(key, (), at(key));
        }
        assert_eq!(
            (keys(&entries)[0], entries.all.len(), entries.bytes),
            (11, ENTRIES_MAX, 0)
        );
    }
}
