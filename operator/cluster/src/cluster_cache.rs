//! What the controller remembers of a cluster between reconciliations: published Events, failures,
//! and objects that need not be read again. No decision about servers depends on it, and a new
//! operator starts without it.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use operator_api::crd::{Alarm, ConsulCluster, ConsulClusterStatus, Remedy};
use operator_kube::converge::SupportState;
use operator_kube::events::ClusterEvent;
use operator_kube::relabel::RelabelState;
use operator_kube::steady_check::SteadyCheck;
use operator_plan::plan::{Progress, Report, Step};
use operator_plan::problem::Problem;
use operator_runtime::Key;

/// Maximum time between reads of the supporting objects. They are read again even if no change was reported, in case a watch
/// missed one.
const SUPPORT_AGE_MAX: Duration = Duration::from_secs(1800);
/// Used instead of [`SUPPORT_AGE_MAX`] while an object cannot be applied. It is short enough that an idle cluster retries the
/// object on every reconcile. A changing cluster is reconciled much more often, and retries only at this interval.
const PROBLEM_AGE_MAX: Duration = Duration::from_secs(10);
/// Age at which a steady cluster is fully reconciled, in case a watch missed a change.
const STEADY_AGE_MAX: Duration = Duration::from_secs(600);
/// Maximum number of remembered Events per cluster. A bootstrap of seven servers has about thirty.
const EVENTS_MAX: usize = 200;

/// When an Event with the same reason and note is published again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Repeat {
    /// After the cluster has been steady.
    AfterSteady,
    /// Never again by this operator process.
    Never,
}

#[derive(Default)]
struct CacheEntry {
    published: BTreeSet<(Repeat, &'static str, String)>,
    last_step: Option<Step>,
    progress: Option<Progress>,
    /// `status.operator` at the last reconcile; `None` before the first one.
    writer: Option<Option<String>>,
    /// The fields of the last written status that the API server dropped, because its CRD is older.
    pruned: Option<(Vec<Alarm>, Vec<Remedy>)>,
    /// The `status.reason` that the API server dropped because its CRD is older. Tracked separately from `pruned`, because the
    /// CRD got this field later than the alarms and remedies.
    pruned_reason: Option<String>,
    /// Time of the last reconciliation.
    reconciled_at: Option<Instant>,
    repeated: u32,
    failures: u32,
    support: Option<AppliedSupport>,
    /// Counts the changes of supporting objects, to detect a change that happens while the operator applies them.
    support_changes: u64,
    applied_changes: u64,
    /// Number of changes that the watches reported.
    object_changes: u64,
    check: Option<Steady>,
    relabeled: Option<RelabelState>,
}

/// The result of the last apply of the supporting objects.
struct AppliedSupport {
    state: SupportState,
    at: Instant,
    /// Problems with objects that could not be applied.
    problems: Vec<Problem>,
}

/// The quick check of a steady cluster, and the versions for which it is valid.
struct Steady {
    check: SteadyCheck,
    versions: Versions,
    since: Instant,
    /// Whether the operator has refreshed `status.observedTime`, and the watch has not reported that write yet.
    awaits_renewal: bool,
}

/// Versions taken before a reconcile. As long as they are unchanged, the cluster's Kubernetes objects are unchanged too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Versions {
    /// Resource version.
    pub(super) version: Option<String>,
    object_changes: u64,
}

#[derive(Default)]
pub(super) struct ClusterCache(Mutex<HashMap<Key, CacheEntry>>);

impl ClusterCache {
    /// Number of known clusters.
    pub(super) fn len(&self) -> usize {
        self.0.lock().len()
    }

    /// Removes the clusters that are not in `found`.
    pub(super) fn retain(&self, found: &BTreeSet<Key>) {
        self.0.lock().retain(|key, _| found.contains(key));
    }

    pub(super) fn forget(&self, key: &Key) {
        self.0.lock().remove(key);
    }

    /// Records a change of a supporting object, possibly by the operator itself.
    pub(super) fn support_object_changed(&self, key: &Key) {
        if let Some(entry) = self.0.lock().get_mut(key) {
            entry.support_changes += 1;
        }
    }

