//! A running node: starts and stops its tasks, and is the handle that the HTTP API, DNS and the command line use.

mod answer;
pub mod diagnosis;
pub mod events;
mod health;
mod limits;
mod listen;
mod local;
mod membership;
pub mod pod;
pub mod prepared;
mod proxies;
pub mod recent_events;
mod replication;
mod route;
mod security;
mod start;
mod telemetry;
#[cfg(test)]
mod tests;
mod top;
pub mod translate;

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

pub use agent_rpc::{
    Consistency, Datacenter, Error, PeerRef, PoolKeys, RaftServer, ReadOptions, Reply,
};
pub use health::alarms::Cause;
pub use health::leadership::{Obstacle, ObstacleKind};
pub use health::liveness::VitalTask;
pub use health::observations::ClusterObservations;
pub use local::ReloadError;
pub use membership::wan::UnreachableDatacenter;
pub use membership::wan::node_of_wan_name;
pub use proxies::OpenStream;
pub use route::CacheControl;
pub use route::found::{Found, Version};
pub use route::snapshot::Snapshot;
pub use security::certificates::LeafWatch;
pub use security::keyring::skipped_by_keyring;
pub use security::tokens::TokenUse;
pub use start::encryption as gossip_encryption;
pub use start::{StartError, start, start_with_gossip};
pub use telemetry::gauges::Gauge;

use crate::recent_events::Events;
use agent_config::Config;
use agent_env::Env;
use agent_gossip::{Gossip, JoinError, Member};
use agent_leader::autopilot::Stability;
use agent_leader::{PendingCoordinates, SessionTimers};
use agent_local::Local;
use agent_raft::SharedStore;
use agent_raft::transport::{Pool, Versions};
use agent_raft::{Consensus, Inspector, Service};
use agent_tls::Tls;

/// Lifecycle phase of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Phase {
    /// The node is running.
    Running,
    /// A graceful leave is in progress.
    Leaving,
    /// The node has left the cluster: the process exits with code 0.
    Left,
    /// The node failed, with the reason: the process exits with code 1.
    Failed(String),
}

/// A running node. Cloning is cheap.
#[derive(Clone)]
pub struct Node {
    inner: Arc<Inner>,
    /// Datacenter that requests of this handle go to; `None` for the agent's own.
    remote_datacenter: Option<Arc<str>>,
    /// Whose permissions the requests have.
    caller: security::access::Caller,
    limited_by: limits::rates::LimitedBy,
}

struct Inner {
    env: Env,
    config: Arc<Config>,
    node_id: Uuid,
    gossip: Gossip,
    /// WAN pool; `None` on clients and without WAN federation.
    wan: Option<membership::wan::Wan>,
    rpc_pool: Arc<Pool>,
    /// Versions of the server protocol.
    versions: Arc<Versions>,
    /// Certificates for connections between agents, and for the HTTPS API.
    tls: Arc<Tls>,
    /// Tokens that the agent itself uses.
    tokens: arc_swap::ArcSwap<agent_config::Tokens>,
    /// Held while `tokens` and their file are changed. Contains the tokens of the last configuration.
    changing_tokens: std::sync::Mutex<agent_config::Tokens>,
    /// Tokens that servers resolved for this client.
    token_cache: security::access::TokenCache,
    /// Services and checks that are registered with this agent.
    local: Local,
    /// User events that this agent received.
    events: Events,
    request_limit: limits::request_limit::RequestLimit,
    /// Rate limits of requests that are answered, and of those that are sent to servers.
    rates: limits::rates::Rates,
    /// The requests of the last minute.
    traffic: Arc<agent_rpc::traffic::Traffic>,
    /// Quota and history, as last loaded.
    state_limits: arc_swap::ArcSwap<agent_config::StateLimits>,
    /// Shared blocking queries and the agent cache.
    forwarded: route::ForwardedReads,
    /// Cache of service certificates that this agent requested.
    leaves: agent_ca::LeafCache,
    /// The status of proxies.
    proxies: proxies::Proxies,
    /// Why an `auto_encrypt` client has no certificate yet.
    certificate_error: arc_swap::ArcSwapOption<String>,
    /// What the watchdog has found stuck.
    stuck: arc_swap::ArcSwapOption<String>,
    server: Option<Server>,
    leader_hint: route::LeaderHint,
    phase: watch::Sender<Phase>,
    /// Whether the process stays after its leave.
    lingers: std::sync::atomic::AtomicBool,
    dropped: Arc<listen::DroppedConnections>,
    /// Runtime of Raft and of the server port.
    raft_runtime: tokio::runtime::Handle,
    /// Tasks that are aborted when the node shuts down.
    tasks: std::sync::Mutex<Vec<AbortOnDropHandle<()>>>,
}

