//! Confirms the leadership for linearizable reads without openraft's thread.
//!
//! While every entry of the leader's log is applied, a read only needs a quorum that confirms the leader after the read arrived.
//! The thread that serves reads sends these heartbeats itself, on separate connections. Followers treat them like any other
//! heartbeat.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::type_config::alias::{InstantOf, WatchReceiverOf};
use openraft::{Instant as _, Raft, RaftMetrics};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::TypeConfig;
use super::contacts::Quorum;
use super::lease::{Lease, quorum};
use super::log::LogReader;
use super::network::{Peer, Shared as Network};
use super::state_machine::StateMachine;
use super::types::{LogId, Vote};

/// Time without a read after which the connections are closed.
const IDLE_TIME_MAX: Duration = Duration::from_secs(5);

/// Sends heartbeats for reads.
pub(super) struct DirectConfirmation {
    roles: watch::Receiver<()>,
    metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    log: LogReader,
    network: Arc<Network>,
    lease: Arc<Lease>,
    senders: Mutex<Option<Senders>>,
}

/// One heartbeat task for each other voter. The tasks end when this struct is dropped.
struct Senders {
    /// The leader's vote and the log id of the configuration for which the tasks were started.
    started_for: (Vote, Option<LogId>),
    asked: watch::Sender<()>,
}

impl DirectConfirmation {
    pub(super) fn new(
        raft: &Raft<TypeConfig, StateMachine>,
        roles: watch::Receiver<()>,
        log: LogReader,
        network: Arc<Network>,
        lease: Arc<Lease>,
    ) -> Self {
        Self {
            roles,
            metrics: raft.metrics(),
            log,
            network,
            lease,
            senders: Mutex::default(),
        }
    }

    /// Returns `true` once a quorum has confirmed, after this call began, that this server is the leader, and its state machine
    /// holds every committed entry. After `false`, the caller must fall back to openraft's read index.
    pub(super) async fn confirm(&self) -> bool {
        let mut roles = self.roles.clone();
        roles.mark_unchanged();
        let asked = InstantOf::<TypeConfig>::now();
        let last = self.log.last();
        let contacts = &self.network.contacts;
        let vote = {
            let metrics = self.metrics.borrow_watched();
            // A single voter has no peers to ask.
            let has_others = matches!(quorum(&metrics, contacts), Quorum::At(_));
            if !has_others || !self.lease.needs_only_confirmation(&metrics, last, asked) {
                return false;
            }
            self.ask(&metrics);
            metrics.vote
        };
        let is_confirmed = || {
            let metrics = self.metrics.borrow_watched();
            metrics.vote == vote && quorum(&metrics, contacts).has_confirmed_since(asked)
        };
        tokio::select! {
            biased;
            () = contacts.wait_until(is_confirmed) => true,
            _ = roles.changed() => false,
            () = sleep(self.lease.usable()) => false,
        }
    }

    /// Asks each other voter's task to send a heartbeat. The task sends it as soon as the voter has answered the previous one.
    fn ask(&self, metrics: &RaftMetrics<TypeConfig>) {
        let membership = &metrics.membership_config;
        let now = (metrics.vote, *membership.log_id());
        let mut senders = self.senders.lock();
        senders.take_if(|senders| senders.started_for != now);
        let senders = senders.get_or_insert_with(|| {
            let asked = watch::Sender::new(());
            for id in membership.voter_ids().filter(|id| *id != metrics.id) {
                if let Some(node) = membership.get_node(&id) {
                    let peer = Peer::new(self.network.clone(), id, node);
                    let sending = send_heartbeats(peer, metrics.vote, asked.subscribe());
                    agent_env::for_all_requests(|| tokio::spawn(sending));
                }
            }
            Senders {
                started_for: now,
                asked,
            }
        });
        senders.asked.send_replace(());
    }
}

async fn send_heartbeats(mut peer: Peer, vote: Vote, mut asked: watch::Receiver<()>) {
    while asked.changed().await.is_ok() {
        peer.send_heartbeat(vote).await;
        while let Ok(Ok(())) = timeout(IDLE_TIME_MAX, asked.changed()).await {
            peer.send_heartbeat(vote).await;
        }
        peer.disconnect();
    }
}
