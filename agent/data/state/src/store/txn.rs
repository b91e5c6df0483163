//! Transactions: several operations at one log index, all or none.

mod error;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::catalog::{Check, Node, Service};
use super::command::{Deregister, KvCommand, KvOp, Outcome, Register};
use super::kv::{KvEntry, KvMeta};
use super::watch::ChangedTopics;
use super::{Change, Tables};
use error::{OpError, Row};

/// Largest total size of a transaction's results in bytes: half of the largest frame between nodes. Without it, one answer
/// could hold 128 listings of the whole KV store.
pub const TXN_RESULT_BYTES_MAX: usize = 32 << 20;

/// An operation of a transaction. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnOp {
    /// Writes or deletes a key; a condition that does not hold fails the transaction.
    Kv(KvCommand),
    /// Reads or checks a key, or the keys with a prefix.
    KvRead {
        /// The key or the prefix.
        key: String,
        /// The read operation.
        read: KvRead,
    },
    /// An operation on a node. Reads and deletions use only its name.
    Node {
        /// The operation.
        verb: CatalogVerb,
        /// The row.
        node: Box<Node>,
    },
    /// An operation on a service. Reads and deletions use only its id.
    Service {
        /// The operation.
        verb: CatalogVerb,
        /// The node that it is on, in any case.
        node: String,
        /// The row.
        service: Box<Service>,
    },
    /// An operation on a check. Reads and deletions use only its node and id.
    Check {
        /// The operation.
        verb: CatalogVerb,
        /// The row, with the name of its node.
        check: Box<Check>,
    },
    /// Ends a session. Succeeds also when there is none.
    SessionDelete {
        /// The session id.
        id: Uuid,
    },
}

/// A read operation on the KV store. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvRead {
    /// The entry. Fails if it does not exist.
    Get,
    /// The entry, or an empty one if it does not exist.
    GetOrEmpty,
    /// Every entry with this prefix.
    GetTree,
    /// Fails unless the `ModifyIndex` is this one.
    CheckIndex(u64),
    /// Fails unless this session holds the lock. A string, because clients may send any text.
    CheckSession(String),
    /// Fails if the key exists.
    CheckNotExists,
}

/// An operation on a row of the catalog. Append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatalogVerb {
    /// Reads the row. Fails if it does not exist.
    Get,
    /// Writes the row.
    Set,
    /// Check-and-set: writes the row if its modify index is this one; 0 means that it must not exist.
    Cas(u64),
    /// Deletes the row. Succeeds also when there is none.
    Delete,
    /// Deletes the row if its modify index is this one.
    DeleteCas(u64),
}

/// The result of an operation. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnResult {
    /// A KV entry, without its value after a write or a check.
    Kv(KvEntry),
    /// A node.
    Node(Arc<Node>),
    /// A service.
    Service(Arc<Service>),
    /// A check.
    Check(Arc<Check>),
}

/// A failed operation, which fails the whole transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnError {
    /// Position of the operation, from 0.
    pub op_index: usize,
    /// Consul's error message.
    pub what: String,
}

impl TxnOp {
    /// Whether the operation only reads.
    pub fn is_read(&self) -> bool {
        match self {
            TxnOp::Kv(_) | TxnOp::SessionDelete { .. } => false,
            TxnOp::KvRead { .. } => true,
            TxnOp::Node { verb, .. } | TxnOp::Service { verb, .. } | TxnOp::Check { verb, .. } => {
                *verb == CatalogVerb::Get
            }
        }
    }

    /// Size of the variable part in bytes.
    pub(super) fn payload_len(&self) -> usize {
        match self {
            TxnOp::Kv(kv) => kv.key.len() + kv.op.value().map_or(0, Bytes::len),
            _ => 0,
        }
    }
}

/// The results so far, with their total size.
#[derive(Default)]
struct Results {
    results: Vec<TxnResult>,
    bytes: usize,
}

impl Results {
    fn push(&mut self, result: TxnResult) -> Result<(), OpError> {
        if let TxnResult::Kv(entry) = &result {
            self.bytes += entry.key().len() + entry.value().len();
        }
        if self.bytes > TXN_RESULT_BYTES_MAX {
            return Err(OpError::ResultsTooLarge);
        }
        self.results.push(result);
        Ok(())
    }

