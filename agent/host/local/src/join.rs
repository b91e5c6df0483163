//! Compares two maps in one pass.

use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Every ID of either map, in order, with its value in each.
pub(super) fn outer_join<'a, L, R>(
    left: &'a BTreeMap<String, L>,
    right: &'a BTreeMap<String, R>,
) -> impl Iterator<Item = (&'a String, Option<&'a L>, Option<&'a R>)> {
    let mut left = left.iter().peekable();
    let mut right = right.iter().peekable();
    std::iter::from_fn(move || {
        let order = match (left.peek(), right.peek()) {
            (Some((left_id, _)), Some((right_id, _))) => left_id.cmp(right_id),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        let (left_id, left) = left.next_if(|_| order.is_le()).unzip();
        let (right_id, right) = right.next_if(|_| order.is_ge()).unzip();
        Some((left_id.or(right_id)?, left, right))
    })
}
