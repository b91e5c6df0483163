//! Tests of the API over in-memory connections, with a fake node backed by a single store.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{BoxStream as Stream, StreamExt as _};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::*;
use agent_acl::Permissions;
use agent_acl::login::{Login, LoginResponse, OidcCallback, OidcMethod, OidcStart};
use agent_acl::replication::ReplicationStatus;
use agent_ca::{SharedLeaf, Update};
use agent_config::UiConfig;
use agent_env::{BoxStream, Env, Listener};
use agent_gossip::{JoinError, KeyringOp, Member, Status, Tags, UserEvent};
use agent_leader::autopilot::{ClusterHealth, ServerHealth};
use agent_local::Local;
use agent_metrics::{self as metrics, Metrics};
use agent_node::recent_events::Events;
use agent_node::{
    ClusterObservations, Datacenter, Error as NodeError, PeerRef, PoolKeys, RaftServer,
    ReadOptions, Reply, Snapshot, TokenUse,
};
use agent_raft::SharedStore;
use agent_state::{
    Check, CheckStatus, Command, Node as NodeRow, NodeCoordinate, Outcome, Query, Register,
    SERF_HEALTH, Session, Stamped, Store,
};
use agent_types::coordinate::Coordinate;
use agent_types::formats::release_0_1_0;

mod acl;
mod agent;
mod autopilot;
mod catalog;
mod config;
mod connect;
mod connections;
mod coordinate;
mod datacenters;
mod event;
mod fake_node;
mod future_sizes;
mod http_config;
mod indexes;
mod intentions;
mod key_slashes;
mod kv;
mod local;
mod malformed;
mod mesh;
mod pages;
mod parameters;
mod permissions;
mod query;
mod sessions;
mod snapshot;
mod test_response;
mod topology;
mod txn;
mod ui;
mod unchanged;
mod unsupported;

use test_response::TestResponse;

/// The settings of every test.
pub(super) fn settings() -> Settings {
    Settings {
        node_name: "a".into(),
        node_id: Uuid::from_u128(10),
        datacenter: "dc1".into(),
        primary_datacenter: "dc1".into(),
        central_config: true,
        translate_wan_addrs: false,
        server: true,
        build: Build {
            version: "1.19.0",
            revision: "abc",
            date: "2026-11-23T00:00:00Z",
        },
        kv_max_value_size: 524_288,
        txn_max_req_len: 524_288,
        http_max_request_body_size: 524_288,
        validate_kv_keys: false,
        default_query_time: Duration::from_secs(300),
        max_query_time: Duration::from_secs(600),
        discovery_max_stale: Duration::ZERO,
        session_ttl_min: Duration::from_secs(10),
        http_max_conns_per_client: 200,
        connect: true,
        acl: false,
        default_policy: "allow",
        down_policy: "extend-cache",
        intentions_allow_by_default: true,
        has_intention_policy: false,
        grpc_port: None,
        grpc_tls_port: None,
        dns_domains: vec!["consul.".into()],
        allowed_hosts: vec![],
        allow_write_http_from: vec![],
        block_endpoints: vec![],
        header_bytes_max: 65536,
        response_headers: vec![],
        use_cache: true,
        enable_debug: false,
        pretty: false,
        ui: UiConfig {
            enabled: false,
            dir: None,
            content_path: "/ui/".into(),
            dashboard_url_templates: BTreeMap::new(),
        },
    }
}

/// A fake node backed by a single store.
struct FakeNode {
    store: Mutex<Store>,
    shared: SharedStore,
    leaderless: AtomicBool,
    stuck: AtomicBool,
    /// Whether reads get no response.
    silent: AtomicBool,
    /// How long each read takes.
    read_time: Mutex<Duration>,
    /// Whether another server still runs release 0.1.0.
    upgrading: AtomicBool,
    local: Local,
    events: Events,
    /// The node's datacenter.
    datacenter: &'static str,
    /// The other known datacenters, nearest first, each with its own fake node.
    others: Mutex<Vec<(String, Arc<FakeNode>)>>,
    /// If set, every request fails with this error.
    broken: Option<NodeError>,
    /// The recorded calls, other than reads and proposals.
    calls: Mutex<Vec<String>>,
    /// The permissions of every request's token, which may change while a request waits.
    permissions: Mutex<Result<Permissions, NodeError>>,
}

