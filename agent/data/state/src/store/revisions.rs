//! The history of keys and config entries. For each change, it stores a revision: the version of the row that the change
//! replaced.
//!
//! Revisions are kept in one list, in the order of their indexes. A query for a prefix scans the list, and a query for one name
//! visits only the commands that changed it.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crc32c::crc32c;
use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::command::Outcome;
use super::counts::{count_down, count_up};
use super::{Change, ConfigEntry, KvEntry, Store, Tables};

mod read;
mod undo;

pub use read::{Difference, Edit, RevisionAnswer, RevisionQuery};
pub use undo::{Undo, UndoPlan, UndoProposal, UndoTarget};

/// Number of revisions per name that are kept when the list is full, so that a frequently written key does not evict the others.
///
/// All servers must drop the same revisions, so this number and the next are part of the commands' semantics.
const PER_NAME_MAX: usize = 20;

/// Memory overhead of a revision in bytes, in addition to its name and value.
const REVISION_BYTES: u64 = 160;

/// How much history is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionSettings {
    /// Age at which the leader removes a revision.
    pub max_age: Duration,
    /// Size at which a quarter of the revisions is removed.
    pub max_bytes: u64,
    /// Prefixes of keys that have no history.
    pub excluded: Vec<String>,
}

/// A command for the history. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RevisionCommand {
    /// Turns the history on, or changes its limits. `None` turns it off, and deletes it.
    Configure(Option<RevisionSettings>),
    /// Removes the revisions up to an index, from [`Store::expired_revisions`].
    Expire(u64),
    /// Deletes revisions.
    Purge(Scope),
    /// Reverts keys to their earlier values.
    Undo(Undo),
}

/// A table with a history. Append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RevisedTable {
    /// The KV store.
    Keys,
    /// Config entries. Their names are `KIND/NAME` in lower case.
    Entries,
}

/// One row of a table, or all with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// The table.
    pub table: RevisedTable,
    /// The name, or the prefix.
    pub name: String,
    /// Whether `name` is a prefix.
    pub is_prefix: bool,
}

/// A version of a key or of a config entry. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowVersion {
    /// A key.
    Key(KvEntry),
    /// A config entry.
    Entry(Arc<ConfigEntry>),
}

/// The row that a change has replaced. Append only.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Replaced {
    Key(KvEntry),
    NoKey(Arc<str>),
    Entry(Arc<str>, Option<Arc<ConfigEntry>>),
}

/// A change of one row.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Revision {
    index: u64,
    unix_ms: u64,
    /// Accessor ID of the writer's token.
    writer: Option<Uuid>,
    /// Whether the previous revision of this name was dropped.
    follows_gap: bool,
    replaced: Replaced,
}

/// The state of the history other than the revisions themselves. Stored as one row in a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct RevisionState {
    /// `None` while the history is off.
    settings: Option<RevisionSettings>,
    /// The index and time up to which changes may be missing from the history. 0 if the history was never enabled.
    floor: (u64, u64),
    /// Index of the last purge.
    purged: u64,
}

/// The table of the history.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Revisions {
    pub(super) state: Arc<RevisionState>,
    /// The oldest first.
    pub(super) list: Vector<Arc<Revision>>,
    /// The number of revisions by [`Revision::lookup_key`]. It is derived from the list.
    by_name: OrdMap<(u32, u64), usize>,
    /// The sum of [`Revision::bytes`].
    pub(super) bytes: u64,
}

impl Scope {
    fn contains(&self, (table, name): (RevisedTable, &str)) -> bool {
        table == self.table
            && (name == self.name || (self.is_prefix && name.starts_with(&self.name)))
    }
}

impl RowVersion {
    /// The index that wrote it.
    pub fn modify_index(&self) -> u64 {
        match self {
            Self::Key(entry) => entry.meta().modify_index,
            Self::Entry(entry) => entry.modify_index,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Key(entry) => entry.value().len(),
            Self::Entry(entry) => entry.json.len(),
        }
    }
}

impl Revision {
    fn name(&self) -> (RevisedTable, &str) {
        match &self.replaced {
            Replaced::Key(entry) => (RevisedTable::Keys, entry.key()),
            Replaced::NoKey(key) => (RevisedTable::Keys, key),
            Replaced::Entry(name, _) => (RevisedTable::Entries, name),
        }
    }

