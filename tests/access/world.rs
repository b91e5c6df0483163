//! The agents of a run, and the rows that they hold.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use agent_entries::Kind as EntryKind;
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{AddressBlock, Agent, DEADLINE, Random, eventually, watch_until};

use crate::model::{self, Token};
use crate::wire::{Request, Response};

pub(crate) const MANAGEMENT: &str = "a0000000-0000-4000-8000-000000000001";
/// The first team's token.
pub(crate) const OWNER: &str = "a0000000-0000-4000-8000-000000000002";
/// An agent token with the node identities of [`LAX_CLIENTS`].
const NODE_TOKEN: &str = "a0000000-0000-4000-8000-000000000003";
pub(crate) const GOSSIP_KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";

pub(crate) const LEADER: &str = "server1";
pub(crate) const FOLLOWER: &str = "server2";
/// The server of the second datacenter.
pub(crate) const REMOTE: &str = "server3";
pub(crate) const CLIENT: &str = "client";
/// The second team's clients, whose `acl` block is missing or partial. Only the last one has `acl.enabled`.
pub(crate) const LAX_CLIENTS: [&str; 2] = ["jade-disabled", "jade-allowing"];
/// A client of the first team that is killed.
pub(crate) const FAILED: &str = "ruby-failed";
pub(crate) const RUNNING: [&str; 6] = [
    LEADER,
    FOLLOWER,
    REMOTE,
    CLIENT,
    LAX_CLIENTS[0],
    LAX_CLIENTS[1],
];

/// Two datacenters that deny by default.
pub(crate) struct World {
    pub(crate) agents: BTreeMap<&'static str, Agent>,
    pub(crate) block: AddressBlock,
    directory: TempDir,
}

pub(crate) fn datacenter(agent: &str) -> &'static str {
    if agent == REMOTE { "dc2" } else { "dc1" }
}

