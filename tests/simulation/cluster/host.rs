//! A simulated host: its disk and clocks, an agent, and clients that use it.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use agent_config::{self as config, Config, FlagSettings, Format, Machine, SourceFile};
use agent_env::{Env, MemoryDisk, Random as _, SeededRandom, simulate_sync_delay};
use agent_node::{self as node, Node, Phase};
use agent_raft::Inspector;
use agent_state::KvEntry;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::spawn_local;
use uuid::Uuid;

use super::ip;
use super::machines::RaftView;
use super::runtime::Runtime;
use crate::api::{self, Client, EditedConfig, ReadMode};
use crate::clients::{self, Shared};
use crate::host_clock::HostClock;
use crate::net::{Network, Process, SimNet};
use crate::{lock_holders, watchers};

/// Port of the HTTP API on every host.
const HTTP_PORT: u16 = 8500;

/// Time that an agent is given to send its last responses after it has left.
const CLOSE_TIME: Duration = Duration::from_millis(20);

/// A simulated host.
pub(super) struct Host {
    pub(super) number: u8,
    pub(super) address: Cell<IpAddr>,
    /// The runtime of the host's process. `None` if there is no process.
    pub(super) runtime: RefCell<Option<Runtime>>,
    seed: u64,
    net: Network,
    pub(super) clock: HostClock,
    pub(super) disk: RefCell<MemoryDisk>,
    /// Changes when the disk is replaced.
    pub(super) disk_number: Cell<u64>,
    /// Node name of the agent.
    pub(super) name: RefCell<String>,
    /// State shared by the clients of the host's timeline.
    pub(super) shared: RefCell<Rc<Shared>>,
    /// Whether the agent is allowed to exit with an error.
    pub(super) may_fail: Cell<bool>,
    /// The error with which the agent has exited.
    pub(super) failure: RefCell<Option<String>>,
    /// Whether the host runs a lock-holding client.
    pub(super) has_lock_holder: Cell<bool>,
    /// Additional members of the agent's JSON configuration.
    pub(super) settings: RefCell<String>,
    pub(super) edited: EditedConfig,
    pub(super) starts: Cell<u64>,
    pub(super) node: RefCell<Option<Node>>,
    /// Observes the Raft state while the host runs a server.
    pub(super) inspector: RefCell<Option<Inspector>>,
    /// The last observed Raft state for the host's current disk.
    pub(super) raft: RefCell<Option<RaftView>>,
    pub(super) requests: RefCell<Option<UnboundedSender<Request>>>,
    /// Whether the host was started and has neither crashed nor exited.
    pub(super) running: Cell<bool>,
}

/// A request to a host's process. It is executed inside that process, so that it uses the host's clock and network.
pub(super) enum Request {
    Join(String),
    Leave,
    /// Stop without leaving, like SIGTERM.
    Stop,
    /// Transfer leadership to the given node, or to the most up-to-date node if `None`.
    Transfer(Option<Uuid>),
    /// Write this many keys at once.
    Fill(u64),
    /// Check with one default read that the agent uses its own cluster.
    CheckCluster,
    /// Read all keys of the node into the cell.
    Everything(Rc<RefCell<Vec<KvEntry>>>),
}

/// The CA of every simulated cluster. Generating a CA would use the operating system's random numbers, so the seed would no
/// longer determine the run.
const CA_KEY: &str = include_str!("../../../agent/data/ca/src/tests/own-ca.key");
const CA_ROOT: &str = include_str!("../../../agent/data/ca/src/tests/own-ca.pem");

pub(super) fn data_dir() -> PathBuf {
    PathBuf::from("/data")
}

impl Host {
    /// A stopped host with an empty disk.
    pub(super) fn new(number: u8, seed: u64, net: &Network, shared: &Rc<Shared>) -> Self {
        let ahead_ms = SeededRandom::new(seed ^ u64::from(number)).below(5000);
        Self {
            number,
            address: Cell::new(ip(number)),
            runtime: RefCell::default(),
            seed,
            net: net.clone(),
            clock: HostClock::new(net.clone(), Duration::from_millis(ahead_ms)),
            disk: RefCell::default(),
            disk_number: Cell::new(number.into()),
            name: RefCell::new(format!("n{number}")),
            shared: RefCell::new(Rc::clone(shared)),
            may_fail: Cell::new(false),
            failure: RefCell::default(),
            has_lock_holder: Cell::new(false),
            settings: RefCell::default(),
            edited: EditedConfig::default(),
            starts: Cell::new(0),
            node: RefCell::default(),
            inspector: RefCell::default(),
            raft: RefCell::default(),
            requests: RefCell::default(),
            running: Cell::new(false),
        }
    }

    pub(super) fn disk(&self) -> MemoryDisk {
        self.disk.borrow().clone()
    }

    /// Number of the timeline that the host belongs to.
    pub(super) fn timeline(&self) -> usize {
        self.shared.borrow().timeline
    }

    /// Whether the agent has exited with an error while the rest of the host's process is still running.
    pub(super) fn has_failed(&self) -> bool {
        self.running.get() && self.failure.borrow().is_some()
    }

    pub(super) fn net(&self, process: Process) -> Arc<SimNet> {
        Arc::new(SimNet {
            network: self.net.clone(),
            host: self.address.get(),
            process,
        })
    }

