//! Three servers and five clients of Consul, with TLS and ACLs, on which the commands of the guide run as they are printed.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tests::{Cluster, Output, binary, eventually};

use crate::secure::{CONSUL_MANAGEMENT_TOKEN, Secure, text};
use crate::{consul, equal, run, source};

pub(super) const GUIDE: &str = include_str!("../../../docs/start/migration.md");

const SERVERS: [u8; 3] = [1, 2, 3];
/// The first is the one that [`Secure`] talks to.
pub(super) const CLIENTS: [u8; 5] = [4, 5, 6, 7, 8];
/// The machine on which the commands are typed.
const WORKSTATION: u8 = 9;

/// The blocks `sh hosts` from a heading of the guide on.
pub(super) fn blocks(heading: &str) -> Vec<&'static str> {
    let (_, section) = GUIDE
        .split_once(&format!("# {heading}\n"))
        .expect("a heading");
    let blocks = section.split("```sh hosts\n").skip(1);
    blocks
        .map(|block| block.split_once("```").expect("a closing fence").0)
        .collect()
}

/// The hosts, by the last number of their address. Their agents are killed when this is dropped.
pub(super) struct Hosts {
    pub(super) secure: Secure,
    /// Assignments that precede each script.
    pub(super) variables: String,
}

impl Hosts {
    pub(super) fn start() -> Self {
        let secure = Secure {
            cluster: Cluster::new(),
            management: CONSUL_MANAGEMENT_TOKEN.to_owned(),
        };
        secure.tls(&["ca", "create"]);
        let mut hosts = Self {
            secure,
            variables: String::new(),
        };
        hosts.set("SERVERS", SERVERS);
        hosts.set("CLIENTS", CLIENTS);
        let program = consul();
        for host in SERVERS.into_iter().chain(CLIENTS) {
            for directory in ["usr/bin", "etc/consul.d", "var/lib/consulcluster-agent"] {
                fs::create_dir_all(hosts.path(host, directory)).expect("room");
            }
            // With the backup in place, the guide makes no copy of the large binary.
            for name in ["usr/bin/consul", "usr/bin/consul.old"] {
                symlink(&program, hosts.path(host, name)).expect("a link");
            }
            let config = hosts.config(host).to_string();
            fs::write(hosts.path(host, "etc/consul.d/consul.json"), config).expect("room");
        }
        hosts
            .run(r#"on "$SERVERS" "systemctl start consul""#)
            .success();
        eventually("the servers have ACLs", || {
            equal(hosts.run("agent acl policy list").stderr, "")
        });
        hosts
            .run(r#"on "$CLIENTS" "systemctl start consul""#)
            .success();
        hosts.wait_for_agents();
        hosts
    }

    fn config(&self, host: u8) -> Value {
        let (address, is_server) = (self.address(host), SERVERS.contains(&host));
        let number = usize::from(host - if is_server { SERVERS[0] } else { CLIENTS[0] });
        let mut config =
            self.secure
                .config(&address, is_server, number, Some(&self.secure.management));
        tests::merge(
            &mut config,
            json!({
                "node_name": format!("host{host}"), "bind_addr": address, "client_addr": address,
                "data_dir": self.path(host, "opt/consul"),
                "server": is_server, "bootstrap_expect": if is_server { SERVERS.len() } else { 0 },
                "retry_join": SERVERS.map(|server| self.address(server)),
            }),
        );
        if host == CLIENTS[0] {
            config["services"] = json!([{"name": "filed", "token": self.secure.management}]);
        }
        config
    }

    pub(super) fn address(&self, host: u8) -> String {
        self.secure.cluster.block.ip(host).to_string()
    }

    pub(super) fn path(&self, host: u8, name: &str) -> PathBuf {
        self.secure.cluster.path(&self.address(host)).join(name)
    }

    pub(super) fn set(&mut self, name: &str, hosts: impl IntoIterator<Item = u8>) {
        let addresses: Vec<_> = hosts.into_iter().map(|host| self.address(host)).collect();
        self.variables += &format!("{name}='{}'\n", addresses.join(" "));
    }

    /// Sets `LEADER` and `FOLLOWERS` from the output of `agent takeover prepare`.
    pub(super) fn set_roles(&mut self, output: &str) {
        for (name, role) in [("LEADER", "the leader"), ("FOLLOWERS", "a follower")] {
            let has_role = |host: &u8| output.contains(&format!("host{host} is {role}"));
            self.set(name, SERVERS.into_iter().filter(has_role));
        }
    }

    /// Waits until all servers vote, and all agents are healthy in the catalog.
    pub(super) fn wait_for_agents(&self) {
        eventually("all agents are healthy", || {
            let raft = self
                .secure
                .get("/v1/operator/raft/configuration")?
                .to_string();
            equal(raft.matches("\"Voter\":true").count(), SERVERS.len())?;
            let checks = self.secure.get("/v1/health/state/passing")?;
            let checks = checks.as_array().expect("a list").iter();
            equal(
                checks
                    .filter(|check| text(&check["CheckID"]) == "serfHealth")
                    .count(),
                SERVERS.len() + CLIENTS.len(),
            )
        });
    }

    /// A shell on the workstation, whose variables lead to the first server.
    pub(super) fn shell(&self, script: &str) -> Command {
        let mut command = self.secure.command("bash", &self.secure.management);
        let (stand_ins, agent) = (source("from_consul/bin"), binary("agent"));
        let binaries = agent.parent().expect("a directory").display();
        command.env(
            "PATH",
            format!("{}:{binaries}:/usr/bin:/bin", stand_ins.display()),
        );
        command.env("HOSTS", self.secure.cluster.folder());
        command.env(
            "CONSUL_HTTP_ADDR",
            format!("https://{}:8501", self.address(SERVERS[0])),
        );
        let script = script.replace("127.0.0.1", &self.address(WORKSTATION));
        command.args([
            "-ec",
            &[
                &self.variables,
                blocks("Snapshot and swap")[0],
                script.trim_end(),
            ]
            .concat(),
        ]);
        command
    }

    pub(super) fn run(&self, script: &str) -> Output {
        run(&mut self.shell(script))
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.run("tail -n 25 127.*/log").stdout);
        }
        self.run(r#"set +e; on "$SERVERS $CLIENTS" "systemctl kill consul"; test ! -e back.pid || kill "$(cat back.pid)""#);
    }
}
