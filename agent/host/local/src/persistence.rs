//! Keeps the data directory in sync with the table: one file for each service and each check from the API, and one for the last
//! result of each check.
//!
//! Checks are written before their service and deleted after it, so that no crash leaves a service without its checks.

pub mod consul;
mod directory;
mod notes;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::definitions::{Definitions, Source};
use super::join::outer_join;
use super::table::{LastResult, LocalCheck, Table};
use super::{Error, maintenance};
use agent_config::service_definition::{Kind, RawDefinition};
use agent_env::Env;
use agent_state::CheckStatus;
use directory::{Changes, Directory, FileError};

/// How long no mark of an accepted service is written after a failure. Definitions need the space more.
const MARK_PAUSE: Duration = Duration::from_secs(300);

/// The files in a data directory, and what they contain.
pub(super) struct Persistence {
    env: Env,
    services: Directory<Arc<RawDefinition>>,
    checks: Directory<Arc<RawDefinition>>,
    results: Directory<LastResult>,
    /// The service ID of each check from the API, in case the check's definition file gets damaged.
    owners: Directory<String>,
    /// The ports of sidecars from configuration files, stored because proxies keep listening while the agent restarts. Other
    /// sidecars have their port in their stored definition.
    sidecar_ports: Directory<u16>,
    exposed_ports: Directory<u16>,
    /// See [`Table::gossip_indexes`]. After a restart, a higher index shows that the node has failed in between.
    gossip_indexes: Directory<u64>,
    /// The digests of the service definitions that the catalog has accepted.
    accepted: Directory<String>,
    /// When storing those digests last failed.
    mark_failed_at: Option<Instant>,
}

/// The differences between the table and the data directory.
pub(super) struct Unstored {
    services: Changes<Arc<RawDefinition>>,
    checks: Changes<Arc<RawDefinition>>,
    results: Changes<LastResult>,
    owners: Changes<String>,
    sidecar_ports: Changes<u16>,
    exposed_ports: Changes<u16>,
    gossip_indexes: Changes<u64>,
    accepted: Changes<String>,
}

impl Unstored {
    pub(super) fn is_empty(&self) -> bool {
        self.services.is_empty()
            && self.checks.is_empty()
            && self.results.is_empty()
            && self.owners.is_empty()
            && self.sidecar_ports.is_empty()
            && self.exposed_ports.is_empty()
            && self.gossip_indexes.is_empty()
            && self.accepted.is_empty()
    }
}

/// Content of a definition's file.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DefinitionFile {
    version: u32,
    definition: Value,
}

const VERSION: u32 = 1;

/// Content of a result's file.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ResultFile {
    #[serde(rename = "CheckID")]
    id: String,
    status: CheckStatus,
    output: String,
    /// 0 if the result has no deadline.
    expires_unix_ms: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_in_catalog: bool,
}

impl Persistence {
    pub(super) fn new(env: &Env, data_dir: &Path) -> Self {
        let checks = data_dir.join("checks");
        Self {
            services: Directory::new(env.disk.clone(), data_dir.join("services")),
            results: Directory::new(env.disk.clone(), checks.join(directory::RESULTS)),
            checks: Directory::new(env.disk.clone(), checks),
            // The names of these directories start with a dot, because such names are skipped when definitions are loaded.
            owners: Directory::new(env.disk.clone(), data_dir.join("checks/.owners")),
            exposed_ports: Directory::new(env.disk.clone(), data_dir.join("checks/.ports")),
            sidecar_ports: Directory::new(env.disk.clone(), data_dir.join("services/.ports")),
            gossip_indexes: Directory::new(env.disk.clone(), data_dir.join("checks/.gossip")),
            accepted: Directory::new(env.disk.clone(), data_dir.join("services/.accepted")),
            mark_failed_at: None,
            env: env.clone(),
        }
    }

    /// Reads the stored definitions. Damaged files are logged and left in place, as are the check files of a damaged service.
    ///
    /// A file with checks or a sidecar inside its service differs from the table, so the next [`Persistence::store`] splits it.
    ///
    /// # Errors
    /// The directory is unreadable, or descriptors or memory ran out. Continuing without these services would deregister them.
    pub(super) fn load_definitions(&mut self, table: &Table) -> Result<Definitions, Error> {
        let mut all = Definitions::default();
        let check_id = |raw: &RawDefinition| Definitions::default().add_check(raw);
        self.checks.load(
            |file| decode(file, check_id),
            |raw| all.add_check(raw).map(drop),
        )?;
        let service_id = |raw: &RawDefinition| Ok(raw.split()?.0.to_service()?.service.id);
        self.services.load(
            |file| decode(file, service_id),
            |raw| all.add_service(raw, table).map(drop),
        )?;
        for (id, (check, _)) in &all.checks {
            if self.services.is_damaged(&check.service_id) {
                self.checks.files.remove(id);
            }
        }
        Ok(all)
    }

