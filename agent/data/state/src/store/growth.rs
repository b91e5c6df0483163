//! Computes the rows that a command would add to the state, and groups them to identify the application that writes them.

use std::ops::Bound;

use uuid::Uuid;

use super::size::{INSTANCE_BYTES, KEY_BYTES, ROW_BYTES, encoded_len};
use super::{
    CatalogVerb, Check, Command, ConfigEntryCommand, KvCommand, KvOp, Node, PreparedQueryCommand,
    Service, Store, TxnOp,
};

/// An overwrite with a longer value does not count as growth if the new value has at most this many bytes. This allows for values
/// such as a semaphore's state, which varies in length.
const SMALL_VALUE_BYTES_MAX: usize = 1024;

/// Maximum number of words of a name that are compared with other names.
const WORDS_MAX: usize = 16;

/// A row that a command adds or enlarges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Growth {
    /// The row.
    pub row: GrownRow,
    /// The additional memory.
    pub bytes: u64,
    /// The groups that the row belongs to. Rows that the same runaway client writes share most of their groups.
    pub groups: Vec<RowGroup>,
}

/// Identifies the row of a [`Growth`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum GrownRow {
    /// A key, with the length of the value that it had before.
    Key(String, Option<usize>),
    /// A node.
    Node(String),
    /// An instance, by node and ID.
    Instance(String, String),
    /// A check, by node and ID.
    Check(String, String),
    /// A session.
    Session(Uuid),
    /// A config entry, by kind and name.
    Entry(String, String),
    /// A prepared query.
    Query(Uuid),
}

/// A group of similar rows, which probably come from the same application.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RowGroup {
    /// The rows of one table.
    Table(&'static str),
    /// The rows on one node.
    Node(String),
    /// Rows whose names differ only in words with digits, such as `job-17` and `job-3f`.
    Pattern(String),
    /// Keys or services whose names share this prefix, and no longer one, with existing names. For sessions, the first word of
    /// the name. Unlike `Pattern`, this also groups random names.
    Branch(String),
}

impl Store {
    /// The new rows and larger values of a command.
    pub fn growth(&self, command: &Command) -> Vec<Growth> {
        let rows = match command {
            Command::Kv(command) => vec![self.key_growth(command)],
            Command::Txn(ops) => ops.iter().map(|op| self.txn_growth(op)).collect(),
            Command::Register(register) => {
                let node = &register.node.node;
                let services = &register.services;
                let mut rows = vec![self.node_growth(&register.node)];
                rows.extend(
                    services
                        .iter()
                        .map(|service| self.instance_growth(node, service)),
                );
                let checks = register.checks.iter();
                rows.extend(checks.map(|check| self.check_growth(node, check)));
                rows
            }
            Command::SessionCreate(session) => {
                let row = GrownRow::Session(session.id);
                let node = on_node(&session.node);
                let first_word = RowGroup::Branch(words(&session.name).take(1).collect());
                let groups = vec![
                    RowGroup::Table("sessions"),
                    pattern(&session.name),
                    first_word,
                    node,
                ];
                vec![self.if_new(row, encoded_len(session), groups)]
            }
            Command::CheckedEntry(ConfigEntryCommand::Set { entry, .. }) => {
                let row = GrownRow::Entry(entry.kind.clone(), entry.name.clone());
                let groups = vec![RowGroup::Table("entries"), pattern(&entry.name)];
                vec![self.if_new(row, encoded_len(entry), groups)]
            }
            Command::Prepared(PreparedQueryCommand::Create(query)) => {
                let groups = vec![RowGroup::Table("queries"), pattern(&query.name)];
                vec![self.if_new(GrownRow::Query(query.id), encoded_len(query), groups)]
            }
            Command::Attributed { command, .. } => return self.growth(command),
            _ => Vec::new(),
        };
        rows.into_iter().flatten().collect()
    }

    /// Whether the growth is present in the state: the row exists and, for a key, its value is larger than before.
    pub fn has_grown(&self, row: &GrownRow) -> bool {
        let tables = &self.tables;
        match row {
            GrownRow::Key(key, before) => self.value_len(key) > *before,
            GrownRow::Node(node) => tables.catalog.node_row(node).is_some(),
            GrownRow::Instance(node, id) => self.has_instance(node, id),
            GrownRow::Check(node, id) => {
                let row = tables.catalog.node_row(node);
                row.is_some_and(|row| row.checks.get(id).is_some())
            }
            GrownRow::Session(id) => tables.sessions.rows.contains_key(id),
            GrownRow::Entry(kind, name) => self.entry(kind, name).is_some(),
            GrownRow::Query(id) => tables.prepared.rows.contains_key(id),
        }
    }

