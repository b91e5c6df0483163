//! Shows the progress of a sync in its status, in Events and in metrics.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use parking_lot::Mutex;
use prometheus::{Gauge, IntCounter};
use tokio::time::Instant;

use super::consul::Consul;
use super::task::Task;
use super::{Metrics, cluster};
use operator_api::crd::{ConsulCatalogSyncStatus, condition};
use operator_api::typed;
use operator_catalog_sync::status::{Progress, status, summary};
use operator_catalog_sync::{Blocker, Failure, Key, Subject};
use operator_kube::events;
use operator_runtime::publish;

/// Interval for comparing the progress with the status.
const TICK: Duration = Duration::from_millis(500);
/// Minimum interval between status writes if only the numbers have changed.
const NUMBERS_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of Events about failed services in one tick.
const EVENTS_PER_TICK: usize = 10;
/// Interval for republishing the Events of lasting failures. Kubernetes keeps an Event for an hour.
const EVENT_INTERVAL: Duration = Duration::from_secs(50 * 60);

/// Collects the progress of one direction.
pub(super) struct Meter {
    progress: Mutex<Progress>,
    /// Current blockers, by the part of the sync that reported them.
    blockers: Mutex<BTreeMap<String, Blocker>>,
    lag: Gauge,
    objects: Gauge,
    failed: Gauge,
    pub(super) writes: IntCounter,
    pub(super) errors: IntCounter,
    pub(super) metrics: Arc<Metrics>,
}

impl Meter {
    pub(super) fn new(all: &Arc<Metrics>, sync: &Key, direction: &str) -> Self {
        let metrics = &all.catalog_sync;
        let labels = [sync.namespace.as_str(), &sync.name, direction];
        let meter = Self {
            progress: Mutex::default(),
            blockers: Mutex::default(),
            lag: metrics.lag.with_label_values(&labels),
            objects: metrics.objects.with_label_values(&labels),
            failed: metrics.failed.with_label_values(&labels),
            writes: metrics.writes.with_label_values(&labels),
            errors: metrics.errors.with_label_values(&labels),
            metrics: Arc::clone(all),
        };
        meter.fall_behind();
        meter
    }

    /// Records why a part of the sync is blocked, or clears its blocker with `None`.
    pub(super) fn set_blocker(&self, part: &str, blocker: Option<Blocker>) {
        let Some(blocker) = blocker else {
            self.clear_blocker(part);
            return;
        };
        self.errors.inc();
        self.fall_behind();
        self.blockers.lock().insert(part.to_owned(), blocker);
    }

    /// Clears the blocker of a part. Returns whether it had one.
    pub(super) fn clear_blocker(&self, part: &str) -> bool {
        self.blockers.lock().remove(part).is_some()
    }

    /// A client that retries rate-limited requests and reports them to this meter.
    pub(super) fn retrying(self: &Arc<Self>, consul: &Consul) -> Consul {
        let meter = Arc::clone(self);
        consul.retrying(move |blocker| {
            meter.set_blocker("Consul", Some(blocker.clone()));
            true
        })
    }

    /// Records that there is pending work.
    pub(super) fn fall_behind(&self) {
        self.progress
            .lock()
            .behind_since
            .get_or_insert_with(Timestamp::now);
    }

    /// Records that the direction is up to date.
    pub(super) fn catch_up(&self, count: usize, failures: BTreeSet<Failure>) {
        let subjects: BTreeSet<&Subject> =
            failures.iter().map(|failure| &failure.subject).collect();
        self.failed.set(subjects.len() as f64);
        self.objects.set(count as f64);
        *self.progress.lock() = Progress {
            count: Some(count),
            failures,
            ..Progress::default()
        };
    }

    fn read(&self, now: Timestamp) -> Progress {
        let mut progress = self.progress.lock().clone();
        let blockers = self.blockers.lock();
        progress.blocker = blockers
            .values()
            .min_by_key(|blocker| Reverse(blocker.readiness))
            .cloned();
        self.lag.set(progress.lag_seconds(now));
        progress
    }
}

