//! The agent's local state: its node, services and checks, with their results. The data directory and the catalog are synced from
//! this table. Pure: callers pass the time.

mod accepted;
mod aliases;
mod catalog_values;
mod exposed;
mod permissions;
mod results;
mod shared_ids;
#[cfg(test)]
mod tests;

pub(super) use aliases::{WITHOUT_DETAILS, is_local_alias, missing, worst};
pub(super) use permissions::owner_of;
pub(super) use results::{LastResult, NoHeartbeat};

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::check_ids::RENAMED;
use super::definitions::{Definitions, Source};
use agent_config::service_definition::{CheckDefinition, Kind, ServiceDefinition, sidecar_id};
use agent_state::{Check, Node, Service};
use agent_types::Secret;
use aliases::Registrant;
use exposed::{ExposeConfig, Exposure};

/// The token for a request to the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CatalogToken {
    /// The agent's own token.
    Agent,
    /// The token for services and checks from configuration files.
    Files,
    /// The agent's default token.
    Default,
    /// The token from the service's or check's definition.
    Explicit(Secret),
}

/// A service that is registered on this agent.
#[derive(Debug, Clone)]
pub struct LocalService {
    /// The service as it is written to the catalog; indexes are 0.
    pub row: Arc<Service>,
    /// The origin of its definition.
    pub(super) source: Source,
    /// Whether it is a sidecar that is deregistered with its service.
    pub(super) sidecar: bool,
    /// The tags in its definition. Those of `row` may come from the catalog, see `enable_tag_override`.
    pub(super) defined_tags: Arc<[String]>,
    pub(super) token: CatalogToken,
    /// A digest of its stored definition, once the catalog has accepted that definition.
    pub(super) accepted: Option<String>,
    /// The token of the last request that began or ended its maintenance. It is never stored.
    maintenance_token: Option<CatalogToken>,
    /// For the proxy of a service instance, whether it exposes that instance's checks.
    expose: Option<ExposeConfig>,
}

/// A check that is registered on this agent.
#[derive(Debug, Clone)]
pub struct LocalCheck {
    /// The check as it is written to the catalog; indexes are 0.
    pub row: Arc<Check>,
    /// Its definition.
    pub definition: Arc<CheckDefinition>,
    /// The origin of its definition.
    pub(super) source: Source,
    /// `None` if it uses the token of its service.
    pub(super) token: Option<CatalogToken>,
    /// The token of the last TTL update (the lent token). It is used if ACLs deny the token of the check or of its service,
    /// and is never stored.
    lent_token: Option<CatalogToken>,
    /// The caller that registered the check. Its permissions limit what an alias check shows. It is never stored.
    registrant: Registrant,
    /// Whether this check replaced a check with a different target, so that its first run must not be delayed.
    pub(super) has_new_target: bool,
    /// Whether the agent has not run the check yet. The check then has its initial status or, until `expires`, its status from
    /// before a restart.
    pub(super) awaits_result: bool,
    /// Whether Consul ran the check last, so that only the catalog has its result. Cleared by the first result or catalog read.
    pub(super) inherits_result: bool,
    exposure: Exposure,
    /// The exposed port from before a restart, until the check is exposed again.
    former_port: Option<u16>,
    /// The deadline for writing a changed output to the catalog.
    output_due: Option<Instant>,
    /// When the TTL expires. For another check, the deadline for its first result after a restart.
    pub(super) expires: Option<Instant>,
    /// Since when the check has been continuously critical. An initial status without a result does not count.
    critical_since: Option<Instant>,
    successes: u32,
    failures: u32,
}

/// Settings of the table.
#[derive(Debug, Clone)]
pub(super) struct TableSettings {
    /// Maximum length of an output, in bytes.
    pub(super) output_max: usize,
    /// Whether outputs are discarded.
    pub(super) discard_output: bool,
    /// How long a changed output may wait to be written; 0 writes immediately.
    pub(super) update_interval: Duration,
    /// Whether ACLs apply when the agent starts.
    pub(super) acl_enabled: bool,
    /// First and last port for sidecars.
    pub(super) sidecar_ports: Option<(u16, u16)>,
    /// First and last port for exposed checks.
    pub(super) expose_ports: Option<(u16, u16)>,
}

/// All services and checks of this agent.
#[derive(Debug)]
pub(super) struct Table {
    pub(super) settings: TableSettings,
    pub(super) node: Arc<Node>,
    pub(super) services: BTreeMap<String, LocalService>,
    pub(super) checks: BTreeMap<String, LocalCheck>,
    /// While the agent starts: the ports that the sidecars from files had before, by ID.
    pub(super) former_ports: BTreeMap<String, u16>,
    /// The index at which the leader had last changed the node's gossip check, by that check's ID, as of the last read.
    pub(super) gossip_indexes: BTreeMap<String, u64>,
    /// The IDs of the checks by service ID, which is empty for the node.
    check_ids: BTreeMap<String, BTreeSet<String>>,
}

