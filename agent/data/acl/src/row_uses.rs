//! Lists the rows that the authorization of a command depends on, and the rows whose owner the command changes.
//!
//! A row's *owner* is the information that permissions are checked against: whether the row exists, and the name that ACL rules
//! match.

#![deny(clippy::wildcard_enum_match_arm)]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use super::reserved_for;
use agent_entries::intentions;
use agent_entries::name::fold;
use agent_state::{
    CatalogVerb, Check, Command, ConfigEntryCommand, Deregister, Node, PreparedQueryCommand,
    RestoreCommand, RevisedTable, RevisionCommand, Service, Store, TxnOp, Undo,
};

use RowUse::{ChangesOwner, KeepsOwner};

/// Identifies a row, whether or not it exists. Names are in lower case.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowKey {
    /// A node, by name.
    Node(String),
    /// An instance, by node and ID.
    Service(String, String),
    /// A check, by node and ID.
    Check(String, String),
    /// The ID of a node, session or prepared query.
    Id(Uuid),
    /// A config entry, by kind and name.
    Entry(String, String),
    /// The ID of an intention.
    Intention(String),
    /// All config entries, which an undo may replace.
    Entries,
    /// All rows, which a restore replaces.
    State,
}

/// How a command uses a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowUse {
    /// The command depends on the row's owner, but does not change it. Any number of such commands can run concurrently.
    KeepsOwner,
    /// The command creates or removes the row, or changes its owner.
    ChangesOwner,
}

/// The rows that a command uses.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RowUses(BTreeMap<RowKey, RowUse>);

impl RowUses {
    /// Computes the rows that a command uses in the given state.
    pub fn of(store: &Store, command: &Command) -> Self {
        let mut uses = Self::default();
        match command {
            Command::Register(register) => {
                let node = &register.node.node;
                if register.skip_node_update && store.node_row(node).is_some() {
                    uses.add(RowKey::Node(lower(node)), KeepsOwner);
                } else {
                    uses.set_node(store, &register.node);
                }
                for service in &register.services {
                    uses.set_service(store, node, service);
                }
                for check in &register.checks {
                    uses.set_check(store, node, check);
                }
            }
            Command::Deregister(Deregister::Node { node }) => uses.remove_node(store, node),
            Command::Deregister(Deregister::Service { node, id }) => {
                uses.remove_service(store, node, id)
            }
            Command::Deregister(Deregister::Check { node, id }) => {
                uses.replace_check(store, node, id)
            }
            Command::Txn(ops) => ops.iter().for_each(|op| uses.operation(store, op)),
            Command::SessionCreate(session) => {
                uses.add(RowKey::Node(lower(&session.node)), KeepsOwner);
                uses.add(RowKey::Id(session.id), ChangesOwner);
            }
            Command::SessionDestroy { id }
            | Command::Prepared(PreparedQueryCommand::Delete(id)) => {
                uses.add(RowKey::Id(*id), ChangesOwner)
            }
            Command::Prepared(
                PreparedQueryCommand::Create(query) | PreparedQueryCommand::Update(query),
            ) => uses.add(RowKey::Id(query.id), ChangesOwner),
            Command::Entry(step) | Command::CheckedEntry(step) => uses.entry(store, step),
            Command::Revisions(step) => {
                if let RevisionCommand::Purge(scope) | RevisionCommand::Undo(Undo { scope, .. }) =
                    &**step
                    && scope.table == RevisedTable::Entries
                {
                    uses.add(RowKey::Entries, ChangesOwner);
                }
            }
            Command::Restore(RestoreCommand::Commit { .. }) => {
                uses.add(RowKey::State, ChangesOwner)
            }
            Command::Attributed { command, .. } => return Self::of(store, command),
            // The permissions for these commands do not depend on stored rows.
            Command::Noop
            | Command::Kv(_)
            | Command::Reserved(_)
            | Command::Restore(RestoreCommand::Part { .. } | RestoreCommand::RaiseIndexes { .. })
            | Command::ReapTombstones { .. }
            | Command::SetClusterId(_)
            | Command::EndLockDelays(_)
            | Command::SetAutopilot { .. }
            | Command::SetCoordinates(_)
            | Command::Virtual(_)
            | Command::Ca(_)
            | Command::Acl(_)
            | Command::History(_)
            | Command::BeginSessionChecks
            | Command::Writes(_)
            | Command::SetPrimary(_) => {}
        }
        if !uses.is_empty() {
            uses.add(RowKey::State, KeepsOwner);
        }
        uses
    }

