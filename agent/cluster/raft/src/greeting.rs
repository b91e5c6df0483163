//! Greetings: a server asks the process at another server's address for its identity and its epochs.
//!
//! A server sends greetings at startup, when an address changes, every few seconds, and before it accepts a message from an
//! unknown process. Each greeting has its own connection, so it also shows whether the port can be reached.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Instant as _, RaftMetrics, ServerState};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::admission::{Message, Refusal, Verdict};
use super::consensus::SILENCE_MAX;
use super::contacts::Quorum;
use super::lease::quorum;
use super::log::DiskSpace;
use super::network::Shared as Network;
use super::roll_call::{Presence, RollCall};
use super::wire::Hello;
use super::{RaftId, TypeConfig};

/// Interval at which each other server is greeted.
const INTERVAL: Duration = Duration::from_secs(3);

/// Interval at which a server is greeted after its last greeting failed or reported a problem.
const TROUBLE_INTERVAL: Duration = Duration::from_secs(1);

/// How long another server must keep reporting that it cannot reach this one before the report is believed. After a partition
/// heals, that server needs one [`TROUBLE_INTERVAL`] plus one timeout to notice that it can connect again.
const UNREACHABLE_TIME_MIN: Duration = Duration::from_secs(3);

/// Time between two checks of the roll call while no server responds.
const ROLL_CALL_INTERVAL: Duration = Duration::from_millis(50);

/// The response to a greeting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Greeting {
    pub(super) hello: Hello,
    /// Whether the responder's last greeting to the requester has failed.
    cannot_reach_you: bool,
    /// Whether the responder is a leader that has not heard from a quorum for a long time.
    lost_quorum: bool,
    /// Whether the responder accepts no entries, because its disk is full.
    lacks_space: bool,
}

/// Outcome of the last greeting of a server.
#[derive(Debug, Clone, Copy, Default)]
struct Contact {
    presence: Presence,
    lost_quorum: bool,
    lacks_space: bool,
    /// Since when the other server has reported that it cannot reach this one.
    blocked_since: Option<Instant>,
}

impl Contact {
    fn has_failed(self) -> bool {
        matches!(self.presence, Presence::Absent | Presence::Unresponsive)
    }
}

/// Why the sender of a message is not accepted.
#[derive(Debug, thiserror::Error)]
pub(super) enum VerifyError {
    #[error(
        "the sender claims to be raft server {id}, but does not answer at that server's address {address}"
    )]
    NotAtAddress { id: RaftId, address: SocketAddr },
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// Greets the other servers.
pub(super) struct Greeter {
    network: Arc<Network>,
    metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    contacts: Mutex<BTreeMap<RaftId, Contact>>,
    /// When each server was greeted last.
    greeted: Mutex<BTreeMap<(RaftId, SocketAddr), Instant>>,
    /// Notified when a server must be greeted at once.
    news: Notify,
    /// The servers that have reported their epochs since startup. `None` once the roll call is complete.
    responded: watch::Sender<Option<BTreeSet<RaftId>>>,
    has_join_ended: AtomicBool,
}

impl Greeter {
    /// With `needs_roll_call`, this server takes no part in Raft until [`Self::call_roll`] has ended.
    pub(super) fn new(
        network: Arc<Network>,
        metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
        needs_roll_call: bool,
    ) -> Self {
        Self {
            network,
            metrics,
            contacts: Mutex::default(),
            greeted: Mutex::default(),
            news: Notify::new(),
            responded: watch::Sender::new(needs_roll_call.then(BTreeSet::new)),
            has_join_ended: AtomicBool::new(false),
        }
    }

    /// Returns when the roll call is complete.
    pub(super) async fn call_roll(self: Arc<Self>) {
        let started = Instant::now();
        let mut responses = self.responded.subscribe();
        while !self.is_roll_call_complete() && !self.roll_call(started.elapsed()).is_complete() {
            // Poll, because most inputs of the roll call change without a notification.
            let _ = timeout(ROLL_CALL_INTERVAL, responses.changed()).await;
        }
        self.responded.send_replace(None);
    }

    pub(super) fn is_roll_call_complete(&self) -> bool {
        self.responded.borrow().is_none()
    }

    pub(super) async fn wait_for_roll_call(&self) {
        // The sender is part of `self`, so this cannot fail.
        let _ = self.responded.subscribe().wait_for(Option::is_none).await;
    }

    /// Records that every remembered member and every address of `retry_join` has been tried.
    pub(super) fn record_end_of_join(&self) {
        self.has_join_ended.store(true, Ordering::Relaxed);
    }