    /// Returns a client of the agent's API, as a program on the same host would use.
    pub(super) fn client(&self) -> Client {
        let address = SocketAddr::new(self.address.get(), HTTP_PORT);
        Client::new(address, self.net(Process::Clients))
    }

    pub(super) fn config(&self) -> Config {
        let settings = format!("{{{}}}", self.settings.borrow());
        let ca = if settings.contains("\"connect\"") {
            serde_json::json!({})
        } else {
            serde_json::json!({"PrivateKey": CA_KEY, "RootCert": CA_ROOT})
        };

        // With one datacenter the WAN pool would only duplicate the LAN pool.
        let defaults = format!(
            r#"{{"node_name": "{0}", "bind_addr": "{1}", "client_addr": "{1}", "data_dir": "/data",
                "connect": {{"ca_config": {ca}}}, "ports": {{"serf_wan": -1, "dns": -1}}}}"#,
            self.name.borrow(),
            self.address.get(),
        );

        let files =
            [("defaults", defaults), ("scenario", settings)].map(|(name, text)| SourceFile {
                name: format!("{name}.json"),
                format: Format::Json,
                text,
            });
        let machine = Machine {
            hostname: format!("n{}", self.number),
            private_ipv4: Vec::new(),
            public_ipv6: Vec::new(),
            network: Default::default(),
            temporary_dir: PathBuf::from("/tmp"),
        };
        config::load(&files, &FlagSettings::default(), &machine)
            .expect("the scenario's settings are valid")
            .config
    }

    /// Drops the node after it has stopped. The inspector is kept, because the node's last entries may count towards a commit.
    pub(super) fn clear_node(&self) {
        self.shared.borrow().counter.forget(self.number);
        self.node.borrow_mut().take();
    }

    /// Runs the host's process: an agent and the clients that use it.
    pub(super) async fn run(self: Rc<Self>) {
        if let Err(error) = self.run_agent().await {
            self.failure.replace(Some(error.to_string()));
            // The next step ends the process, which closes its sockets.
            std::future::pending::<()>().await;
        }
    }

    async fn run_agent(&self) -> Result<(), Box<dyn Error>> {
        let shared = Rc::clone(&self.shared.borrow());
        self.starts.set(self.starts.get() + 1);
        let start = self.starts.get();
        let seed = self.seed ^ (u64::from(self.number) << 32) ^ (start << 40);
        let env = Env {
            threads: agent_env::Threads::default(),
            clock: Arc::new(self.clock.clone()),
            net: self.net(Process::Agent),
            disk: Arc::new(self.disk()),
            random: Arc::new(SeededRandom::new(seed)),
            process_id: 1,
        };
        spawn_local(self.clock.clone().run());

        let config = self.config();
        if env.disk.is_sync_suspended() {
            // Starting the agent syncs several files, so it blocks on a stalled disk.
            simulate_sync_delay(&*env.disk).await;
        }
        let node = node::start(env.clone(), config.clone(), Handle::current()).await?;
        api::serve(&node, env, &config, Arc::clone(&self.edited)).await?;

        let client = self.client();
        let mut phase = node.phase();
        *self.node.borrow_mut() = Some(node.clone());
        *self.inspector.borrow_mut() = node.inspector();
        let name = format!("n{}.{start}", self.number);
        clients::start(&client, &name, &shared, seed);
        watchers::start(&client, self.number, &shared, seed);
        if self.has_lock_holder.get() {
            lock_holders::start(&client, name, &self.clock, &shared.lock, seed);
        }

        let (sender, mut requests) = unbounded_channel();
        *self.requests.borrow_mut() = Some(sender);
        loop {
            match &*phase.borrow_and_update() {
                Phase::Running | Phase::Stopping | Phase::Leaving => {}
                Phase::Left => break,
                Phase::Failed(why) => return Err(why.clone().into()),
            }
            tokio::select! {
                biased;
                changed = phase.changed() => changed?,
                Some(request) = requests.recv() => {
                    if matches!(request, Request::Stop) {
                        node.stop().await;
                        return Ok(());
                    }
                    spawn_local(handle_request(node.clone(), client.clone(), request, Rc::clone(&shared)));
                }
            }
        }

        self.clear_node();
        self.running.set(false);
        node.shutdown().await;
        tokio::time::sleep(CLOSE_TIME).await;
        Ok(())
    }
}

async fn handle_request(node: Node, api: Client, request: Request, shared: Rc<Shared>) {
    match request {
        Request::Join(address) => {
            // The scenario waits for the effect of the join, so a failure is detected there.
            let _ = node.join(&address).await;
        }
        Request::Leave => {
            let _ = node.leave().await;
        }
        Request::Stop => unreachable!("the host's main task stops the agent"),
        Request::Transfer(to) => {
            // The transfer may fail. The checks are the same in both cases.
            let _ = node.transfer_leader(to).await;
        }
        Request::Fill(number) => clients::fill(&api, number, &shared).await,
        Request::CheckCluster => {
            let name = &node.config().node_name;
            clients::check_cluster(&api, name, &shared, ReadMode::Default).await;
        }
        Request::Everything(answer) => {
            let found = clients::all_entries(&node).await;
            *answer.borrow_mut() = found;
        }
    }
}
