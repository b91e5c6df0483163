//! Reads a part of the keys with a prefix: one page of them, or those that have changed since an earlier read.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{KvEntry, KvTable};
use crate::{Answer, Query, Store};

/// Maximum number of keys in a page, and in a list of changes.
pub const KV_PAGE_KEYS_MAX: usize = 10_000;

/// Size of keys and values at which a page ends.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// A request for a part of the keys with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvPageQuery {
    /// The prefix; empty for all.
    pub prefix: String,
    /// Whether to return entries or key names.
    pub form: KvForm,
    /// Where the read begins.
    pub start: KvStart,
    /// Maximum number of keys in a page.
    pub page_size: usize,
}

/// The form in which keys are listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvForm {
    /// Whole entries.
    Entries,
    /// Key names only, as in [`Query::KvKeys`].
    Keys {
        /// Empty for whole keys.
        separator: String,
    },
}

/// Where a read begins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvStart {
    /// Returns the page after this name; empty for the first page.
    After(String),
    /// Returns the changes since an earlier read, or the first page if the changes are unknown or too many.
    Since(KvCursor),
}

/// Identifies the state that a reader has seen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvCursor {
    /// The index of the state.
    pub index: u64,
    /// A hash of the cluster, the query and the permissions. If one of them has changed, the reader's copy covers a different set
    /// of keys, so the cursor is not valid.
    pub view: u64,
}

/// The answer to a [`KvPageQuery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvPage {
    /// Whether this is the first page of a full listing, which replaces the reader's copy.
    pub is_whole: bool,
    /// The entries, for [`KvForm::Entries`].
    pub entries: Vec<KvEntry>,
    /// The key names, for [`KvForm::Keys`]. A folder counts as changed only when it is new.
    pub keys: Vec<Arc<str>>,
    /// The deleted names. Some of them may have been created after the earlier read.
    pub deleted: Vec<Arc<str>>,
    /// The last name of this page, if there is another page.
    pub next: Option<Arc<str>>,
    /// The cursor to pass in a later [`KvStart::Since`].
    pub cursor: KvCursor,
}

impl KvPageQuery {
    /// The equivalent query without pagination, which all releases support.
    pub fn of_all_keys(&self) -> Query {
        let prefix = self.prefix.clone();
        match &self.form {
            KvForm::Entries => Query::KvList { prefix },
            KvForm::Keys { separator } => Query::KvKeys {
                prefix,
                separator: separator.clone(),
            },
        }
    }

    /// Extracts the requested page from the answer to [`Self::of_all_keys`]. The page has no valid cursor.
    pub fn page_of(&self, all: Answer) -> KvPage {
        let mut page = KvPage {
            is_whole: !matches!(&self.start, KvStart::After(name) if !name.is_empty()),
            ..KvPage::default()
        };
        match all {
            Answer::KvList(entries) => (page.entries, page.next) = self.cut(entries, KvEntry::key),
            Answer::Keys(keys) => (page.keys, page.next) = self.cut(keys, |key| key),
            _ => {}
        }
        page
    }

    /// Cuts the requested page out of `rows`. Returns the page's rows and the value of [`KvPage::next`].
    fn cut<T>(&self, mut rows: Vec<T>, name: fn(&T) -> &str) -> (Vec<T>, Option<Arc<str>>) {
        if let KvStart::After(after) = &self.start {
            rows.retain(|row| name(row) > after.as_str());
        }
        if rows.len() <= self.page_size {
            return (rows, None);
        }

        rows.truncate(self.page_size);
        let next = rows.last().map(|row| name(row).into());
        (rows, next)
    }
}

impl Store {
    /// Answers the query with only the keys that `may_read` accepts. `permissions` is a fingerprint of `may_read`, and is empty
    /// if it accepts all keys. Also returns whether any key with the prefix is hidden. That flag covers all pages, because a flag
    /// for each page would let a caller search for hidden names.
    pub fn kv_page(
        &self,
        query: &KvPageQuery,
        permissions: &[u8],
        may_read: &dyn Fn(&str) -> bool,
    ) -> (KvPage, bool) {
        let mut entries = self.tables.kv.entries.with_prefix(&query.prefix);
        let has_hidden = !permissions.is_empty() && entries.any(|entry| !may_read(entry.key()));
        (
            self.tables.kv_page(query, permissions, may_read),
            has_hidden,
        )
    }
}

