//! Starts real nodes with their HTTP API in the test's process.
//! See [`agent_test_cluster`].

use std::net::IpAddr;

use agent_node::Node;
use agent_test_cluster::{
    Network, environment, ip_of, merged, start_node, until_log_rests, until_ready,
};
use futures::future::{BoxFuture, Shared};
use tokio_util::sync::CancellationToken;

use super::*;

/// The secret of the management token.
const MANAGEMENT: &str = "00000000-0000-0000-0000-00000000ac11";

const HTTP_PORT: u16 = 8500;

/// A handle of an agent, which sends requests with one token.
#[derive(Clone)]
pub(super) struct TestServer {
    pub(super) node: Node,
    pub(super) process: Arc<TestProcess>,
    pub(super) shutdown: CancellationToken,
    /// Completes when the API has ended.
    pub(super) served: Shared<BoxFuture<'static, ()>>,
    /// Empty for none.
    pub(super) token: String,
    network: Arc<Network>,
    ip: IpAddr,
}

impl TestServer {
    /// Starts the server `a` on 127.0.0.1 as the leader of a new cluster. The catalog has its node, with the service `consul` and
    /// the check `serfHealth`.
    pub(super) async fn new() -> Self {
        Self::with(json!({})).await
    }

    /// As [`Self::new`], with more keys in the agent's configuration.
    pub(super) async fn with(config: Value) -> Self {
        Self::start(Arc::default(), 1, config, |_| {}).await
    }

    /// As [`Self::new`], for settings that a configuration file cannot have.
    pub(super) async fn with_settings(edit: impl FnOnce(&mut Settings)) -> Self {
        Self::start(Arc::default(), 1, json!({}), edit).await
    }

    /// Starts a server whose ACLs deny by default. The handle has the management token.
    pub(super) async fn with_acls() -> Self {
        let tokens = json!({"initial_management": MANAGEMENT, "agent": MANAGEMENT});
        let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
        Self::with(json!({"acl": acl})).await
    }