    /// The files of definitions that could not be loaded.
    pub(super) fn damaged(&self) -> Vec<PathBuf> {
        self.services
            .ignored()
            .chain(self.checks.ignored())
            .collect()
    }

    /// Reads the ports of sidecars from files, and those of exposed checks.
    pub(super) fn load_ports(&mut self) -> Result<[BTreeMap<String, u16>; 2], Error> {
        Ok([
            self.sidecar_ports.load_notes()?,
            self.exposed_ports.load_notes()?,
        ])
    }

    /// Reads [`Table::gossip_indexes`].
    pub(super) fn load_gossip_indexes(&mut self) -> Result<BTreeMap<String, u64>, Error> {
        self.gossip_indexes.load_notes()
    }

    /// Reads the digests of the service definitions that the catalog has accepted.
    pub(super) fn load_accepted(&mut self) -> Result<BTreeMap<String, String>, Error> {
        self.accepted.load_notes()
    }

    /// Returns critical placeholder checks for those whose files are damaged. The file of a maintenance check may also be empty
    /// because the disk was full.
    pub(super) fn load_damaged_checks(&mut self, table: &Table) -> Result<Definitions, Error> {
        let mut found = Definitions::default();
        for (id, service) in self.owners.load_notes()? {
            if self.checks.is_damaged(&id) && !table.checks.contains_key(&id) {
                found.insert_check(
                    maintenance::for_damaged_check(&id, &service),
                    Source::Damaged,
                );
            }
        }
        for service in table.services.keys().map(String::as_str).chain([""]) {
            let id = maintenance::id(service);
            if self.checks.is_damaged(&id) {
                found.add_check(&maintenance::definition(service, "", ""))?;
                self.checks.files.insert(id, None);
            }
        }
        Ok(found)
    }

    /// Reads the last results. A damaged one counts as critical.
    pub(super) fn load_results(
        &mut self,
        table: &Table,
        now: Instant,
    ) -> Result<BTreeMap<String, LastResult>, Error> {
        let unix_ms = self.env.clock.unix_ms();
        let convert = |file: ResultFile| {
            let left = Duration::from_millis(file.expires_unix_ms.saturating_sub(unix_ms));
            let result = LastResult {
                status: file.status,
                output: file.output,
                expires: match file.expires_unix_ms {
                    0 => None,
                    _ => now.checked_add(left),
                },
                is_in_catalog: file.is_in_catalog,
            };
            Ok((file.id, result))
        };
        self.results.load(convert, |_| Ok(()))?;
        for id in table.checks.keys() {
            if self.results.is_damaged(id) {
                self.results.files.insert(id.clone(), None);
            }
        }
        let files = self.results.files.clone().into_iter();
        Ok(files
            .map(|(id, result)| (id, result.unwrap_or_default()))
            .collect())
    }

    /// Stores definitions before they enter the table. If the disk has no room for all of them, nothing changes.
    ///
    /// `current` returns a check's current result. If the new definition has a healthier initial status, that result is stored
    /// first. Otherwise the check would get the healthier status after a crash.
    pub(super) fn store_ahead(
        &mut self,
        definitions: &Definitions,
        current: impl Fn(&str) -> Option<LastResult>,
    ) -> io::Result<()> {
        let mut results = Changes::default();
        let mut services = Changes::default();
        let mut checks = Changes::default();
        for (id, (_, source)) in &definitions.services {
            services.compare(id, source.stored(), self.services.files.get(id));
        }
        for (id, (check, source)) in &definitions.checks {
            if let Some(kept) = current(id).filter(|kept| kept.status > check.status) {
                results.compare(id, Some(&kept), self.results.files.get(id));
            }
            checks.compare(id, source.stored(), self.checks.files.get(id));
        }
        self.write_results(&results)?;
        self.write_definitions(&services, &checks)
    }

    /// Compares the table with the files, without touching the disk.
    pub(super) fn unstored(&self, table: &Table) -> Unstored {
        let mut services = Changes::default();
        let mut checks = Changes::default();
        let mut results = Changes::default();
        for (id, own, file) in outer_join(&table.services, &self.services.files) {
            services.compare(id, own.and_then(|own| own.source.stored()), file);
        }
        for (id, own, file) in outer_join(&table.checks, &self.checks.files) {
            checks.compare(id, own.and_then(|own| own.source.stored()), file);
        }
        for (id, own, file) in outer_join(&table.checks, &self.results.files) {
            match (own.filter(|own| table.has_result(own)), file) {
                (Some(own), Some(Some(stored))) if stored.is_current(own) => {}
                (own, _) => results.compare(id, own.map(LastResult::of).as_ref(), file),
            }
        }

        let mut accepted = self
            .accepted
            .unstored_notes(&table.services, |own| own.accepted.as_ref());
        if self
            .mark_failed_at
            .is_some_and(|at| at.elapsed() < MARK_PAUSE)
        {
            accepted.writes.clear();
        }

        Unstored {
            owners: self
                .owners
                .unstored_notes(&table.checks, |own| match own.source {
                    Source::File => None,
                    Source::Api(_) if own.definition.kind == Kind::Maintenance => None,
                    Source::Api(_) | Source::Damaged => Some(&own.row.service_id),
                }),
            sidecar_ports: self.sidecar_ports.unstored_notes(&table.services, |own| {
                (own.sidecar && own.source.stored().is_none()).then_some(own.row.port)
            }),
            exposed_ports: self
                .exposed_ports
                .unstored_notes(&table.checks, LocalCheck::assigned_port),
            gossip_indexes: self
                .gossip_indexes
                .unstored_notes(&table.gossip_indexes, |index| Some(*index)),
            accepted,
            services,
            checks,
            results,
        }
    }

