//! The agent's services and checks with their state, which the catalog follows. Pure: callers pass the time.

mod exposed;
mod results;
mod sync;
#[cfg(test)]
mod tests;

pub(super) use results::{NoHeartbeat, is_local_alias, missing, worst};
pub use sync::CatalogToken;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::service_definition::{CheckDefinition, Kind, ServiceDefinition, sidecar_id};
use agent_state::{CONSUL_VIRTUAL, Check, Service, ServiceAddress};
use agent_types::Secret;
use exposed::{ExposeConfig, Exposure};

/// Id of the check that represents the node's maintenance mode.
pub const NODE_MAINTENANCE: &str = "_node_maintenance";
/// Prefix of the ids of checks that represent a service's maintenance mode; the service's id follows.
pub const SERVICE_MAINTENANCE: &str = "_service_maintenance:";

/// The origin of a definition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The API: persisted in the data folder.
    Api,
    /// A configuration file: loaded at each start and reload.
    File,
}

/// A service that is registered on this agent.
#[derive(Debug, Clone)]
pub struct LocalService {
    /// The service as it is written to the catalog; indexes are 0.
    pub row: Arc<Service>,
    /// The origin of its definition.
    pub source: Source,
    /// Whether it is a sidecar that is deregistered with its service.
    pub(super) sidecar: bool,
    /// The tags in its definition. Those of `row` may come from the catalog, see `enable_tag_override`.
    defined_tags: Arc<[String]>,
    /// Whether the definition's tags are new and not in the catalog yet, so that they replace those in the catalog.
    has_new_tags: bool,
    /// The token from its definition; may be empty.
    pub(super) token: Secret,
    /// For the proxy of a service instance, whether it exposes that instance's checks.
    expose: Option<ExposeConfig>,
    pub(super) in_sync: bool,
}

/// A check that is registered on this agent.
#[derive(Debug, Clone)]
pub struct LocalCheck {
    /// The check as it is written to the catalog; indexes are 0.
    pub row: Arc<Check>,
    /// Its definition.
    pub definition: Arc<CheckDefinition>,
    /// The origin of its definition.
    pub source: Source,
    pub(super) in_sync: bool,
    exposure: Exposure,
    /// When a changed output is written at the latest.
    output_due: Option<Instant>,
    /// When the TTL expires.
    pub(super) expires: Option<Instant>,
    /// When the check became critical, without a break since. A status without a result does not count.
    critical_since: Option<Instant>,
    successes: u32,
    failures: u32,
}

/// Settings of the table.
#[derive(Debug, Clone)]
pub(super) struct TableSettings {
    /// Name of this node.
    pub(super) node: String,
    /// Maximum length of an output, in bytes.
    pub(super) output_max: usize,
    /// Whether outputs are discarded.
    pub(super) discard_output: bool,
    /// How long a changed output may wait to be written; 0 writes immediately.
    pub(super) update_interval: Duration,
    /// Whether writes to the catalog need a token.
    pub(super) acl_enabled: bool,
    /// First and last port for exposed checks.
    pub(super) expose_ports: Option<(u16, u16)>,
}

/// All services and checks of this agent.
#[derive(Debug)]
pub(super) struct Table {
    pub(super) settings: TableSettings,
    pub(super) services: BTreeMap<String, LocalService>,
    pub(super) checks: BTreeMap<String, LocalCheck>,
    /// Ids that may still be in the catalog, with the token for their deregistration.
    pub(super) removed_services: BTreeMap<String, CatalogToken>,
    pub(super) removed_checks: BTreeMap<String, CatalogToken>,
    /// Whether the node's entry in the catalog is up to date.
    pub(super) node_in_sync: bool,
    /// Whether the next write must follow a comparison: a changed service keeps tags that are set in the catalog,
    /// denied writes may succeed with other tokens, and with ACLs an id that changes hands is removed first.
    pub(super) compare_first: bool,
}

impl Table {
    pub(super) fn new(settings: TableSettings) -> Self {
        Self {
            settings,
            services: BTreeMap::new(),
            checks: BTreeMap::new(),
            removed_services: BTreeMap::new(),
            removed_checks: BTreeMap::new(),
            node_in_sync: false,
            compare_first: false,
        }
    }

