//! ACLs end to end: tokens, logins, and replication. `tests/access` checks the permissions of every endpoint.

use std::fs;

use serde_json::Value;
use tests::{Cluster, Http, Reply, SERVERS};

mod client_policy;
mod consul_snapshot;
mod dns;
mod letter_case;
mod lifecycle;
mod login;
mod new_token;
mod replication;
mod restore;
mod round_trips;
mod row_owners;
mod sync;
mod tokens;
mod ui;

/// A token with the policy `global-management`.
const MANAGEMENT_TOKEN: &str = "3a1f6c1e-7f3b-4a55-9a86-0d6a8c1f2b10";
/// The `agent_recovery` token, which gives access to an agent without servers.
const RECOVERY_TOKEN: &str = "5d2c8a34-1f0e-49f1-8d0f-6a7b9c3e4d21";

/// Three servers and the client agent D, with ACLs enabled.
fn cluster_with_acls() -> Cluster {
    let mut cluster = Cluster::new();
    let file = cluster.path("acl.hcl");
    let text = format!(
        r#"acl {{
             enabled = true
             default_policy = "deny"
             tokens {{ initial_management = "{MANAGEMENT_TOKEN}" agent = "{MANAGEMENT_TOKEN}" agent_recovery = "{RECOVERY_TOKEN}" }}
           }}"#
    );
    fs::write(&file, text).expect("room");
    let file = file.display().to_string();
    let a = cluster.address("A");
    for name in ["A", "B", "C", "D"] {
        let more: &[&str] = match name {
            "A" => &["-server", "-bootstrap"],
            "D" => &["-retry-join", &a],
            _ => &["-server", "-retry-join", &a],
        };
        cluster[name].start(&[more, &["-config-file", &file]].concat());
        cluster[name].wait_until_up();
    }
    tests::eventually("three servers are voters", || {
        let path = format!("/v1/operator/raft/configuration?token={MANAGEMENT_TOKEN}");
        let reply = request(&cluster, "D", "GET", &path, "");
        let voters = reply.text().matches("\"Voter\":true").count();
        match (reply.status, voters == SERVERS.len()) {
            (200, true) => Ok(()),
            (status, _) => Err(format!("{status} {}", reply.text())),
        }
    });
    cluster
}

fn request(cluster: &Cluster, agent: &str, method: &str, path: &str, body: &str) -> Reply {
    let reply = cluster[agent].http().request(method, path, body.as_bytes());
    reply.expect("an answer")
}

/// The name of a follower.
fn follower(cluster: &Cluster) -> &'static str {
    let leads = |name: &&str| {
        let reply = request(cluster, name, "GET", "/v1/status/leader", "");
        reply.text().contains(&cluster.address(name))
    };
    let follows = SERVERS.into_iter().find(|name| !leads(name));
    follows.expect("three servers")
}

