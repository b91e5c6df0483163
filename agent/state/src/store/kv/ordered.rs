//! The entries of the KV store, ordered by key.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;

use super::entry::{Extra, KvEntry, Row};

/// The entries, ordered by key.
///
/// A row contains its key, so the row itself is the map's key. The map's inner nodes hold copies of some map keys, at most one
/// for each leaf. They keep a copy even when its entry is replaced or deleted, so a replaced row may stay in memory. Rows are
/// therefore kept small: a long value is stored in the map's value instead, which only leaves hold.
#[derive(Clone, Default)]
pub(in crate::store) struct OrderedEntries {
    map: OrdMap<ByKey, Option<Arc<Extra>>>,
}

impl OrderedEntries {
    pub(in crate::store) fn len(&self) -> usize {
        self.map.len()
    }

    pub(in crate::store) fn get(&self, key: &str) -> Option<KvEntry> {
        self.map.get_key_value(key.as_bytes()).map(entry)
    }

    /// Adds an entry, or replaces the one with its key.
    pub(super) fn insert(&mut self, entry: KvEntry) {
        // This replaces the key of the map, too, unlike maps of the standard library.
        self.map.insert(ByKey(entry.row), entry.extra);
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.map.remove(key.as_bytes());
    }

    pub(in crate::store) fn iter(&self) -> impl Iterator<Item = KvEntry> {
        self.map.iter().map(entry)
    }

    pub(in crate::store) fn with_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = KvEntry> {
        self.starting_at(prefix, prefix.as_bytes())
    }

    /// The entries whose key has this prefix, and is at least `from`.
    pub(super) fn starting_at<'a>(
        &'a self,
        prefix: &'a str,
        from: &[u8],
    ) -> impl Iterator<Item = KvEntry> + use<'a> {
        self.range(prefix, from).map(entry)
    }

    /// The rows whose key has this prefix, beginning at the key `from`.
    pub(super) fn rows<'a>(
        &'a self,
        prefix: &'a str,
        from: &str,
    ) -> impl Iterator<Item = &'a Row> + use<'a> {
        self.range(prefix, from.as_bytes()).map(|(key, _)| &key.0)
    }

    fn range<'a>(
        &'a self,
        prefix: &'a str,
        from: &[u8],
    ) -> impl Iterator<Item = (&'a ByKey, &'a Option<Arc<Extra>>)> + use<'a> {
        self.map
            .range::<_, [u8]>((Bound::Included(from), Bound::Unbounded))
            .take_while(move |(key, _)| key.0.key_bytes().starts_with(prefix.as_bytes()))
    }
}

fn entry((key, extra): (&ByKey, &Option<Arc<Extra>>)) -> KvEntry {
    KvEntry {
        row: key.0.clone(),
        extra: extra.clone(),
    }
}

impl PartialEq for OrderedEntries {
    /// Compares whole entries. Comparing the maps would compare only the key of each row.
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

/// A row that is compared by its key only.
#[derive(Clone)]
struct ByKey(Row);

impl Borrow<[u8]> for ByKey {
    fn borrow(&self) -> &[u8] {
        self.0.key_bytes()
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ByKey {}

impl PartialOrd for ByKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ByKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.key_bytes().cmp(other.0.key_bytes())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::KvMeta;

    fn filled(value: &Bytes) -> OrderedEntries {
        let mut entries = OrderedEntries::default();
        fill(&mut entries, value);
        entries
    }

    /// Writes enough keys for several levels of nodes.
    fn fill(entries: &mut OrderedEntries, value: &Bytes) {
        for number in 0..1000 {
            let key = format!("{number:04}");
            entries.insert(KvEntry::new(&key, value, KvMeta::default()));
        }
    }

    #[test]
    fn tables_with_equal_keys_but_different_values_are_not_equal() {
        let mut entries = filled(&"1".into());
        assert!(entries != filled(&"2".into()));
        fill(&mut entries, &"2".into());
        assert!(entries == filled(&"2".into()));
    }

    #[test]
    fn long_values_are_freed_when_they_are_replaced() {
        let value = Bytes::from(vec![b'x'; 100_000]);
        let mut entries = filled(&value);
        assert!(!value.is_unique());
        fill(&mut entries, &Bytes::new());
        assert!(value.is_unique());
    }
}
