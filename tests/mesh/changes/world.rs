//! The mesh to which the random changes are applied.
//!
//! The server A has `api-1` (v1), `api-2` (v2) and `db` (v1). The client agent B has `api-3` (v1), the sidecar of `web`
//! with both services as upstreams, and the ingress gateway `edge`. `batch` and `guest` connect to sidecars directly.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use tests::{Api, Backend, Client, Envoy, Mesh, Random, eventually};

use super::config_dump;
use super::entries::{self, Write};
use super::traffic::{Probe, Traffic};
use crate::common::{rotate_ca, upstreams, wait_until};

const API: &[&str] = &["api-1", "api-2", "api-3"];

pub(super) struct World {
    pub(super) traffic: Traffic,
    envoys: BTreeMap<&'static str, Envoy>,
    ips: BTreeMap<&'static str, Ipv4Addr>,
    _backends: Vec<Backend>,
    server: Api,
    client: Api,
    /// The instance that is currently critical, if any: one of the two instances of `api` in v1.
    critical: Option<&'static str>,
    has_host_name: bool,
    /// Whether `has_host_name` has changed since the last restart of an agent.
    has_changed_host_name: bool,
    denies_guest: bool,
    mesh: Mesh,
}

impl World {
    /// Starts everything, and waits until requests flow.
    pub(super) fn start(has_acls: bool) -> Self {
        let mut mesh = if has_acls {
            Mesh::with_acls()
        } else {
            Mesh::new()
        };
        let server = mesh.start_server();
        let client = start_client(&mut mesh, &server);

        for service in ["api", "files"] {
            server.protocol(service, "http");
        }
        for service in ["api", "db"] {
            server.entry(entries::plain_resolver(service));
            server.intentions(
                service,
                entries::sources(&mut Random::new(0), service, "deny"),
            );
        }
        server.entry(edge_entry(7000));

        let mut ips = BTreeMap::new();
        let mut backends = Vec::new();
        let version = |name: &str| json!({"Meta": {"version": name}});
        for (agent, name, id, sidecar) in [
            (&server, "api", "api-1", version("v1")),
            (&server, "api", "api-2", version("v2")),
            (&server, "db", "db", version("v1")),
            (&client, "web", "web", upstreams(&["api", "db"])),
        ] {
            let (ip, backend) = mesh.register(agent, name, id, sidecar);
            // A TTL check keeps its status across a restart only after it has been updated.
            agent.set_health(id, "passing");
            ips.insert(id, ip);
            backends.push(backend);
        }

        ips.extend(["api-3", "edge"].map(|id| (id, mesh.new_ip())));
        backends.push(Backend::start("api-3", (ips["api-3"], 8080).into()));
        client.register(json!({"Kind": "ingress-gateway", "Name": "edge", "Address": ips["edge"], "Port": 8443}));
        let mut world = Self {
            traffic: Traffic::default(),
            envoys: BTreeMap::new(),
            ips,
            _backends: backends,
            server,
            client,
            critical: None,
            has_host_name: false,
            has_changed_host_name: false,
            denies_guest: true,
            mesh,
        };

        world.register_third("passing");
        for (id, ip) in world.ips.clone() {
            world.envoys.insert(id, world.start_envoy(id, ip));
        }
        world.wait_until_ready();
        world.wait_for_catalog(|rows| rows.len() == API.len());
        world.probe_through("web");
        world.probe_through("edge");
        world.probe_denied();
        world.traffic.wait_for(1);
        world
    }

    pub(super) fn write(&self, write: Write) {
        match write {
            Write::Set(entry) => {
                println!("  {entry}");
                self.server.entry(entry);
            }
            Write::Delete(kind, name) => self.server.delete_entry(kind, name),
        }
    }

