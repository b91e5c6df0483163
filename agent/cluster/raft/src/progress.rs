//! Tracks whether this server and its followers make progress, and how stale this server's state is. Does no I/O.
//!
//! Heartbeats reveal neither progress nor staleness: they continue while entries are refused, while a disk stalls, and before a
//! new server has any state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

use super::RaftId;

/// A step that every write takes on a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The entry is written to the log and synced.
    Sync,
    /// A quorum has stored the entry.
    Commit,
    /// The entry is applied to the state.
    Apply,
}

/// A stage that has pending entries and has completed none of them for some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stall {
    /// The first stage that is stalled.
    pub stage: Stage,
    /// Duration of the stall.
    pub time: Duration,
}

impl fmt::Display for Stage {
    /// Describes a stall in this stage.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Stage::Sync => "the disk is stalled: the Raft log cannot be synced",
            Stage::Commit => "new log entries do not reach a quorum, so nothing is committed",
            Stage::Apply => "committed entries are not being applied",
        })
    }
}

/// One observation of a stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sample {
    /// A number that changes whenever the stage completes something.
    pub(super) completed: u64,
    /// Whether the stage has pending work.
    pub(super) has_work: bool,
}

/// A value of [`Sample::completed`], and the time since which work has been pending without a change of that value.
type Waiting = (u64, Instant);

impl Sample {
    fn waiting(self, before: Option<Waiting>, now: Instant) -> Option<Waiting> {
        let unchanged = before.filter(|(completed, _)| *completed == self.completed);
        self.has_work
            .then(|| unchanged.unwrap_or((self.completed, now)))
    }
}

/// Tracks how long each stage has had pending work without completing any. On the leader, it tracks the same for the replication
/// to each other server.
#[derive(Debug, Default)]
pub(super) struct Progress {
    stages: [Option<Waiting>; 3],
    peers: BTreeMap<RaftId, Waiting>,
}

impl Progress {
    const STAGES: [Stage; 3] = [Stage::Sync, Stage::Commit, Stage::Apply];

    /// Records a sample of each stage, in the order of [`Stage`].
    pub(super) fn observe(&mut self, samples: [Sample; 3], now: Instant) {
        for (waiting, sample) in self.stages.iter_mut().zip(samples) {
            *waiting = sample.waiting(*waiting, now);
        }
    }

    /// Records a sample of the replication to each other server.
    pub(super) fn observe_peers(&mut self, samples: &[(RaftId, Sample)], now: Instant) {
        let waiting = |(id, sample): &(RaftId, Sample)| {
            Some((*id, sample.waiting(self.peers.get(id).copied(), now)?))
        };
        self.peers = samples.iter().filter_map(waiting).collect();
    }

    /// The other servers that have been stalled for longer than `limit`.
    pub(super) fn stalled_peers(&self, limit: Duration, now: Instant) -> BTreeSet<RaftId> {
        let peers = self.peers.iter();
        let stalled = peers.filter(|(_, (_, since))| now.saturating_duration_since(*since) > limit);
        stalled.map(|(id, _)| *id).collect()
    }

    /// The first stage that has been stalled for longer than `limit`.
    pub(super) fn stall(&self, limit: Duration, now: Instant) -> Option<Stall> {
        let mut stages = Self::STAGES.into_iter().zip(self.stages);
        stages.find_map(|(stage, waiting)| {
            let time = now.saturating_duration_since(waiting?.1);
            (time > limit).then_some(Stall { stage, time })
        })
    }
}

/// The last moment at which the state of this server is known to have been current.
#[derive(Debug, Default)]
pub(super) struct Freshness {
    current_at: Option<Instant>,
    /// A commit index of the leader that is not applied yet, and when it arrived.
    awaited: Option<(u64, Instant)>,
}

impl Freshness {
    /// Records that the leader had committed up to `index` at `now`. `applied` is this server's last applied index.
    pub(super) fn record_commit(&mut self, index: u64, now: Instant, applied: Option<u64>) {
        self.current_at(applied);
        // Keep waiting for the earlier index. Otherwise a server that always lags slightly would never count as current.
        let earlier = self.awaited.filter(|(awaited, _)| *awaited < index);
        self.awaited = earlier.or(Some((index, now)));
    }

    /// Records that a quorum confirmed this server as the leader at `at`.
    pub(super) fn record_leading(&mut self, at: Instant) {
        self.current_at = self.current_at.max(Some(at));
    }

    /// The last time at which the state was current. `None` until this process has caught up for the first time.
    pub(super) fn current_at(&mut self, applied: Option<u64>) -> Option<Instant> {
        let reached = self.awaited.take_if(|(index, _)| Some(*index) <= applied);
        self.current_at = self.current_at.max(reached.map(|(_, at)| at));
        self.current_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(3);

    fn samples(syncs: Option<u64>, commits: Option<u64>) -> [Sample; 3] {
        [syncs, commits, None].map(|waiting| Sample {
            completed: waiting.unwrap_or(0),
            has_work: waiting.is_some(),
        })
    }

    #[test]
    fn peer_counts_as_stalled_only_while_it_is_behind_and_stores_no_entries() {
        let mut progress = Progress::default();
        let start = Instant::now();
        let peer = |id, completed, has_work| {
            (
                id,
                Sample {
                    completed,
                    has_work,
                },
            )
        };
        progress.observe_peers(
            &[peer(2, 7, true), peer(3, 7, true), peer(4, 9, false)],
            start,
        );
        assert!(progress.stalled_peers(LIMIT, start + LIMIT).is_empty());
        let later = start + LIMIT * 2;
        progress.observe_peers(
            &[peer(2, 7, true), peer(3, 8, true), peer(4, 9, true)],
            later,
        );
        assert_eq!(progress.stalled_peers(LIMIT, later), BTreeSet::from([2]));
        progress.observe_peers(&[], later);
        assert!(progress.stalled_peers(LIMIT, later).is_empty());
    }

    #[test]
    fn sync_or_commit_counts_as_stalled_only_while_pending_work_makes_no_progress() {
        let mut progress = Progress::default();
        let start = Instant::now();
        let mut stage_at = |second, samples| {
            let now = start + Duration::from_secs(second);
            progress.observe(samples, now);
            progress.stall(LIMIT, now).map(|stall| stall.stage)
        };
        assert_eq!(stage_at(0, samples(None, None)), None);
        assert_eq!(stage_at(10, samples(None, Some(1))), None, "it was idle");
        assert_eq!(stage_at(20, samples(None, Some(2))), None, "it is busy");
        assert_eq!(stage_at(24, samples(Some(1), Some(2))), Some(Stage::Commit));
        assert_eq!(stage_at(28, samples(Some(1), Some(2))), Some(Stage::Sync));
        assert_eq!(stage_at(29, samples(None, None)), None);
    }

    #[test]
    fn state_counts_as_current_as_of_the_time_its_commit_index_was_received() {
        let mut freshness = Freshness::default();
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        freshness.record_commit(100, at(1), None);
        freshness.record_commit(110, at(2), Some(1));
        assert_eq!(freshness.current_at(Some(99)), None);
        assert_eq!(freshness.current_at(Some(105)), Some(at(1)));
        freshness.record_commit(120, at(3), Some(105));
        assert_eq!(freshness.current_at(Some(105)), Some(at(1)));
        freshness.record_commit(120, at(4), Some(105));
        assert_eq!(freshness.current_at(Some(120)), Some(at(4)));
    }
}
