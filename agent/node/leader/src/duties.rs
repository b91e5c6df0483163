//! The leader's main loop: applies the changes that the other modules of `leader` decide on.
//!
//! No task depends on the success of another. The tasks run round-robin, and a refused change backs off without blocking the
//! others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::broadcast::{self, error::TryRecvError};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::RowLocks;
use super::acl::AclDuty;
use super::autopilot::Stability;
use super::backoff::{Backoff, Subject};
use super::catalog;
use super::coordinates::PendingCoordinates;
use super::expiry::Expiry;
use super::feature_gate::FeatureGate;
use super::history::{HistoryRecorder, Observed, OutageDetector};
use super::peers::{Policy, StableLearners, View};
use super::session_timers::SessionTimers;
use super::timings::{Timings, Work};
use agent_config::Connect;
use agent_env::Env;
use agent_gossip::{self, Event, Gossip, Member};
use agent_raft::SharedStore;
use agent_raft::{self, Consensus, Status};
use agent_state::{Autopilot, Command, ConfigEntry, Outcome, Stamped};
use agent_takeover::awaited::is_awaited;
use server_change::ServerChange;

mod server_change;
mod servers;
mod setup;

/// Maximum time between two reconciliations.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);

/// If a change waits longer than this for the quorum, the leader assumes that the quorum was lost.
const OUTAGE_MIN: Duration = Duration::from_secs(3);

/// Polling interval while the quorum is lost.
const OUTAGE_PAUSE: Duration = Duration::from_millis(100);

/// Pause after a change that could not be proposed.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Interval at which expired tokens are deleted. An expired token is rejected even before it is deleted.
const TOKEN_EXPIRY_INTERVAL: Duration = Duration::from_secs(30);

/// The dependencies and configuration of the leader's tasks.
pub struct Duties {
    /// Clock and randomness.
    pub env: Env,
    /// The LAN pool.
    pub gossip: Gossip,
    /// Raft: the peers, and proposals.
    pub consensus: Consensus,
    /// The replicated state.
    pub shared: Arc<SharedStore>,
    /// Own datacenter.
    pub datacenter: String,
    /// Own node name.
    pub name: String,
    /// Whether this server runs with `-bootstrap`.
    pub bootstrap: bool,
    /// Initial autopilot configuration of the cluster.
    pub autopilot: Autopilot,
    /// Config entries of `config_entries.bootstrap`, which are written if they do not exist.
    pub entries: Vec<ConfigEntry>,
    /// Health of the servers, with the times of changes.
    pub stability: Arc<Mutex<Stability>>,
    /// Session TTLs, shared with renewals.
    pub timers: Arc<SessionTimers>,
    /// Network coordinates that are not written yet.
    pub coordinates: Arc<PendingCoordinates>,
    /// Configuration of the service mesh and its certificate authority.
    pub connect: Connect,
    /// Whether this datacenter uses the primary datacenter's CA roots, so that the leader neither creates nor prunes
    /// roots.
    pub is_secondary: bool,
    /// Work on ACL tokens.
    pub acl: Arc<AclDuty>,
    /// The features that commands may use.
    pub features: Arc<FeatureGate>,
    /// The locks of writes in flight; `None` if ACLs are disabled.
    pub row_locks: Option<Arc<RowLocks>>,
    /// Durations of the work.
    pub timings: Arc<Timings>,
}

/// A part of the leader's work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Task {
    /// The cluster id and the first autopilot configuration.
    InitialState,
    /// The history of the servers.
    History,
    /// The configured management token.
    InitialToken,
    /// Virtual IPs, configured entries, certificate authority.
    Mesh,
    /// Enabling session checks, whose status depends on a session.
    SessionChecks,
    /// The Raft configuration.
    Servers,
    /// The catalog's nodes.
    Members,
    /// Sessions, lock delays, coordinates and tombstones.
    Expiry,
    /// Expired ACL tokens.
    ExpiredTokens,
}

impl Task {
    /// All tasks, in the order in which a new leader runs them.
    const ALL: [Self; 9] = [
        Self::InitialState,
        Self::History,
        Self::InitialToken,
        Self::Mesh,
        Self::SessionChecks,
        Self::Servers,
        Self::Members,
        Self::Expiry,
        Self::ExpiredTokens,
    ];

