//! Takes rows back to an index. A row changes only if the history proves what it was.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::read::ANSWER_BYTES_MAX;
use super::{Difference, RevisedTable, Revision, RowVersion, Scope};
use crate::store::command::{KvCommand, KvOp, KvWrite, Outcome};
use crate::store::{Change, Store, Tables, TxnOp};

/// Most keys in each list of a preview. Config entries are all listed, because clients write them back themselves.
const LISTED_MAX: usize = 1000;

/// Largest transaction that stands for an undo, in bytes: the maximum of `txn_max_req_len`.
const TXN_BYTES_MAX: usize = 16 << 20;

/// Longest pause between deletes that count as one change, in milliseconds.
const DELETES_PAUSE_MS_MAX: u64 = 5 * 60 * 1000;

/// The state to go back to. Append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UndoTarget {
    /// That before the last change in the scope. Deletes of single keys that have emptied a prefix count as one change.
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
    /// Keys that stay, because a session holds them, or their earlier version [is ephemeral](Store::is_ephemeral).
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

/// What the leader proposes for an [`Undo`].
///
/// That command also writes ephemeral keys back, and must go on doing so: servers of 0.4.0 apply it, too.
#[derive(Debug, PartialEq, Eq)]
pub enum UndoProposal {
    /// The command itself: no key is ephemeral.
    Command,
    /// A transaction with the other keys.
    Txn(Vec<TxnOp>),
    /// Nothing, because the plan is another one by now.
    Outdated,
    /// Nothing, because the transaction would be too large. With an ephemeral key.
    TooLarge(String),
}

impl Store {
    /// Decides how to carry out an undo.
    pub fn undo_proposal(&self, undo: &Undo) -> UndoProposal {
        let mut plan = self.tables.undo_plan(&undo.scope, undo.index);
        let Some(ephemeral) = self.tables.take_ephemeral(&mut plan).pop() else {
            return UndoProposal::Command;
        };
        if !self.tables.is_current(undo, &plan) {
            return UndoProposal::Outdated;
        }
        let ops = plan.differences.into_iter().map(|one| {
            let index = one.before.as_ref().map_or(0, RowVersion::modify_index);
            let op = match earlier_value(one.after) {
                Some(write) => KvOp::Cas { write, index },
                None => KvOp::DeleteCas { index },
            };
            TxnOp::Kv(KvCommand { key: one.name, op })
        });
        let ops: Vec<_> = ops.collect();
        if ops.iter().map(TxnOp::payload_len).sum::<usize>() > TXN_BYTES_MAX {
            return UndoProposal::TooLarge(ephemeral);
        }
        UndoProposal::Txn(ops)
    }
}

impl Tables {
    pub(super) fn preview(&self, scope: &Scope, to: UndoTarget) -> UndoPlan {
        let mut plan = self.undo_plan(scope, self.target_index(scope, to));
        self.add_unrecorded_deletes(scope, &mut plan);
        if scope.table == RevisedTable::Keys {
            let ephemeral = self.take_ephemeral(&mut plan);
            plan.locked.extend(ephemeral);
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
        if !self.is_current(undo, &plan) {
            return Outcome::Bool(false);
        }
        for Difference { name, after, .. } in plan.differences {
            let op = earlier_value(after).map_or(KvOp::Delete, KvOp::Set);
            self.kv
                .apply(change, &KvCommand { key: name, op }, |_| false);
        }
        Outcome::Bool(true)
    }

    /// Whether a plan is still the one that the sender of an undo has seen.
    fn is_current(&self, undo: &Undo, plan: &UndoPlan) -> bool {
        let is_written_since = |revision: &Revision| {
            let by_name = |one: &Difference| one.name.as_str().cmp(revision.name().1);
            revision.index > undo.read_at && plan.differences.binary_search_by(by_name).is_ok()
        };
        undo.scope.table == RevisedTable::Keys
            && plan.count == undo.count
            && !self.revisions.within(&undo.scope).any(is_written_since)
    }

    /// Removes the keys whose earlier version is ephemeral from a plan, and returns their names.
    fn take_ephemeral(&self, plan: &mut UndoPlan) -> Vec<String> {
        let taken = plan.differences.extract_if(.., |one| matches!(&one.after, Some(RowVersion::Key(key)) if self.sessions.is_ephemeral(key)));
        let names = taken.map(|one| one.name).collect();
        plan.count = plan.differences.len();
        names
    }

    /// Adds the deleted rows that are excluded from the history, or were purged. Tombstones name them. Without those, the
    /// plan can only say where rows may be missing.
    fn add_unrecorded_deletes(&self, scope: &Scope, plan: &mut UndoPlan) {
        let state = &self.revisions.state;
        let index = plan.index;
        let has_tombstones = scope.table == RevisedTable::Keys && self.kv.reaped <= index;
        if !has_tombstones {
            plan.complete_since = plan.complete_since.max(state.purged);
        }
        if scope.table != RevisedTable::Keys {
            return;
        }
        let newer = self.revisions.within(scope).filter(|one| one.index > index);
        let recorded: BTreeSet<&str> = newer.map(|one| one.name().1).collect();
        let deleted = self.kv.deleted_after(&scope.name, index);
        let missing =
            deleted.filter(|key| scope.contains((scope.table, key)) && !recorded.contains(key));
        plan.unknown
            .extend(missing.take(LISTED_MAX).map(str::to_owned));
        if !has_tombstones {
            let excluded = state.settings.iter().flat_map(|one| &one.excluded);
            let overlaps = |prefix: &&String| {
                scope.contains((scope.table, prefix)) || scope.name.starts_with(*prefix)
            };
            plan.unknown.extend(excluded.filter(overlaps).cloned());
        }
    }

    /// The first revision of the last change in a scope.
    fn last_change(&self, scope: &Scope) -> Option<&Revision> {
        let mut earlier = self.revisions.within(scope).rev().peekable();
        let last = earlier.next()?;
        let is_emptied = scope.table == RevisedTable::Keys
            && self.kv.entries.with_prefix(&scope.name).next().is_none();
        if !is_emptied || earlier.peek().is_some_and(|one| one.index == last.index) {
            return Some(last);
        }
        // No key is left, so the last revision of each is its delete.
        let mut deleted = BTreeSet::from([last.name().1]);
        let mut deletes = vec![last];
        for one in earlier {
            let pause_ms = deletes.last()?.unix_ms.saturating_sub(one.unix_ms);
            if pause_ms > DELETES_PAUSE_MS_MAX || !deleted.insert(one.name().1) {
                // A transaction that has also written a key is another change.
                deletes.retain(|delete| delete.index > one.index);
                break;
            }
            deletes.push(one);
        }
        deletes.pop()
    }

    fn target_index(&self, scope: &Scope, to: UndoTarget) -> u64 {
        let mut revisions = self.revisions.within(scope);
        let (floor, floor_unix_ms) = self.revisions.state.floor;
        let first_undone = match to {
            UndoTarget::Index(index) => return index,
            UndoTarget::Time(unix_ms) if unix_ms < floor_unix_ms => return floor - 1,
            UndoTarget::Time(unix_ms) => revisions.find(|one| one.unix_ms > unix_ms),
            UndoTarget::Previous => self.last_change(scope),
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
            let before = self.current(first.name());
            let after = first.before();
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

fn earlier_value(version: Option<RowVersion>) -> Option<KvWrite> {
    match version? {
        RowVersion::Key(entry) => Some(KvWrite {
            value: entry.value_bytes(),
            flags: entry.meta().flags,
        }),
        RowVersion::Entry(_) => None,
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
