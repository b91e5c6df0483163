//! A datacenter with three real servers, two real clients and many hollow clients.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::{AddressBlock, Agent, Cluster, SERVERS};

use super::clients::{Clients, SERVICES};
use super::megabytes;
use crate::servers::servers_with;
use crate::usage::peak_memory;

const REAL_CLIENTS: usize = 2;

/// The longest wait for the catalog, and the polling interval.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(900);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Datacenter {
    // Declared before `cluster`, so that the clients stop before the servers, and before their directory is deleted.
    pub(super) hollow: Clients,
    pub(super) real_clients: Vec<Agent>,
    _addresses: AddressBlock,
    pub(super) cluster: Cluster,
    /// Number of hollow clients.
    pub(super) size: usize,
}

/// The measurements taken while all clients started.
#[derive(Clone, Copy)]
pub(super) struct Start {
    /// The time until the catalog had all their services.
    pub(super) registered: Duration,
    /// The peak memory of the largest server.
    pub(super) peak_megabytes: f64,
}

/// The configuration of all agents.
fn config() -> Value {
    json!({"encrypt": "aG9sbG93IGNsaWVudHMgaW4gYSBiZW5jaG1hcmsgLi4=", "log_level": "warn"})
}

impl Datacenter {
    /// Starts the real agents, and then `size` hollow clients at once.
    pub(super) fn start(size: usize) -> (Self, Start) {
        let cluster = servers_with(&config());
        let addresses = AddressBlock::take();
        let real_clients = start_real_clients(&cluster, &addresses);
        let servers = SERVERS.map(|name| format!("{}:8301", cluster.address(name)));
        let mut datacenter = Self {
            hollow: Clients::new(&config(), &servers),
            real_clients,
            _addresses: addresses,
            cluster,
            size,
        };
        datacenter.wait_for_services_of(REAL_CLIENTS);
        let start = datacenter.start_hollow_clients();
        (datacenter, start)
    }

    fn start_hollow_clients(&mut self) -> Start {
        let begun = Instant::now();
        self.hollow.start(1..=self.size);
        self.wait_for_services_of(self.size + REAL_CLIENTS);
        let registered = begun.elapsed();
        self.wait_for_health(0);
        let peak = self.servers().map(|server| peak_memory(server.pid())).max();
        Start {
            registered,
            peak_megabytes: megabytes(peak.unwrap_or(0)),
        }
    }

    /// Waits until the catalog has the services of this many clients.
    fn wait_for_services_of(&self, clients: usize) {
        let instances = clients * SERVICES + SERVERS.len();
        wait("all services", || {
            let usage = self.get("/v1/operator/usage")?;
            equal(&usage["Usage"]["dc1"]["ServiceInstances"], instances)
        });
    }

    /// Waits until every real agent lists all members, `failed` of them as failed, and the catalog agrees.
    pub(super) fn wait_for_health(&self, failed: usize) {
        // The hub is a member, too.
        let all = self.size + 1 + REAL_CLIENTS + SERVERS.len();
        for agent in self.servers().chain(&self.real_clients) {
            wait(&format!("the members of {}", agent.name), || {
                let found = [count(agent, "members")?, count(agent, "failed")?];
                (found == [all, failed])
                    .then_some(())
                    .ok_or(format!("{found:?}"))
            });
        }
        for (state, wanted) in [("critical", failed), ("passing", all - failed)] {
            wait(&format!("{wanted} nodes to be {state}"), || {
                let checks = self.get(&format!("/v1/health/state/{state}"))?;
                equal(&checks.as_array().map_or(0, Vec::len).into(), wanted)
            });
        }
    }

    fn get(&self, path: &str) -> Result<Value, String> {
        let reply = self.cluster["A"].http().get(path);
        let reply = reply.map_err(|error| error.to_string())?;
        (reply.status == 200)
            .then(|| reply.json())
            .ok_or(reply.text())
    }

    pub(super) fn servers(&self) -> impl Iterator<Item = &Agent> {
        SERVERS.into_iter().map(|name| &self.cluster[name])
    }
}

/// Starts the real clients. Each registers as many services as a hollow client, named `s0`, `s1` and so on.
fn start_real_clients(cluster: &Cluster, addresses: &AddressBlock) -> Vec<Agent> {
    let mut config = config();
    config["services"] = (0..SERVICES)
        .map(|n| json!({"name": format!("s{n}"), "port": 8000 + n, "tags": ["v1"]}))
        .collect();
    let file = cluster.path("client.json").display().to_string();
    fs::write(&file, config.to_string()).expect("a file in a temporary directory");

    let start = |number: usize| {
        let name = format!("f{number}");
        let mut agent = Agent::new(&name, addresses.ip(number as u8 + 1), &cluster.path(&name));
        let server = cluster.address(SERVERS[number]);
        agent.start(&["-config-file", &file, "-retry-join", &server]);
        agent
    };
    (0..REAL_CLIENTS).map(start).collect()
}

/// Waits for a condition that may take minutes, and prints its state periodically.
fn wait(what: &str, condition: impl Fn() -> Result<(), String>) {
    let begun = Instant::now();
    for attempt in 1.. {
        let asked = Instant::now();
        let Err(state) = condition() else { return };
        assert!(
            begun.elapsed() < WAIT_MAX,
            "timed out waiting for {what}: {state}"
        );
        if attempt % 20 == 0 {
            eprintln!(
                "  waiting for {what}, after {:.0?}: {state}",
                begun.elapsed()
            );
        }
        // A poll may read the whole catalog, so slow polls run less often to avoid adding to the load.
        sleep((asked.elapsed() * 10).clamp(POLL_INTERVAL, POLL_INTERVAL * 4));
    }
}

fn equal(found: &Value, wanted: usize) -> Result<(), String> {
    (*found == wanted).then_some(()).ok_or(found.to_string())
}

/// Returns a `serf_lan` statistic of an agent.
fn count(agent: &Agent, key: &str) -> Result<usize, String> {
    Ok(agent.info("serf_lan", key)?.parse().expect("a number"))
}
