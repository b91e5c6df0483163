//! A running node. This crate starts and stops the node's tasks, and provides the handle that the HTTP API, DNS and gRPC
//! use.
//!
//! May use the group `node` and those below it: `from-consul`, `host`, `cluster`, `data`, `client`, `base`.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests choose their permissions")
)]

mod activity;
mod answer;
mod bounded_cache;
pub mod diagnosis;
pub mod events;
mod health;
mod leader;
mod limits;
mod list_watch;
mod listen;
mod local;
mod membership;
pub mod pod;
pub mod prepared;
mod proxies;
pub mod recent_events;
mod replication;
mod requests;
mod route;
mod scope;
mod security;
mod server;
mod start;
mod telemetry;
#[cfg(test)]
mod tests;
mod top;
pub mod translate;
mod write;

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

pub use agent_rpc::{
    Consistency, Datacenter, Error, PeerRef, PoolKeys, RaftServer, ReadOptions, Reply, UnknownCause,
};
pub use bounded_cache::BoundedCache;
pub use health::Health;
pub use health::alarms::Cause;
pub use health::leadership::Obstacle;
pub use health::liveness::VitalTask;
pub use health::observations::ClusterObservations;
pub use health::server_status::KnownAddress;
pub use limits::Limiter;
pub use local::ReloadError;
pub use membership::Membership;
pub use membership::strangers::Strangers;
pub use membership::visible::{AgentVersions, Members};
pub use membership::wan::UnreachableDatacenter;
pub use membership::wan::node_of_wan_name;
pub use proxies::OpenStream;
pub use proxies::Proxies;
pub use route::found::{Found, Version, WholeCatalog};
pub use route::snapshot::Snapshot;
pub use route::{CacheControl, Route};
pub use security::access::policy::InheritedDenial;
pub use security::certificates::LeafWatch;
pub use security::tokens::{AgentTokens, TokenUse};
pub use start::encryption as gossip_encryption;
pub use start::node_id::is_from_image;
pub use start::{NotHealed, StartError, start, start_watched, start_with_gossip};
pub use telemetry::gauges::Gauge;
pub use telemetry::writes::WriteTimers;

use self::route::Router;
use self::scope::{Caller, LimitedBy, Scope};
use self::security::access::resolver::TokenResolver;
use self::server::Server;
use crate::recent_events::Events;
use agent_acl::{Access, Permissions, Resource};
use agent_config::Config;
use agent_env::Env;
use agent_gossip::{JoinError, Member};
use agent_local::{Local, LocalView};
use agent_metrics::Metrics;
use agent_raft::Inspector;
use agent_state::queries::{FromAnswer, TypedQuery};
use agent_state::{AclToken, Command, Outcome, Query};
use agent_tls::Tls;

/// Lifecycle phase of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Phase {
    /// The node is running.
    Running,
    /// The node is about to stop without leaving the cluster, and answers its last requests.
    Stopping,
    /// A graceful leave is in progress.
    Leaving,
    /// The node has left the cluster: the process exits with code 0.
    Left,
    /// The node failed, with the reason: the process exits with code 1.
    Failed(String),
}

/// A handle of a running node, with the scope of its requests. Cloning is cheap.
#[derive(Clone)]
pub struct Node {
    inner: Arc<Inner>,
    scope: Scope,
}

/// The parts of a node.
struct Inner {
    env: Env,
    config: Arc<Config>,
    tls: Arc<Tls>,
    local: Local,
    membership: Arc<Membership>,
    server: Option<Arc<Server>>,
    tokens: Arc<AgentTokens>,
    limiter: Arc<Limiter>,
    router: Arc<Router>,
    resolver: Arc<TokenResolver>,
    health: Arc<Health>,
    proxies: Arc<Proxies>,
    metrics: Arc<Metrics>,
    events: Events,
    /// Service certificates that this agent requested.
    leaves: agent_ca::LeafCache,
    phase: watch::Sender<Phase>,
    /// Whether the process keeps running after the node has left the cluster.
    lingers: std::sync::atomic::AtomicBool,
    dropped: Arc<listen::DroppedConnections>,
    /// Tasks that are aborted when the node shuts down.
    tasks: parking_lot::Mutex<Vec<AbortOnDropHandle<()>>>,
}

