//! The difference between two versions of a list, so that a watcher receives only the rows that have changed.

use std::cmp::Ordering;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Answer, Check, KvEntry, Mergeable, Node, Query, ServiceHealth, ServiceNode, Session};

/// Turns one version of a list into the next. Sent between agents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Patch {
    /// The edits, in list order. The rows after the last splice are kept.
    splices: Vec<Splice>,
    /// The new rows of all splices, as the same kind of list.
    inserted: Answer,
}

/// One edit of a list: the number of rows to keep, then the number to remove, then the number to insert.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Splice {
    keep: usize,
    remove: usize,
    insert: usize,
}

/// Evaluates `$body` with the rows of two lists of the same kind, and `$list` as the constructor of that kind. Other answers
/// give `None`.
macro_rules! with_rows {
    ($answers:expr, |$first:ident, $second:ident, $list:ident| $body:expr) => {
        with_rows!(
            $answers, $first, $second, $list, $body,
            KvList Keys Nodes ServiceNodes Checks ServiceHealth Sessions
        )
    };
    ($answers:expr, $first:ident, $second:ident, $list:ident, $body:expr, $($kind:ident)*) => {
        match $answers {
            $((Answer::$kind($first), Answer::$kind($second)) => {
                let $list = Answer::$kind;
                $body
            })*
            _ => None,
        }
    };
}

impl Query {
    /// Whether the answer is a list that supports patches.
    pub fn has_patches(&self) -> bool {
        matches!(
            self,
            Query::KvList { .. }
                | Query::KvKeys { .. }
                | Query::Nodes { .. }
                | Query::Instances { .. }
                | Query::ServiceNodes { .. }
                | Query::NodeChecks { .. }
                | Query::ServiceChecks { .. }
                | Query::StateChecks { .. }
                | Query::ChecksWithMeta { .. }
                | Query::ServiceHealth { .. }
                | Query::MeshHealth { .. }
                | Query::IngressHealth { .. }
                | Query::Sessions
                | Query::Merged(
                    Mergeable::Instances { .. }
                        | Mergeable::Health { .. }
                        | Mergeable::Mesh { .. }
                        | Mergeable::Ingress { .. }
                )
        )
    }
}

impl Patch {
    /// The patch from `old` to `new`. None unless both are lists of the same kind.
    pub fn between(old: &Answer, new: &Answer) -> Option<Self> {
        with_rows!((old, new), |old, new, list| {
            let (splices, inserted) = compare(old, new);
            Some(Self {
                splices,
                inserted: list(inserted),
            })
        })
    }

    /// The new version of the list. None if the patch does not fit `old`.
    pub fn apply(&self, old: Answer) -> Option<Answer> {
        with_rows!((old, &self.inserted), |old, inserted, list| {
            splice(old, &self.splices, inserted).map(list)
        })
    }

    /// Whether the two versions are equal.
    pub fn is_empty(&self) -> bool {
        self.splices.is_empty()
    }

    /// The size of the patch, in the unit of [`Answer::rows`]. A splice that only removes rows counts as one row.
    pub fn rows(&self) -> usize {
        self.inserted.rows().max(self.splices.len())
    }
}

/// A row of a sorted list. Rows that share their memory compare equal without comparing their contents.
trait Row: Clone + PartialEq {
    /// The sort order of the list. If a list deviates from this order, the patch is larger, but still correct.
    fn order(&self, other: &Self) -> Ordering;
}

fn compare<T: Row>(mut old: &[T], mut new: &[T]) -> (Vec<Splice>, Vec<T>) {
    let mut splices: Vec<Splice> = Vec::new();
    let mut inserted = Vec::new();
    loop {
        let pairs = old.iter().zip(new);
        let keep = pairs.take_while(|(old, new)| old == new).count();
        old = &old[keep..];
        new = &new[keep..];

        let order = match (old.first(), new.first()) {
            (Some(old), Some(new)) => old.order(new),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => return (splices, inserted),
        };
        let remove = usize::from(order.is_le());
        let insert = usize::from(order.is_ge());
        inserted.extend_from_slice(&new[..insert]);
        old = &old[remove..];
        new = &new[insert..];

        match splices.last_mut() {
            Some(last) if keep == 0 => {
                last.remove += remove;
                last.insert += insert;
            }
            _ => splices.push(Splice {
                keep,
                remove,
                insert,
            }),
        }
    }
}

