//! The permissions that catalog writes need. Every stored row that these checks read must be listed in `RowUses`.

use super::command_permissions::Rejection;
use super::{Access, Denied, ResolvedToken, Resource};
use agent_state::{Check, CheckStatus, Deregister, Node, Register, SERF_HEALTH, Service, Store};

use Access::{Read, Write};

/// Id of the check that represents the node's maintenance mode.
pub const NODE_MAINTENANCE: &str = "_node_maintenance";
/// Prefix of the ids of checks that represent a service's maintenance mode; the service's id follows.
pub const SERVICE_MAINTENANCE: &str = "_service_maintenance:";

/// Returns the ID of the service that a check ID is reserved for, or an empty string if it is reserved for the node. Returns
/// `None` for an ordinary check ID.
pub fn reserved_for(check_id: &str) -> Option<&str> {
    match check_id {
        SERF_HEALTH | NODE_MAINTENANCE => Some(""),
        other => other.strip_prefix(SERVICE_MAINTENANCE),
    }
}

impl ResolvedToken {
    /// Requires access to a node under both spellings of its name: as given in the request, and as stored in the catalog.
    ///
    /// # Errors
    /// [`Denied`] with the missing permission.
    pub fn need_on_node(
        &self,
        store: &Store,
        resource: Resource,
        node: &str,
        access: Access,
    ) -> Result<(), Denied> {
        self.need(resource, node, access)?;
        store
            .node_row(node)
            .map_or(Ok(()), |stored| self.need(resource, &stored.node, access))
    }

    /// Checks whether the token may register a service with this name. Discovery returns a proxy as an instance of its
    /// destination service, so a proxy needs `service:write` on both names.
    ///
    /// # Errors
    /// [`Denied`] with the missing permission.
    pub fn check_service_names(&self, service: &Service) -> Result<(), Denied> {
        self.need(Resource::Service, &service.service, Write)?;
        match service.mesh.as_deref() {
            Some(mesh) if !mesh.destination.is_empty() => {
                self.need(Resource::Service, &mesh.destination, Write)
            }
            _ => Ok(()),
        }
    }

    /// Checks a registration. It needs no `node:write` if the node is unchanged, so that an agent can register services with a
    /// token that only covers services.
    pub(super) fn check_register(
        &self,
        store: &Store,
        register: &Register,
    ) -> Result<(), Rejection> {
        let node = &register.node.node;
        // `node:write` allows removing a node's instances, so it also allows reporting them as failed or recovered.
        if self.may_write_node(store, node) && has_only_failures_and_recoveries(store, register) {
            return Ok(());
        }

        let stays = store.node_row(node).is_some_and(|known| {
            register.skip_node_update || has_same_content(&known, &register.node)
        });
        if !stays {
            self.check_node(store, &register.node)?;
        }
        for service in &register.services {
            self.check_service(store, node, service)?;
        }
        for check in &register.checks {
            self.check_check(store, node, check, &register.services)?;
        }
        Ok(())
    }

    /// Sets `skip_node_update` if the token lacks `node:write`. Returns whether the registration was changed.
    pub(super) fn protect_node(&self, store: &Store, register: &mut Register) -> bool {
        let must_skip =
            !register.skip_node_update && !self.may_write_node(store, &register.node.node);
        register.skip_node_update |= must_skip;
        must_skip
    }

    /// Needs `node:write` on the node, and on any existing node with the same ID, which the write would rename.
    pub(super) fn check_node(&self, store: &Store, node: &Node) -> Result<(), Denied> {
        self.need_on_node(store, Resource::Node, &node.node, Write)?;
        let renamed = node.id.and_then(|id| store.node_with_id(&id));
        renamed.map_or(Ok(()), |old| {
            self.need_owner((Resource::Node, &old.node), "", Write)
        })
    }

    /// Needs `service:write` on the service, and on any existing service with the same ID, which the write would replace.
    pub(super) fn check_service(
        &self,
        store: &Store,
        node: &str,
        service: &Service,
    ) -> Result<(), Denied> {
        self.check_service_names(service)?;
        store
            .service_row(node, &service.id)
            .map_or(Ok(()), |old| self.check_stored_service(&old))
    }

