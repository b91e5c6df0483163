//! The task that owns foca, the UDP socket and the timers. Handles and streams send it commands.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use foca::{Incarnation, OwnedNotification, Timer, TimerToken};
use futures::future::{BoxFuture, FutureExt as _};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use uuid::Uuid;

use super::codec::{DATAGRAM_MAX, Digest, Entry, Exchange, FrameKind, decode_datagram, sender_of};
use super::events::MemberView;
use super::foca_codec::Codec;
use super::identity::Identity;
use super::known_servers::{KnownServer, KnownServers};
use super::metadata::SharedMetadata;
use super::refusal::Refusal;
use super::snapshot::{KnownMember, Snapshot, Writer};
use super::swim::{Due, Health, Outbox, Size, SuspectCheck, Swim, Timers, config};
use super::user::UserEvent;
use super::{Event, JoinError, Settings, Shared, Tags};
use agent_env::{Datagrams, Env};
use agent_types::coordinate::Vivaldi;

mod clusters;
mod compare;
mod exchange;
mod fetch;
mod leave;
mod local;
mod moves;
mod publish;
mod reap;
mod reconnect;
mod suspicion;

/// Maximum number of datagrams handled in a row before due timers run. Datagrams go first, so that a response waiting in the
/// socket is seen before its timeout fires.
const BURST: u32 = 64;
/// Maximum size of a pool that gossips changes immediately. In a larger pool, that would flood the network when many members
/// change together, and the next gossip round comes soon anyway.
const SMALL_POOL: usize = 16;
/// How long changes are collected before the snapshot is written.
const SNAPSHOT_DELAY: Duration = Duration::from_millis(250);
/// Pause after a socket error.
const SOCKET_PAUSE: Duration = Duration::from_millis(10);
/// Start value of this node's clock. It is far above zero, so that events from before the start can be given a time too.
const EPOCH: Duration = Duration::from_secs(1 << 32);

/// A command to the driver, from a handle, a stream or one of its own tasks.
pub(crate) enum Command {
    /// Builds the request for a state exchange, and returns it.
    Request {
        kind: FrameKind,
        to: Option<Uuid>,
        reply: oneshot::Sender<Exchange>,
    },
    /// Merges the response to a join. Returns the reason if it is refused.
    Joined {
        answer: Exchange,
        reply: oneshot::Sender<Result<(), Refusal>>,
    },
    /// Moves this client to another cluster, unless one of its servers is alive.
    MoveTo {
        cluster: Uuid,
        reply: oneshot::Sender<()>,
    },
    /// Answers the request of another member, or returns the reason for refusing it.
    Answer {
        kind: FrameKind,
        request: Exchange,
        reply: oneshot::Sender<Result<Exchange, Refusal>>,
    },
    /// Compares the state with that of a member.
    #[cfg(feature = "hollow")]
    Compare { with: Identity },
    /// Changes the tags of this node.
    UpdateTags {
        change: Box<dyn FnOnce(&mut Tags) + Send>,
        reply: oneshot::Sender<()>,
    },
    /// Adds a tag, and waits until some members have confirmed it.
    AnnounceTag {
        name: &'static str,
        value: String,
        reply: oneshot::Sender<()>,
    },
    /// Announces that this node is about to leave.
    AnnounceLeaving { reply: oneshot::Sender<()> },
    /// Announces that this node has left, and stops taking part.
    Leave { reply: oneshot::Sender<()> },
    /// The second step of `Leave`. It runs once other members have been told of the leave.
    Depart { reply: oneshot::Sender<()> },
    /// Forces a failed member into the left state, or removes it. Returns whether a member has this name.
    ForceLeave {
        name: String,
        prune: bool,
        reply: oneshot::Sender<bool>,
    },
    /// Sends a user event to all members, including this one.
    Fire {
        event: UserEvent,
        reply: oneshot::Sender<()>,
    },
    /// Returns the members to contact after a restart.
    KnownMembers {
        reply: oneshot::Sender<Vec<(Uuid, KnownMember)>>,
    },
    /// Returns the remembered servers.
    KnownServers {
        reply: oneshot::Sender<Vec<(Uuid, KnownServer)>>,
    },
    /// Returns the gossip addresses of the remembered servers, and of those from before a leave.
    RememberedAddresses {
        reply: oneshot::Sender<BTreeMap<Uuid, SocketAddr>>,
    },
    /// An exchange that the driver started has ended.
    Exchanged {
        purpose: ExchangePurpose,
        result: Result<Exchange, JoinError>,
    },
    /// Reports the results of probing the old addresses of members that claim to have moved.
    Probed {
        moves: Vec<moves::Move>,
        /// The exchange that waits for the probes.
        waiting: Option<Box<Command>>,
    },
    /// A liveness probe: the reply shows that the driver is running.
    Probe { reply: oneshot::Sender<()> },
    /// Result of writing a snapshot.
    SnapshotWritten(std::io::Result<()>),
    /// Stops without notifying other members.
    Shutdown { reply: oneshot::Sender<()> },
}

