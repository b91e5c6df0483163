//! Simulates thousands of lightweight ("hollow") members in one process, for benchmarks. No agent uses this.
//!
//! Hollow members share one driver, the *hub*, and so one member list. Each has its own address, and all use the hub's port,
//! which distinguishes them from real members. A real member receives the same load as from that many real members: a probe in
//! each interval, one member's share of the gossip, and as many comparisons as it starts.

mod datagrams;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use foca::State;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;
use uuid::Uuid;

use super::affiliation::{MEMBER_OF, cluster_of};
use super::codec::{Entry, Exchange, FrameKind};
use super::driver::Command;
use super::identity::Identity;
use super::pages::Paging;
use super::record::Record;
use super::refusal::Refusal;
use super::start::{Links, start_through};
use super::swim::{Size, config};
use super::sync::DEADLINE;
use super::{Gossip, Settings, StartError, Status};
use agent_env::Env;

/// Maximum number of streams that all hollow members serve at the same time. Streams to a dead member stay open, as if
/// unanswered.
const STREAMS_MAX: usize = 4096;

/// The usual time from a death to the end of the first failed probe, as a multiple of the probe interval.
const FIRST_PROBE_MULT: u32 = 2;

/// A pool of hollow members.
#[derive(Clone)]
pub struct HollowPool(Arc<Inner>);

struct Inner {
    hub: Gossip,
    runtime: Handle,
    members: Mutex<Members>,
}

#[derive(Default)]
struct Members {
    /// The entry of each running hollow member.
    running: BTreeMap<Uuid, Entry>,
    /// How often a running hollow member was declared dead.
    false_failures: u64,
}

impl HollowPool {
    /// Starts the hub on the current runtime. It must bind 0.0.0.0, on a port that no real member has, and its name must be
    /// as long as that of any other member.
    ///
    /// # Errors
    /// As [`start`](super::start).
    pub async fn start(env: Env, mut settings: Settings) -> Result<Self, StartError> {
        // A large buffer, because the tracking of real members must not miss an event.
        settings.events = 1 << 16;
        let (streams, requests) = mpsc::channel(STREAMS_MAX);
        let (relay, relayed) = datagrams::relay();
        let mut socket = None;
        let hub = start_through(env, settings, |links| {
            socket = Some(links.socket);
            Links {
                socket: Arc::new(relay),
                requests: streams,
                streams_max: STREAMS_MAX,
            }
        });
        let pool = Self(Arc::new(Inner {
            hub: hub.await?,
            runtime: Handle::current(),
            members: Mutex::default(),
        }));
        agent_env::spawn(pool.clone().serve_streams(requests));
        let socket = socket.expect("a started driver has links");
        agent_env::spawn(datagrams::run(pool.clone(), socket, relayed));
        Ok(pool)
    }

    /// The hub, which must join the real members.
    pub fn hub(&self) -> &Gossip {
        &self.0.hub
    }

    /// How often a hollow member was declared dead while it ran.
    pub fn false_failures(&self) -> u64 {
        self.0.members.lock().false_failures
    }

    /// Starts a member. It can join and die, but neither leave nor change its tags.
    pub fn add(&self, env: Env, settings: Settings) -> Gossip {
        let identity = settings.identity(env.clock.unix_ms());
        let local = Arc::new(ArcSwap::from_pointee(settings.member(identity.generation)));
        let record = Record {
            generation: identity.generation,
            version: 0,
            tags: settings.tags.clone(),
        };
        let entry = Entry {
            record: Some(record),
            ..Entry::of(foca::Member::alive(identity))
        };
        self.0.members.lock().running.insert(settings.id, entry);
        let (commands, received) = mpsc::channel(1);
        let member = self.clone().run_member(settings.id, received);
        self.0.runtime.spawn(member);
        Gossip {
            commands,
            shared: self.hub().shared.clone(),
            local,
            env,
            settings: Arc::new(settings),
            may_rejoin: false,
        }
    }

    /// Stands in for the driver of a hollow member.
    async fn run_member(self, id: Uuid, mut commands: mpsc::Receiver<Command>) {
        while let Some(command) = commands.recv().await {
            let Some(own) = self.entry(id) else { return };
            match command {
                Command::Request { to, reply, .. } => {
                    let _ = reply.send(self.message(own, to).with_paging(Paging::Offer));
                }
                Command::Joined { reply, .. } => {
                    self.report(self.take_cluster(id).unwrap_or(own));
                    let _ = reply.send(Ok(()));
                }
                Command::Shutdown { .. } => break,
                _ => {}
            }
        }
        let last = self.0.members.lock().running.remove(&id);
        if let Some(last) = last {
            Box::pin(self.detect_death(last)).await;
        }
    }

    /// Adds the cluster to a member's tags, as a client does after its first join.
    fn take_cluster(&self, id: Uuid) -> Option<Entry> {
        let cluster = cluster_of(&self.hub().local().tags)?;
        let mut members = self.0.members.lock();
        let entry = members.running.get_mut(&id)?;
        let record = entry.record.as_mut()?;
        if cluster_of(&record.tags).is_none() {
            record.tags.insert(MEMBER_OF, cluster.to_string());
            record.version += 1;
        }
        Some(entry.clone())
    }

