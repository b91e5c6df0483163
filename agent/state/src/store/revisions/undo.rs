//! Takes rows back to an index. A row changes only if the history proves what it was.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::read::ANSWER_BYTES_MAX;
use super::{Difference, RevisedTable, RowVersion, Scope};
use crate::store::command::{KvCommand, KvOp, KvWrite, Outcome};
use crate::store::{Change, Tables};

/// Most keys in each list of a preview. Config entries are all listed, because clients write them back themselves.
const LISTED_MAX: usize = 1000;

/// The state to go back to. Append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UndoTarget {
    /// That before the last change in the scope.
    Previous,
    /// That after this index.
    Index(u64),
    /// That at this time, in milliseconds since the Unix epoch.
    Time(u64),
}

/// What an undo would do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoPlan {
    /// The index to go back to.
    pub index: u64,
    /// The index of the state from which this was read.
    pub read_at: u64,
    /// The history lacks changes up to this index.
    pub complete_since: u64,
    /// Number of rows that change.
    pub count: usize,
    /// The first of them, from the current version to the earlier one.
    pub differences: Vec<Difference>,
    /// Rows that stay, because their earlier version is not in the history.
    pub unknown: Vec<String>,
    /// Keys that stay, because a session holds them.
    pub locked: Vec<String>,
}

/// Carries out an [`UndoPlan`] for keys. Its outcome is false if the plan is another one by now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undo {
    /// The keys.
    pub scope: Scope,
    /// [`UndoPlan::index`].
    pub index: u64,
    /// [`UndoPlan::read_at`].
    pub read_at: u64,
    /// [`UndoPlan::count`].
    pub count: usize,
}

impl Tables {
    pub(super) fn preview(&self, scope: &Scope, to: UndoTarget) -> UndoPlan {
        let mut plan = self.undo_plan(scope, self.target_index(scope, to));
        if scope.table == RevisedTable::Keys {
            let mut bytes = 0;
            let fit = plan.differences.iter().take_while(|one| {
                bytes += one.bytes();
                bytes <= ANSWER_BYTES_MAX
            });
            let listed = fit.take(LISTED_MAX).count();
            plan.differences.truncate(listed);
            plan.unknown.truncate(LISTED_MAX);
            plan.locked.truncate(LISTED_MAX);
        }
        plan
    }

    pub(super) fn undo(&mut self, change: &mut Change<'_>, undo: &Undo) -> Outcome {
        let plan = self.undo_plan(&undo.scope, undo.index);
        let is_written_since = |revision: &super::Revision| {
            let by_name = |one: &Difference| one.name.as_str().cmp(revision.name().1);
            revision.index > undo.read_at && plan.differences.binary_search_by(by_name).is_ok()
        };
        if undo.scope.table != RevisedTable::Keys
            || plan.count != undo.count
            || self.revisions.within(&undo.scope).any(is_written_since)
        {
            return Outcome::Bool(false);
        }
        for Difference { name, after, .. } in plan.differences {
            let op = match after {
                Some(RowVersion::Key(entry)) => KvOp::Set(KvWrite {
                    value: entry.value_bytes(),
                    flags: entry.meta().flags,
                }),
                _ => KvOp::Delete,
            };
            self.kv
                .apply(change, &KvCommand { key: name, op }, |_| false);
        }
        Outcome::Bool(true)
    }

    fn target_index(&self, scope: &Scope, to: UndoTarget) -> u64 {
        let mut revisions = self.revisions.within(scope);
        let (floor, floor_unix_ms) = self.revisions.state.floor;
        let first_undone = match to {
            UndoTarget::Index(index) => return index,
            UndoTarget::Time(unix_ms) if unix_ms < floor_unix_ms => return floor - 1,
            UndoTarget::Time(unix_ms) => revisions.find(|one| one.unix_ms > unix_ms),
            UndoTarget::Previous => revisions.next_back(),
        };
        first_undone.map_or(self.state_index(), |one| one.index - 1)
    }

    /// All differences between the current rows and those at an index, by name.
    fn undo_plan(&self, scope: &Scope, index: u64) -> UndoPlan {
        let state = &self.revisions.state;
        let mut plan = UndoPlan {
            index,
            read_at: self.state_index(),
            complete_since: state.floor.0,
            ..UndoPlan::default()
        };
        let mut firsts = BTreeMap::new();
        for revision in self.revisions.within(scope).filter(|one| one.index > index) {
            firsts.entry(revision.name().1).or_insert(revision);
        }
        plan.unknown = self.written_after(scope, index);
        plan.unknown.retain(|name| !firsts.contains_key(&**name));
        for (name, first) in firsts {
            let (before, after) = (self.current(first.name()), first.before());
            let is_proven = match &after {
                Some(row) => row.modify_index() <= index,
                None => !first.follows_gap && index >= state.floor.0.max(state.purged),
            };
            let name = name.to_owned();
            match &before {
                _ if !is_proven => plan.unknown.push(name),
                _ if has_same_content(before.as_ref(), after.as_ref()) => {}
                Some(RowVersion::Key(key)) if key.meta().session.is_some() => {
                    plan.locked.push(name);
                }
                _ => plan.differences.push(Difference {
                    name,
                    before,
                    after,
                }),
            }
        }
        plan.unknown.sort_unstable();
        plan.count = plan.differences.len();
        plan
    }

    /// Names of the current rows that were written after an index.
    fn written_after(&self, scope: &Scope, index: u64) -> Vec<String> {
        let mut names: Vec<String> = match scope.table {
            RevisedTable::Keys => {
                let keys = self.kv.entries.with_prefix(&scope.name);
                let keys = keys.take(if scope.is_prefix { usize::MAX } else { 1 });
                let newer = keys.filter(|key| key.meta().modify_index > index);
                newer.map(|key| key.key().to_owned()).collect()
            }
            RevisedTable::Entries => {
                let rows = self.entries.rows.iter();
                let newer = rows.filter(|(_, entry)| entry.modify_index > index);
                newer
                    .map(|((kind, name), _)| format!("{kind}/{name}"))
                    .collect()
            }
        };
        names.retain(|name| scope.contains((scope.table, name)));
        names
    }
}

fn has_same_content(one: Option<&RowVersion>, other: Option<&RowVersion>) -> bool {
    match (one, other) {
        (None, None) => true,
        (Some(RowVersion::Key(one)), Some(RowVersion::Key(other))) => {
            one.value() == other.value() && one.meta().flags == other.meta().flags
        }
        (Some(RowVersion::Entry(one)), Some(RowVersion::Entry(other))) => one.json == other.json,
        _ => false,
    }
}