/// Why the driver started an exchange.
#[derive(Debug)]
pub(crate) enum ExchangePurpose {
    /// No follow-up is needed.
    Routine,
    /// Comparing the state of two members.
    Compare { with: Identity, sent: Digest },
    /// Comparing one page of the member list.
    Page { with: Identity, number: u32 },
    /// Fetching a missing record.
    Fetch { id: Uuid, attempt: u32 },
    /// Checking whether a suspected member is alive.
    SuspectCheck(SuspectCheck),
    /// Looking for a member that has failed or is missing.
    Reconnect(reconnect::Target),
    /// Contacting a member of another cluster, so that both sides report the conflict.
    Confront,
}

/// This node's progress in leaving the pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Running,
    /// Has announced that it will leave.
    Leaving,
    /// Is announcing that it has left.
    Departing,
    /// No longer takes part.
    Left,
}

/// State of the driver.
pub(crate) struct Driver {
    env: Env,
    settings: Arc<Settings>,
    shared: Arc<Shared>,
    swim: Swim,
    outbox: Outbox,
    /// Incarnation of this node, updated by the codec.
    incarnation: Arc<AtomicU16>,
    /// Identity of this node as last announced; foca may have changed it since.
    identity: Identity,
    instance: u64,
    metadata: SharedMetadata,
    vivaldi: Vivaldi,
    view: MemberView,
    socket: Arc<dyn Datagrams>,
    timers: Timers,
    health: Health,
    phase: Phase,
    /// Commands from handles. The driver stops when all handles are dropped.
    commands: mpsc::Receiver<Command>,
    /// Commands from the driver's own tasks and from streams.
    requests: mpsc::Receiver<Command>,
    requests_in: mpsc::Sender<Command>,
    tasks: JoinSet<()>,
    started: Instant,
    /// Members whose published state may be out of date.
    touched: BTreeSet<Uuid>,
    /// Members whose record (their tags) is being fetched.
    fetching: BTreeSet<Uuid>,
    /// Whether another member is being asked for all missing records.
    fetching_all: bool,
    /// foca's current timer token. Timers with another token are stale.
    token: TimerToken,
    /// Suspects that are being checked over TCP.
    checking: BTreeSet<Uuid>,
    /// Deaths that other members have reported. They are checked once the running checks have finished.
    unchecked: BTreeMap<Uuid, (Identity, Incarnation)>,
    comparisons: compare::Comparisons,
    retention: reap::Retention,
    /// Updates that give a member a new address. They are held back until its old address has been probed.
    held: BTreeMap<Uuid, Entry>,
    /// The times at which this node rejoined after being declared dead.
    rejoins: Vec<Instant>,
    /// The pool size for which foca is currently configured.
    sized_for: Size,
    known_members: BTreeMap<Uuid, KnownMember>,
    known_servers: KnownServers,
    /// The servers that this node knew when it left the pool. Kept until it meets a server again.
    former_servers: KnownServers,
    /// The clusters that this client has left in order to join a cluster that restored their snapshot, the oldest first.
    former_clusters: Vec<Uuid>,
    writer: Writer,
    snapshot_due: bool,
    /// Whether the last snapshot could not be written.
    snapshot_failed: bool,
    snapshots: u64,
}

/// The inputs for starting a driver.
pub(crate) struct Parts {
    pub(crate) env: Env,
    pub(crate) settings: Arc<Settings>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) identity: Identity,
    pub(crate) socket: Arc<dyn Datagrams>,
    pub(crate) snapshot: Snapshot,
    pub(crate) writer: Writer,
    pub(crate) commands: mpsc::Receiver<Command>,
    pub(crate) requests: mpsc::Receiver<Command>,
    pub(crate) requests_in: mpsc::Sender<Command>,
    /// Serves the streams of other members for as long as the driver runs.
    pub(crate) served: BoxFuture<'static, ()>,
}

