//! A cluster of three servers and a client agent, with TLS and default-deny ACLs. It runs either this project's agent or Consul.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tests::{Cluster, SERVERS, binary, eventually, watch_until};

use crate::{consul, equal, isolated, run};

/// The client agent, which the programs talk to.
pub(crate) const CLIENT: &str = "D";

const AGENTS: [&str; 4] = ["A", "B", "C", CLIENT];

/// The management token of this project's clusters.
const MANAGEMENT_TOKEN: &str = "3a1f6c1e-7f3b-4a55-9a86-0d6a8c1f2b10";

/// The configured management token of Consul clusters. It differs from `MANAGEMENT_TOKEN`, so that a test can tell which token is
/// accepted.
pub(crate) const CONSUL_MANAGEMENT_TOKEN: &str = "9c0d2b7a-51e4-4c38-8f6b-2e7a4d9b1c53";

/// Where the management token of a Consul cluster comes from.
#[derive(Clone, Copy)]
pub(crate) enum Management {
    /// `acl.tokens.master`.
    Configured,
    /// `consul acl bootstrap`.
    Bootstrapped,
}

/// A running cluster. The programs under test use HTTPS; plain HTTP is only for the test's own requests.
pub(crate) struct Secure {
    pub(crate) cluster: Cluster,
    /// Secret of the management token, which the test's own requests carry.
    pub(crate) management: String,
}

impl Secure {
    /// Starts a cluster of this project's agents.
    pub(crate) fn start() -> Self {
        Self::form(Cluster::new(), Some(MANAGEMENT_TOKEN))
    }