    /// Simulates the member that first detects the death: reports a suspicion, and then the death.
    async fn detect_death(&self, last: Entry) {
        let first_probe = self.hub().settings.probe_interval * FIRST_PROBE_MULT;
        for (pause, state) in [
            (first_probe, State::Suspect),
            (self.suspicion_time(), State::Down),
        ] {
            sleep(pause).await;
            let member =
                foca::Member::new(last.member.id().clone(), last.member.incarnation(), state);
            self.report(Entry::of(member));
        }
    }

    fn suspicion_time(&self) -> Duration {
        let size = Size::of(self.hub().member_list().count(Status::Alive));
        config(self.hub().settings(), size).suspect_to_down_after
    }

    /// Sends a member's entry to the hub, which gossips it.
    fn report(&self, entry: Entry) {
        let kind = FrameKind::Push;
        let request = self.message(entry, None);
        let answer = move |reply| Command::Answer {
            kind,
            request,
            reply,
        };
        let hub = self.hub().clone();
        agent_env::spawn(async move { hub.ask(answer).await });
    }

    /// A message of a member with its own entry.
    fn message(&self, own: Entry, to: Option<Uuid>) -> Exchange {
        let hub = self.hub();
        let instance = hub.env.random.next_u64();
        let sender = own.member.id().clone();
        Exchange {
            entries: vec![own],
            ..Exchange::new(instance, sender, to, &hub.settings.pool)
        }
    }

    async fn serve_streams(self, mut requests: mpsc::Receiver<Command>) {
        while let Some(command) = requests.recv().await {
            if let Command::Answer {
                kind,
                request,
                reply,
            } = command
            {
                agent_env::spawn(self.clone().answer(kind, request, reply));
            }
        }
    }

    /// Answers a request to any hollow member.
    async fn answer(
        self,
        kind: FrameKind,
        mut request: Exchange,
        reply: oneshot::Sender<Result<Exchange, Refusal>>,
    ) {
        let hub = self.hub();
        let sender = request.hello.identity.clone();
        let receiver = request.hello.to.take().filter(|id| *id != hub.settings.id);
        if let Some(id) = receiver {
            let rumour = request
                .entries
                .iter()
                .find(|entry| entry.member.id().id == id);
            if let Some(rumour) = rumour {
                self.refute(&rumour.member);
            }
            let Some(own) = self.entry(id) else {
                return sleep(DEADLINE).await;
            };
            if kind == FrameKind::Fetch {
                if let Some(theirs) = request.sender_entry()
                    && self.is_real(&sender)
                {
                    self.report(theirs.clone());
                }
                let _ = reply.send(Ok(self.message(own, Some(sender.id))));
                return;
            }
        }
        let is_comparison = kind == FrameKind::Sync && request.paging == Some(Paging::Offer);
        let answer = Command::Answer {
            kind,
            request,
            reply,
        };
        let _ = hub.commands.send(answer).await;
        if is_comparison && self.is_real(&sender) {
            sleep(hub.settings.probe_interval * FIRST_PROBE_MULT).await;
            let _ = hub.commands.send(Command::Compare { with: sender }).await;
        }
    }

    /// Lets a running member refute that it is suspect or dead.
    fn refute(&self, rumour: &foca::Member<Identity>) {
        let refutation = {
            let members = &mut *self.0.members.lock();
            let own = members.running.get_mut(&rumour.id().id);
            let Some(own) = own.filter(|own| own.member.id() == rumour.id()) else {
                return;
            };
            let who = rumour.id().clone();
            own.member = match rumour.state() {
                State::Suspect if rumour.incarnation() >= own.member.incarnation() => {
                    foca::Member::new(who, rumour.incarnation().saturating_add(1), State::Alive)
                }
                State::Alive | State::Suspect => return,
                State::Down => {
                    members.false_failures += 1;
                    foca::Member::alive(who.with_generation(who.generation + 1))
                }
            };
            let generation = own.member.id().generation;
            (own.record.iter_mut()).for_each(|record| record.generation = generation);
            own.clone()
        };
        self.report(refutation);
    }

    fn is_real(&self, who: &Identity) -> bool {
        who.addr.port() != self.hub().settings.advertise.port()
    }

    /// The own entry of a member, if it runs.
    fn entry(&self, id: Uuid) -> Option<Entry> {
        self.0.members.lock().running.get(&id).cloned()
    }

    /// A random running member that has joined.
    fn random_member(&self) -> Option<foca::Member<Identity>> {
        let from = self.hub().env.random.uuid();
        let listed = self.hub().member_list();
        let members = self.0.members.lock();
        let mut ring = members
            .running
            .range(from..)
            .chain(members.running.range(..from));
        let found = ring.find(|(id, _)| listed.get(**id).is_some());
        found.map(|(_, entry)| entry.member.clone())
    }
}

fn stopped<T>(_: T) -> io::Error {
    io::ErrorKind::NotConnected.into()
}
