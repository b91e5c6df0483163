//! Applies results to checks: thresholds, TTLs, and results stored before a restart.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{LocalCheck, Registrant, Table, is_local_alias};
use crate::output::truncate;
use agent_config::service_definition::Kind;
use agent_env::bounded;
use agent_state::{Check, CheckStatus, Service};

/// Output of a check whose TTL has expired, followed by the previous output.
const EXPIRED: &str = "TTL expired";

/// The state of a check that outlives a restart. The default is critical.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LastResult {
    pub(crate) status: CheckStatus,
    pub(crate) output: String,
    /// The deadline of a TTL check, or of a result that is kept from before a restart.
    pub(crate) expires: Option<Instant>,
    /// See [`LocalCheck::inherits_result`].
    pub(crate) is_in_catalog: bool,
}

impl LastResult {
    pub(crate) fn of(check: &LocalCheck) -> Self {
        Self {
            status: check.row.status,
            output: check.row.output.clone(),
            expires: check.expires,
            is_in_catalog: check.inherits_result,
        }
    }

    /// Whether this stored result matches the check's current state. The output is compared only for checks with a deadline;
    /// other checks produce their output again in the next run.
    pub(crate) fn is_current(&self, check: &LocalCheck) -> bool {
        (self.status, self.expires) == (check.row.status, check.expires)
            && self.is_in_catalog == check.inherits_result
            && (self.expires.is_none() || self.output == check.row.output)
    }
}

impl Table {
    /// Records the result of a run. Returns whether anything changed.
    pub(crate) fn report(
        &mut self,
        id: &str,
        status: CheckStatus,
        output: &str,
        now: Instant,
        random: u64,
    ) -> bool {
        let Some(check) = self.checks.get_mut(id) else {
            return false;
        };
        let Some(status) = check.apply_thresholds(status) else {
            return false;
        };
        if check.awaits_result || status != check.row.status {
            match status {
                CheckStatus::Critical => {
                    tracing::warn!(target: "agent", "Check is now critical: check={id}")
                }
                CheckStatus::Warning => {
                    tracing::warn!(target: "agent", "Check is now warning: check={id}")
                }
                CheckStatus::Passing => {
                    tracing::info!(target: "agent", "Check is now passing: check={id}")
                }
            }
        }
        self.set(id, status, output, now, random)
    }

