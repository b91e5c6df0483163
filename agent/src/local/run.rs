//! Runs the checks, each in its own task, and handles timeouts.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::table::{is_local_alias, missing, worst};
use super::{Local, Servers, probe};
use crate::connection_limit::LimitWarning;
use crate::rpc::{ReadOptions, Reply};
use crate::service_definition::{CheckDefinition, Kind};
use agent_env::{DescriptorPermit, DescriptorUse, Env};
use agent_state::{Answer, CheckStatus, Query};

/// Maximum duration of a blocking query for an alias of another node.
const ALIAS_WAIT: Duration = Duration::from_secs(60);

/// Pause after a failed query for an alias.
const ALIAS_RETRY: Duration = Duration::from_secs(5);

/// Pause after an error at a deregistration, which prevents a busy loop. All timers wait for it.
const DEREGISTER_PAUSE: Duration = Duration::from_secs(1);

/// Interval at which a check looks for free descriptors.
const DESCRIPTOR_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Descriptors of a check that runs a program: two pipes and the process.
const PROGRAM_DESCRIPTORS: u32 = 3;

/// How long the start of the agent waits for the checks of the mesh's services.
const START_PROBE_TIME_MAX: Duration = Duration::from_secs(1);

/// Maximum sleep if no deadline is pending.
const NEVER: Duration = Duration::from_secs(3600);

/// Whether a check needs its own task. The status of others is reported, or derived from checks of this agent.
pub(super) fn needs_task(definition: &CheckDefinition, own: &str) -> bool {
    match &definition.kind {
        Kind::Ttl(_) | Kind::Maintenance => false,
        Kind::Alias { .. } => !is_local_alias(definition, own),
        _ => true,
    }
}

/// Runs a check periodically until its task is dropped.
pub(super) async fn check(local: Local, definition: Arc<CheckDefinition>) {
    if let Kind::Alias { node, service } = &definition.kind {
        return alias(&local, &definition.id, node, service).await;
    }
    // Random delay, so that checks that are defined together do not run together.
    let random = local.inner.env.random.clone();
    let interval = u64::try_from(definition.interval.as_micros()).unwrap_or(u64::MAX);
    tokio::time::sleep(Duration::from_micros(random.below(interval))).await;
    loop {
        let (status, output) = probe_once(&local, &definition).await;
        local.report(&definition.id, status, &output);
        tokio::time::sleep(definition.interval).await;
    }
}

/// Runs the critical network checks of proxies and of services with a sidecar once, before the first sync. Otherwise
/// each restart of the agent would take them out of the mesh for up to an interval.
pub(super) async fn probe_mesh_services(local: &Local) {
    let is_in_mesh = |id: &str| {
        let is_proxy = local
            .service(id)
            .is_some_and(|own| agent_xds::identity(&own.row).is_some());
        is_proxy || local.table().with_sidecar(id).len() > 1
    };
    let checks = local.checks().into_values().filter(|check| {
        let kind = &check.definition.kind;
        matches!(
            kind,
            Kind::Http(_) | Kind::Tcp { .. } | Kind::Grpc { .. } | Kind::H2ping { .. }
        ) && check.row.status == CheckStatus::Critical
            && is_in_mesh(&check.definition.service_id)
    });
    let probes = checks.map(|check| async move {
        let (status, output) = probe_once(local, &check.definition).await;
        if status != CheckStatus::Critical {
            local.report(&check.definition.id, status, &output);
        }
    });
    let all = futures::future::join_all(probes.collect::<Vec<_>>());
    // A slow check stays critical until its first regular run.
    drop(tokio::time::timeout(START_PROBE_TIME_MAX, all).await);
}

async fn probe_once(local: &Local, definition: &Arc<CheckDefinition>) -> (CheckStatus, String) {
    let (env, settings) = (&local.inner.env, &local.inner.settings);
    let _permit = wait_for_descriptors(env, &definition.kind).await;
    let tls = settings.tls.as_ref().and_then(|tls| tls.for_checks());
    let rerouted = local.table().rerouted(&definition.id);
    let current = rerouted.as_ref().unwrap_or(definition);
    probe::run(env, current, tls.as_ref(), settings.output_max).await
}

/// Delays a check while the agent has no descriptors for it, which says nothing about the service.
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

/// Follows the checks of another node, or of a service on it.
async fn alias(local: &Local, id: &str, node: &str, service: &str) {
    let Some(servers) = local.wait_for_servers().await else {
        return;
    };
    let mut index = 0;
    loop {
        let query = Query::NodeChecks {
            node: node.to_owned(),
        };
        let options = ReadOptions {
            min_index: index,
            wait: ALIAS_WAIT,
            ..ReadOptions::default()
        };
        match servers.read(query, options).await {
            Ok(reply) => {
                index = reply.index;
                let Answer::Checks(checks) = &reply.answer else {
                    return;
                };
                let relevant = checks
                    .iter()
                    .filter(|c| c.service_id == service || c.service_id.is_empty());
                let (status, output) = worst(relevant.map(|check| &**check));
                let has_checks = checks.iter().any(|c| c.service_id == service);
                let exists = has_checks || exists(&*servers, node, service).await;
                let (status, output) = match exists {
                    true => (status, output),
                    false => missing(service, node),
                };
                local.report(id, status, &output);
            }
            Err(error) => {
                let output = format!("Failed to read the aliased checks: {error}");
                local.report(id, CheckStatus::Critical, &output);
                tokio::time::sleep(ALIAS_RETRY).await;
            }
        }
    }
}

/// Whether a service is in the catalog. If that cannot be seen, it counts as there.
async fn exists(servers: &dyn Servers, node: &str, service: &str) -> bool {
    if service.is_empty() {
        return true;
    }
    let node = node.to_owned();
    let query = Query::NodeServices { node };
    match servers.read(query, ReadOptions::default()).await {
        Ok(Reply {
            answer: Answer::NodeServices(found),
            filtered: false,
            ..
        }) => found.is_some_and(|found| found.services.iter().any(|row| row.id == service)),
        _ => true,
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
            if let Err(error) = local.remove_service(&id).await {
                // It is gone from the catalog, but its file may bring it back at the next start.
                tracing::warn!(target: "agent", "failed to delete the files of a critical service: service={id} error={error}");
                tokio::select! {
                    () = stop.cancelled() => {}
                    () = tokio::time::sleep(DEREGISTER_PAUSE) => {}
                }
            }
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
