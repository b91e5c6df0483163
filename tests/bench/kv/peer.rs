//! The compared clusters: three servers each of this project, of etcd, and of Consul if its binary is given. All run on loopback
//! with fsync enabled.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use tempfile::TempDir;
use tests::{AddressBlock, Agent, Cluster, Http, Process, SERVERS, eventually};
use tokio_rustls::rustls::ClientConfig;

use super::load::{self, Plan, Reached};
use crate::fill::fill;
use crate::secure::{self, Certificates, HTTPS_PORT};
use crate::servers::term;

/// The source directory of the etcd server and load tool.
const ETCD_SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/bench/etcd");

/// A cluster under load.
pub(super) trait Peer {
    fn leader_pid(&self) -> u32;
    /// Whether the first leader has lost its leadership, which is a sign of overload.
    fn has_lost_leader(&self) -> bool;
    /// Runs a load. Returns `None` if the system does not have the operation.
    fn load(&self, plan: &Plan) -> Option<Reached>;
    /// Puts a range of keys.
    fn fill(&self, from: usize, to: usize);
    /// Kills and restarts a follower, and returns once it serves reads from its own state. That state must contain the last of
    /// the `keys` keys.
    fn restart(&mut self, keys: usize);
}

/// Three agents, of this project or of Consul.
pub(super) struct Agents {
    cluster: Cluster,
    /// The server names, with the leader first.
    names: Vec<&'static str>,
    first_term: u64,
    /// Set if the servers have TLS and ACLs.
    tls: Option<Arc<ClientConfig>>,
}

impl Agents {
    pub(super) fn new(cluster: Cluster) -> Self {
        let leader = cluster.leader_among(&SERVERS);
        let mut names = SERVERS.to_vec();
        names.sort_by_key(|name| *name != leader);
        Self {
            first_term: term(&cluster),
            cluster,
            names,
            tls: None,
        }
    }

    pub(super) fn secure(consul: Option<&str>, certificates: &Certificates) -> Self {
        Self {
            tls: Some(Arc::clone(&certificates.client)),
            ..Self::new(secure::start(consul, certificates))
        }
    }

    fn leader(&self) -> &Agent {
        &self.cluster[self.names[0]]
    }
}

impl Peer for Agents {
    fn leader_pid(&self) -> u32 {
        self.leader().pid()
    }

    fn has_lost_leader(&self) -> bool {
        term(&self.cluster) != self.first_term
    }

    fn load(&self, plan: &Plan) -> Option<Reached> {
        let mut address = self.cluster[self.names[plan.op.server()]].http().address;
        if self.tls.is_some() {
            address.set_port(HTTPS_PORT);
        }
        Some(load::agent(address, self.tls.as_ref(), plan))
    }

    fn fill(&self, from: usize, to: usize) {
        fill(self.leader().http().address, "/v1/txn", "bench/", from..to);
    }

    fn restart(&mut self, keys: usize) {
        let agent = &mut self.cluster[self.names[1]];
        agent.kill();
        agent.start(&[]);
        let path = format!("/v1/kv/bench/{:07}?stale", keys - 1);
        wait_until_found(agent.http(), &path);
    }
}

/// Three etcd servers.
pub(crate) struct Etcd {
    program: PathBuf,
    flags: &'static [&'static str],
    /// Their addresses, the leader's first.
    hosts: [Ipv4Addr; 3],
    /// The processes, in the same order as `hosts`.
    processes: Vec<Process>,
    folder: TempDir,
    /// Reserves the addresses, if they are on loopback.
    _block: Option<AddressBlock>,
}

impl Etcd {
    pub(super) fn start() -> Self {
        let block = AddressBlock::take();
        let hosts = [1, 2, 3].map(|host| block.ip(host));
        Self {
            _block: Some(block),
            ..Self::start_at(hosts, &[])
        }
    }

