//! Maps that count rows by a key, for derived indexes.

use imbl::OrdMap;
use imbl::ordmap::Entry;

/// Increments the count of a key. Returns whether the key is new.
pub(super) fn count_up<K: Ord + Clone>(counts: &mut OrdMap<K, usize>, key: K) -> bool {
    let count = counts.entry(key).or_default();
    *count += 1;
    *count == 1
}

/// Decrements the count of a key, and removes the key at zero. Returns whether it was removed.
pub(super) fn count_down<K: Ord + Clone>(counts: &mut OrdMap<K, usize>, key: K) -> bool {
    debug_assert!(
        counts.contains_key(&key),
        "a row is removed that was never counted"
    );
    let Entry::Occupied(mut count) = counts.entry(key) else {
        return false;
    };
    *count.get_mut() -= 1;
    let is_last = *count.get() == 0;
    if is_last {
        count.remove();
    }
    is_last
}