    /// Needs write access to the check's node or service. `new_services` are the services that the same request writes before the
    /// check. They are already authorized.
    pub(super) fn check_check(
        &self,
        store: &Store,
        node: &str,
        check: &Check,
        new_services: &[Service],
    ) -> Result<(), Rejection> {
        if check.service_id.is_empty() {
            self.need_on_node(store, Resource::Node, node, Write)?;
        } else if new_services.iter().all(|new| new.id != check.service_id) {
            let service = store
                .service_row(node, &check.service_id)
                .ok_or(Rejection::Missing)?;
            self.check_stored_service(&service)?;
        }

        // Reusing a check ID that another node or service uses or has reserved needs the permission to remove that check.
        let old = store.check_row(node, &check.check_id);
        let owners = [
            old.as_ref().map(|old| old.service_id.as_str()),
            reserved_for(&check.check_id),
        ];
        for owner in owners
            .into_iter()
            .flatten()
            .filter(|owner| *owner != check.service_id)
        {
            self.check_removal(store, node, owner, &check.check_id)?;
        }

        // The servers write the session ID into the output of a session check, so defining one needs `session:read`.
        let is_unchanged =
            old.is_some_and(|old| old.kind == check.kind && old.definition == check.definition);
        if check.kind == "session" && !is_unchanged {
            self.need_on_node(store, Resource::Session, node, Read)?;
        }
        Ok(())
    }

    pub(super) fn check_deregister(
        &self,
        store: &Store,
        deregister: &Deregister,
    ) -> Result<(), Denied> {
        match deregister {
            Deregister::Node { node } => self.need_on_node(store, Resource::Node, node, Write),
            Deregister::Service { node, id } => self.check_removal(store, node, id, id),
            Deregister::Check { node, id } => {
                let check = store.check_row(node, id);
                let service_id = check.as_ref().map_or("", |check| &check.service_id);
                self.check_removal(store, node, service_id, id)
            }
        }
    }

    /// Removing the row `id` needs write access to its node or, if it has one, to its service.
    fn check_removal(
        &self,
        store: &Store,
        node: &str,
        service_id: &str,
        id: &str,
    ) -> Result<(), Denied> {
        self.need_on_node(store, Resource::Node, node, Write)
            .or_else(|denied| {
                if service_id.is_empty() {
                    return Err(denied);
                }
                let service = store.service_row(node, service_id);
                self.need_owner(
                    (Resource::Service, &service.ok_or(denied)?.service),
                    id,
                    Write,
                )
            })
    }

    fn check_stored_service(&self, service: &Service) -> Result<(), Denied> {
        self.need_owner((Resource::Service, &service.service), &service.id, Write)
    }

    fn may_write_node(&self, store: &Store, node: &str) -> bool {
        self.may(Resource::Node, node, Write)
            && self
                .need_on_node(store, Resource::Node, node, Write)
                .is_ok()
    }
}

/// Whether a registration contains only checks of an existing node, each of which reports a failure or a recovery.
///
/// It does not matter which token reported the earlier failure: `node:write` could also overwrite or remove the check.
fn has_only_failures_and_recoveries(store: &Store, register: &Register) -> bool {
    let node = &register.node.node;
    let is_allowed = |check: &Check| {
        let is_failure_or_recovery = match store.check_row(node, &check.check_id) {
            Some(old) if check.status < old.status => {
                old.service_id == check.service_id && old.definition.is_empty()
            }
            _ => check.status != CheckStatus::Passing,
        };
        // Check definitions are excluded, because an external monitor would run them with its own permissions.
        is_failure_or_recovery && check.definition.is_empty()
    };
    register.skip_node_update
        && register.services.is_empty()
        && register.checks.iter().all(is_allowed)
        && store.node_row(node).is_some()
}

fn has_same_content(known: &Node, new: &Node) -> bool {
    let Node {
        id,
        node,
        address,
        datacenter: _,
        tagged_addresses,
        meta,
        create_index: _,
        modify_index: _,
    } = new;
    known.id == *id
        && known.node.eq_ignore_ascii_case(node)
        && known.address == *address
        && (known.tagged_addresses == *tagged_addresses
            || (known.tagged_addresses.is_blank() && tagged_addresses.is_blank()))
        && known.meta == *meta
}
