//! Loads and reloads definitions: those from configuration files, and those persisted in the data folder.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::persistence::{self, Persistence};
use super::register::warn_about_name;
use super::{Error, Local, LocalService, Source};
use crate::service_definition::{RawDefinition, ServiceDefinition};

impl Local {
    /// Loads the definitions from files, then those persisted in the data folder. The former take precedence.
    pub async fn open(
        &self,
        services: &[RawDefinition],
        checks: &[RawDefinition],
    ) -> Result<(), Error> {
        let found = self
            .inner
            .persistence
            .as_ref()
            .map(Persistence::load)
            .transpose()?
            .unwrap_or_default();
        let persisted = found.services.iter().map(RawDefinition::to_service);
        let persisted: Vec<ServiceDefinition> = persisted.filter_map(Result::ok).collect();
        // Persisted ports of sidecars must not be assigned to others.
        let persisted_ports = persisted
            .iter()
            .filter(|definition| definition.sidecar)
            .map(|definition| definition.service.port);
        // Checks from files may belong to persisted services, which follow after the others.
        let belongs = |id: &str| persisted.iter().any(|own| own.service.id == id);
        let is_later = |raw: &RawDefinition| raw.to_check().is_ok_and(|c| belongs(&c.service_id));
        let (later, checks): (Vec<_>, Vec<_>) = checks.iter().cloned().partition(is_later);
        let later = later.iter().map(RawDefinition::to_check);
        let later = later.collect::<Result<Vec<_>, _>>()?;
        self.allow_scripts(&later, Source::File)?;
        self.reload_with_reserved_ports(services, &checks, &persisted_ports.collect())?;
        let Some(persistence) = &self.inner.persistence else {
            return Ok(());
        };
        let unix_ms = self.inner.env.clock.unix_ms();
        for raw in found.services {
            if let Err(error) = self.restore_service(&raw, persistence) {
                tracing::warn!(target: "agent", "ignoring a service persisted in the data dir: {error}");
            }
        }
        for check in later {
            if let Err(error) = self.put_check(check, Source::File) {
                tracing::warn!(target: "agent", "ignoring a check from a configuration file: {error}");
            }
        }
        for raw in found.checks {
            if let Err(error) = self.restore_check(&raw, persistence) {
                tracing::warn!(target: "agent", "ignoring a check persisted in the data dir: {error}");
            }
        }
        let now = Instant::now();
        for state in found.states {
            let left = Duration::from_millis(state.expires_unix_ms.saturating_sub(unix_ms));
            if !left.is_zero() {
                let mut table = self.table();
                table.restore(&state.id, state.status, &state.output, left, now);
            }
        }
        super::run::probe_mesh_services(self).await;
        self.changed();
        Ok(())
    }

    fn restore_service(&self, raw: &RawDefinition, persistence: &Persistence) -> Result<(), Error> {
        let (raw, sidecar) = raw.split()?;
        let definition = raw.to_service()?;
        let id = &definition.service.id;
        if self.table().services.contains_key(id) {
            return persistence.delete_service(id);
        }
        self.allow_scripts(&definition.checks, Source::Api)?;
        if let Some(sidecar) = sidecar {
            // Persisted by a version that did not support sidecars.
            let (id, sidecar_id) = (id.clone(), sidecar.id());
            let sidecar = self.assign_port(sidecar, &BTreeSet::new())?;
            persistence.save_service(&sidecar_id, &sidecar)?;
            persistence.save_service(&id, &raw)?;
            self.restore_service(&sidecar, persistence)?;
        }
        let now = Instant::now();
        self.table()
            .put_service(&definition, Source::Api, false, now);
        self.restart(definition.checks.iter().map(|check| check.id.clone()));
        Ok(())
    }

    fn restore_check(&self, raw: &RawDefinition, persistence: &Persistence) -> Result<(), Error> {
        let definition = persistence::check(raw)?;
        let id = definition.id.clone();
        if self.table().checks.contains_key(&id) {
            return persistence.delete_check(&id);
        }
        self.put_check(definition, Source::Api)
    }

    /// Replaces the definitions from files. Unchanged services and checks keep their state.
    ///
    /// # Errors
    /// The first invalid definition; nothing changes then.
    pub fn reload(
        &self,
        services: &[RawDefinition],
        checks: &[RawDefinition],
    ) -> Result<(), Error> {
        self.reload_with_reserved_ports(services, checks, &BTreeSet::new())
    }

    /// Like [`Local::reload`], without assigning the ports in `reserved`.
    fn reload_with_reserved_ports(
        &self,
        services: &[RawDefinition],
        checks: &[RawDefinition],
        reserved: &BTreeSet<u16>,
    ) -> Result<(), Error> {
        let services = self.with_sidecars(services, reserved)?;
        let checks = checks.iter().map(RawDefinition::to_check);
        let checks = checks.collect::<Result<Vec<_>, _>>()?;
        for service in &services {
            self.allow_scripts(&service.checks, Source::File)?;
        }
        self.allow_scripts(&checks, Source::File)?;
        let is_defined = |id: &str| services.iter().any(|service| service.service.id == id);
        for check in &checks {
            let id = &check.service_id;
            // Other services from files are removed below.
            let stays = |own: LocalService| own.source == Source::Api;
            if !id.is_empty() && !is_defined(id) && !self.service(id).is_some_and(stays) {
                return Err(Error::NoService(id.clone()));
            }
        }
        let named: BTreeSet<&String> = services
            .iter()
            .flat_map(|service| service.checks.iter())
            .chain(&checks)
            .map(|check| &check.id)
            .collect();
        let mut touched: Vec<String> = Vec::new();
        {
            let mut table = self.table();
            let now = Instant::now();
            let is_named = |id: &str| named.contains(&id.to_owned());
            touched.extend(table.drop_missing_from_files(is_defined, is_named, now));
            for service in &services {
                if !table.has_service(service) {
                    warn_about_name(service);
                    touched.extend(service.checks.iter().map(|check| check.id.clone()));
                    touched.extend(table.put_service(service, Source::File, false, now));
                }
            }
            for check in checks {
                if !table.has_check(&check) {
                    touched.push(check.id.clone());
                    table.put_check(Arc::new(check), Source::File, now);
                }
            }
        }
        self.restart(touched);
        self.changed();
        Ok(())
    }

    /// Validates the services, each followed by its sidecar if it requests one.
    fn with_sidecars(
        &self,
        services: &[RawDefinition],
        reserved: &BTreeSet<u16>,
    ) -> Result<Vec<ServiceDefinition>, Error> {
        let split = services.iter().map(RawDefinition::split);
        let split = split.collect::<Result<Vec<_>, _>>()?;
        let mut reserved = reserved.clone();
        for (raw, _) in &split {
            reserved.insert(raw.to_service()?.service.port);
        }
        let mut all = Vec::new();
        for (raw, sidecar) in split {
            all.push(raw.to_service()?);
            if let Some(sidecar) = sidecar {
                let definition = self.assign_port(sidecar, &reserved)?.to_service()?;
                reserved.insert(definition.service.port);
                all.push(definition);
            }
        }
        Ok(all)
    }
}
