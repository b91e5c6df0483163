//! Probes an address to find out whether a given node still runs there (safety rule 8).
//!
//! The request names the probed node as its own sender, so that node refuses it at once and merges nothing. The reason for
//! the refusal shows whether the node is there.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use foca::{Member, State};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::codec::{Entry, Exchange, FrameKind};
use super::encryption::Sealer;
use super::identity::Identity;
use super::record::Record;
use super::{Certificates, JoinError, RefusalKind, Settings, StartError, Status};
use super::{old_formats, snapshot, sync};
use agent_env::{Env, Shortage};

/// Time limit for a response after the connection was accepted.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// Timeout for a starting agent's connection to its own former address. It is short, because a pod's former address is silent, so
/// every pod restart waits this long. The other members repeat the check with a longer timeout.
pub(crate) const CONNECT_TIME_MIN: Duration = Duration::from_millis(200);

/// How long a starting agent waits for a process at its former address that accepts connections but does not respond.
const FROZEN_TIME_MAX: Duration = Duration::from_secs(60);

/// The result of probing a node's address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The node answers.
    Alive,
    /// A process accepts connections but does not respond, as a frozen process does.
    Frozen,
    /// Nothing listens at the address, or another node does.
    Gone,
}

/// The process found at an address.
pub(crate) enum Occupant {
    /// A node of a pool with this name, as it describes itself.
    Node(super::Member),
    /// A process accepts connections but does not respond, or this machine could not send the request.
    Unresponsive,
    /// Nothing that could be a member.
    Nothing,
}

/// Sends single requests without going through the driver.
pub(crate) struct Prober<'a> {
    pub(crate) env: &'a Env,
    pub(crate) sealer: Option<&'a Sealer>,
    pub(crate) certificates: Option<&'a dyn Certificates>,
    pub(crate) pool: &'a str,
    /// Time after which a silent address counts as gone.
    pub(crate) connect_time: Duration,
}

impl Prober<'_> {
    /// Asks the address of `who` whether that node runs there.
    pub(crate) async fn probe(&self, who: &Identity) -> Presence {
        self.presence(who.addr, &self.request(who, who.id)).await
    }

    async fn presence(&self, address: SocketAddr, request: &Exchange) -> Presence {
        match self.ask(address, FrameKind::Fetch, request).await {
            None => Presence::Frozen,
            // A stranger is refused before its request is read, so that refusal does not show which node is there.
            Some(Err(JoinError::Refused {
                kind: RefusalKind::IdInUse(_) | RefusalKind::Other,
                ..
            })) => Presence::Alive,
            // This machine may have run out of descriptors or ports, which says nothing about the other.
            Some(Err(JoinError::Connect { source, .. })) if is_local_failure(&source) => {
                sleep(self.connect_time).await;
                Presence::Frozen
            }
            Some(_) => Presence::Gone,
        }
    }

    /// Asks which node is at `address`, on behalf of the node `own`. The node answers, and merges nothing.
    pub(crate) async fn occupant(&self, own: &Identity, address: SocketAddr) -> Occupant {
        let request = Exchange::new(self.env.random.next_u64(), nobody(own), None, self.pool);
        match self.ask(address, FrameKind::Fetch, &request).await {
            None => Occupant::Unresponsive,
            Some(Err(JoinError::Connect { source, .. })) if is_local_failure(&source) => {
                Occupant::Unresponsive
            }
            Some(Err(_)) => Occupant::Nothing,
            Some(Ok(answer)) => {
                let who = &answer.hello.identity;
                Occupant::Node(super::Member {
                    name: who.name.to_string(),
                    id: who.id,
                    addr: who.addr,
                    generation: who.generation,
                    status: Status::Alive,
                    tags: answer.sender_entry().map(Entry::tags).unwrap_or_default(),
                })
            }
        }
    }

    /// Sends a request; `None` if the connection is accepted and no answer comes.
    pub(crate) async fn ask(
        &self,
        address: SocketAddr,
        kind: FrameKind,
        request: &Exchange,
    ) -> Option<Result<Exchange, JoinError>> {
        let answer = self.ask_once(address, kind, request).await?;
        if sync::is_stranger(&answer) && sync::prove(self.env, self.certificates, address).await {
            return self.ask_once(address, kind, request).await;
        }
        Some(answer)
    }

    async fn ask_once(
        &self,
        address: SocketAddr,
        kind: FrameKind,
        request: &Exchange,
    ) -> Option<Result<Exchange, JoinError>> {
        let stream = match sync::connect(self.env, address, self.connect_time).await {
            Ok(stream) => stream,
            Err(error) => return Some(Err(error)),
        };
        let answer = sync::exchange_on(stream, self.sealer, address, kind, request);
        timeout(ANSWER_TIME_MAX, answer).await.ok()
    }

    pub(crate) fn request(&self, sender: &Identity, to: Uuid) -> Exchange {
        let instance = self.env.random.next_u64();
        Exchange::new(instance, sender.clone(), Some(to), self.pool)
    }
}

/// Detects a copied data directory: checks whether this node is still running at the address where the directory was last used.
///
/// Call this before starting anything else, so that a duplicate exits before it can harm other agents.
///
/// # Errors
/// [`StartError::Duplicate`] if this node is already running there.
pub async fn check_not_running(env: &Env, settings: &Settings) -> Result<(), StartError> {
    // An unreadable snapshot is reported later, when gossip starts.
    let Some(snapshot) = snapshot::peek(env, &settings.snapshot) else {
        return Ok(());
    };

    let sealer = Sealer::of(env, settings)?;
    let prober = Prober {
        env,
        sealer: sealer.as_deref(),
        certificates: settings.verified_certificates(),
        pool: &settings.pool,
        connect_time: CONNECT_TIME_MIN,
    };
    let own = settings.identity(snapshot.generation);
    let Some(address) = old_formats::former_address(&snapshot, &prober, &own).await else {
        return Ok(());
    };

    // Include this node's entry, so that the original process can report the address of its duplicate.
    let mut request = prober.request(&own, own.id);
    request.entries.push(Entry {
        record: Some(Record {
            generation: own.generation,
            version: 0,
            tags: settings.tags.clone(),
        }),
        ..Entry::of(Member::new(own.clone(), 0, State::Alive))
    });

    let deadline = Instant::now() + FROZEN_TIME_MAX;
    let mut has_warned = false;
    loop {
        match prober.presence(address, &request).await {
            Presence::Alive => {
                let name = settings.name.clone();
                return Err(StartError::Duplicate { name, address });
            }
            // Do not wait at this node's own address, where the listener may be a proxy that waits for this agent.
            Presence::Frozen if address != own.addr && Instant::now() < deadline => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(
                        target: "serf",
                        "this data directory was last used at {address}, where a process accepts connections and does not respond: waiting up to {} s for it to respond or exit",
                        FROZEN_TIME_MAX.as_secs()
                    );
                }
            }
            Presence::Frozen | Presence::Gone => return Ok(()),
        }
    }
}

/// An anonymous sender for a read-only request. Without entries, such a request changes nothing.
pub(crate) fn nobody(own: &Identity) -> Identity {
    Identity::new(Uuid::nil(), &own.name, own.addr, own.generation)
}

/// Whether a connection failed before anything was sent.
fn is_local_failure(error: &io::Error) -> bool {
    Shortage::of(error).is_some() || error.kind() == io::ErrorKind::AddrNotAvailable
}