/// Reports the sync's progress until the task is aborted.
pub(super) async fn run(task: &Task) {
    let mut published: BTreeSet<Failure> = BTreeSet::new();
    let mut written = Instant::now();
    let mut repeated = Instant::now();
    let mut is_mirrored = true;
    loop {
        tokio::time::sleep(TICK).await;
        let now = Timestamp::now();
        let progress = [&task.to_consul, &task.to_kubernetes]
            .map(|meter| meter.as_ref().map(|it| it.read(now)));
        let progress = progress.each_ref().map(Option::as_ref);
        let next =
            |before: &ConsulCatalogSyncStatus| status(before, task.generation, progress, now);

        let before = task.stored.lock().clone();
        let after = next(&before);
        let reason = |status: &ConsulCatalogSyncStatus| summary(status).map(|it| it.reason);
        let is_stalled = |status: &ConsulCatalogSyncStatus| {
            condition::is_true(&status.conditions, condition::STALLED)
        };
        let is_news =
            reason(&before) != reason(&after) || is_stalled(&before) != is_stalled(&after);
        let is_urgent = is_news || before.observed_generation != after.observed_generation;
        if after != before && (is_urgent || written.elapsed() >= NUMBERS_INTERVAL) {
            written = Instant::now();
            match task.update_status(next).await {
                Ok(()) if is_news => announce(task, &after).await,
                Ok(()) => {}
                Err(blocker) => {
                    tracing::debug!(sync = %task.key, error = blocker.message, "cannot write the status")
                }
            }
            is_mirrored &= !is_urgent && summary(&before) == summary(&after);
        }

        if !is_mirrored && task.spec.cluster.as_ref() == Some(&task.key.name) {
            is_mirrored = cluster::reconcile(&task.worker, &task.key).await.is_ok();
        }

        if repeated.elapsed() >= EVENT_INTERVAL {
            published = BTreeSet::new();
            repeated = Instant::now();
        }
        let failures = progress.into_iter().flatten().flat_map(|it| &it.failures);
        let failures: BTreeSet<&Failure> = failures.collect();
        published.retain(|failure| failures.contains(failure));
        let new = failures
            .into_iter()
            .filter(|failure| !published.contains(failure));
        let new: Vec<Failure> = new.take(EVENTS_PER_TICK).cloned().collect();
        for failure in new {
            publish_failure(task, &failure).await;
            published.insert(failure);
        }
    }
}

/// Logs and publishes a new reason of the conditions.
async fn announce(task: &Task, status: &ConsulCatalogSyncStatus) {
    let Some(summary) = summary(status) else {
        return;
    };
    tracing::info!(sync = %task.key, reason = summary.reason, "{}", summary.message);
    let is = |name: &str| condition::is_true(&status.conditions, name);
    let event = match (is(condition::READY), is(condition::STALLED)) {
        (true, _) => events::normal("CatalogSyncReady", summary.message),
        (false, true) => events::warning("CatalogSyncStalled", summary.message),
        (false, false) => events::normal("CatalogSyncWaiting", summary.message),
    };
    publish(&task.worker.recorder, &task.reference, &event).await;
}

async fn publish_failure(task: &Task, failure: &Failure) {
    let (about, note) = match &failure.subject {
        Subject::Service(key, uid) => {
            let namespace = key.namespace.as_str();
            let name = key.name.as_str();
            let uid = uid.as_str();
            let service = typed! { ObjectReference { api_version: "v1", kind: "Service", namespace, name, uid } };
            (service, failure.message.clone())
        }
        Subject::Catalog(_) => (task.reference.clone(), failure.to_string()),
    };
    let event = events::warning("CatalogSyncFailed", note);
    publish(&task.worker.recorder, &about, &event).await;
}
