//! Hollow clients: complete nodes that run in this process, have no disk or API, and share one member list.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use agent_config::{self as config, Config, FlagSettings, Format, Machine, SourceFile};
use agent_env::{BoxStream, Datagrams, Env, Listener, MemoryDisk, Net, RealNet};
use agent_gossip::hollow::HollowPool;
use agent_gossip::{Encryption, Settings, Tags};
use agent_node::{Node, ReadOptions, start_with_gossip};
use agent_state::queries;
use futures::future::{BoxFuture, FutureExt as _, join_all};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tokio_util::io::InspectReader;
use uuid::Uuid;

use super::datacenter::WAIT_MAX;

/// Services of each client.
pub(super) const SERVICES: usize = 10;

/// Number of different sets of services.
const KINDS: usize = 100;

/// The gossip port of all hollow clients.
const PORT: u16 = 7301;

/// The address of the hub. Client 1 has the next one.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 32, 0, 0);

/// A client's node ID is its number multiplied by this constant. The golden ratio spreads the IDs evenly.
const SPREAD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;

/// File descriptors that are reserved for the rest of this process, and not used for client connections.
const RESERVED_DESCRIPTORS: u64 = 5000;

/// How long a simulated application waits after a failed request.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The number of clients that start between two checks of their thread's scheduling delay.
const START_BATCH: usize = 100;

/// More clients are started only while the scheduling delay of their thread is at most this.
const DELAY_MAX: Duration = Duration::from_millis(50);

/// The hollow clients, numbered from 1.
pub(super) struct Clients {
    running: BTreeMap<usize, Node>,
    pool: HollowPool,
    templates: Vec<Config>,
    connections: Arc<Semaphore>,
    runtime: Runtime,
    /// A separate runtime for the gossip pool, whose probe responses must not queue behind thousands of clients.
    _gossip: Runtime,
}

/// The network as one client sees it.
struct OwnAddress {
    ip: IpAddr,
    connections: Arc<Semaphore>,
}

impl Clients {
    /// Creates an empty set of clients. `config` is the configuration that they share with the real agents, and `servers` are the
    /// addresses to join.
    pub(super) fn new(config: &Value, servers: &[String]) -> Self {
        let runtime = || {
            let built = Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build();
            built.expect("a runtime")
        };
        let templates: Vec<Config> = (0..KINDS).map(|n| template(config, servers, n)).collect();
        let id = Uuid::from_u128(1);
        let bind = (Ipv4Addr::UNSPECIFIED, PORT).into();
        let settings = Settings {
            advertise: (FIRST_ADDRESS, PORT).into(),
            tags: Tags::from([("role", "node"), ("dc", "dc1"), ("ft_rpc", "1-9")]),
            encryption: Some(Encryption {
                key: templates[0].encryption.key.clone(),
                file: None,
                verify_incoming: true,
                verify_outgoing: true,
            }),
            ..Settings::lan(name(0), id, bind, "/hub/snapshot".into())
        };

        let gossip = runtime();
        let env = environment(Arc::new(RealNet));
        let pool = gossip.block_on(HollowPool::start(env, settings));
        let pool = pool.expect("the port is free in this network");
        let joined = gossip.block_on(pool.hub().join(&servers[0], 8301));
        joined.expect("the servers run");

        let descriptors = RealNet.descriptors().limit().min(1 << 20);
        let connections = descriptors
            .saturating_sub(RESERVED_DESCRIPTORS)
            .max(descriptors / 2);
        Self {
            running: BTreeMap::new(),
            pool,
            templates,
            connections: Arc::new(Semaphore::new(connections as usize)),
            runtime: runtime(),
            _gossip: gossip,
        }
    }