    /// All tasks with their positions, beginning at `first`. The leader continues after the task that made the last change, so
    /// that a busy task does not starve the others.
    fn in_turn(first: usize) -> impl Iterator<Item = (usize, Self)> {
        let positions = (0..Self::ALL.len()).map(move |offset| (first + offset) % Self::ALL.len());
        positions.map(|position| (position, Self::ALL[position]))
    }
}

/// State that is kept during one leadership. A new leader starts from scratch.
struct LeadershipState {
    /// Position of the [`Task`] that runs first in the next reconciliation.
    next_task: usize,
    /// Backoff for refused changes.
    backoff: Backoff,
    /// How long each learner has been caught up and responding.
    learners: StableLearners,
    /// The change of the Raft configuration that is in progress.
    server_change: ServerChange,
    /// History entries that are not written yet.
    history: HistoryRecorder,
    /// Indexes into [`Duties::entries`] of the config entries that need no further write.
    entries_done: BTreeSet<usize>,
    /// Time of the next search for transparent proxies.
    proxy_search_at: Instant,
    /// Expiry of sessions, lock delays and tombstones.
    expiry: Expiry,
    /// Time of the next check for expired tokens.
    token_expiry_at: Instant,
    /// State that [`AclDuty::initial_token`] keeps between calls.
    first_token: Option<u64>,
    /// Nodes that are to be compared with gossip.
    nodes: catalog::Queue,
    /// Gossip events that have not been added to `nodes` yet.
    events: broadcast::Receiver<Event>,
    /// The results of `_probes` that have not been added to `nodes` yet: at most one for each member in the gossip snapshot.
    failed: mpsc::UnboundedReceiver<Member>,
    /// Probes the members that gossip has not found since this server started.
    _probes: AbortOnDropHandle<()>,
}

impl LeadershipState {
    fn new(duties: &Duties) -> Self {
        let timers = duties.timers.clone();
        let coordinates = duties.coordinates.clone();
        // Subscribe before the member list is read, or a change in between would be lost.
        let events = duties.gossip.events();
        let (report, failed) = mpsc::unbounded_channel();
        let probes = agent_env::spawn(duties.gossip.clone().probe_missing_members(report));
        Self {
            next_task: 0,
            backoff: Backoff::default(),
            learners: StableLearners::default(),
            server_change: ServerChange::default(),
            history: HistoryRecorder::default(),
            entries_done: BTreeSet::new(),
            proxy_search_at: Instant::now(),
            expiry: Expiry::start(timers, coordinates, Instant::now()),
            token_expiry_at: Instant::now(),
            first_token: None,
            nodes: catalog::Queue::new(&duties.gossip.member_list(), Instant::now()),
            events,
            failed,
            _probes: AbortOnDropHandle::new(probes),
        }
    }

    /// Records and logs the result of a change: `refusal` says why it was not made.
    fn record(&mut self, subject: Subject, refusal: Option<&str>) {
        let now = Instant::now();
        if let Some(reason) = refusal {
            let text = subject.refusal_text(reason);
            if self.backoff.refused(subject, reason, now) {
                tracing::warn!(target: "consul", "{text}");
            }
            return;
        }
        let name = subject.to_string();
        if self.backoff.made(subject, now) {
            tracing::warn!(
                target: "consul",
                "the leader's changes to {name} keep being overwritten, backing off: another client or agent writes the same data"
            );
        }
    }

    /// Records the result of a proposal, and returns whether the command took effect.
    fn record_outcome(
        &mut self,
        subject: Subject,
        result: Result<Outcome, agent_raft::Error>,
    ) -> Result<bool, agent_raft::Error> {
        if let Ok(Outcome::Error { text, .. }) | Err(agent_raft::Error::Refused(text)) = &result {
            self.record(subject, Some(text));
            return Ok(false);
        }
        let outcome = result?;
        self.record(subject, None);
        // `false` means that another change was applied first. The next reconciliation will see that change.
        Ok(outcome != Outcome::Bool(false))
    }

