//! Durations of the leader's work, with Consul's metric names.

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

/// Timers for the leader's work.
pub struct Timings {
    reconcile: Timer,
    reconcile_member: Timer,
    reap_tombstones: Timer,
    barrier: Timer,
}

impl Timings {
    /// Records durations in these metrics.
    pub fn new(metrics: &Metrics) -> Self {
        let timer = |name: &str| metrics.timer(name, &[]);
        Self {
            reconcile: timer("leader.reconcile"),
            reconcile_member: timer("leader.reconcileMember"),
            reap_tombstones: timer("leader.reapTombstones"),
            barrier: timer("leader.barrier"),
        }
    }

    pub(super) fn record(&self, work: Work, since: Instant) {
        let timer = match work {
            Work::Reconcile => &self.reconcile,
            Work::ReconcileMember => &self.reconcile_member,
            Work::ReapTombstones => &self.reap_tombstones,
            Work::Barrier => &self.barrier,
        };
        timer.record(since.elapsed());
    }
}
