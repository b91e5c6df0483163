//! The permissions that requests need on the rows of the table.
//!
//! A missing row needs no permission. This is safe, because callers keep the table locked from the authorization until the
//! change.

use super::Table;
use crate::Row;
use crate::definitions::Definitions;
use agent_acl::Access::{self, Write};
use agent_acl::{Denied, Permissions, Resource, reserved_for};
use agent_state::Check;

/// The service or node whose rules apply to a check.
pub(crate) fn owner_of(check: &Check) -> (Resource, &str) {
    match check.service_name.as_str() {
        "" => (Resource::Node, &check.node),
        service => (Resource::Service, service),
    }
}

impl Table {
    /// Requires access to the service with this ID, or to the node for the empty ID.
    pub(crate) fn authorize_service(
        &self,
        permissions: &Permissions,
        id: &str,
        access: Access,
    ) -> Result<(), Denied> {
        if id.is_empty() {
            return permissions.need(Resource::Node, &self.node.node, access);
        }
        self.services.get(id).map_or(Ok(()), |own| {
            permissions
                .check(|token| token.need_owner((Resource::Service, &own.row.service), id, access))
        })
    }

    /// Requires write access to the owner of a check.
    pub(crate) fn authorize_check(
        &self,
        permissions: &Permissions,
        id: &str,
    ) -> Result<(), Denied> {
        self.checks.get(id).map_or(Ok(()), |own| {
            permissions.check(|token| token.need_owner(owner_of(&own.row), id, Write))
        })
    }

    /// Requires write access to the owner of a row.
    pub(crate) fn authorize_removal(
        &self,
        permissions: &Permissions,
        row: &Row,
    ) -> Result<(), Denied> {
        match row {
            Row::Node => self.authorize_service(permissions, "", Write),
            Row::Service(id) => self.authorize_service(permissions, id, Write),
            Row::Check(id) => self.authorize_check(permissions, id),
        }
    }

    /// Requires write access to every service and check that a registration adds or replaces.
    pub(crate) fn authorize_registration(
        &self,
        permissions: &Permissions,
        all: &Definitions,
    ) -> Result<(), Denied> {
        for (id, (definition, _)) in &all.services {
            permissions.check(|token| token.check_service_names(&definition.service))?;
            self.authorize_service(permissions, id, Write)?;
        }
        for (id, (check, _)) in &all.checks {
            self.authorize_service(permissions, &check.service_id, Write)?;
            self.authorize_check(permissions, id)?;
            if let Some(owner) = reserved_for(id).filter(|owner| *owner != check.service_id) {
                // If the check ID is reserved for a service that is not registered yet, require write access to the node instead.
                let owner = if self.has_owner(owner) { owner } else { "" };
                self.authorize_service(permissions, owner, Write)?;
            }
        }
        Ok(())
    }
}
