//! Applies API requests to the agent's local state: registrations, deregistrations, TTL updates and maintenance mode.
//!
//! A registration is written to disk first, and fails if that write fails. Every other change may take an instance out of
//! service, so it takes effect at once, and is stored as soon as the disk allows.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;

use super::check_ids::has_reserved_id;
use super::definitions::Definitions;
use super::sync::Row;
use super::table::{LastResult, NoHeartbeat, Table};
use super::{Error, Local, LocalView, maintenance};
use agent_acl::{Access, Permissions};
use agent_config::service_definition::{self, Kind, RawDefinition};
use agent_state::{CheckStatus, SERF_HEALTH};
use agent_types::Secret;

/// How long a TTL update waits for the disk. The wait is short, because the client may need to report a failure next.
const REPORT_STORE_WAIT: Duration = Duration::from_millis(500);

impl LocalView<'_> {
    /// Registers a service, and the sidecar that its definition requests.
    ///
    /// # Errors
    /// See [`Error`]; nothing changes then.
    pub async fn register_service(
        &self,
        raw: &RawDefinition,
        replace_checks: bool,
    ) -> Result<(), Error> {
        self.register(|all, table| all.add_service(raw, table), replace_checks)
            .await
    }

    /// Registers a check.
    ///
    /// # Errors
    /// See [`Error`]; nothing changes then.
    pub async fn register_check(&self, raw: &RawDefinition) -> Result<(), Error> {
        self.register(|all, _| all.add_check(raw), false).await
    }

    async fn register(
        &self,
        add: impl FnOnce(&mut Definitions, &Table) -> Result<String, Error>,
        replace_checks: bool,
    ) -> Result<(), Error> {
        let mut deregistered = self.local.watch_deregistrations();
        // The lock also keeps two registrations from choosing the same port.
        let mut persistence = self.local.inner.persistence.clone().lock_owned().await;

        let permissions = self.permissions.clone();
        let mut all = Definitions {
            registrant: Some(permissions.clone()),
            ..Definitions::default()
        };
        add(&mut all, &self.local.table())?;

        self.local
            .table()
            .authorize_registration(&permissions, &all)?;
        if all.checks.contains_key(SERF_HEALTH) {
            return Err(service_definition::Error::ReservedCheckId.into());
        }
        if let Some((check, _)) = all
            .checks
            .values()
            .find(|(check, _)| has_reserved_id(check))
        {
            let id = &check.id;
            let why = format!(
                "the ID {id:?} is reserved for the maintenance mode of another service or of the node: choose another ID"
            );
            return Err(service_definition::Error::Check(why).into());
        }
        if all.runs_programs() && !self.local.inner.settings.scripts_from_api {
            return Err(Error::NoScripts);
        }
        all.require_services(|id| self.local.table().services.contains_key(id))?;

        let rows = all.services.keys().cloned().map(Row::Service);
        let rows: Vec<Row> = rows
            .chain(all.checks.keys().cloned().map(Row::Check))
            .collect();
        // Both steps run in one task, so that the disk and the table stay consistent even if the client disconnects.
        self.local
            .on_disk_thread(move |local| {
                let current = |id: &str| local.table().checks.get(id).map(LastResult::of);
                let (renamed, results) = local.table().renamed_by(&all);
                // Store the renamed checks first, because the registration overwrites their files.
                let stored = persistence.as_mut().map_or(Ok(()), |files| {
                    files.store_ahead(&renamed, |id| results.get(id).cloned())?;
                    files.store_ahead(&all, current)
                });
                let what = rows.first().map(Row::to_string).unwrap_or_default();
                let registered = stored
                    .map_err(|source| Error::Disk { what, source })
                    .and_then(|()| {
                        local.sync().retry(|row| rows.contains(row));
                        local.update(|table, now| {
                            // A reload may have added rows with these IDs while the disk was busy.
                            table.authorize_registration(&permissions, &all)?;
                            table.put(all, replace_checks, now);
                            // Apply the deregistrations that arrived after this registration, but did not wait for the disk.
                            while let Ok((row, remover)) = deregistered.try_recv() {
                                if rows.contains(&row)
                                    && table.authorize_removal(&remover, &row).is_ok()
                                {
                                    drop_row(table, &row, now);
                                }
                            }
                            Ok(())
                        })
                    });
                local.store_blocking(&mut persistence);
                registered
            })
            .await?;

        self.local.wait_for_catalog().await;
        Ok(())
    }

    /// Removes a service with its checks, and its sidecar if it was registered with it.
    ///
    /// # Errors
    /// Without write access, or when the service does not exist.
    pub async fn deregister_service(&self, id: &str) -> Result<(), Error> {
        if !self.deregister(&Row::Service(id.to_owned())).await? {
            return Err(Error::UnknownService(id.to_owned()));
        }
        self.local.settle().await;
        Ok(())
    }

    /// Removes a check.
    ///
    /// # Errors
    /// Without write access, or when it does not exist.
    pub async fn deregister_check(&self, id: &str) -> Result<(), Error> {
        if !self.deregister(&Row::Check(id.to_owned())).await? {
            return Err(Error::UnknownCheck(id.to_owned()));
        }
        self.local.settle().await;
        Ok(())
    }

    /// Sets the status of a TTL check. `token` is the token that authorized the update. It is used to sync the check, or to return
    /// its service to the catalog, if ACLs deny their own tokens.
    ///
    /// # Errors
    /// Without write access, or when the check does not exist or has no TTL.
    pub async fn heartbeat(
        &self,
        id: &str,
        status: CheckStatus,
        output: &str,
        token: &Secret,
    ) -> Result<(), Error> {
        let now = Instant::now();
        let random = self.local.inner.env.random.next_u64();
        let has_changed = {
            let mut table = self.local.table();
            table.authorize_check(&self.permissions, id)?;
            let has_changed = table.heartbeat(id, status, output, now, random);
            has_changed.map(|has_changed| (has_changed, table.lend_token(id, token)))
        };
        let (has_changed, has_new_token) = has_changed.map_err(|error| match error {
            NoHeartbeat::NoCheck => Error::UnknownCheck(id.to_owned()),
            NoHeartbeat::NoTtl => Error::NoTtl(id.to_owned()),
        })?;
        if has_changed || has_new_token {
            self.local.changed();
        }

        if let Some(check) = self.local.check(id)
            && let Kind::Ttl(ttl) = check.definition.kind
        {
            // The waits are bounded: without a leader or a working disk, the client would otherwise miss its next TTL update.
            if has_changed && !check.defers_output() {
                let _ = tokio::time::timeout(ttl / 4, self.local.wait_for_catalog()).await;
            }
            let _ = tokio::time::timeout(REPORT_STORE_WAIT.min(ttl / 4), self.local.store()).await;
        }
        Ok(())
    }

    /// Enables maintenance mode for the node or a service if `reason` is set, and disables it otherwise. The node's maintenance
    /// check is synced with `token`. A service's maintenance check is synced with the service's token, falling back to `token`.
    ///
    /// # Errors
    /// Without write access, or when the service does not exist.
    pub async fn set_maintenance(
        &self,
        service: Option<&str>,
        reason: Option<&str>,
        token: &str,
    ) -> Result<(), Error> {
        let service = service.unwrap_or_default();
        let id = maintenance::id(service);
        let has_changed = self.local.update(|table, now| {
            if !table.has_owner(service) {
                return Err(Error::UnknownService(service.to_owned()));
            }
            table.authorize_service(&self.permissions, service, Access::Write)?;
            table.lend_token_for_maintenance(service, &Secret(token.to_owned()));
            let Some(reason) = reason else {
                return Ok(table.drop_check(&id, now));
            };

            let known = table.checks.get(&id);
            if known.is_some_and(|known| known.definition.kind == Kind::Maintenance) {
                return Ok(false);
            }

            let owner = table.services.get(service);
            let mut raw = maintenance::definition(service, reason, owner.map_or(token, |_| ""));
            if owner.is_some_and(|owner| owner.source.stored().is_none()) {
                raw.0[maintenance::CALLER_TOKEN] = token.into();
            }
            let mut all = Definitions::default();
            all.add_check(&raw)?;
            table.put(all, false, now);
            Ok(true)
        })?;
        if has_changed {
            self.local.settle().await;
        }
        Ok(())
    }

    /// Removes a row from the table, and from registrations that are still waiting for the disk. Returns whether the table had
    /// the row.
    async fn deregister(&self, row: &Row) -> Result<bool, Error> {
        self.local.wait_if_unknown(row).await;
        self.local.update(|table, now| {
            table.authorize_removal(&self.permissions, row)?;
            let existed = drop_row(table, row, now);
            if existed {
                let removal = || (row.clone(), self.permissions.clone());
                self.local
                    .inner
                    .registrations
                    .lock()
                    .retain(|waiting| waiting.send(removal()).is_ok());
            }
            Ok(existed)
        })
    }
}

impl Local {
    /// If `row` is not in the table, waits for earlier registrations that are blocked on the disk, because one of them may add
    /// it.
    async fn wait_if_unknown(&self, row: &Row) {
        let is_known = match row {
            Row::Service(id) => self.table().services.contains_key(id),
            Row::Check(id) => self.table().checks.contains_key(id),
            Row::Node => true,
        };
        if !is_known {
            drop(self.inner.persistence.lock().await);
        }
    }

    fn watch_deregistrations(&self) -> mpsc::UnboundedReceiver<(Row, Permissions)> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut registrations = self.inner.registrations.lock();
        registrations.retain(|waiting| !waiting.is_closed());
        registrations.push(sender);
        receiver
    }

    /// Writes pending changes of services and checks to disk, then waits for one attempt to sync them to the catalog. Either step
    /// may fail without an error here. The wait is limited to `REGISTRATION_WAIT`, and is skipped if no server is known.
    async fn settle(&self) {
        self.store().await;
        self.wait_for_catalog().await;
    }
}

fn drop_row(table: &mut Table, row: &Row, now: Instant) -> bool {
    match row {
        Row::Service(id) => table.drop_service(id, now),
        Row::Check(id) => table.drop_check(id, now),
        Row::Node => false,
    }
}
