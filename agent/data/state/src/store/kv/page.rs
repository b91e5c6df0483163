//! Reads a part of the keys with a prefix: one page of them, or those that have changed since an earlier read.
//!
//! A read visits the keys that it returns. It skips unchanged keys, the content of folders and hidden prefixes without visiting them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::tree::{Item, Scan, Tree};
use super::{KvCursor, KvEntry, KvTable};
use crate::Store;
use crate::store::cost::rows_of_entry;

/// Maximum number of keys in a page, and in a list of changes.
pub const KV_PAGE_KEYS_MAX: usize = 10_000;

/// Size of keys and values at which a page ends.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// Number of new keys at the start of a folder from which the folder is reported as new, without a search for an older key.
const NEW_FOLDER_KEYS: usize = 64;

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
    /// Key names only, as in [`Query::KvKeys`](crate::Query::KvKeys).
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

/// The answer to a [`KvPageQuery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvPage {
    /// Whether this is the first page of a full listing, which replaces the reader's copy.
    pub is_whole: bool,
    /// The entries, for [`KvForm::Entries`].
    pub entries: Vec<KvEntry>,
    /// The key names, for [`KvForm::Keys`]. A folder counts as changed only when it may be new.
    pub keys: Vec<Arc<str>>,
    /// The deleted names. Some of them may have been created after the earlier read.
    pub deleted: Vec<Arc<str>>,
    /// The last name of this page, if there is another page.
    pub next: Option<Arc<str>>,
    /// The cursor to pass in a later [`KvStart::Since`].
    pub cursor: KvCursor,
}

/// The caller of a [`KvPageQuery`]. The default is a caller without a token, who may read everything.
#[derive(Clone, Copy, Default)]
pub struct KvReader<'a> {
    /// The accessor ID of the caller's token.
    pub accessor: Option<Uuid>,
    /// `None` if the caller may read all keys with the prefix.
    pub filter: Option<&'a dyn KeyFilter>,
}

/// Decides which keys a caller may read.
pub trait KeyFilter {
    /// A fingerprint. Filters with the same one accept the same keys.
    fn digest(&self) -> &[u8];

    /// Whether the caller may read the key.
    fn may_read(&self, key: &str) -> bool;

    /// A number of bytes such that all keys that share that many leading bytes with `key` are as readable as `key`. Greater than
    /// the length of `key` if no number is.
    fn deciding_len(&self, key: &str) -> usize;
}

impl Store {
    /// Answers the query with only the keys that `reader` may read. Also returns whether any key with the prefix is hidden. That
    /// flag covers all pages, because a flag for each page would let a caller search for hidden names.
    pub fn kv_page(&self, query: &KvPageQuery, reader: KvReader<'_>) -> (KvPage, bool) {
        let listing = Listing {
            table: &self.tables.kv,
            query,
            filter: reader.filter,
        };
        let since = self.changes_start(query, reader);
        let changes = since.and_then(|since| listing.changes(since));
        let mut page = changes.unwrap_or_else(|| listing.page());

        page.cursor = self.confirmed_cursor(self.state_index(), query, reader);
        if page.next.is_some() || !query.after().is_empty() {
            page.cursor = self.provisional(page.cursor, reader);
        }
        let is_partial = reader
            .filter
            .is_some_and(|filter| self.has_hidden_keys(&query.prefix, filter));
        (page, is_partial)
    }

    /// The approximate number of rows in the answer. Counting keys stops at `enough`.
    pub fn kv_page_rows(&self, query: &KvPageQuery, reader: KvReader<'_>, enough: usize) -> usize {
        // Count hidden keys too, which is cheaper than checking them.
        let table = &self.tables.kv;
        let listing = Listing {
            table,
            query,
            filter: None,
        };
        let rows = |(_, entry)| rows_of_entry(entry);
        let Some(since) = self.changes_start(query, reader) else {
            let page = listing.names(&table.entries, 0);
            return page.take(enough.min(query.keys_max())).map(rows).sum();
        };

        let changed = listing.names(&table.entries, since + 1).map(rows);
        let deleted = listing.names(&table.deletions, since + 1).map(|_| 1);
        let changes = changed.chain(deleted);
        changes.take(enough.min(KV_PAGE_KEYS_MAX)).sum()
    }

    /// The index of the query's cursor, if the changes since then are known.
    fn changes_start(&self, query: &KvPageQuery, reader: KvReader<'_>) -> Option<u64> {
        let since = query.since()?;
        // Deletions up to `reaped` have no tombstone any more. A restore counts as such a deletion.
        let known = self.tables.kv.reaped.max(1)..=self.state_index();
        let is_valid = known.contains(&since.index) && self.recognizes(since, query, reader);
        is_valid.then_some(since.index)
    }
}

impl KvPageQuery {
    /// The cursor, if the query asks for changes.
    pub fn since(&self) -> Option<KvCursor> {
        match self.start {
            KvStart::Since(cursor) => Some(cursor),
            KvStart::After(_) => None,
        }
    }

    /// The name after which the answer begins.
    fn after(&self) -> &str {
        match &self.start {
            KvStart::After(name) => name,
            KvStart::Since(_) => "",
        }
    }

    fn keys_max(&self) -> usize {
        self.page_size.clamp(1, KV_PAGE_KEYS_MAX)
    }

    fn separator(&self) -> &str {
        match &self.form {
            KvForm::Keys { separator } => separator,
            KvForm::Entries => "",
        }
    }
}

