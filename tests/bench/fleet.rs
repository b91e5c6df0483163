//! Many real agents with services of their own, and what they use.
//!
//! They have a network of their own. That needs root, or a kernel that gives everybody namespaces, and `ip`.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tests::{AddressBlock, Agent, Cluster, Http, SERVERS, eventually};

use crate::cores;
use crate::servers::servers_with;
use crate::table::Row;

/// Agents of one block of addresses.
const HOSTS: usize = 250;

/// Agents that are started before the servers must know them all: as many as a platform adds at once, and what it
/// takes to start them does not drown their first probes.
const BATCH: usize = 25;

/// The environment of the process that has a network of its own, which says what it does there.
const INSIDE: &str = "BENCH_FLEET_INSIDE";

/// What this process is to do in a network of its own, if it has one.
pub(crate) fn inside() -> Option<String> {
    std::env::var(INSIDE).ok()
}

/// Runs this program again, in a network of its own, to measure `what`. However it ends, its agents end with it.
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

/// Makes the network usable.
pub(crate) fn bring_up_loopback() {
    tests::ip("link set lo up");
}

/// Agents and the servers that they belong to.
pub(crate) struct Fleet {
    // Before the folder of the cluster, where they have their data.
    pub(crate) agents: Vec<Agent>,
    blocks: Vec<AddressBlock>,
    pub(crate) cluster: Cluster,
    /// What servers and agents have in their files beside what is needed.
    config: Value,
}

impl Fleet {
    /// Servers alone. `config` is for them and for the agents.
    pub(crate) fn new(config: Value) -> Self {
        Self {
            agents: Vec::new(),
            blocks: Vec::new(),
            cluster: servers_with(&config),
            config,
        }
    }

    /// Starts agents until there are so many, each with `s0`, `s1` and so on of its own.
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

    /// Waits until the catalog has so many instances of each of so many services.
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

/// How many rows an answer has. Two cores that start many agents at once may not have the time for it.
fn rows_at(server: Http, path: &str) -> Result<usize, String> {
    let reply = server.get(path).map_err(|error| error.to_string())?;
    match reply.status {
        200 => Ok(reply.json().as_array().map_or(0, Vec::len)),
        status => Err(format!("{status} {}", reply.text())),
    }
}