    /// Adds the result of a check operation: the entry without its value. The value still counts towards the size limit, because
    /// all servers must refuse the same transactions, also when they replay an old log.
    fn push_checked(&mut self, entry: &KvEntry) -> Result<(), OpError> {
        self.bytes += entry.value().len();
        self.push(without_value(entry))
    }
}

impl Tables {
    /// Runs the operations in order, each seeing the effects of the earlier ones. Undoes all if one fails.
    pub(super) fn transact(&mut self, change: &mut Change<'_>, ops: &[TxnOp]) -> Outcome {
        // Keep a clone, which is cheap, for the rollback. A rolled-back transaction may still wake blocking queries, which then
        // check their index and keep waiting.
        let before = self.clone();
        let (results, errors) = run(ops, |op, results| self.operate(change, op, results));
        if errors.is_empty() {
            return Outcome::Txn(results);
        }
        *self = before;
        change.replaced = None;
        Outcome::TxnFailed(errors)
    }

    /// The outcome that the operations would have now. Changes nothing: writes go to a clone, which is cheap.
    pub(super) fn try_out(&self, ops: &[TxnOp]) -> Result<Vec<TxnResult>, Vec<TxnError>> {
        let mut clone = self.clone();
        let mut change = Change {
            index: self.state_index() + 1,
            unix_ms: 0,
            changed_topics: &mut ChangedTopics::default(),
            mesh: BTreeSet::new(),
            removed_names: Vec::new(),
            restored_from: None,
            replaced: None,
            writer: None,
        };
        let (results, errors) = run(ops, |op, results| clone.operate(&mut change, op, results));
        if errors.is_empty() {
            Ok(results)
        } else {
            Err(errors)
        }
    }

    fn operate(
        &mut self,
        change: &mut Change<'_>,
        op: &TxnOp,
        results: &mut Results,
    ) -> Result<(), OpError> {
        match op {
            TxnOp::Kv(command) => self.write_key(change, command, results),
            TxnOp::KvRead { key, read } => self.read_key(key, read, results),
            TxnOp::Node { verb, node } => self.operate_on_node(change, *verb, node, results),
            TxnOp::Service {
                verb,
                node,
                service,
            } => self.operate_on_service(change, *verb, node, service, results),
            TxnOp::Check { verb, check } => self.operate_on_check(change, *verb, check, results),
            TxnOp::SessionDelete { id } => {
                self.end_session(change, id);
                Ok(())
            }
        }
    }

    fn write_key(
        &mut self,
        change: &mut Change<'_>,
        command: &KvCommand,
        results: &mut Results,
    ) -> Result<(), OpError> {
        let key = command.key.as_str();
        let delayed = matches!(command.op, KvOp::Lock { .. })
            && self.kv.delays.contains(key)
            && self
                .kv
                .entries
                .get(key)
                .is_none_or(|e| e.meta().session.is_none());
        let sessions = &self.sessions.rows;
        let exists = |id: &Uuid| sessions.contains_key(id);
        match self.kv.apply(change, command, exists) {
            Outcome::Bool(false) => return Err(unmet(command, delayed)),
            refusal @ Outcome::Error { .. } => return Err(OpError::Refused(refusal)),
            _ => {}
        }
        self.assert_lock_has_session(key);
        if command.op.value().is_none() {
            return Ok(());
        }
        match self.kv.entries.get(key) {
            Some(entry) => results.push(without_value(&entry)),
            None => Ok(()),
        }
    }

