//! A map with few entries, for the metadata and the tagged addresses of a row.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A map with string keys, stored in one exactly sized allocation. It is serialised like a `BTreeMap`. A real `BTreeMap`
/// allocates over 500 bytes for its first entry, which would add up to a quarter of the catalog's memory.
#[derive(Clone, PartialEq, Eq)]
pub struct SmallMap<V = String>(Box<[(String, V)]>);

impl<V> SmallMap<V> {
    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&V> {
        self.position(key).ok().map(|at| &self.0[at].1)
    }

    /// Whether there is a value for a key.
    pub fn contains_key(&self, key: &str) -> bool {
        self.position(key).is_ok()
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The entries, by key.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &V)> {
        self.0.iter().map(|(key, value)| (key, value))
    }

    /// Sets the value of a key. Copies all entries: use [`Extend`] for many.
    pub fn insert(&mut self, key: String, value: V) {
        self.extend([(key, value)]);
    }

    /// Keeps only the entries for which `keeps` is true.
    pub fn retain(&mut self, mut keeps: impl FnMut(&String, &V) -> bool) {
        let entries = std::mem::take(&mut self.0).into_iter();
        self.0 = entries.filter(|(key, value)| keeps(key, value)).collect();
    }

    fn position(&self, key: &str) -> Result<usize, usize> {
        self.0
            .binary_search_by(|(known, _)| known.as_str().cmp(key))
    }
}

impl<V> Default for SmallMap<V> {
    fn default() -> Self {
        Self(Box::default())
    }
}

impl<V> FromIterator<(String, V)> for SmallMap<V> {
    /// If a key occurs several times, the last value wins.
    fn from_iter<I: IntoIterator<Item = (String, V)>>(entries: I) -> Self {
        let mut entries: Vec<_> = entries.into_iter().collect();
        if !entries.is_sorted_by(|(a, _), (b, _)| a < b) {
            entries = BTreeMap::from_iter(entries).into_iter().collect();
        }
        Self(entries.into())
    }
}

impl<V> Extend<(String, V)> for SmallMap<V> {
    fn extend<I: IntoIterator<Item = (String, V)>>(&mut self, more: I) {
        *self = std::mem::take(self).into_iter().chain(more).collect();
    }
}

impl<V> IntoIterator for SmallMap<V> {
    type Item = (String, V);
    type IntoIter = std::vec::IntoIter<(String, V)>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_vec().into_iter()
    }
}

impl<V> From<BTreeMap<String, V>> for SmallMap<V> {
    fn from(map: BTreeMap<String, V>) -> Self {
        Self(Vec::from_iter(map).into())
    }
}

impl<V, const N: usize> From<[(String, V); N]> for SmallMap<V> {
    fn from(entries: [(String, V); N]) -> Self {
        entries.into_iter().collect()
    }
}

impl<V> std::ops::Index<&str> for SmallMap<V> {
    type Output = V;

    fn index(&self, key: &str) -> &V {
        self.get(key).expect("the key is in the map")
    }
}

impl<V: fmt::Debug> fmt::Debug for SmallMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl SmallMap {
    /// Builds a map for [`Self::serialize_or_null`] that distinguishes `{}` from `null`. The layout of stored rows is fixed, so
    /// `{}` is stored as one entry with an empty key and value.
    pub fn from_nullable(map: Option<BTreeMap<String, String>>) -> Self {
        match map {
            Some(map) if map.is_empty() => [Default::default()].into(),
            map => map.unwrap_or_default().into(),
        }
    }

    /// Whether the map represents `{}` or `null`.
    pub fn is_blank(&self) -> bool {
        self.iter()
            .all(|(key, value)| key.is_empty() && value.is_empty())
    }

    /// Serializes an empty map as `null` in JSON, for objects in which typed clients require certain keys.
    ///
    /// # Errors
    /// If the serializer fails.
    pub fn serialize_or_null<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() || !self.is_blank() {
            self.serialize(serializer)
        } else if self.is_empty() {
            serializer.serialize_none()
        } else {
            Self::default().serialize(serializer)
        }
    }

    pub(super) fn deserialize_or_null<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return Option::deserialize(deserializer).map(Option::unwrap_or_default);
        }
        Self::deserialize(deserializer)
    }
}

impl<V: Serialize> Serialize for SmallMap<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de, V: Deserialize<'de>> Deserialize<'de> for SmallMap<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn entries_and_encoding_match_a_btree_map(
            first in prop::collection::vec(("[a-d]", any::<u8>()), 0..6),
            more in prop::collection::vec(("[a-d]", any::<u8>()), 0..6),
        ) {
            let mut small = SmallMap::from_iter(first.clone());
            small.extend(more.clone());
            let tree = BTreeMap::from_iter([first, more].concat());
            for key in ["", "a", "b", "c", "d"] {
                prop_assert_eq!(small.get(key), tree.get(key));
            }
            let stored = postcard::to_vec(&tree).unwrap();
            prop_assert_eq!(&postcard::to_vec(&small).unwrap(), &stored);
            prop_assert_eq!(postcard::from_bytes::<SmallMap<u8>>(&stored).unwrap(), small);
        }
    }
}