    /// Writes and deletes as much as it can, and returns the first error.
    pub(super) fn store(&mut self, unstored: &Unstored) -> io::Result<()> {
        let Unstored {
            services,
            checks,
            results,
            owners,
            sidecar_ports,
            exposed_ports,
            gossip_indexes,
            accepted,
        } = unstored;
        let deleted = self.services.delete(services);
        let written = self.write_definitions(services, checks);
        if written.is_err() {
            for (id, raw) in &checks.writes {
                if maintenance::read(raw).is_some() {
                    self.checks.leave_empty(id);
                }
            }
        }
        let deleted = deleted
            .and_then(|()| self.checks.delete(checks))
            .and_then(|()| self.results.delete(results));
        let stored = deleted
            .and(written)
            .and(self.write_results(results))
            .and(self.owners.store_notes(owners))
            .and(self.sidecar_ports.store_notes(sidecar_ports))
            .and(self.exposed_ports.store_notes(exposed_ports))
            .and(self.gossip_indexes.store_notes(gossip_indexes));

        // A missing mark loses no registration, so it is no error.
        if let Err(error) = self.accepted.store_notes(accepted) {
            tracing::debug!(target: "agent", "failed to store which services the catalog has accepted: {error}");
            self.accepted.discard(accepted);
            self.mark_failed_at = Some(Instant::now());
        }
        stored
    }

    fn write_definitions(
        &mut self,
        services: &Changes<Arc<RawDefinition>>,
        checks: &Changes<Arc<RawDefinition>>,
    ) -> io::Result<()> {
        let encode = |raw: &Arc<RawDefinition>| json!({"Version": VERSION, "Definition": raw.0});
        let written = (self.checks.prepare(checks, encode))
            .and_then(|()| self.services.prepare(services, encode))
            .and_then(|()| self.checks.commit(checks))
            .and_then(|()| self.services.commit(services));
        if written.is_err() {
            self.checks.discard(checks);
            self.services.discard(services);
        }
        written
    }

    /// Writes check results. The files need no `fsync`, because a damaged result is loaded as critical. The directory needs an
    /// `fsync` after a status change or a shortened deadline, or a power loss would undo the change.
    fn write_results(&mut self, results: &Changes<LastResult>) -> io::Result<()> {
        let now = Instant::now();
        let unix_ms = self.env.clock.unix_ms();
        let mut written = Ok(());
        let mut needs_sync = false;
        for (id, result) in &results.writes {
            let stored = self.results.files.get(id).and_then(Option::as_ref);
            needs_sync |= stored.is_none_or(|stored| {
                stored.status != result.status || result.expires < stored.expires
            });
            let stored = stored.map(|stored| stored.status);

            let left = result.expires.map(|at| at.saturating_duration_since(now));
            let file = ResultFile {
                id: id.clone(),
                status: result.status,
                output: result.output.clone(),
                expires_unix_ms: left.map_or(0, |left| unix_ms + left.as_millis() as u64),
                is_in_catalog: result.is_in_catalog,
            };

            let outcome = self.results.write_unsynced(id, result, &json!(file));
            // After a failed write, make sure that a restart does not show the check as healthier. With no file at all, a TTL
            // check would get its initial status for a whole new TTL.
            let would_look_better = stored.unwrap_or(CheckStatus::Passing) < result.status
                || (stored.is_none() && result.expires.is_some());
            if outcome.is_err() && would_look_better {
                self.results.leave_empty(id);
            }
            written = written.and(outcome);
        }

        if needs_sync {
            written = written.and(self.results.sync());
        }
        written
    }
}

fn decode(
    file: DefinitionFile,
    id_of: impl Fn(&RawDefinition) -> Result<String, Error>,
) -> Result<(String, Arc<RawDefinition>), FileError> {
    match file.version {
        VERSION => {
            let raw = Arc::new(RawDefinition::persisted(file.definition));
            Ok((id_of(&raw)?, raw))
        }
        found => Err(FileError::UnsupportedVersion {
            found,
            supported: VERSION,
        }),
    }
}
