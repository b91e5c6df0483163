//! Starts real nodes in a test's process.
//!
//! Disk and network are in memory, and random numbers have a seed. Tests run with `start_paused = true`, so the clock advances
//! only while every task waits. A test then never waits in real time, and the speed of the machine changes no result.
//!
//! May use the group `node` and those below it.

#![expect(clippy::unwrap_used, reason = "only tests use this crate")]

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use agent_config::testing::load_text;
use agent_env::{Clock, Env, MemoryDisk, SeededRandom};
use agent_node::Node;

mod network;

pub use network::Network;

/// Timeout that ends a hanging test.
pub const HANG: Duration = Duration::from_secs(120);

/// The wall-clock time at which each node starts.
const START_UNIX_MS: u64 = 1_800_000_000_000;

/// A pause of the log that is longer than any between two steps of the leader.
const REST: Duration = Duration::from_millis(50);

/// Starts the node `a` on 127.0.0.1 for the number 1, `b` on 127.0.0.2, and so on. Unless `config` says otherwise, the node is a
/// server that bootstraps a new cluster. Such a server is ready when this function returns.
pub async fn start_node(network: &Arc<Network>, number: u8, config: Value) -> Node {
    let defaults = json!({
        "node_name": char::from(b'a' + number - 1),
        "node_id": Uuid::from_u128(number.into()),
        "bind_addr": ip_of(number),
        "data_dir": "/data",
        "server": true,
        "bootstrap": true,
    });
    let config = merged(defaults, config);
    let is_leader = config["bootstrap"] == true;
    let config = load_text("test.json", &config.to_string()).unwrap().config;

    let runtime = tokio::runtime::Handle::current();
    let node = agent_node::start(environment(network, number), config, runtime)
        .await
        .unwrap();
    if is_leader {
        until_ready(&node).await;
        until_log_rests(&node).await;
    }
    node
}

/// The address of the host with this number.
pub fn ip_of(number: u8) -> IpAddr {
    IpAddr::from([127, 0, 0, number])
}

/// The environment of the host with this number, with an empty disk.
pub fn environment(network: &Arc<Network>, number: u8) -> Env {
    Env {
        clock: Arc::new(PausedClock(Instant::now())),
        net: network.host(ip_of(number)),
        disk: Arc::new(MemoryDisk::new()),
        random: Arc::new(SeededRandom::new(number.into())),
        threads: agent_env::Threads::default(),
        process_id: number.into(),
    }
}

/// Replaces the top-level keys of `defaults` that `config` has.
pub fn merged(mut defaults: Value, config: Value) -> Value {
    for (key, value) in config.as_object().unwrap() {
        defaults[key] = value.clone();
    }
    defaults
}

/// Waits until the node is ready to serve.
pub async fn until_ready(node: &Node) {
    let health = node.own_health();
    until("the agent is ready", async || health.not_ready().is_none()).await;
    settle().await;
}

/// Waits until the leader has written all that it writes on its own, such as the catalog rows of a new member.
pub async fn until_log_rests(leader: &Node) {
    let last_index = || {
        let gauges = leader.gauges();
        gauges
            .iter()
            .find(|gauge| gauge.0 == "raft.last_index")
            .unwrap()
            .1
    };
    until("the log rests", async || {
        let before = last_index();
        sleep(REST).await;
        last_index() == before
    })
    .await;
}

/// Lets time pass until a condition holds.
pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let begun = Instant::now();
    while !holds().await {
        assert!(begun.elapsed() < HANG, "never: {what}");
        sleep(Duration::from_millis(1) + begun.elapsed() / 4).await;
    }
}

/// Returns when every task waits, because the paused clock advances only then.
pub async fn settle() {
    sleep(Duration::from_millis(1)).await;
}

/// A wall clock that advances with the runtime's clock.
struct PausedClock(Instant);

impl Clock for PausedClock {
    fn unix_ms(&self) -> u64 {
        START_UNIX_MS + self.0.elapsed().as_millis() as u64
    }
}