    /// Records the result of a change of the Raft configuration, if one has ended. Returns whether it did.
    fn record_server_change(&mut self) -> Result<bool, agent_raft::Error> {
        let Some((subject, result)) = self.server_change.take_result() else {
            return Ok(false);
        };
        match result {
            Ok(()) => self.record(subject, None),
            Err(agent_raft::Error::Refused(why)) => self.record(subject, Some(&why)),
            Err(error) => {
                self.backoff.set_in_progress(&subject, false);
                return Err(error);
            }
        }
        Ok(true)
    }

    /// Time of the next reconciliation, if nothing changes before.
    fn next_time(&mut self) -> Instant {
        let now = Instant::now();
        self.backoff.forget_settled(now);
        // Wait at least `RETRY_PAUSE`. An expiry can stay overdue while it backs off, which would otherwise cause a busy loop.
        let expiry = self.expiry.next_time().max(now + RETRY_PAUSE);
        let pause = self.backoff.next_end(now).unwrap_or(expiry);
        expiry.min(pause).min(now + RECONCILE_INTERVAL)
    }
}

impl Duties {
    /// Does the leader's work whenever this server leads, until Raft stops.
    pub async fn run(self) {
        let mut status = self.consensus.watch();
        let mut outages = OutageDetector::default();
        loop {
            if self.consensus.leads() {
                tracing::info!(target: "consul", "cluster leadership acquired");
                tracing::info!(target: "consul", "New leader elected: payload={}", self.name);
                *self.stability.lock() = Stability::default();
                self.lead(&mut outages).await;
                tracing::info!(target: "consul", "cluster leadership lost");
            }

            // A follower must know how long the cluster had no leader, in case it wins the next election.
            loop {
                if self.consensus.has_active_leader() && !self.consensus.status().is_leader() {
                    outages.see_leader(Instant::now(), self.env.clock.unix_ms());
                }
                match tokio::time::timeout(RECONCILE_INTERVAL, status.roles_changed()).await {
                    Ok(true) => break,
                    Ok(false) => return,
                    Err(_) => {}
                }
            }
        }
    }

