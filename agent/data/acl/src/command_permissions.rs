//! The permissions that each [`Command`] needs. The match is exhaustive, so that a new command cannot be added without a
//! rule.

#![deny(clippy::wildcard_enum_match_arm)]

use std::borrow::Cow;

use super::{
    Access, Denied, Permissions, ResolvedToken, Resource, RowUses, UnfilteredOutcome,
    config_entry_permissions,
};
use agent_entries::{ConfigEntry, intentions};
use agent_state::{
    AclCommand, CatalogVerb, Command, ConfigEntryCommand, Deregister, KvCommand, KvOp, KvRead,
    Outcome, PreparedQueryCommand, RevisedTable, RevisionCommand, RowVersion, Scope, Session,
    Stamped, Store, TxnError, TxnOp, Undo, VirtualIpCommand,
};

use Access::{Read, Write};

/// What the leader does with a command that is not denied as a whole.
pub enum Decision {
    /// Propose the command unchanged.
    Propose,
    /// Propose the command with the changes that [`Permissions::authorize`] made.
    ProposeChanged,
    /// Return this outcome, and propose nothing.
    Respond(UnfilteredOutcome),
}

/// Why a command must not be proposed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Rejection {
    #[error(transparent)]
    Denied(#[from] Denied),
    #[error("operations of the transaction are denied")]
    Operations(Vec<TxnError>),
    #[error("the object needed for the permission check does not exist")]
    Missing,
}

impl Permissions {
    /// Authorizes a command against the rows that it changes. The decision stays valid as long as the rows in its [`RowUses`] are
    /// locked.
    ///
    /// # Errors
    /// [`Denied`] with the missing permission.
    pub fn authorize(&self, store: &Store, command: &mut Command) -> Result<Decision, Denied> {
        let Some(token) = self.rules() else {
            return Ok(Decision::Propose);
        };
        match token.check_command(store, command) {
            Ok(()) => {}
            Err(Rejection::Denied(denied)) => return Err(denied),
            Err(Rejection::Operations(errors)) => {
                return Ok(Decision::Respond(Outcome::TxnFailed(errors).into()));
            }
            Err(Rejection::Missing) => {
                return Ok(Decision::Respond(dry_run(store, command.clone()).into()));
            }
        }

        let has_changed = if let Command::Register(register) = command {
            token.protect_node(store, register)
        } else if let Command::Prepared(step) = command {
            token.restore_hidden_token(store, step)?
        } else {
            false
        };
        Ok(if has_changed {
            Decision::ProposeChanged
        } else {
            Decision::Propose
        })
    }
}

impl ResolvedToken {
    /// Checks whether the token may propose a command. Commands that only servers propose themselves are always denied.
    pub(super) fn check_command(&self, store: &Store, command: &Command) -> Result<(), Rejection> {
        let checked = match command {
            Command::Noop => Ok(()),
            Command::Kv(command) => self.check_kv(command),
            Command::Reserved(never) => match *never {},
            Command::Register(register) => return self.check_register(store, register),
            Command::Deregister(deregister) => self.check_deregister(store, deregister),
            Command::SessionCreate(session) => {
                self.need_on_node(store, Resource::Session, &session.node, Write)
            }
            Command::SessionDestroy { id } => {
                self.check_session(&*store.session(id).ok_or(Rejection::Missing)?)
            }
            Command::SetAutopilot { .. } | Command::SetPrimary(_) => {
                self.need(Resource::Operator, "", Write)
            }
            Command::Txn(ops) => return self.check_operations(store, ops),
            // A snapshot contains tokens.
            Command::Restore(_) => self.need(Resource::Acl, "", Write),
            Command::Prepared(step) => return self.check_prepared(store, step),
            Command::SetCoordinates(places) => places
                .iter()
                .try_for_each(|place| self.need_on_node(store, Resource::Node, &place.node, Write)),
            Command::Entry(step) | Command::CheckedEntry(step) => self.check_entry(store, step),
            Command::Virtual(VirtualIpCommand::Assign { .. }) => {
                self.need(Resource::Mesh, "", Write)
            }
            // Bootstrapping needs no token. It cannot be repeated without the reset index.
            Command::Acl(AclCommand::Bootstrap { .. }) => Ok(()),
            Command::Acl(_) => self.need(Resource::Acl, "", Write),
            Command::Revisions(step) => match &**step {
                RevisionCommand::Purge(scope) | RevisionCommand::Undo(Undo { scope, .. }) => {
                    match (scope.table, scope.is_prefix) {
                        (RevisedTable::Entries, true) => self.need(Resource::Operator, "", Write),
                        (RevisedTable::Entries, false) => self.check_entry_versions(store, scope),
                        (RevisedTable::Keys, _) => self.check_history(scope),
                    }
                }
                RevisionCommand::Configure(_) | RevisionCommand::Expire(_) => Err(internal()),
            },
            Command::ReapTombstones { .. }
            | Command::Attributed { .. }
            | Command::Writes(_)
            | Command::SetClusterId(_)
            | Command::EndLockDelays(_)
            | Command::Virtual(VirtualIpCommand::Begin | VirtualIpCommand::Retain)
            | Command::Ca(_)
            | Command::History(_)
            | Command::BeginSessionChecks => Err(internal()),
        };
        Ok(checked?)
    }