impl Table {
    pub(super) fn new(settings: TableSettings, node: Node) -> Self {
        Self {
            settings,
            node: Arc::new(node),
            services: BTreeMap::new(),
            checks: BTreeMap::new(),
            former_ports: BTreeMap::new(),
            gossip_indexes: BTreeMap::new(),
            check_ids: BTreeMap::new(),
        }
    }

    /// Adds or replaces services and checks. Other checks of these services stay, unless `replace_checks` is set.
    pub(super) fn put(&mut self, mut definitions: Definitions, replace_checks: bool, now: Instant) {
        let mut moved = BTreeSet::new();
        for (id, (definition, source)) in std::mem::take(&mut definitions.services) {
            let new = &definition.service;
            let old = self
                .services
                .get(&id)
                .map(|old| (&old.row.address, old.row.port));
            if old != Some((&new.address, new.port)) {
                moved.insert(id.clone());
            }
            self.insert_service(&definition, source);

            // A caller that states the checks of its service anew does not know those that the agent has renamed.
            let mut checks = definitions.checks.values();
            let restates_checks =
                definitions.registrant.is_some() && checks.any(|(check, _)| check.service_id == id);
            let is_replaced = |check: &CheckDefinition| {
                replace_checks || (restates_checks && check.id.starts_with(RENAMED))
            };
            let others = self.checks_of(&id).map(|check| check.definition.clone());
            for check in others.collect::<Vec<_>>() {
                if is_replaced(&check)
                    && check.kind != Kind::Maintenance
                    && !definitions.has_check(&check.id)
                {
                    self.remove_check(&check.id);
                }
            }
        }

        for (definition, source) in definitions.checks.into_values() {
            let has_moved = moved.contains(&definition.service_id);
            let registrant = match &definitions.registrant {
                Some(permissions) => Registrant::Caller(permissions.clone()),
                None if source == Source::File || !self.settings.acl_enabled => Registrant::Agent,
                None => Registrant::Unknown { was_denied: false },
            };
            self.insert_check(definition, source, registrant, has_moved, now);
        }
        self.refresh(now);
    }

    /// Replaces all definitions from files. A check with an unchanged definition is left alone.
    pub(super) fn replace_files(&mut self, mut files: Definitions, now: Instant) {
        let services = self.services.iter();
        let services = services
            .filter(|(id, own)| own.source == Source::File && !files.services.contains_key(*id));
        let services: Vec<String> = services.map(|(id, _)| id.clone()).collect();
        let checks = self.checks.iter();
        let checks = checks.filter(|(id, own)| own.source == Source::File && !files.has_check(id));
        let checks: Vec<String> = checks.map(|(id, _)| id.clone()).collect();

        services.iter().for_each(|id| self.remove_service(id));
        for id in &checks {
            self.remove_check(id);
        }

        files.checks.retain(|id, (definition, _)| {
            let own = self.checks.get(id);
            !own.is_some_and(|own| own.source == Source::File && *own.definition == *definition)
        });
        self.put(files, false, now);
    }

    /// Removes a service with its checks, and the sidecar that was registered with it; false if it does not exist.
    pub(super) fn drop_service(&mut self, id: &str, now: Instant) -> bool {
        let ids = self.with_sidecar(id);
        ids.iter().for_each(|id| self.remove_service(id));
        self.refresh(now);
        !ids.is_empty()
    }

    /// Removes a check; false if it does not exist.
    pub(super) fn drop_check(&mut self, id: &str, now: Instant) -> bool {
        let existed = self.remove_check(id).is_some();
        self.refresh(now);
        existed
    }

    /// Ids of the service and of the sidecar that was registered with it, if any. Empty if the service does not exist.
    fn with_sidecar(&self, id: &str) -> Vec<String> {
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

    /// Whether `service` is a valid service ID for a check: the ID of a registered service, or empty for the node.
    pub(super) fn has_owner(&self, service: &str) -> bool {
        service.is_empty() || self.services.contains_key(service)
    }

    /// The checks of a service, or of the node for the empty ID.
    pub(super) fn checks_of(&self, service: &str) -> impl Iterator<Item = &LocalCheck> + use<'_> {
        let ids = self.check_ids.get(service).into_iter().flatten();
        ids.filter_map(|id| self.checks.get(id))
    }