    fn value_len(&self, key: &str) -> Option<usize> {
        Some(self.tables.kv.entries.get(key)?.value().len())
    }

    fn if_new(&self, row: GrownRow, bytes: u64, groups: Vec<RowGroup>) -> Option<Growth> {
        let bytes = ROW_BYTES + bytes;
        (!self.has_grown(&row)).then_some(Growth { row, bytes, groups })
    }

    fn txn_growth(&self, op: &TxnOp) -> Option<Growth> {
        let writes = |verb: &CatalogVerb| matches!(verb, CatalogVerb::Set | CatalogVerb::Cas(_));
        match op {
            TxnOp::Kv(command) => self.key_growth(command),
            TxnOp::Node { verb, node } if writes(verb) => self.node_growth(node),
            TxnOp::Service {
                verb,
                node,
                service,
            } if writes(verb) => self.instance_growth(node, service),
            TxnOp::Check { verb, check } if writes(verb) => self.check_growth(&check.node, check),
            _ => None,
        }
    }

    fn key_growth(&self, KvCommand { key, op }: &KvCommand) -> Option<Growth> {
        let len = op.value()?.len();
        let before = self.value_len(key);
        let bytes = match before {
            Some(before) if len <= before.max(SMALL_VALUE_BYTES_MAX) => return None,
            Some(before) => (len - before) as u64,
            None => KEY_BYTES + (key.len() + len) as u64,
        };
        let exists = |prefix: &str| self.tables.kv.entries.with_prefix(prefix).next().is_some();
        let is_lock = matches!(op, KvOp::Lock { .. });
        let table = RowGroup::Table(if is_lock { "locks" } else { "kv" });
        Some(Growth {
            row: GrownRow::Key(key.clone(), before),
            bytes,
            groups: vec![table, pattern(key), branch(key, exists)],
        })
    }

    fn node_growth(&self, node: &Node) -> Option<Growth> {
        let groups = vec![RowGroup::Table("nodes"), pattern(&node.node)];
        self.if_new(GrownRow::Node(node.node.clone()), encoded_len(node), groups)
    }

    fn instance_growth(&self, node: &str, service: &Service) -> Option<Growth> {
        let exists = |prefix: &str| {
            let from = (Bound::Included(prefix), Bound::Unbounded);
            let next = self.tables.catalog.services.range::<_, str>(from).next();
            next.is_some_and(|(name, _)| name.starts_with(prefix))
        };
        let name = service.service.to_lowercase();
        let groups = vec![
            RowGroup::Table("instances"),
            pattern(&name),
            branch(&name, exists),
            on_node(node),
        ];
        let row = GrownRow::Instance(node.to_owned(), service.id.clone());
        self.if_new(row, INSTANCE_BYTES + encoded_len(service), groups)
    }

    fn check_growth(&self, node: &str, check: &Check) -> Option<Growth> {
        let groups = vec![
            RowGroup::Table("checks"),
            pattern(&check.service_id),
            on_node(node),
        ];
        let row = GrownRow::Check(node.to_owned(), check.check_id.clone());
        self.if_new(row, encoded_len(check), groups)
    }
}

fn on_node(node: &str) -> RowGroup {
    RowGroup::Node(node.to_lowercase())
}

/// The first words of a name, each with the separator after it.
fn words(name: &str) -> impl Iterator<Item = &str> {
    let words = name.split_inclusive(|c: char| !c.is_alphanumeric());
    words.take(WORDS_MAX)
}

fn pattern(name: &str) -> RowGroup {
    let fixed = words(name).filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
    RowGroup::Pattern(fixed.collect())
}

/// Groups a name by its longest prefix of whole words that an existing name shares. `exists` returns whether any name has the
/// given prefix.
fn branch(name: &str, exists: impl Fn(&str) -> bool) -> RowGroup {
    let mut end = 0;
    for word in words(name) {
        if !exists(&name[..end + word.len()]) {
            break;
        }
        end += word.len();
    }
    RowGroup::Branch(name[..end].to_owned())
}