    /// Adds or replaces a service with its checks, and returns the ids of removed checks. Existing checks that the
    /// definition does not contain stay, unless `replace` is set.
    pub(super) fn put_service(
        &mut self,
        definition: &ServiceDefinition,
        source: Source,
        replace: bool,
        now: Instant,
    ) -> Vec<String> {
        let row = &self.with_catalog_values(&definition.service);
        let old = self.services.get(&row.id);
        // With another token, a write that was denied may succeed.
        let has_new_token = old.is_some_and(|old| old.token != definition.token);
        let in_sync = !has_new_token && old.is_some_and(|old| old.in_sync && *old.row == *row);
        // Checks without a token of their own use that of their service.
        if has_new_token {
            let checks = self.checks.values_mut();
            checks.for_each(|check| check.in_sync &= check.row.service_id != row.id);
        }
        let tags = &definition.service.tags;
        let are_new = |old: &LocalService| old.has_new_tags || old.defined_tags != *tags;
        let has_new_tags = !in_sync && old.is_some_and(are_new);
        self.compare_first |= old.is_some() && row.enable_tag_override && !in_sync;
        let is_renamed = old.is_some_and(|old| old.row.service != row.service);
        let was_removed = self.removed_services.remove(&row.id).is_some();
        self.compare_first |= self.settings.acl_enabled && (is_renamed || was_removed);
        let own = LocalService {
            row: Arc::new(row.clone()),
            source,
            sidecar: definition.sidecar,
            defined_tags: tags.clone(),
            has_new_tags,
            token: definition.token.clone(),
            expose: ExposeConfig::of(row, old.and_then(|old| old.expose.as_ref())),
            in_sync,
        };
        self.services.insert(row.id.clone(), own);
        let mut removed = Vec::new();
        if replace {
            let maintenance = format!("{SERVICE_MAINTENANCE}{}", row.id);
            let named =
                |id: &str| id == maintenance || definition.checks.iter().any(|c| c.id == id);
            removed = self.ids_of_checks(&row.id);
            removed.retain(|id| !named(id));
            for id in &removed {
                self.drop_check(id, now);
            }
        }
        for check in &definition.checks {
            self.put_check(Arc::new(check.clone()), source, now);
        }
        self.copy_to_checks(row);
        self.refresh_aliases(now);
        self.refresh_exposed_checks();
        removed
    }

    /// Copies a service's name and tags to its checks, which show them in the catalog.
    fn copy_to_checks(&mut self, service: &Service) {
        for check in self.checks.values_mut() {
            let is_current =
                check.row.service_name == service.service && check.row.service_tags == service.tags;
            if check.row.service_id != service.id || is_current {
                continue;
            }
            let row = Arc::make_mut(&mut check.row);
            row.service_name.clone_from(&service.service);
            row.service_tags.clone_from(&service.tags);
            // The catalog copies them only when a check is written.
            check.in_sync = false;
        }
    }

    /// Adds what the catalog decides: the virtual address that the servers have assigned, and with
    /// `enable_tag_override` the tags that others have set. New tags in the definition replace these.
    fn with_catalog_values(&self, row: &Service) -> Service {
        let mut row = row.clone();
        add_addresses_by_family(&mut row);
        let Some(old) = self.services.get(&row.id) else {
            return row;
        };
        let keeps_tags = row.enable_tag_override && old.row.enable_tag_override;
        if keeps_tags && old.defined_tags == row.tags {
            row.tags.clone_from(&old.row.tags);
        }
        if row.mesh_target().is_some()
            && old.row.mesh == row.mesh
            && let Some(known) = old.row.tagged_addresses.get(CONSUL_VIRTUAL)
        {
            let (address, port) = (known.address.clone(), row.port);
            let known = ServiceAddress { address, port };
            row.tagged_addresses
                .insert(CONSUL_VIRTUAL.to_owned(), known);
        }
        row
    }

    /// Adds or replaces a check. The caller ensures that its service is registered. A replaced check keeps its status
    /// and output until the next result: registering a healthy service again must not make it critical.
    pub(super) fn put_check(
        &mut self,
        definition: Arc<CheckDefinition>,
        source: Source,
        now: Instant,
    ) {
        let mut row = definition.row(&self.settings.node);
        if let Some(service) = self.services.get(&definition.service_id) {
            row.service_name = service.row.service.clone();
            row.service_tags = service.row.tags.clone();
        }
        if definition.kind == Kind::Maintenance {
            row.output.clear();
        }
        let expires = match definition.kind {
            Kind::Ttl(ttl) => Some(now + ttl),
            _ => None,
        };
        let id = definition.id.clone();
        let old = self.checks.get(&id);
        if let Some(old) = old {
            (row.status, row.output) = (old.row.status, old.row.output.clone());
            row.exposed_port = old.row.exposed_port;
        }
        let in_sync = old.is_some_and(|old| {
            old.in_sync && *old.row == row && old.definition.token == definition.token
        });
        let output_due = old.and_then(|old| old.output_due).filter(|_| in_sync);
        // The first result counts at once, as in Consul.
        let (successes, failures) = (
            definition.success_before_passing,
            definition.failures_before_critical,
        );
        let has_moved = old.is_some_and(|old| old.row.service_id != row.service_id);
        let was_removed = self.removed_checks.remove(&id).is_some();
        self.compare_first |= self.settings.acl_enabled && (has_moved || was_removed);
        let own = LocalCheck {
            row: Arc::new(row),
            definition,
            source,
            in_sync,
            exposure: old.map(|old| old.exposure.clone()).unwrap_or_default(),
            output_due,
            expires,
            critical_since: None,
            successes,
            failures,
        };
        self.checks.insert(id, own);
        self.refresh_aliases(now);
        self.refresh_exposed_checks();
    }