    /// Allows or denies `guest`, in one of several forms. From its first denial on, none of its requests may pass.
    pub(super) fn change_intentions(&mut self, random: &mut Random) {
        self.denies_guest = random.below(2) == 0;
        let action = if self.denies_guest { "deny" } else { "allow" };
        if !self.denies_guest {
            self.traffic.stop("guest to api");
        }
        let guest = self.client_as("guest", "api-1");
        let mut open = guest.connect().expect("a connection");
        for service in ["api", "db"] {
            let sources = entries::sources(random, service, action);
            self.server.intentions(service, sources);
        }
        let outcome = if self.denies_guest { "403" } else { "api-1" };
        guest.wait_for("/", outcome);
        assert_eq!(open.outcome("/"), outcome, "guest, on an open connection");
        self.probe_denied();
    }

    pub(super) fn change_health(&mut self, random: &mut Random) {
        self.make_critical(*random.pick(&[None, Some("api-1"), Some("api-3")]));
    }

    /// Switches the address of `api-3` between an IP address and a host name, which changes the type of its clusters.
    pub(super) fn change_host_name(&mut self) {
        (self.has_host_name, self.has_changed_host_name) = (!self.has_host_name, true);
        let is_critical = self.critical == Some("api-3");
        self.register_third(if is_critical { "critical" } else { "passing" });
    }

    /// Deregisters and stops `api-3`, and brings it back.
    pub(super) fn replace_instance(&mut self) {
        self.make_critical(None);
        self.wait_until_ready();
        let path = "agent/service/deregister/api-3";
        self.client.call("PUT", path, &Value::Null);
        self.wait_for_catalog(|rows| rows.len() < API.len());
        let address = format!("127.0.0.1:{}", self.third_port());
        for id in ["web", "edge"] {
            wait_until("the instance is gone from all clusters", || {
                let dump =
                    self.envoys[id].admin_text("/config_dump?resource=dynamic_warming_clusters");
                !dump.contains("api.")
                    && !self.envoys[id].admin_text("/clusters").contains(&address)
            });
        }
        self.traffic.wait_for(2);
        self.envoys.remove("api-3");
        self.register_third("critical");
        let envoy = self.start_envoy("api-3", self.ips["api-3"]);
        envoy.wait_until_ready();
        self.envoys.insert("api-3", envoy);
        self.set_health("api-3", "passing");
    }

    /// Rotates the CA. A new root is cross-signed only by its predecessor, so first waits until all proxies know the current
    /// root.
    pub(super) fn rotate_ca(&mut self) {
        let count = |text: &str| text.matches("BEGIN CERTIFICATE").count();
        let roots = count(&self.server.roots());
        for envoy in self.envoys.values() {
            wait_until("the proxy has all roots", || {
                let secrets = envoy.admin_json(
                    "/config_dump?resource=dynamic_active_secrets&name_regex=connect_roots",
                );
                count(&secrets.to_string()) == roots
            });
        }
        rotate_ca(&self.server);
        self.probe_denied();
    }

    /// Restarts a proxy without waiting for it, so that the next changes happen during its startup.
    pub(super) fn restart_proxy(&mut self, random: &mut Random) {
        let id = *random.pick(&["web", "edge"]);
        println!("  {id}");
        for (name, _) in self.probes_through(id) {
            self.traffic.stop(name);
        }
        self.envoys.remove(id);
        self.envoys.insert(id, self.start_envoy(id, self.ips[id]));
        self.probe_through(id);
    }

    pub(super) fn restart_agent(&mut self, random: &mut Random) {
        // Make all instances healthy, because the node of `api-3` may be marked as failed during the restart.
        self.make_critical(None);
        self.wait_until_ready();
        if std::mem::take(&mut self.has_changed_host_name) {
            self.wait_for_cluster_types();
        }
        self.traffic.wait_for(1);
        let name = *random.pick(&["A", "B"]);
        println!("  {name}");
        self.mesh.cluster[name].kill();
        match name {
            "A" => self.mesh.start_server(),
            _ => start_client(&mut self.mesh, &self.server),
        };
        self.set_health("api-3", "passing");
    }