impl crate::store::Tables {
    pub(in crate::store) fn kv_page(
        &self,
        query: &KvPageQuery,
        permissions: &[u8],
        may_read: &dyn Fn(&str) -> bool,
    ) -> KvPage {
        let mut view = Vec::new();
        let parts = (self.cluster_id, &query.prefix, &query.form, permissions);
        crate::encoding::append(&parts, &mut view);
        let cursor = KvCursor {
            index: self.state_index(),
            view: hash(&view),
        };

        let reader = Reader {
            table: &self.kv,
            query,
            may_read,
        };
        let page = match &query.start {
            KvStart::After(name) => reader.whole(name),
            KvStart::Since(since) => {
                // Deletions up to `reaped` have no tombstone any more. A restore counts as such a deletion.
                let has_tombstones = (self.kv.reaped.max(1)..=cursor.index).contains(&since.index);
                let is_known = since.view == cursor.view && has_tombstones;
                let changes = is_known.then(|| reader.changes(since.index));
                changes.flatten().unwrap_or_else(|| reader.whole(""))
            }
        };
        KvPage { cursor, ..page }
    }
}

/// Computes the FNV-1a hash, which is stable across releases and machines. It need not be cryptographic: a caller that forges a
/// cursor only gets fewer of the keys that it may read.
fn hash(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}

struct Reader<'a> {
    table: &'a KvTable,
    query: &'a KvPageQuery,
    may_read: &'a dyn Fn(&str) -> bool,
}

impl Reader<'_> {
    fn whole(&self, after: &str) -> KvPage {
        KvPage {
            is_whole: after.is_empty(),
            ..self.list(after, 0, self.query.page_size.clamp(1, KV_PAGE_KEYS_MAX))
        }
    }

    /// The changes after the index `since`, or `None` if they do not fit into a page of the maximum size.
    fn changes(&self, since: u64) -> Option<KvPage> {
        let mut page = self.list("", since, KV_PAGE_KEYS_MAX);
        if page.next.is_some() {
            return None;
        }

        let deleted = self.table.deleted_after(&self.query.prefix, since);
        let mut last = None;
        for key in deleted.filter(|key| (self.may_read)(key)) {
            let folder = self.folder_of(key);
            let name = folder.unwrap_or(key);
            if last.replace(name) == Some(name) {
                continue;
            }
            if folder.is_none_or(|folder| self.readable_below(folder).next().is_none()) {
                page.deleted.push(name.into());
            }
            if page.deleted.len() > KV_PAGE_KEYS_MAX {
                return None;
            }
        }
        Some(page)
    }

    /// Lists up to `limit` names above `after` that have changed after the index `since`.
    fn list(&self, after: &str, since: u64, limit: usize) -> KvPage {
        let entries = &self.table.entries;
        let prefix = self.query.prefix.as_str();
        let mut page = KvPage::default();
        let mut last_name = None;
        let mut bytes = 0;

        let mut rest = entries.starting_at(prefix, prefix.max(after).as_bytes());
        while let Some(entry) = rest.next() {
            let folder = self.folder_of(entry.key());
            let name = folder.unwrap_or(entry.key());
            let is_listed = match folder {
                Some(folder) => name > after && self.is_new_folder(folder, since),
                None => name > after && entry.meta().modify_index > since && (self.may_read)(name),
            };
            if let Some(folder) = folder {
                rest = entries.starting_at(prefix, &successor(folder));
            }
            if !is_listed {
                continue;
            }

            if page.entries.len() + page.keys.len() >= limit || bytes >= PAGE_BYTES_MAX {
                page.next = last_name;
                break;
            }
            let name: Arc<str> = name.into();
            bytes += name.len();
            last_name = Some(name.clone());
            match self.query.form {
                KvForm::Keys { .. } => page.keys.push(name),
                KvForm::Entries => {
                    bytes += entry.value().len();
                    page.entries.push(entry);
                }
            }
        }
        page
    }

    /// The key up to the first separator after the prefix, if it has one.
    fn folder_of<'k>(&self, key: &'k str) -> Option<&'k str> {
        let KvForm::Keys { separator } = &self.query.form else {
            return None;
        };
        if separator.is_empty() {
            return None;
        }

        let start = self.query.prefix.len();
        let offset = key[start..].find(separator)?;
        Some(&key[..start + offset + separator.len()])
    }

    /// Whether the folder has readable keys, and all of them were created after the index `since`.
    fn is_new_folder(&self, folder: &str, since: u64) -> bool {
        let mut keys = self.readable_below(folder).peekable();
        keys.peek().is_some() && (since == 0 || keys.all(|entry| entry.meta().create_index > since))
    }

    fn readable_below<'s>(&'s self, folder: &'s str) -> impl Iterator<Item = KvEntry> {
        let entries = self.table.entries.with_prefix(folder);
        entries.filter(|entry| (self.may_read)(entry.key()))
    }
}

/// The smallest byte string that is greater than every string with the prefix `folder`. UTF-8 has no byte 0xff, so the last byte
/// can be incremented.
fn successor(folder: &str) -> Vec<u8> {
    let mut bytes = folder.as_bytes().to_vec();
    if let Some(last) = bytes.last_mut() {
        *last += 1;
    }
    bytes
}

#[cfg(test)]
mod tests;
