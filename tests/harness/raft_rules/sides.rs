//! Checks each side of a fork when it is not known in advance which server ends up on which side.
//!
//! The entries of all logs form a tree, and a side is a branch of it. A follower stores an entry only after the one that
//! precedes it on its leader, and a process applies entries and snapshots of one branch only.

use std::collections::{BTreeSet, HashMap};

use agent_raft::{EntryDigest, Position};

use super::{Log, Violation};

/// The tree formed by the entries of all logs. Several sides may have an entry at the same position, because their leaders may
/// have the same term.
#[derive(Default)]
pub(super) struct Tree {
    /// For each position: the digest of each entry that was seen there, with the entry before it.
    entries: HashMap<Position, Vec<(u64, EntryDigest)>>,
    /// For each position: the positions of the entries and snapshots that were seen directly before it.
    parents: HashMap<Position, BTreeSet<Position>>,
}

impl Tree {
    /// Adds new entries of a log. Returns the first entry that has a different predecessor in another log.
    pub(super) fn add(&mut self, log: &Log, entries: &[EntryDigest]) -> Option<Position> {
        let mut misplaced = None;
        for entry in entries {
            let before = entry.position.index.checked_sub(1);
            if let Some(parent) = before.and_then(|index| log.position(index)) {
                let parents = self.parents.entry(entry.position).or_default();
                parents.insert(parent);
            }
            let Some(parent) = before.and_then(|index| log.entry(index)) else {
                continue;
            };
            let known = self.entries.entry(entry.position).or_default();
            if !known.contains(&(entry.digest, parent)) {
                if known.iter().any(|(digest, _)| *digest == entry.digest) {
                    misplaced.get_or_insert(entry.position);
                }
                known.push((entry.digest, parent));
            }
        }
        misplaced
    }

    /// Checks that a process which had applied `earlier` can have applied `later`.
    pub(super) fn check_branch(&self, earlier: Position, later: Position) -> Result<(), Violation> {
        let mut ancestors = BTreeSet::from([later]);
        for _ in earlier.index..later.index {
            let known: Option<Vec<_>> = ancestors.iter().map(|at| self.parents.get(at)).collect();
            // The entry was only seen as part of a snapshot, so its ancestors are unknown.
            let Some(known) = known else { return Ok(()) };
            ancestors = known.into_iter().flatten().copied().collect();
        }
        if ancestors.contains(&earlier) {
            return Ok(());
        }
        Err(format!(
            "two histories mix: {later:?} is applied after {earlier:?}"
        ))
    }
}