    /// Waits until no cluster is changing from host names to EDS. The manual gives no guarantee if the xDS stream ends during
    /// that change.
    fn wait_for_cluster_types(&self) {
        for id in ["web", "edge"] {
            let envoy = &self.envoys[id];
            wait_until("the clusters have their new type", || {
                let active = envoy.admin_text("/config_dump?resource=dynamic_active_clusters");
                (self.has_host_name || !active.contains("localhost"))
                    && envoy.stat("^cluster_manager.warming_clusters$") == 0
            });
        }
    }

    /// Ends the xDS stream of `edge` just after a cluster has lost its host name, and restores the host name before the next
    /// stream. Returns how often `edge` was then left without endpoints.
    pub(super) fn end_stream_while_a_cluster_warms(&mut self) -> u64 {
        let wait_for = |world: &Self, id: &str| {
            wait_until("the proxy has the cluster of this kind", || {
                let dump =
                    world.envoys[id].admin_text("/config_dump?resource=dynamic_active_clusters");
                dump.contains("localhost") == world.has_host_name
            });
        };

        self.traffic = Traffic::default();
        self.change_host_name();
        wait_for(self, "web");
        wait_for(self, "edge");
        let modified = |edge: &Envoy| edge.stat("^cluster_manager.cluster_modified$");
        // Retry, because the agent may be killed before it sends the change to `edge`, which then sees no change.
        for port in 7001..7010 {
            let before = modified(&self.envoys["edge"]);
            self.envoys["edge"].signal(Signal::STOP);
            self.change_host_name();
            wait_for(self, "web");
            self.mesh.cluster["B"].kill();
            self.server.entry(edge_entry(port));
            start_client(&mut self.mesh, &self.server);
            self.change_host_name();
            wait_for(self, "web");
            let edge = &self.envoys["edge"];
            edge.signal(Signal::CONT);
            wait_until("it has the listener of the next stream", || {
                edge.admin_text("/listeners").contains(&format!(":{port}"))
            });
            wait_for(self, "edge");
            if modified(edge) >= before + 2 {
                return edge.stat("^cluster.*api.*update_empty$");
            }
        }
        panic!("edge has never got both versions of the cluster");
    }

    /// Compares each proxy with a newly started one. Both can listen on the same port.
    pub(super) fn finish(mut self) {
        self.wait_until_ready();
        self.traffic.wait_for(10);
        self.traffic = Traffic::default();
        let start = |id: &&'static str| (*id, self.start_envoy(id, self.mesh.new_ip()));
        for (id, fresh) in self.envoys.keys().map(start).collect::<Vec<_>>() {
            fresh.wait_until_ready();
            eventually(&format!("{id} has what a fresh proxy gets"), || {
                config_dump::compare(&self.envoys[id], &fresh)
            });
        }
    }

    fn agent_of(&self, id: &str) -> &Api {
        match id {
            "api-3" | "web" | "edge" => &self.client,
            _ => &self.server,
        }
    }

    fn start_envoy(&self, id: &str, admin: Ipv4Addr) -> Envoy {
        let ready = format!("-address={admin}:8443");
        let flags: &[&str] = match id {
            "edge" => &["-gateway=ingress", "-proxy-id=edge", &ready],
            _ => &["-sidecar-for", id],
        };
        self.mesh.envoy(self.agent_of(id), admin, flags)
    }

    fn wait_until_ready(&self) {
        self.envoys.values().for_each(Envoy::wait_until_ready);
    }

    /// The sidecar port of `api-3`. The sidecar listens on `localhost`, the only name that resolves everywhere, so each test
    /// needs a distinct port.
    fn third_port(&self) -> u16 {
        let [_, high, low, _] = self.ips["api-3"].octets();
        23_000 + u16::from_be_bytes([high, low]) % 9_000
    }

