//! Handles the datagrams of hollow members: answers probes, probes the real members, and relays updates to and from the hub.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::BufMut as _;
use foca::{Member, Message, State};
use futures::future::{BoxFuture, FutureExt as _};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, MissedTickBehavior, interval};
use uuid::Uuid;

use super::super::codec::wire::{put_identity, put_message, read_from};
use super::super::codec::{
    DATAGRAM_MAX, Entry, Item, append_to_ack, decode_datagram, encode_datagram,
};
use super::super::events::is_active;
use super::super::identity::Identity;
use super::super::{Event, Member as Listed};
use super::{HollowPool, stopped};
use agent_env::Datagrams;

/// Maximum number of queued datagrams in each direction. More are dropped, as in a socket.
const QUEUE: usize = 1024;

/// Number of probes that are sent to a real member between two announcements to it.
const PROBES_PER_ANNOUNCEMENT: u8 = 30;

type Addressed = (Vec<u8>, SocketAddr);

/// One end of the in-memory channel that serves as the hub's socket.
pub(super) struct Relay {
    outgoing: mpsc::Sender<Addressed>,
    incoming: Mutex<mpsc::Receiver<Addressed>>,
}

/// A datagram with its header decoded.
#[derive(Clone)]
struct Datagram {
    sender: Member<Identity>,
    receiver: Identity,
    message: Message<Identity>,
    /// Updates and items.
    news: Vec<u8>,
}

/// A real member that is alive.
struct RealMember {
    member: Member<Identity>,
    /// When the oldest probe without a response was sent.
    silent_since: Option<Instant>,
}

struct Switch {
    pool: HollowPool,
    socket: Arc<dyn Datagrams>,
    to_hub: mpsc::Sender<Addressed>,
    real: BTreeMap<Uuid, RealMember>,
    probe_number: u8,
}

/// Creates the two connected ends of a relay.
pub(super) fn relay() -> (Relay, Relay) {
    let forward = mpsc::channel(QUEUE);
    let backward = mpsc::channel(QUEUE);
    let end = |outgoing, incoming| Relay {
        outgoing,
        incoming: Mutex::new(incoming),
    };
    (end(forward.0, backward.1), end(backward.0, forward.1))
}

impl Datagrams for Relay {
    fn send_to<'a>(&'a self, data: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<usize>> {
        let sent = self.outgoing.try_send((data.to_vec(), to));
        std::future::ready(sent.map(|()| data.len()).map_err(stopped)).boxed()
    }

    fn recv_from<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        async move {
            let received = self.incoming.lock().await.recv().await;
            let (data, from) = received.ok_or_else(|| stopped(()))?;
            let length = data.len().min(buffer.len());
            buffer[..length].copy_from_slice(&data[..length]);
            Ok((length, from))
        }
        .boxed()
    }
}

/// Connects the hub with the socket of all hollow members, until the hub stops.
pub(super) async fn run(pool: HollowPool, socket: Arc<dyn Datagrams>, hub: Relay) {
    let mut events = pool.hub().events();
    let mut from_hub = hub.incoming.into_inner();
    let mut probes = interval(pool.hub().settings.probe_interval);
    probes.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut switch = Switch {
        pool,
        socket: socket.clone(),
        to_hub: hub.outgoing,
        real: BTreeMap::new(),
        probe_number: 0,
    };
    let mut buffer = vec![0; DATAGRAM_MAX];
    loop {
        tokio::select! {
            biased;
            Ok((length, from)) = socket.recv_from(&mut buffer) => {
                if let Some(datagram) = Datagram::decode(&buffer[..length]) {
                    switch.receive(datagram, from).await;
                }
            }
            sent = from_hub.recv() => match sent.map(|(bytes, _)| Datagram::decode(&bytes)) {
                Some(Some(datagram)) => switch.forward(datagram).await,
                Some(None) => {}
                None => return,
            },
            Ok(event) = events.recv() => switch.follow(&event),
            _ = probes.tick() => switch.probe().await,
        }
    }
}

impl Switch {
    fn follow(&mut self, event: &Event) {
        let listed = event.member();
        let who = identity_of(event.member());
        if matches!(event, Event::Reaped(_)) || !is_active(listed.status) {
            self.real.remove(&who.id);
        } else if self.pool.is_real(&who) {
            let member = Member::alive(who);
            let silent_since = None;
            self.real.insert(
                listed.id,
                RealMember {
                    member,
                    silent_since,
                },
            );
        }
    }