    fn roll_call(&self, elapsed: Duration) -> RollCall {
        let responded = self.responded.borrow().clone().unwrap_or_default();
        let voters: BTreeSet<_> = self
            .metrics
            .borrow_watched()
            .membership_config
            .voter_ids()
            .collect();
        let mut call = RollCall {
            has_join_ended: self.has_join_ended.load(Ordering::Relaxed),
            elapsed,
            ..RollCall::default()
        };
        for id in self.servers().into_keys() {
            let group = if voters.contains(&id) {
                &mut call.voters
            } else {
                &mut call.members
            };
            group.push(if responded.contains(&id) {
                Presence::Responded
            } else {
                self.contact(id).presence
            });
        }
        call
    }

    /// Merges the epochs of a process that claims to be `id`, if the roll call is running and `id` is absent from its known
    /// address. Such a server has moved, and gossip may not report its new address until after an election.
    fn learn_from_moved(&self, id: RaftId, hello: &Hello) {
        let is_gone = self.contact(id).presence == Presence::Absent || self.address(id).is_none();
        if is_gone && !self.is_roll_call_complete() {
            self.learn_from_new_process(id, hello);
        }
    }

    fn learn(&self, from: RaftId, hello: &Hello) -> Verdict {
        let hello = Message::Hello {
            from,
            is_peer: self.configured_address(from).is_some(),
            epochs: &hello.epochs,
        };
        self.network.gate.admit_from(from, hello)
    }

    fn learn_from_new_process(&self, id: RaftId, hello: &Hello) {
        if self.learn(id, hello).is_ok() {
            // Save the merged epochs, so that a server whose disk was rolled back still has them after its next restart.
            self.network.gate.epochs.change(|own| own.must_save = true);
        }
        self.responded
            .send_if_modified(|all| all.as_mut().is_some_and(|all| all.insert(id)));
    }

    /// Greets every known server periodically.
    pub(super) async fn run(self: Arc<Self>) {
        let mut greetings = JoinSet::new();
        loop {
            while greetings.try_join_next().is_some() {}
            let now = Instant::now();
            for (id, address) in self.take_due(now) {
                let greeter = self.clone();
                greetings.spawn(async move { greeter.greet(id, address).await });
            }
            tokio::select! {
                biased;
                () = self.news.notified() => {}
                () = sleep_until(now + TROUBLE_INTERVAL) => {}
            }
        }
    }

    /// Greets the server at `address` at once, because it is reported to be back.
    pub(super) fn expect_back(&self, address: SocketAddr) {
        self.greeted
            .lock()
            .retain(|(_, greeted), _| *greeted != address);
        self.news.notify_one();
    }

    /// Checks that the sender of a message is the process at the known address of `id`, and that it shares this server's history.
    /// Returns a token that is cancelled when another process replaces the sender.
    ///
    /// Gossip is the authority on addresses, and it never reassigns the address of an alive member.
    pub(super) async fn verify(
        &self,
        id: RaftId,
        hello: &Hello,
    ) -> Result<CancellationToken, VerifyError> {
        let gate = &self.network.gate;
        // If no address is known for `id`, accept the sender without a greeting. That happens when this server is new or far
        // behind.
        let mut replaced = CancellationToken::new();
        if let Some(address) = self.address(id) {
            if gate.holds(id, address, hello.incarnation).is_none() {
                self.greet(id, address).await;
            }
            replaced = gate.holds(id, address, hello.incarnation).ok_or_else(|| {
                self.learn_from_moved(id, hello);
                VerifyError::NotAtAddress { id, address }
            })?;
        }
        self.learn(id, hello)?;
        Ok(replaced)
    }

    /// Answers the greeting of a process that claims to be `id`. Must not send a request to that process, because the process may
    /// be waiting for this answer.
    pub(super) fn answer(&self, id: RaftId, hello: &Hello, space: &DiskSpace) -> Greeting {
        let has_address = self.address(id).is_some();
        self.network.gate.compare(id, has_address, hello);
        self.learn_from_moved(id, hello);

        let metrics = self.metrics.borrow_watched();
        let leads = metrics.state == ServerState::Leader;
        let term = metrics.current_term;
        let confirmed = quorum(&metrics, &self.network.contacts);
        drop(metrics);
        let silence = match confirmed {
            Quorum::At(confirmed) => Some(confirmed.elapsed()),
            Quorum::OnlyVoter => None,
            // The voters failed right after the election, or a new configuration needs a voter that has never responded.
            Quorum::Missing => self.network.gate.leadership_time(term),
        };
        let lost_quorum = leads && silence > Some(SILENCE_MAX);

        Greeting {
            hello: self.network.gate.hello(),
            cannot_reach_you: self.contact(id).has_failed(),
            lost_quorum,
            lacks_space: space.lacking().is_some(),
        }
    }

    /// Compares this server's history with that of a second process that has the Raft id `id`.
    pub(super) async fn greet_copy(&self, id: RaftId, address: SocketAddr) {
        if let Ok(greeting) = self.network.greet(id, address).await {
            self.network.gate.compare_copy(id, &greeting.hello.epochs);
        }
    }

    /// Whether the leader `id` says that it has lost its quorum.
    pub(super) fn has_lost_quorum(&self, id: RaftId) -> bool {
        self.contact(id).lost_quorum
    }