impl FakeNode {
    fn new() -> Self {
        let fake = Self {
            store: Mutex::default(),
            shared: SharedStore::new(Store::default()),
            leaderless: AtomicBool::new(false),
            stuck: AtomicBool::new(false),
            silent: AtomicBool::new(false),
            read_time: Mutex::default(),
            upgrading: AtomicBool::new(false),
            local: Local::new(
                Env::real(),
                agent_local::Settings {
                    node: NodeRow {
                        node: "a".into(),
                        ..NodeRow::default()
                    },
                    data_dir: None,
                    output_max: 4096,
                    discard_output: false,
                    update_interval: Duration::ZERO,
                    scripts_from_api: false,
                    scripts_from_files: false,
                    sidecar_ports: Some((21000, 21255)),
                    expose_ports: Some((21500, 21755)),
                    tls: None,
                    acl_enabled: false,
                },
            ),
            events: Events::default(),
            datacenter: "dc1",
            others: Mutex::default(),
            broken: None,
            calls: Mutex::default(),
            permissions: Mutex::new(Ok(Permissions::unrestricted())),
        };
        // Index 1 is a configuration entry, as in a real log.
        fake.apply(Command::Noop);
        fake
    }

    fn apply(&self, command: Command) -> Outcome {
        let mut store = self.store.lock();
        let index = store.last_index() + 1;
        let stamped = Stamped {
            unix_ms: 0,
            command,
        };
        let outcome = store.apply(index, &stamped);
        self.shared.publish(&mut store);
        outcome
    }

    fn call(&self, call: String) -> Result<(), NodeError> {
        self.calls.lock().push(call);
        self.led()
    }

    /// Creates a node on which every request fails with `why`.
    fn broken(why: NodeError) -> Self {
        Self {
            broken: Some(why),
            ..Self::new()
        }
    }

    fn led(&self) -> Result<(), NodeError> {
        if let Some(why) = &self.broken {
            return Err(why.clone());
        }
        if self.leaderless.load(Ordering::SeqCst) {
            return Err(NodeError::NoLeader);
        }
        Ok(())
    }
}

fn member(name: &str, port: u16, status: Status) -> Arc<Member> {
    Arc::new(Member {
        name: name.into(),
        id: Uuid::from_u128(u128::from(port)),
        addr: SocketAddr::from(([127, 0, 0, 1], port)),
        generation: 1,
        status,
        tags: Tags::from([("role", "consul"), ("build", "1.19.0:abc")]),
    })
}

fn address(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

/// A fake process. Its log has two lines and then blocks forever, and its configuration fails to reload.
struct FakeProcess;

impl Process for FakeProcess {
    fn debug_config(&self, _: &Settings) -> Value {
        json!({"BindAddr": "127.0.0.1"})
    }

    fn reload(&self) -> Result<(), Box<dyn std::error::Error>> {
        Err("agent.json:1:2: unexpected end".into())
    }

    fn follow_log(&self, level: tracing::Level, json: bool) -> Stream<'static, Bytes> {
        let lines = [format!("level={level}\n"), format!("json={json}\n")];
        futures::stream::iter(lines.map(Bytes::from))
            .chain(futures::stream::pending())
            .boxed()
    }
}

/// A listener that accepts in-memory connections.
struct MemoryListener {
    incoming: mpsc::UnboundedReceiver<(DuplexStream, SocketAddr)>,
}

impl Listener for MemoryListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        async {
            match self.incoming.recv().await {
                Some((stream, from)) => Ok((Box::new(stream) as BoxStream, from)),
                None => std::future::pending().await,
            }
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(address("127.0.0.1:8500"))
    }
}