    fn read_key(&self, key: &str, read: &KvRead, results: &mut Results) -> Result<(), OpError> {
        let found = self.kv.entries.get(key);
        let entry = found.as_ref();
        let there = || {
            entry.ok_or_else(|| OpError::MissingKey {
                key: key.to_owned(),
            })
        };
        match read {
            KvRead::Get => results.push(TxnResult::Kv(there()?.clone())),
            KvRead::GetOrEmpty => results.push(TxnResult::Kv(match entry {
                Some(entry) => entry.clone(),
                None => KvEntry::new(key, &Bytes::new(), KvMeta::default()),
            })),
            KvRead::GetTree => self
                .kv
                .entries
                .with_prefix(key)
                .try_for_each(|entry| results.push(TxnResult::Kv(entry))),
            KvRead::CheckIndex(index) => {
                let found = there()?.meta().modify_index;
                if found == *index {
                    return results.push_checked(there()?);
                }
                Err(OpError::IndexCheck {
                    key: key.to_owned(),
                    found,
                    expected: *index,
                })
            }
            KvRead::CheckSession(session) => {
                let holder = there()?.meta().session.map(|id| id.to_string());
                let holder = holder.unwrap_or_default();
                if holder == *session {
                    return results.push_checked(there()?);
                }
                Err(OpError::SessionCheck {
                    key: key.to_owned(),
                    holder,
                    expected: session.clone(),
                })
            }
            KvRead::CheckNotExists if entry.is_some() => Err(OpError::KeyExists {
                key: key.to_owned(),
            }),
            KvRead::CheckNotExists => Ok(()),
        }
    }

    fn operate_on_node(
        &mut self,
        change: &mut Change<'_>,
        verb: CatalogVerb,
        node: &Node,
        results: &mut Results,
    ) -> Result<(), OpError> {
        let name = &node.node;
        let found = self.catalog.node_row(name).map(|r| r.node.modify_index);
        allowed(verb, found, || Row::node(name))?;
        match verb {
            CatalogVerb::Get => {}
            CatalogVerb::Set | CatalogVerb::Cas(_) => self.register_row(
                change,
                &Register {
                    node: node.clone(),
                    skip_node_update: false,
                    services: Vec::new(),
                    checks: Vec::new(),
                },
            )?,
            CatalogVerb::Delete | CatalogVerb::DeleteCas(_) => {
                let node = name.clone();
                self.deregister_row(change, &Deregister::Node { node });
                return Ok(());
            }
        }
        self.get_node(node, results)
    }

    fn operate_on_service(
        &mut self,
        change: &mut Change<'_>,
        verb: CatalogVerb,
        node: &str,
        service: &Service,
        results: &mut Results,
    ) -> Result<(), OpError> {
        let id = &service.id;
        let row = self.catalog.node_row(node);
        let found = row.and_then(|row| row.services.get(id.as_str()));
        let found = found.map(|service| service.modify_index);
        allowed(verb, found, || Row::service(node, id))?;
        match verb {
            CatalogVerb::Get => {}
            CatalogVerb::Set | CatalogVerb::Cas(_) => {
                self.register_on(change, node, vec![service.clone()], Vec::new())?;
            }
            CatalogVerb::Delete | CatalogVerb::DeleteCas(_) => {
                let node = node.to_owned();
                let id = id.clone();
                self.deregister_row(change, &Deregister::Service { node, id });
                return Ok(());
            }
        }
        self.get_service(node, id, results)
    }

    fn operate_on_check(
        &mut self,
        change: &mut Change<'_>,
        verb: CatalogVerb,
        check: &Check,
        results: &mut Results,
    ) -> Result<(), OpError> {
        let node = &check.node;
        let id = &check.check_id;
        let row = self.catalog.node_row(node);
        let found = row.and_then(|row| row.checks.get(id.as_str()));
        let found = found.map(|check| check.modify_index);
        allowed(verb, found, || Row::check(node, id))?;
        match verb {
            CatalogVerb::Get => {}
            CatalogVerb::Set | CatalogVerb::Cas(_) => {
                self.register_on(change, node, Vec::new(), vec![check.clone()])?;
            }
            CatalogVerb::Delete | CatalogVerb::DeleteCas(_) => {
                let node = node.clone();
                let id = id.clone();
                self.deregister_row(change, &Deregister::Check { node, id });
                return Ok(());
            }
        }
        self.get_check(check, results)
    }