    /// Removes a service with its checks, and returns the ids of the checks. `None` if the service does not exist.
    pub(super) fn drop_service(&mut self, id: &str, now: Instant) -> Option<Vec<String>> {
        let removed = self.services.remove(id)?;
        let token = self.token_of_service(&removed);
        let checks = self.ids_of_checks(id);
        for check in &checks {
            self.checks.remove(check);
        }
        // The catalog removes a service's checks with it.
        self.removed_services.insert(id.to_owned(), token);
        self.refresh_aliases(now);
        self.refresh_exposed_checks();
        Some(checks)
    }

    /// Ids of the service and of the sidecar that was registered with it, if any. Empty if the service does not exist.
    pub(super) fn with_sidecar(&self, id: &str) -> Vec<String> {
        let sidecar = sidecar_id(id);
        let is_sidecar = |own: &LocalService| own.sidecar;
        let mut ids = Vec::new();
        if self.services.contains_key(id) {
            ids.push(id.to_owned());
            if self.services.get(&sidecar).is_some_and(is_sidecar) {
                ids.push(sidecar);
            }
        }
        ids
    }

    /// Removes a check; false if it does not exist.
    pub(super) fn drop_check(&mut self, id: &str, now: Instant) -> bool {
        let Some(removed) = self.checks.remove(id) else {
            return false;
        };
        let token = self.token_of_check(&removed);
        self.removed_checks.insert(id.to_owned(), token);
        self.refresh_aliases(now);
        self.refresh_exposed_checks();
        true
    }

    /// Removes services and checks that files no longer define. Returns the ids of removed checks.
    pub(super) fn drop_missing_from_files(
        &mut self,
        service: impl Fn(&str) -> bool,
        check: impl Fn(&str) -> bool,
        now: Instant,
    ) -> Vec<String> {
        let services = self.services.iter();
        let missing: Vec<String> = services
            .filter(|(id, own)| own.source == Source::File && !service(id))
            .map(|(id, _)| id.clone())
            .collect();
        let mut removed: Vec<String> = Vec::new();
        for id in missing {
            removed.extend(self.drop_service(&id, now).unwrap_or_default());
        }
        let checks = self.checks.iter();
        let missing: Vec<String> = checks
            .filter(|(id, own)| own.source == Source::File && !check(id))
            .map(|(id, _)| id.clone())
            .collect();
        for id in missing {
            self.drop_check(&id, now);
            removed.push(id);
        }
        removed
    }

    /// Whether a service from a file is registered with the same definition.
    pub(super) fn has_service(&self, definition: &ServiceDefinition) -> bool {
        let row = self.with_catalog_values(&definition.service);
        let own = self.services.get(&definition.service.id);
        own.is_some_and(|own| {
            own.source == Source::File
                && own.token == definition.token
                && own.defined_tags == definition.service.tags
                && *own.row == row
        }) && definition.checks.iter().all(|check| self.has_check(check))
    }

    /// Whether a check from a file is registered with the same definition.
    pub(super) fn has_check(&self, definition: &CheckDefinition) -> bool {
        let own = self.checks.get(&definition.id);
        own.is_some_and(|own| own.source == Source::File && *own.definition == *definition)
    }

    /// Ids of the checks of a service.
    pub(super) fn ids_of_checks(&self, service: &str) -> Vec<String> {
        let checks = self.checks.iter();
        checks
            .filter(|(_, check)| check.row.service_id == service)
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// The checks that determine a service's health: its own and the node's.
    pub(super) fn checks_for(&self, service: &str) -> Vec<Arc<Check>> {
        let checks = self.checks.values();
        checks
            .filter(|c| c.row.service_id == service || c.row.service_id.is_empty())
            .map(|check| check.row.clone())
            .collect()
    }
}

/// Adds the tagged addresses of the address's family that the definition does not have, as Consul does.
fn add_addresses_by_family(row: &mut Service) {
    let purposes = match row.address.parse() {
        Ok(IpAddr::V4(_)) => ["lan_ipv4", "wan_ipv4"],
        Ok(IpAddr::V6(_)) => ["lan_ipv6", "wan_ipv6"],
        Err(_) => return,
    };
    for purpose in purposes {
        let own = ServiceAddress {
            address: row.address.clone(),
            port: row.port,
        };
        if !row.tagged_addresses.contains_key(purpose) {
            row.tagged_addresses.insert(purpose.to_owned(), own);
        }
    }
}