/// State that only a server has.
struct Server {
    consensus: Consensus,
    shared: Arc<SharedStore>,
    service: Arc<Service>,
    /// Session TTLs, while this server leads.
    timers: Arc<SessionTimers>,
    /// Network coordinates that the leader has not written yet.
    coordinates: Arc<PendingCoordinates>,
    /// Health of the servers, while this server leads.
    stability: Arc<std::sync::Mutex<Stability>>,
    /// Limit of certificate signing requests, while this server leads.
    csr_limit: agent_ca::CsrLimit,
    phase: watch::Receiver<Phase>,
    /// Number of requests of other nodes that are in progress.
    in_flight: Arc<std::sync::atomic::AtomicUsize>,
    /// Memory for large replies to other nodes.
    reply_memory: limits::ReplyMemory,
    threads: agent_env::Threads,
    /// Snapshots that other nodes are fetching.
    held_snapshots: route::snapshot::HeldSnapshots,
    /// ACL checks; `None` if ACLs are disabled.
    authorizer: Option<security::access::Authorizer>,
    /// The leader's work on tokens.
    acl_duty: Arc<agent_leader::AclDuty>,
    /// The features that commands may use.
    features: Arc<agent_leader::FeatureGate>,
    /// Durations of the leader's work.
    timings: Arc<agent_leader::Timings>,
    /// Status of ACL replication, while this server leads.
    acl_replication: std::sync::Mutex<agent_acl::replication::ReplicationStatus>,
    /// Problems of the replication from the primary datacenter, while this server leads.
    replication_problems: watch::Sender<agent_rpc::ReplicationProblems>,
    /// Logins with auth methods, while this server leads.
    logins: security::login::Logins,
    /// Reads that this server answers as a follower.
    read_indexes: Arc<route::ReadIndexes>,
    /// For blocking queries that must not wait on a server that is cut off.
    leaderless_since: route::LeaderlessSince,
    /// The size of the state, while this server leads.
    quota: limits::quota::StateQuota,
    /// The time that the history records.
    clock: Arc<dyn agent_env::Clock>,
    /// Differences between the states of the servers.
    state_check: health::state_check::StateCheck,
}

impl Node {
    /// The Consul node id.
    pub fn id(&self) -> Uuid {
        self.inner.node_id
    }

    /// The configuration that the node was started with.
    pub fn config(&self) -> &Config {
        &self.inner.config
    }

    /// The services and checks that are registered with this agent.
    pub fn local(&self) -> &Local {
        &self.inner.local
    }

    /// The certificates of the agent's connections.
    pub fn tls(&self) -> &Arc<Tls> {
        &self.inner.tls
    }

    /// Clock, network, disk, threads and randomness.
    pub fn env(&self) -> &Env {
        &self.inner.env
    }

    /// Whether this agent is a server.
    pub fn is_server(&self) -> bool {
        self.inner.server.is_some()
    }

    /// The members of the LAN pool, sorted by name, this node included.
    pub fn members(&self) -> Vec<Arc<Member>> {
        self.inner.gossip.members()
    }

