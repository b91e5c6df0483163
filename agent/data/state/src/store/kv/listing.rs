//! Lists all keys with a prefix that a caller may read. Hidden prefixes and the content of folders are skipped without a visit.

use std::sync::Arc;

use super::page::{names, skip_keys_like};
use super::{KeyFilter, KvEntry, KvTable};
use crate::Store;
use crate::store::cost::rows_of_entry;

impl Store {
    /// As [`Query::KvList`](crate::Query::KvList), with only the entries that `filter` accepts.
    pub fn readable_entries(&self, prefix: &str, filter: &dyn KeyFilter) -> Vec<KvEntry> {
        self.tables
            .kv
            .readable(prefix, Some(filter))
            .cloned()
            .collect()
    }

    /// As [`Query::KvKeys`](crate::Query::KvKeys), for only the keys that `filter` accepts.
    pub fn readable_keys(
        &self,
        prefix: &str,
        separator: &str,
        filter: &dyn KeyFilter,
    ) -> Vec<Arc<str>> {
        self.tables.kv.keys(prefix, separator, Some(filter))
    }

    /// Whether `filter` refuses any key with this prefix.
    pub fn has_hidden_keys(&self, prefix: &str, filter: &dyn KeyFilter) -> bool {
        let mut scan = self.tables.kv.entries.scan(prefix, 0);
        while let Some(key) = scan.next().map(KvEntry::key) {
            if !filter.may_read(key) {
                return true;
            }
            skip_keys_like(key, filter, &mut scan);
        }
        false
    }
}

impl KvTable {
    pub(super) fn readable<'a>(
        &'a self,
        prefix: &'a str,
        filter: Option<&'a dyn KeyFilter>,
    ) -> impl Iterator<Item = &'a KvEntry> {
        names(self.entries.scan(prefix, 0), prefix, "", filter).map(|(_, entry)| entry)
    }

    /// The cost in rows of the readable entries with a prefix. Counting stops at `enough`.
    pub(in crate::store) fn rows_of_entries(
        &self,
        prefix: &str,
        filter: Option<&dyn KeyFilter>,
        enough: usize,
    ) -> usize {
        match filter {
            // Faster, because the keys need not be decoded.
            None => self
                .entries
                .scan(prefix, 0)
                .take(enough)
                .map(rows_of_entry)
                .sum(),
            Some(_) => self
                .readable(prefix, filter)
                .take(enough)
                .map(rows_of_entry)
                .sum(),
        }
    }

    /// The length of [`KvTable::keys`]. Counting stops at `enough`.
    pub(in crate::store) fn rows_of_keys(
        &self,
        prefix: &str,
        separator: &str,
        filter: Option<&dyn KeyFilter>,
        enough: usize,
    ) -> usize {
        let scan = self.entries.scan(prefix, 0);
        if separator.is_empty() && filter.is_none() {
            return scan.take(enough).count();
        }
        names(scan, prefix, separator, filter).take(enough).count()
    }
}