    /// Records a change of any object of the cluster.
    pub(super) fn object_changed(&self, key: &Key) {
        if let Some(entry) = self.0.lock().get_mut(key) {
            entry.object_changes += 1;
        }
    }

    /// The current versions, taken before a reconciliation.
    pub(super) fn versions(&self, key: &Key, version: Option<String>) -> Versions {
        let mut all = self.0.lock();
        let object_changes = all.entry(key.clone()).or_default().object_changes;
        Versions {
            version,
            object_changes,
        }
    }

    /// Records whether the cluster was steady in a reconciliation that started at these versions.
    pub(super) fn record_steady(&self, key: &Key, versions: Versions, check: Option<SteadyCheck>) {
        if let Some(entry) = self.0.lock().get_mut(key) {
            entry.check = check.map(|check| Steady {
                check,
                versions,
                since: Instant::now(),
                awaits_renewal: false,
            });
        }
    }

    /// Keeps the quick check valid for the resource version that results from renewing `status.observedTime`.
    pub(super) fn record_renewal(&self, key: &Key, version: Option<String>) {
        if let Some(steady) = self
            .0
            .lock()
            .get_mut(key)
            .and_then(|entry| entry.check.as_mut())
        {
            steady.versions.version = version;
            steady.awaits_renewal = true;
        }
    }

    /// Whether this reconcile was triggered only by the renewal of `status.observedTime`. Returns true at most once per renewal.
    pub(super) fn take_renewal(&self, key: &Key) -> bool {
        let mut all = self.0.lock();
        let steady = all.get_mut(key).and_then(|entry| entry.check.as_mut());
        steady.is_some_and(|steady| std::mem::take(&mut steady.awaits_renewal))
    }

    /// The quick check of a steady cluster, if nothing changed since.
    pub(super) fn steady_check(&self, key: &Key, now: &Versions) -> Option<SteadyCheck> {
        let all = self.0.lock();
        let found = all.get(key)?.check.as_ref()?;
        let holds = found.versions == *now && found.since.elapsed() < STEADY_AGE_MAX;
        holds.then(|| found.check.clone())
    }

    /// The cached problems with the supporting objects, or `None` if the objects have to be read again.
    pub(super) fn support_problems(
        &self,
        key: &Key,
        wanted: &SupportState,
    ) -> Option<Vec<Problem>> {
        let mut all = self.0.lock();
        let entry = all.entry(key.clone()).or_default();
        let unchanged = entry.support_changes == entry.applied_changes;
        let trusted = entry.support.as_ref().filter(|applied| {
            let age_max = if applied.problems.is_empty() {
                SUPPORT_AGE_MAX
            } else {
                PROBLEM_AGE_MAX
            };
            unchanged && applied.state == *wanted && applied.at.elapsed() < age_max
        });
        let problems = trusted.map(|applied| applied.problems.clone());
        if problems.is_none() {
            entry.applied_changes = entry.support_changes;
        }
        problems
    }

    pub(super) fn support_objects_applied(
        &self,
        key: &Key,
        state: SupportState,
        problems: Vec<Problem>,
    ) {
        if let Some(entry) = self.0.lock().get_mut(key) {
            entry.support = Some(AppliedSupport {
                state,
                at: Instant::now(),
                problems,
            });
        }
    }

    /// The cluster's state at the time when `spec.commonMetadata` was last applied to all objects.
    pub(super) fn relabeled(&self, key: &Key) -> Option<RelabelState> {
        self.0.lock().get(key)?.relabeled.clone()
    }

    pub(super) fn record_relabeled(&self, key: &Key, state: Option<RelabelState>) {
        self.0.lock().entry(key.clone()).or_default().relabeled = state;
    }

    /// Calls `record` with the progress towards the current generation of the spec.
    pub(super) fn with_progress(
        &self,
        key: &Key,
        cluster: &ConsulCluster,
        record: impl FnOnce(&mut Progress) -> Report,
    ) -> Report {
        let mut all = self.0.lock();
        let progress = &mut all.entry(key.clone()).or_default().progress;
        progress.take_if(|progress| !progress.is_current(cluster));
        record(progress.get_or_insert_with(|| Progress::new(cluster)))
    }