impl World {
    pub(crate) fn start(random: &mut Random, tokens: &[Token]) -> Self {
        let mut world = Self {
            agents: BTreeMap::new(),
            block: AddressBlock::take(),
            directory: tempfile::tempdir().expect("a directory"),
        };
        let acl = |token: &str| {
            format!(
                r#"acl {{ enabled = true default_policy = "deny" enable_token_replication = true
                      tokens {{ agent = "{MANAGEMENT}" {token} = "{MANAGEMENT}" }} }}"#
            )
        };
        let server = r#"server = true history { enabled = true } performance { raft_multiplier = 10 } autopilot { server_stabilization_time = "0s" }"#;
        let leader = world.block.ip(1);
        let join = format!(r#"retry_join = ["{leader}"]"#);
        world.add(
            LEADER,
            &format!("{server} bootstrap = true {}", acl("initial_management")),
        );
        world.agents[LEADER].wait_for_token(MANAGEMENT);
        world.create_tokens(tokens);

        let strict = acl("replication");
        world.add(FAILED, &format!("{join} {strict}"));
        world.add(FOLLOWER, &format!("{server} {join} {strict}"));
        world.add(
            REMOTE,
            &format!(r#"{server} bootstrap = true retry_join_wan = ["{leader}"] {strict}"#),
        );
        world.add(CLIENT, &format!("{join} {strict}"));
        let disabled = ["acl { TOKENS }", "acl { enabled = false TOKENS }", ""];
        let allowing = [
            "acl { enabled = true TOKENS }",
            r#"acl { enabled = true default_policy = "allow" down_policy = "allow" TOKENS }"#,
            "acl { enabled = true }",
        ];
        for (name, blocks) in LAX_CLIENTS.into_iter().zip([disabled, allowing]) {
            let tokens = format!(
                "tokens {{ agent = {:?} }}",
                random.pick(&[MANAGEMENT, MANAGEMENT, NODE_TOKEN])
            );
            let block = random.pick(&blocks).replace("TOKENS", &tokens);
            println!("{name}: {block}");
            world.add(name, &format!("{join} {block}"));
        }

        for name in RUNNING {
            world.wait_for(name, "/v1/catalog/datacenters", r#"","dc"#);
            world.wait_for(name, "/v1/connect/ca/roots", "CERTIFICATE");
            world.wait_for(name, &format!("/v1/health/node/{name}"), "serfHealth");
        }
        for name in [LEADER, FOLLOWER, REMOTE, CLIENT, FAILED] {
            world.wait_for(name, &format!("/v1/catalog/node/{name}"), "lan_ipv4");
        }
        world.agents.remove(FAILED);
        world.wait_for(LEADER, "/v1/status/peers", ",");
        world.wait_for(LEADER, &format!("/v1/health/node/{FAILED}"), "critical");
        // Wait until all agents see the failure, because a keyring request fails on an agent that considers the killed client
        // alive.
        for name in RUNNING.into_iter().filter(|name| *name != REMOTE) {
            world.wait_for(name, "/v1/agent/members", r#""Status":4"#);
        }
        world
    }

    fn add(&mut self, name: &'static str, settings: &str) {
        let ip = self.block.ip(self.agents.len() as u8 + 1);
        let mut agent = Agent::new(name, ip, &self.directory.path().join(name));
        if let Some(program) = std::env::var_os("AGENT") {
            agent.set_program(Path::new(&program));
        }
        let common = r#"primary_datacenter = "dc1" enable_debug = true ports { grpc = 8502 }"#;
        agent.start(&[
            "-datacenter",
            datacenter(name),
            "-encrypt",
            GOSSIP_KEY,
            "-hcl",
            common,
            "-hcl",
            settings,
        ]);
        agent.wait_until_up();
        self.agents.insert(name, agent);
    }

    fn create_tokens(&self, tokens: &[Token]) {
        let put = |kind: &str, body: Value| {
            self.manage(LEADER, "PUT", &format!("/v1/acl/{kind} {body}"))
                .json()
        };
        let link = |secret: &str, policy: &str| {
            put(
                "token",
                json!({"SecretID": secret, "Policies": [{"Name": policy}]}),
            )
        };
        let create = |secret: &str, name: &str, rules: String| {
            put("policy", json!({"Name": name, "Rules": rules}));
            link(secret, name)
        };
        create(OWNER, "owner", model::owner_rules());
        let identities = LAX_CLIENTS.map(|name| json!({"NodeName": name, "Datacenter": "dc1"}));
        put(
            "token",
            json!({"SecretID": NODE_TOKEN, "NodeIdentities": identities}),
        );
        for token in tokens {
            let created = match token.name {
                "none" | "unknown" => continue,
                "read-only" => link(&token.secret, "builtin/global-read-only"),
                name => create(&token.secret, name, token.rules()),
            };
            if token.name == "revoked" {
                self.agents[LEADER].wait_for_token(&token.secret);
                let accessor = created["AccessorID"].as_str().expect("an ID");
                self.manage(LEADER, "DELETE", &format!("/v1/acl/token/{accessor}"));
            }
        }
    }

    pub(crate) fn request(&self, agent: &str, method: &str, text: &str) -> Request {
        Request {
            agent: self.agents[agent].ip,
            method: method.to_owned(),
            text: text.to_owned(),
            datacenter: datacenter(agent),
            xds_wait: DEADLINE,
        }
    }

    /// Sends a request with the management token, and repeats it after a server error.
    pub(crate) fn manage(&self, agent: &str, method: &str, text: &str) -> Response {
        watch_until(text, || {
            let response = self.request(agent, method, text).send(MANAGEMENT);
            assert!(
                !matches!(response.status, 400 | 403),
                "{text}: {}",
                response.body
            );
            if response.status < 500 {
                Ok(response)
            } else {
                Err(response.body)
            }
        })
    }

    pub(crate) fn wait_for(&self, agent: &str, path: &str, part: &str) {
        eventually(&format!("{path} at {agent} has {part}"), || {
            let body = self.request(agent, "GET", path).send(MANAGEMENT).body;
            body.contains(part).then_some(()).ok_or(body)
        });
    }

    /// Makes [`LEADER`] the leader again. On a slow machine, freezing the follower can cause an election.
    pub(crate) fn restore_leader(&self) {
        let leader = &self.agents[LEADER];
        eventually("the first server leads", || {
            if leader.wait_for_leader() == leader.server_address() {
                return Ok(());
            }
            Err(self
                .request(FOLLOWER, "POST", "/v1/operator/raft/transfer-leader")
                .send(MANAGEMENT)
                .body)
        });
    }

    pub(crate) fn last_log_index(&self) -> String {
        let own = self.manage(LEADER, "GET", "/v1/agent/self").json();
        own["Stats"]["raft"]["last_log_index"]
            .as_str()
            .expect("an index")
            .to_owned()
    }

    /// Waits until all writes that these agents have accepted have reached the servers. It sends a service and an event as
    /// barriers.
    pub(crate) fn settle(&self, agents: &[&str]) {
        let index = self.last_log_index();
        for agent in agents {
            let name = format!("jade-{agent}-{index}");
            let server = if *agent == REMOTE { REMOTE } else { LEADER };
            self.manage(
                agent,
                "PUT",
                &format!(r#"/v1/agent/service/register {{"ID":"jade-last","Name":"{name}"}}"#),
            );
            self.manage(agent, "PUT", &format!("/v1/event/fire/{name}"));
            self.wait_for(server, &format!("/v1/catalog/service/{name}"), &name);
            self.wait_for(server, &format!("/v1/event/list?name={name}"), &name);
        }
    }

    /// The rows that do not belong to the second team, each paired with the agent and path that list it.
    pub(crate) fn rows(&self) -> BTreeSet<(String, String)> {
        let local = "agent/services agent/checks";
        let stored = "kv/?recurse history/kv/ruby?recurse internal/ui/nodes session/list query event/list acl/auth-methods acl/binding-rules \
                      operator/autopilot/configuration connect/ca/configuration coordinate/nodes";
        let entries: Vec<_> = EntryKind::ALL
            .iter()
            .map(|kind| kind.as_str())
            .filter(|kind| *kind != "bound-api-gateway")
            .map(|kind| format!("config/{kind}"))
            .collect();
        let replicated = format!(
            "acl/tokens acl/policies acl/roles history/config/service-defaults/ruby?recurse {}",
            entries.join(" ")
        );

        let mut rows = BTreeSet::new();
        for (agent, paths) in [
            (CLIENT, local),
            // Only an agent with a matching service keeps this event.
            (CLIENT, "event/list?name=ruby-filtered0"),
            (LEADER, local),
            (REMOTE, local),
            (LEADER, stored),
            (REMOTE, stored),
            (LEADER, &replicated),
        ] {
            for path in paths.split(' ') {
                let mut found = match self.manage(agent, "GET", &format!("/v1/{path}")).json() {
                    Value::Array(list) => list,
                    Value::Object(map) if paths == local => map.into_values().collect(),
                    other => vec![other],
                };
                while let Some(mut row) = found.pop() {
                    match path {
                        "internal/ui/nodes" => found.extend(
                            ["Services", "Checks"]
                                .into_iter()
                                .filter_map(|list| {
                                    row.as_object_mut()?.remove(list)?.as_array().cloned()
                                })
                                .flatten(),
                        ),
                        "acl/policies" => row = self.details(agent, "policy", &row["ID"]),
                        "acl/auth-methods" => {
                            row = self.details(agent, "auth-method", &row["Name"])
                        }
                        // Skip proxies, because an agent adds their virtual IP and central defaults asynchronously. The catalog
                        // has the same proxies.
                        "agent/services" if row["Kind"] == "connect-proxy" => continue,
                        // Agents update their own coordinates.
                        "coordinate/nodes"
                            if RUNNING
                                .iter()
                                .chain(&[FAILED])
                                .any(|name| row["Node"] == *name) =>
                        {
                            continue;
                        }
                        _ => {}
                    }
                    // The leader keeps the status of members up to date.
                    if row["CheckID"] == "serfHealth" {
                        for field in ["Status", "Output", "ModifyIndex"] {
                            row.as_object_mut().expect("an object").remove(field);
                        }
                    }
                    if !model::is_of_second_team(&row) {
                        rows.insert((format!("{agent} {path}"), row.to_string()));
                    }
                }
            }
        }
        rows
    }

    /// Reads the full ACL object, of which the list endpoint returns only a summary.
    fn details(&self, agent: &str, kind: &str, id: &Value) -> Value {
        self.manage(
            agent,
            "GET",
            &format!("/v1/acl/{kind}/{}", id.as_str().expect("an ID")),
        )
        .json()
    }
}
