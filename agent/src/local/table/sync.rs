//! Compares the table with the catalog, and creates the commands that update the catalog.

use std::sync::Arc;

use super::{LocalCheck, LocalService, Source, Table};
use agent_state::{
    CONSUL_VIRTUAL, Check, Command, Deregister, Node, Register, SERF_HEALTH, Service,
};
use agent_types::Secret;

/// Maximum number of services, and of checks, in one command.
const BATCH: usize = 64;

/// The service of the servers themselves, which the leader registers.
const CONSUL: &str = "consul";

/// The token for a write to the catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum CatalogToken {
    /// The agent's own token.
    #[default]
    Agent,
    /// The token for services and checks from configuration files.
    Files,
    /// The agent's default token.
    Default,
    /// The token from the service's or check's definition.
    Explicit(Secret),
}

/// A command for the catalog, and the changes that it contains.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::local) struct Push {
    pub(in crate::local) command: Command,
    pub(in crate::local) token: CatalogToken,
    changes: Changes,
}

impl Push {
    fn new(command: Command, token: &CatalogToken, changes: Changes) -> Self {
        Self {
            command,
            token: token.clone(),
            changes,
        }
    }

    /// Whether it contains several rows, of which ACLs may deny only one.
    pub(in crate::local) fn has_several_rows(&self) -> bool {
        match &self.changes {
            Changes::Registered {
                node,
                services,
                checks,
            } => usize::from(*node) + services.len() + checks.len() > 1,
            Changes::DeregisteredService(_) | Changes::DeregisteredCheck(_) => false,
        }
    }

    /// Whether it contains the node's entry.
    pub(in crate::local) fn has_node(&self) -> bool {
        matches!(self.changes, Changes::Registered { node: true, .. })
    }

    /// Logs that ACLs deny the write, in Consul's words.
    pub(in crate::local) fn log_denied(&self, why: &str) {
        match &self.changes {
            Changes::DeregisteredService(id) => {
                tracing::warn!(target: "agent", "Service deregistration blocked by ACLs: service={id}: {why}");
            }
            Changes::DeregisteredCheck(id) => {
                tracing::warn!(target: "agent", "Check deregistration blocked by ACLs: check={id}: {why}");
            }
            Changes::Registered {
                node,
                services,
                checks,
            } => {
                if *node {
                    tracing::warn!(target: "agent", "Node info update blocked by ACLs: {why}");
                }
                for service in services {
                    tracing::warn!(target: "agent", "Service registration blocked by ACLs: service={}: {why}", service.id);
                }
                for check in checks {
                    tracing::warn!(target: "agent", "Check registration blocked by ACLs: check={}: {why}", check.check_id);
                }
            }
        }
    }

    /// Logs the success, in Consul's words.
    pub(in crate::local) fn log(&self) {
        match &self.changes {
            Changes::DeregisteredService(id) => {
                tracing::info!(target: "agent", "Deregistered service: service={id}");
            }
            Changes::DeregisteredCheck(id) => {
                tracing::info!(target: "agent", "Deregistered check: check={id}");
            }
            Changes::Registered {
                node,
                services,
                checks,
            } => {
                if *node {
                    tracing::info!(target: "agent", "Synced node info");
                }
                for service in services {
                    tracing::info!(target: "agent", "Synced service: service={}", service.id);
                }
                for check in checks {
                    tracing::debug!(target: "agent", "Synced check: check={}", check.check_id);
                }
            }
        }
    }
}

/// The changes that a command writes to the catalog.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::local) enum Changes {
    Registered {
        node: bool,
        services: Vec<Arc<Service>>,
        checks: Vec<Arc<Check>>,
    },
    DeregisteredService(String),
    DeregisteredCheck(String),
}