    /// Gives the checks that Consul ran last their results from the catalog, until their first run on this agent ends. This
    /// neither puts an instance into service nor invalidates a session. Returns whether anything changed.
    pub(crate) fn inherit_results<'a>(
        &mut self,
        listed: impl Fn(&LocalCheck) -> Option<&'a Check>,
        now: Instant,
    ) -> bool {
        let mut has_changed = false;
        for check in self
            .checks
            .values_mut()
            .filter(|check| check.inherits_result)
        {
            check.inherits_result = false;
            has_changed = true;
            let Some(theirs) = listed(check) else {
                continue;
            };
            // An alias check has no deadline, because an outage of the servers must not change its status.
            if !matches!(check.definition.kind, Kind::Alias { .. }) {
                check.expires = Some(now + check.result_lifetime());
            }
            let row = Arc::make_mut(&mut check.row);
            row.status = theirs.status;
            row.output = theirs.output.clone();
        }
        if has_changed {
            self.refresh_aliases(now);
        }
        has_changed
    }

    /// Expires each result that was restored after a restart, if the catalog contradicts it. That way, only a new run of the check
    /// can put an instance into service. Returns whether anything changed.
    pub(crate) fn drop_kept_results(
        &mut self,
        is_contradicted: impl Fn(&LocalCheck, Option<&Service>) -> bool,
        now: Instant,
    ) -> bool {
        let mut has_ended = false;
        for check in self.checks.values_mut() {
            let service = self.services.get(&check.row.service_id);
            if check.has_kept_result() && is_contradicted(check, service.map(|own| &*own.row)) {
                check.expires = Some(now);
                has_ended = true;
            }
        }
        has_ended && self.tick(now)
    }

    /// Keeps the failure of an early first run from counting towards thresholds and deregistration: the service may
    /// still be starting.
    pub(crate) fn excuse_failure(&mut self, id: &str) {
        if let Some(check) = self.checks.get_mut(id) {
            check.critical_since = None;
            check.successes = check.definition.success_before_passing;
        }
    }

    /// Sets a check's status and output, ignoring thresholds. Returns whether anything changed.
    fn set(
        &mut self,
        id: &str,
        status: CheckStatus,
        output: &str,
        now: Instant,
        random: u64,
    ) -> bool {
        let before = self.checks.get(id).map(|check| check.row.status);
        let has_changed = self.set_row(id, status, output, now, random);
        // Skip the alias checks if this check stays passing, because they do not show a passing check's output.
        if has_changed && before.max(Some(status)) > Some(CheckStatus::Passing) {
            self.refresh_aliases(now);
        }
        has_changed
    }

    /// As [`Table::set`], without updating aliases.
    fn set_row(
        &mut self,
        id: &str,
        status: CheckStatus,
        output: &str,
        now: Instant,
        random: u64,
    ) -> bool {
        let settings = &self.settings;
        let Some(check) = self.checks.get_mut(id) else {
            return false;
        };
        let max = check.definition.output_max.unwrap_or(settings.output_max);
        let output = if settings.discard_output {
            String::new()
        } else if check.definition.has_output() {
            // The probe has already limited this output.
            output.to_owned()
        } else {
            truncate(output, max)
        };

        check.inherits_result = false;
        let is_first = std::mem::take(&mut check.awaits_result);
        if is_first {
            check.expires = None;
        }
        let deregister_at = check.deregister_at();
        check.track_critical(status, now);
        if check.row.status == status && check.row.output == output {
            // Report a change if the deregistration deadline moved, so that the timer task sees it.
            return is_first || check.deregister_at() != deregister_at;
        }

        let same_status = check.row.status == status;
        // Write the output of a first failure without delay. A new check is already critical, so that failure changes only the
        // output.
        let explains_failure = status != CheckStatus::Passing && check.row.output.is_empty();
        let row = Arc::make_mut(&mut check.row);
        row.status = status;
        row.output = output;
        if same_status && !explains_failure && !settings.update_interval.is_zero() {
            // Outputs change often and matter to few clients, so they are written with a delay.
            let nanoseconds = settings.update_interval.as_nanos() as u64;
            let wait = nanoseconds / 2 + bounded(nanoseconds, random);
            check
                .output_due
                .get_or_insert(now + Duration::from_nanos(wait));
        } else {
            check.output_due = None;
        }
        true
    }

    /// Sets the reported status of a TTL check, and restarts its TTL. Returns whether anything changed.
    pub(crate) fn heartbeat(
        &mut self,
        id: &str,
        status: CheckStatus,
        output: &str,
        now: Instant,
        random: u64,
    ) -> Result<bool, NoHeartbeat> {
        let check = self.checks.get_mut(id).ok_or(NoHeartbeat::NoCheck)?;
        let Kind::Ttl(ttl) = check.definition.kind else {
            return Err(NoHeartbeat::NoTtl);
        };
        check.expires = Some(now + ttl);
        Ok(self.set(id, status, output, now, random))
    }

    /// Whether a check has a result to store, that is, a state that cannot be derived from the definitions.
    pub(crate) fn has_result(&self, check: &LocalCheck) -> bool {
        let is_initial = check.row.status.min(check.definition.status) == CheckStatus::Critical
            && check.row.output.is_empty();
        let was_reported = match check.definition.kind {
            Kind::Ttl(_) | Kind::Maintenance => check.critical_since.is_some(),
            _ => !check.awaits_result || check.inherits_result,
        };
        // A local alias stores only a denial, which must last until its token is resolved again.
        let is_derived = is_local_alias(&check.definition, &self.node.node)
            && self.denied_target(check).is_none();
        (was_reported || !is_initial) && !is_derived
    }

    /// Gives checks the results that they had before a restart.
    pub(crate) fn restore(&mut self, results: &BTreeMap<String, LastResult>, now: Instant) {
        for (id, result) in results {
            let Some(check) = self.checks.get_mut(id) else {
                continue;
            };
            let (status, output) = match (&check.definition.kind, result.expires) {
                (Kind::Ttl(ttl), Some(expires)) if expires > now => {
                    // The stored deadline can be more than one TTL away if the clock was set back, as on a machine that boots
                    // with an unset clock.
                    check.expires = Some(expires.min(now + *ttl));
                    check.track_critical(result.status, now);
                    (result.status, result.output.clone())
                }
                (Kind::Ttl(_), _) => (CheckStatus::Critical, expired(&result.output)),
                (Kind::Maintenance, _) => continue,
                _ if result.is_in_catalog => {
                    check.inherits_result = !is_local_alias(&check.definition, &self.node.node);
                    continue;
                }
                _ if is_local_alias(&check.definition, &self.node.node) => {
                    if check.source.stored().is_some() {
                        let was_denied = result.status == CheckStatus::Critical;
                        check.registrant = Registrant::Unknown { was_denied };
                    }
                    continue;
                }
                (Kind::Alias { .. }, _) => (result.status, result.output.clone()),
                // The service may have died together with the agent, so a healthier status than the initial one lasts only until
                // the first result is due. Further restarts do not extend that deadline.
                (_, expires) if result.status < check.row.status => {
                    let due = now + check.result_lifetime();
                    let due = expires.map_or(due, |expires| expires.min(due));
                    if due > now {
                        check.expires = Some(due);
                        let row = Arc::make_mut(&mut check.row);
                        row.status = result.status;
                        row.output = result.output.clone();
                    }
                    continue;
                }
                _ => (result.status, result.output.clone()),
            };
            check.awaits_result = false;
            let row = Arc::make_mut(&mut check.row);
            row.status = status;
            row.output = output;
        }
        self.refresh_aliases(now);
    }

    /// Applies all timeouts up to `now`. Returns whether anything changed.
    pub(crate) fn tick(&mut self, now: Instant) -> bool {
        let mut changed = false;
        let due = |time: Option<Instant>| time.is_some_and(|time| time <= now);
        let missed: Vec<String> = self
            .checks
            .iter()
            .filter(|(_, check)| due(check.expires))
            .map(|(id, _)| id.clone())
            .collect();
        for id in missed {
            let Some(check) = self.checks.get_mut(&id) else {
                continue;
            };
            check.expires = None;
            if !matches!(check.definition.kind, Kind::Ttl(_)) {
                if check.awaits_result {
                    let row = Arc::make_mut(&mut check.row);
                    row.status = row.status.max(check.definition.status);
                    row.output = String::new();
                    changed = true;
                }
                continue;
            }
            let output = expired(&check.row.output);
            tracing::warn!(target: "agent", "Check missed TTL, is now critical: check={id}");
            changed |= self.set_row(&id, CheckStatus::Critical, &output, now, 0);
        }
        if changed {
            self.refresh_aliases(now);
        }

        for check in self.checks.values_mut() {
            if due(check.output_due) {
                check.output_due = None;
                changed = true;
            }
        }
        changed
    }

    /// The next time at which a timeout may be due.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let checks = self.checks.values();
        checks
            .flat_map(|check| [check.expires, check.output_due, check.deregister_at()])
            .flatten()
            .min()
    }

    /// A service that has been critical for too long.
    pub(crate) fn service_to_deregister(&self, now: Instant) -> Option<String> {
        let mut checks = self.checks.values();
        let found = checks.find(|check| check.deregister_at().is_some_and(|at| at <= now))?;
        Some(found.row.service_id.clone())
    }
}

