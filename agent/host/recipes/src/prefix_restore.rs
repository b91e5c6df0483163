//! Decides which writes restore the keys below a prefix from a snapshot. Pure.

use std::collections::BTreeMap;

use crate::difference::{Difference, Version};
use agent_state::{KvEntry, Store};

/// Returns the differences between the current keys and the saved ones, and the keys that are left out because they are locks.
pub fn compare(
    current: Vec<KvEntry>,
    saved: &Store,
    prefix: &str,
) -> (Vec<Difference>, Vec<String>) {
    let mut pairs: BTreeMap<String, [Option<KvEntry>; 2]> = BTreeMap::new();
    let sides = current
        .into_iter()
        .map(|entry| (0, entry))
        .chain(saved.kv_entries().map(|entry| (1, entry)));
    for (side, entry) in sides.filter(|(_, entry)| entry.key().starts_with(prefix)) {
        let pair = pairs.entry(entry.key().to_owned()).or_default();
        pair[side] = Some(entry);
    }

    let mut differences = Vec::new();
    let mut locked = Vec::new();
    for (name, pair) in pairs {
        match pair {
            [Some(a), Some(b)] if a.value() == b.value() && a.meta().flags == b.meta().flags => {}
            [Some(current), _] if current.meta().session.is_some() => locked.push(name),
            [_, Some(earlier)] if saved.is_ephemeral(&earlier) => locked.push(name),
            pair => {
                let [before, after] = pair.map(|entry| entry.map(Version::Key));
                differences.push(Difference {
                    name,
                    before,
                    after,
                });
            }
        }
    }
    (differences, locked)
}

/// Splits the differences into two batches. Writes come before deletes, so that nothing has been deleted if the state quota
/// refuses the restore. A restore that shrinks the state is one batch, because its deletes may free the space that its writes need.
pub fn in_order(differences: Vec<Difference>) -> (Vec<Difference>, Vec<Difference>) {
    let sum = |side: fn(&Difference) -> &Option<Version>| -> usize {
        let versions = differences
            .iter()
            .filter_map(|difference| side(difference).as_ref());
        versions.map(size).sum()
    };
    let shrinks = sum(|difference| &difference.after) < sum(|difference| &difference.before);

    differences
        .into_iter()
        .partition(|difference| shrinks || difference.after.is_some())
}

fn size(version: &Version) -> usize {
    match version {
        Version::Key(entry) => entry.key().len() + entry.value().len(),
        Version::Entry(_) => 0,
    }
}