    /// Checks access to the history of keys or config entries. Reading it needs write permission, because old values may contain
    /// secrets. For a prefix of config entries, each entry is checked separately instead.
    pub(super) fn check_history(&self, scope: &Scope) -> Result<(), Denied> {
        match (scope.table, scope.is_prefix) {
            (RevisedTable::Keys, true) => self.need_below(Resource::Key, &scope.name, Write),
            (RevisedTable::Keys, false) => self.need(Resource::Key, &scope.name, Write),
            (RevisedTable::Entries, true) => Ok(()),
            (RevisedTable::Entries, false) => self.check_entry_history(&scope.name),
        }
    }

    /// Checks access to the history of one config entry. `name` is `KIND/NAME`, in lower case.
    pub(super) fn check_entry_history(&self, name: &str) -> Result<(), Denied> {
        let (kind, name) = name.split_once('/').unwrap_or((name, ""));
        config_entry_permissions::need_write_ignoring_case(self, kind, name)
    }

    /// Needs write access to a config entry under every case variant of its name that occurs in its history.
    fn check_entry_versions(&self, store: &Store, scope: &Scope) -> Result<(), Denied> {
        self.check_history(scope)?;
        for version in store.versions(scope) {
            if let RowVersion::Entry(row) = version {
                config_entry_permissions::need(self, &row.kind, &row.name, Write)?;
            }
        }
        Ok(())
    }

    /// Needs write access to a config entry under both spellings of its name: as given in the request, and as stored.
    fn check_entry_name(&self, store: &Store, kind: &str, name: &str) -> Result<(), Denied> {
        config_entry_permissions::need(self, kind, name, Write)?;
        let stored = store.entry(kind, name);
        stored.map_or(Ok(()), |row| {
            config_entry_permissions::need(self, &row.kind, &row.name, Write)
        })
    }

    fn check_kv(&self, command: &KvCommand) -> Result<(), Denied> {
        match command.op {
            KvOp::DeleteTree => self.need_below(Resource::Key, &command.key, Write),
            KvOp::Set(_)
            | KvOp::Cas { .. }
            | KvOp::Lock { .. }
            | KvOp::Unlock { .. }
            | KvOp::Delete
            | KvOp::DeleteCas { .. } => self.need(Resource::Key, &command.key, Write),
        }
    }

    /// Checks whether the token may end or renew a stored session.
    ///
    /// # Errors
    /// [`Denied`] with the missing permission.
    pub fn check_session(&self, session: &Session) -> Result<(), Denied> {
        self.need_owner((Resource::Session, &session.node), "", Write)
    }

    /// Checks a write of a prepared query. A query without a name needs no permission: knowing its ID is enough.
    fn check_prepared(&self, store: &Store, step: &PreparedQueryCommand) -> Result<(), Rejection> {
        let (id, name) = match step {
            PreparedQueryCommand::Create(query) | PreparedQueryCommand::Update(query) => {
                (query.id, query.ruled_name())
            }
            PreparedQueryCommand::Delete(id) => (*id, None),
        };
        if let Some(name) = name {
            self.need(Resource::Query, name, Write)?;
        }

        // Check the stored query for a create too, because a create replaces a query with the same ID.
        let known = store.prepared_query(id);
        if known.is_none() && !matches!(step, PreparedQueryCommand::Create(_)) {
            return Err(Rejection::Missing);
        }
        if let Some(name) = known.as_ref().and_then(|known| known.ruled_name()) {
            self.need_owner((Resource::Query, name), "", Write)?;
        }
        Ok(())
    }

    fn check_entry(&self, store: &Store, step: &ConfigEntryCommand) -> Result<(), Denied> {
        match step {
            ConfigEntryCommand::Set { entry, .. } => {
                self.check_entry_name(store, &entry.kind, &entry.name)?;
                // Routing requests to a service needs read access to that service.
                entry
                    .destinations()
                    .iter()
                    .try_for_each(|service| self.need(Resource::Service, service, Read))?;
                self.check_intention_ids(store, entry)
            }
            ConfigEntryCommand::Delete { kind, name, .. } => {
                self.check_entry_name(store, kind, name)
            }
        }
    }

    /// Checks the intention IDs in an entry. Reusing the ID of another destination's intention needs write access to that
    /// destination, because the other intention could no longer be looked up by its ID.
    fn check_intention_ids(&self, store: &Store, entry: &ConfigEntry) -> Result<(), Denied> {
        let ids = intentions::of(entry)
            .map(|intention| intention.id())
            .filter(|id| !id.is_empty());
        ids.flat_map(|id| intentions::with_id(store.entries(), id))
            .filter(|owner| !owner.name.eq_ignore_ascii_case(&entry.name))
            .try_for_each(|owner| self.need_owner((Resource::Intention, &owner.name), "", Write))
    }