    /// A checksum of the name, which takes less memory than the name, and the index.
    fn lookup_key(&self) -> (u32, u64) {
        (crc32c(self.name().1.as_bytes()), self.index)
    }

    /// The row before the change.
    fn before(&self) -> Option<RowVersion> {
        match &self.replaced {
            Replaced::Key(entry) => Some(RowVersion::Key(entry.clone())),
            Replaced::NoKey(_) => None,
            Replaced::Entry(_, entry) => entry.clone().map(RowVersion::Entry),
        }
    }

    fn bytes(&self) -> u64 {
        let value = match &self.replaced {
            Replaced::Key(entry) => entry.value().len(),
            Replaced::NoKey(_) => 0,
            Replaced::Entry(_, entry) => entry.as_ref().map_or(0, |entry| entry.json.len()),
        };
        REVISION_BYTES + (self.name().1.len() + value) as u64
    }

    fn is_excluded(&self, prefixes: &[String]) -> bool {
        prefixes.iter().any(|prefix| {
            let (table, name) = self.name();
            table == RevisedTable::Keys && name.starts_with(prefix)
        })
    }
}

impl Store {
    /// The limits of the history; `None` while it is off.
    pub fn revision_settings(&self) -> Option<&RevisionSettings> {
        self.tables.revisions.state.settings.as_ref()
    }

    /// All versions of the single row that `scope` names: those in the history, and the current one.
    pub fn versions(&self, scope: &Scope) -> Vec<RowVersion> {
        let old = self
            .tables
            .revisions
            .within(scope)
            .filter_map(Revision::before);
        old.chain(self.tables.current((scope.table, scope.name.as_str())))
            .collect()
    }

    /// Whether the history has ever been enabled. If so, the log may contain commands of that feature.
    pub fn has_used_revisions(&self) -> bool {
        self.tables.revisions.is_used()
    }

    /// Returns the index to pass to [`RevisionCommand::Expire`]; `None` if no revision is older than this time.
    pub fn expired_revisions(&self, before_unix_ms: u64) -> Option<u64> {
        let revisions = &self.tables.revisions;
        let expired = revisions.count_while(|revision| revision.unix_ms < before_unix_ms);
        Some(revisions.list.get(expired.checked_sub(1)?)?.index)
    }
}

impl Tables {
    pub(super) fn revise(&mut self, change: &mut Change<'_>, step: &RevisionCommand) -> Outcome {
        let revisions = &mut self.revisions;
        match step {
            RevisionCommand::Configure(settings) => revisions.configure(change, settings.as_ref()),
            RevisionCommand::Expire(up_to) => {
                while revisions
                    .list
                    .front()
                    .is_some_and(|revision| revision.index <= *up_to)
                {
                    revisions.drop_oldest();
                }
            }
            RevisionCommand::Purge(scope) => {
                revisions.purge(change, |revision| scope.contains(revision.name()));
            }
            RevisionCommand::Undo(undo) => return self.undo(change, undo),
        }
        Outcome::Done
    }
}

impl Revisions {
    pub(super) fn restore(state: RevisionState, list: Vec<Arc<Revision>>) -> Self {
        let mut table = Self {
            state: Arc::new(state),
            ..Self::default()
        };
        for revision in &list {
            count_up(&mut table.by_name, revision.lookup_key());
        }
        table.set_list(list);
        table
    }

    pub(super) fn is_on(&self) -> bool {
        self.state.settings.is_some()
    }

    pub(super) fn is_used(&self) -> bool {
        self.state.floor.0 > 0
    }

    /// Number of revisions that the next write may have to scan.
    pub(super) fn rows_of_next_write(&self) -> usize {
        let settings = self.state.settings.as_ref();
        let is_full = settings.is_some_and(|settings| self.bytes + (64 << 10) > settings.max_bytes);
        if is_full { self.list.len() } else { 0 }
    }

    /// Records the rows that a command has replaced.
    pub(super) fn record(&mut self, change: &mut Change<'_>) {
        let (Some(settings), Some(all)) = (&self.state.settings, change.replaced.take()) else {
            return;
        };
        for replaced in all {
            let revision = Revision {
                index: change.index,
                unix_ms: change.unix_ms,
                writer: change.writer,
                follows_gap: false,
                replaced,
            };
            if !revision.is_excluded(&settings.excluded) {
                self.bytes += revision.bytes();
                count_up(&mut self.by_name, revision.lookup_key());
                self.list.push_back(Arc::new(revision));
            }
        }
        if self.bytes > settings.max_bytes {
            self.shrink_to(settings.max_bytes / 4 * 3);
        }
    }

