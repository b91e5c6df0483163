//! Starts a node: opens its state, starts its tasks and joins the cluster.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use uuid::Uuid;

use self::healing::Healing;
pub use self::healing::NotHealed;
use super::events::user_events::follow_user_events;
use super::health::disk_full::watch_disk;
use super::health::leadership::watch_leadership;
use super::health::outage::watch_outages;
use super::health::state_check::check_states;
use super::limits::follow_rate_limit_entries;
use super::membership::affiliation::{offer_summary, publish_cluster, remote_server_at};
use super::membership::formation::Formation;
use super::membership::strangers::RpcCertificates;
use super::membership::versions;
use super::membership::wan::{PRIMARY_DATACENTER, WAN_JOIN_PORT, Wan};
use super::replication::replicate_from_primary;
use super::route::server_addresses::{follow_remote_servers, follow_servers};
use super::route::watch_leader_contact;
use super::security::certificates::certify::follow_mesh_roots;
use super::security::certificates::own_certificate::{CertificateRenewal, warn_of_expiry};
use super::{
    AgentTokens, Caller, Health, Inner, Limiter, Membership, Node, Phase, Proxies, Router, Scope,
    Server, TokenResolver, listen,
};
use crate::security::access::policy::{EffectivePolicy, INTENTION_POLICY_TAG, POLICY_TAG};
use agent_config::{AclReplication, Bootstrap, Config};
use agent_env::Env;
use agent_gossip::{self, Gossip, Tags};
use agent_local::Local;
use agent_metrics::Metrics;
use agent_raft::SharedStore;
use agent_raft::transport::{self, Pool, Purpose, VersionRange, Versions};
use agent_raft::{self, AddressBook, Consensus};
use agent_rpc::Replicated;
use agent_state::{Feature, Store};
use agent_tls::Tls;

mod healing;
pub(crate) mod node_id;
mod recovery;

