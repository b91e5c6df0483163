//! Read access to services and checks, filtered by the permissions of a request's caller. The write methods are in `register.rs`.

use std::sync::Arc;

use tokio::sync::watch;

use super::table::owner_of;
use super::{Error, Local, NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use agent_acl::{Access, Denied, Filtered, Permissions, Resource};
use agent_state::{Check, CheckStatus, Service};

/// Access to the table with the permissions of a caller. The APIs can reach the table only through this type.
pub struct LocalView<'a> {
    pub(super) local: &'a Local,
    pub(super) permissions: Permissions,
}

/// An instance with its health, which follows from its own checks and those of the node.
pub struct InstanceHealth {
    /// The instance.
    pub service: Arc<Service>,
    /// The checks that the caller may read.
    pub checks: Filtered<Arc<Check>>,
    /// The worst status of all checks, including hidden ones.
    pub status: CheckStatus,
    /// Whether the instance or the node is in maintenance mode.
    pub is_in_maintenance: bool,
}

impl Local {
    /// Access to the table with these permissions.
    pub fn view(&self, permissions: Permissions) -> LocalView<'_> {
        LocalView {
            local: self,
            permissions,
        }
    }
}

impl LocalView<'_> {
    /// The services, by ID.
    pub fn services(&self) -> Filtered<Arc<Service>> {
        let rows: Vec<_> = self
            .local
            .table()
            .services
            .values()
            .map(|own| own.row.clone())
            .collect();
        self.permissions
            .filter(rows, |row| (Resource::Service, &row.service))
    }

    /// The checks, by ID.
    pub fn checks(&self) -> Filtered<Arc<Check>> {
        let rows: Vec<_> = self
            .local
            .table()
            .checks
            .values()
            .map(|own| own.row.clone())
            .collect();
        self.permissions.filter(rows, |row| owner_of(row))
    }

    /// One service.
    ///
    /// # Errors
    /// Without `service:read`.
    pub fn service(&self, id: &str) -> Result<Option<Arc<Service>>, Error> {
        let table = self.local.table();
        table.authorize_service(&self.permissions, id, Access::Read)?;
        Ok(table.services.get(id).map(|own| own.row.clone()))
    }

    /// Whether a service with this ID exists. This needs no permission, because an ACL denial would reveal the same.
    pub fn has_service(&self, id: &str) -> bool {
        self.local.table().services.contains_key(id)
    }

    /// Looks up the service that a proxy claims to be, by ID.
    ///
    /// # Errors
    /// Without `service:write` on the service that the proxy acts as, or without `service:read` if the service is not a proxy.
    pub fn proxy(&self, id: &str) -> Result<Option<Arc<Service>>, Denied> {
        let Some(row) = self.local.service(id).map(|own| own.row) else {
            return Ok(None);
        };
        let (name, access) = match agent_xds::identity(&row) {
            Some(identity) => (identity, Access::Write),
            None => (&*row.service, Access::Read),
        };
        self.permissions
            .check(|token| token.need_owner((Resource::Service, name), id, access))?;
        Ok(Some(row))
    }

    /// Whether the caller may act as this proxy.
    pub fn owns_proxy(&self, id: &str) -> bool {
        matches!(self.proxy(id), Ok(Some(row)) if agent_xds::identity(&row).is_some())
    }

    /// See [`Local::exposed_checks`]. Empty unless the caller owns the proxy.
    pub fn exposed_checks(&self, proxy_id: &str) -> Vec<agent_xds::ExposedPath> {
        if self.owns_proxy(proxy_id) {
            self.local.exposed_checks(proxy_id)
        } else {
            Vec::new()
        }
    }

    /// See [`Local::expose_checks`]. Has no effect unless the caller owns the proxy.
    pub fn expose_checks(&self, proxy_id: &str, enabled: bool) {
        if self.owns_proxy(proxy_id) {
            self.local.expose_checks(proxy_id, enabled);
        }
    }

    /// Logs a warning if another proxy uses one of this proxy's ports. Proxies that the caller may not read are included, because
    /// only the log names them.
    pub fn warn_of_shared_ports(&self, proxy: &Service, datacenter: &str) {
        let services = self.local.services();
        let mut others = services
            .values()
            .filter(|other| other.row.kind == proxy.kind);
        if let Some(warning) =
            others.find_map(|other| agent_xds::sidecar_conflict(proxy, &other.row, datacenter))
        {
            tracing::warn!(target: "envoy", proxy = &*proxy.id, "{warning}");
        }
    }

    /// The health of one instance.
    ///
    /// # Errors
    /// Without `service:read`.
    pub fn health_by_id(&self, id: &str) -> Result<Option<InstanceHealth>, Error> {
        Ok(self.service(id)?.map(|service| self.health_of(service)))
    }

    /// The health of each instance of a service.
    ///
    /// # Errors
    /// Without `service:read`.
    pub fn health_by_name(&self, name: &str) -> Result<Vec<InstanceHealth>, Error> {
        self.permissions
            .need(Resource::Service, name, Access::Read)?;
        let instances = self
            .services()
            .rows
            .into_iter()
            .filter(|row| row.service == name);
        Ok(instances.map(|service| self.health_of(service)).collect())
    }

    /// Returns the check's current status, which a TTL update would replace.
    ///
    /// # Errors
    /// If the caller may not update this check.
    pub fn reported_status(&self, id: &str) -> Result<Option<CheckStatus>, Error> {
        let table = self.local.table();
        table.authorize_check(&self.permissions, id)?;
        Ok(table.checks.get(id).map(|own| own.row.status))
    }

    /// See [`Local::watch`].
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.local.watch()
    }

    fn health_of(&self, service: Arc<Service>) -> InstanceHealth {
        let checks = self.local.checks_for(&service.id);
        let is_maintenance =
            |id: &str| id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE);
        InstanceHealth {
            service,
            status: checks
                .iter()
                .map(|check| check.status)
                .max()
                .unwrap_or(CheckStatus::Passing),
            is_in_maintenance: checks.iter().any(|check| is_maintenance(&check.check_id)),
            checks: self.permissions.filter(checks, |row| owner_of(row)),
        }
    }
}
