//! Simulated hosts that run Consul servers and clients with TLS and ACLs. The commands of the migration guide run on them
//! unmodified.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tests::{Cluster, Http, Output, binary, eventually};

use crate::secure::{CONSUL_MANAGEMENT_TOKEN, Secure, text};
use crate::{consul, equal, run, source};

pub(super) const GUIDE: &str = include_str!("../../../docs/start/migration.md");

const CONFIG: &str = "etc/consul.d/consul.json";

/// The client that [`Secure`] talks to.
pub(super) const FIRST_CLIENT: u8 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Product {
    Consul,
    Agent,
}

/// Returns all `sh hosts` code blocks that follow this heading in the guide.
pub(super) fn blocks(heading: &str) -> Vec<&'static str> {
    let (_, section) = GUIDE
        .split_once(&format!("# {heading}\n"))
        .expect("a heading");
    let blocks = section.split("```sh hosts\n").skip(1);
    blocks
        .map(|block| block.split_once("```").expect("a closing fence").0)
        .collect()
}

/// The hosts, identified by the last byte of their address. Their agents are killed when this is dropped.
pub(super) struct Hosts {
    pub(super) secure: Secure,
    pub(super) servers: Vec<u8>,
    pub(super) clients: Vec<u8>,
    /// Shell variable assignments that are prepended to each script.
    pub(super) variables: String,
}

impl Hosts {
    pub(super) fn start(servers: usize, clients: usize) -> Self {
        let secure = Secure {
            cluster: Cluster::new(),
            management: CONSUL_MANAGEMENT_TOKEN.to_owned(),
        };
        secure.tls(&["ca", "create"]);
        let hosts = Self {
            secure,
            servers: [1, 2, 3, 5, 6][..servers].to_vec(),
            clients: std::iter::once(FIRST_CLIENT)
                .chain(7..)
                .take(clients)
                .collect(),
            variables: String::new(),
        };
        for host in hosts.all() {
            hosts.install(host, &hosts.config(host));
        }
        hosts.run("ansible servers -a 'systemctl boot'").success();
        eventually("the servers have ACLs", || {
            equal(hosts.run("agent acl policy list").stderr, "")
        });
        hosts.run("ansible clients -a 'systemctl boot'").success();
        hosts.wait_for_agents();
        hosts
    }

    /// Boots the servers of the secondary datacenter `dc2`, and waits until its leader serves consistent reads. These hosts are
    /// not added to `servers` or `clients`.
    pub(super) fn start_secondary(&self, secondary: &[u8]) {
        let first = fs::read(self.path(self.servers[0], CONFIG)).expect("a configuration");
        let cluster = &self.secure.cluster;
        for (number, &host) in secondary.iter().enumerate() {
            let address = self.address(host);
            let alias = format!("-additional-ipaddress={address}");
            self.secure
                .tls(&["cert", "create", "-server", "-dc=dc2", &alias]);

            let mut config = serde_json::from_slice(&first).expect("JSON");
            let own = json!({
                "node_name": format!("host{host}"), "bind_addr": address, "client_addr": address,
                "data_dir": self.path(host, "opt/consul"), "datacenter": "dc2", "bootstrap_expect": secondary.len(),
                "cert_file": cluster.path(&format!("dc2-server-consul-{number}.pem")),
                "key_file": cluster.path(&format!("dc2-server-consul-{number}-key.pem")),
                "retry_join": self.addresses(secondary),
                "retry_join_wan": self.addresses(&self.servers), "retry_interval_wan": "1s",
                "acl": {"enable_token_replication": true, "tokens": {"replication": self.secure.management}},
            });
            tests::merge(&mut config, own);
            self.install(host, &config);
            self.on(host, "systemctl boot").success();
        }
        self.wait_for_consistent_reads(secondary);
    }

    /// Waits until Consul has established its leadership, which is later than when it accepts the first write.
    pub(super) fn wait_for_consistent_reads(&self, hosts: &[u8]) {
        for &host in hosts {
            eventually(&format!("host{host} serves consistent reads"), || {
                let reply = self.http(host).get("/v1/catalog/nodes?consistent");
                equal(reply.map_err(|error| error.to_string())?.status, 200)
            });
        }
    }

