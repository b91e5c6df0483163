//! The KV store, with locks and tombstones.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::command::{KvCommand, KvOp, KvWrite, Outcome, Refusal};
use super::invariants::assert_row_indexes;
use super::lock_delay::LockDelays;
use super::revisions::Replaced;
use super::session::{Behavior, Session};
use super::size::bytes_of_key;
use super::{Change, Indexes};

mod cursor;
mod entry;
mod listing;
mod page;
mod tree;

pub use cursor::{KvCursor, Leadership};
pub(super) use entry::Row;
pub use entry::{KvEntry, KvMeta};
pub use page::{KV_PAGE_KEYS_MAX, KeyFilter, KvForm, KvPage, KvPageQuery, KvReader, KvStart};
use tree::{Item, Tree, count_visit};

/// The keys that were deleted at one log index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tombstone {
    /// Proposer's time in milliseconds since the Unix epoch.
    pub(super) unix_ms: u64,
    /// The deleted keys.
    pub(super) keys: Arc<Vec<Arc<str>>>,
}

/// An absent key, with the index of its last deletion.
#[derive(Clone, PartialEq)]
struct Deletion {
    key: Arc<str>,
    index: u64,
}

impl Item for Deletion {
    fn key_bytes(&self) -> &[u8] {
        count_visit();
        self.key.as_bytes()
    }

    fn index(&self) -> u64 {
        count_visit();
        self.index
    }
}

/// The KV table with the tombstones of deleted keys.
#[derive(Clone, Default, PartialEq)]
pub(super) struct KvTable {
    pub(super) entries: Tree<KvEntry>,
    /// Memory used by the entries, in bytes.
    pub(super) bytes: u64,
    /// The absent keys that have a tombstone.
    deletions: Tree<Deletion>,
    /// Tombstones by index, for reaping. May contain keys that exist again or were deleted again later.
    pub(super) tombstones: OrdMap<u64, Tombstone>,
    /// Locked keys by session.
    held: OrdMap<Uuid, OrdSet<Arc<str>>>,
    /// Keys in their lock delay.
    pub(super) delays: LockDelays,
    /// The index of the last change to this table.
    pub(super) index: u64,
    /// The index up to which tombstones were reaped. Deletions at or below this index may no longer have a tombstone.
    pub(super) reaped: u64,
}

impl KvTable {
    /// A table of these entries, without tombstones and lock delays.
    pub(super) fn restore(
        entries: impl IntoIterator<Item = KvEntry>,
        index: u64,
        reaped: u64,
    ) -> Self {
        let mut table = KvTable {
            index,
            reaped,
            ..KvTable::default()
        };
        table.restore_entries(entries);
        table
    }

    /// Adds entries of a snapshot.
    pub(super) fn restore_entries(&mut self, entries: impl IntoIterator<Item = KvEntry>) {
        for entry in entries {
            if let Some(session) = entry.meta().session {
                self.hold(entry.key(), None, Some(session));
            }
            self.bytes += bytes_of_key(&entry);
            self.entries.insert(entry);
        }
    }

    /// Completes a table that is restored from a snapshot, after all entries have been added.
    pub(super) fn restored(
        mut self,
        tombstones: Vec<(u64, Tombstone)>,
        delays: LockDelays,
        index: u64,
        reaped: u64,
    ) -> Self {
        for (index, tombstone) in tombstones {
            for key in tombstone.keys.iter() {
                if self.entries.get(key).is_none() {
                    // Tombstones are in ascending order, so that the last deletion wins.
                    let key = key.clone();
                    self.deletions.insert(Deletion { key, index });
                }
            }
            self.tombstones.insert(index, tombstone);
        }
        Self {
            delays,
            index,
            reaped,
            ..self
        }
    }