/// Snapshot of the LAN pool, relative to the data directory.
const LAN_SNAPSHOT: &str = "serf/local.snapshot";

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A file or directory in the data directory cannot be read or written.
    #[error("cannot {action} {path}: {source}")]
    DataDir {
        /// The operation: `create`, `read` or `write`.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The node id in the data dir is not a UUID.
    #[error(
        "{path} does not contain a node id (a UUID): restore it, or remove the file to get a new one"
    )]
    NodeId {
        /// The path of the node ID file.
        path: PathBuf,
    },
    /// `-node-id` differs from the node id in the data directory.
    #[error(
        "data dir {path} belongs to node {found}, but -node-id is {configured}: use that node's own data dir, or omit -node-id"
    )]
    OtherNode {
        /// The data directory.
        path: PathBuf,
        /// The node ID in the data directory.
        found: Uuid,
        /// The node id of `-node-id`.
        configured: Uuid,
    },
    /// An address cannot be listened on: the port is in use, or the address is not this machine's.
    #[error("cannot listen on {address} for {purpose}: {source}")]
    Listen {
        /// The bind address.
        address: SocketAddr,
        /// The purpose of the listener.
        purpose: &'static str,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Gossip cannot start.
    #[error(transparent)]
    Gossip(#[from] agent_gossip::StartError),
    /// Raft cannot start.
    #[error(transparent)]
    Raft(#[from] agent_raft::StartError),
    /// The Raft data is damaged, and the server does not heal itself.
    #[error("{damage}. {reason}")]
    Damaged {
        /// The damage, with the name of the file.
        damage: String,
        /// Why the server does not heal, and the remedy.
        reason: NotHealed,
    },
    /// The `peers.json` of an obsolete recovery cannot be renamed.
    #[error(transparent)]
    Recovery(#[from] agent_raft::recovery::Error),
    /// A service or check of the configuration is invalid.
    #[error(transparent)]
    Local(#[from] agent_local::Error),
    /// A certificate or key cannot be loaded.
    #[error(transparent)]
    Tls(#[from] agent_tls::Error),
}

/// Starts a node in `env`. On an error, none of its tasks is left running.
///
/// Raft and the server port run on `raft_runtime`. Gossip, checks and the leader's tasks run on the timers thread of `env`, and
/// everything else on the caller's runtime. All may be the same runtime. In production they are three threads, so that requests
/// cannot delay timing-sensitive work.
pub fn start(
    env: Env,
    config: Config,
    raft_runtime: Handle,
) -> BoxFuture<'static, Result<Node, StartError>> {
    start_watched(env, config, raft_runtime, Arc::default())
}

/// As [`start`], and notifies `damaged` if the server finds damage that it cannot repair alone. The start then takes until a
/// leader is found.
pub fn start_watched(
    env: Env,
    config: Config,
    raft_runtime: Handle,
    damaged: Arc<Notify>,
) -> BoxFuture<'static, Result<Node, StartError>> {
    // Boxed, because an optimised build compiles an `async fn` again in each crate that awaits it, here with all of Raft and
    // gossip.
    Box::pin(start_speaking(
        transport::CURRENT,
        env,
        config,
        raft_runtime,
        damaged,
    ))
}

/// Starts a client whose LAN pool is created by `gossip`. Used by benchmarks.
pub async fn start_with_gossip(
    env: Env,
    config: Config,
    gossip: impl FnOnce(Env, agent_gossip::Settings) -> Gossip,
) -> Result<Node, StartError> {
    let join = |env, _, lan| std::future::ready(Ok((gossip(env, lan), None)));
    start_with(
        transport::CURRENT,
        env,
        config,
        Handle::current(),
        Arc::default(),
        join,
    )
    .await
}

/// As [`start`], for a node that speaks these versions of the server protocol.
pub(super) async fn start_speaking(
    own_versions: VersionRange,
    env: Env,
    config: Config,
    raft_runtime: Handle,
    damaged: Arc<Notify>,
) -> Result<Node, StartError> {
    let threads = env.threads.clone();
    let join =
        move |env, config, lan| result_of(threads.spawn_timer(start_gossip(env, config, lan)));
    start_with(own_versions, env, config, raft_runtime, damaged, join).await
}

/// Starts a node. The `join` function starts its gossip pools.
async fn start_with<F: Future<Output = Result<(Gossip, Option<Wan>), agent_gossip::StartError>>>(
    own_versions: VersionRange,
    env: Env,
    config: Config,
    raft_runtime: Handle,
    damaged: Arc<Notify>,
    join: impl FnOnce(Env, Arc<Config>, agent_gossip::Settings) -> F,
) -> Result<Node, StartError> {
    let config = Arc::new(config);
    let protocol = Arc::new(Versions::new(own_versions));
    let tls = Arc::new(Tls::load(&config)?);
    let serf = config.data_dir.join("serf");
    agent_env::create_dir_durably(&*env.disk, &serf).map_err(|source| StartError::DataDir {
        action: "create",
        path: serf.clone(),
        source,
    })?;

    let node_id = node_id::load_or_create(&env, &config)?;
    let pool = gossip_settings(&config, &tls, node_id, tags(&config, node_id));
    agent_gossip::check_not_running(&env, &pool).await?;
    let policy = EffectivePolicy::load(&env, &config);
    let local = Local::new(
        env.clone(),
        super::local::settings(&config, node_id, tls.clone(), policy.get().is_some()),
    );
    local.open(&config.services, &config.checks).await?;
    let addresses: AddressBook = Arc::new(ArcSwap::from_pointee(BTreeMap::new()));

    // Connections to servers may need TLS.
    let servers = Env {
        net: tls.outgoing(env.net.clone()),
        ..env.clone()
    };
    let rpc_pool = Pool::new(
        servers.net.clone(),
        env.random.clone(),
        protocol.clone(),
        Purpose::Call,
    );
    let rpc_pool = Arc::new(rpc_pool);

    let phase = watch::Sender::new(Phase::Running);
    let mut tags = tags(&config, node_id);
    tags.insert(versions::VERSIONS, own_versions.to_string());
    let metrics = Arc::new(Metrics::new(env.clock.clone(), config.telemetry.clone()));
    let mut raft = None;
    if config.server {
        let shared = Arc::new(SharedStore::new(Store::default()));
        let start = || {
            result_of(raft_runtime.spawn(start_raft(
                servers.clone(),
                config.clone(),
                node_id,
                addresses.clone(),
                protocol.clone(),
                shared.clone(),
                metrics.clone(),
            )))
        };
        let (listener, consensus) = match start().await {
            Err(StartError::Raft(damage)) if damage.is_damage() => {
                damaged.notify_one();
                let healing = Healing {
                    env: &env,
                    server_env: &servers,
                    config: &config,
                    tls: &tls,
                    node_id,
                    tags: &tags,
                    own_versions,
                };
                let repair = Box::pin(healing.run(damage)).await?;
                let (listener, consensus) = start().await?;
                consensus.record_repair(repair);
                (listener, consensus)
            }
            started => started?,
        };
        let identity = consensus.identity();
        tags.insert("raft_id".to_owned(), identity.raft_id().to_string());
        if let Some(cluster) = identity.cluster() {
            tags.insert("cluster".to_owned(), cluster.to_string());
        }
        raft = Some((listener, (consensus, shared)));
    }
    let (listener, raft) = raft.unzip();

    let lan = gossip_settings(&config, &tls, node_id, tags);
    let pools = match join(env.clone(), config.clone(), lan).await {
        Ok(started) => started,
        Err(error) => {
            if let Some((consensus, _)) = raft {
                consensus.shutdown().await;
            }
            return Err(error.into());
        }
    };

    let membership = Membership::new(&env, &config, node_id, pools, protocol);
    let server = raft.map(|raft| {
        let phase = phase.subscribe();
        Server::new(&env, &config, &membership, &rpc_pool, &metrics, raft, phase)
    });
    let server = server.as_ref();
    let tokens = AgentTokens::new(&env, &config, &local);
    tokens.reload(&config.acl.tokens);
    let limiter = Limiter::new(&config, &membership, server, &tokens, &policy, &metrics);
    let router = Router::new(&env, &config, &membership, server, &limiter, &rpc_pool);
    let health = Health::new(&config, &membership, server, &tls, &phase.subscribe());

    let node = Node {
        inner: Arc::new(Inner {
            env: env.clone(),
            config: config.clone(),
            tls: tls.clone(),
            membership: membership.clone(),
            server: server.cloned(),
            tokens: tokens.clone(),
            limiter,
            router: router.clone(),
            resolver: TokenResolver::new(&env, &config, &membership, &tokens, &policy, &metrics),
            health: health.clone(),
            proxies: Proxies::new(&env, &config, &membership, server, &local),
            local,
            metrics,
            events: Default::default(),
            leaves: Default::default(),
            lingers: false.into(),
            phase,
            dropped: Arc::default(),
            tasks: parking_lot::Mutex::default(),
        }),
        scope: Scope::of(Caller::Agent),
    };

    if let Some(wan) = &membership.wan {
        let lan = membership.lan.clone();
        let wan = wan.gossip.clone();
        node.tls().set_datacenter_lookup(move |address| {
            let server = remote_server_at(&lan, &wan, address)?;
            server.tags.get("dc").map(str::to_owned)
        });
    }

    node.spawn_timer(follow_servers(router.clone(), addresses));
    if let Some(wan) = &membership.wan {
        node.spawn(follow_remote_servers(router.clone(), wan.gossip.clone()));
    }
    node.spawn(membership.clone().follow_refusals());
    let user_events = membership.lan.user_events();
    node.spawn(follow_user_events(node.clone(), user_events));
    if let (Some(server), Some(listener)) = (server, listener) {
        node.start_server(server, listener, &raft_runtime);
    }

    node.spawn_vital(|node| async move {
        let has_cluster = || node.own_cluster().is_some();
        node.membership().join_at_start(has_cluster).await
    });
    if membership.wan.is_some() {
        node.spawn_vital(|node| async move { node.membership().join_wan_at_start().await });
        node.spawn(membership.clone().flood_join());
    }

    if let Some(server) = server {
        let replicate = |what| {
            let task = replicate_from_primary(server.clone(), router.clone(), tokens.clone(), what);
            node.spawn(task);
        };
        if config.is_secondary() {
            replicate(Replicated::ConfigEntries);
            if config.connect.enabled {
                replicate(Replicated::CertificateAuthority);
            }
        }
        if config.acl_replication() != AclReplication::None {
            replicate(Replicated::Acl);
        }
    }

    node.spawn(warn_of_expiry(env.clone(), tls.clone()));
    node.spawn(health.clone().watch_alarms());
    if config.auto_encrypt.tls {
        let renewal = CertificateRenewal {
            env,
            config: config.clone(),
            tls: tls.clone(),
            membership: membership.clone(),
            router: router.clone(),
            tokens: tokens.clone(),
            health,
        };
        node.spawn(renewal.run());
    }
    if let Some(server) = server
        && config.auto_encrypt.allow_tls
    {
        node.spawn(follow_mesh_roots(server.clone(), tls));
    }

    if !node.is_server() {
        node.spawn(policy.follow(node.env().clone(), membership.lan.clone()));
        let proxies = node.inner.proxies.clone();
        node.spawn(proxies.report_proxies(router.clone(), tokens.clone()));
        node.spawn(router.clone().close_idle_connections());
    }
    if !config.disable_coordinates {
        node.spawn(membership.send_coordinate(router, tokens));
    }

    node.local().start(Arc::new(node.clone()));
    Ok(node)
}

impl Node {
    fn start_server(
        &self,
        server: &Arc<Server>,
        listener: Box<dyn agent_env::Listener>,
        raft_runtime: &Handle,
    ) {
        let env = &server.env;
        let config = &server.config;
        let membership = &server.membership;
        let serve = listen::serve(
            self.clone(),
            server.consensus.service().clone(),
            listener,
            Handle::current(),
        );
        self.abort_on_shutdown(raft_runtime.spawn(serve));
        offer_summary(server);
        self.spawn(publish_cluster(server.clone()));
        self.spawn(membership.clone().report_incompatible_clients());
        self.spawn(watch_leadership(server.clone()));
        self.spawn(watch_outages(self.clone(), server.clone()));
        self.spawn(watch_leader_contact(server.clone()));

        let mut join = membership.join_attempted.subscribe();
        let consensus = server.consensus.clone();
        self.spawn(async move {
            if join.wait_for(|attempted| *attempted).await.is_ok() {
                consensus.record_end_of_join();
            }
        });

        let formation = Formation {
            env: env.clone(),
            config: config.clone(),
            node_id: membership.id,
            gossip: membership.lan.clone(),
            consensus: server.consensus.clone(),
            rpc_pool: server.rpc_pool.clone(),
            join_attempted: membership.join_attempted.subscribe(),
        };
        self.spawn(formation.run());

        self.spawn_timer(server.duties().run());

        self.spawn(watch_disk(server.clone()));
        self.spawn(check_states(server.clone()));
        let limiter = self.inner.limiter.clone();
        let router = self.inner.router.clone();
        self.spawn(follow_rate_limit_entries(server.clone(), limiter));
        self.spawn(super::limits::watch_state_size(server.clone(), router));
        let consensus = server.consensus.clone();
        self.spawn_vital(|_| async move { Err(consensus.failure().await) });
    }

    /// Spawns a task whose error stops the agent.
    fn spawn_vital<F, E>(&self, task: impl FnOnce(Node) -> F)
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: std::fmt::Display + 'static,
    {
        let node = self.clone();
        let task = task(self.clone());
        self.spawn(task.unwrap_or_else(move |error| node.fail(error.to_string())));
    }
}

/// Starts gossip. The WAN pool starts before the LAN pool, because servers that see this server in the LAN pool immediately join
/// it to the WAN pool.
async fn start_gossip(
    env: Env,
    config: Arc<Config>,
    lan: agent_gossip::Settings,
) -> Result<(Gossip, Option<Wan>), agent_gossip::StartError> {
    let wan = Wan::start(&env, &config, &lan).await?;
    match agent_gossip::start(env, lan).await {
        Ok(gossip) => Ok((gossip, wan)),
        Err(error) => {
            if let Some(wan) = wan {
                wan.gossip.shutdown().await;
            }
            Err(error)
        }
    }
}

/// Waits for a task on another runtime.
async fn result_of<T>(task: JoinHandle<T>) -> T {
    match task.await {
        Ok(value) => value,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

/// Opens the server port, then starts Raft: a port that is in use must be reported before anything is written.
async fn start_raft(
    env: Env,
    config: Arc<Config>,
    node_id: Uuid,
    addresses: AddressBook,
    protocol: Arc<Versions>,
    shared: Arc<SharedStore>,
    metrics: Arc<Metrics>,
) -> Result<(Box<dyn agent_env::Listener>, Consensus), StartError> {
    let directory = config.data_dir.join("raft");
    let finished = agent_data_dir::damaged::finish(&env, &config.data_dir);
    finished.map_err(|source| StartError::DataDir {
        action: "create",
        path: directory.clone(),
        source,
    })?;
    recovery::withdraw_if_servers_are_back(&env, &directory, protocol.own()).await?;

    let address = config.rpc_bind();
    let bound = env.net.listen(address).await;
    let listener = bound.map_err(|source| StartError::Listen {
        address,
        purpose: "server RPC",
        source,
    })?;
    let options = raft_options(&config, node_id);
    let consensus = Consensus::start(
        &env, &directory, options, addresses, protocol, shared, metrics,
    );
    Ok((listener, consensus.await?))
}

fn gossip_settings(
    config: &Config,
    tls: &Arc<Tls>,
    id: Uuid,
    tags: Tags,
) -> agent_gossip::Settings {
    let times = config.gossip_lan;
    let name = config.node_name.clone();
    let snapshot = config.data_dir.join(LAN_SNAPSHOT);
    agent_gossip::Settings {
        pool: config.datacenter.clone(),
        advertise: config.gossip_advertise(),
        tags,
        rejoin_after_leave: config.rejoin_after_leave,
        probe_interval: times.probe_interval,
        probe_timeout: times.probe_timeout,
        suspicion_mult: times.suspicion_mult,
        gossip_interval: times.gossip_interval,
        reconnect_timeout: config.reconnect_timeout,
        allowed_cidrs: config.serf_lan_allowed_cidrs.clone(),
        trusted_networks: Vec::from_iter(crate::pod::public_network()),
        certificates: Some(Arc::new(RpcCertificates(Arc::downgrade(tls)))),
        coordinates: !config.disable_coordinates,
        encryption: Some(encryption(config, "local.keyring")),
        ..agent_gossip::Settings::lan(name, id, config.gossip_bind(), snapshot)
    }
}

/// Encryption settings of a gossip pool; `file` is the name of its keyring.
pub fn encryption(config: &Config, file: &str) -> agent_gossip::Encryption {
    let settings = &config.encryption;
    agent_gossip::Encryption {
        key: settings.key.clone(),
        file: settings
            .keyring_file
            .then(|| config.data_dir.join("serf").join(file)),
        verify_incoming: settings.verify_incoming,
        verify_outgoing: settings.verify_outgoing,
    }
}

fn raft_options(config: &Config, node_id: Uuid) -> agent_raft::Options {
    let defaults = agent_raft::Options::with_multiplier(config.raft_multiplier);
    agent_raft::Options {
        node_id,
        snapshot_threshold: config.raft.snapshot_threshold,
        trailing_logs: config.raft.trailing_logs,
        trailing_log_bytes: if config.raft.trailing_logs_set {
            None
        } else {
            defaults.trailing_log_bytes
        },
        recovery: config
            .quorum_recovery
            .map(|order| agent_raft::QuorumRecovery {
                cluster: order.cluster_id,
                raft_id: order.raft_id,
                last_log_term: order.last_log_term,
                last_log_index: order.last_log_index,
                address: config.rpc_advertise(),
            }),
        ..defaults
    }
}

/// This node's gossip tags, without those that are known only after Raft has started.
fn tags(config: &Config, node_id: Uuid) -> Tags {
    let mut tags = Tags::from([
        ("dc", config.datacenter.as_str()),
        ("build", agent_types::version::BUILD),
        (
            agent_types::version::RELEASE_TAG,
            agent_types::version::AGENT_VERSION,
        ),
        // Nomad expects this tag on every member.
        ("segment", ""),
        ("vsn", "2"),
        ("vsn_min", "2"),
        ("vsn_max", "3"),
        // Whether ACLs are enabled. Consul reads a missing tag as "unknown".
        ("acls", if config.acl.enabled { "1" } else { "0" }),
    ]);
    let mut put = |name: &str, value: String| tags.insert(name, value);
    put("id", node_id.to_string());
    if config.acl.enabled {
        put(POLICY_TAG, config.acl.default_policy.name().to_owned());
    }

    if !config.server {
        put("role", "node".to_owned());
        return tags;
    }

    if let Some(policy) = config.default_intention_policy {
        put(INTENTION_POLICY_TAG, policy.name().to_owned());
    }
    put("role", "consul".to_owned());
    put("port", config.ports.server.to_string());
    if let Some(port) = config.ports.grpc {
        put("grpc_port", port.to_string());
    }
    if let Some(port) = config.ports.grpc_tls {
        put("grpc_tls_port", port.to_string());
    }
    put("raft_vsn", "3".to_owned());
    for feature in Feature::all() {
        put(feature.tag(), "1".to_owned());
    }
    if config.is_secondary() {
        put(PRIMARY_DATACENTER, config.primary_datacenter.clone());
    }
    if let Some(wan) = config.wan_bind() {
        put(WAN_JOIN_PORT, wan.port().to_string());
    }
    match config.bootstrap {
        Bootstrap::Alone => put("bootstrap", "1".to_owned()),
        Bootstrap::Expect(n) => put("expect", n.to_string()),
        Bootstrap::Never => {}
    }
    tags
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_config::testing::load_text;

    /// A feature that is announced but not listed could be in use without any warning that it prevents a downgrade.
    #[test]
    fn server_announces_a_gossip_tag_for_each_state_feature() {
        let text = r#"{"server": true, "bind_addr": "127.0.0.1", "data_dir": "/d"}"#;
        let config = load_text("a.json", text).unwrap().config;
        let tags = tags(&config, Uuid::nil());
        let names = tags.iter().map(|(name, _)| name);
        let announced: Vec<_> = names.filter(|name| name.starts_with("ft_")).collect();
        let mut listed: Vec<_> = Feature::all().map(Feature::tag).collect();
        listed.sort_unstable();
        assert_eq!(announced, listed);
    }
}
