//! Metrics of Raft, with Consul's names.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::{Instant as _, RaftMetrics, ServerState};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::consensus::SILENCE_MAX;
use super::types::Vote;
use super::{RaftId, TypeConfig};
use agent_env::Clock;
use agent_metrics::{Counter, Metrics, Timer};
use agent_types::repair::RepairKind;

/// Records the events of one server.
pub(super) struct Telemetry {
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    proposals: Counter,
    commit_time: Timer,
    last_contact: Timer,
    install_snapshot: Timer,
    candidate: Counter,
    leader: Counter,
    follower: Counter,
    roles: Mutex<Roles>,
    commits: AtomicU64,
    commit_microseconds: AtomicU64,
}

/// The elections and roles that have been counted.
#[derive(Default)]
struct Roles {
    /// Term of the last election; `None` before the first observation.
    campaign_term: Option<u64>,
    /// The first voter that was asked for a pre-vote in that term. Another request to this voter marks a new round.
    first_asked: Option<RaftId>,
    /// The last term that this server has won, and when.
    led: Option<(u64, Instant)>,
    follows: bool,
    /// When a leader without a quorum was last counted as a candidate.
    counted_without_quorum: Option<Instant>,
}

fn repairs(metrics: &Metrics, kind: RepairKind) -> Counter {
    metrics.counter("raft.repairs", &[("kind", kind.name())])
}

impl Telemetry {
    pub(super) fn new(metrics: Arc<Metrics>, clock: Arc<dyn Clock>) -> Arc<Self> {
        // Register the repair counters at 0. Prometheus only detects the first increase of a counter that it has already scraped.
        for kind in RepairKind::ALL {
            repairs(&metrics, kind);
        }

        Arc::new(Self {
            proposals: metrics.counter("raft.apply", &[]),
            commit_time: metrics.recent_timer("raft.commitTime", &[]),
            last_contact: metrics.recent_timer("raft.leader.lastContact", &[]),
            install_snapshot: metrics.recent_timer("raft.rpc.installSnapshot", &[]),
            candidate: metrics.counter("raft.state.candidate", &[]),
            leader: metrics.counter("raft.state.leader", &[]),
            follower: metrics.counter("raft.state.follower", &[]),
            roles: Mutex::default(),
            commits: AtomicU64::new(0),
            commit_microseconds: AtomicU64::new(0),
            metrics,
            clock,
        })
    }

    pub(super) fn record_repair(&self, kind: RepairKind) {
        repairs(&self.metrics, kind).count();
    }

    /// Records a batch of proposals that are committed and applied.
    pub(super) fn record_commit(&self, entries: usize, took: Duration) {
        let unix_ms = self.clock.unix_ms();
        self.proposals.count_at(unix_ms, entries);
        self.commit_time.record_at(unix_ms, took, entries);

        let entries = entries as u64;
        let microseconds = took.as_micros() as u64 * entries;
        self.commits.fetch_add(entries, Ordering::Relaxed);
        self.commit_microseconds
            .fetch_add(microseconds, Ordering::Relaxed);
    }

    /// The number of all committed proposals, and the sum of their commit times.
    pub(super) fn commit_totals(&self) -> (u64, Duration) {
        let microseconds = self.commit_microseconds.load(Ordering::Relaxed);
        (
            self.commits.load(Ordering::Relaxed),
            Duration::from_micros(microseconds),
        )
    }

    /// Counts each round of pre-votes as an election, because a server without a quorum never gets past the pre-vote.
    pub(super) fn record_pre_vote(&self, term: u64, voter: RaftId) {
        let mut roles = self.roles.lock();
        if roles.campaign_term < Some(term) || roles.first_asked == Some(voter) {
            roles.campaign_term = Some(term);
            roles.first_asked = Some(voter);
            self.candidate.count();
        }
    }