    /// Applies a command. `session_exists` is used for locks.
    pub(super) fn apply(
        &mut self,
        change: &mut Change<'_>,
        command: &KvCommand,
        session_exists: impl Fn(&Uuid) -> bool,
    ) -> Outcome {
        let key = command.key.as_str();
        let existing = self.entries.get(key);
        match &command.op {
            KvOp::Set(write) => {
                self.write(change, key, existing.as_ref(), write, Lock::Keep);
                Outcome::Bool(true)
            }
            KvOp::Cas { write, index } => {
                let made = existing.as_ref().map_or(0, |e| e.meta().modify_index) == *index;
                if made {
                    self.write(change, key, existing.as_ref(), write, Lock::Keep);
                }
                Outcome::Bool(made)
            }
            KvOp::Lock { write, session } => {
                if !session_exists(session) {
                    return Outcome::refuse(
                        Refusal::InvalidSession,
                        format!("invalid session \"{session}\""),
                    );
                }
                let holder = existing.as_ref().and_then(|e| e.meta().session);
                let free = match holder {
                    Some(holder) => holder == *session,
                    None => !self.delays.contains(key),
                };
                if free {
                    let lock = Lock::Take(*session);
                    self.write(change, key, existing.as_ref(), write, lock);
                }
                Outcome::Bool(free)
            }
            KvOp::Unlock { write, session } => {
                let held = existing
                    .as_ref()
                    .is_some_and(|e| e.meta().session == Some(*session));
                if held {
                    self.write(change, key, existing.as_ref(), write, Lock::Drop);
                }
                Outcome::Bool(held)
            }
            KvOp::Delete => {
                self.delete_entries(change, existing);
                Outcome::Bool(true)
            }
            KvOp::DeleteCas { index } => {
                let made = existing
                    .as_ref()
                    .is_none_or(|e| e.meta().modify_index == *index);
                if made {
                    self.delete_entries(change, existing);
                }
                Outcome::Bool(made)
            }
            KvOp::DeleteTree => {
                let deleted: Vec<_> = self.entries.with_prefix(key).collect();
                self.delete_entries(change, deleted);
                Outcome::Bool(true)
            }
        }
    }

    /// Releases or deletes the keys of a session that has ended.
    pub(super) fn drop_session(&mut self, change: &mut Change<'_>, session: &Session) {
        let Some(keys) = self.held.get(&session.id).cloned() else {
            return;
        };
        let delayed = keys.iter().cloned();
        self.delays.begin(change.index, session.lock_delay, delayed);
        let entries: Vec<_> = keys
            .iter()
            .filter_map(|key| self.entries.get(key))
            .collect();
        let is_held = |entry: &KvEntry| entry.meta().session == Some(session.id);
        debug_assert!(
            entries.len() == keys.len() && entries.iter().all(is_held),
            "the index of locks lists a key that the session does not hold"
        );
        if session.behavior == Behavior::Delete {
            self.delete_entries(change, entries);
            return;
        }
        for entry in entries {
            let write = KvWrite {
                value: entry.value_bytes(),
                flags: entry.meta().flags,
            };
            self.write(change, entry.key(), Some(&entry), &write, Lock::Drop);
        }
    }

    /// Removes the tombstones up to an index.
    pub(super) fn reap(&mut self, up_to: u64) {
        while let Some((index, _)) = self
            .tombstones
            .get_min()
            .filter(|(index, _)| *index <= up_to)
        {
            let index = *index;
            let tombstone = self.tombstones.remove(&index);
            self.reaped = self.reaped.max(index);
            for key in tombstone.iter().flat_map(|tombstone| tombstone.keys.iter()) {
                if self.deletion_index(key) == Some(index) {
                    self.deletions.remove(key);
                }
            }
        }
    }

    /// The highest index of tombstones at or before a time.
    pub(super) fn expired(&self, before_unix_ms: u64) -> Option<u64> {
        // Search from the newest tombstone. All tombstones below an expired one count as expired too, whatever their timestamps
        // say, because a server's clock may have been ahead.
        let mut newest_first = self.tombstones.iter().rev();
        newest_first
            .find(|(_, tombstone)| tombstone.unix_ms <= before_unix_ms)
            .map(|(index, _)| *index)
    }

    /// Lists the keys with this prefix. If a separator is given, each key is truncated after the first separator that follows the
    /// prefix, and duplicates are removed.
    pub(super) fn keys(
        &self,
        prefix: &str,
        separator: &str,
        filter: Option<&dyn KeyFilter>,
    ) -> Vec<Arc<str>> {
        let names = page::names(self.entries.scan(prefix, 0), prefix, separator, filter);
        names.map(|(name, _)| name.as_str().into()).collect()
    }

    /// The indexes of one key.
    pub(super) fn key_indexes(&self, key: &str) -> Indexes {
        match self.entries.get(key) {
            Some(entry) => Indexes::same(entry.meta().modify_index),
            None => Indexes {
                shown: self.index,
                changed: self.deletion_index(key).unwrap_or(0).max(self.reaped),
            },
        }
    }

