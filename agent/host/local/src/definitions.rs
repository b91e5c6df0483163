//! Validates service and check definitions for the agent's local state. Checks that are embedded in a service become separate
//! definitions. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};

use super::check_ids::{RENAMED, has_reserved_id, set_id, substitute_id, warn_about_new_id};
use super::table::Table;
use super::{Error, maintenance};
use agent_acl::Permissions;
use agent_config::service_definition::{
    CheckDefinition, Kind, RawDefinition, ServiceDefinition, Sidecar, choose_port,
};

/// The origin of a definition.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Source {
    /// Registered through the API. Holds the form that is stored in the data directory.
    Api(Arc<RawDefinition>),
    /// A configuration file, which is read again at each start and reload.
    File,
    /// A file in the data directory that cannot be loaded. It is left in place so that it can be repaired.
    Damaged,
}

impl Source {
    /// The definition to store in the data directory, if any.
    pub(super) fn stored(&self) -> Option<&Arc<RawDefinition>> {
        match self {
            Self::Api(raw) => Some(raw),
            Self::File | Self::Damaged => None,
        }
    }
}

/// Validated definitions by ID. Of two services with the same ID, the later one wins. Of two checks, the earlier one is renamed.
#[derive(Debug, Default)]
pub(super) struct Definitions {
    /// The services, without their embedded checks.
    pub(super) services: BTreeMap<String, (ServiceDefinition, Source)>,
    pub(super) checks: BTreeMap<String, (CheckDefinition, Source)>,
    /// The permissions of the request that registered the definitions; `None` if they were loaded from disk.
    pub(super) registrant: Option<Permissions>,
}

/// Whether two checks with one ID are TTL checks of one service. Every update is meant for both, so one of them is enough.
fn is_same_ttl_check(old: &CheckDefinition, new: &CheckDefinition) -> bool {
    old.service_id == new.service_id
        && matches!((&old.kind, &new.kind), (Kind::Ttl(_), Kind::Ttl(_)))
}

impl Definitions {
    /// The definitions of configuration files, with the sidecars that they request.
    pub(super) fn from_files(
        services: &[RawDefinition],
        checks: &[RawDefinition],
        table: &Table,
    ) -> Result<Self, Error> {
        let mut all = Self::default();
        let mut sidecars = Vec::new();
        for raw in services {
            let (raw, sidecar) = raw.split()?;
            all.add_file_service(&raw)?;
            sidecars.extend(sidecar);
        }
        for raw in all.with_ports(sidecars, table)? {
            all.add_file_service(&raw)?;
        }
        for raw in checks {
            all.insert_check(raw.to_check()?, Source::File);
        }
        all.rename_reserved_checks();
        Ok(all)
    }

    /// Adds a service from the API or the data directory, with its checks and the sidecar that it requests. Returns its ID.
    pub(super) fn add_service(
        &mut self,
        raw: &RawDefinition,
        table: &Table,
    ) -> Result<String, Error> {
        let (mut raw, sidecar) = raw.split()?;
        let mut definition = raw.to_service()?;
        let checks = std::mem::take(&mut definition.checks);
        for (check, mut fields) in checks.into_iter().zip(take_checks(&mut raw)) {
            fields["checkid"] = json!(check.id);
            fields["name"] = json!(check.name);
            fields["serviceid"] = json!(check.service_id);
            self.insert_check(check, Source::Api(Arc::new(RawDefinition(fields))));
        }
        let id = definition.service.id.clone();
        self.services
            .insert(id.clone(), (definition, Source::Api(Arc::new(raw))));
        for sidecar in self.with_ports(Vec::from_iter(sidecar), table)? {
            self.add_service(&sidecar, table)?;
        }
        Ok(id)
    }

    /// Adds a check from the API or the data directory. Returns its ID.
    pub(super) fn add_check(&mut self, raw: &RawDefinition) -> Result<String, Error> {
        let check = maintenance::read(raw).map_or_else(|| raw.to_check(), Ok)?;
        let id = check.id.clone();
        self.insert_check(check, Source::Api(Arc::new(raw.clone())));
        Ok(id)
    }

    /// Whether one of the checks runs a program.
    pub(super) fn runs_programs(&self) -> bool {
        self.checks.values().any(|(check, _)| check.runs_program())
    }

