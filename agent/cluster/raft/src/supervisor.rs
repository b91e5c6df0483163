//! Supplements openraft: decides whether this server may start an election, makes a leader step down when it cannot do its job,
//! and records progress.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::VoteRequest;
use openraft::{Instant as _, Raft, ServerState};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::TypeConfig;
use super::admission::Message;
use super::consensus::SILENCE_MAX;
use super::contacts::Quorum;
use super::election::{self, Candidacy, ElectionBackoff, Leadership, StepDown};
use super::epochs::Epochs;
use super::greeting::Greeter;
use super::lease::{Lease, leads_with_own_entry, quorum};
use super::log::{DiskSpace, LogReader};
use super::network::Shared as Network;
use super::progress::{Progress, Sample, Stage, Stall};
use super::state_machine::StateMachine;
use super::status::Status;
use super::types::{LogId, Vote};

/// Time between two checks: less than the shortest election timeout.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long a server does not campaign after it has stepped down as the leader because it could not commit.
const ABSTENTION: Duration = Duration::from_secs(2);

/// Supervises openraft on this server.
pub(super) struct Supervisor {
    pub(super) raft: Raft<TypeConfig, StateMachine>,
    pub(super) network: Arc<Network>,
    pub(super) greeter: Arc<Greeter>,
    pub(super) log: LogReader,
    pub(super) lease: Arc<Lease>,
    pub(super) disk_space: watch::Receiver<DiskSpace>,
    pub(super) progress: Mutex<Progress>,
}

impl Supervisor {
    /// Runs for as long as Raft does. This server starts no election before `abstains_until`.
    pub(super) async fn run(self: Arc<Self>, mut abstains_until: Instant) {
        let mut disk_space = self.disk_space.clone();
        let mut resigned_term = None;
        let mut backoff = ElectionBackoff::default();
        loop {
            let now = Instant::now();
            self.record_progress(now);
            if let Some((term, reason)) = self.reason_to_step_down(now)
                && resigned_term.replace(term) != Some(term)
            {
                if reason == StepDown::NoCommit {
                    abstains_until = now + ABSTENTION;
                }
                tracing::warn!(target: "raft", "stepping down as the leader: {reason}");
                self.step_down(term);
            }

            let (term, has_leader) = self.term();
            if let Some(pause) = backoff.observe(term, has_leader) {
                // Add jitter, or all servers would start the next election at once.
                let jitter = self.network.env.random.below(pause.as_millis() as u64);
                abstains_until = abstains_until.max(now + pause + Duration::from_millis(jitter));
            }

            let may_campaign = now >= abstains_until && election::may_campaign(self.candidacy());
            // This also makes openraft publish its metrics, so tasks that wait on the status notice a stall.
            self.raft.runtime_config().elect(may_campaign);
            if let Ok(Err(_closed)) = timeout(CHECK_INTERVAL, disk_space.changed()).await {
                sleep(CHECK_INTERVAL).await;
            }
        }
    }

    /// The stage at which writes are stuck on this server, if any.
    fn stall(&self) -> Option<Stall> {
        let progress = self.progress.lock();
        progress.stall(SILENCE_MAX, Instant::now())
    }

    /// The Raft status: openraft's metrics, plus the stalls and full disks that openraft does not track.
    pub(super) fn status(&self) -> Status {
        let mut status = Status::of(&self.raft.metrics().borrow_watched(), self.log.last());
        status.stall = self.stall();
        status.lacking_space = self.greeter.lacking_space();
        if self.disk_space.borrow().lacking().is_some() {
            status.lacking_space.insert(status.id);
        }
        let progress = self.progress.lock();
        status.stalled_peers = progress.stalled_peers(SILENCE_MAX, Instant::now());
        status
    }

    fn record_progress(&self, now: Instant) {
        let last = self.log.last();
        let synced = self.log.sync_progress();
        let known = self.network.gate.epochs.read(Epochs::last_committed);

        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: Option<LogId>| id.map(|id| id.index);
        let sample = |completed: Option<u64>, wanted: Option<u64>| Sample {
            completed: completed.unwrap_or(0),
            has_work: completed < wanted,
        };
        let committed = index(metrics.local_committed);
        // Ignore commits of a later term: this server's leader cannot deliver them, so they are not pending work.
        let known = known.filter(|id| id.term <= metrics.current_term);
        let samples = [
            synced,
            sample(committed, index(last)),
            sample(
                index(metrics.last_applied),
                committed.max(known.map(|id| id.index)),
            ),
        ];

        let peers: Vec<_> = metrics
            .replication
            .iter()
            .flatten()
            .filter(|(id, _)| **id != metrics.id)
            .map(|(id, matched)| (*id, sample(index(*matched), committed)))
            .collect();

        let led_at = match quorum(&metrics, &self.network.contacts) {
            _ if !leads_with_own_entry(&metrics) => None,
            Quorum::OnlyVoter => Some(now),
            Quorum::At(confirmed) => now.checked_sub(confirmed.elapsed()),
            Quorum::Missing => None,
        };
        self.network.telemetry.sample_contacts(&metrics);
        drop(metrics);

        if let Some(at) = led_at {
            self.network.freshness.lock().record_leading(at);
            self.network.telemetry.record_last_quorum(at, now);
        }

        let mut progress = self.progress.lock();
        progress.observe(samples, now);
        progress.observe_peers(&peers, now);
    }

    /// The current term, and whether its leader has committed an entry that this server knows of.
    fn term(&self) -> (u64, bool) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let committed = metrics.cluster_committed.map(|id| id.leader_id.term);
        (
            metrics.current_term,
            committed == Some(metrics.current_term),
        )
    }

    fn candidacy(&self) -> Candidacy {
        let is_eligible = self.network.gate.admit(Message::Campaign).is_ok();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let mut voters = metrics.membership_config.voter_ids();
        Candidacy {
            is_eligible: is_eligible && self.greeter.is_roll_call_complete(),
            has_space: self.disk_space.borrow().lacking().is_none(),
            only_voter: voters.all(|voter| voter == metrics.id),
            last_disk_wait: self.log.last_disk_wait(),
        }
    }

    /// If this server is the leader and must step down: its term and the reason.
    fn reason_to_step_down(&self, now: Instant) -> Option<(u64, StepDown)> {
        let metrics = self.raft.metrics();
        let term = {
            let metrics = metrics.borrow_watched();
            (metrics.state == ServerState::Leader).then_some(metrics.current_term)?
        };
        let stall = self.stall().filter(|stall| stall.stage == Stage::Commit);
        let leadership = Leadership {
            is_superseded: self.network.gate.admit(Message::Lead { term }).is_err(),
            transfer_time: self.lease.waived_at(term).map(|at| now - at),
            stall_time: match stall {
                Some(stall) if self.status().has_quorum_of_successors() => Some(stall.time),
                _ => None,
            },
        };
        Some((term, election::reason_to_step_down(leadership)?))
    }

    /// Ends the leadership of `term`. openraft has no call for that, so this server votes in the next term for a server
    /// that does not exist.
    fn step_down(&self, term: u64) {
        self.lease.waive(term);
        let own = self.network.identity.raft_id();
        let request = VoteRequest {
            vote: Vote::new(term + 1, !own),
            last_log_id: Some(LogId::new_term_index(term + 1, 0)),
            leadership_transfer_from: Some(Vote::new_committed(term, own)),
        };
        // The response waits for the disk. An error means that Raft has stopped, which is reported elsewhere.
        let raft = self.raft.clone();
        agent_env::spawn(async move { raft.vote(request).await.is_ok() });
    }
}