    /// The absent keys with a prefix whose tombstones are newer than an index.
    pub(super) fn deleted_after<'a>(
        &'a self,
        prefix: &'a str,
        index: u64,
    ) -> impl Iterator<Item = &'a str> {
        let deletions = self.deletions.scan(prefix, index.saturating_add(1));
        deletions.map(|deletion| &*deletion.key)
    }

    /// Number of tombstones.
    pub(super) fn tombstones(&self) -> usize {
        self.deletions.len()
    }

    /// Number of keys that a session holds.
    pub(super) fn held_by(&self, session: &Uuid) -> usize {
        self.held.get(session).map_or(0, |keys| keys.len())
    }

    /// The indexes of all keys with a prefix.
    pub(super) fn prefix_indexes(&self, prefix: &str) -> Indexes {
        if prefix.is_empty() {
            return Indexes::same(self.index);
        }
        match self
            .entries
            .newest(prefix)
            .max(self.deletions.newest(prefix))
        {
            // Include the reaped index. Otherwise the prefix's index could decrease when a tombstone is reaped, and a client that
            // was disconnected in the meantime would miss the deletion.
            Some(last) => Indexes::same(last.max(self.reaped)),
            None => Indexes {
                shown: self.index,
                changed: self.reaped,
            },
        }
    }

    fn deletion_index(&self, key: &str) -> Option<u64> {
        self.deletions.get(key).map(|deletion| deletion.index)
    }

    fn write(
        &mut self,
        change: &mut Change<'_>,
        key: &str,
        existing: Option<&KvEntry>,
        write: &KvWrite,
        lock: Lock,
    ) {
        let absent = KvMeta {
            create_index: change.index,
            ..KvMeta::default()
        };
        let before = existing.map_or(absent, KvEntry::meta);
        if existing.is_some() {
            assert_row_indexes(before.create_index, before.modify_index, change.index);
        }
        let session = match lock {
            Lock::Keep => before.session,
            Lock::Take(session) => Some(session),
            Lock::Drop => None,
        };
        if existing.is_some_and(|entry| entry.value() == write.value)
            && before.flags == write.flags
            && before.session == session
        {
            return;
        }

        let fresh_lock = session.is_some() && before.session.is_none();
        self.hold(key, before.session, session);
        if existing.is_none() && self.deletion_index(key).is_some() {
            self.deletions.remove(key);
        }
        let meta = KvMeta {
            lock_index: before.lock_index + u64::from(fresh_lock),
            flags: write.flags,
            session,
            create_index: before.create_index,
            modify_index: change.index,
        };

        let entry = KvEntry::new(key, &write.value, meta);
        self.bytes = self.bytes + bytes_of_key(&entry) - existing.map_or(0, bytes_of_key);
        change.replaces(|| {
            existing
                .cloned()
                .map_or_else(|| Replaced::NoKey(key.into()), Replaced::Key)
        });
        change.changed_topics.key(entry.row.clone());
        self.entries.insert(entry);
        self.index = change.index;
    }

    /// Deletes entries and records tombstones.
    fn delete_entries(
        &mut self,
        change: &mut Change<'_>,
        deleted: impl IntoIterator<Item = KvEntry>,
    ) {
        let mut keys = Vec::new();
        for entry in deleted {
            let meta = entry.meta();
            assert_row_indexes(meta.create_index, meta.modify_index, change.index);
            let key: Arc<str> = entry.key().into();
            self.entries.remove(&key);
            self.deletions.insert(Deletion {
                key: key.clone(),
                index: change.index,
            });
            self.hold(&key, meta.session, None);
            self.bytes -= bytes_of_key(&entry);
            change.replaces(|| Replaced::Key(entry.clone()));
            change.changed_topics.key(entry.row);
            keys.push(key);
        }

        if keys.is_empty() {
            return;
        }
        debug_assert!(
            self.entries.len() > 0 || (self.bytes == 0 && self.held.is_empty()),
            "the last key is gone, but bytes or locks are still counted"
        );
        self.index = change.index;
        // One command, such as an undo, can delete many times. Append in place, to avoid copying its earlier keys each time.
        let tombstone = self.tombstones.entry(change.index).or_default();
        tombstone.unix_ms = change.unix_ms;
        let all = Arc::make_mut(&mut tombstone.keys);
        if all.is_empty() {
            keys.shrink_to_fit();
            *all = keys;
        } else {
            all.append(&mut keys);
        }
    }

    fn hold(&mut self, key: &str, before: Option<Uuid>, after: Option<Uuid>) {
        if before == after {
            return;
        }
        debug_assert!(
            before.is_none_or(|id| self.held.get(&id).is_some_and(|keys| keys.contains(key))),
            "the index of locks lacks {key:?}"
        );
        if let Some(session) = before
            && let Some(keys) = self.held.get_mut(&session)
        {
            keys.remove(key);
            if keys.is_empty() {
                self.held.remove(&session);
            }
        }
        if let Some(session) = after {
            self.held.entry(session).or_default().insert(key.into());
        }
    }
}

/// The effect of a write on the lock.
enum Lock {
    Keep,
    Take(Uuid),
    Drop,
}
