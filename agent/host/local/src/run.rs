//! Runs the checks, each in its own task, and handles timeouts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::definitions::Source;
use super::join::outer_join;
use super::table::is_local_alias;
use super::{Local, LocalCheck, alias, probe};
use agent_config::service_definition::{CheckDefinition, Kind};
use agent_env::connection_limit::LimitWarning;
use agent_env::{DescriptorPermit, DescriptorUse, Env};
use agent_state::CheckStatus;

/// Interval at which a delayed check polls for free file descriptors.
const DESCRIPTOR_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// File descriptors needed by a check that runs a program: two pipes and the process.
const PROGRAM_DESCRIPTORS: u32 = 3;

/// How long the start of the agent waits for the first results of checks.
const START_PROBE_TIME_MAX: Duration = Duration::from_secs(1);

/// Maximum sleep if no deadline is pending.
const NEVER: Duration = Duration::from_secs(3600);

/// The task of a check, which ends when this is dropped.
pub(super) struct Runner {
    definition: Arc<CheckDefinition>,
    _task: AbortOnDropHandle<()>,
}

/// Passed to a check's task to make the check run immediately. The task drops it after that run.
type FirstRun = mpsc::Sender<()>;

impl Local {
    /// Starts and stops check tasks to match the table. The task of an unchanged check keeps running.
    pub(super) fn reconcile_runners(&self, first_run: impl Fn(&LocalCheck) -> Option<FirstRun>) {
        let mut runners = self.inner.runners.lock();
        if self.inner.stop.is_cancelled() {
            return;
        }

        let table = self.table();
        let mut changes = Vec::new();
        for (id, own, runner) in outer_join(&table.checks, &runners) {
            match (own.filter(|own| self.needs_task(own)), runner) {
                (None, None) => {}
                (Some(own), Some(runner)) if Arc::ptr_eq(&own.definition, &runner.definition) => {}
                (own, _) => changes.push((
                    id.clone(),
                    own.map(|own| (own.definition.clone(), first_run(own))),
                )),
            }
        }
        drop(table);

        for (id, new) in changes {
            runners.remove(&id);
            if let Some((definition, first_run)) = new {
                let task = check(self.clone(), definition.clone(), first_run);
                let _task = AbortOnDropHandle::new(self.inner.env.threads.spawn_timer(task));
                runners.insert(id, Runner { definition, _task });
            }
        }
    }

    /// Whether a check may run. False for a script check that was registered before scripts from the API were disabled.
    pub(super) fn may_run(&self, own: &LocalCheck) -> bool {
        !own.definition.runs_program()
            || own.source == Source::File
            || self.inner.settings.scripts_from_api
    }

    /// Whether a check needs its own task. The other checks get their status through the API, or derive it from other checks of
    /// this agent.
    fn needs_task(&self, own: &LocalCheck) -> bool {
        match &own.definition.kind {
            Kind::Ttl(_) | Kind::Maintenance => false,
            Kind::Alias { .. } => !is_local_alias(&own.definition, &self.inner.settings.node.node),
            _ => self.may_run(own),
        }
    }

    /// Records the result of a run, unless the check was replaced meanwhile.
    pub(super) fn report(&self, check: &Arc<CheckDefinition>, status: CheckStatus, output: &str) {
        let now = Instant::now();
        let random = self.inner.env.random.next_u64();
        let mut table = self.table();
        let own = table.checks.get(&check.id);
        let is_current = own.is_some_and(|own| Arc::ptr_eq(&own.definition, check));
        if is_current && table.report(&check.id, status, output, now, random) {
            drop(table);
            self.changed();
        }
    }
}

/// Starts the checks when the agent starts. Checks that were healthy, and network checks that are critical, run before the first
/// sync. Otherwise each restart would take instances out of service for up to one check interval.
pub(super) async fn start_checks(local: &Local, were_healthy: &BTreeSet<String>) {
    let (first_run, mut running) = mpsc::channel(1);
    local.reconcile_runners(move |own| {
        if own.inherits_result {
            // A check taken over from Consul runs immediately, but the agent's startup does not wait for it.
            return Some(mpsc::channel(1).0);
        }
        let is_early = were_healthy.contains(&own.definition.id)
            || (own.row.status == CheckStatus::Critical && !own.definition.runs_program());
        is_early.then(|| first_run.clone())
    });
    // A check that is still running after the timeout keeps its status from before the restart.
    let _ = tokio::time::timeout(START_PROBE_TIME_MAX, running.recv()).await;
}