impl Driver {
    /// Creates a driver that knows only this node, and publishes that.
    pub(crate) fn new(parts: Parts) -> Self {
        let Parts {
            env,
            settings,
            shared,
            identity,
            socket,
            snapshot,
            writer,
            commands,
            requests,
            requests_in,
            served,
        } = parts;
        let mut tasks = JoinSet::new();
        tasks.spawn(served);
        let metadata = shared.metadata.clone();
        metadata.lock().user.delivered = snapshot.events;
        let incarnation = Arc::<AtomicU16>::default();
        let swim = Swim::with_custom_broadcast(
            identity.clone(),
            config(&settings, Size::of(1)),
            seeded(&env),
            Codec {
                incarnation: Arc::clone(&incarnation),
                metadata: metadata.clone(),
                settings: Arc::clone(&settings),
                sender: None,
            },
            metadata.clone(),
        );
        let mut driver = Self {
            instance: env.random.next_u64(),
            outbox: Outbox::new(settings.id),
            env,
            settings,
            shared,
            swim,
            incarnation,
            identity: identity.clone(),
            metadata,
            vivaldi: Vivaldi::default(),
            view: MemberView::new(),
            socket,
            timers: Timers::default(),
            health: Health::default(),
            phase: Phase::Running,
            commands,
            requests,
            requests_in,
            tasks,
            started: Instant::now(),
            touched: BTreeSet::new(),
            fetching: BTreeSet::new(),
            fetching_all: false,
            token: 0,
            checking: BTreeSet::new(),
            unchecked: BTreeMap::new(),
            comparisons: compare::Comparisons::default(),
            retention: reap::Retention::default(),
            held: BTreeMap::new(),
            rejoins: Vec::new(),
            sized_for: Size::of(1),
            known_members: snapshot.members,
            known_servers: snapshot.servers,
            former_servers: snapshot.former_servers,
            former_clusters: snapshot.former_clusters,
            writer,
            snapshot_due: false,
            snapshot_failed: false,
            // Start at 1, because startup has already written the first snapshot or tried to. Publishing this node schedules the
            // next.
            snapshots: 1,
        };
        let now = driver.now();
        driver.view.up(&identity, now);
        let tags = driver.settings.tags.clone();
        driver.write_own_record(tags);
        if driver.settings.coordinates {
            driver.outbox.set_coordinate(driver.vivaldi.coordinate());
        }
        driver.set_periodic_timers();
        driver.refresh();
        driver
    }

    /// Runs until a shutdown is requested or all handles are dropped.
    pub(crate) async fn run(mut self) {
        let stopped = self.run_until_stopped().await;
        if self.snapshot_due {
            // This also waits for any write in progress, which could otherwise overwrite the snapshot file of the next start.
            let snapshot = self.snapshot();
            if let Err(e) = self.writer.write(self.snapshots + 1, &snapshot).await {
                tracing::warn!(target: "serf", "cannot write the gossip snapshot: error={e}");
            }
        }
        self.tasks.shutdown().await;
        drop(self);
        if let Some(reply) = stopped {
            let _ = reply.send(());
        }
    }