    /// Counts changes of the role. Elections are read from the vote, because a short candidacy may never be observed.
    pub(super) fn record_role(&self, own: RaftId, state: ServerState, vote: Vote) {
        let mut roles = self.roles.lock();
        let term = vote.leader_id.term;

        // The first observed vote was loaded from the disk, so it is not counted as an election.
        let counted = roles.campaign_term.get_or_insert(term);
        if vote.leader_id.voted_for == own && *counted < term {
            *counted = term;
            self.candidate.count();
        }

        if state == ServerState::Leader && roles.led.is_none_or(|(led, _)| led < term) {
            roles.led = Some((term, Instant::now()));
            self.leader.count();
        }

        let follows = matches!(state, ServerState::Follower | ServerState::Learner);
        if follows && !roles.follows {
            self.follower.count();
        }
        roles.follows = follows;
    }

    /// Counts an election for every [`SILENCE_MAX`] in which a leader has no quorum. This mimics Consul, whose leader steps down
    /// and campaigns in that case; openraft's leader does not.
    pub(super) fn record_last_quorum(&self, confirmed: Instant, now: Instant) {
        let counted = &mut self.roles.lock().counted_without_quorum;
        if now > counted.unwrap_or(confirmed).max(confirmed) + SILENCE_MAX {
            *counted = Some(now);
            self.candidate.count();
        }
    }

    /// On the leader, samples the time since each other voter's last response, or since the election if it has not responded.
    pub(super) fn sample_contacts(&self, raft: &RaftMetrics<TypeConfig>) {
        let led = self
            .roles
            .lock()
            .led
            .filter(|(term, _)| *term == raft.current_term);
        let (Some(responses), Some((_, elected))) = (&raft.heartbeat, led) else {
            return;
        };
        for voter in raft
            .membership_config
            .voter_ids()
            .filter(|id| *id != raft.id)
        {
            let response = responses.get(&voter).copied().flatten();
            let silence = response.map_or_else(|| elected.elapsed(), |at| at.elapsed());
            self.last_contact.record(silence);
        }
    }

    /// Records a snapshot from the leader, which is loaded while it arrives.
    pub(super) fn record_install(&self, took: Duration) {
        self.install_snapshot.record(took);
        self.record_restore(took);
    }

    /// Records the time to load the state from a snapshot.
    pub(super) fn record_restore(&self, took: Duration) {
        let took_ms = took.as_secs_f64() * 1000.0;
        self.metrics
            .gauge("raft.fsm.lastRestoreDuration", &[], took_ms);
    }
}

#[cfg(test)]
pub(super) fn test_metrics() -> Arc<Metrics> {
    let settings = agent_metrics::Settings {
        prometheus: true,
        ..Default::default()
    };
    Arc::new(Metrics::new(Arc::new(agent_env::SystemClock), settings))
}

#[cfg(test)]
mod tests {
    use openraft::ServerState::{Candidate, Follower, Leader};

    use super::*;

    #[test]
    fn each_election_is_counted_once() {
        let telemetry = Telemetry::new(test_metrics(), Arc::new(agent_env::SystemClock));
        let observe = |state, term, voted_for| {
            telemetry.record_role(1, state, Vote::new(term, voted_for));
        };
        let counts = || {
            let text = telemetry.metrics.prometheus().unwrap();
            ["candidate", "leader", "follower"].map(|role| {
                let name = format!("consul_raft_state_{role} ");
                let count = text.lines().find_map(|line| line.strip_prefix(&name));
                count.unwrap().parse::<u32>().unwrap()
            })
        };

        observe(Follower, 4, 1);
        observe(Follower, 5, 2);
        assert_eq!(counts(), [0, 0, 1], "a stored vote, and another's election");

        for voter in [2, 3, 3, 2] {
            telemetry.record_pre_vote(6, voter);
        }
        assert_eq!(counts(), [2, 0, 1], "two rounds");
        for state in [Candidate, Leader, Leader] {
            observe(state, 6, 1);
        }
        assert_eq!(counts(), [2, 1, 1], "the second round has won");

        observe(Follower, 7, 3);
        observe(Leader, 8, 1);
        assert_eq!(counts(), [3, 2, 2], "a transfer has no pre-vote");
    }
}