fn splice<T: Clone>(old: Vec<T>, splices: &[Splice], mut inserted: &[T]) -> Option<Vec<T>> {
    let mut new = Vec::with_capacity(old.len() + inserted.len());
    let mut old = old.into_iter();
    for splice in splices {
        if splice.keep.checked_add(splice.remove)? > old.len() {
            return None;
        }
        new.extend(old.by_ref().take(splice.keep));
        old.by_ref().take(splice.remove).for_each(drop);

        let (rows, rest) = inserted.split_at_checked(splice.insert)?;
        new.extend_from_slice(rows);
        inserted = rest;
    }
    new.extend(old);
    Some(new)
}

fn order_of_nodes(first: &str, second: &str) -> Ordering {
    first.to_lowercase().cmp(&second.to_lowercase())
}

impl Row for KvEntry {
    fn order(&self, other: &Self) -> Ordering {
        self.key().cmp(other.key())
    }
}

impl Row for Arc<str> {
    fn order(&self, other: &Self) -> Ordering {
        self.cmp(other)
    }
}

impl Row for Arc<Node> {
    fn order(&self, other: &Self) -> Ordering {
        order_of_nodes(&self.node, &other.node)
    }
}

impl Row for ServiceNode {
    fn order(&self, other: &Self) -> Ordering {
        let nodes = self.node.order(&other.node);
        nodes.then_with(|| self.service.id.cmp(&other.service.id))
    }
}

impl Row for ServiceHealth {
    fn order(&self, other: &Self) -> Ordering {
        let nodes = self.node.order(&other.node);
        nodes.then_with(|| self.service.id.cmp(&other.service.id))
    }
}

impl Row for Arc<Check> {
    fn order(&self, other: &Self) -> Ordering {
        order_of_nodes(&self.node, &other.node).then_with(|| self.check_id.cmp(&other.check_id))
    }
}

impl Row for Arc<Session> {
    fn order(&self, other: &Self) -> Ordering {
        self.id.cmp(&other.id)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::KvMeta;

    fn entries<'a>(rows: impl IntoIterator<Item = (&'a u8, &'a u8)>) -> Answer {
        let entry = |(key, value): (&u8, &u8)| {
            KvEntry::new(
                &format!("{key:03}"),
                &vec![*value].into(),
                KvMeta::default(),
            )
        };
        Answer::KvList(rows.into_iter().map(entry).collect())
    }

    proptest! {
        #[test]
        fn a_patch_has_only_the_changed_rows(
            old in btree_map(0..30_u8, 0..2_u8, 0..30),
            new in btree_map(0..30_u8, 0..2_u8, 0..30),
        ) {
            let patch = Patch::between(&entries(&old), &entries(&new)).unwrap();
            let changed = new.iter().filter(|(key, value)| old.get(key) != Some(value));
            prop_assert_eq!(&patch.inserted, &entries(changed));
            prop_assert_eq!(patch.is_empty(), old == new);
            prop_assert_eq!(patch.apply(entries(&old)), Some(entries(&new)));
        }

        #[test]
        fn a_patch_is_correct_for_any_row_order(
            old in vec((0..9_u8, 0..2_u8), 0..20),
            new in vec((0..9_u8, 0..2_u8), 0..20),
        ) {
            let [old, new] = [old, new].map(|rows| entries(rows.iter().map(|(key, value)| (key, value))));
            let patch = Patch::between(&old, &new).unwrap();
            prop_assert_eq!(patch.apply(old), Some(new));
        }
    }

    #[test]
    fn a_patch_for_another_list_is_refused() {
        let patch = Patch::between(&entries([(&1, &1), (&2, &1)]), &entries([(&1, &1)])).unwrap();
        assert_eq!(patch.apply(entries([(&1, &1)])), None);
        assert_eq!(patch.apply(Answer::Keys(Vec::new())), None);
    }
}