    /// Spawns a task that ends with the driver. Boxed, so that all tasks share one copy of tokio's generic code.
    fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(task.boxed());
    }

    /// The main loop. Returns the channel that must be notified when the driver has stopped.
    async fn run_until_stopped(&mut self) -> Option<oneshot::Sender<()>> {
        let mut buffer = vec![0; DATAGRAM_MAX + 1];
        let mut burst = 0;
        loop {
            self.process_outputs().await;
            if burst >= BURST {
                burst = 0;
                self.fire_timer();
                continue;
            }
            let next = self.timers.next();
            let socket = Arc::clone(&self.socket);
            tokio::select! {
                // A fixed order keeps simulations deterministic.
                biased;
                command = self.commands.recv() => match command {
                    None => return None,
                    Some(Command::Shutdown { reply }) => return Some(reply),
                    Some(command) => self.handle_command(command),
                },
                Some(command) = self.requests.recv() => self.handle_command(command),
                received = socket.recv_from(&mut buffer) => {
                    burst += 1;
                    match received {
                        Ok((length, from)) => self.receive(&buffer[..length], from),
                        Err(e) => {
                            tracing::debug!(target: "serf", "cannot receive: error={e}");
                            sleep(SOCKET_PAUSE).await;
                        }
                    }
                }
                () = wait_until(next) => {
                    burst = 0;
                    self.fire_timer();
                }
                Some(_) = self.tasks.join_next(), if !self.tasks.is_empty() => {}
            }
        }
    }

    fn handle_command(&mut self, command: Command) {
        let moves = match &command {
            Command::Answer { kind, request, .. } => self.moves_in(*kind, request),
            Command::Joined { answer, .. } => self.moves_in(FrameKind::Join, answer),
            _ => Vec::new(),
        };
        if !moves.is_empty() {
            return self.probe_moves(moves, Some(command));
        }
        match command {
            Command::Request { kind, to, reply } => {
                let _ = reply.send(self.request(kind, to));
            }
            Command::Joined { answer, reply } => {
                let joined = self.joined(answer);
                self.reply_when_visible(reply, joined);
            }
            Command::MoveTo { cluster, reply } => {
                self.move_to(cluster);
                self.reply_when_visible(reply, ());
            }
            Command::Answer {
                kind,
                request,
                reply,
            } => {
                let _ = reply.send(self.answer(kind, request));
            }
            #[cfg(feature = "hollow")]
            Command::Compare { with } => self.compare(with),
            Command::UpdateTags { change, reply } => {
                self.update_tags(change);
                self.reply_when_visible(reply, ());
            }
            Command::AnnounceTag { name, value, reply } => self.announce_tag(name, value, reply),
            Command::AnnounceLeaving { reply } => self.announce_leaving(reply),
            Command::Leave { reply } => self.leave(reply),
            Command::Depart { reply } => self.depart(reply),
            Command::ForceLeave { name, prune, reply } => {
                let found = self.force_leave(&name, prune);
                self.reply_when_visible(reply, found);
            }
            Command::Fire { event, reply } => {
                self.fire_event(event);
                self.reply_when_visible(reply, ());
            }
            Command::KnownMembers { reply } => {
                let members = self.known_members.clone().into_iter().collect();
                let _ = reply.send(members);
            }
            Command::RememberedAddresses { reply } => {
                let servers = self.former_servers.iter().chain(self.known_servers.iter());
                let _ = reply.send(servers.map(|(id, server)| (id, server.addr)).collect());
            }
            Command::KnownServers { reply } => {
                let servers = self
                    .known_servers
                    .iter()
                    .map(|(id, server)| (id, server.clone()));
                let _ = reply.send(servers.collect());
            }
            Command::Exchanged { purpose, result } => self.exchanged(purpose, result),
            Command::Probed { moves, waiting } => self.probed(moves, waiting.map(|boxed| *boxed)),
            Command::Probe { reply } => {
                let _ = reply.send(());
            }
            Command::SnapshotWritten(result) => {
                // Logged once while the disk stays full; the write is retried.
                let failed_before = std::mem::replace(&mut self.snapshot_failed, result.is_err());
                if let Err(e) = result {
                    if !failed_before {
                        tracing::error!(target: "serf", "cannot write the gossip snapshot, will retry: error={e}");
                    }
                    self.schedule_snapshot();
                }
            }
            // Handled by the main loop.
            Command::Shutdown { .. } => {}
        }
    }

    /// Publishes a command's changes before replying, because the caller runs on another thread and may read them at once.
    fn reply_when_visible<T>(&mut self, reply: oneshot::Sender<T>, result: T) {
        self.refresh();
        let _ = reply.send(result);
    }

    fn receive(&mut self, datagram: &[u8], from: SocketAddr) {
        if self.phase == Phase::Left {
            // Ignore datagrams after leaving, or foca would refute the report of this node's death.
            return;
        }

        let result = match decode_datagram(datagram) {
            Ok(_) if !self.settings.allows(from) => {
                Err(format!("{from} is not in an allowed network"))
            }
            Ok(data) if self.is_refused(data) => Err("the sender is not a member".to_owned()),
            Ok(data) => self
                .swim
                .handle_data(data, &mut self.outbox)
                .map_err(|e| e.to_string()),
            Err(e) => {
                self.shared.report_version(from, &e);
                Err(e.to_string())
            }
        };

        self.update_coordinate();
        let changed = !self.outbox.notifications.is_empty() || self.metadata.lock().has_changes();
        if changed && self.sized_for.members <= SMALL_POOL {
            self.gossip();
        }
        if let Err(reason) = result {
            self.shared
                .datagrams_dropped
                .fetch_add(1, Ordering::Relaxed);
            tracing::debug!(target: "serf", "dropped a datagram: error={reason}");
        }
    }

    /// Whether a datagram must be dropped. That is the case if it comes from a network that is not allowed, from another cluster,
    /// or from a node that uses a living member's id at another address.
    fn is_refused(&self, data: &[u8]) -> bool {
        sender_of(data).is_ok_and(|sender| {
            let mut metadata = self.metadata.lock();
            !self.settings.allows(sender.id().addr)
                || metadata.is_foreign(sender.id())
                || metadata.hold_move(&Entry::of(sender)).is_some()
        })
    }

    /// Handles the next timer that is due, if any.
    fn fire_timer(&mut self) {
        let Some((late, due)) = self.timers.pop(Instant::now()) else {
            return;
        };
        match due {
            Due::Swim(timer) => {
                match &timer {
                    Timer::ProbeRandomMember(_) => {
                        self.health.record_delay(late, self.settings.probe_timeout);
                    }
                    // Drop the timer if the member has refuted the suspicion. foca would otherwise force that member into a new
                    // generation.
                    Timer::ChangeSuspectToDown {
                        member_id,
                        incarnation,
                        ..
                    } if !self.is_suspect(member_id, *incarnation) => return,
                    _ => {}
                }
                let result = self.swim.handle_timer(timer, &mut self.outbox);
                log_failure("timer", result);
            }
            Due::PushPull => self.push_pull(),
            Due::Compare(at) => self.compare_as_scheduled(at),
            Due::Sync => self.sync(),
            Due::Reconnect => self.reconnect(),
            Due::Reap => self.reap(),
            Due::Fetch { id, attempt } => self.fetch(id, attempt),
            Due::SuspectCheck(check) => self.check(check),
            Due::Snapshot => self.write_snapshot(),
        }
    }

    /// Processes the outputs of foca and the metadata until there are none left.
    async fn process_outputs(&mut self) {
        loop {
            self.schedule();
            self.refresh();
            self.check_reported_deaths();
            self.hold_moves();
            if !self.refute() && self.swim.identity() == &self.identity {
                break;
            }
            self.adopt_identity();
        }

        self.resize();
        for (to, datagram) in std::mem::take(&mut self.outbox.datagrams) {
            if self.metadata.lock().is_foreign(&to) {
                continue;
            }
            if let Err(e) = self.socket.send_to(&datagram, to.addr).await {
                tracing::debug!(target: "serf", "cannot send: to={} error={e}", to.addr);
            }
        }

        let backlog = self.swim.custom_broadcast_backlog() as u64;
        self.shared.intent_queue.store(backlog, Ordering::Relaxed);
        let score = u64::from(self.health.score());
        self.shared.health_score.store(score, Ordering::Relaxed);
    }

    /// Sets the timers that foca has requested.
    fn schedule(&mut self) {
        for (timer, mut after) in std::mem::take(&mut self.outbox.timers) {
            match &timer {
                Timer::ProbeRandomMember(token) => self.token = *token,
                Timer::ChangeSuspectToDown {
                    member_id,
                    incarnation,
                    token,
                } => {
                    after = self.health.extend(after);
                    self.suspect(SuspectCheck {
                        who: member_id.clone(),
                        incarnation: *incarnation,
                        token: *token,
                        reported_by_other: false,
                        refusals: 0,
                    });
                }
                _ => {}
            }
            self.set_timer(after, Due::Swim(timer));
        }
    }

    /// Applies foca's notifications to the member view.
    fn apply_notifications(&mut self) {
        let now = self.now();
        for notification in std::mem::take(&mut self.outbox.notifications) {
            match notification {
                OwnedNotification::MemberUp(who) if who.id != self.settings.id => {
                    self.view.up(&who, now);
                    self.metadata.lock().set_living(&who);
                    self.touched.insert(who.id);
                }
                OwnedNotification::MemberDown(who) if who.id != self.settings.id => {
                    self.vivaldi.forget(who.id);
                    self.view.down(&who, now);
                    self.metadata.lock().set_dead(who.id);
                    self.touched.insert(who.id);
                }
                OwnedNotification::Rename(_, who) if who.id != self.settings.id => {
                    if self.view.renamed(&who) {
                        self.metadata.lock().set_living(&who);
                    }
                    self.touched.insert(who.id);
                }
                OwnedNotification::Idle => {
                    tracing::debug!(target: "serf", "no other member is alive");
                }
                OwnedNotification::Rejoin(who) => self.on_rejoin(&who),
                OwnedNotification::Defunct if self.phase != Phase::Left => {
                    tracing::error!(target: "serf", "this node was declared dead, and cannot rejoin because its generation is at the maximum");
                }
                _ => {}
            }
        }
    }

    /// Updates the published members and sends events about the changes.
    fn refresh(&mut self) {
        self.apply_notifications();
        let now = self.now();
        let mut metadata = self.metadata.lock();
        metadata.set_now(now);
        self.touched.extend(metadata.take_touched());
        let touched = std::mem::take(&mut self.touched);
        let user_events = metadata.user.take_new();
        let clock = metadata.user.clock();
        let mut events = Vec::new();
        let mut missing = Vec::new();
        for id in touched {
            events.extend(self.view.refresh(id, &metadata));
            if let Some((identity, true)) = self.view.swim_state(id)
                && metadata.wants_record(identity)
            {
                missing.push(id);
            }
        }
        drop(metadata);

        if !user_events.is_empty() {
            self.schedule_snapshot();
        }
        self.shared.publish_user_events(user_events, clock);
        for id in missing {
            self.fetch_soon(id);
        }
        if events.is_empty() {
            return;
        }

        for event in &events {
            if let Event::Reaped(member) = event {
                self.confront(member.id);
            }
        }
        self.follow_clusters(&events);
        self.publish(events);
        // Refresh again, because this node may have adopted a cluster and changed its tags.
        self.refresh();
    }

    /// Adapts foca's parameters to the size of the pool.
    fn resize(&mut self) {
        let size = Size {
            members: self.swim.num_members() + 1,
            overload: self.overload(),
        };
        self.compare_if_news_is_lost(size);
        if size != self.sized_for {
            self.sized_for = size;
            self.retention.living_max = self.retention.living_max.max(size.members);
            let config = config(&self.settings, size);
            log_failure("change of parameters", self.swim.set_config(config));
        }
    }

    /// See [`Size::overload`].
    fn overload(&self) -> u32 {
        let waiting = self.swim.updates_backlog() + self.swim.custom_broadcast_backlog();
        let overload = waiting / self.settings.large_pool * usize::from(self.is_large());
        u32::try_from(overload).unwrap_or(u32::MAX)
    }

    /// Whether the pool is large, even if this node does not know all members yet.
    fn is_large(&self) -> bool {
        self.has_large_list() || self.comparisons.has_partial_list
    }

    fn has_large_list(&self) -> bool {
        self.swim.iter_membership_state().len() > self.settings.large_pool
    }

    /// Whether a member is listed as a server.
    fn is_server(&self, id: Uuid) -> bool {
        self.view
            .list()
            .servers()
            .iter()
            .any(|server| server.id == id)
    }

    fn set_timer(&mut self, after: Duration, due: Due) {
        self.timers.set(Instant::now() + after, due);
    }

    fn now(&self) -> Duration {
        EPOCH + self.started.elapsed()
    }

    /// A random index below `length`; `None` if it is zero.
    fn random_index(&self, length: usize) -> Option<usize> {
        (length > 0).then(|| self.env.random.below(length as u64) as usize)
    }
}

/// Logs an error of foca. Errors concern single calls; none of them stops the protocol.
fn log_failure<T>(what: &str, result: Result<T, foca::Error>) {
    if let Err(e) = result {
        tracing::warn!(target: "serf", "gossip {what} failed: error={e}");
    }
}

/// A random generator for foca, deterministic if the environment is.
fn seeded(env: &Env) -> StdRng {
    let mut seed = [0; 32];
    for chunk in seed.chunks_mut(8) {
        chunk.copy_from_slice(&env.random.next_u64().to_be_bytes());
    }
    StdRng::from_seed(seed)
}

async fn wait_until(next: Option<Instant>) {
    match next {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}
