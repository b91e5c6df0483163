//! A datacenter with three real servers, two real clients and many hollow clients.

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::{Agent, SERVERS};

use super::clients::{Clients, SERVICES};
use super::megabytes;
use crate::fleet::Fleet;
use crate::usage::peak_memory;

pub(super) const REAL_CLIENTS: usize = 2;

/// The longest wait for the catalog, and the polling interval.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(900);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Datacenter {
    // Declared before `real`, so that the hollow clients stop before the servers.
    pub(super) hollow: Clients,
    pub(super) real: Fleet,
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
pub(super) fn config() -> Value {
    json!({"encrypt": "aG9sbG93IGNsaWVudHMgaW4gYSBiZW5jaG1hcmsgLi4=", "log_level": "warn"})
}

impl Datacenter {
    /// Starts the real agents, and then `size` hollow clients at once.
    pub(super) fn start(size: usize) -> (Self, Start) {
        let mut real = Fleet::new(config());
        real.grow(REAL_CLIENTS, SERVICES);
        let servers = SERVERS.map(|name| format!("{}:8301", real.cluster.address(name)));
        let mut datacenter = Self {
            hollow: Clients::new(&config(), &servers),
            real,
            size,
        };
        let start = datacenter.start_hollow_clients();
        (datacenter, start)
    }

    fn start_hollow_clients(&mut self) -> Start {
        let begun = Instant::now();
        self.hollow.start(1..=self.size);
        let instances = (self.size + REAL_CLIENTS) * SERVICES + SERVERS.len();
        wait("all services", || {
            let usage = self.get("/v1/operator/usage")?;
            equal(&usage["Usage"]["dc1"]["ServiceInstances"], instances)
        });
        let registered = begun.elapsed();
        self.wait_for_health(0);
        let peak = self
            .real
            .servers()
            .map(|server| peak_memory(server.pid()))
            .max();
        Start {
            registered,
            peak_megabytes: megabytes(peak.unwrap_or(0)),
        }
    }

    /// Waits until every real agent lists all members, `failed` of them as failed, and the catalog agrees.
    pub(super) fn wait_for_health(&self, failed: usize) {
        // The hub is a member, too.
        let all = self.size + 1 + REAL_CLIENTS + SERVERS.len();
        for agent in self.agents() {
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
        let reply = self.real.cluster["A"].http().get(path);
        let reply = reply.map_err(|error| error.to_string())?;
        (reply.status == 200)
            .then(|| reply.json())
            .ok_or(reply.text())
    }

    pub(super) fn agents(&self) -> impl Iterator<Item = &Agent> {
        self.real.servers().chain(&self.real.agents)
    }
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