/// Waits briefly, before the first sync, for the first results of checks taken over from Consul, because ACLs may hide their
/// results in the catalog.
pub(super) async fn wait_for_inherited_checks(local: &Local) {
    let mut version = local.watch();
    let is_pending = || local.table().checks.values().any(|own| own.inherits_result);
    let finished = async { while is_pending() && version.changed().await.is_ok() {} };
    let _ = tokio::time::timeout(START_PROBE_TIME_MAX, finished).await;
}

/// Runs a check periodically until its task is dropped.
async fn check(local: Local, definition: Arc<CheckDefinition>, first_run: Option<FirstRun>) {
    if let Kind::Alias { node, service } = &definition.kind {
        // The servers cannot be reached before the agent has started.
        drop(first_run);
        return alias::follow(&local, &definition, node, service).await;
    }
    let has_new_target = local
        .check(&definition.id)
        .is_some_and(|own| own.has_new_target);
    if first_run.is_some() || has_new_target {
        run_once(&local, &definition).await;
        local.table().excuse_failure(&definition.id);
        drop(first_run);
    }
    // Random delay, so that checks that are defined together do not run together.
    tokio::time::sleep(local.inner.env.random.time_below(definition.interval)).await;
    loop {
        run_once(&local, &definition).await;
        tokio::time::sleep(definition.interval).await;
    }
}

async fn run_once(local: &Local, definition: &Arc<CheckDefinition>) {
    let env = &local.inner.env;
    let settings = &local.inner.settings;
    let _permit = wait_for_descriptors(env, &definition.kind).await;
    let tls = settings.tls.as_ref().and_then(|tls| tls.for_checks());
    let rerouted = local.table().rerouted(&definition.id);
    let current = rerouted.as_ref().unwrap_or(definition);
    let (status, output) = probe::run(env, current, tls.as_ref(), settings.output_max).await;
    local.report(definition, status, &output);
}

/// Waits until the agent has enough file descriptors for a check. A shortage on the agent must not be reported as a failure of
/// the service.
async fn wait_for_descriptors(env: &Env, kind: &Kind) -> DescriptorPermit {
    static WARNING: LimitWarning = LimitWarning::new();
    let count = match kind {
        Kind::Script { .. } | Kind::OsService { .. } => PROGRAM_DESCRIPTORS,
        _ => 1,
    };
    let descriptors = env.net.descriptors();
    loop {
        if let Some(permit) = descriptors.take_several(DescriptorUse::Check, count) {
            return permit;
        }
        WARNING.log("delaying health checks", &descriptors);
        tokio::time::sleep(DESCRIPTOR_POLL_INTERVAL).await;
    }
}

/// Expires TTLs, schedules delayed outputs, and deregisters services that are critical for too long, until the agent
/// stops.
pub(super) async fn run_timers(local: Local) {
    let stop = local.inner.stop.clone();
    let mut version = local.watch();
    while !stop.is_cancelled() {
        version.mark_unchanged();
        let now = Instant::now();
        let changed = local.table().tick(now);
        if changed {
            local.changed();
        }
        let service_to_deregister = local.table().service_to_deregister(now);
        if let Some(id) = service_to_deregister {
            tracing::info!(target: "agent", "deregistering service, it has been critical for too long: service={id}");
            local.update(|table, now| table.drop_service(&id, now));
            tokio::task::yield_now().await;
            continue;
        }
        let next = local.table().next_deadline();
        tokio::select! {
            () = stop.cancelled() => {}
            () = tokio::time::sleep_until(next.unwrap_or(now + NEVER)) => {}
            _ = version.changed() => {}
        }
    }
}