    /// Starts a Consul cluster with the same configuration.
    pub(crate) fn start_consul(management: Management) -> Self {
        let mut cluster = Cluster::new();
        let program = consul();
        for name in AGENTS {
            cluster[name].set_program(&program);
            cluster[name].start_through(&["sh", "-c", r#"exec "$0" agent "$@""#]);
        }
        let token = match management {
            Management::Configured => Some(CONSUL_MANAGEMENT_TOKEN),
            Management::Bootstrapped => None,
        };
        Self::form(cluster, token)
    }

    fn form(cluster: Cluster, token: Option<&str>) -> Self {
        let management = token.unwrap_or_default().to_owned();
        let mut secure = Self {
            cluster,
            management,
        };
        secure.tls(&["ca", "create"]);

        let join = format!("-retry-join={}", secure.cluster.address("A"));
        for name in AGENTS {
            let config = format!("-config-file={}", secure.write_config(name, token));
            let mut flags = vec!["-retry-interval=100ms", &join, &config];
            if name != CLIENT {
                flags.extend(["-server", "-bootstrap-expect=3"]);
            }
            secure.cluster[name].start(&flags);
            if name == CLIENT {
                secure.wait_for_client(&flags);
            }
        }

        secure.cluster.leader_among(&SERVERS);
        if token.is_none() {
            let token = secure.write("PUT", "/v1/acl/bootstrap", &Value::Null);
            secure.management = text(&token["SecretID"]);
        }

        for name in AGENTS {
            eventually(&format!("{name} knows three voters, and ACLs"), || {
                secure.request(name, "GET", "/v1/acl/policies", "")?;
                let raft = secure.request(name, "GET", "/v1/operator/raft/configuration", "")?;
                equal(raft.matches("\"Voter\":true").count(), SERVERS.len())
            });
        }
        secure
    }

    /// Waits until the client responds. Consul 1.7.3 can crash at startup because of a race; it is then restarted.
    fn wait_for_client(&mut self, flags: &[&str]) {
        let client = &mut self.cluster[CLIENT];
        watch_until("the client responds", || {
            if !client.is_running() {
                let (_, log) = client.wait_for_exit();
                assert!(log.count(".monitorACLMode(") > 0, "{:?}", log.lines());
                client.start(flags);
            }
            client.http().get("/v1/agent/self")
        });
    }

    pub(crate) fn tls(&self, arguments: &[&str]) {
        let mut command = isolated(binary("agent"), self.cluster.folder());
        run(command.arg("tls").args(arguments)).success();
    }

    /// Writes the configuration of an agent, and returns the path.
    fn write_config(&self, name: &str, token: Option<&str>) -> String {
        let number = SERVERS
            .iter()
            .position(|server| *server == name)
            .unwrap_or(0);
        let config = self.config(&self.cluster.address(name), name != CLIENT, number, token);
        self.write_file(&format!("{name}.json"), &config.to_string())
    }

    /// Issues a certificate and returns an agent configuration that uses Consul 1.7 keys. `number` is the index of the
    /// certificate among those of its role (server or client).
    pub(crate) fn config(
        &self,
        address: &str,
        is_server: bool,
        number: usize,
        token: Option<&str>,
    ) -> Value {
        let role = if is_server { "server" } else { "client" };
        let address = format!("-additional-ipaddress={address}");
        self.tls(&["cert", "create", &format!("-{role}"), &address]);
        let own = self.file(&format!("dc1-{role}-consul-{number}"));
        let tokens = token.map_or(json!({}), |token| json!({"master": token, "agent": token}));
        json!({
                    "primary_datacenter": "dc1",
                    "disable_update_check": true,
                    "disable_remote_exec": false,
                    "connect": {"enabled": true},
                    "encrypt": "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=",
                    "acl": {"enabled": true, "default_policy": "deny", "tokens": tokens},
                    "ports": {"https": 8501},
                    "ca_file": self.ca_file(),
                    "cert_file": format!("{own}.pem"),
                    "key_file": format!("{own}-key.pem"),
                    "verify_outgoing": true,
                    "verify_incoming_rpc": true,
                    "verify_server_hostname": true,
        })
    }

    fn file(&self, name: &str) -> String {
        self.cluster.path(name).display().to_string()
    }

    /// Writes a file into the directory of the test, and returns its path.
    pub(crate) fn write_file(&self, name: &str, text: &str) -> String {
        fs::write(self.cluster.path(name), text).expect("room");
        self.file(name)
    }

    /// Path of the CA's certificate.
    pub(crate) fn ca_file(&self) -> String {
        self.file("consul-agent-ca.pem")
    }

    /// URL of the client agent's HTTPS API.
    pub(crate) fn url(&self) -> String {
        format!("https://{}:8501", self.cluster.address(CLIENT))
    }

    /// Builds a command whose environment points the Consul CLI to the client agent.
    pub(crate) fn command(&self, program: impl AsRef<Path>, token: &str) -> Command {
        let mut command = isolated(program, self.cluster.folder());
        command.env("CONSUL_HTTP_ADDR", self.url());
        command.env("CONSUL_CACERT", self.ca_file());
        command.env("CONSUL_HTTP_TOKEN", token);
        command
    }

    fn request(&self, name: &str, method: &str, path: &str, body: &str) -> Result<String, String> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let path = format!("{path}{separator}token={}", self.management);
        let http = self.cluster[name].http();
        let reply = http.request(method, &path, body.as_bytes());
        let reply = reply.map_err(|error| error.to_string())?;
        match reply.status {
            200 => Ok(reply.text()),
            status => Err(format!("{status} {}", reply.text())),
        }
    }

    /// Reads JSON through the client agent.
    pub(crate) fn get(&self, path: &str) -> Result<Value, String> {
        let body = self.request(CLIENT, "GET", path, "")?;
        serde_json::from_str(&body).map_err(|error| format!("{error} in {body}"))
    }

    /// Retries a write through the client agent until it succeeds. Returns the JSON body of the response, if there is one.
    #[track_caller]
    pub(crate) fn write(&self, method: &str, path: &str, body: &Value) -> Value {
        let body = match body {
            Value::Null => String::new(),
            Value::String(raw) => raw.clone(),
            json => json.to_string(),
        };
        let answer = eventually(path, || self.request(CLIENT, method, path, &body));
        serde_json::from_str(&answer).unwrap_or_default()
    }

    /// Creates a policy and a token that has only this policy, and returns the token's secret.
    #[track_caller]
    pub(crate) fn create_token(&self, name: &str, rules: &str) -> String {
        let policy = json!({"Name": name, "Rules": rules});
        self.write("PUT", "/v1/acl/policy", &policy);
        let token = json!({"Description": name, "Policies": [{"Name": name}]});
        text(&self.write("PUT", "/v1/acl/token", &token)["SecretID"])
    }

    /// Waits until the passing instances of a service have exactly these IDs. `service` is a name, optionally followed by
    /// `?tag=TAG`.
    #[track_caller]
    pub(crate) fn wait_for_passing(&self, service: &str, ids: &[&str]) {
        let (name, query) = service.split_once('?').unwrap_or((service, ""));
        eventually(&format!("{ids:?} of {service} pass"), || {
            let found = self.get(&format!("/v1/health/service/{name}?passing&{query}"))?;
            let found = found.as_array().expect("a list").iter();
            equal(
                Vec::from_iter(found.map(|entry| text(&entry["Service"]["ID"]))),
                ids,
            )
        });
    }

    /// Kills the leader with SIGKILL, waits for its successor, and returns the name of the killed server.
    #[track_caller]
    pub(crate) fn kill_leader(&mut self) -> String {
        let leader = self.cluster.leader_among(&SERVERS);
        self.cluster[leader.as_str()].kill();
        let others: Vec<_> = SERVERS.into_iter().filter(|name| *name != leader).collect();
        self.cluster.leader_among(&others);
        leader
    }
}

/// The text of a JSON string.
#[track_caller]
pub(crate) fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}