    /// The checks that determine a service's health, by ID: its own and the node's.
    pub(super) fn checks_for(&self, service: &str) -> Vec<Arc<Check>> {
        let checks = self.checks_of(service).chain(self.checks_of(""));
        let mut rows: Vec<_> = checks.map(|check| check.row.clone()).collect();
        rows.sort_by(|a, b| a.check_id.cmp(&b.check_id));
        rows
    }

    /// The token of a check: its own, otherwise its service's.
    pub(super) fn token_of_check(&self, id: &str) -> Option<&CatalogToken> {
        let own = self.checks.get(id)?;
        let service = self.services.get(&own.row.service_id);
        own.token.as_ref().or(service.map(|service| &service.token))
    }

    /// Records the token of an authorized TTL update as the check's lent token. Returns whether the lent token changed.
    pub(super) fn lend_token(&mut self, id: &str, secret: &Secret) -> bool {
        let token = token_or(secret, CatalogToken::Default);
        // The check's own token must not replace a valid lent token: it may have been deleted, and the agent accepts a deleted
        // token while it is cached.
        if self.token_of_check(id) == Some(&token) {
            return false;
        }
        self.checks
            .get_mut(id)
            .is_some_and(|own| own.lent_token.replace(token) != own.lent_token)
    }

    /// Records the token of an authorized request as the lent token of a service's maintenance check. The token is also used to
    /// remove that check.
    pub(super) fn lend_token_for_maintenance(&mut self, service: &str, secret: &Secret) {
        let token = token_or(secret, CatalogToken::Default);
        if let Some(own) = self.services.get_mut(service) {
            own.maintenance_token = Some(token);
        }
    }

    /// The token of the last TTL update or maintenance request for this check, which is a fallback for syncing it.
    pub(super) fn lent_token(&self, check: &Check) -> Option<&CatalogToken> {
        if check.check_id.strip_prefix(crate::SERVICE_MAINTENANCE) == Some(&check.service_id) {
            self.services
                .get(&check.service_id)?
                .maintenance_token
                .as_ref()
        } else {
            self.checks.get(&check.check_id)?.lent_token.as_ref()
        }
    }

    fn insert_service(&mut self, definition: &ServiceDefinition, source: Source) {
        let row = self.with_catalog_values(&definition.service);
        let old = self.services.get(&row.id);
        if old.is_none_or(|old| old.row.service != row.service) {
            warn_about_name(&row.service);
        }
        let own = LocalService {
            expose: ExposeConfig::of(&row, old.and_then(|old| old.expose.as_ref())),
            row: reuse(old.map(|old| &old.row), row),
            sidecar: definition.sidecar,
            defined_tags: definition.service.tags.clone(),
            token: token_for(&definition.token, &source),
            accepted: old
                .filter(|old| old.source == source)
                .and_then(|old| old.accepted.clone()),
            maintenance_token: old.and_then(|old| old.maintenance_token.clone()),
            source,
        };
        self.copy_to_checks(&own.row);
        self.services.insert(own.row.id.clone(), own);
    }

    /// Adds or replaces a check. A replaced check keeps its status and output until the next result, because registering a
    /// healthy service again must not make it critical. A check with a new target runs immediately. If the instance also
    /// `has_moved` to another address or port, the check gets its initial status, unless the old status is worse.
    fn insert_check(
        &mut self,
        definition: CheckDefinition,
        source: Source,
        registrant: Registrant,
        has_moved: bool,
        now: Instant,
    ) {
        let id = definition.id.clone();
        let service = definition.service_id.clone();
        if !self.has_owner(&service) {
            tracing::warn!(target: "agent", "dropping a check whose service is no longer registered: check={id} service={service}");
            return;
        }

        let mut row = definition.row(&self.node.node);
        if let Some(service) = self.services.get(&service) {
            row.service_name = service.row.service.clone();
            row.service_tags = service.row.tags.clone();
        }

        self.claim_id(&definition, &source);
        let old = self.remove_check(&id);
        let old = if definition.kind == Kind::Maintenance {
            None
        } else {
            old.as_ref()
        };
        let has_new_target =
            old.is_some_and(|old| !has_same_target(&old.definition.kind, &definition.kind));
        if let Some(old) = old {
            if old.row.service_id != service {
                tracing::warn!(target: "agent", "A check has moved to another service or to the node: check={id} from={:?} to={service:?}", old.row.service_id);
            }
            let is_outdated = has_new_target && has_moved;
            if !is_outdated || old.row.status > row.status {
                row.status = old.row.status;
                row.output = old.row.output.clone();
            }
            row.exposed_port = old.row.exposed_port;
        }

        let (successes, failures) = match old.filter(|old| *old.definition == definition) {
            Some(same) => (same.successes, same.failures),
            // Start both counters at their thresholds, so that the first result takes effect immediately, as in Consul.
            None => (
                definition.success_before_passing,
                definition.failures_before_critical,
            ),
        };
        let has_token = service.is_empty() || !definition.token.0.is_empty();
        let own = LocalCheck {
            row: reuse(old.map(|old| &old.row), row),
            token: has_token.then(|| token_for(&definition.token, &source)),
            source,
            lent_token: None,
            registrant,
            has_new_target: has_new_target
                || old.is_some_and(|old| old.has_new_target && old.awaits_result),
            awaits_result: !matches!(definition.kind, Kind::Ttl(_) | Kind::Maintenance)
                && old.is_none_or(|old| old.awaits_result || has_new_target),
            inherits_result: !has_new_target && old.is_some_and(|old| old.inherits_result),
            former_port: old.and_then(|old| old.former_port),
            exposure: old.map(|old| old.exposure.clone()).unwrap_or_default(),
            output_due: old.and_then(|old| old.output_due),
            expires: match definition.kind {
                Kind::Ttl(ttl) => Some(now + ttl),
                _ => old
                    .filter(|old| old.definition.kind == definition.kind)
                    .and_then(|old| old.expires),
            },
            definition: reuse(old.map(|old| &old.definition), definition),
            critical_since: None,
            successes,
            failures,
        };
        self.add_check(own);
    }