    /// Starts these clients as fast as their thread allows, without waiting for the servers. A restarted client keeps its name,
    /// node ID and address.
    pub(super) fn start(&mut self, numbers: impl Iterator<Item = usize>) {
        let starts = numbers.enumerate().map(|(position, number)| {
            if position % START_BATCH == 0 {
                self.wait_for_own_thread();
            }
            let ip = IpAddr::from(Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + number as u32));
            let config = Config {
                node_name: name(number),
                node_id: Some(Uuid::from_u128((number as u128).wrapping_mul(SPREAD))),
                advertise_addr: ip,
                ..self.templates[number % KINDS].clone()
            };
            let connections = self.connections.clone();
            let env = environment(Arc::new(OwnAddress { ip, connections }));
            let pool = self.pool.clone();
            let gossip = move |env, settings| pool.add(env, settings);
            let start = async move { (number, start_with_gossip(env, config, gossip).await) };
            self.runtime.spawn(start)
        });
        for started in self.runtime.block_on(join_all(starts.collect::<Vec<_>>())) {
            let (number, node) = started.expect("no panic");
            self.running.insert(number, node.expect("a valid client"));
        }
    }

    /// Waits until the clients' thread is no longer saturated. Real clients do not compete for CPU. If the hollow clients did,
    /// their connections would time out before they read the servers' responses, and their retries would keep the thread busy.
    fn wait_for_own_thread(&self) {
        let begun = Instant::now();
        loop {
            assert!(
                begun.elapsed() < WAIT_MAX,
                "the thread of the hollow clients stays saturated"
            );
            let queued = Instant::now();
            let delay = self.runtime.spawn(async move { queued.elapsed() });
            if self.runtime.block_on(delay).expect("no panic") <= DELAY_MAX {
                return;
            }
        }
    }

    /// Stops these clients at once, as if their machines had lost power.
    pub(super) fn kill(&mut self, numbers: impl Iterator<Item = usize>) {
        let nodes: Vec<Node> = numbers.filter_map(|n| self.running.remove(&n)).collect();
        self.runtime
            .block_on(join_all(nodes.iter().map(Node::shutdown)));
    }

    /// Simulates an application on each client that reads a key at a random time within `period`, and retries until the read
    /// succeeds. The returned function waits for all reads, and returns the time until the last one finished.
    pub(super) fn read_on_each(&self, period: Duration) -> impl FnOnce() -> Duration {
        let begun = Instant::now();
        let reads = self.running.values().cloned().map(|node| {
            self.runtime.spawn(async move {
                let pause = node.env().random.below(period.as_millis() as u64);
                sleep(Duration::from_millis(pause)).await;
                let query = queries::kv_get("first".into());
                while node
                    .read(query.clone(), ReadOptions::default())
                    .await
                    .is_err()
                {
                    sleep(RETRY_PAUSE).await;
                }
                begun.elapsed()
            })
        });
        let reads = join_all(reads.collect::<Vec<_>>());
        move || {
            let times = self.runtime.block_on(reads).into_iter();
            times
                .map(|time| time.expect("no panic"))
                .max()
                .unwrap_or_default()
        }
    }

    /// Returns how often a running client was declared dead.
    pub(super) fn false_failures(&self) -> u64 {
        self.pool.false_failures()
    }
}

fn name(number: usize) -> String {
    format!("h{number:06}")
}

fn environment(net: Arc<dyn Net>) -> Env {
    Env {
        net,
        disk: Arc::new(MemoryDisk::new()),
        ..Env::real()
    }
}

fn template(config: &Value, servers: &[String], kind: usize) -> Config {
    let service =
        |n: usize| json!({"name": format!("h{kind}-{n}"), "port": 8000 + n, "tags": ["v1"]});
    let mut config = config.clone();
    config["services"] = (0..SERVICES).map(service).collect();
    config["retry_join"] = json!(servers);
    config["bind_addr"] = json!(FIRST_ADDRESS);
    config["ports"] = json!({"serf_lan": PORT});
    config["data_dir"] = json!("/data");
    let file = SourceFile {
        name: "hollow.json".to_owned(),
        format: Format::Json,
        text: config.to_string(),
    };
    let loaded = config::load(&[file], &FlagSettings::default(), &Machine::detect());
    loaded.expect("valid settings").config
}

impl Net for OwnAddress {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        RealNet.listen(addr)
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        async move {
            let permit = self.connections.clone().acquire_owned().await;
            let stream = RealNet.connect_from(self.ip, addr).await?;
            let keep_permit = move |_: &[u8]| {
                let _held = &permit;
            };
            Ok(Box::new(InspectReader::new(stream, keep_permit)) as BoxStream)
        }
        .boxed()
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        RealNet.bind_udp(addr)
    }

    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        RealNet.resolve(host, port)
    }
}