impl Table {
    /// Compares with the catalog's content, and marks the differences to be written.
    pub(in crate::local) fn compare(
        &mut self,
        own: &Node,
        node: Option<&Node>,
        services: &[Arc<Service>],
        checks: &[Arc<Check>],
    ) {
        self.compare_first = false;
        self.node_in_sync = node.is_some_and(|node| {
            node.id == own.id
                && node.address == own.address
                && node.tagged_addresses == own.tagged_addresses
                && node.meta == own.meta
        });
        for own in self.services.values_mut() {
            own.in_sync = false;
        }
        let mut with_their_tags = Vec::new();
        for theirs in services {
            match self.services.get_mut(&theirs.id) {
                None if theirs.id == CONSUL => {}
                None => {
                    // An earlier removal keeps its token.
                    self.removed_services.entry(theirs.id.clone()).or_default();
                }
                Some(own) => {
                    let takes_tags = own.row.enable_tag_override && !own.has_new_tags;
                    if takes_tags && own.row.tags != theirs.tags {
                        // With enable_tag_override, the catalog's tags take precedence.
                        Arc::make_mut(&mut own.row).tags.clone_from(&theirs.tags);
                        with_their_tags.push(own.row.clone());
                    }
                    if theirs.mesh_target().is_some() && own.row.mesh == theirs.mesh {
                        update_virtual_address(own, theirs);
                    }
                    let theirs = Service {
                        create_index: 0,
                        modify_index: 0,
                        ..(**theirs).clone()
                    };
                    own.in_sync = theirs == *own.row;
                    own.has_new_tags &= !own.in_sync;
                    // To write over it needs rights on both names. The agent's token may remove its node's services.
                    if self.settings.acl_enabled && theirs.service != own.row.service {
                        self.removed_services.entry(theirs.id.clone()).or_default();
                    }
                }
            }
        }
        for service in with_their_tags {
            self.copy_to_checks(&service);
        }
        self.compare_checks(checks);
        let known = |id: &String| services.iter().any(|service| service.id == *id);
        self.removed_services.retain(|id, _| known(id));
        self.removed_checks
            .retain(|id, _| checks.iter().any(|check| check.check_id == *id));
    }

    fn compare_checks(&mut self, checks: &[Arc<Check>]) {
        for own in self.checks.values_mut() {
            own.in_sync = false;
        }
        for theirs in checks {
            let id = &theirs.check_id;
            // A service's checks are removed with it.
            let with_service = self.removed_services.contains_key(&theirs.service_id);
            let Some(own) = self.checks.get_mut(id) else {
                if id != SERF_HEALTH && !with_service {
                    self.removed_checks.entry(id.clone()).or_default();
                }
                continue;
            };
            let waits = own.output_due.is_some();
            own.in_sync = !with_service && same_check(&own.row, theirs, waits);
            // As for a service with another name: here the rights on both services are needed.
            let has_moved = theirs.service_id != own.row.service_id;
            if self.settings.acl_enabled && has_moved && !with_service {
                self.removed_checks.entry(id.clone()).or_default();
            }
        }
    }

    /// The token for writes about a service.
    pub(in crate::local) fn token_of_service(&self, own: &LocalService) -> CatalogToken {
        self.token_for(&own.token, own.source)
    }

    /// The token for writes about a check: its own, otherwise its service's.
    pub(super) fn token_of_check(&self, own: &LocalCheck) -> CatalogToken {
        let service = self.services.get(&own.row.service_id);
        match (own.definition.token.0.is_empty(), service) {
            (true, Some(service)) => self.token_of_service(service),
            _ => self.token_for(&own.definition.token, own.source),
        }
    }

    fn token_for(&self, token: &Secret, source: Source) -> CatalogToken {
        match (self.settings.acl_enabled, token.0.is_empty(), source) {
            (false, ..) => CatalogToken::Agent,
            (true, false, _) => CatalogToken::Explicit(token.clone()),
            (true, true, Source::File) => CatalogToken::Files,
            (true, true, Source::Api) => CatalogToken::Default,
        }
    }

