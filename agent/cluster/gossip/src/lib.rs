//! Membership by gossip: SWIM (foca) over UDP, and a TCP path for joins and state exchange.
//!
//! This crate knows members and their tags, but nothing of Raft or the catalog. It keeps duplicates of members, and agents of
//! other clusters, out of the pool (`driver::moves`, `driver::clusters`).
//! - SWIM decides who is alive. Its identity is small: node id, name, address, generation.
//! - Tags and leave intents are sent alongside SWIM: in the same datagrams if they fit, and in the TCP exchanges for joins,
//!   checks of suspects and periodic comparisons.
//! - One task owns all state; [`Gossip`] is the handle.
//!
//! Design decisions and their costs:
//! - A generation is stored before it is used, so that a restart is recognized at once. On a full disk it is stored later. If a
//!   node then reuses a generation, it learns of that from the other members and moves on to the next generation.
//! - A death that another member reports is checked before it is believed. In large pools, a death without a refused
//!   connection is therefore known everywhere some probe intervals later. In return, a member that returns from a
//!   partition cannot make all others appear failed.
//! - Two refused connections end a suspicion early: a killed process is failed after about four probe intervals instead
//!   of six to eight.
//! - As in Serf, a member that announced its leave and then dies gets the status left, not failed.
//! - The periodic exchange compares digests of sixteen bytes before it sends the full state, at the cost of one more
//!   exchange if they differ.
//! - In a large pool nothing sends or stores the whole list in one piece: a join brings a sample, and lists are compared
//!   in pages. The cost: a new member's list is complete a moment after its join.
//! - A name is listed once: a dead member is removed as soon as a living member with another node id has its name.
//!
//! May use the group `cluster` and those below it: `data`, `client`, `base`.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::StreamExt as _;
use serde::{Deserialize, Serialize};
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::time::timeout;
use uuid::Uuid;

use agent_env::Env;
use agent_types::coordinate::Coordinate;

mod admission;
pub mod affiliation;
mod codec;
mod conflicts;
mod consul_agents;
mod driver;
mod encryption;
mod events;
mod foca_codec;
mod holder;
#[cfg(feature = "hollow")]
pub mod hollow;
mod identity;
mod keyring;
mod known_servers;
mod member_list;
mod metadata;
mod old_formats;
mod pages;
mod probes;
mod record;
mod refusal;
mod replay_window;
mod search;
mod settings;
mod shared;
mod snapshot;
mod start;
mod swim;
mod sync;
mod tags;
mod user;

use codec::FrameKind;
use driver::Command;
use refusal::Refusal;
use shared::Shared;
use snapshot::KnownMember;

pub use admission::{Certificates, Refusals};
pub use conflicts::Conflict;
pub use encryption::Encryption;
pub use holder::check_not_running;
pub use keyring::{KeyText, KeyringFileError, KeyringOp, KeyringOpError};
pub use known_servers::KnownServer;
pub use member_list::MemberList;
pub use refusal::RefusalKind;
pub use settings::Settings;
pub use snapshot::{RememberedPool, address_of_lone_node, remembered_pool};
pub use start::start;
pub use swim::interval_factor;
pub use tags::Tags;
pub use user::UserEvent;

/// Version of the wire format.
pub const FORMAT_VERSION: u8 = codec::VERSION;
/// Time limit for contacting a known member at start.
const REJOIN_LIMIT: Duration = Duration::from_secs(3);
/// Known members that are contacted at the same time.
const REJOIN_PARALLEL: usize = 16;
/// In a large pool, a rejoin stops once this many members have responded.
const REJOIN_ANSWERS: usize = 3;
/// How long a HashiCorp Consul agent counts as running after its last contact: three times its default `retry_interval`.
const CONSUL_CONTACT_AGE_MAX: Duration = Duration::from_secs(90);
/// Maximum number of addresses of one host name that are contacted.
const ADDRESSES_MAX: usize = 64;

/// A member of the pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Node name, unique in the pool ignoring case.
    pub name: String,
    /// Consul node id, which survives restarts.
    pub id: Uuid,
    /// Address of the member's gossip port (UDP and TCP).
    pub addr: SocketAddr,
    /// Increases with every start of the node; a higher one replaces a lower one.
    pub generation: u64,
    /// The member's status.
    pub status: Status,
    /// The member's tags.
    pub tags: Tags,
}

