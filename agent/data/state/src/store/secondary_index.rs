//! An index of a table by something other than its key.

use imbl::OrdSet;

/// The keys of a table's rows, by search term. It is derived from the rows, and is not in snapshots. The default key must be the
/// lowest one.
#[derive(Clone, PartialEq)]
pub(super) struct SecondaryIndex<T: Ord, K: Ord>(OrdSet<(T, K)>);

impl<T: Ord + Clone, K: Ord + Clone + Default> SecondaryIndex<T, K> {
    pub(super) fn insert(&mut self, terms: impl IntoIterator<Item = T>, key: &K) {
        for term in terms {
            self.0.insert((term, key.clone()));
        }
    }

    pub(super) fn remove(&mut self, terms: impl IntoIterator<Item = T>, key: &K) {
        for term in terms {
            self.0.remove(&(term, key.clone()));
        }
    }

    /// The keys of the rows with this term, in ascending order.
    pub(super) fn get(&self, term: T) -> impl Iterator<Item = &K> {
        let following = self.0.range((term.clone(), K::default())..);
        following.map_while(move |(other, key)| (*other == term).then_some(key))
    }

    /// The highest term below this one.
    pub(super) fn term_before(&self, term: T) -> Option<&T> {
        let (before, _) = self.0.range(..(term, K::default())).next_back()?;
        Some(before)
    }
}

impl<T: Ord, K: Ord> Default for SecondaryIndex<T, K> {
    fn default() -> Self {
        Self(OrdSet::new())
    }
}