    /// Fails if a check refers to a service that is neither among these definitions nor accepted by `exists`.
    pub(super) fn require_services(&self, exists: impl Fn(&str) -> bool) -> Result<(), Error> {
        let mut ids = self.checks.values().map(|(check, _)| &check.service_id);
        let missing =
            ids.find(|id| !(id.is_empty() || self.services.contains_key(*id) || exists(id)));
        missing.map_or(Ok(()), |id| Err(Error::NoService(id.clone())))
    }

    fn add_file_service(&mut self, raw: &RawDefinition) -> Result<(), Error> {
        let mut definition = raw.to_service()?;
        for check in std::mem::take(&mut definition.checks) {
            self.insert_check(check, Source::File);
        }
        let id = definition.service.id.clone();
        self.services.insert(id, (definition, Source::File));
        Ok(())
    }

    /// Whether these definitions have the check with this ID, which may be its [`substitute_id`].
    pub(super) fn has_check(&self, id: &str) -> bool {
        let mut checks = self.checks.values();
        self.checks.contains_key(id)
            || (id.starts_with(RENAMED) && checks.any(|(check, _)| substitute_id(check) == id))
    }

    pub(super) fn insert_check(&mut self, check: CheckDefinition, source: Source) {
        if self
            .checks
            .get(&check.id)
            .is_some_and(|(old, _)| *old != check && !is_same_ttl_check(old, &check))
        {
            self.rename_check(&check.id);
        }
        self.checks.insert(check.id.clone(), (check, source));
    }

    /// Renames the checks that have a reserved ID. Refusing them would keep the agent from starting.
    pub(super) fn rename_reserved_checks(&mut self) {
        let reserved = self
            .checks
            .values()
            .filter(|(check, _)| has_reserved_id(check));
        for id in Vec::from_iter(reserved.map(|(check, _)| check.id.clone())) {
            self.rename_check(&id);
        }
    }

    /// Gives a check a numbered ID, because one service may repeat an ID several times.
    fn rename_check(&mut self, id: &str) {
        let Some((mut check, mut source)) = self.checks.remove(id) else {
            return;
        };
        let prefix = format!("{}:", substitute_id(&check));
        let taken = self
            .checks
            .range(prefix.clone()..)
            .take_while(|(id, _)| id.starts_with(&prefix));
        let new_id = format!("{prefix}{}", taken.count() + 1);

        warn_about_new_id(&check, &new_id);
        set_id(&mut check, &mut source, &new_id);
        self.checks.insert(new_id, (check, source));
    }

    /// Assigns ports to sidecars. Each keeps its previous port, or else gets the lowest unused one.
    fn with_ports(
        &self,
        sidecars: Vec<Sidecar>,
        table: &Table,
    ) -> Result<Vec<RawDefinition>, Error> {
        if sidecars.is_empty() {
            return Ok(Vec::new());
        }
        let mut used: BTreeSet<u16> = table.services.values().map(|own| own.row.port).collect();
        used.extend(self.services.values().map(|(own, _)| own.service.port));
        for sidecar in sidecars.iter().filter(|sidecar| !sidecar.needs_port()) {
            used.insert(sidecar.clone().with_port(0).to_service()?.service.port);
        }

        let range = table.settings.sidecar_ports;
        let mut known = BTreeMap::new();
        for id in sidecars.iter().map(Sidecar::id) {
            let own = table
                .services
                .get(&id)
                .filter(|own| own.sidecar && own.row.port != 0);
            let is_free = |port: &u16| {
                range.is_some_and(|(first, last)| (first..=last).contains(port))
                    && !used.contains(port)
            };
            let former = table.former_ports.get(&id).copied().filter(is_free);
            known.extend(
                own.map(|own| own.row.port)
                    .or(former)
                    .map(|port| (id, port)),
            );
        }

        used.extend(known.values());
        let assign = |sidecar: Sidecar| {
            let port = match known.get(&sidecar.id()) {
                _ if !sidecar.needs_port() => 0,
                Some(port) => *port,
                None => choose_port(range, |port| used.contains(&port))?,
            };
            used.insert(port);
            Ok(sidecar.with_port(port))
        };
        sidecars.into_iter().map(assign).collect()
    }
}

/// Removes the checks from a service, in the order of [`ServiceDefinition::checks`].
fn take_checks(service: &mut RawDefinition) -> Vec<Value> {
    let mut take = |field| service.0.as_object_mut()?.shift_remove(field);
    let mut checks = Vec::from_iter(take("check").filter(|check| !check.is_null()));
    if let Some(Value::Array(more)) = take("checks") {
        checks.extend(more);
    }
    checks
}
