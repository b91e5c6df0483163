//! Detects "bad news": writes that take an instance out of service. Neither the quota nor a rate limit refuses them.
//!
//! This exemption cannot be abused for unlimited writes. Each such write must make health in the catalog worse, so their number
//! is bounded by the number of registrations and recoveries that were admitted before.

use std::collections::{BTreeMap, BTreeSet};

use super::{Check, CheckStatus, Command, Deregister, Node, Register, Service, Store};

/// A new failing check counts as bad news only up to this number of checks on its instance or node. Checks start as critical, so
/// without this limit, a client that keeps adding checks would bypass the quota.
const CHECKS_MAX: usize = 64;

impl Command {
    /// Whether the command could be bad news, judging without the state. [`Store::worsens_health`] gives the exact answer.
    pub fn may_be_bad_news(&self) -> bool {
        match self {
            Self::Deregister(_) => true,
            Self::Register(register) => {
                let mut statuses = register.checks.iter().map(|check| check.status);
                register.services.is_empty()
                    && statuses.any(|status| status != CheckStatus::Passing)
            }
            _ => false,
        }
    }
}

impl Store {
    /// Whether a command is bad news: a registration that worsens checks, or the deregistration of a row that exists.
    pub fn worsens_health(&self, command: &Command) -> bool {
        let row = |node| self.tables.catalog.node_row(node);
        match command {
            Command::Register(register) => self.is_bad_news(register),
            Command::Deregister(Deregister::Node { node }) => row(node).is_some(),
            Command::Deregister(Deregister::Service { node, id }) => self.has_instance(node, id),
            Command::Deregister(Deregister::Check { node, id }) => {
                row(node).is_some_and(|row| row.checks.get(id).is_some())
            }
            _ => false,
        }
    }

    /// Whether a registration is bad news. It must change only checks, improve none of them, and either worsen one or add a
    /// failing one.
    ///
    /// It may also contain checks whose status is unchanged, because an agent repeats a write whose outcome is unknown.
    pub fn is_bad_news(&self, register: &Register) -> bool {
        let Some(row) = self.tables.catalog.node_row(&register.node.node) else {
            return false;
        };
        if !self.changes_only_checks(register) {
            return false;
        }

        let mut added = BTreeMap::<&str, usize>::new();
        let mut ids = BTreeSet::new();
        let mut is_worse = false;
        for check in &register.checks {
            let service = check.service_id.as_str();
            // A check with a missing service or a duplicate ID is not bad news. Such a write may change nothing, so it could be
            // repeated forever.
            let lacks_service = !service.is_empty() && !row.services.contains_key(service);
            if lacks_service || !ids.insert(&check.check_id) {
                return false;
            }
            match row.checks.get(&check.check_id) {
                Some(old) if check.status < old.status => return false,
                // A failing check that moves to another service worsens that service's health.
                Some(old) if old.service_id != service => {
                    is_worse |= check.status != CheckStatus::Passing
                }
                Some(old) => is_worse |= check.status > old.status,
                None => {
                    let count = added.entry(service).or_default();
                    *count += 1;
                    let has_room = row.checks.of(service).len() + *count <= CHECKS_MAX;
                    if check.status == CheckStatus::Passing || !(has_room || is_maintenance(check))
                    {
                        return false;
                    }
                    is_worse = true;
                }
            }
        }
        is_worse
    }

    /// Whether a command is a recovery: either it changes only existing checks and improves at least one, or it moves an instance
    /// to another address or port.
    pub fn is_recovery(&self, command: &Command) -> bool {
        let Command::Register(register) = command else {
            return false;
        };
        let row = self.tables.catalog.node_row(&register.node.node);
        let old = |check: &Check| Some(row?.checks.get(&check.check_id)?.status);
        let has_moved = |new: &Service| {
            let old = row.and_then(|row| row.services.get(new.id.as_str()));
            old.is_some_and(|old| (&old.address, old.port) != (&new.address, new.port))
        };
        if register.checks.iter().any(|check| old(check).is_none()) {
            return false;
        }
        if !register.services.is_empty() && register.services.iter().all(has_moved) {
            return true;
        }
        self.changes_only_checks(register)
            && register
                .checks
                .iter()
                .any(|check| old(check) > Some(check.status))
    }

    /// Whether a command adds a check that does not worsen the health of its instance or node. Maintenance checks never count as
    /// redundant.
    pub fn adds_redundant_check(&self, command: &Command) -> bool {
        let Command::Register(register) = command else {
            return false;
        };
        let Some(row) = self.tables.catalog.node_row(&register.node.node) else {
            return false;
        };
        let mut owners = BTreeSet::new();
        let mut added = register
            .checks
            .iter()
            .filter(|check| row.checks.get(&check.check_id).is_none() && !is_maintenance(check));
        added.any(|check| {
            let mut others = row.checks.of(&check.service_id).iter();
            !owners.insert(&check.service_id) || others.any(|other| other.status >= check.status)
        })
    }

    /// Whether a registration leaves the node and its services unchanged. Tools that register external services resend both with
    /// each check result.
    fn changes_only_checks(&self, register: &Register) -> bool {
        self.tables
            .catalog
            .node_row(&register.node.node)
            .is_some_and(|row| {
                let is_stored = |sent: &Service| {
                    row.services.get(sent.id.as_str()).is_some_and(|stored| {
                        let create_index = stored.create_index;
                        let modify_index = stored.modify_index;
                        **stored
                            == Service {
                                create_index,
                                modify_index,
                                ..sent.clone()
                            }
                    })
                };
                (register.skip_node_update || is_same_node(&row.node, &register.node))
                    && register.services.iter().all(is_stored)
            })
    }
}

fn is_same_node(stored: &Node, sent: &Node) -> bool {
    let sent = Node {
        create_index: stored.create_index,
        modify_index: stored.modify_index,
        ..sent.clone()
    };
    *stored == sent
}

fn is_maintenance(check: &Check) -> bool {
    check.check_id == "_node_maintenance"
        || check.check_id.strip_prefix("_service_maintenance:") == Some(&check.service_id)
}
