//! The handle on Raft that the rest of the agent uses. It exposes no openraft types.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::type_config::alias::{InstantOf, WatchReceiverOf};
use openraft::{Config, Instant as _, Raft, ServerState, SnapshotPolicy};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::batch::{Precondition, ProposalBatcher, ReadIndexBatcher};
use super::confirmation::DirectConfirmation;
use super::contacts::{Contacts, Quorum};
use super::epochs::Epochs;
use super::epochs::store as epochs;
use super::error::{Error, stopped};
use super::gate::Gate;
use super::greeting::Greeter;
use super::identity::{self, Identity};
use super::inspect::Inspector;
use super::lease::{Lease, leads_with_own_entry, quorum};
use super::log::{DiskSpace, LogReader};
use super::network::{AddressBook, Factory, Shared as NetworkShared};
use super::recovery::QuorumRecovery;
use super::scrub::{FileState, Scrub, Scrubber};
use super::service::Service;
use super::state_machine::StateMachine;
use super::status::{Status, StatusWatch};
use super::storage::Storage;
use super::supervisor::Supervisor;
use super::telemetry::Telemetry;
use super::{PeerNode, RaftId, TypeConfig, compaction, election, log, recovery, snapshot};
use crate::SharedStore;
use crate::transport::{Pool, Purpose, Reconnects, Versions};
use agent_env::Env;
use agent_metrics::Metrics;
use agent_state::Outcome;
use agent_types::repair::Repair;

mod membership;
mod other_servers;
mod probes;
mod transfer;

/// Maximum time without contact before a leader, or its quorum, counts as lost. It is far longer than the heartbeat interval and
/// than any pause of a busy machine. If a quorum is available, it elects a new leader before this time has passed.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Timing and size limits of Raft. `docs/internals/consensus.md` explains the defaults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// Interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// Minimum time that a follower waits after the leader's lease has expired before it starts an election.
    pub election_timeout_min: Duration,
    /// Maximum time that a follower waits after the leader's lease has expired before it starts an election. Also the length of
    /// the lease.
    pub election_timeout_max: Duration,
    /// Number of entries after which a snapshot is taken, if the log is by then at least as large as the last snapshot.
    pub snapshot_threshold: u64,
    /// Size in bytes of the log files since the last snapshot that triggers a new snapshot, regardless of the number of entries.
    /// If the last snapshot is larger, its size is the threshold.
    pub snapshot_log_bytes: u64,
    /// Number of entries that stay in the log after a snapshot, for followers that lag behind.
    pub trailing_logs: u64,
    /// Maximum size in bytes of the log files that are kept only for `trailing_logs`; `None` for no limit.
    pub trailing_log_bytes: Option<u64>,
    /// Makes this server the only voter after a permanent loss of quorum, if its log matches.
    pub recovery: Option<QuorumRecovery>,
    /// ID of this node. With it, a damaged Raft identity is rebuilt from the Raft configuration.
    pub node_id: uuid::Uuid,
}

impl Options {
    /// Options for `performance.raft_multiplier`, from 1 (fastest) to 10. The default is 5, as in Consul; 1 means 0.6
    /// and 10 means 1.5 times the default timing.
    pub fn with_multiplier(multiplier: u32) -> Self {
        let scaled = |ms: u64| Duration::from_millis(ms) * (multiplier + 5) / 10;
        Self {
            heartbeat: scaled(60),
            election_timeout_min: scaled(200),
            election_timeout_max: scaled(400),
            snapshot_threshold: 16384,
            // A quarter of a small, 1 GB volume. The log reaches this size before `snapshot_threshold` if entries average more
            // than 16 KiB.
            snapshot_log_bytes: 256 * 1024 * 1024,
            trailing_logs: 10240,
            // Enough for several entries of the maximum size, or for all `trailing_logs` entries at up to 6 KiB each.
            trailing_log_bytes: Some(64 * 1024 * 1024),
            recovery: None,
            node_id: uuid::Uuid::nil(),
        }
    }
}

