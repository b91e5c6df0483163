//! The status of a sync, from the progress of its directions.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use super::{Blocker, Failure};
use operator_api::crd::{CatalogSyncSummary, ConsulCatalogSyncStatus, condition};
use operator_api::readiness::Readiness;

/// How long the sync may lag before its conditions change. This is long enough for a restart of the operator or of a Consul
/// server.
const LAG_SECONDS_TOLERATED: f64 = 10.0;
/// Maximum number of failures that the status lists.
const FAILURES_LISTED: usize = 10;

/// The progress of one sync direction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// Why this direction cannot work.
    pub blocker: Option<Blocker>,
    /// When this direction fell behind.
    pub behind_since: Option<Timestamp>,
    /// Number of synced instances or Services. `None` until the direction has caught up for the first time.
    pub count: Option<usize>,
    /// The services that are not fully synced.
    pub failures: BTreeSet<Failure>,
}

impl Progress {
    /// Seconds since this direction fell behind.
    pub fn lag_seconds(&self, now: Timestamp) -> f64 {
        let lag = self
            .behind_since
            .map(|since| now.duration_since(since).as_secs_f64());
        lag.unwrap_or(0.0).max(0.0)
    }
}

/// Builds the status. The progress of a disabled direction is `None`.
pub fn status(
    before: &ConsulCatalogSyncStatus,
    generation: Option<i64>,
    [to_consul, to_kubernetes]: [Option<&Progress>; 2],
    now: Timestamp,
) -> ConsulCatalogSyncStatus {
    let all = || to_consul.into_iter().chain(to_kubernetes);
    let blockers = || all().filter_map(|progress| progress.blocker.as_ref());
    let worst = blockers().min_by_key(|blocker| Reverse(blocker.readiness));
    let is_stalled = worst.is_some_and(|blocker| blocker.readiness == Readiness::Stalled);
    let lagging = all().filter(|it| it.lag_seconds(now) > LAG_SECONDS_TOLERATED);
    let behind_since = lagging.filter_map(|progress| progress.behind_since).min();
    let is_starting = all().any(|progress| progress.count.is_none());
    let is_unsettled = is_starting || worst.is_some();
    let is_described = before.observed_generation == generation && !before.conditions.is_empty();
    if is_described && is_unsettled && !is_stalled && behind_since.is_none() {
        return before.clone();
    }

    let catching_up = (is_starting || behind_since.is_some()).then(|| {
        Blocker::waiting(
            "Syncing",
            "the sync is reading its sources and writing the differences",
        )
    });
    let blocker = worst.or(catching_up.as_ref());
    let failures = || all().flat_map(|progress| &progress.failures);
    let failed: BTreeSet<_> = failures().map(|failure| &failure.subject).collect();
    let (reason, message) = match (blocker, failures().next()) {
        (Some(blocker), _) => (blocker.reason, blocker.message.clone()),
        (None, Some(first)) => (
            "ServicesFailed",
            format!("all other services are synced; {first}"),
        ),
        (None, None) => (
            "Synced",
            "Kubernetes and the catalog are in sync".to_owned(),
        ),
    };

    let readiness = blocker.map_or(Readiness::Ready, |blocker| blocker.readiness);
    let old = &before.conditions;
    let time = whole_seconds(now);
    let mut conditions = readiness.conditions(reason, &message, old, generation, time);
    let synced = [(condition::SYNCED, blocker.is_none() && failed.is_empty())];
    let synced = condition::with_reason(synced, reason, &message, old, generation, time);
    conditions.splice(1..1, synced);

    let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    let count = |progress: Option<&Progress>, before: i64| {
        progress.map_or(0, |progress| progress.count.map_or(before, number))
    };
    ConsulCatalogSyncStatus {
        observed_generation: generation,
        conditions,
        instances: count(to_consul, before.instances),
        services: count(to_kubernetes, before.services),
        failed: number(failed.len()),
        failures: failures()
            .take(FAILURES_LISTED)
            .map(Failure::to_string)
            .collect(),
        behind_since: behind_since.map(|since| Time(whole_seconds(since))),
        ..before.clone()
    }
}

/// The summary of a sync's status that its `ConsulCluster` shows.
pub fn summary(status: &ConsulCatalogSyncStatus) -> Option<CatalogSyncSummary> {
    let mut conditions = status.conditions.iter();
    let synced = conditions.find(|found| found.type_ == condition::SYNCED)?;
    Some(CatalogSyncSummary {
        reason: synced.reason.clone(),
        message: synced.message.clone(),
    })
}

/// Truncates a time to seconds, as the API server does, so that a stored status equals the written one.
fn whole_seconds(time: Timestamp) -> Timestamp {
    Timestamp::from_second(time.as_second()).unwrap_or(time)
}
