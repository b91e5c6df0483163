//! Estimates the memory that the state takes, and tells which commands make it grow.

use std::collections::BTreeMap;
use std::convert::Infallible;

use serde::{Deserialize, Serialize};

use super::snapshot::{self, RowSink};
use super::{
    CatalogVerb, Command, ConfigEntryCommand, KvCommand, KvEntry, KvOp, PreparedQueryCommand,
    Store, TxnOp,
};
use crate::entries::{intentions, rate_limit};

/// Memory beside the encoded form, in bytes. Measured: docs/operate/sizing.md.
const KEY_BYTES: u64 = 112;
const INSTANCE_BYTES: u64 = 1500;
const ROW_BYTES: u64 = 300;

/// Memory of a tombstone in bytes. Less than that of any key, so that each delete makes room.
const TOMBSTONE_BYTES: u64 = 96;

/// Largest value with which a lock is acquired or released without counting as growth.
const LOCK_VALUE_BYTES_MAX: usize = 1024;

/// Most prefixes and services in a list of the largest.
const LARGEST_MAX: usize = 5;

/// Most groups of keys that are told apart in one folder, and most levels of folders that are entered.
const GROUPS_MAX: usize = 10_000;
const DEPTH_MAX: usize = 4;

/// A part of the state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StatePart {
    /// A prefix of keys, or the name of a service.
    pub name: String,
    /// Number of keys or instances.
    pub count: u64,
    /// Their memory.
    pub bytes: u64,
    /// The memory of those that were created lately.
    pub added_bytes: u64,
}

pub(super) fn bytes_of_key(entry: &KvEntry) -> u64 {
    KEY_BYTES + entry.content_len() as u64
}

impl Store {
    /// Bytes of the tables that count them at each change, so this takes no time.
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

    /// The prefixes with the most bytes. Keys that were created after the index `since` count as added.
    pub fn largest_prefixes(&self, since: u64) -> Vec<StatePart> {
        let mut largest = self.groups_below("", since);
        for part in &mut largest {
            // An application's folder says less than the one folder in it that has grown.
            for _ in 0..DEPTH_MAX {
                if !part.name.ends_with('/') {
                    break;
                }
                let inner = self.groups_below(&part.name, since).into_iter().next();
                match inner.filter(|one| one.name != part.name && one.bytes > part.bytes / 2) {
                    Some(inner) => *part = inner,
                    None => break,
                }
            }
        }
        keep_largest(largest)
    }

    /// The services with the most bytes, as [`Store::largest_prefixes`].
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

    /// Whether a command adds data that applications can do without for a while. Sessions, small locks, health checks,
    /// intentions, ACLs and what limits clients never count, and neither do restores and replicated entries.
    pub fn grows_by(&self, command: &Command) -> bool {
        let is_new_node = |name: &str| self.tables.catalog.node_row(name).is_none();
        let in_txn = |op: &TxnOp| match op {
            TxnOp::Kv(command) => self.grows_by_key(command),
            TxnOp::Node {
                verb: CatalogVerb::Set | CatalogVerb::Cas(_),
                node,
            } => is_new_node(&node.node),
            TxnOp::Service {
                verb: CatalogVerb::Set | CatalogVerb::Cas(_),
                node,
                service,
            } => !self.has_instance(node, &service.id),
            _ => false,
        };
        match command {
            Command::Kv(command) => self.grows_by_key(command),
            Command::Txn(ops) => ops.iter().any(in_txn),
            Command::Register(register) => {
                let (node, mut services) = (&register.node.node, register.services.iter());
                is_new_node(node) || services.any(|one| !self.has_instance(node, &one.id))
            }
            Command::CheckedEntry(ConfigEntryCommand::Set { entry, .. }) => {
                ![rate_limit::KIND, intentions::KIND].contains(&entry.kind.as_str())
                    && self.entry(&entry.kind, &entry.name).is_none()
            }
            Command::Prepared(PreparedQueryCommand::Create(_)) => true,
            Command::Attributed { command, .. } => self.grows_by(command),
            _ => false,
        }
    }

    fn grows_by_key(&self, command: &KvCommand) -> bool {
        let Some(value) = command.op.value() else {
            return false;
        };
        let is_lock = matches!(command.op, KvOp::Lock { .. } | KvOp::Unlock { .. });
        let old = self.tables.kv.entries.get(&command.key);
        // Applications keep the state of their locks and semaphores in small keys, which vary in length.
        let is_small = value.len() <= LOCK_VALUE_BYTES_MAX && (is_lock || old.is_some());
        !is_small && old.is_none_or(|old| value.len() > old.value().len())
    }

    /// The largest groups of keys with a prefix: folders, or names that are equal up to a number or a separator.
    fn groups_below(&self, prefix: &str, since: u64) -> Vec<StatePart> {
        // Each has the name of its first key.
        let mut groups: BTreeMap<String, StatePart> = BTreeMap::new();
        for entry in self.tables.kv.entries.with_prefix(prefix) {
            let (key, start) = (entry.key(), prefix.len());
            let folder = key[start..].find('/').map(|at| at + 1);
            let stem = || key[start..].find(|c: char| c.is_ascii_digit() || "-_:.".contains(c));
            let mut name = &key[..folder.or_else(stem).map_or(key.len(), |end| start + end)];
            if !groups.contains_key(name) {
                name = if groups.len() < GROUPS_MAX {
                    name
                } else {
                    prefix
                };
                let first = || StatePart::default().named(key);
                groups.entry(name.to_owned()).or_insert_with(first);
            }
            if let Some(group) = groups.get_mut(name) {
                group.add(bytes_of_key(&entry), entry.meta().create_index > since);
            }
        }
        keep_largest(groups.into_iter().map(|(name, part)| {
            match part.count == 1 && !name.ends_with('/') {
                true => part,
                false => part.named(&name),
            }
        }))
    }
}

impl StatePart {
    fn add(&mut self, bytes: u64, is_added: bool) {
        self.count += 1;
        self.bytes += bytes;
        self.added_bytes += if is_added { bytes } else { 0 };
    }

    fn named(self, name: &str) -> Self {
        let name = name.to_owned();
        Self { name, ..self }
    }
}

fn keep_largest(parts: impl IntoIterator<Item = StatePart>) -> Vec<StatePart> {
    let mut parts: Vec<_> = parts.into_iter().collect();
    parts.sort_by_key(|part| std::cmp::Reverse(part.bytes));
    parts.truncate(LARGEST_MAX);
    parts
}

fn encoded_len(row: &(impl Serialize + ?Sized)) -> u64 {
    postcard::experimental::serialized_size(row).unwrap_or(0) as u64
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
        // The first two are counted, and the quota leaves room for the last.
        if !["kv", "revisions", "history", "indexes", "restore"].contains(&table) {
            let sizes = rows.into_iter().map(|row| ROW_BYTES + encoded_len(&row));
            *self.0.entry(table).or_default() += sizes.sum::<u64>();
        }
        Ok(())
    }
}