    /// The denied operations of a transaction.
    pub(super) fn check_txn(&self, store: &Store, ops: &[TxnOp]) -> Vec<TxnError> {
        self.review_txn(store, ops).0
    }

    fn check_operations(&self, store: &Store, ops: &[TxnOp]) -> Result<(), Rejection> {
        let (denied, lacks_row) = self.review_txn(store, ops);
        if !denied.is_empty() {
            Err(Rejection::Operations(denied))
        } else if lacks_row {
            Err(Rejection::Missing)
        } else {
            Ok(())
        }
    }

    /// Checks each operation against the state that results from the earlier operations. Returns the denied operations, and
    /// whether any operation needs a missing row.
    fn review_txn(&self, before: &Store, ops: &[TxnOp]) -> (Vec<TxnError>, bool) {
        let mut store = Cow::Borrowed(before);
        let mut denied = Vec::new();
        let mut lacks_row = false;
        for (op_index, op) in ops.iter().enumerate() {
            match self.check_op(before, &store, op) {
                Ok(()) if op_index + 1 < ops.len() && RowUses::changes_owner(&store, op) => {
                    apply(
                        store.to_mut(),
                        Command::Txn(vec![unconditional(op.clone())]),
                    );
                }
                Ok(()) => {}
                Err(Rejection::Denied(Denied(what))) => denied.push(TxnError { op_index, what }),
                Err(Rejection::Operations(errors)) => denied.extend(errors),
                Err(Rejection::Missing) => lacks_row = true,
            }
        }
        (denied, lacks_row)
    }

    /// Checks one operation of a transaction. Plain reads are always allowed, because unreadable results are filtered out
    /// afterwards.
    fn check_op(&self, before: &Store, store: &Store, op: &TxnOp) -> Result<(), Rejection> {
        use CatalogVerb::{Cas, Delete, DeleteCas, Get, Set};
        // An earlier operation may already have removed the row. For example, deleting a service also deletes its checks.
        let delete = |row| {
            self.check_deregister(store, &row)
                .or_else(|_| self.check_deregister(before, &row))
        };

        let checked = match op {
            TxnOp::Kv(command) => self.check_kv(command),
            TxnOp::KvRead { key, read } => match read {
                KvRead::Get | KvRead::GetOrEmpty | KvRead::GetTree => Ok(()),
                KvRead::CheckIndex(_) | KvRead::CheckSession(_) | KvRead::CheckNotExists => {
                    self.need(Resource::Key, key, Read)
                }
            },
            TxnOp::Node { verb, node } => match verb {
                Get => Ok(()),
                Set | Cas(_) => self.check_node(store, node),
                Delete | DeleteCas(_) => {
                    self.need_on_node(store, Resource::Node, &node.node, Write)
                }
            },
            TxnOp::Service {
                verb,
                node,
                service,
            } => match verb {
                Get => Ok(()),
                Set | Cas(_) => self.check_service(store, node, service),
                Delete | DeleteCas(_) => delete(Deregister::Service {
                    node: node.clone(),
                    id: service.id.clone(),
                }),
            },
            TxnOp::Check { verb, check } => match verb {
                Get => Ok(()),
                Set | Cas(_) => return self.check_check(store, &check.node, check, &[]),
                Delete | DeleteCas(_) => delete(Deregister::Check {
                    node: check.node.clone(),
                    id: check.check_id.clone(),
                }),
            },
            // Allow deleting a missing session, so that it does not block the other operations. Its ID is locked, so it cannot be
            // created in the meantime.
            TxnOp::SessionDelete { id } => store
                .session(id)
                .map_or(Ok(()), |session| self.check_session(&session)),
        };
        Ok(checked?)
    }
}

/// Returns the outcome that a command would have now, without changing the state.
fn dry_run(store: &Store, command: Command) -> Outcome {
    apply(&mut store.clone(), command)
}

fn apply(copy: &mut Store, command: Command) -> Outcome {
    copy.apply(
        copy.last_index() + 1,
        &Stamped {
            unix_ms: 0,
            command,
        },
    )
}

/// Removes an operation's check-and-set condition. The operation must be assumed to succeed, because a concurrent write could
/// still make the index match.
fn unconditional(mut op: TxnOp) -> TxnOp {
    if let TxnOp::Node { verb, .. } | TxnOp::Service { verb, .. } | TxnOp::Check { verb, .. } =
        &mut op
    {
        *verb = match *verb {
            CatalogVerb::Get => CatalogVerb::Get,
            CatalogVerb::Set | CatalogVerb::Cas(_) => CatalogVerb::Set,
            CatalogVerb::Delete | CatalogVerb::DeleteCas(_) => CatalogVerb::Delete,
        };
    }
    op
}

fn internal() -> Denied {
    Denied("Permission denied: only servers may perform this operation".to_owned())
}