    fn add_check(&mut self, check: LocalCheck) {
        let id = check.row.check_id.clone();
        let ids = self.check_ids.entry(check.row.service_id.clone());
        ids.or_default().insert(id.clone());
        self.checks.insert(id, check);
    }

    fn remove_service(&mut self, id: &str) {
        self.services.remove(id);
        for check in self.check_ids.remove(id).unwrap_or_default() {
            self.checks.remove(&check);
        }
    }

    fn remove_check(&mut self, id: &str) -> Option<LocalCheck> {
        let removed = self.checks.remove(id)?;
        if let Some(ids) = self.check_ids.get_mut(&removed.row.service_id) {
            ids.remove(id);
        }
        Some(removed)
    }

    /// Updates the state that is derived from other rows: alias checks and exposed checks.
    fn refresh(&mut self, now: Instant) {
        self.refresh_aliases(now);
        self.refresh_exposed_checks();
    }

    /// Copies a service's name and tags to its checks, which show them in the catalog.
    fn copy_to_checks(&mut self, service: &Service) {
        for id in self.check_ids.get(&service.id).into_iter().flatten() {
            if let Some(check) = self.checks.get_mut(id)
                && (check.row.service_name != service.service
                    || check.row.service_tags != service.tags)
            {
                let row = Arc::make_mut(&mut check.row);
                row.service_name.clone_from(&service.service);
                row.service_tags.clone_from(&service.tags);
            }
        }
    }
}

fn token_for(token: &Secret, source: &Source) -> CatalogToken {
    match source {
        Source::File => token_or(token, CatalogToken::Files),
        Source::Api(_) | Source::Damaged => token_or(token, CatalogToken::Default),
    }
}

/// Returns `token`, or `default` if `token` is empty. The agent's own ACL settings are ignored, because the servers may enforce
/// ACLs anyway.
fn token_or(token: &Secret, default: CatalogToken) -> CatalogToken {
    if token.0.is_empty() {
        default
    } else {
        CatalogToken::Explicit(token.clone())
    }
}

/// Whether two checks have the same target, ignoring headers, TLS settings and TTLs.
fn has_same_target(old: &Kind, new: &Kind) -> bool {
    match (old, new) {
        (Kind::Ttl(_), Kind::Ttl(_)) => true,
        (Kind::Http(old), Kind::Http(new)) => old.url == new.url,
        (Kind::Tcp { address: old, .. }, Kind::Tcp { address, .. })
        | (Kind::Grpc { address: old, .. }, Kind::Grpc { address, .. })
        | (Kind::H2ping { address: old, .. }, Kind::H2ping { address, .. }) => old == address,
        _ => old == new,
    }
}

/// Returns `old` if it equals `new`, so that a pointer comparison shows that nothing has changed.
pub(super) fn reuse<T: PartialEq>(old: Option<&Arc<T>>, new: T) -> Arc<T> {
    let same = old.filter(|old| ***old == new).cloned();
    same.unwrap_or_else(|| Arc::new(new))
}

/// Warns about a service name that cannot be looked up through DNS.
fn warn_about_name(name: &str) {
    let valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    if name.len() > 63 || !name.chars().all(valid) {
        tracing::warn!(
            target: "agent",
            "Service name will not be discoverable via DNS. Valid names have up to 63 alpha-numerics, dashes and underscores: service={name}"
        );
    }
}
