//! Reverts rows to their state at an earlier index. A row is reverted only if the history shows for certain what its earlier
//! version was.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::read::ANSWER_BYTES_MAX;
use super::{Difference, RevisedTable, Revision, RowVersion, Scope};
use crate::store::command::{KvCommand, KvOp, KvWrite, Outcome};
use crate::store::{Change, Store, Tables, TxnOp};

/// Maximum number of keys in each list of a preview. Config entries are all listed, because clients write them back themselves.
const LISTED_MAX: usize = 1000;

/// Maximum size in bytes of a transaction that the leader proposes in place of an undo command. Equal to the highest allowed
/// value of `txn_max_req_len`.
const TXN_BYTES_MAX: usize = 16 << 20;

/// Consecutive deletes count as one change only if they are at most this many milliseconds apart.
const DELETES_PAUSE_MS_MAX: u64 = 5 * 60 * 1000;

/// The state to go back to. Append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UndoTarget {
    /// The state before the last change in the scope. Single-key deletes that together emptied a prefix count as one change.
    Previous,
    /// The state after this index.
    Index(u64),
    /// The state at this time, in milliseconds since the Unix epoch.
    Time(u64),
}

/// What an undo would do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoPlan {
    /// The index to go back to.
    pub index: u64,
    /// The index of the state from which the plan was computed.
    pub read_at: u64,
    /// The history lacks changes up to this index.
    pub complete_since: u64,
    /// Number of rows that change.
    pub count: usize,
    /// The first rows that change, each with its current and its earlier version.
    pub differences: Vec<Difference>,
    /// Rows that are not reverted, because their earlier version is not in the history.
    pub unknown: Vec<String>,
    /// Keys that are not reverted, because a session holds them or their earlier version [is ephemeral](Store::is_ephemeral).
    pub locked: Vec<String>,
}

/// Carries out an [`UndoPlan`] for keys. Its outcome is false if the plan has changed in the meantime.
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

/// The command that the leader proposes for an [`Undo`].
///
/// The undo command also restores ephemeral keys, so the leader proposes a transaction instead if there are any. The command
/// itself cannot be changed, because entries of old logs must keep their meaning.
#[derive(Debug, PartialEq, Eq)]
pub enum UndoProposal {
    /// Propose the undo command itself, because no key is ephemeral.
    Command,
    /// Propose a transaction that reverts only the keys that are not ephemeral.
    Txn(Vec<TxnOp>),
    /// Propose nothing, because the plan has changed in the meantime.
    Outdated,
    /// Propose nothing, because the transaction would be too large. Holds the name of an ephemeral key.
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
        let ops = plan.differences.into_iter().map(|difference| {
            let index = difference
                .before
                .as_ref()
                .map_or(0, RowVersion::modify_index);
            let op = match earlier_value(difference.after) {
                Some(write) => KvOp::Cas { write, index },
                None => KvOp::DeleteCas { index },
            };
            TxnOp::Kv(KvCommand {
                key: difference.name,
                op,
            })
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
            let fit = plan.differences.iter().take_while(|difference| {
                bytes += difference.bytes();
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

    /// Whether the plan still matches the one that the client saw before it sent the undo.
    fn is_current(&self, undo: &Undo, plan: &UndoPlan) -> bool {
        let is_written_since = |revision: &Revision| {
            let by_name = |difference: &Difference| difference.name.as_str().cmp(revision.name().1);
            revision.index > undo.read_at && plan.differences.binary_search_by(by_name).is_ok()
        };
        undo.scope.table == RevisedTable::Keys
            && plan.count == undo.count
            && !self.revisions.within(&undo.scope).any(is_written_since)
    }

    /// Removes the keys whose earlier version is ephemeral from a plan, and returns their names.
    fn take_ephemeral(&self, plan: &mut UndoPlan) -> Vec<String> {
        let is_ephemeral = |version: &Option<RowVersion>| matches!(version, Some(RowVersion::Key(key)) if self.sessions.is_ephemeral(key));
        let taken = plan
            .differences
            .extract_if(.., |difference| is_ephemeral(&difference.after));
        let names = taken.map(|difference| difference.name).collect();
        plan.count = plan.differences.len();
        names
    }

    /// Finds deleted rows that have no revision, because they were excluded from the history or purged, and adds them to
    /// `plan.unknown`. Their names come from tombstones. If the tombstones are gone, the plan can only report where rows may be
    /// missing.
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

        let newer = self
            .revisions
            .within(scope)
            .filter(|revision| revision.index > index);
        let recorded: BTreeSet<&str> = newer.map(|revision| revision.name().1).collect();
        let deleted = self.kv.deleted_after(&scope.name, index);
        let missing =
            deleted.filter(|key| scope.contains((scope.table, key)) && !recorded.contains(key));
        plan.unknown
            .extend(missing.take(LISTED_MAX).map(str::to_owned));
        if !has_tombstones {
            let excluded = state
                .settings
                .iter()
                .flat_map(|settings| &settings.excluded);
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
        if !is_emptied
            || earlier
                .peek()
                .is_some_and(|revision| revision.index == last.index)
        {
            return Some(last);
        }
        // No key is left, so the last revision of each key is its deletion.
        let mut deleted = BTreeSet::from([last.name().1]);
        let mut deletes = vec![last];
        for revision in earlier {
            let pause_ms = deletes.last()?.unix_ms.saturating_sub(revision.unix_ms);
            if pause_ms > DELETES_PAUSE_MS_MAX || !deleted.insert(revision.name().1) {
                // A transaction that also wrote a key counts as a separate change.
                deletes.retain(|delete| delete.index > revision.index);
                break;
            }
            deletes.push(revision);
        }
        deletes.pop()
    }

    fn target_index(&self, scope: &Scope, to: UndoTarget) -> u64 {
        let mut revisions = self.revisions.within(scope);
        let (floor, floor_unix_ms) = self.revisions.state.floor;
        let first_undone = match to {
            UndoTarget::Index(index) => return index,
            UndoTarget::Time(unix_ms) if unix_ms < floor_unix_ms => return floor - 1,
            UndoTarget::Time(unix_ms) => revisions.find(|revision| revision.unix_ms > unix_ms),
            UndoTarget::Previous => self.last_change(scope),
        };
        first_undone.map_or(self.state_index(), |revision| revision.index - 1)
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
        for revision in self
            .revisions
            .within(scope)
            .filter(|revision| revision.index > index)
        {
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
                let newer = rows.filter(|entry| entry.modify_index > index);
                newer
                    .map(|entry| {
                        format!("{}/{}", entry.kind, agent_entries::name::fold(&entry.name))
                    })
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

fn has_same_content(left: Option<&RowVersion>, right: Option<&RowVersion>) -> bool {
    match (left, right) {
        (None, None) => true,
        (Some(RowVersion::Key(left)), Some(RowVersion::Key(right))) => {
            left.value() == right.value() && left.meta().flags == right.meta().flags
        }
        (Some(RowVersion::Entry(left)), Some(RowVersion::Entry(right))) => left.json == right.json,
        _ => false,
    }
}