    /// Writes Consul's unit and configuration.
    fn install(&self, host: u8, config: &Value) {
        for directory in [
            "lib/systemd/system",
            "etc/consul.d",
            "var/lib/consulcluster-agent",
        ] {
            fs::create_dir_all(self.path(host, directory)).expect("room");
        }
        let unit = format!(
            "[Service]\nExecStart={} agent -config-dir=etc/consul.d\n",
            consul().display()
        );
        fs::write(self.path(host, "lib/systemd/system/consul.service"), unit).expect("room");
        fs::write(self.path(host, CONFIG), config.to_string()).expect("room");
    }

    pub(super) fn all(&self) -> Vec<u8> {
        [&self.servers[..], &self.clients].concat()
    }

    fn config(&self, host: u8) -> Value {
        let address = self.address(host);
        let is_server = self.servers.contains(&host);
        let group = if is_server {
            &self.servers
        } else {
            &self.clients
        };
        let number = group
            .iter()
            .position(|other| *other == host)
            .expect("a host");
        let mut config =
            self.secure
                .config(&address, is_server, number, Some(&self.secure.management));
        tests::merge(
            &mut config,
            json!({
                "node_name": format!("host{host}"), "bind_addr": address, "client_addr": address,
                "data_dir": self.path(host, "opt/consul"),
                "server": is_server, "bootstrap_expect": if is_server { self.servers.len() } else { 0 },
                "retry_join": self.addresses(&self.servers), "retry_interval": "1s",
                "performance": {"raft_multiplier": 2},
            }),
        );
        if host == FIRST_CLIENT {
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

    fn addresses(&self, hosts: &[u8]) -> Vec<String> {
        hosts.iter().map(|host| self.address(*host)).collect()
    }

    pub(super) fn http(&self, host: u8) -> Http {
        let address = (self.secure.cluster.block.ip(host), 8500).into();
        Http { address }
    }

    pub(super) fn product(&self, host: u8) -> Result<Product, String> {
        let reply = self.http(host).get("/v1/agent/ready");
        let is_consul = reply.map_err(|error| error.to_string())?.status == 404;
        Ok(if is_consul {
            Product::Consul
        } else {
            Product::Agent
        })
    }

    /// Waits until each host runs this product, and can write.
    #[track_caller]
    pub(super) fn wait_for_product(&self, product: Product) {
        let path = format!("/v1/kv/probe?token={}", self.secure.management);
        for host in self.all() {
            eventually(&format!("host{host} runs {product:?}"), || {
                equal(self.product(host)?, product)?;
                let reply = self.http(host).put(&path, "");
                equal(
                    reply.map_err(|error| error.to_string())?.text().trim(),
                    "true",
                )
            });
        }
    }

    /// Waits until all servers are voters and all agents are healthy in the catalog.
    pub(super) fn wait_for_agents(&self) {
        eventually("all agents are healthy", || {
            let raft = self
                .secure
                .get("/v1/operator/raft/configuration")?
                .to_string();
            equal(raft.matches("\"Voter\":true").count(), self.servers.len())?;
            let checks = self.secure.get("/v1/health/state/passing")?;
            let checks = checks.as_array().expect("a list").iter();
            equal(
                checks
                    .filter(|check| text(&check["CheckID"]) == "serfHealth")
                    .count(),
                self.all().len(),
            )
        });
    }

    /// Builds a shell command on the simulated workstation. Its environment points to the first server.
    pub(super) fn shell(&self, script: &str) -> Command {
        let mut command = self.secure.command("bash", &self.secure.management);
        let stand_ins = source("from_consul/bin");
        let agent = binary("agent");
        let binaries = agent.parent().expect("a directory").display();
        command.env(
            "PATH",
            format!("{}:{binaries}:/usr/bin:/bin", stand_ins.display()),
        );
        command.env("HOSTS", self.secure.cluster.folder());
        command.env(
            "CONSUL_HTTP_ADDR",
            format!("https://{}:8501", self.address(self.servers[0])),
        );
        command.env("SERVERS", self.addresses(&self.servers).join(" "));
        command.env("CLIENTS", self.addresses(&self.clients).join(" "));
        command.args(["-ec", &[&self.variables, script.trim_end()].concat()]);
        command
    }

    pub(super) fn run(&self, script: &str) -> Output {
        run(&mut self.shell(script))
    }

    /// Runs a script on a host.
    pub(super) fn on(&self, host: u8, script: &str) -> Output {
        run(self
            .shell(r#"ssh "$0" "$1""#)
            .args([&self.address(host), script]))
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.run("tail -n 25 127.*/*.log").stdout);
        }
        self.run(r#"ansible "$(echo 127.*)" -a "systemctl poweroff""#);
    }
}
