//! Registration of services through the API, each with its sidecar.

use std::collections::BTreeSet;

use tokio::time::Instant;

use super::persistence::Persistence;
use super::{Error, Local, Source};
use crate::service_definition::{RawDefinition, ServiceDefinition, Sidecar, choose_port};

impl Local {
    /// Registers a service from the API, and the sidecar that its definition requests.
    ///
    /// # Errors
    /// See [`Error`]; nothing changes then.
    pub async fn register_service(
        &self,
        raw: &RawDefinition,
        replace_checks: bool,
    ) -> Result<(), Error> {
        let (raw, sidecar) = raw.split()?;
        let definition = raw.to_service()?;
        self.allow_scripts(&definition.checks, Source::Api)?;
        let registering = self.inner.registering.lock().await;
        let mut all = vec![(raw, definition)];
        if let Some(sidecar) = sidecar {
            let own_port = BTreeSet::from([all[0].1.service.port]);
            let raw = self.assign_port(sidecar, &own_port)?;
            let definition = raw.to_service()?;
            self.allow_scripts(&definition.checks, Source::Api)?;
            all.push((raw, definition));
        }
        for (raw, definition) in all {
            let id = definition.service.id.clone();
            self.persist(
                move |persistence, raw: RawDefinition| persistence.save_service(&id, &raw),
                raw,
            )
            .await?;
            let removed = self.store_service(&definition, replace_checks);
            self.delete_persisted_checks(&removed).await?;
        }
        drop(registering);
        self.wait_for_catalog().await;
        Ok(())
    }

    fn store_service(&self, definition: &ServiceDefinition, replace: bool) -> Vec<String> {
        warn_about_name(definition);
        let now = Instant::now();
        let removed = self
            .table()
            .put_service(definition, Source::Api, replace, now);
        let checks = definition.checks.iter().map(|check| check.id.clone());
        self.restart(checks.chain(removed.iter().cloned()));
        self.changed();
        removed
    }

    /// Assigns a port to a sidecar: its previous one, or one that no local service uses and that is not in `reserved`.
    pub(super) fn assign_port(
        &self,
        sidecar: Sidecar,
        reserved: &BTreeSet<u16>,
    ) -> Result<RawDefinition, Error> {
        if !sidecar.needs_port() {
            return Ok(sidecar.with_port(0));
        }
        let table = self.table();
        let known = table.services.get(&sidecar.id());
        let known = known.filter(|own| own.sidecar && own.row.port != 0);
        let port = match known {
            Some(own) => own.row.port,
            None => {
                let used: BTreeSet<u16> = table.services.values().map(|own| own.row.port).collect();
                let range = self.inner.settings.sidecar_ports;
                choose_port(range, |port| {
                    used.contains(&port) || reserved.contains(&port)
                })?
            }
        };
        Ok(sidecar.with_port(port))
    }

    /// Removes a service with its checks, and its sidecar if it was registered with it.
    ///
    /// # Errors
    /// When the service does not exist.
    pub async fn deregister_service(&self, id: &str) -> Result<(), Error> {
        self.remove_service(id).await?;
        self.wait_for_catalog().await;
        Ok(())
    }

    /// Like [`Local::deregister_service`], without waiting for the catalog.
    pub(super) async fn remove_service(&self, id: &str) -> Result<(), Error> {
        let _one = self.inner.registering.lock().await;
        let ids = self.table().with_sidecar(id);
        if ids.is_empty() {
            return Err(Error::UnknownService(id.to_owned()));
        }
        let now = Instant::now();
        let mut checks = Vec::new();
        for id in &ids {
            checks.extend(self.table().drop_service(id, now).unwrap_or_default());
        }
        self.restart(checks.iter().cloned());
        self.changed();
        let delete = |persistence: &Persistence, (ids, checks): (Vec<String>, Vec<String>)| {
            ids.iter()
                .try_for_each(|id| persistence.delete_service(id))?;
            checks
                .iter()
                .try_for_each(|id| persistence.delete_check(id))
        };
        self.persist(delete, (ids, checks)).await
    }
}

/// Warns about a name that DNS cannot find.
pub(super) fn warn_about_name(definition: &ServiceDefinition) {
    let name = &definition.service.service;
    let valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    if name.len() > 63 || !name.chars().all(valid) {
        tracing::warn!(
            target: "agent",
            "Service name will not be discoverable via DNS. Valid names have up to 63 alpha-numerics, dashes and underscores: service={name}"
        );
    }
}