    /// Whether `status.operator` has changed since the last reconcile.
    pub(super) fn is_new_writer(&self, key: &Key, writer: Option<&str>) -> bool {
        let mut all = self.0.lock();
        let known = &mut all.entry(key.clone()).or_default().writer;
        let before = known.replace(writer.map(str::to_owned));
        before.is_some_and(|before| before.as_deref() != writer)
    }

    /// Records which fields of a written status the API server did not store.
    pub(super) fn status_written(
        &self,
        key: &Key,
        sent: ConsulClusterStatus,
        stored: Option<&ConsulClusterStatus>,
    ) {
        let is_pruned = has_lists(&sent) && !stored.is_some_and(has_lists);
        let pruned = is_pruned.then_some((sent.alarms, sent.remedies));
        let has_reason = stored.is_some_and(|stored| stored.reason.is_some());

        let mut all = self.0.lock();
        let entry = all.entry(key.clone()).or_default();
        entry.pruned = pruned;
        entry.pruned_reason = if has_reason { None } else { sent.reason };
    }

    /// Adds the fields that an older CRD has pruned back to a stored status. Otherwise every reconcile would write the status
    /// again.
    pub(super) fn with_pruned(
        &self,
        key: &Key,
        mut stored: ConsulClusterStatus,
    ) -> ConsulClusterStatus {
        let all = self.0.lock();
        let Some(entry) = all.get(key) else {
            return stored;
        };
        if let Some(lists) = &entry.pruned
            && !has_lists(&stored)
        {
            (stored.alarms, stored.remedies) = lists.clone();
        }
        stored.reason = stored.reason.or_else(|| entry.pruned_reason.clone());
        stored
    }

    /// Records the step. Returns how many times in a row it was planned before.
    pub(super) fn planned(&self, key: &Key, step: &Step) -> u32 {
        let mut all = self.0.lock();
        let entry = all.entry(key.clone()).or_default();
        let repeated = match (&entry.last_step, step) {
            // Any two waits count as the same step, because the numbers in them may change.
            (Some(Step::Wait(_)), Step::Wait(_)) => true,
            (Some(last_step), step) => last_step == step,
            (None, _) => false,
        };
        entry.repeated = if repeated {
            entry.repeated.saturating_add(1)
        } else {
            0
        };
        if *step == Step::Steady {
            entry
                .published
                .retain(|(repeat, ..)| *repeat == Repeat::Never);
        }
        entry.last_step = Some(step.clone());
        entry.reconciled_at = Some(Instant::now());
        entry.repeated
    }

    /// Time since the last reconciliation, unless the cluster was steady, hibernated or stalled.
    pub(super) fn since_last_step(&self, key: &Key) -> Option<Duration> {
        let all = self.0.lock();
        let entry = all.get(key)?;
        match entry.last_step.as_ref()? {
            Step::Steady | Step::Hibernated { .. } | Step::Stalled(_) => None,
            _ => entry.reconciled_at.map(|at| at.elapsed()),
        }
    }

    pub(super) fn succeeded(&self, key: &Key) {
        if let Some(entry) = self.0.lock().get_mut(key) {
            entry.failures = 0;
        }
    }

    /// Records a failure. Returns the number of consecutive failures before it.
    pub(super) fn failed(&self, key: &Key) -> u32 {
        let mut all = self.0.lock();
        let entry = all.entry(key.clone()).or_default();
        let before = entry.failures;
        entry.failures = before.saturating_add(1);
        // The failed reconcile may have applied only some objects, so drop the cached results.
        entry.support = None;
        entry.check = None;
        before
    }

    /// Number of consecutive failures until now.
    pub(super) fn failures(&self, key: &Key) -> u32 {
        self.0.lock().get(key).map_or(0, |entry| entry.failures)
    }

    /// Whether this Event was not published before.
    pub(super) fn is_new_event(&self, key: &Key, repeat: Repeat, event: &ClusterEvent) -> bool {
        let mut all = self.0.lock();
        let entry = all.entry(key.clone()).or_default();
        if entry.published.len() >= EVENTS_MAX {
            entry.published.clear();
        }
        let note = event.note.clone();
        entry.published.insert((repeat, event.reason, note))
    }
}

fn has_lists(status: &ConsulClusterStatus) -> bool {
    !status.alarms.is_empty() || !status.remedies.is_empty()
}