#[test]
fn every_agent_denies_requests_without_a_token() {
    let cluster = cluster_with_acls();
    for name in ["A", "B", "C", "D"] {
        let key = format!("/v1/kv/{name}");
        let denied = request(&cluster, name, "PUT", &key, "x");
        assert_eq!(denied.status, 403, "{}", denied.text());
        let wanted = format!(
            "Permission denied: anonymous token lacks permission 'key:write' on \"{name}\". The anonymous token is used implicitly when a request does not specify a token."
        );
        assert_eq!(denied.text(), wanted);
        let with = |path: &str, token: &str| {
            let sign = if path.contains('?') { '&' } else { '?' };
            format!("{path}{sign}token={token}")
        };
        let unknown = request(&cluster, name, "PUT", &with(&key, "wrong"), "x");
        assert_eq!(
            (unknown.status, unknown.text().as_str()),
            (403, "ACL not found")
        );
        let reply = request(&cluster, name, "PUT", &with(&key, MANAGEMENT_TOKEN), "x");
        assert_eq!((reply.status, reply.text().as_str()), (200, "true"));
        assert_eq!(request(&cluster, name, "GET", &key, "").status, 403);
        assert_eq!(
            request(&cluster, name, "GET", &with(&key, MANAGEMENT_TOKEN), "").status,
            200
        );

        // List requests succeed, but omit the entries that the token may not read.
        let keys = request(&cluster, name, "GET", "/v1/kv/?recurse", "");
        assert_eq!(keys.status, 404);
        let nodes = request(&cluster, name, "GET", "/v1/catalog/nodes", "");
        assert_eq!((nodes.status, nodes.text().as_str()), (200, "[]"));
        for reply in [keys, nodes] {
            let header = reply.header("x-consul-results-filtered-by-acls");
            // An anonymous request must not reveal that results were filtered.
            assert_eq!(header, None, "{reply:?}");
        }
        let nodes = request(
            &cluster,
            name,
            "GET",
            &with("/v1/catalog/nodes", MANAGEMENT_TOKEN),
            "",
        );
        assert_eq!(nodes.header("x-consul-results-filtered-by-acls"), None);
        assert_eq!(
            nodes.json().as_array().map(Vec::len),
            Some(4),
            "{}",
            nodes.text()
        );
        let policy = nodes.header("x-consul-default-acl-policy");
        assert_eq!(policy, Some("deny"));

        // Information about the agent itself needs a token.
        let reply = request(&cluster, name, "GET", "/v1/agent/self", "");
        assert_eq!(reply.status, 403, "{}", reply.text());
        for token in [MANAGEMENT_TOKEN, RECOVERY_TOKEN] {
            let reply = request(&cluster, name, "GET", &with("/v1/agent/self", token), "");
            assert_eq!(reply.status, 200, "{}", reply.text());
        }
        let members = request(&cluster, name, "GET", "/v1/agent/members", "");
        assert_eq!(members.text(), "[]");
        for (method, path) in [
            ("PUT", "/v1/agent/reload"),
            ("PUT", "/v1/agent/leave"),
            ("GET", "/v1/snapshot"),
            ("PUT", "/v1/operator/raft/transfer-leader"),
            ("GET", "/v1/operator/raft/configuration"),
            ("PUT", "/v1/event/fire/x"),
        ] {
            let denied = request(&cluster, name, method, path, "");
            assert_eq!(denied.status, 403, "{name} {path}: {}", denied.text());
        }
        for path in ["/v1/status/leader", "/v1/agent/ready", "/v1/agent/version"] {
            assert_eq!(
                request(&cluster, name, "GET", path, "").status,
                200,
                "{path}"
            );
        }
    }
}

#[test]
fn a_server_leaves_gracefully_while_acls_are_enabled() {
    let mut cluster = cluster_with_acls();
    let follower = follower(&cluster);
    let path = format!("/v1/agent/leave?token={RECOVERY_TOKEN}");
    assert_eq!(request(&cluster, follower, "PUT", &path, "").status, 200);
    let (code, log) = cluster[follower].wait_for_exit();
    assert_eq!(code, Some(0));
    assert_eq!(
        log.count("failed to leave raft configuration gracefully"),
        0
    );
}

/// One server with ACLs enabled.
struct AclServer {
    cluster: Cluster,
}

/// The accessor ID and the secret of a token.
struct Token {
    accessor: String,
    secret: String,
}

impl AclServer {
    fn new() -> Self {
        Self::with(&format!(
            "tokens {{ initial_management = \"{MANAGEMENT_TOKEN}\" agent = \"{MANAGEMENT_TOKEN}\" }}"
        ))
    }

    /// Starts a server with these additional settings in the `acl` block.
    fn with(more: &str) -> Self {
        Self::start(Cluster::new(), more)
    }

    /// Like [`Self::with`], as the agent A of this cluster.
    fn start(mut cluster: Cluster, more: &str) -> Self {
        let file = cluster.path("acl.hcl");
        let text = format!(
            "enable_debug = true\nacl {{ enabled = true default_policy = \"deny\" {more} }}"
        );
        fs::write(&file, text).expect("room");
        let file = file.display().to_string();
        cluster["A"].start(&["-server", "-bootstrap", "-config-file", &file]);
        cluster["A"].wait_for_line("consul: cluster leadership acquired");
        let server = Self { cluster };
        if more.contains(MANAGEMENT_TOKEN) {
            server.cluster["A"].wait_for_token(MANAGEMENT_TOKEN);
        }
        server
    }