    async fn lead(&self, outages: &mut OutageDetector) {
        let mut status = self.consensus.watch();
        let mut progress = self.consensus.watch();
        let mut members = self.gossip.watch();
        let mut state = LeadershipState::new(self);
        let _barrier = self.measure_barrier();
        let mut started = Instant::now();
        let mut had_quorum = true;
        loop {
            members.mark_unchanged();
            let now = self.consensus.status();
            if !now.is_leader() {
                return;
            }

            if !self.consensus.has_active_leader() {
                had_quorum = false;
                tokio::time::sleep(OUTAGE_PAUSE).await;
                continue;
            }
            if !had_quorum {
                self.timers.restart();
            }

            let begun = Instant::now();
            if let Some(outage) = outages.see_leader(begun, self.env.clock.unix_ms()) {
                state.history.note_outage(outage);
            }
            let reconciled = self.reconcile(&now, &mut state).await;
            // A change blocks while there is no quorum, so a slow reconciliation indicates an outage.
            had_quorum = begun.elapsed() < OUTAGE_MIN;
            match reconciled {
                Ok(true) => continue,
                Ok(false) => self.timings.record(Work::Reconcile, started),
                Err(agent_raft::Error::Stopped(_)) => return,
                // Wait until another server becomes the leader, or the disk has space again.
                Err(agent_raft::Error::NoRoom(_)) => {
                    tokio::time::sleep(RECONCILE_INTERVAL).await;
                    continue;
                }
                // Leadership is lost, or a quorum has not confirmed it yet. Sleep instead of waiting for a status change, because
                // each refused proposal changes the status and would end that wait at once.
                Err(_) => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                    continue;
                }
            }

            let next_time = state.next_time();
            let is_leaving = |member: &Arc<Member>| member.status == agent_gossip::Status::Leaving;
            let awaits_response = !now.is_settled()
                || (!now.silent_peers().is_empty() && self.gossip.servers().iter().any(is_leaving));
            tokio::select! {
                _ = members.changed() => {}
                alive = status.roles_changed() => if !alive { return },
                // Wake on replication progress only while a server is catching up, or a removal waits for a voter to respond.
                alive = progress.changed(), if awaits_response => if !alive { return },
                () = state.server_change.finished() => {}
                () = tokio::time::sleep_until(next_time) => {}
            }
            started = Instant::now();
        }
    }

    /// Starts a background task that measures how long this leader takes to apply all previously acknowledged writes. It only
    /// records a metric, and no other work waits for it.
    fn measure_barrier(&self) -> AbortOnDropHandle<()> {
        let consensus = self.consensus.clone();
        let timings = self.timings.clone();
        let started = Instant::now();
        AbortOnDropHandle::new(agent_env::spawn(async move {
            if consensus.linearize(false).await.is_ok() {
                timings.record(Work::Barrier, started);
            }
        }))
    }

    /// Makes the next change, if one is due, and returns whether it tried one. The caller then reconciles again with a new
    /// view.
    async fn reconcile(
        &self,
        status: &Status,
        state: &mut LeadershipState,
    ) -> Result<bool, agent_raft::Error> {
        if state.record_server_change()? {
            return Ok(true);
        }
        let Some(cluster) = self.consensus.identity().cluster() else {
            return Ok(false);
        };

        let peers = status.peers.values().map(|peer| peer.node_id);
        let members = self.gossip.member_list().servers_and(peers);
        let configured = self.shared.load().autopilot().cloned();
        let autopilot = configured.as_ref().unwrap_or(&self.autopilot);
        let policy = Policy::of(autopilot);
        // Update the health on every reconciliation, at least once a second, so that the time of each change is recorded.
        self.stability
            .lock()
            .update(status, &members, autopilot, self.env.clock.unix_ms());
        self.features.follow(&members, status);

        let none = BTreeSet::new();
        let paused = state.backoff.paused_servers(Instant::now());
        let pruned = (status.peers.iter()).filter(|(_, peer)| self.gossip.is_pruned(peer.node_id));
        let mut view = View {
            cluster,
            datacenter: &self.datacenter,
            own: status.id,
            members: &members,
            peers: &status.peers,
            voters: &status.voters,
            joint: status.joint,
            last_index: status.last_index,
            matched: &status.matched,
            silent: &status.silent_peers(),
            pruned: &pruned.map(|(id, _)| *id).collect(),
            unstable: &none,
            paused: &paused,
        };

        let time_min = autopilot.server_stabilization_time;
        let unstable = (state.learners).unstable(&view, &policy, time_min, Instant::now());
        view.unstable = &unstable;
        state.history.observe(&Observed {
            cluster,
            status,
            members: &members,
            store: &self.shared.load(),
            bootstrap: self.bootstrap,
            unix_ms: self.env.clock.unix_ms(),
        });

        for (position, task) in Task::in_turn(state.next_task) {
            let result = match task {
                Task::InitialState => self.write_initial_state(cluster, state).await,
                // A history write must not delay the completion of a configuration change.
                Task::History if !status.membership_committed || status.joint => Ok(false),
                Task::History => self.write_history(state).await,
                Task::InitialToken => self.create_initial_token(state).await,
                Task::Mesh => self.reconcile_mesh(cluster, state).await,
                Task::SessionChecks => self.begin_session_checks(state).await,
                Task::Servers if !status.membership_committed => Ok(false),
                Task::Servers => Ok(self.reconcile_servers(&view, &policy, state)),
                Task::Members => self.reconcile_catalog(state).await,
                Task::Expiry => self.expire_due(state).await,
                Task::ExpiredTokens => self.delete_expired_tokens(state).await,
            };
            if !matches!(result, Ok(false)) {
                state.next_task = position + 1;
                return result;
            }
        }
        Ok(false)
    }

    /// Writes the next entry of the history of the servers. Returns whether there was one.
    async fn write_history(&self, state: &mut LeadershipState) -> Result<bool, agent_raft::Error> {
        let Some(entry) = state.history.next() else {
            return Ok(false);
        };
        let command = Command::History(Box::new(entry));
        self.propose(Subject::History, command, state).await?;
        Ok(true)
    }

    /// Makes the next changes of the catalog. Returns whether it tried any, or has more to compare.
    async fn reconcile_catalog(
        &self,
        state: &mut LeadershipState,
    ) -> Result<bool, agent_raft::Error> {
        let started = Instant::now();
        loop {
            match state.events.try_recv() {
                Ok(event) => state.nodes.add(&event),
                Err(TryRecvError::Lagged(_)) => state.nodes.add_changed(&self.gossip.member_list()),
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        while let Ok(member) = state.failed.try_recv() {
            state.nodes.add_failed(member);
        }

        let changes = {
            let members = self.gossip.member_list();
            let store = self.shared.load();
            let is_paused = |name: &str| {
                let subject = Subject::Member(name.to_owned());
                state.backoff.is_paused(&subject, started)
                    || (members.named(name).next().is_none()
                        && is_awaited(&store, name, self.env.clock.unix_ms()))
            };
            (state.nodes).next_changes(&members, &self.datacenter, &store, started, is_paused)
        };
        if changes.is_empty() && state.nodes.has_more() {
            // Yield, because gossip runs on this thread.
            tokio::task::yield_now().await;
        }

        let proposals = changes.into_iter().map(|change| async move {
            (change.node, change.event, self.submit(change.command).await)
        });
        for (node, event, outcome) in join_all(proposals).await {
            if state.record_outcome(Subject::Member(node), outcome)?
                && let Some(event) = event
            {
                tracing::info!(target: "consul", "{event}");
            }
            self.timings.record(Work::ReconcileMember, started);
        }
        Ok(state.nodes.has_more())
    }

    /// Applies the next due expiry or coordinate update. Returns whether one was due.
    async fn expire_due(&self, state: &mut LeadershipState) -> Result<bool, agent_raft::Error> {
        let started = Instant::now();
        if state.backoff.is_paused(&Subject::Expiry, started) {
            return Ok(false);
        }
        let unix_ms = self.env.clock.unix_ms();
        let due = state
            .expiry
            .next_command(&self.shared.load(), started, unix_ms);
        let Some(command) = due else {
            return Ok(false);
        };
        let is_reap = matches!(command, Command::ReapTombstones { .. });
        self.propose(Subject::Expiry, command, state).await?;
        if is_reap {
            self.timings.record(Work::ReapTombstones, started);
        }
        Ok(true)
    }

    /// Deletes expired ACL tokens at regular intervals. Returns whether there were any.
    async fn delete_expired_tokens(
        &self,
        state: &mut LeadershipState,
    ) -> Result<bool, agent_raft::Error> {
        let now = Instant::now();
        if now < state.token_expiry_at || state.backoff.is_paused(&Subject::ExpiredTokens, now) {
            return Ok(false);
        }
        let unix_ms = self.env.clock.unix_ms();
        let due = self.acl.expired_tokens(self.shared.load().acl(), unix_ms);
        let Some(step) = due else {
            state.token_expiry_at = now + TOKEN_EXPIRY_INTERVAL;
            return Ok(false);
        };
        self.propose(Subject::ExpiredTokens, Command::Acl(step), state)
            .await?;
        Ok(true)
    }

    /// Proposes a command. If it is refused, the reason is logged, and its subject pauses. Returns whether the
    /// command took effect.
    async fn propose(
        &self,
        subject: Subject,
        command: Command,
        state: &mut LeadershipState,
    ) -> Result<bool, agent_raft::Error> {
        state.record_outcome(subject, self.submit(command).await)
    }

    async fn submit(&self, command: Command) -> Result<Outcome, agent_raft::Error> {
        let precondition = match &self.row_locks {
            Some(locks) => locks.lock(&self.consensus, &self.shared, &command).await?,
            None => None,
        };
        let unix_ms = self.env.clock.unix_ms();
        let command = Stamped { unix_ms, command }.encode();
        self.features.check(&self.shared.load(), &command)?;
        self.consensus.propose(command, precondition).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_run_round_robin() {
        let order = |first| Task::in_turn(first).map(|(_, task)| task);
        assert_eq!(order(0).collect::<Vec<_>>(), Task::ALL);
        // A stream of member registrations does not starve expiry.
        let members = Task::in_turn(0).find(|(_, task)| *task == Task::Members);
        let (position, _) = members.unwrap();
        assert_eq!(order(position + 1).next(), Some(Task::Expiry));
        assert_eq!(order(position + 1).last(), Some(Task::Members));
        assert_eq!(order(Task::ALL.len()).next(), Some(Task::ALL[0]));
    }
}