impl Node {
    /// The Consul node id.
    pub fn id(&self) -> Uuid {
        self.membership().id
    }

    /// The configuration that the node was started with.
    pub fn config(&self) -> &Config {
        &self.inner.config
    }

    /// The services and checks that are registered with this agent.
    pub(crate) fn local(&self) -> &Local {
        &self.inner.local
    }

    /// The services and checks of this agent, filtered by these permissions.
    pub fn view(&self, permissions: Permissions) -> LocalView<'_> {
        self.inner.local.view(permissions)
    }

    /// The certificates of the agent's connections.
    pub fn tls(&self) -> &Arc<Tls> {
        &self.inner.tls
    }

    /// Clock, network, disk, threads and randomness.
    pub fn env(&self) -> &Env {
        &self.inner.env
    }

    /// Returns a router handle that sends requests in this handle's scope.
    pub fn route(&self) -> Route<'_> {
        self.inner.router.route(&self.scope)
    }

    /// The gossip pools.
    pub fn membership(&self) -> &Arc<Membership> {
        &self.inner.membership
    }

    /// The agent's own tokens.
    pub fn tokens(&self) -> &AgentTokens {
        &self.inner.tokens
    }

    /// The metrics of this agent.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.inner.metrics
    }

    /// The request limits.
    pub fn limiter(&self) -> &Limiter {
        &self.inner.limiter
    }

    /// This agent's readiness, liveness and alarms.
    pub fn own_health(&self) -> &Arc<Health> {
        &self.inner.health
    }

    /// The status of proxies.
    pub fn proxies(&self) -> &Proxies {
        &self.inner.proxies
    }

    fn server(&self) -> Option<&Server> {
        self.inner.server.as_deref()
    }

    /// The cluster of this server's Raft data; `None` on a client.
    fn own_cluster(&self) -> Option<Uuid> {
        self.server()?.cluster()
    }

    /// Whether this agent is a server.
    pub fn is_server(&self) -> bool {
        self.inner.server.is_some()
    }

    /// The members of the LAN pool, sorted by name, this node included.
    pub(crate) fn members(&self) -> Vec<Arc<Member>> {
        self.membership().lan.members()
    }

    /// Joins the LAN pool that `address` belongs to, and returns the number of nodes contacted.
    pub async fn join(&self, address: &str) -> Result<usize, JoinError> {
        self.membership()
            .lan
            .join(address, self.inner.config.ports.serf_lan)
            .await
    }

    /// The sections that the `info` command prints, which are also `Stats` in `/v1/agent/self`.
    pub fn info(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        telemetry::info::info(self)
    }

    /// Read access to this server's Raft state, for tests and metrics; `None` on a client.
    pub fn inspector(&self) -> Option<Inspector> {
        Some(self.server()?.consensus.inspector())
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
        self.inner.router.clear_cache();
        // Abort the tasks first, because one of them would report Raft's shutdown as a failure.
        self.inner.tasks.lock().clear();
        if let Some(wan) = &self.membership().wan {
            wan.gossip.shutdown().await;
        }
        self.membership().lan.shutdown().await;
        if let Some(server) = &self.inner.server {
            server.consensus.shutdown().await;
        }
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.abort_on_shutdown(agent_env::spawn(task));
    }

    /// Spawns a timing-sensitive task.
    fn spawn_timer(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.abort_on_shutdown(self.inner.env.threads.spawn_timer(task));
    }

    /// Aborts the task when the node shuts down.
    fn abort_on_shutdown(&self, task: tokio::task::JoinHandle<()>) {
        let task = AbortOnDropHandle::new(task);
        self.inner.tasks.lock().push(task);
    }

    /// The newest events that are addressed to this agent.
    pub fn events(&self) -> &Events {
        &self.inner.events
    }

    /// Whether this agent enforces ACLs. A client also enforces them if its servers deny by default.
    pub fn has_acls(&self) -> bool {
        self.inner.resolver.policy.get().is_some()
    }

    /// Whether this is a client whose servers have stricter ACL settings than its own configuration.
    pub fn inherits_policy(&self) -> bool {
        self.inner.resolver.policy.is_inherited()
    }

    /// Whether this client denies connections without a matching intention because it inherits that policy from its servers.
    pub fn inherits_intention_policy(&self) -> bool {
        self.inner.resolver.policy.denies_connections()
    }

    /// Reports changes of the policy that a client inherits. `None` on a server.
    pub fn watch_inherited_policy(&self) -> Option<watch::Receiver<Option<InheritedDenial>>> {
        self.inner.resolver.policy.watch()
    }

    /// The caller's permissions for administering this agent. Only the agent's own ACL configuration applies, not an inherited
    /// one.
    ///
    /// # Errors
    /// As [`Node::permissions`].
    pub async fn host_permissions(&self) -> Result<Permissions, Error> {
        self.inner.resolver.host_permissions(self.route()).await
    }

    /// Resolves the caller's token to its permissions for the cluster's data.
    ///
    /// # Errors
    /// If the token does not exist; on a client also if no server resolves it and it is not cached.
    pub fn permissions(&self) -> impl Future<Output = Result<Permissions, Error>> {
        self.inner.resolver.permissions(self.route())
    }

    /// As [`Node::permissions`], but uses the rules that the token has in this handle's datacenter. The default policy is still
    /// this agent's.
    ///
    /// # Errors
    /// As [`Node::permissions`], and if that datacenter is unreachable.
    pub async fn permissions_in_datacenter(&self) -> Result<Permissions, Error> {
        self.inner
            .resolver
            .permissions_in_datacenter(self.route())
            .await
    }

    /// As [`Node::permissions`], but if the servers are slow, a client uses its cached token. The servers' late response then
    /// only updates the cache.
    ///
    /// # Errors
    /// As [`Node::permissions`].
    pub async fn permissions_of_report(&self) -> Result<Permissions, Error> {
        self.inner
            .resolver
            .permissions_of_report(self.route())
            .await
    }

    /// Checks that the caller has access to a resource of this agent.
    ///
    /// # Errors
    /// As [`Node::permissions`], and if the permission is missing.
    pub async fn need(&self, resource: Resource, name: &str, access: Access) -> Result<(), Error> {
        Ok(self.permissions().await?.need(resource, name, access)?)
    }

    /// Builds the initial management token that this server would create as the leader. `None` on a client, and for a datacenter
    /// that gets its tokens from elsewhere.
    pub fn initial_token(&self) -> Option<AclToken> {
        if self.scope.remote_datacenter.is_some() {
            return None;
        }

        let server = self.server()?;
        let env = &self.inner.env;
        let unix_ms = env.clock.unix_ms();
        server
            .leader
            .acl_duty
            .new_initial_token(unix_ms, &*env.random)
    }

    /// Sends a command to the leader, and waits until it is applied.
    ///
    /// # Errors
    /// After [`Error::Unknown`] the command may have been applied; after any other error it was not.
    pub fn write(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<Outcome, Error>> + Send + '_ {
        self.route().write(command)
    }

    /// Runs a query, on this server or through another one.
    pub fn read<T: FromAnswer>(
        &self,
        query: TypedQuery<T>,
        options: ReadOptions,
    ) -> impl Future<Output = Result<Reply<T>, Error>> + Send {
        self.route().read(query, options)
    }

    /// As [`Node::read`], but returns a [`Found`], from which the caller builds the answer. With `cache`, a read that would be
    /// forwarded uses the agent cache.
    pub fn find<'a>(
        &'a self,
        query: &'a Query,
        options: &'a ReadOptions,
        cache: Option<CacheControl>,
    ) -> impl Future<Output = Result<Found, Error>> + Send + 'a {
        self.route().find(query, options, cache)
    }

    /// Whether [`Node::read`] would answer immediately from local state, with the same result as at `index`. Always false while
    /// rate limits are enabled, because cached responses would bypass them.
    pub fn is_unchanged(&self, query: &Query, options: &ReadOptions, index: u64) -> bool {
        self.route().is_unchanged(query, options, index)
    }

    /// See [`Route::datacenters`].
    pub async fn datacenters(&self) -> Result<Vec<Datacenter>, Error> {
        self.route().datacenters().await
    }
}