/// Why a reported status was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoHeartbeat {
    NoCheck,
    NoTtl,
}

impl LocalCheck {
    /// Whether writing the output to the catalog is currently deferred.
    pub(crate) fn defers_output(&self) -> bool {
        self.output_due.is_some()
    }

    /// Whether the check shows its status from before a restart, because its first run has not ended.
    pub(crate) fn has_kept_result(&self) -> bool {
        self.awaits_result && self.expires.is_some()
    }

    /// The longest time between two results while the agent runs.
    fn result_lifetime(&self) -> Duration {
        self.definition.interval + self.definition.timeout()
    }

    /// The new status after a result, if enough consecutive results agree; `None` for no change.
    fn apply_thresholds(&mut self, result: CheckStatus) -> Option<CheckStatus> {
        let definition = &self.definition;
        match result {
            // An alias check reports once per change, so there are no repeated results to count.
            _ if matches!(definition.kind, Kind::Alias { .. }) => Some(result),
            CheckStatus::Passing | CheckStatus::Warning => {
                self.successes = self.successes.saturating_add(1);
                self.failures = 0;
                (self.successes >= definition.success_before_passing).then_some(result)
            }
            CheckStatus::Critical => {
                self.failures = self.failures.saturating_add(1);
                self.successes = 0;
                if self.failures >= definition.failures_before_critical {
                    Some(CheckStatus::Critical)
                } else if self.failures >= definition.failures_before_warning {
                    // A failure must not improve a critical check to warning, which would return its instance to service.
                    Some(self.row.status.max(CheckStatus::Warning))
                } else {
                    None
                }
            }
        }
    }

    /// Updates `critical_since` from the status of a result.
    pub(super) fn track_critical(&mut self, status: CheckStatus, now: Instant) {
        self.critical_since = match status {
            CheckStatus::Critical => self.critical_since.or(Some(now)),
            CheckStatus::Passing | CheckStatus::Warning => None,
        };
    }

    /// When the check's service is deregistered if the check stays critical.
    fn deregister_at(&self) -> Option<Instant> {
        let after = self.definition.deregister_after?;
        if self.row.service_id.is_empty() {
            return None;
        }
        Some(self.critical_since? + after)
    }
}

/// Returns the output of a check whose TTL has expired. `last` is the previous output.
fn expired(last: &str) -> String {
    match last {
        "" => EXPIRED.to_owned(),
        _ if last.starts_with(EXPIRED) => last.to_owned(),
        _ => format!("{EXPIRED} (last output before timeout follows): {last}"),
    }
}
