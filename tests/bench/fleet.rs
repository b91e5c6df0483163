//! Runs many real agents, each with its own services, to measure their resource usage.
//!
//! They run in a separate network namespace. That requires `ip`, and either root or a kernel that allows unprivileged user
//! namespaces.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tests::{AddressBlock, Agent, Cluster, Http, SERVERS, eventually};

use crate::cores;
use crate::servers::servers_with;
use crate::table::Row;

/// The number of agents per address block.
const HOSTS: usize = 250;

/// The number of agents that are started before waiting for the servers to register them. A platform adds about this many at
/// once, and starting this many does not starve their first probes.
const BATCH: usize = 25;

/// The environment variable that is set for the process inside the network namespace. Its value names the measurement to run.
const INSIDE: &str = "BENCH_FLEET_INSIDE";

/// Returns the measurement to run if this process is inside the network namespace.
pub(crate) fn inside() -> Option<String> {
    std::env::var(INSIDE).ok()
}

/// Runs this binary again in a new network namespace to measure `what`. When that process ends, for any reason, its agents are
/// killed.
pub(crate) fn run_inside(what: &str) -> Vec<Row> {
    let program = std::env::current_exe().expect("this program has a path");
    let root = rustix::process::geteuid().is_root();
    let mut command = Command::new("unshare");
    if !root {
        command.args(["--user", "--map-root-user"]);
    }
    command
        .args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc"])
        .arg("--")
        .arg(program)
        .env(INSIDE, what)
        .stderr(Stdio::inherit());
    let output = cores::with_all(|| command.output());
    let output = output.unwrap_or_else(|e| panic!("cannot run unshare: {e}"));
    assert!(output.status.success(), "{what}: {}", output.status);
    serde_json::from_slice(&output.stdout).expect("its last step is to print the rows")
}

/// Prints rows for [`run_inside`].
pub(crate) fn hand_over(rows: &[Row]) {
    println!("{}", serde_json::json!(rows));
}

/// Brings up the loopback interface of the network namespace.
pub(crate) fn bring_up_loopback() {
    tests::ip("link set lo up");
}

/// Agents and the servers that they belong to.
pub(crate) struct Fleet {
    // Declared before `cluster`, so that the agents are dropped before the directory that holds their data.
    pub(crate) agents: Vec<Agent>,
    blocks: Vec<AddressBlock>,
    pub(crate) cluster: Cluster,
    /// Additional configuration for the servers and agents.
    config: Value,
}

impl Fleet {
    /// Starts only the servers. `config` applies to them and to the agents that are added later.
    pub(crate) fn new(config: Value) -> Self {
        Self {
            agents: Vec::new(),
            blocks: Vec::new(),
            cluster: servers_with(&config),
            config,
        }
    }

    /// Starts agents until there are `count`. Each registers `services` services named `s0`, `s1` and so on.
    pub(crate) fn grow(&mut self, count: usize, services: usize) {
        let servers = SERVERS.map(|name| self.cluster.address(name));
        let own: Vec<_> = (0..services)
            .map(|n| json!({"name": format!("s{n}"), "port": 8000 + n, "tags": ["v1"]}))
            .collect();
        let mut config = self.config.clone();
        config["services"] = json!(own);
        config["log_level"] = json!("warn");
        let file = self.cluster.path("fleet.json");
        fs::write(&file, config.to_string()).expect("a file in a temporary folder");

        for number in self.agents.len()..count {
            if number / HOSTS == self.blocks.len() {
                self.blocks.push(AddressBlock::take());
            }
            let ip = self.blocks[number / HOSTS].ip((number % HOSTS + 1) as u8);
            let name = format!("f{number}");
            let mut agent = Agent::new(&name, ip, &self.cluster.path(&name));
            let server = &servers[number % servers.len()];
            let file = file.display().to_string();
            agent.start(&["-config-file", &file, "-retry-join", server]);
            self.agents.push(agent);
            if self.agents.len().is_multiple_of(BATCH) {
                self.wait_for(1, self.agents.len());
            }
        }
        self.wait_for(services, count);
    }

    /// Waits until the catalog has `instances` instances of each of the first `services` services.
    pub(crate) fn wait_for(&self, services: usize, instances: usize) {
        let server = self.cluster["A"].http();
        for service in 0..services {
            let path = format!("/v1/catalog/service/s{service}");
            let what = format!("{instances} instances of s{service}");
            eventually(&what, || match rows_at(server, &path)? {
                found if found == instances => Ok(()),
                found => Err(found.to_string()),
            });
        }
    }

    pub(crate) fn servers(&self) -> impl Iterator<Item = &Agent> {
        SERVERS.into_iter().map(|name| &self.cluster[name])
    }
}

/// Returns the number of rows in a response. The request can fail while two cores are busy starting many agents.
fn rows_at(server: Http, path: &str) -> Result<usize, String> {
    let reply = server.get(path).map_err(|error| error.to_string())?;
    match reply.status {
        200 => Ok(reply.json().as_array().map_or(0, Vec::len)),
        status => Err(format!("{status} {}", reply.text())),
    }
}
