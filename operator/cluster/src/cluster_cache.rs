//! What the controller remembers of a cluster between reconciles, mostly to avoid reading unchanged objects again. No decision
//! about servers depends on it, and a new operator starts without it.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::plan::RelabelState;
use crate::report::{AppliedSupport, Memory, Recall, RefusedStep};
use crate::steady_check::SteadyCheck;
use operator_runtime::Key;

/// Maximum time between reads of the supporting objects. They are read again even if no change was reported, in case a watch
/// missed one.
const SUPPORT_AGE_MAX: Duration = Duration::from_secs(1800);
/// Used instead of [`SUPPORT_AGE_MAX`] while an object cannot be applied. It is short enough that an idle cluster retries the
/// object on every reconcile. A changing cluster is reconciled much more often, and retries only at this interval.
const PROBLEM_AGE_MAX: Duration = Duration::from_secs(10);
/// Age at which a steady cluster is fully reconciled, in case a watch missed a change.
const STEADY_AGE_MAX: Duration = Duration::from_secs(600);

#[derive(Default)]
struct CacheEntry {
    memory: Memory,
    /// Time of the last successful reconcile.
    reconciled_at: Option<Instant>,
    support: Option<Support>,
    /// Number of changes of supporting objects that the watches reported.
    support_changes: u64,
    /// Number of changes of all objects that the watches reported.
    object_changes: u64,
    check: Option<Steady>,
    relabeled: Option<RelabelState>,
}

struct Support {
    applied: AppliedSupport,
    at: Instant,
    /// The number of changes before the objects were read.
    changes: u64,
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
    support_changes: u64,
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
        let entry = all.entry(key.clone()).or_default();
        Versions {
            version,
            object_changes: entry.object_changes,
            support_changes: entry.support_changes,
        }
    }

    /// Records whether the cluster was steady in a reconciliation that started at these versions.
    pub(super) fn record_steady(&self, key: &Key, versions: Versions, check: Option<SteadyCheck>) {
        if let Some(entry) = self.0.lock().get_mut(key) {
            entry.reconciled_at = Some(Instant::now());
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

    /// What the next snapshot may rely on without reading it again.
    pub(super) fn recall(&self, key: &Key, refused: &[RefusedStep]) -> Recall {
        let mut all = self.0.lock();
        let entry = all.entry(key.clone()).or_default();
        let support = entry.support.as_ref().filter(|support| {
            let age_max = if support.applied.problems.is_empty() {
                SUPPORT_AGE_MAX
            } else {
                PROBLEM_AGE_MAX
            };
            support.changes == entry.support_changes && support.at.elapsed() < age_max
        });
        Recall {
            support: support.map(|support| support.applied.clone()),
            relabeled: entry.relabeled.clone(),
            refused: refused.to_vec(),
        }
    }

    /// Stores the results of a reconcile that started at these versions.
    pub(super) fn store(
        &self,
        key: &Key,
        versions: &Versions,
        support: Option<AppliedSupport>,
        relabeled: Option<RelabelState>,
    ) {
        let mut all = self.0.lock();
        let entry = all.entry(key.clone()).or_default();
        entry.relabeled = relabeled;
        if let Some(applied) = support {
            entry.support = Some(Support {
                applied,
                at: Instant::now(),
                changes: versions.support_changes,
            });
        }
    }

    /// Drops the cached results after a failed reconcile, which may have applied only some objects.
    pub(super) fn invalidate(&self, key: &Key) {
        if let Some(entry) = self.0.lock().get_mut(key) {
            entry.support = None;
            entry.check = None;
        }
    }

    /// Calls a function with the memory of a cluster's reports.
    pub(super) fn with_memory<T>(&self, key: &Key, function: impl FnOnce(&mut Memory) -> T) -> T {
        function(&mut self.0.lock().entry(key.clone()).or_default().memory)
    }

    /// Time since the last reconcile, unless the cluster was steady, hibernated or stalled.
    pub(super) fn since_last_step(&self, key: &Key) -> Option<Duration> {
        let all = self.0.lock();
        let entry = all.get(key).filter(|entry| entry.memory.is_changing())?;
        entry.reconciled_at.map(|at| at.elapsed())
    }
}