/// The keys of a query that a caller may read.
struct Listing<'a> {
    table: &'a KvTable,
    query: &'a KvPageQuery,
    filter: Option<&'a dyn KeyFilter>,
}

/// A name in a listing.
#[derive(Clone, Copy)]
pub(super) enum Name<'a> {
    Key(&'a str),
    /// A key up to the first separator after the prefix.
    Folder(&'a str),
}

impl<'a> Listing<'a> {
    fn page(&self) -> KvPage {
        let names = self.names(&self.table.entries, 0);
        KvPage {
            is_whole: self.query.after().is_empty(),
            ..self.fill(names, self.query.keys_max())
        }
    }

    /// The changes after the index `since`, or `None` if they do not fit into a page of the maximum size.
    fn changes(&self, since: u64) -> Option<KvPage> {
        let changed = self.names(&self.table.entries, since + 1);
        let changed = changed.filter(|(name, _)| match name {
            Name::Key(_) => true,
            Name::Folder(folder) => self.may_be_new(folder, since),
        });
        let mut page = self.fill(changed, KV_PAGE_KEYS_MAX);
        if page.next.is_some() {
            return None;
        }

        let deleted = self.names(&self.table.deletions, since + 1);
        let deleted = deleted.filter(|(name, _)| match name {
            Name::Key(_) => true,
            Name::Folder(folder) => self.table.readable(folder, self.filter).next().is_none(),
        });
        let deleted = deleted.map(|(name, _)| name.as_str().into());
        page.deleted = deleted.take(KV_PAGE_KEYS_MAX + 1).collect();
        (page.deleted.len() <= KV_PAGE_KEYS_MAX).then_some(page)
    }

    /// A page with the first of these names.
    fn fill(&self, names: impl Iterator<Item = (Name<'a>, &'a KvEntry)>, limit: usize) -> KvPage {
        let mut page = KvPage::default();
        let mut last_name = "";
        let mut bytes = 0;
        for (count, (name, entry)) in names.enumerate() {
            if count == limit || bytes >= PAGE_BYTES_MAX {
                page.next = Some(last_name.into());
                break;
            }
            last_name = name.as_str();
            bytes += last_name.len();
            match self.query.form {
                KvForm::Keys { .. } => page.keys.push(last_name.into()),
                KvForm::Entries => {
                    bytes += entry.value().len();
                    page.entries.push(entry.clone());
                }
            }
        }
        page
    }

    /// The names from the query's start on that have a readable item with an index of at least `index_min`.
    fn names<T: Item>(
        &self,
        tree: &'a Tree<T>,
        index_min: u64,
    ) -> impl Iterator<Item = (Name<'a>, &'a T)> {
        let query = self.query;
        let mut scan = tree.scan(&query.prefix, index_min);
        scan.start_after(query.after());
        // The page before may have ended with the folder of the first key.
        names(scan, &query.prefix, query.separator(), self.filter)
            .skip_while(|(name, _)| name.as_str() <= query.after())
    }

    /// False if the folder certainly had a readable key at the index `since`, and ever after.
    fn may_be_new(&self, folder: &str, since: u64) -> bool {
        let mut first_keys = self
            .table
            .readable(folder, self.filter)
            .take(NEW_FOLDER_KEYS);
        first_keys.all(|entry| entry.meta().create_index > since)
    }
}

impl<'a> Name<'a> {
    fn of(key: &'a str, prefix: &str, separator: &str) -> Self {
        if separator.is_empty() {
            return Self::Key(key);
        }
        match key[prefix.len()..].find(separator) {
            Some(at) => Self::Folder(&key[..prefix.len() + at + separator.len()]),
            None => Self::Key(key),
        }
    }

    pub(super) fn as_str(self) -> &'a str {
        let (Self::Key(name) | Self::Folder(name)) = self;
        name
    }
}

/// The distinct names of the readable items in a scan of `prefix`, each with its first such item.
pub(super) fn names<'a, T: Item>(
    mut scan: Scan<'a, T>,
    prefix: &'a str,
    separator: &'a str,
    filter: Option<&'a dyn KeyFilter>,
) -> impl Iterator<Item = (Name<'a>, &'a T)> {
    // A prefix with which all keys are readable. It saves a check of each key.
    let mut readable: Option<&[u8]> = None;
    std::iter::from_fn(move || {
        loop {
            let item = scan.next()?;
            let key = std::str::from_utf8(item.key_bytes()).expect("keys are UTF-8");
            if let Some(filter) = filter
                && !readable.is_some_and(|prefix| key.as_bytes().starts_with(prefix))
            {
                if !filter.may_read(key) {
                    skip_keys_like(key, filter, &mut scan);
                    continue;
                }
                readable = key.as_bytes().get(..filter.deciding_len(key));
            }

            let name = Name::of(key, prefix, separator);
            if let Name::Folder(folder) = name {
                scan.skip_prefix(folder.as_bytes());
            }
            return Some((name, item));
        }
    })
}

/// Skips the following keys that are certainly as readable as `key`.
pub(super) fn skip_keys_like<T: Item>(key: &str, filter: &dyn KeyFilter, scan: &mut Scan<'_, T>) {
    if let Some(prefix) = key.as_bytes().get(..filter.deciding_len(key)) {
        scan.skip_prefix(prefix);
    }
}

#[cfg(test)]
mod tests;