/// A server with its fake node.
struct TestServer {
    fake: Arc<FakeNode>,
    metrics: Arc<Metrics>,
    connect: mpsc::UnboundedSender<(DuplexStream, SocketAddr)>,
    shutdown: CancellationToken,
    served: JoinHandle<()>,
}

impl TestServer {
    fn new() -> Self {
        Self::with(settings())
    }

    fn with(settings: Settings) -> Self {
        Self::with_process(settings, Arc::new(FakeProcess))
    }

    fn with_acls() -> Self {
        Self::with(Settings {
            acl: true,
            ..settings()
        })
    }

    fn with_process(settings: Settings, process: Arc<dyn Process>) -> Self {
        let fake = Arc::new(FakeNode::new());
        let env = Env::real();
        let metrics = Arc::new(Metrics::new(
            env.clock.clone(),
            metrics::Settings::default(),
        ));
        let shutdown = CancellationToken::new();
        let server = Server::new(Parts {
            api: fake.clone(),
            env,
            settings,
            metrics: metrics.clone(),
            process,
            shutdown: shutdown.clone(),
        });
        let (connect, incoming) = mpsc::unbounded_channel();
        let served = tokio::spawn(server.serve(Box::new(MemoryListener { incoming })));
        Self {
            fake,
            metrics,
            connect,
            shutdown,
            served,
        }
    }

    fn connect(&self) -> DuplexStream {
        self.connect_from("127.0.0.1:50000")
    }

    fn connect_from(&self, from: &str) -> DuplexStream {
        let (client, server) = tokio::io::duplex(1 << 20);
        self.connect.send((server, address(from))).unwrap();
        client
    }

    async fn get(&self, path: &str) -> TestResponse {
        self.send("GET", path, "").await
    }

    async fn put(&self, path: &str, body: impl AsRef<[u8]>) -> TestResponse {
        self.send("PUT", path, body).await
    }

    async fn delete(&self, path: &str) -> TestResponse {
        self.send("DELETE", path, "").await
    }

    async fn send(&self, method: &str, path: &str, body: impl AsRef<[u8]>) -> TestResponse {
        let body = body.as_ref();
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        self.raw(&[head.as_bytes(), body].concat()).await
    }

    /// Sends bytes and reads to the end.
    async fn raw(&self, request: &[u8]) -> TestResponse {
        let mut stream = self.connect();
        stream.write_all(request).await.unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await.unwrap();
        TestResponse::parse(&response)
    }

    /// Sends bytes and returns the first response, without waiting for the connection to close.
    async fn first_answer(&self, request: &[u8]) -> TestResponse {
        let mut stream = self.connect();
        stream.write_all(request).await.unwrap();
        let mut response = Vec::new();
        loop {
            assert_ne!(
                stream.read_buf(&mut response).await.unwrap(),
                0,
                "closed early"
            );
            let text = String::from_utf8_lossy(&response).to_lowercase();
            let Some((head, body)) = text.split_once("\r\n\r\n") else {
                continue;
            };
            let (_, length) = head.split_once("content-length: ").unwrap();
            let length = length.split("\r\n").next().unwrap();
            if body.len() == length.parse::<usize>().unwrap() {
                return TestResponse::parse(&response);
            }
        }
    }

    fn calls(&self) -> Vec<String> {
        std::mem::take(&mut *self.fake.calls.lock())
    }

    /// Registers a node with a passing `serfHealth` check.
    fn register(&self, node: &str) {
        let check = Check {
            check_id: SERF_HEALTH.into(),
            name: "Serf Health Status".into(),
            status: CheckStatus::Passing,
            ..Check::default()
        };
        self.fake.apply(Command::Register(Box::new(Register {
            node: NodeRow {
                node: node.into(),
                address: "127.0.0.1".into(),
                datacenter: "dc1".into(),
                ..NodeRow::default()
            },
            skip_node_update: false,
            services: vec![],
            checks: vec![check],
        })));
    }
}