    fn http(&self) -> Http {
        self.cluster["A"].http()
    }

    /// Sends a request to a path below `/v1/` with this token. `Null` stands for no body.
    fn send(&self, token: &str, method: &str, path: &str, body: &Value) -> Reply {
        let sign = if path.contains('?') { '&' } else { '?' };
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        request(
            &self.cluster,
            "A",
            method,
            &format!("/v1/{path}{sign}token={token}"),
            &body,
        )
    }

    /// As [`Self::send`], with the management token. The request must succeed.
    #[track_caller]
    fn manage(&self, method: &str, path: &str, body: &Value) -> Value {
        let reply = self.send(MANAGEMENT_TOKEN, method, path, body);
        assert_eq!(reply.status, 200, "{method} {path}: {}", reply.text());
        serde_json::from_str(&reply.text()).unwrap_or_default()
    }

    /// Runs a command with the management token.
    fn cli(&self, words: &[&str]) -> tests::Output {
        let address = format!("-http-addr={}", self.http().address);
        let token = format!("-token={MANAGEMENT_TOKEN}");
        let (verb, rest) = words.split_at(words.iter().take_while(|w| !w.starts_with('-')).count());
        tests::run(
            "agent",
            &[verb, &[address.as_str(), token.as_str()], rest].concat(),
        )
    }

    fn json(&self, words: &[&str]) -> Value {
        let output = self.cli(&[words, &["-format=json"]].concat()).success();
        serde_json::from_str(&output).unwrap_or_else(|error| panic!("{error}: {output}"))
    }

    /// Creates a token with a new policy of this name and these rules.
    fn token(&self, name: &str, rules: &str) -> Token {
        let name = format!("-name={name}");
        let rules = format!("-rules={rules}");
        let policy = self.json(&["acl", "policy", "create", &name, &rules]);
        let id = format!("-policy-id={}", policy["ID"].as_str().expect("an id"));
        self.create_token(&["acl", "token", "create", &id])
    }

    /// Creates a token with read permission for everything.
    fn read_only_token(&self) -> Token {
        self.create_token(&[
            "acl",
            "token",
            "create",
            "-policy-name=builtin/global-read-only",
        ])
    }

    /// Runs a command that creates a token.
    fn create_token(&self, words: &[&str]) -> Token {
        let token = self.json(words);
        let text = |key: &str| token[key].as_str().expect("a text").to_owned();
        Token {
            accessor: text("AccessorID"),
            secret: text("SecretID"),
        }
    }

    fn revoke(&self, token: &Token) {
        let accessor = format!("-accessor-id={}", token.accessor);
        self.cli(&["acl", "token", "delete", &accessor]).success();
    }

    /// Adds data to read: a key, a config entry, a prepared query, and a service with a check on this agent.
    fn add_data(&self) {
        let http = self.http();
        for (path, body) in [
            ("/v1/kv/a", "1"),
            (
                "/v1/agent/service/register",
                r#"{"Name":"web","ID":"web1"}"#,
            ),
            (
                "/v1/agent/check/register",
                r#"{"Name":"ttl","ServiceID":"web1","TTL":"10m","Status":"passing"}"#,
            ),
            (
                "/v1/config",
                r#"{"Kind":"service-defaults","Name":"web","Protocol":"http"}"#,
            ),
        ] {
            let reply = http.put(&format!("{path}?token={MANAGEMENT_TOKEN}"), body);
            let reply = reply.expect("an answer");
            assert_eq!(reply.status, 200, "{path}: {}", reply.text());
        }
        let path = format!("/v1/query?token={MANAGEMENT_TOKEN}");
        let query = br#"{"Name":"known","Service":{"Service":"web"}}"#;
        let reply = http.request("POST", &path, query);
        assert_eq!(reply.expect("an answer").status, 200);
    }
}