    /// Whether the command uses no row.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the used rows in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&RowKey, RowUse)> {
        self.0.iter().map(|(key, row_use)| (key, *row_use))
    }

    /// Whether an operation of a transaction changes the owner of any row.
    pub(super) fn changes_owner(store: &Store, op: &TxnOp) -> bool {
        let mut uses = Self::default();
        uses.operation(store, op);
        uses.0.values().any(|row_use| *row_use == ChangesOwner)
    }

    fn operation(&mut self, store: &Store, op: &TxnOp) {
        use CatalogVerb::{Cas, Delete, DeleteCas, Get, Set};
        match op {
            TxnOp::Kv(_) | TxnOp::KvRead { .. } => {}
            TxnOp::Node { verb, node } => match verb {
                Get => {}
                Set | Cas(_) => self.set_node(store, node),
                Delete | DeleteCas(_) => self.remove_node(store, &node.node),
            },
            TxnOp::Service {
                verb,
                node,
                service,
            } => match verb {
                Get => {}
                Set | Cas(_) => self.set_service(store, node, service),
                Delete | DeleteCas(_) => self.remove_service(store, node, &service.id),
            },
            TxnOp::Check { verb, check } => match verb {
                Get => {}
                Set | Cas(_) => self.set_check(store, &check.node, check),
                Delete | DeleteCas(_) => self.replace_check(store, &check.node, &check.check_id),
            },
            TxnOp::SessionDelete { id } => self.add(RowKey::Id(*id), ChangesOwner),
        }
    }

    fn set_node(&mut self, store: &Store, node: &Node) {
        let key = RowKey::Node(lower(&node.node));
        if store
            .node_row(&node.node)
            .is_some_and(|old| old.node == node.node && old.id == node.id)
        {
            return self.add(key, KeepsOwner);
        }
        self.add(key, ChangesOwner);
        if let Some(id) = node.id {
            self.add(RowKey::Id(id), ChangesOwner);
            if let Some(renamed) = store.node_with_id(&id) {
                self.add(RowKey::Node(lower(&renamed.node)), ChangesOwner);
            }
        }
    }

    fn set_service(&mut self, store: &Store, node: &str, service: &Service) {
        let stays = store
            .service_row(node, &service.id)
            .is_some_and(|old| old.service == service.service);
        self.service(
            node,
            &service.id,
            if stays { KeepsOwner } else { ChangesOwner },
        );
    }

    fn remove_node(&mut self, store: &Store, node: &str) {
        self.add(
            RowKey::Node(lower(node)),
            store.node_row(node).map_or(KeepsOwner, |_| ChangesOwner),
        );
    }

    fn remove_service(&mut self, store: &Store, node: &str, id: &str) {
        self.service(
            node,
            id,
            store
                .service_row(node, id)
                .map_or(KeepsOwner, |_| ChangesOwner),
        );
    }

    fn set_check(&mut self, store: &Store, node: &str, check: &Check) {
        let id = &check.check_id;
        self.service(node, &check.service_id, KeepsOwner);
        if let Some(owner) = reserved_for(id) {
            self.service(node, owner, KeepsOwner);
        }

        let stays = |old: Arc<Check>| {
            old.service_id == check.service_id && old.definition == check.definition
        };
        if store.check_row(node, id).is_some_and(stays) {
            self.add(RowKey::Check(lower(node), id.clone()), KeepsOwner);
        } else {
            self.replace_check(store, node, id);
        }
    }

    fn replace_check(&mut self, store: &Store, node: &str, id: &str) {
        let old = store.check_row(node, id);
        self.service(
            node,
            old.as_ref().map_or("", |old| &old.service_id),
            KeepsOwner,
        );
        self.add(RowKey::Check(lower(node), id.to_owned()), ChangesOwner);
    }

    fn service(&mut self, node: &str, id: &str, row_use: RowUse) {
        self.add(RowKey::Node(lower(node)), KeepsOwner);
        self.add(RowKey::Service(lower(node), id.to_owned()), row_use);
    }

    fn entry(&mut self, store: &Store, step: &ConfigEntryCommand) {
        let (kind, name, stays) = match step {
            ConfigEntryCommand::Set { entry, .. } => {
                let old = store.entry(&entry.kind, &entry.name);
                let stored = old.into_iter().flat_map(intentions::of);
                let stored: BTreeSet<_> = stored.map(|intention| intention.id()).collect();
                for intention in
                    intentions::of(entry).filter(|intention| !intention.id().is_empty())
                {
                    let id = intention.id();
                    let row_use = if stored.contains(id) {
                        KeepsOwner
                    } else {
                        ChangesOwner
                    };
                    self.add(RowKey::Intention(id.to_owned()), row_use);
                }

                (
                    &entry.kind,
                    &entry.name,
                    old.is_some_and(|old| old.name == entry.name),
                )
            }
            ConfigEntryCommand::Delete { kind, name, .. } => {
                (kind, name, store.entry(kind, name).is_none())
            }
        };
        self.add(RowKey::Entries, KeepsOwner);
        self.add(
            RowKey::Entry(lower(kind), lower(name)),
            if stays { KeepsOwner } else { ChangesOwner },
        );
    }

    fn add(&mut self, key: RowKey, row_use: RowUse) {
        let known = self.0.entry(key).or_insert(row_use);
        *known = row_use.max(*known);
    }
}

fn lower(name: &str) -> String {
    fold(name).into_owned()
}