    /// The next command to send, if any. It contains at most `max` services and as many checks, all with the same
    /// token.
    pub(in crate::local) fn next_push(&self, own: &Node, max: usize) -> Option<Push> {
        let node = || own.node.clone();
        if let Some((id, token)) = self.removed_services.first_key_value() {
            let (node, id) = (node(), id.clone());
            let changes = Changes::DeregisteredService(id.clone());
            let command = Command::Deregister(Deregister::Service { node, id });
            return Some(Push::new(command, token, changes));
        }
        if let Some((id, token)) = self.removed_checks.first_key_value() {
            let (node, id) = (node(), id.clone());
            let changes = Changes::DeregisteredCheck(id.clone());
            let command = Command::Deregister(Deregister::Check { node, id });
            return Some(Push::new(command, token, changes));
        }
        let unsynced_services = || self.services.values().filter(|service| !service.in_sync);
        let unsynced_checks = || self.checks.values().filter(|check| !check.in_sync);
        // The node's entry comes first, because the others need it.
        let token = match self.node_in_sync {
            false => CatalogToken::Agent,
            true => unsynced_services()
                .map(|own| self.token_of_service(own))
                .chain(unsynced_checks().map(|own| self.token_of_check(own)))
                .next()?,
        };
        // After a denied batch, rows are sent one by one to find the denied ones.
        let room = max.min(BATCH);
        let room = if self.node_in_sync || max > 1 {
            room
        } else {
            0
        };
        let services: Vec<_> = unsynced_services()
            .filter(|own| self.token_of_service(own) == token)
            .take(room)
            .map(|own| own.row.clone())
            .collect();
        let ready = |id: &str| {
            id.is_empty()
                || services.iter().any(|s| s.id == id)
                || self.services.get(id).is_some_and(|s| s.in_sync)
        };
        let checks: Vec<_> = unsynced_checks()
            .filter(|own| ready(&own.row.service_id) && self.token_of_check(own) == token)
            .take(room.saturating_sub(if max < BATCH { services.len() } else { 0 }))
            .map(|own| own.row.clone())
            .collect();
        if self.node_in_sync && services.is_empty() && checks.is_empty() {
            return None;
        }
        let command = Command::Register(Box::new(Register {
            node: own.clone(),
            skip_node_update: self.node_in_sync,
            services: services.iter().map(|row| (**row).clone()).collect(),
            checks: checks.iter().map(|row| (**row).clone()).collect(),
        }));
        let changes = Changes::Registered {
            node: !self.node_in_sync,
            services,
            checks,
        };
        Some(Push::new(command, &token, changes))
    }

    /// Lets the next attempt of a denied deregistration use the agent's own token, since the service's may have been
    /// deleted before it. Returns whether there is a next attempt.
    pub(in crate::local) fn deregister_as_agent(&mut self, push: &Push) -> bool {
        let (removed, id) = match &push.changes {
            Changes::DeregisteredService(id) => (&mut self.removed_services, id),
            Changes::DeregisteredCheck(id) => (&mut self.removed_checks, id),
            Changes::Registered { .. } => return false,
        };
        if push.token == CatalogToken::Agent {
            return false;
        }
        removed.insert(id.clone(), CatalogToken::Agent);
        true
    }

    /// Leaves a refused command to the next full sync. New tags stay new, because the catalog does not have them.
    pub(in crate::local) fn set_aside(&mut self, push: &Push) {
        let new = self.services.iter().filter(|(_, own)| own.has_new_tags);
        let new: Vec<String> = new.map(|(id, _)| id.clone()).collect();
        self.confirm(push);
        for id in new {
            if let Some(own) = self.services.get_mut(&id) {
                own.has_new_tags = true;
            }
        }
    }

    /// Marks the changes of an applied command as written, except for rows that have changed since.
    pub(in crate::local) fn confirm(&mut self, push: &Push) {
        match &push.changes {
            Changes::DeregisteredService(id) => drop(self.removed_services.remove(id)),
            Changes::DeregisteredCheck(id) => drop(self.removed_checks.remove(id)),
            Changes::Registered {
                node,
                services,
                checks,
            } => {
                self.node_in_sync |= *node;
                for row in services {
                    if let Some(own) = self.services.get_mut(&row.id).filter(|s| s.row == *row) {
                        own.in_sync = true;
                        own.has_new_tags = false;
                    }
                }
                for row in checks {
                    if let Some(own) = self.checks.get_mut(&row.check_id).filter(|c| c.row == *row)
                    {
                        own.in_sync = true;
                        own.output_due = None;
                    }
                }
            }
        }
    }
}

/// Copies the virtual address, which the servers assign, from the catalog.
fn update_virtual_address(own: &mut LocalService, theirs: &Service) {
    let assigned = theirs.tagged_addresses.get(CONSUL_VIRTUAL);
    if own.row.tagged_addresses.get(CONSUL_VIRTUAL) == assigned {
        return;
    }
    let addresses = &mut Arc::make_mut(&mut own.row).tagged_addresses;
    match assigned {
        Some(assigned) => addresses.insert(CONSUL_VIRTUAL.to_owned(), assigned.clone()),
        None => addresses.retain(|name, _| name != CONSUL_VIRTUAL),
    }
}

/// Whether a check matches the catalog, apart from the indexes, and optionally from the output.
fn same_check(own: &Check, theirs: &Check, without_output: bool) -> bool {
    let theirs = Check {
        node: own.node.clone(),
        output: match without_output {
            true => own.output.clone(),
            false => theirs.output.clone(),
        },
        create_index: 0,
        modify_index: 0,
        ..theirs.clone()
    };
    theirs == *own
}