    fn register_third(&self, status: &str) {
        let ip = self.ips["api-3"];
        let sidecar = json!({
            "Address": if self.has_host_name { "localhost" } else { "127.0.0.1" },
            "Port": self.third_port(),
            "Meta": {"version": "v1"},
            "Checks": [{"CheckID": "api-3", "Name": "TTL", "TTL": "1h", "Status": status}],
            "Proxy": {"LocalServiceAddress": ip},
        });
        self.client.register(json!({
            "Name": "api", "ID": "api-3", "Address": ip, "Port": 8080, "Connect": {"SidecarService": sidecar},
        }));
        self.client.set_health("api-3", status);
    }

    fn make_critical(&mut self, id: Option<&'static str>) {
        if let Some(old) = std::mem::replace(&mut self.critical, id) {
            self.set_health(old, "passing");
        }
        if let Some(id) = id {
            println!("  {id} is critical");
            self.set_health(id, "critical");
        }
    }

    /// Sets a check's status and waits for the catalog, so that proxies see the changes of two agents in order.
    fn set_health(&self, id: &str, status: &str) {
        self.agent_of(id).set_health(id, status);
        self.wait_for_catalog(|rows| {
            let row = rows
                .iter()
                .find(|row| row["Service"]["Proxy"]["DestinationServiceID"] == id);
            let checks = row.and_then(|row| row["Checks"].as_array());
            checks.is_some_and(|checks| {
                checks.iter().all(|check| check["Status"] == "passing") == (status == "passing")
            })
        });
    }

    /// Waits for a condition on the sidecars of `api`.
    fn wait_for_catalog(&self, condition: impl Fn(&[Value]) -> bool) {
        eventually("the catalog has the change", || {
            let rows = self.server.get("health/connect/api");
            condition(rows.as_array().expect("a list"))
                .then_some(())
                .ok_or(rows)
        });
    }

    /// The probes that go through a proxy. The `db` probe keeps no connection open, because its listener drains when its protocol
    /// or cluster changes.
    fn probes_through(&self, id: &str) -> Vec<(&'static str, Probe)> {
        let probe = |port: u16, outcomes| Probe {
            client: Client::to((self.ips[id], port).into()).host("api.ingress.consul"),
            outcomes,
            keeps_connection: outcomes == API,
            pause: Duration::from_millis(8),
        };
        match id {
            "web" => vec![
                ("web to api", probe(9000, API)),
                ("web to db", probe(9001, &["db"])),
            ],
            _ => vec![("edge to api", probe(7000, API))],
        }
    }

    fn probe_through(&mut self, id: &str) {
        for (name, probe) in self.probes_through(id) {
            self.traffic.start(name, probe);
        }
    }

    fn client_as(&self, source: &str, id: &str) -> Client {
        let client = Client::to((self.ips[id], 21000).into());
        client.mutual_tls(&self.server.roots(), Some(&self.server.leaf(source)))
    }

    /// Starts the probes that must be denied, with current certificates.
    fn probe_denied(&mut self) {
        let all: [(_, _, _, &[&str]); 3] = [
            ("batch to api", "batch", "api-2", &["403"]),
            ("batch to db", "batch", "db", &["403", "closed"]),
            ("guest to api", "guest", "api-1", &["403"]),
        ];
        for (name, source, id, outcomes) in all {
            if source != "guest" || self.denies_guest {
                let probe = Probe {
                    client: self.client_as(source, id),
                    outcomes,
                    keeps_connection: false,
                    // Each request is a TLS handshake.
                    pause: Duration::from_millis(40),
                };
                self.traffic.start(name, probe);
            }
        }
    }
}

fn edge_entry(port: u16) -> Value {
    let listener =
        json!({"Port": port, "Protocol": "http", "Services": [{"Name": "api"}, {"Name": "files"}]});
    json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": [listener]})
}

fn start_client(mesh: &mut Mesh, server: &Api) -> Api {
    let client = mesh.start_agent("B", json!({"retry_join": [server.ip]}));
    client.leaf("first");
    client
}
