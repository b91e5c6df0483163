//! Estimates the memory that the state takes, and finds its largest parts.

use std::collections::BTreeMap;
use std::convert::Infallible;

use serde::Serialize;

use super::snapshot::{self, RowSink};
use super::{KvEntry, Store};
use agent_types::usage::StatePart;

/// Memory overhead in bytes of a key, a service instance and any other row, in addition to the encoded form. For the
/// measurements, see docs/operate/sizing.md.
pub(super) const KEY_BYTES: u64 = 112;
pub(super) const INSTANCE_BYTES: u64 = 1500;
pub(super) const ROW_BYTES: u64 = 300;

/// Memory of a tombstone in bytes. Less than that of any key, so that every delete reduces the state's size.
const TOMBSTONE_BYTES: u64 = 96;

/// Maximum number of entries in the lists of the largest prefixes and services.
const LARGEST_MAX: usize = 5;

/// Maximum number of key groups that are tracked in one folder, and maximum folder depth that is searched.
const GROUPS_MAX: usize = 10_000;
const DEPTH_MAX: usize = 4;

/// Maximum number of characters by which a group's prefix is extended so that it no longer matches keys outside the group.
const NARROWING_CHARS_MAX: usize = 8;

pub(super) fn bytes_of_key(entry: &KvEntry) -> u64 {
    KEY_BYTES + entry.content_len() as u64
}

impl Store {
    /// Sizes in bytes of the tables that track their size on each change. Runs in constant time.
    pub fn counted_bytes(&self) -> [(&'static str, u64); 3] {
        let kv = &self.tables.kv;
        [
            ("kv", kv.bytes),
            ("tombstones", kv.tombstones() as u64 * TOMBSTONE_BYTES),
            ("history", self.tables.revisions.bytes),
        ]
    }

    /// Bytes of all other tables, by name. Visits each of their rows.
    pub fn measured_bytes(&self) -> BTreeMap<&'static str, u64> {
        let instances = self.tables.catalog.lookups.instances as u64;
        let mut sizes = Sizes([("catalog", instances * INSTANCE_BYTES)].into());
        let Ok(()) = snapshot::write_rows(&self.tables, &mut sizes);
        sizes.0
    }

    /// Returns the key prefixes that use the most memory. The figures for a prefix cover exactly the keys that a recursive delete
    /// of it would remove. No prefix is empty. Keys that were created after the index `since` count as added.
    pub fn largest_prefixes(&self, since: u64) -> Vec<StatePart> {
        let mut largest = self.groups_below("", since);
        for part in &mut largest {
            // Prefer a subfolder that holds most of the bytes: it is more informative than the application's folder.
            for _ in 0..DEPTH_MAX {
                if !part.name.ends_with('/') {
                    break;
                }
                let inner = self.groups_below(&part.name, since).into_iter().next();
                match inner.filter(|subfolder| {
                    subfolder.name != part.name && subfolder.bytes > part.bytes / 2
                }) {
                    Some(inner) => *part = inner,
                    None => break,
                }
            }
        }
        keep_largest(largest)
    }

    /// The services that use the most memory. See [`Store::largest_prefixes`] for `since`.
    pub fn largest_services(&self, since: u64) -> Vec<StatePart> {
        let mut services: BTreeMap<&str, StatePart> = BTreeMap::new();
        for node in self.tables.catalog.nodes.values() {
            for service in node.services.values() {
                let checks = node.checks.of(&service.id);
                let bytes = INSTANCE_BYTES + encoded_len(service) + encoded_len(checks);
                let part = services.entry(&service.service).or_default();
                part.add(bytes, service.create_index > since);
            }
        }
        keep_largest(services.into_iter().map(|(name, part)| part.named(name)))
    }