    /// Sends a datagram from the hub. Gossip that is addressed to a hollow member goes to every real member instead, which gives
    /// each of them a realistic share of the gossip.
    async fn forward(&self, datagram: Datagram) {
        if datagram.message != Message::Gossip || self.pool.is_real(&datagram.receiver) {
            return self.send(&datagram).await;
        }
        for real in self.real.values() {
            let copy = Datagram {
                sender: self.pool.random_member().unwrap_or(datagram.sender.clone()),
                receiver: real.member.id().clone(),
                ..datagram.clone()
            };
            self.send(&copy).await;
        }
    }

    async fn receive(&mut self, datagram: Datagram, from: SocketAddr) {
        let hub = identity_of(&self.pool.hub().local());
        let sender = datagram.sender.id();
        if let Some(real) = self.real.get_mut(&sender.id) {
            real.member = datagram.sender.clone();
            (real.silent_since).take_if(|_| matches!(datagram.message, Message::Ack(_)));
        }
        if datagram.receiver.id == hub.id {
            let _ = self.to_hub.try_send((datagram.encode(), from));
            return;
        }
        let own = self.pool.entry(datagram.receiver.id);
        let Some(own) = own.filter(|own| *own.member.id() == datagram.receiver) else {
            return;
        };
        if datagram.message == Message::TurnUndead {
            return self.pool.refute(&Member::down(datagram.receiver));
        }
        if let Some(message) = self.response_to(&datagram.message) {
            self.send(&Datagram::new(own.member, sender.clone(), message))
                .await;
        }
        if sender.id != hub.id {
            let message = match datagram.message {
                Message::Announce => Message::Announce,
                _ => Message::Gossip,
            };
            let news = Datagram {
                receiver: hub,
                message,
                ..datagram
            };
            let _ = self.to_hub.try_send((news.encode(), from));
        }
    }

    fn response_to(&self, message: &Message<Identity>) -> Option<Message<Identity>> {
        match message.clone() {
            Message::Ping(number) => Some(Message::Ack(number)),
            Message::PingReq {
                target: origin,
                probe_number,
            } => (self.pool.entry(origin.id)).map(|_| Message::ForwardedAck {
                origin,
                probe_number,
            }),
            Message::IndirectPing {
                origin: target,
                probe_number,
            } => Some(Message::IndirectAck {
                target,
                probe_number,
            }),
            _ => None,
        }
    }

    /// Probes each real member, and reports those that have not responded to the last probe.
    async fn probe(&mut self) {
        self.probe_number = self.probe_number.wrapping_add(1);
        let mut datagrams = Vec::new();
        for real in self.real.values_mut() {
            let Some(sender) = self.pool.random_member() else {
                return;
            };
            let who = real.member.id().clone();
            if let Some(since) = real.silent_since {
                let is_dead = since.elapsed() > self.pool.suspicion_time();
                let state = if is_dead { State::Down } else { State::Suspect };
                let rumour = Member::new(who.clone(), real.member.incarnation(), state);
                self.pool.report(Entry::of(rumour));
            }
            real.silent_since.get_or_insert_with(Instant::now);
            if self.probe_number.is_multiple_of(PROBES_PER_ANNOUNCEMENT) {
                datagrams.push(Datagram::new(
                    sender.clone(),
                    who.clone(),
                    Message::Announce,
                ));
            }
            datagrams.push(Datagram::new(sender, who, Message::Ping(self.probe_number)));
        }
        for datagram in datagrams {
            self.send(&datagram).await;
        }
    }

    async fn send(&self, datagram: &Datagram) {
        // A datagram may be lost.
        let _ = (self
            .socket
            .send_to(&datagram.encode(), datagram.receiver.addr))
        .await;
    }
}

impl Datagram {
    /// A datagram without updates or items.
    fn new(sender: Member<Identity>, receiver: Identity, message: Message<Identity>) -> Self {
        // The body is a two-byte update count of zero. An announcement has no count.
        let news = vec![0; if message == Message::Announce { 0 } else { 2 }];
        Self {
            sender,
            receiver,
            message,
            news,
        }
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut rest = decode_datagram(bytes).ok()?;
        let header = read_from(&mut rest, |reader| {
            let sender = Member::new(reader.identity()?, reader.u16()?, State::Alive);
            Ok(Self::new(sender, reader.identity()?, reader.message()?))
        });
        Some(Self {
            news: rest.to_vec(),
            ..header.ok()?
        })
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(DATAGRAM_MAX);
        put_identity(&mut out, self.sender.id());
        out.put_u16(self.sender.incarnation());
        put_identity(&mut out, &self.receiver);
        put_message(&mut out, &self.message);
        out.extend_from_slice(&self.news);
        if self.news.len() == 2 {
            append_to_ack(&mut out, &Item::Coordinate(Default::default()).encode());
        }
        encode_datagram(&out)
    }
}

fn identity_of(member: &Listed) -> Identity {
    Identity::new(member.id, &member.name, member.addr, member.generation)
}