    /// Drops all revisions, because they no longer describe the current rows.
    pub(super) fn clear(&mut self, change: &Change<'_>) {
        self.set_list(Vec::new());
        self.by_name.clear();
        Arc::make_mut(&mut self.state).floor = (change.index, change.unix_ms);
    }

    fn configure(&mut self, change: &Change<'_>, settings: Option<&RevisionSettings>) {
        match (self.state.clone().settings.as_ref(), settings) {
            (Some(old), Some(new)) if old.excluded != new.excluded => {
                self.purge(change, |revision| revision.is_excluded(&new.excluded));
            }
            (Some(_), Some(_)) => {}
            _ => self.clear(change),
        }
        Arc::make_mut(&mut self.state).settings = settings.cloned();
    }

    fn purge(&mut self, change: &Change<'_>, is_purged: impl Fn(&Revision) -> bool) {
        if self.is_on() {
            let (purged, kept): (Vec<_>, _) = self
                .list
                .iter()
                .cloned()
                .partition(|revision| is_purged(revision));
            for revision in purged {
                count_down(&mut self.by_name, revision.lookup_key());
            }
            self.set_list(kept);
            Arc::make_mut(&mut self.state).purged = change.index;
        }
    }

    /// Shrinks the history to `bytes`: drops the older revisions of frequently written names first, then the oldest revisions
    /// overall.
    fn shrink_to(&mut self, bytes: u64) {
        let mut kept: Vec<Arc<Revision>> = Vec::new();
        // For each name, the number of revisions and the position of the oldest one that is kept.
        let mut names: HashMap<_, (usize, usize)> = HashMap::new();
        for revision in self.list.iter().rev() {
            let (count, oldest) = names.entry(revision.name()).or_default();
            *count += 1;
            if *count <= PER_NAME_MAX {
                *oldest = kept.len();
                kept.push(revision.clone());
                continue;
            }
            if *count == PER_NAME_MAX + 1 {
                Arc::make_mut(&mut kept[*oldest]).follows_gap = true;
            }
            count_down(&mut self.by_name, revision.lookup_key());
        }
        kept.reverse();
        self.set_list(kept);
        while self.bytes > bytes {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        if let Some(oldest) = self.list.pop_front() {
            self.bytes -= oldest.bytes();
            count_down(&mut self.by_name, oldest.lookup_key());
            Arc::make_mut(&mut self.state).floor = (oldest.index, oldest.unix_ms);
        }
    }

    fn set_list(&mut self, list: Vec<Arc<Revision>>) {
        self.bytes = list.iter().map(|revision| revision.bytes()).sum();
        self.list = list.into();
    }

    /// The revisions in a scope, the oldest first.
    fn within<'a>(&'a self, scope: &Scope) -> impl DoubleEndedIterator<Item = &'a Revision> {
        let positions = self.parts_with(scope).into_iter().flatten();
        positions
            .map(|at| &*self.list[at])
            .filter(move |revision| scope.contains(revision.name()))
    }

    /// The number of revisions that a search for a scope visits.
    pub(super) fn rows_of(&self, scope: &Scope) -> usize {
        self.parts_with(scope).iter().map(Range::len).sum()
    }

    /// The parts of the list that may have revisions in a scope, in ascending order.
    fn parts_with(&self, scope: &Scope) -> Vec<Range<usize>> {
        if scope.is_prefix {
            return std::iter::once(0..self.list.len()).collect();
        }
        let name = crc32c(scope.name.as_bytes());
        let commands = self.by_name.range((name, 0)..=(name, u64::MAX));
        let part = |index: u64| {
            self.count_while(|revision| revision.index < index)
                ..self.count_while(|revision| revision.index <= index)
        };
        commands.map(|((_, index), _)| part(*index)).collect()
    }

    /// The number of oldest revisions that satisfy the predicate, which must hold for no later one.
    fn count_while(&self, predicate: impl Fn(&Revision) -> bool) -> usize {
        let side = |revision: &Arc<Revision>| {
            if predicate(revision) {
                Ordering::Less
            } else {
                Ordering::Greater
            }
        };
        let (Ok(count) | Err(count)) = self.list.binary_search_by(side);
        count
    }
}