    /// Starts servers at these addresses, with additional flags.
    pub(crate) fn start_at(hosts: [Ipv4Addr; 3], flags: &'static [&'static str]) -> Self {
        let folder = tempfile::Builder::new().prefix("etcd-").tempdir();
        let mut etcd = Self {
            program: build_etcd(),
            flags,
            hosts,
            processes: Vec::new(),
            folder: folder.expect("a temporary folder"),
            _block: None,
        };
        etcd.processes = hosts.map(|host| etcd.serve(host)).into();
        let leader = eventually("etcd has a leader", || {
            let leads = |host: &Ipv4Addr| leads(&etcd.program, &url(*host, 2379));
            hosts.iter().position(leads).ok_or("none of them leads")
        });
        etcd.processes.swap(0, leader);
        etcd.hosts.swap(0, leader);
        etcd
    }

    /// The process ID and the address of the first leader.
    pub(crate) fn leader(&self) -> (u32, Ipv4Addr) {
        (self.leader_pid(), self.hosts[0])
    }

    /// The HTTP gateways of the other servers.
    pub(crate) fn followers(&self) -> [Http; 2] {
        [1, 2].map(|place| Http {
            address: SocketAddr::from((self.hosts[place], 2379)),
        })
    }

    /// Starts or restarts a server.
    fn serve(&self, host: Ipv4Addr) -> Process {
        let all = self.hosts.map(|host| format!("{host}={}", url(host, 2380)));
        let mut command = Command::new(&self.program);
        command
            .args(["serve", "--name", &host.to_string(), "--log-level=warn"])
            .args(self.flags)
            .arg("--data-dir")
            .arg(self.folder.path().join(host.to_string()))
            .args(["--initial-cluster", &all.join(",")]);
        for flag in ["--listen-peer-urls", "--initial-advertise-peer-urls"] {
            command.args([flag, &url(host, 2380)]);
        }
        for flag in ["--listen-client-urls", "--advertise-client-urls"] {
            command.args([flag, &url(host, 2379)]);
        }
        Process::start(&format!("etcd {host}"), command)
    }
}

impl Peer for Etcd {
    fn leader_pid(&self) -> u32 {
        self.processes[0].pid()
    }

    fn has_lost_leader(&self) -> bool {
        !leads(&self.program, &url(self.hosts[0], 2379))
    }

    fn load(&self, plan: &Plan) -> Option<Reached> {
        let host = self.hosts[plan.op.server()];
        load::etcd(&self.program, &url(host, 2379), plan)
    }

    fn fill(&self, from: usize, to: usize) {
        let range = [format!("-from={from}"), format!("-to={to}")];
        let size = format!("-size={}", load::VALUE_BYTES);
        let status = Command::new(&self.program)
            .args(["fill", "-endpoint", &url(self.hosts[0], 2379)])
            .args(range)
            .arg(size)
            .status();
        assert!(
            status.is_ok_and(|status| status.success()),
            "etcd was not filled"
        );
    }

    fn restart(&mut self, _keys: usize) {
        let host = self.hosts[1];
        self.processes.remove(1).kill();
        let process = self.serve(host);
        self.processes.insert(1, process);
        // etcd loads all keys before it responds.
        wait_until_found(self.followers()[0], "/health?serializable=true");
    }
}

fn url(host: Ipv4Addr, port: u16) -> String {
    format!("http://{host}:{port}")
}

/// Version of etcd that is built.
pub(crate) fn etcd_version() -> &'static str {
    let modules = include_str!("../etcd/go.mod").lines();
    let mut versions =
        modules.filter_map(|line| line.trim().strip_prefix("go.etcd.io/etcd/server/v3 v"));
    versions.next().expect("the module of etcd's server")
}

/// Builds etcd and its load tool into the directory of this binary.
pub(crate) fn build_etcd() -> PathBuf {
    let here = std::env::current_exe().expect("the running program has a path");
    let program = here.with_file_name("etcd-bench");
    // The official Go package installs into this directory, which is not always in PATH.
    let path = std::env::var("PATH").unwrap_or_default() + ":/usr/local/go/bin";
    let mut command = Command::new("go");
    command
        .env("PATH", path)
        .args(["build", "-trimpath", "-buildvcs=false", "-o"])
        .arg(&program)
        .arg(".")
        .current_dir(ETCD_SOURCES);
    let status = command
        .status()
        .unwrap_or_else(|e| panic!("cannot run {command:?}: is Go installed? {e}"));
    assert!(status.success(), "etcd was not built");
    program
}

/// Returns whether this server is the leader.
fn leads(program: &Path, endpoint: &str) -> bool {
    let asked = Command::new(program)
        .args(["leads", "-endpoint", endpoint])
        .output();
    asked.is_ok_and(|output| output.status.success())
}

/// Waits until a server answers with 200.
fn wait_until_found(server: Http, path: &str) {
    eventually(&format!("{path} is found"), || match server.get(path) {
        Ok(reply) if reply.status == 200 => Ok(()),
        Ok(reply) => Err(format!("{} {}", reply.status, reply.text())),
        Err(error) => Err(error.to_string()),
    });
}