/// Status of a member. The numbers are those of Consul's member JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Status {
    /// Responds to probes.
    Alive = 1,
    /// Has announced that it will leave.
    Leaving = 2,
    /// Left gracefully.
    Left = 3,
    /// Stopped responding without announcing a leave.
    Failed = 4,
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Status::Alive => "alive",
            Status::Leaving => "leaving",
            Status::Left => "left",
            Status::Failed => "failed",
        })
    }
}

/// A change of one member, in the order in which this node learnt of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A new member, or one that returned after it had left or failed.
    Joined(Arc<Member>),
    /// Has announced that it will leave.
    Leaving(Arc<Member>),
    /// Left gracefully.
    Left(Arc<Member>),
    /// Declared dead by the pool.
    Failed(Arc<Member>),
    /// Tags or address have changed.
    Updated(Arc<Member>),
    /// Removed from the member list, after `reconnect_timeout` or by `force-leave -prune`.
    Reaped(Arc<Member>),
}

/// Error that prevents gossip from starting.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The settings are invalid.
    #[error("{0}")]
    Settings(&'static str),
    /// The port is taken, or the address is not this machine's.
    #[error("cannot listen on {address}: {source}")]
    Bind {
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// The snapshot file cannot be read, or cannot be written for a reason other than a full disk.
    #[error("gossip snapshot {}: {source}", path.display())]
    Snapshot {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The keyring file cannot be read.
    #[error(
        "the keyring {} cannot be read: {error}; restore it, or remove it to start with the key of 'encrypt'",
        path.display()
    )]
    ReadKeyring {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: KeyringFileError,
    },
    /// The keyring file cannot be created.
    #[error("the keyring {} cannot be written: {error}", path.display())]
    WriteKeyring {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// Another process already runs as this node.
    #[error(
        "refusing to start: node '{name}' is running at {address}, where this data directory was last used. {}",
        conflicts::DUPLICATE_REMEDY
    )]
    Duplicate {
        /// The node name.
        name: String,
        /// Gossip address of the running process.
        address: SocketAddr,
    },
}

/// No member has this name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no node found with name '{0}'")]
pub struct NotFound(pub String);