    /// Starts a server and removes its own node from the catalog. The leader registers the node again in its next
    /// reconciliation, which is most of a second away: enough for hundreds of writes on the paused clock.
    pub(super) async fn with_empty_catalog() -> Self {
        let server = Self::new().await;
        server
            .put("/v1/catalog/deregister", r#"{"Node":"a"}"#)
            .await
            .is(200, "true");
        server
    }

    /// Starts a server that belongs to no cluster.
    pub(super) async fn leaderless() -> Self {
        Self::with(json!({"bootstrap": false})).await
    }

    /// Starts the server `b` on 127.0.0.2, or `c` on 127.0.0.3 and so on, which joins nobody.
    pub(super) async fn start_other(&self, number: u8, config: Value) -> Self {
        let config = merged(json!({"bootstrap": false}), config);
        Self::start(self.network.clone(), number, config, |_| {}).await
    }

    /// As [`Self::start_other`], but joins this agent.
    pub(super) async fn add_agent(&self, number: u8, config: Value) -> Self {
        let other = self.start_other(number, config).await;
        let path = format!("/v1/agent/join/{}", self.ip);
        other.put(&path, "").await.is(200, "");
        other
    }

    /// Adds a server to the cluster, and waits until it votes.
    pub(super) async fn add_voter(&self, number: u8) -> Self {
        let config = json!({"performance": {"rpc_hold_timeout": "1s"}});
        let other = self.add_agent(number, config).await;
        until_ready(&other.node).await;
        until_log_rests(&self.node).await;
        other
    }

    /// Adds a client agent to the cluster.
    pub(super) async fn add_client(&self, number: u8, config: Value) -> Self {
        let config = merged(json!({"server": false}), config);
        let client = self.add_agent(number, config).await;
        until_ready(&client.node).await;
        client
    }

    /// Starts the only server of `dc2` on 127.0.0.2, or of `dc3` on 127.0.0.3 and so on, and joins this server's WAN pool.
    pub(super) async fn add_datacenter(&self, number: u8, config: Value) -> Self {
        let own = json!({"bootstrap": true, "datacenter": format!("dc{number}")});
        let other = self.start_other(number, merged(own, config)).await;
        let path = format!("/v1/agent/join/{}?wan=1", other.ip);
        self.put(&path, "").await.is(200, "");
        other
    }

    /// Adds a gossip member with the tags of a server that lacks a feature.
    pub(super) async fn add_server_without(&self, feature: Feature) -> agent_gossip::Gossip {
        let address = address("127.0.0.9:8301");
        let id = Uuid::from_u128(9);
        let mut tags =
            agent_gossip::Tags::from([("dc", "dc1"), ("role", "consul"), ("port", "8300")]);
        for other in Feature::all().filter(|other| *other != feature) {
            tags.insert(other.tag(), "1".to_owned());
        }
        let settings = agent_gossip::Settings {
            tags,
            ..agent_gossip::Settings::lan("old".into(), id, address, "/snapshot".into())
        };
        let env = environment(&self.network, 9);
        let old = agent_gossip::start(env, settings).await.unwrap();
        self.put("/v1/agent/join/127.0.0.9", "").await.is(200, "");
        until_log_rests(&self.node).await;
        old
    }

    async fn start(
        network: Arc<Network>,
        number: u8,
        config: Value,
        edit: impl FnOnce(&mut Settings),
    ) -> Self {
        let ip = ip_of(number);
        let token = config["acl"]["tokens"]["initial_management"].as_str();
        let token = token.unwrap_or_default().to_owned();
        let node = start_node(&network, number, config).await;
        let env = node.env().clone();
        let mut settings = Settings::new(node.config(), node.id(), BUILD);
        edit(&mut settings);

        let listener = env.net.listen((ip, HTTP_PORT).into()).await.unwrap();
        let process = Arc::new(TestProcess::default());
        let shutdown = CancellationToken::new();
        let server = Server::new(Parts {
            node: node.clone(),
            env,
            settings,
            metrics: node.metrics().clone(),
            process: process.clone(),
            shutdown: shutdown.clone(),
        });
        let served = tokio::spawn(server.serve(listener));
        Self {
            node,
            process,
            shutdown,
            served: served.map(Result::unwrap).boxed().shared(),
            token,
            network,
            ip,
        }
    }

    /// Delays everything that this agent sends to other agents from now on.
    pub(super) fn set_delay(&self, delay: Duration) {
        self.network.set_delay(self.ip, delay);
    }

    pub(super) fn connect(&self) -> DuplexStream {
        self.connect_from("127.0.0.1:50000")
    }

    pub(super) fn connect_from(&self, from: &str) -> DuplexStream {
        let api = SocketAddr::new(self.ip, HTTP_PORT);
        self.network.connect(address(from), api).unwrap()
    }

    /// Applies a command that the API does not send.
    pub(super) async fn apply(&self, command: Command) -> Outcome {
        let node = self.node.with_token(&self.token);
        node.write(command).await.unwrap()
    }

    /// The state, as a snapshot has it.
    pub(super) async fn store(&self) -> Store {
        let node = self.node.with_token(&self.token);
        let saved = node.route().save(true).await.unwrap();
        Store::decode(&saved.pieces.concat()).unwrap()
    }

    /// The index of the last entry in the Raft log.
    pub(super) fn last_index(&self) -> u64 {
        self.gauge("raft.last_index")
    }

    /// The number of blocking queries that wait for this server's state.
    pub(super) fn waiting(&self) -> u64 {
        self.gauge("rpc.queries_blocking")
    }

    pub(super) async fn until_a_query_waits(&self) {
        until("a query waits", async || self.waiting() > 0).await;
    }

    fn gauge(&self, name: &str) -> u64 {
        let gauges = self.node.gauges();
        gauges.iter().find(|gauge| gauge.0 == name).unwrap().1 as u64
    }
}

/// Stands in for the daemon. Its log has two lines and then blocks forever, and its configuration fails to reload.
#[derive(Default)]
pub(super) struct TestProcess {
    pub(super) tls_changes: AtomicU64,
}

impl Process for TestProcess {
    fn debug_config(&self, _: &Settings) -> Value {
        json!({"BindAddr": "127.0.0.1"})
    }

    fn reload(&self) -> Result<(), Box<dyn std::error::Error>> {
        Err("agent.json:1:2: unexpected end".into())
    }

    fn follow_log(&self, level: tracing::Level, json: bool) -> BoxStream<'static, Bytes> {
        let lines = [format!("level={level}\n"), format!("json={json}\n")];
        futures::stream::iter(lines.map(Bytes::from))
            .chain(futures::stream::pending())
            .boxed()
    }

    fn tls_changes(&self) -> u64 {
        self.tls_changes.load(Ordering::Relaxed)
    }
}
