//! Durations of the leader's work, with Consul's metric names.

use std::sync::OnceLock;

use tokio::time::Instant;

use agent_metrics::{Metrics, Timer};

/// Measured parts of the leader's work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Work {
    /// One reconciliation of Raft peers and catalog with gossip, including its changes.
    Reconcile,
    /// One catalog change for a member.
    ReconcileMember,
    /// Removal of old tombstones.
    ReapTombstones,
    /// From the start of a leadership until this server has applied every write that was acknowledged before.
    Barrier,
}

/// Timers for the leader's work, set after the node has started.
#[derive(Default)]
pub struct Timings(OnceLock<Timers>);

struct Timers {
    reconcile: Timer,
    reconcile_member: Timer,
    reap_tombstones: Timer,
    barrier: Timer,
}

impl Timings {
    /// Records durations in these metrics from now on. Only the first call has an effect.
    pub fn attach(&self, metrics: &Metrics) {
        let timer = |name: &str| metrics.timer(name, &[]);
        // There is one node per process; a second call has no effect.
        let _ = self.0.set(Timers {
            reconcile: timer("leader.reconcile"),
            reconcile_member: timer("leader.reconcileMember"),
            reap_tombstones: timer("leader.reapTombstones"),
            barrier: timer("leader.barrier"),
        });
    }

    pub(super) fn record(&self, work: Work, since: Instant) {
        let Some(timers) = self.0.get() else {
            return;
        };
        let timer = match work {
            Work::Reconcile => &timers.reconcile,
            Work::ReconcileMember => &timers.reconcile_member,
            Work::ReapTombstones => &timers.reap_tombstones,
            Work::Barrier => &timers.barrier,
        };
        timer.record(since.elapsed());
    }
}
