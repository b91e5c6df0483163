//! Loads the agent's services and checks at startup, and applies those from configuration files.

use std::collections::BTreeSet;

use tokio::time::Instant;

use super::definitions::{Definitions, Source};
use super::persistence::Persistence;
use super::table::{LastResult, Table};
use super::{Error, Local, run};
use agent_config::service_definition::RawDefinition;
use agent_state::CheckStatus;

/// Output for a stored script check that is no longer allowed to run.
const SCRIPT_DISABLED: &str = "This check does not run, because scripts from the API are disabled: set 'enable_script_checks', or deregister it";

impl Local {
    /// Loads the definitions from the data directory, and applies those from configuration files as a reload does.
    ///
    /// # Errors
    /// The first invalid definition in a file, or if the data directory cannot be read.
    pub async fn open(
        &self,
        services: &[RawDefinition],
        checks: &[RawDefinition],
    ) -> Result<(), Error> {
        let mut persistence = self.inner.persistence.lock().await;
        let were_healthy = match persistence.as_mut() {
            Some(persistence) => self.restore(persistence, services, checks)?,
            None => {
                self.apply_files(&mut self.table(), services, checks)?;
                BTreeSet::new()
            }
        };
        run::start_checks(self, &were_healthy).await;
        self.store_blocking(&mut persistence);
        self.changed();
        Ok(())
    }

    /// Replaces the definitions from files. Unchanged services and checks keep their state. May block on the disk.
    ///
    /// # Errors
    /// The first invalid definition; nothing changes then.
    pub fn reload(
        &self,
        services: &[RawDefinition],
        checks: &[RawDefinition],
    ) -> Result<(), Error> {
        self.update(|table, _| self.apply_files(table, services, checks))?;
        // If the lock is taken, a write is in progress, and the background task stores the change later.
        if let Ok(mut persistence) = self.inner.persistence.try_lock() {
            self.store_blocking(&mut persistence);
        }
        Ok(())
    }

    /// Restores the table from the data directory. Returns the IDs of the checks that were not critical before the restart.
    fn restore(
        &self,
        persistence: &mut Persistence,
        services: &[RawDefinition],
        checks: &[RawDefinition],
    ) -> Result<BTreeSet<String>, Error> {
        let table = &mut *self.table();
        let now = Instant::now();

        // Load in this order: stored services, configuration files, stored checks. A check from either source may belong to a
        // service from the other.
        let mut stored = persistence.load_definitions(table)?;
        stored.rename_reserved_checks();
        let mut stored_checks = Definitions::default();
        std::mem::swap(&mut stored.checks, &mut stored_checks.checks);
        table.put(stored, false, now);
        table.restore_accepted(persistence.load_accepted()?);

        let [sidecar_ports, exposed_ports] = persistence.load_ports()?;
        table.gossip_indexes = persistence.load_gossip_indexes()?;
        table.former_ports = sidecar_ports;
        self.apply_files(table, services, checks)?;
        table.former_ports.clear();

        let moved_results = table.resolve_shared_ids(&mut stored_checks);
        table.put(stored_checks, false, now);
        let mut damaged = persistence.load_damaged_checks(table)?;
        damaged.rename_reserved_checks();
        table.put(damaged, false, now);
        table.restore_exposed_ports(&exposed_ports);
        *self.inner.damaged.lock() = persistence.damaged();

        let mut results = persistence.load_results(table, now)?;
        for (from, to) in moved_results {
            if let Some(result) = results.remove(&from) {
                results.insert(to, result);
            }
        }
        for (id, _) in table.checks.iter().filter(|(_, own)| !self.may_run(own)) {
            tracing::warn!(target: "agent", "{SCRIPT_DISABLED}: check={id}");
            let result = LastResult {
                output: SCRIPT_DISABLED.to_owned(),
                ..LastResult::default()
            };
            results.insert(id.clone(), result);
        }

        table.restore(&results, now);
        results.retain(|_, result| result.status != CheckStatus::Critical);
        Ok(results.into_keys().collect())
    }

    fn apply_files(
        &self,
        table: &mut Table,
        services: &[RawDefinition],
        checks: &[RawDefinition],
    ) -> Result<(), Error> {
        let files = Definitions::from_files(services, checks, table)?;
        if files.runs_programs() && !self.inner.settings.scripts_from_files {
            return Err(Error::NoScriptsInFiles);
        }
        let stays = |id: &str| {
            table
                .services
                .get(id)
                .is_some_and(|own| own.source != Source::File)
        };
        files.require_services(stays)?;
        table.replace_files(files, Instant::now());
        Ok(())
    }
}
