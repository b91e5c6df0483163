//! Queries of the history.

use std::collections::{BTreeSet, HashMap};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{RevisedTable, RowVersion, Scope, UndoPlan, UndoTarget};
use crate::store::Tables;

/// Maximum number of edits in an answer, and of differences in each edit.
const EDITS_MAX: usize = 100;
const DIFFERENCES_PER_EDIT_MAX: usize = 10;

/// Total size of values, in bytes, at which an answer is truncated.
pub(super) const ANSWER_BYTES_MAX: usize = 8 << 20;

/// Maximum number of deleted key names in an answer.
const DELETED_MAX: usize = 1000;

/// A read of the history. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RevisionQuery {
    /// The latest changes.
    Edits(Scope),
    /// Deleted keys in a folder. A subfolder that has no keys left is listed instead of its keys.
    Deleted(Scope),
    /// What an undo would change.
    Undo(Scope, UndoTarget),
}

/// The result of a [`RevisionQuery`]. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RevisionAnswer {
    /// The history is off.
    Off,
    /// Answers [`RevisionQuery::Edits`], newest first.
    Edits(Vec<Edit>),
    /// Answers [`RevisionQuery::Deleted`], in ascending order.
    Deleted(Vec<String>),
    /// Answers [`RevisionQuery::Undo`].
    Undo(UndoPlan),
}

/// The changes that one command made in a scope.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    /// Its index.
    pub index: u64,
    /// Its time in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// Accessor ID of its token; `None` without ACLs, and for changes by the servers.
    pub writer: Option<Uuid>,
    /// Number of changes.
    pub count: usize,
    /// The changes, up to a fixed maximum number.
    pub differences: Vec<Difference>,
}

/// Two versions of a row. `None` means that the row does not exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The key, or `KIND/NAME`.
    pub name: String,
    /// The version that is replaced.
    pub before: Option<RowVersion>,
    /// The version that replaces `before`.
    pub after: Option<RowVersion>,
}

impl RevisionQuery {
    /// The rows that the query covers.
    pub fn scope(&self) -> &Scope {
        let (Self::Edits(scope) | Self::Deleted(scope) | Self::Undo(scope, _)) = self;
        scope
    }
}

impl Difference {
    pub(super) fn bytes(&self) -> usize {
        let versions = self.before.iter().chain(&self.after);
        versions.map(RowVersion::bytes).sum()
    }
}

impl Tables {
    pub(in crate::store) fn revision_answer(&self, query: &RevisionQuery) -> RevisionAnswer {
        match query {
            _ if !self.revisions.is_on() => RevisionAnswer::Off,
            RevisionQuery::Edits(scope) => RevisionAnswer::Edits(self.edits(scope)),
            RevisionQuery::Deleted(scope) => RevisionAnswer::Deleted(self.deleted(scope)),
            RevisionQuery::Undo(scope, to) => RevisionAnswer::Undo(self.preview(scope, *to)),
        }
    }

    pub(super) fn current(&self, (table, name): (RevisedTable, &str)) -> Option<RowVersion> {
        match table {
            RevisedTable::Keys => self.kv.entries.get(name).map(RowVersion::Key),
            RevisedTable::Entries => {
                let (kind, name) = name.split_once('/')?;
                self.entries
                    .rows
                    .row(kind, name)
                    .cloned()
                    .map(RowVersion::Entry)
            }
        }
    }

    fn edits(&self, scope: &Scope) -> Vec<Edit> {
        let mut edits: Vec<Edit> = Vec::new();
        let mut bytes: usize = 0;
        let mut next_of = HashMap::new();
        for revision in self.revisions.within(scope).rev() {
            if edits.last().is_none_or(|edit| edit.index != revision.index) {
                if edits.len() == EDITS_MAX || bytes > ANSWER_BYTES_MAX {
                    break;
                }
                edits.push(Edit {
                    index: revision.index,
                    unix_ms: revision.unix_ms,
                    writer: revision.writer,
                    count: 0,
                    differences: Vec::new(),
                });
            }
            let next = next_of.insert(revision.name(), revision);
            let edit = edits.last_mut().expect("an edit was pushed above");
            edit.count += 1;
            if edit.count <= DIFFERENCES_PER_EDIT_MAX {
                let difference = Difference {
                    name: revision.name().1.to_owned(),
                    before: revision.before(),
                    after: next.map_or_else(|| self.current(revision.name()), |next| next.before()),
                };
                bytes += difference.bytes();
                edit.differences.insert(0, difference);
            }
        }
        edits
    }

    fn deleted(&self, scope: &Scope) -> Vec<String> {
        let mut names = BTreeSet::new();
        for revision in self.revisions.within(scope) {
            let (_, key) = revision.name();
            match key[scope.name.len()..].find('/') {
                Some(at) => names.insert((&key[..=scope.name.len() + at], true)),
                None => names.insert((key, false)),
            };
        }
        let is_gone = |&(name, is_folder): &(&str, bool)| {
            if is_folder {
                self.kv.entries.with_prefix(name).next().is_none()
            } else {
                self.current((scope.table, name)).is_none()
            }
        };
        let gone = names.into_iter().filter(is_gone).take(DELETED_MAX);
        gone.map(|(name, _)| name.to_owned()).collect()
    }
}