/// Why the keys of a member were not changed or listed.
#[derive(Debug, thiserror::Error)]
pub enum KeyringError {
    /// The pool is not encrypted, so there are no keys to list. The text is Consul's.
    #[error("Keyring is empty (encryption not enabled)")]
    NothingToList,
    /// The pool is not encrypted, so there are no keys to change. The text is Consul's.
    #[error("No keyring to modify (encryption not enabled)")]
    NothingToModify,
    /// The change is not allowed.
    #[error(transparent)]
    NotAllowed(#[from] KeyringOpError),
    /// The keyring file cannot be written.
    #[error("the keyring could not be written: {0}")]
    Write(io::Error),
    /// The task that writes the keyring file was cancelled or has panicked.
    #[error("{0}")]
    Interrupted(tokio::task::JoinError),
    /// Another member has refused the operation with this text.
    #[error("{0}")]
    Refused(String),
    /// The member cannot be reached.
    #[error(transparent)]
    Connect(#[from] JoinError),
}

/// Error when joining through one address.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The host name cannot be resolved.
    #[error("cannot resolve {address}: {source}")]
    Resolve {
        /// The address as the user wrote it.
        address: String,
        /// The resolver's error.
        source: std::io::Error,
    },
    /// The connection failed or timed out.
    #[error("dial tcp {address}: {source}")]
    Connect {
        /// The resolved address.
        address: SocketAddr,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The other side does not speak this protocol.
    #[error("{address} does not speak the gossip protocol: {reason}")]
    Protocol {
        /// The resolved address.
        address: SocketAddr,
        /// The violation.
        reason: String,
    },
    /// The other side accepted the connection but did not respond. The kernel accepts connections for a frozen process too.
    #[error("{address} sent no response within {} s", sync::DEADLINE.as_secs())]
    Timeout {
        /// The resolved address.
        address: SocketAddr,
    },
    /// This agent is not a member of that pool.
    #[error("{0}")]
    NoPool(&'static str),
    /// The two pools have different clusters for one datacenter.
    #[error("{address} refused the join: {reason}")]
    OtherCluster {
        /// The resolved address.
        address: SocketAddr,
        /// A description of the two clusters, and the remedy.
        reason: String,
        /// The ID of the remote cluster. Set only if it has restored a snapshot of a cluster that this node belongs to, or once
        /// belonged to.
        successor: Option<Uuid>,
    },
    /// One of the two sides refused: another datacenter, or a name or node id in use.
    #[error("{address} refused the join: {reason}")]
    Refused {
        /// The resolved address.
        address: SocketAddr,
        /// The category of the refusal, as far as this node needs to distinguish it.
        kind: RefusalKind,
        /// The reason.
        reason: String,
    },
}

impl Event {
    /// The member after the change, or before it was removed.
    pub fn member(&self) -> &Arc<Member> {
        match self {
            Event::Joined(member)
            | Event::Leaving(member)
            | Event::Left(member)
            | Event::Failed(member)
            | Event::Updated(member)
            | Event::Reaped(member) => member,
        }
    }

    /// Logs the event with Serf's wording, which people and scripts search for.
    fn log(&self) {
        let name = &self.member().name;
        let ip = self.member().addr.ip();
        match self {
            Event::Joined(_) => tracing::info!(target: "serf", "EventMemberJoin: {name} {ip}"),
            Event::Leaving(_) => tracing::debug!(target: "serf", "member is leaving: {name} {ip}"),
            Event::Left(_) => tracing::info!(target: "serf", "EventMemberLeave: {name} {ip}"),
            Event::Failed(_) => tracing::info!(target: "serf", "EventMemberFailed: {name} {ip}"),
            Event::Updated(_) => tracing::info!(target: "serf", "EventMemberUpdate: {name} {ip}"),
            Event::Reaped(_) => tracing::info!(target: "serf", "EventMemberReap: {name} {ip}"),
        }
    }
}

/// Handle of a running pool member. Cloning is cheap; the member stops when the last handle is dropped.
#[derive(Clone)]
pub struct Gossip {
    commands: mpsc::Sender<Command>,
    shared: Arc<Shared>,
    local: Arc<ArcSwap<Member>>,
    env: Env,
    settings: Arc<Settings>,
    /// Whether [`Gossip::rejoin`] contacts the members in the gossip snapshot.
    may_rejoin: bool,
}

impl Gossip {
    /// All known members including this node, sorted by name. In a large pool this takes milliseconds.
    pub fn members(&self) -> Vec<Arc<Member>> {
        self.shared.members.load().to_vec()
    }

    /// All known members, indexed for counts and lookups.
    pub fn member_list(&self) -> Arc<MemberList> {
        self.shared.members.load_full()
    }

    /// The members that are servers.
    pub fn servers(&self) -> Arc<[Arc<Member>]> {
        self.shared.members.load().servers().clone()
    }

    /// This node.
    pub fn local(&self) -> Arc<Member> {
        self.local.load_full()
    }

    /// The duplicate members and agents of other clusters that were refused recently. If a conflict has this node's own id and
    /// address, it was this node that other members refused.
    pub fn conflicts(&self) -> Vec<Conflict> {
        self.shared.conflicts.list()
    }

    /// The addresses from which HashiCorp Consul agents have recently contacted this node.
    pub fn consul_agents(&self) -> Vec<IpAddr> {
        let members = self.member_list();
        self.shared
            .consul_agents
            .list(&members, CONSUL_CONTACT_AGE_MAX)
    }

    /// The servers that this node has recently refused because their name is in use, if a live member still has that name.
    pub fn refused_servers(&self) -> Vec<Arc<Member>> {
        let members = self.member_list();
        let mut servers = self.shared.conflicts.refused_servers();
        servers.retain(|server| {
            let is_rival =
                |other: &Arc<Member>| other.status == Status::Alive && other.addr != server.addr;
            members.get(server.id).is_none() && members.named(&server.name).any(is_rival)
        });
        servers
    }

    /// Sets the function that summarizes this node's cluster when a join is refused. Only the first call has an effect.
    pub fn set_summary(
        &self,
        summarize: impl Fn() -> affiliation::Summary + Send + Sync + 'static,
    ) {
        let _ = self.shared.summarize.set(Box::new(summarize));
    }

    /// A counter that changes with [`Gossip::members`].
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.shared.changes.subscribe()
    }

    /// Notified when [`Gossip::servers`] or the generation of this node changes.
    pub fn watch_servers(&self) -> watch::Receiver<()> {
        self.shared.server_changes.subscribe()
    }

    /// Subscribes to member events. A reader that lags behind by more than [`Settings::events`] loses some and must
    /// read the member list again.
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.shared.events.subscribe()
    }

    /// Network coordinate of this node.
    pub fn coordinate(&self) -> Coordinate {
        **self.shared.coordinate.load()
    }

    /// Coordinates of the members that have responded to a probe of this node; empty unless
    /// [`Settings::track_coordinates`] is set.
    pub fn peer_coordinates(&self) -> Arc<BTreeMap<Uuid, Coordinate>> {
        self.shared.peer_coordinates.load_full()
    }

    /// Subscribes to user events, including those of this node, in the order in which this node receives them.
    pub fn user_events(&self) -> broadcast::Receiver<Arc<UserEvent>> {
        self.shared.user_events.subscribe()
    }

    /// Sends a user event to all members and sets its Lamport time. Returns once it is queued; there is no confirmation
    /// of delivery.
    pub async fn fire(&self, event: UserEvent) {
        self.ask(|reply| Command::Fire { event, reply }).await;
    }

    /// Joins the pool of the node at `address`: a host name or an IP address, with or without a port. Returns how many
    /// of its addresses responded. Joining oneself succeeds. A client may [follow a restore](Gossip::follow_restore).
    ///
    /// # Errors
    /// The last error, if no address responded. Members may have been learnt all the same.
    pub async fn join(&self, address: &str, default_port: u16) -> Result<usize, JoinError> {
        let mut contacted = 0;
        let mut failure = None;
        for joined in self.join_each(address, default_port).await {
            match self.follow_restore(joined).await {
                Ok(_) => contacted += 1,
                Err(error) => failure = Some(error),
            }
        }
        match failure {
            Some(error) if contacted == 0 => Err(error),
            _ => Ok(contacted),
        }
    }

    /// Joins every address that `address` resolves to, and returns the id of the node there or the error. There is at least one
    /// result. Unlike [`Gossip::join`], it never moves a client to another cluster.
    pub async fn join_each(
        &self,
        address: &str,
        default_port: u16,
    ) -> Vec<Result<Uuid, JoinError>> {
        match self.resolve(address, default_port).await {
            Ok(addresses) => {
                let contacts = addresses.iter().map(|addr| self.contact(*addr, None));
                futures::future::join_all(contacts).await
            }
            Err(error) => vec![Err(error)],
        }
    }

    /// The addresses of a host, at least one.
    async fn resolve(&self, address: &str, port: u16) -> Result<Vec<SocketAddr>, JoinError> {
        let failed = |source| JoinError::Resolve {
            address: address.to_owned(),
            source,
        };
        let (host, port) = sync::parse_address(address, port).map_err(failed)?;
        let mut addresses = self.env.net.resolve(&host, port).await.map_err(failed)?;
        if addresses.is_empty() {
            return Err(failed(io::Error::new(
                io::ErrorKind::NotFound,
                "no addresses",
            )));
        }
        addresses.sort();
        addresses.dedup();
        addresses.truncate(ADDRESSES_MAX);
        Ok(addresses)
    }

    /// Contacts the members that were alive when this node last ran; in a large pool, only the servers and a few others. Returns
    /// how many responded. Contacts none after a graceful leave, unless `rejoin_after_leave` is set.
    pub async fn rejoin(&self) -> usize {
        if !self.may_rejoin {
            return 0;
        }
        let known_members: Vec<(Uuid, KnownMember)> = self
            .ask(|reply| Command::KnownMembers { reply })
            .await
            .unwrap_or_default();

        let is_large = known_members.len() >= self.settings.large_pool;
        let members = known_members.into_iter();
        let mut members: Vec<_> = members
            .map(|(id, member)| (id, member.name, member.addr))
            .collect();
        if !is_large {
            return self.rejoin_until(members, usize::MAX).await;
        }

        let servers = self.ask(|reply| Command::KnownServers { reply }).await;
        let servers = servers.into_iter().flatten();
        let servers: Vec<_> = servers
            .map(|(id, server)| (id, server.name, server.addr))
            .collect();
        members.retain(|member| !servers.contains(member));
        let (servers, others) = tokio::join!(
            biased;
            self.rejoin_until(servers, usize::MAX),
            self.rejoin_until(members, REJOIN_ANSWERS)
        );
        servers + others
    }

    /// Contacts members until `enough` have responded. Returns how many did.
    async fn rejoin_until(&self, members: Vec<(Uuid, String, SocketAddr)>, enough: usize) -> usize {
        futures::stream::iter(members)
            .map(|(id, name, addr)| async move {
                match timeout(REJOIN_LIMIT, self.contact(addr, Some(id))).await {
                    Ok(Ok(_)) => return true,
                    Ok(Err(e)) => {
                        tracing::debug!(target: "serf", "cannot rejoin: member={name} error={e}");
                    }
                    Err(_) => {
                        tracing::debug!(target: "serf", "cannot rejoin in time: member={name}");
                    }
                }
                false
            })
            .buffer_unordered(REJOIN_PARALLEL)
            .filter(|contacted| std::future::ready(*contacted))
            .take(enough)
            .count()
            .await
    }

    /// Changes the tags of this node and sends them to all members. `change` gets the latest tags, so that concurrent changes
    /// do not undo each other.
    pub async fn update_tags(&self, change: impl FnOnce(&mut Tags) + Send + 'static) {
        let change = Box::new(change);
        self.ask(|reply| Command::UpdateTags { change, reply })
            .await;
    }

    /// Adds a tag that other members must know even after this process has exited. Returns when some members have confirmed it,
    /// or after a short timeout.
    pub async fn announce_tag(&self, name: &'static str, value: String) {
        self.ask(|reply| Command::AnnounceTag { name, value, reply })
            .await;
    }

    /// Announces that this node is about to leave. Returns when some members have confirmed it, or after a short time
    /// limit.
    pub async fn announce_leaving(&self) {
        self.ask(|reply| Command::AnnounceLeaving { reply }).await;
    }

    /// Leaves the pool. Returns when some members have confirmed it, or after a second at most. [`Gossip::shutdown`]
    /// frees the port.
    pub async fn leave(&self) {
        self.ask(|reply| Command::Leave { reply }).await;
    }

    /// Forces a failed member into the left state; with `prune`, removes it from all member lists. This also works if the failure
    /// is only detected later. Has no effect on a running member.
    ///
    /// # Errors
    /// No member has this name, ignoring case.
    pub async fn force_leave(&self, name: &str, prune: bool) -> Result<(), NotFound> {
        let found = self
            .ask(|reply| Command::ForceLeave {
                name: name.to_owned(),
                prune,
                reply,
            })
            .await;
        match found {
            Some(true) => Ok(()),
            _ => Err(NotFound(name.to_owned())),
        }
    }

    /// Whether a member was removed by [`Self::force_leave`] with `prune`. Its absence from the list does not show that, because
    /// a member is also absent if this node has not found it yet.
    pub fn is_pruned(&self, id: Uuid) -> bool {
        self.member_list().get(id).is_none() && self.shared.metadata.lock().is_pruned(id)
    }

    /// Stops without notifying other members, as if the process had died. The port is free afterwards.
    pub async fn shutdown(&self) {
        self.ask(|reply| Command::Shutdown { reply }).await;
    }

    /// The `serf_lan` section of `consul info`.
    pub fn stats(&self) -> BTreeMap<String, String> {
        let members = self.shared.members.load();
        let with = |status| members.count(status) as u64;
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let sealer = self.shared.sealer.as_deref();
        let unopened = sealer.map_or(0, |sealer| read(&sealer.unopened));
        let replayed = sealer.map_or(0, |sealer| read(&sealer.replayed));
        let consul_agents = self.shared.consul_agents.describe(&members);
        [
            ("members", members.len() as u64),
            ("failed", with(Status::Failed)),
            ("left", with(Status::Left)),
            ("health_score", read(&self.shared.health_score)),
            ("member_time", *self.shared.changes.borrow()),
            ("intent_queue", read(&self.shared.intent_queue)),
            ("datagrams_dropped", read(&self.shared.datagrams_dropped)),
            ("streams_dropped", read(&self.shared.streams_dropped)),
            ("event_time", read(&self.shared.event_time)),
            // Serf queries are not supported, so report the initial values of their statistics.
            ("event_queue", 0),
            ("datagrams_unopened", unopened),
            ("datagrams_replayed", replayed),
            ("query_time", 1),
            ("query_queue", 0),
            ("coordinate_resets", read(&self.shared.coordinate_resets)),
        ]
        .into_iter()
        .map(|(name, number)| (name.to_owned(), number.to_string()))
        .chain([(
            "encrypted".to_owned(),
            self.shared.sealer.is_some().to_string(),
        )])
        .chain(consul_agents.map(|addresses| ("consul_agents".to_owned(), addresses)))
        .collect()
    }

    /// Exchanges the full state with the node at `address`, which must be the node `to` if given. Returns its id.
    async fn contact(&self, address: SocketAddr, to: Option<Uuid>) -> Result<Uuid, JoinError> {
        let stopped = || JoinError::Connect {
            address,
            source: io::Error::new(
                io::ErrorKind::NotConnected,
                "gossip is shut down on this node",
            ),
        };
        let refused = |refusal: Refusal| {
            let reason = refusal.to_string();
            match refusal {
                Refusal::Foreign { successor, .. } => JoinError::OtherCluster {
                    address,
                    reason,
                    successor,
                },
                _ => JoinError::Refused {
                    address,
                    kind: RefusalKind::Other,
                    reason,
                },
            }
        };

        // Refuse before connecting, because the request would reveal all members to that address.
        self.shared.check_address(address).map_err(refused)?;

        let kind = FrameKind::Join;
        let request = self
            .ask(|reply| Command::Request { kind, to, reply })
            .await
            .ok_or_else(stopped)?;
        let answer = sync::exchange(&self.env, &self.shared, address, kind, &request).await?;
        let id = answer.hello.identity.id;
        self.ask(|reply| Command::Joined { answer, reply })
            .await
            .ok_or_else(stopped)?
            .map_err(refused)?;
        Ok(id)
    }

    /// Sends a command to the driver; `None` if it has stopped.
    async fn ask<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.commands.send(command(reply)).await.ok()?;
        answer.await.ok()
    }

    /// Returns when the task that runs the protocol has responded, or has ended.
    pub async fn probe(&self) {
        self.ask(|reply| Command::Probe { reply }).await;
    }

    /// Whether the pool is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.shared.sealer.is_some()
    }

    /// Changes or lists the keys of this node. Returns all keys in base64, the primary one first.
    ///
    /// # Errors
    /// The pool is not encrypted, the change is not allowed, or the keyring file cannot be written.
    pub async fn change_keys(&self, op: &KeyringOp) -> Result<Vec<String>, KeyringError> {
        self.shared.change_keys(op).await
    }

    /// Changes or lists the keys of a member.
    ///
    /// # Errors
    /// As [`Gossip::change_keys`], or the member cannot be reached.
    pub async fn change_keys_of(
        &self,
        member: &Member,
        op: &KeyringOp,
    ) -> Result<Vec<String>, KeyringError> {
        // Without encryption no member would accept the request, and it would carry the key in plain text.
        if member.id == self.settings.id || !self.is_encrypted() {
            return self.change_keys(op).await;
        }
        sync::change_keys(&self.env, &self.shared, member.addr, op).await
    }

    /// The settings in use, with the port that was bound.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }
}

#[cfg(test)]
mod tests;