    /// The largest groups of keys in a folder, each named by a prefix that no key outside the group has.
    fn groups_below(&self, folder: &str, since: u64) -> Vec<StatePart> {
        let mut groups: BTreeMap<String, StatePart> = BTreeMap::new();
        for entry in self.tables.kv.entries.with_prefix(folder) {
            let name = group_of(entry.key(), folder);
            // Skip names with a leading slash: the CLI strips it, and would delete other keys.
            if !groups.contains_key(name) && groups.len() < GROUPS_MAX && !name.starts_with('/') {
                groups.insert(name.to_owned(), StatePart::default().named(name));
            }
            if let Some(group) = groups.get_mut(name) {
                group.add(bytes_of_key(&entry), entry.meta().create_index > since);
            }
        }
        let largest = keep_largest(groups.into_values()).into_iter();
        keep_largest(largest.filter_map(|group| self.narrow(group, folder, since)))
    }

    /// Extends a group's prefix until it matches no key outside the group, following the largest part of the group. For example,
    /// the keys `job10` to `job19` get the prefix `job1` if `jobs/` also exists.
    fn narrow(&self, mut part: StatePart, folder: &str, since: u64) -> Option<StatePart> {
        let group = part.name.clone();
        let entries = &self.tables.kv.entries;
        if group != folder && group.ends_with('/') {
            return Some(part);
        }
        for _ in 0..NARROWING_CHARS_MAX {
            let mut by_next = BTreeMap::<char, StatePart>::new();
            let mut count = 0;
            for entry in entries.with_prefix(&part.name) {
                count += 1;
                if group_of(entry.key(), folder) == group
                    && let Some(next) = entry.key()[part.name.len()..].chars().next()
                {
                    let is_added = entry.meta().create_index > since;
                    (by_next.entry(next).or_default()).add(bytes_of_key(&entry), is_added);
                }
            }
            if count == 1 {
                let only = entries.with_prefix(&part.name).next()?;
                return Some(part.named(only.key()));
            }
            if count == part.count && !part.name.is_empty() {
                return Some(part);
            }
            let (next, largest) = by_next
                .into_iter()
                .max_by_key(|(_, candidate)| candidate.bytes)?;
            part = largest.named(&format!("{}{next}", part.name));
        }
        None
    }
}

/// Returns the prefix by which a key is grouped within a folder. For a key in a subfolder, this is the subfolder. Otherwise it is
/// the name before its first digit, or up to and including its first separator.
fn group_of<'a>(key: &'a str, folder: &str) -> &'a str {
    let name = &key[folder.len()..];
    let stem = || {
        let separator = name.find(['-', '_', ':', '.']).map(|at| at + 1);
        let digit = name.find(|c: char| c.is_ascii_digit());
        separator.into_iter().chain(digit).min()
    };
    let end = name.find('/').map(|at| at + 1).or_else(stem);
    &key[..folder.len() + end.unwrap_or(name.len())]
}

fn keep_largest(parts: impl IntoIterator<Item = StatePart>) -> Vec<StatePart> {
    let mut parts: Vec<_> = parts.into_iter().collect();
    parts.sort_by_key(|part| std::cmp::Reverse(part.bytes));
    parts.truncate(LARGEST_MAX);
    parts
}

pub(super) fn encoded_len(row: &(impl Serialize + ?Sized)) -> u64 {
    postcard::serialized_size(row).unwrap_or(0) as u64
}

struct Sizes(BTreeMap<&'static str, u64>);

impl RowSink for Sizes {
    type Error = Infallible;

    fn rows<T: Serialize>(
        &mut self,
        tag: u8,
        rows: impl IntoIterator<Item = T>,
    ) -> Result<(), Infallible> {
        let table = snapshot::table_name(tag);
        // Skip `kv` and `revisions`, which `counted_bytes` covers, and `restore`, for which the quota already leaves room.
        if !["kv", "revisions", "history", "indexes", "restore"].contains(&table) {
            let sizes = rows.into_iter().map(|row| ROW_BYTES + encoded_len(&row));
            *self.0.entry(table).or_default() += sizes.sum::<u64>();
        }
        Ok(())
    }
}
