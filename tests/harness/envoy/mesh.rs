use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::atomic::{AtomicU8, Ordering};

use serde_json::{Value, json};

use super::{Api, Backend, Client, Envoy, consul_binary, envoy_binary};
use crate::binary::binary;
use crate::cluster::Cluster;

/// The secret of the management token, if ACLs are enabled.
const MANAGEMENT: &str = "5d1f6c1e-7a55-4a0b-9d59-0c6f1a2b3c4d";

/// The agents of a mesh, and addresses for its services. With `CONSUL=PATH`, that binary runs the agents and commands.
pub struct Mesh {
    /// The agents.
    pub cluster: Cluster,
    next_host: AtomicU8,
    has_acls: bool,
}

/// An application on port 8080 of its own IP address, with a sidecar on port 21000.
pub struct Instance {
    /// The sidecar proxy.
    pub envoy: Envoy,
    /// The application, whose name is the service ID.
    pub backend: Backend,
    /// The IP address of the application and the sidecar.
    pub ip: Ipv4Addr,
}

impl Instance {
    /// A client of a port of the sidecar, such as that of an upstream.
    pub fn port(&self, port: u16) -> Client {
        Client::to(SocketAddr::from((self.ip, port)))
    }
}

impl Default for Mesh {
    fn default() -> Self {
        Self::new()
    }
}

impl Mesh {
    /// A mesh whose agents are not started yet.
    pub fn new() -> Self {
        Self {
            cluster: Cluster::new(),
            next_host: AtomicU8::new(10),
            has_acls: false,
        }
    }

    /// Like [`Mesh::new`], with ACLs that deny by default.
    pub fn with_acls() -> Self {
        Self {
            has_acls: true,
            ..Self::new()
        }
    }

    /// Starts A as the only server, and waits until it issues certificates.
    #[track_caller]
    pub fn start_server(&mut self) -> Api {
        let api = self.start_agent("A", json!({"server": true, "bootstrap": true}));
        api.leaf("first");
        api
    }

    /// Starts an agent with gRPC on port 8502 and the additional `settings`, and waits until it responds. The returned client
    /// uses the management token.
    ///
    /// # Panics
    /// If it does not start.
    #[track_caller]
    pub fn start_agent(&mut self, name: &str, settings: Value) -> Api {
        let mut config = json!({"connect": {"enabled": true}, "ports": {"grpc": 8502}});
        if self.has_acls {
            let mut tokens = json!({"agent": MANAGEMENT});
            if settings["server"] == true {
                tokens["initial_management"] = MANAGEMENT.into();
            }
            config["acl"] = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
        }

        let file = self.cluster.path(&format!("{name}.json"));
        let agent = &mut self.cluster[name];
        if let Some(consul) = consul_binary() {
            agent.set_program(&consul);
            agent.start_through(&["sh", "-c", r#"exec "$0" agent "$@""#]);
            config["disable_update_check"] = true.into();
            config["performance"] = json!({"raft_multiplier": 1});
        }

        merge(&mut config, settings);
        std::fs::write(&file, config.to_string()).expect("room");
        agent.start(&["-config-file", &file.display().to_string()]);
        agent.wait_until_up();
        Api {
            ip: agent.ip,
            token: if self.has_acls { MANAGEMENT } else { "" }.to_owned(),
        }
    }

    /// Allocates an unused IP address.
    pub fn new_ip(&self) -> Ipv4Addr {
        let host = self.next_host.fetch_add(1, Ordering::Relaxed);
        self.cluster.block.ip(host)
    }

    /// The command `connect SUBCOMMAND` for an agent.
    pub fn connect_command(&self, api: &Api, subcommand: &str) -> Command {
        let mut command = Command::new(consul_binary().unwrap_or_else(|| binary("agent")));
        command.args(["connect", subcommand]);
        command.env("CONSUL_HTTP_ADDR", format!("{}:8500", api.ip));
        command.env("CONSUL_HTTP_TOKEN", &api.token);
        command.env("CONSUL_GRPC_ADDR", format!("{}:8502", api.ip));
        command
    }

    /// Runs `connect envoy` with these flags and the admin interface on port 19000 of `ip`. Does not wait for readiness.
    pub fn envoy(&self, api: &Api, ip: Ipv4Addr, flags: &[&str]) -> Envoy {
        let admin = SocketAddr::from((ip, 19000));
        let mut command = self.connect_command(api, "envoy");
        command.arg("-envoy-binary").arg(envoy_binary());
        command.arg(format!("-admin-bind={admin}"));
        command.args(consul_binary().map(|_| "-ignore-envoy-compatibility"));
        command.args(flags);
        command.args((!flags.contains(&"--")).then_some("--"));
        Envoy::start(&flags.join(" "), admin, command)
    }

    /// Registers a service and its sidecar at a new address, and starts only the application.
    ///
    /// `sidecar` is merged into `SidecarService`. Upstreams listen on the new address. The sidecar has a passing TTL check,
    /// whose ID is `id`.
    #[track_caller]
    pub fn register(&self, api: &Api, name: &str, id: &str, sidecar: Value) -> (Ipv4Addr, Backend) {
        let ip = self.new_ip();
        let backend = Backend::start(id, SocketAddr::from((ip, 8080)));
        let mut all = json!({
            "Port": 21000,
            "Checks": [{"CheckID": id, "Name": "TTL", "TTL": "1h", "Status": "passing"}],
            "Proxy": {"LocalServiceAddress": ip, "Upstreams": []},
        });
        merge(&mut all, sidecar);
        let upstreams = all["Proxy"]["Upstreams"].as_array_mut();
        for upstream in upstreams.into_iter().flatten() {
            if upstream.get("LocalBindPort").is_some() {
                upstream["LocalBindAddress"] = json!(ip);
            }
        }

        api.register(json!({
            "Name": name, "ID": id, "Address": ip, "Port": 8080, "Connect": {"SidecarService": all},
        }));
        (ip, backend)
    }

    /// [Registers](Self::register) a service, and starts its application and its sidecar. Does not wait for readiness.
    #[track_caller]
    pub fn instance(&self, api: &Api, name: &str, id: &str, sidecar: Value) -> Instance {
        let (ip, backend) = self.register(api, name, id, sidecar);
        let envoy = self.envoy(api, ip, &["-sidecar-for", id]);
        Instance { envoy, backend, ip }
    }

    /// Registers a gateway of a kind such as `ingress` on port 8443 of a new address, and starts it. Does not wait for readiness.
    #[track_caller]
    pub fn gateway(&self, api: &Api, kind: &str, name: &str) -> (Ipv4Addr, Envoy) {
        let ip = self.new_ip();
        let address = json!({"Address": ip, "Port": 8443});
        api.register(json!({
            "Kind": format!("{kind}-gateway"), "Name": name, "Address": ip, "Port": 8443,
            "TaggedAddresses": {"lan": address, "wan": address},
        }));
        let ready = format!("-address={ip}:8443");
        let flags = ["-gateway", kind, "-proxy-id", name, &ready];
        (ip, self.envoy(api, ip, &flags))
    }
}

/// Merges objects field by field. Any other value replaces the old one.
pub fn merge(target: &mut Value, more: Value) {
    match more {
        Value::Object(fields) if target.is_object() => {
            for (name, value) in fields {
                merge(&mut target[name], value);
            }
        }
        more => *target = more,
    }
}