    /// The servers that say that their disk is full.
    pub(super) fn lacking_space(&self) -> BTreeSet<RaftId> {
        let contacts = self.contacts.lock();
        let lacking = contacts.iter().filter(|(_, contact)| contact.lacks_space);
        lacking.map(|(id, _)| *id).collect()
    }

    /// The servers that this one reaches, but that cannot connect to it.
    pub(super) fn blocked(&self) -> BTreeSet<RaftId> {
        let is_lasting = |since: Instant| since.elapsed() >= UNREACHABLE_TIME_MIN;
        let contacts = self.contacts.lock();
        let blocked = contacts
            .iter()
            .filter(|(_, contact)| contact.blocked_since.is_some_and(is_lasting));
        blocked.map(|(id, _)| *id).collect()
    }

    /// The servers to greet now.
    fn take_due(&self, now: Instant) -> BTreeMap<RaftId, SocketAddr> {
        let mut servers = self.servers();
        self.contacts
            .lock()
            .retain(|id, _| servers.contains_key(id));
        let mut greeted = self.greeted.lock();
        greeted.retain(|(id, address), last| {
            servers.get(id) == Some(address) && now < *last + self.interval(*id)
        });
        servers.retain(|id, address| !greeted.contains_key(&(*id, *address)));
        greeted.extend(servers.iter().map(|(id, address)| ((*id, *address), now)));
        servers
    }

    async fn greet(&self, id: RaftId, address: SocketAddr) {
        let started = Instant::now();
        let answer = self.network.greet(id, address).await;
        let presence = match answer {
            Ok(_) => Presence::Responded,
            Err(_) if self.is_unresponsive(address, started.elapsed()).await => {
                Presence::Unresponsive
            }
            Err(_) => Presence::Absent,
        };

        // The server has moved meanwhile.
        if self.address(id) != Some(address) {
            return;
        }

        let mut contact = Contact {
            presence,
            ..Contact::default()
        };
        if let Ok(Greeting {
            hello,
            cannot_reach_you,
            lost_quorum,
            lacks_space,
        }) = answer
        {
            let gate = &self.network.gate;
            let is_new = gate.holds(id, address, hello.incarnation).is_none();
            gate.set_holder(id, address, hello.incarnation);
            if is_new {
                self.learn_from_new_process(id, &hello);
            } else {
                // Ignore the result, because the gate has already recorded any fork.
                let _ = self.learn(id, &hello);
            }
            let since = self.contact(id).blocked_since.unwrap_or_else(Instant::now);
            contact.blocked_since = cannot_reach_you.then_some(since);
            contact.lost_quorum = lost_quorum;
            contact.lacks_space = lacks_space;
        }

        self.network.gate.record_greeting(id, started);
        self.contacts.lock().insert(id, contact);
    }

    /// Whether a greeting to `address` timed out although a process listens there. `time` is how long the greeting took. Always
    /// `false` after the roll call, which is the only user of this distinction.
    async fn is_unresponsive(&self, address: SocketAddr, time: Duration) -> bool {
        let Network {
            env,
            timeout: limit,
            ..
        } = &*self.network;
        time >= *limit
            && !self.is_roll_call_complete()
            && timeout(*limit, env.net.is_listening(address)).await == Ok(true)
    }

    /// The other servers, from the configuration and from gossip. Empty while this server belongs to no cluster.
    fn servers(&self) -> BTreeMap<RaftId, SocketAddr> {
        if self.network.identity.cluster().is_none() {
            return BTreeMap::new();
        }
        let metrics = self.metrics.borrow_watched();
        let configured = metrics.membership_config.nodes();
        let mut servers: BTreeMap<_, _> = configured.map(|(id, node)| (*id, node.addr)).collect();
        servers.extend(self.network.addresses.load().iter());
        servers.remove(&metrics.id);
        servers
    }

    fn address(&self, id: RaftId) -> Option<SocketAddr> {
        let gossiped = self.network.addresses.load().get(&id).copied();
        gossiped.or_else(|| self.configured_address(id))
    }

    fn configured_address(&self, id: RaftId) -> Option<SocketAddr> {
        let metrics = self.metrics.borrow_watched();
        Some(metrics.membership_config.get_node(&id)?.addr)
    }

    fn interval(&self, id: RaftId) -> Duration {
        let contact = self.contact(id);
        // Only peers are retried faster: an unreachable server that is not a peer may stay in gossip for days.
        let is_missed = contact.has_failed() && self.configured_address(id).is_some();
        if is_missed
            || contact.lost_quorum
            || contact.lacks_space
            || contact.blocked_since.is_some()
        {
            TROUBLE_INTERVAL
        } else {
            INTERVAL
        }
    }

    fn contact(&self, id: RaftId) -> Contact {
        self.contacts.lock().get(&id).copied().unwrap_or_default()
    }
}