/// Error that prevents Raft from starting.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be created.
    #[error("cannot create {path}: {source}")]
    CreateFolder {
        /// The directory.
        path: std::path::PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] log::Error),
    /// A snapshot cannot be read.
    #[error(transparent)]
    Snapshot(#[from] snapshot::Error),
    /// The log has been purged, and no snapshot has the purged entries.
    #[error(
        "corrupt snapshot: {directory} lacks the snapshot with the entries up to index {index}"
    )]
    MissingSnapshot {
        /// The directory of the snapshots.
        directory: std::path::PathBuf,
        /// Index of the last purged entry.
        index: u64,
    },
    /// There is a snapshot, but no log.
    #[error("corrupt log: {0} has no segment, although there is a snapshot")]
    MissingLog(std::path::PathBuf),
    /// The Raft identity cannot be read.
    #[error(transparent)]
    Identity(#[from] identity::Error),
    /// The epochs cannot be read.
    #[error(transparent)]
    Epochs(#[from] epochs::Error),
    /// The snapshot and the log cannot be applied.
    #[error("cannot rebuild the damaged raft identity: {0}")]
    Replay(#[source] std::io::Error),
    /// `peers.json` cannot be applied.
    #[error(transparent)]
    Recovery(#[from] recovery::Error),
    /// openraft rejects the configuration or the stored state.
    #[error("raft cannot start: {0}")]
    Raft(String),
}

impl StartError {
    /// Whether a file is corrupt. Data written by a newer release does not count as corrupt.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Log(error) => error.is_damage(),
            Self::Snapshot(error) => error.is_damage(),
            Self::Identity(error) => error.is_damage(),
            Self::Epochs(error) => error.is_damage(),
            Self::MissingSnapshot { .. } | Self::MissingLog(_) => true,
            Self::CreateFolder { .. } | Self::Replay(_) | Self::Recovery(_) | Self::Raft(_) => {
                false
            }
        }
    }
}

/// A running Raft server. Cloning is cheap.
#[derive(Clone)]
pub struct Consensus {
    raft: Raft<TypeConfig, StateMachine>,
    identity: Arc<Identity>,
    service: Arc<Service>,
    log_failed: watch::Receiver<Option<Arc<log::Error>>>,
    disk_space: watch::Receiver<DiskSpace>,
    addresses: AddressBook,
    network: Arc<NetworkShared>,
    greeter: Arc<Greeter>,
    supervisor: Arc<Supervisor>,
    lease: Arc<Lease>,
    contacts: Arc<Contacts>,
    proposals: Arc<ProposalBatcher>,
    /// A separate batcher for the proposals of the leader's background tasks. A batch runs on the thread of its first proposal,
    /// so a shared batcher could run these proposals on a request thread, which must not happen.
    timer_proposals: Arc<ProposalBatcher>,
    confirmations: Arc<ReadIndexBatcher>,
    telemetry: Arc<Telemetry>,
    /// openraft's metrics. They expose Raft's state without a message to openraft's thread.
    metrics: WatchReceiverOf<TypeConfig, openraft::RaftMetrics<TypeConfig>>,
    /// Notified when the leader, the role or the configuration changes. Closed when Raft has stopped.
    roles: watch::Receiver<()>,
    reader: LogReader,
    /// Held while the configuration is changed.
    changes: Arc<tokio::sync::Mutex<()>>,
    scrub: Arc<Scrub>,
    tasks: Arc<[AbortOnDropHandle<()>; 7]>,
}

impl Consensus {
    /// Opens the data in `folder` (`DATA/raft`) and starts Raft. Does not form a cluster.
    ///
    /// The future is boxed so that openraft is compiled in this crate, and not again in each crate that awaits the future.
    pub fn start<'a>(
        env: &'a Env,
        folder: &'a Path,
        options: Options,
        addresses: AddressBook,
        versions: Arc<Versions>,
        shared: Arc<SharedStore>,
        metrics: Arc<Metrics>,
    ) -> BoxFuture<'a, Result<Self, StartError>> {
        Box::pin(Self::start_unboxed(
            env, folder, options, addresses, versions, shared, metrics,
        ))
    }

    async fn start_unboxed(
        env: &Env,
        folder: &Path,
        options: Options,
        addresses: AddressBook,
        versions: Arc<Versions>,
        shared: Arc<SharedStore>,
        metrics: Arc<Metrics>,
    ) -> Result<Self, StartError> {
        let Storage {
            log,
            snapshots,
            identity,
            epochs,
            has_data,
            repaired,
        } = Storage::open(env, folder, options.node_id)?;
        let unsaved = epochs.watch();
        let request = options.recovery;
        let log =
            recovery::recover(env, folder, &identity, log, &snapshots, &epochs, request).await?;

        let log_failed = log.failed();
        let disk_space = log.disk_space();
        let contacts = Arc::new(Contacts::default());
        let telemetry = Telemetry::new(metrics, env.clock.clone());
        let lease = Arc::new(Lease::new(options.election_timeout_max));
        let incarnation = env.random.next_u64();
        let network = Arc::new(NetworkShared {
            env: env.clone(),
            identity: identity.clone(),
            gate: Gate::new(incarnation, epochs.clone(), log.reader()),
            addresses: addresses.clone(),
            votes: Pool::new(
                env.net.clone(),
                env.random.clone(),
                versions.clone(),
                Purpose::Raft,
            ),
            versions,
            reconnects: Reconnects::new(env.random.clone()),
            replaced: ArcSwap::default(),
            contacts: contacts.clone(),
            lease: lease.clone(),
            freshness: parking_lot::Mutex::default(),
            telemetry: telemetry.clone(),
            timeout: options.election_timeout_max * 2,
        });

        let machine = StateMachine::new(shared, snapshots.clone(), epochs.clone(), incarnation);
        let reader = log.reader();
        // A server with data may have confirmed a leader just before it stopped, so it must neither vote nor campaign until that
        // lease has expired.
        let vote_delay = has_data.then_some(options.election_timeout_max);
        let config = Arc::new(
            config(options, vote_delay.is_none())
                .validate()
                .map_err(|e| StartError::Raft(e.to_string()))?,
        );

        let factory = Factory(network.clone());
        let started = tokio::time::Instant::now();
        let raft = Raft::new(identity.raft_id(), config, factory, log, machine)
            .await
            .map_err(|e| StartError::Raft(e.to_string()))?;
        if snapshots.latest_bytes() > 0 {
            telemetry.record_restore(started.elapsed());
        }

        // A recovered server skips the roll call: the administrator has decided to continue with its disk.
        let needs_roll_call = has_data && !epochs.read(Epochs::is_recovering);
        // Wait for Raft's core to start, because the roll call reads the voters from its metrics.
        let _ = raft.with_raft_state(|_| ()).await;
        let greeter = Arc::new(Greeter::new(
            network.clone(),
            raft.metrics(),
            needs_roll_call,
        ));
        let service = Service::new(
            network.clone(),
            greeter.clone(),
            raft.clone(),
            disk_space.clone(),
            snapshots.clone(),
            vote_delay,
        );

        let supervisor = Arc::new(Supervisor {
            raft: raft.clone(),
            network: network.clone(),
            greeter: greeter.clone(),
            log: reader.clone(),
            lease: lease.clone(),
            disk_space: disk_space.clone(),
            progress: parking_lot::Mutex::default(),
        });

        let abstains_until = tokio::time::Instant::now() + vote_delay.unwrap_or_default();
        let scrub = Arc::new(Scrub::new(telemetry.clone()));
        for damage in repaired {
            scrub.record_rewrite(damage, env.clock.unix_ms());
        }
        let scrubber = Scrubber {
            env: env.clone(),
            directory: folder.to_owned(),
            raft: raft.clone(),
            log: reader.clone(),
            disk_space: disk_space.clone(),
            snapshots: snapshots.clone(),
            identity: identity.clone(),
            epochs: epochs.clone(),
            scrub: scrub.clone(),
        };
        let compaction = compaction::follow(
            raft.clone(),
            reader.clone(),
            snapshots,
            disk_space.clone(),
            options,
        );

        let (role_changes, roles) = watch::channel(());
        let tasks = [
            agent_env::spawn(supervisor.clone().run(abstains_until)),
            agent_env::spawn(compaction),
            agent_env::spawn(election::follow_roles(
                raft.clone(),
                network.clone(),
                role_changes,
            )),
            agent_env::spawn(epochs.keep_saved(unsaved)),
            agent_env::spawn(greeter.clone().run()),
            agent_env::spawn(greeter.clone().call_roll()),
            agent_env::spawn(scrubber.run()),
        ];
        let direct = DirectConfirmation::new(
            &raft,
            roles.clone(),
            reader.clone(),
            network.clone(),
            lease.clone(),
        );

        Ok(Self {
            metrics: raft.metrics(),
            roles,
            reader,
            proposals: ProposalBatcher::new(raft.clone(), telemetry.clone()),
            timer_proposals: ProposalBatcher::new(raft.clone(), telemetry.clone()),
            telemetry,
            confirmations: ReadIndexBatcher::new(raft.clone(), direct),
            contacts,
            raft,
            identity,
            service: Arc::new(service),
            log_failed,
            disk_space,
            tasks: Arc::new(tasks.map(AbortOnDropHandle::new)),
            addresses,
            network,
            greeter,
            supervisor,
            lease,
            changes: Arc::default(),
            scrub,
        })
    }

    /// The Raft identity of this server.
    pub fn identity(&self) -> &Arc<Identity> {
        &self.identity
    }

    /// Handles the messages of other servers.
    pub fn service(&self) -> &Arc<Service> {
        &self.service
    }

    /// Whether this server has any Raft state: a vote, a log or a snapshot.
    pub async fn is_initialized(&self) -> Result<bool, Error> {
        self.raft
            .is_initialized()
            .await
            .map_err(|e| Error::Stopped(e.to_string()))
    }

    /// Forms a new cluster of `members`, which include this server. Only a server without Raft state can do so.
    pub async fn form(&self, members: BTreeMap<RaftId, PeerNode>) -> Result<(), Error> {
        self.raft
            .initialize(members)
            .await
            .map_err(|e| Error::Refused(e.to_string()))
    }

    /// The current state of Raft. Copies the whole configuration: do not call it for each request.
    pub fn status(&self) -> Status {
        self.supervisor.status()
    }

    /// An [`Inspector`] of this server's state and log.
    pub fn inspector(&self) -> Inspector {
        let metrics = self.raft.metrics();
        Inspector::new(self.identity.clone(), metrics, self.reader.clone())
    }

    /// Whether this server believes that it is the leader. `false` while its disk is too full to store even a vote.
    pub fn leads(&self) -> bool {
        self.metrics.borrow_watched().state == ServerState::Leader && !self.is_blocked()
    }

    /// The leader, as far as this server knows.
    pub fn leader(&self) -> Option<RaftId> {
        let leader = self.metrics.borrow_watched().current_leader;
        if !self.is_blocked() {
            return leader;
        }
        let other = leader.filter(|id| *id != self.identity.raft_id());
        self.service.refused_leader().or(other)
    }

    /// Rereads this server's files at full speed, and replaces those that are damaged.
    pub async fn verify_files(&self) -> FileState {
        self.scrub.verify().await
    }

    /// As [`Self::verify_files`], without waiting for the result.
    pub fn begin_to_verify_files(&self) {
        self.scrub.request();
    }

    /// The verification state of this server's files.
    pub fn file_state(&self) -> FileState {
        self.scrub.state()
    }

    /// Watches the most recent repair of this server's data since the process started.
    pub fn watch_repairs(&self) -> watch::Receiver<Option<Repair>> {
        self.scrub.watch_repairs()
    }

    /// Records a repair that preceded the start of Raft.
    pub fn record_repair(&self, repair: Repair) {
        self.scrub.record(repair);
    }

    /// Watches the disk space of the log.
    pub fn disk_space(&self) -> watch::Receiver<DiskSpace> {
        self.disk_space.clone()
    }

    fn is_blocked(&self) -> bool {
        self.disk_space.borrow().is_blocked()
    }

    /// The number of proposals that this server has committed since it started, and the sum of their commit times.
    pub fn commit_totals(&self) -> (u64, Duration) {
        self.telemetry.commit_totals()
    }

    /// Refuses proposals while the disk is full.
    fn check_disk_space(&self) -> Result<(), Error> {
        match self.disk_space.borrow().lacking() {
            Some(why) => Err(Error::NoRoom(why.to_string())),
            None => Ok(()),
        }
    }

    /// Address of the leader, from gossip if gossip knows it, and otherwise from the Raft configuration. Returns `None` until
    /// this process has heard from the leader at that address. A server on a copied disk remembers the original cluster's leader,
    /// and must not forward requests to it.
    pub fn leader_address(&self) -> Option<std::net::SocketAddr> {
        let leader = self.leader()?;
        let metrics = self.metrics.borrow_watched();
        let gossiped = self.addresses.load().get(&leader).copied();
        let address =
            gossiped.or_else(|| Some(metrics.membership_config.get_node(&leader)?.addr))?;
        let term = metrics.current_term;
        let is_own = leader == metrics.id;
        drop(metrics);
        let is_heard = || {
            let gate = &self.network.gate;
            if self.service.refused_leader() == Some(leader) {
                return gate.may_lead(leader, address, gate.epochs.read(Epochs::last_term));
            }
            self.service.last_append().is_some() && gate.may_lead(leader, address, term)
        };
        (is_own || is_heard()).then_some(address)
    }

    /// Calls `check` now and after every change of the status until it returns a value.
    pub async fn wait_until<T>(&self, mut check: impl FnMut(&Status) -> Option<T>) -> T {
        let mut metrics = self.raft.metrics();
        loop {
            // Marks the present value as seen before it is read, so that no change is missed between the two.
            drop(metrics.borrow_and_update());
            if let Some(result) = check(&self.status()) {
                return result;
            }
            if metrics.changed().await.is_err() {
                // Raft has stopped, so the status will never change again.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Address of a server in the configuration: from gossip if known there, else from the configuration.
    pub fn address(&self, id: RaftId, status: &Status) -> Option<std::net::SocketAddr> {
        let gossiped = self.addresses.load().get(&id).copied();
        gossiped.or_else(|| status.peers.get(&id).map(|node| node.addr))
    }

    /// Resets the reconnect backoff for the server at `address`, which is reported to be back.
    pub fn expect_back(&self, address: std::net::SocketAddr) {
        self.network.reconnects.reset(address);
        self.greeter.expect_back(address);
    }

    /// Reopens the connections to other servers after the connection settings have changed.
    pub fn replace_connections(&self) {
        self.network.replace_connections();
    }

    /// Time since the last message from the leader; `None` if there has never been one. The leader itself reports zero while it
    /// hears from a quorum. After a long silence it reports the length of that silence, because the others may have elected
    /// another leader.
    pub fn last_contact(&self) -> Option<Duration> {
        let metrics = self.metrics.borrow_watched();
        // Do not use `leads()`: it is false while a leader waits for disk space, but that server must count as the leader here.
        if metrics.state != ServerState::Leader {
            return self.service.last_append().map(|at| at.elapsed());
        }
        let silence = match quorum(&metrics, &self.contacts) {
            Quorum::At(confirmed) => InstantOf::<TypeConfig>::now() - confirmed,
            Quorum::OnlyVoter => Duration::ZERO,
            // No quorum has confirmed this leader yet: the voters may have failed right after the election.
            Quorum::Missing => self.service.last_append()?.elapsed(),
        };
        Some(if silence > SILENCE_MAX {
            silence
        } else {
            Duration::ZERO
        })
    }

    /// Time since this server's state was last known to have every committed entry. `None` until this process has caught
    /// up with a leader: its state may be empty, and must not be used for reads (safety rule 15).
    pub fn state_age(&self) -> Option<Duration> {
        let metrics = self.metrics.borrow_watched();
        let leads = leads_with_own_entry(&metrics);
        let applied = metrics.last_applied;
        drop(metrics);
        if leads {
            return self.last_contact();
        }
        let current_at = self
            .network
            .freshness
            .lock()
            .current_at(applied.map(|id| id.index));
        current_at.map(|at| at.elapsed())
    }

    /// Whether this server knows a leader that has a quorum. After a loss of quorum, Raft itself keeps reporting the last leader,
    /// because no new leader can be elected and the remaining followers still receive its heartbeats.
    pub fn has_active_leader(&self) -> bool {
        let silence = self.last_contact();
        let is_recent = silence.is_some_and(|silence| silence <= SILENCE_MAX);
        (is_recent || self.service.refused_leader().is_some())
            && self
                .leader()
                .is_some_and(|leader| !self.greeter.has_lost_quorum(leader))
    }

    /// Watches the status for changes from now on.
    pub fn watch(&self) -> StatusWatch {
        StatusWatch::new(&self.raft, &self.roles)
    }

    /// Waits until the log or Raft has failed and returns the reason. The process must then stop.
    pub async fn failure(&self) -> String {
        let mut failed = self.log_failed.clone();
        let log = async {
            loop {
                if let Some(why) = failed.borrow_and_update().clone() {
                    return why.to_string();
                }
                if failed.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        tokio::select! {
            why = log => why,
            why = self.fatal() => why,
        }
    }

    /// Waits until openraft has stopped with an error.
    async fn fatal(&self) -> String {
        let mut roles = self.roles.clone();
        while roles.changed().await.is_ok() {}
        let state = self.metrics.borrow_watched().running_state.clone();
        match state {
            Err(fatal) => fatal.to_string(),
            Ok(()) => std::future::pending().await,
        }
    }

    /// Proposes an encoded command. Returns its outcome once it is committed and applied on this server. Every server must be able to
    /// apply the command, so check it with the leader's `FeatureGate` first.
    ///
    /// Not cancel safe: a dropped call may still be committed.
    pub async fn propose(
        &self,
        command: Bytes,
        precondition: Option<Box<Precondition>>,
    ) -> Result<Outcome, Error> {
        self.check_disk_space()?;
        let batcher = if agent_env::is_timers_thread() {
            &self.timer_proposals
        } else {
            &self.proposals
        };
        // The sender is dropped without a response only when the runtime stops. The outcome is then unknown.
        let outcome = batcher.enqueue(command, precondition).await;
        outcome.unwrap_or(Err(Error::Unknown))
    }

    /// Ensures that this server is the leader and that its state machine holds every write that was acknowledged before
    /// the call.
    ///
    /// If `quorum` is true, a quorum must confirm the leadership. Otherwise a valid leader lease is enough (see `lease`).
    pub async fn linearize(&self, quorum: bool) -> Result<(), Error> {
        if !quorum && self.leased(|| ()).is_some() {
            return Ok(());
        }
        self.confirmations.confirm().await
    }

    /// Returns the result of `view` if the leader's lease guarantees that the state machine holds every write that was
    /// acknowledged before the call. Otherwise returns `None`, and the caller must use [`Consensus::linearize`]. Sends no
    /// messages and does not wait.
    pub fn leased<T>(&self, view: impl FnOnce() -> T) -> Option<T> {
        let active = self
            .lease
            .active(&self.metrics.borrow_watched(), &self.contacts)?;
        let view = view();
        // The lease is checked after `view`: while it is valid, no other server can have acknowledged a write, so the
        // result is not stale.
        let now = InstantOf::<TypeConfig>::now();
        self.lease.is_valid(&active, now).then_some(view)
    }

    /// The current term.
    pub fn term(&self) -> u64 {
        self.metrics.borrow_watched().current_term
    }

    /// Takes a snapshot and purges the log up to it, unless the log already starts after the current configuration.
    async fn compact_log(&self) -> Result<(), Error> {
        let status = self.status();
        if status
            .purged
            .is_some_and(|purged| purged >= status.membership_index)
        {
            return Ok(());
        }

        let stopped = |fatal| stopped(&fatal);
        let membership_index = status.membership_index;
        let upto = loop {
            // openraft ignores this trigger while a snapshot is in progress, and that snapshot may predate the configuration.
            self.raft.trigger().snapshot().await.map_err(stopped)?;
            let taken = self.wait_until(|status| match status.snapshot {
                Some((index, _)) if index >= membership_index => Some(Some(index)),
                _ => (!status.is_leader()).then_some(None),
            });
            if let Ok(taken) = tokio::time::timeout(compaction::CHECK_INTERVAL, taken).await {
                break taken.ok_or(Error::NotLeader)?;
            }
        };

        self.raft.trigger().purge_log(upto).await.map_err(stopped)?;
        self.wait_until(|status| {
            (status.purged.is_some_and(|purged| purged >= upto) || !status.is_leader())
                .then_some(())
        })
        .await;
        Ok(())
    }

    /// Stops Raft. Data on disk stays; other servers are not informed.
    pub async fn shutdown(&self) {
        for task in self.tasks.iter() {
            task.abort();
        }
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(target: "raft", "raft did not stop cleanly: {error}");
        }
    }
}

fn config(options: Options, elect: bool) -> Config {
    let ms = |duration: Duration| duration.as_millis() as u64;
    Config {
        cluster_name: "consul".to_owned(),
        heartbeat_interval: ms(options.heartbeat),
        election_timeout_min: ms(options.election_timeout_min),
        election_timeout_max: ms(options.election_timeout_max),
        // `compaction.rs` takes snapshots and purges the log. openraft would purge by the number of entries alone.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: options.snapshot_threshold.max(options.trailing_logs),
        enable_elect: elect,
        enable_pre_vote: Some(true),
        // Otherwise a restarted leader would campaign at once, before the roll call has shown whether its disk was rolled back.
        enable_leader_restore: Some(false),
        // Resend entries to a follower whose disk was rolled back. The rules in `admission` keep that follower's vote safe.
        allow_log_reversion: Some(true),
        // When this queue is full, callers wait.
        api_channel_size: Some(2048),
        notification_channel_size: Some(1024),
        // A full state machine queue also blocks heartbeats. The queue therefore has room for several seconds of commits, in case
        // one command is slow to apply.
        state_machine_channel_size: Some(16384),
        backoff: Some("20ms 40ms 80ms ...500ms".to_owned()),
        ..Config::default()
    }
}

#[cfg(test)]
mod openraft_tests;
#[cfg(test)]
mod tests;