    /// Registers services and checks on an existing node, without changing the node's row.
    fn register_on(
        &mut self,
        change: &mut Change<'_>,
        node: &str,
        services: Vec<Service>,
        checks: Vec<Check>,
    ) -> Result<(), OpError> {
        let row = self.catalog.node_row(node);
        let row = row.ok_or(OpError::NodeNotRegistered)?;
        let register = Register {
            node: Node::clone(&row.node),
            skip_node_update: true,
            services,
            checks,
        };
        self.register_row(change, &register)
    }

    fn register_row(
        &mut self,
        change: &mut Change<'_>,
        register: &Register,
    ) -> Result<(), OpError> {
        match self.catalog.register(change, register) {
            Ok(unhealthy) => {
                self.end_unhealthy(change, &unhealthy);
                Ok(())
            }
            Err(refusal) => Err(OpError::Refused(refusal)),
        }
    }

    fn deregister_row(&mut self, change: &mut Change<'_>, what: &Deregister) {
        let unhealthy = self.catalog.deregister(change, what);
        self.end_unhealthy(change, &unhealthy);
    }

    fn get_node(&self, node: &Node, results: &mut Results) -> Result<(), OpError> {
        match self.catalog.node_row(&node.node) {
            Some(row) => results.push(TxnResult::Node(row.node.clone())),
            None => Err(OpError::MissingRow(Row::node(&node.node))),
        }
    }

    fn get_service(&self, node: &str, id: &str, results: &mut Results) -> Result<(), OpError> {
        let row = self.catalog.node_row(node);
        match row.and_then(|row| row.services.get(id)) {
            Some(service) => results.push(TxnResult::Service(service.clone())),
            None => Err(OpError::MissingRow(Row::service(node, id))),
        }
    }

    fn get_check(&self, check: &Check, results: &mut Results) -> Result<(), OpError> {
        let node = &check.node;
        let id = &check.check_id;
        let row = self.catalog.node_row(node);
        match row.and_then(|row| row.checks.get(id.as_str())) {
            Some(check) => results.push(TxnResult::Check(check.clone())),
            None => Err(OpError::MissingRow(Row::check(node, id))),
        }
    }
}

/// Runs every operation in order. Continues after a failure, so that all errors are reported at once.
fn run(
    ops: &[TxnOp],
    mut operate: impl FnMut(&TxnOp, &mut Results) -> Result<(), OpError>,
) -> (Vec<TxnResult>, Vec<TxnError>) {
    let mut results = Results::default();
    let mut errors = Vec::new();
    for (op_index, op) in ops.iter().enumerate() {
        if let Err(error) = operate(op, &mut results) {
            let what = error.to_string();
            errors.push(TxnError { op_index, what });
        }
    }
    (results.results, errors)
}

/// Checks the condition of a verb. `found` is the row's modify index, or `None` if the row does not exist.
fn allowed(verb: CatalogVerb, found: Option<u64>, row: impl Fn() -> Row) -> Result<(), OpError> {
    match verb {
        CatalogVerb::Get if found.is_none() => Err(OpError::MissingRow(row())),
        CatalogVerb::Cas(index) if found.unwrap_or(0) != index => Err(OpError::StaleRowSet(row())),
        CatalogVerb::DeleteCas(index) if found != Some(index) => {
            Err(OpError::StaleRowDelete(row()))
        }
        _ => Ok(()),
    }
}

fn without_value(entry: &KvEntry) -> TxnResult {
    TxnResult::Kv(KvEntry::new(entry.key(), &Bytes::new(), entry.meta()))
}

/// The error for a KV write whose condition did not hold.
fn unmet(command: &KvCommand, delayed: bool) -> OpError {
    let key = command.key.clone();
    match &command.op {
        KvOp::Lock { .. } if delayed => OpError::LockDelay { key },
        KvOp::Lock { .. } => OpError::LockHeld { key },
        KvOp::Unlock { .. } => OpError::LockNotHeld { key },
        KvOp::DeleteCas { .. } => OpError::StaleKeyDelete { key },
        KvOp::Set(_) | KvOp::Cas { .. } | KvOp::Delete | KvOp::DeleteTree => {
            OpError::StaleKeySet { key }
        }
    }
}