    /// The servers among them. Unlike all members, they are quick to get in a pool of any size.
    pub fn servers(&self) -> Arc<[Arc<Member>]> {
        self.inner.gossip.servers()
    }

    /// The servers, and the members that are peers in this Raft status.
    fn servers_and_peers(&self, status: &agent_raft::Status) -> Vec<Arc<Member>> {
        let peers = status.peers.values().map(|peer| peer.node_id);
        self.inner.gossip.member_list().servers_and(peers)
    }

    /// Number of members of the LAN pool that are alive.
    fn alive_count(&self) -> usize {
        let members = self.inner.gossip.member_list();
        members.count(agent_gossip::Status::Alive)
    }

    /// This node's own member record.
    pub fn local_member(&self) -> Arc<Member> {
        self.inner.gossip.local()
    }

    /// Joins the LAN pool that `address` belongs to, and returns the number of nodes contacted.
    pub async fn join(&self, address: &str) -> Result<usize, JoinError> {
        self.inner
            .gossip
            .join(address, self.inner.config.ports.serf_lan)
            .await
    }

    /// Forces a failed member into the left state; with `prune` it is removed from the member list at once.
    pub async fn force_leave(&self, name: &str, prune: bool) -> Result<(), Error> {
        tracing::info!(target: "consul", "Force leaving node: node={name}");
        let mut found = self.inner.gossip.force_leave(name, prune).await;
        if let Some(wan) = &self.inner.wan {
            let datacenter = &self.config().datacenter;
            let name = membership::wan::wan_name(node_of_wan_name(name, datacenter), datacenter);
            found = found.or(wan.gossip.force_leave(&name, prune).await);
        }
        found.map_err(|_| Error::NoSuchMember(name.to_owned()))
    }

    /// The blocks that `info` prints, also `Stats` of `/v1/agent/self`.
    pub fn info(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        telemetry::info::info(self)
    }

    /// Read access to this server's Raft state, for tests and metrics; `None` on a client.
    pub fn inspector(&self) -> Option<Inspector> {
        Some(self.inner.server.as_ref()?.consensus.inspector())
    }

    /// Why this agent is not ready: a server that is no caught-up voter under a leader, or a client that knows no
    /// server. `None` if it is ready.
    pub fn not_ready(&self) -> Option<String> {
        health::ready::not_ready(self)
    }

    /// The node's lifecycle phase.
    pub fn phase(&self) -> watch::Receiver<Phase> {
        self.inner.phase.subscribe()
    }

    /// Reports a fatal error: the process exits with code 1.
    pub fn fail(&self, why: String) {
        tracing::error!(target: "agent", "stopping: {why}");
        self.inner.phase.send_replace(Phase::Failed(why));
    }

    /// Stops without leaving the pools: other members see this node fail.
    pub async fn shutdown(&self) {
        self.inner.local.stop().await;
        self.inner.forwarded.cache.clear();
        // Tasks first, because one of them would report Raft's shutdown as a failure.
        self.inner
            .tasks
            .lock()
            .expect("no code panics while it holds this lock")
            .clear();
        if let Some(wan) = &self.inner.wan {
            wan.gossip.shutdown().await;
        }
        self.inner.gossip.shutdown().await;
        if let Some(server) = &self.inner.server {
            server.consensus.shutdown().await;
        }
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.abort_on_shutdown(tokio::spawn(task));
    }

    /// Spawns a task that has a deadline.
    fn spawn_timer(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.abort_on_shutdown(self.inner.env.threads.spawn_timer(task));
    }

    /// Aborts the task when the node shuts down.
    fn abort_on_shutdown(&self, task: tokio::task::JoinHandle<()>) {
        let task = AbortOnDropHandle::new(task);
        self.inner
            .tasks
            .lock()
            .expect("no code panics while it holds this lock")
            .push(task);
    }
}
