//! Tokens that are created, cloned, shown, given to an agent and deleted.

use std::fs;

use serde_json::Value::Null;
use serde_json::json;
use tests::{Connection, DEADLINE, eventually};

use super::{AclServer, MANAGEMENT_TOKEN, request};

#[test]
fn token_creation_rejects_ids_in_use_and_cloning_rejects_new_restrictions() {
    let server = AclServer::new();
    let accessor = server.read_only_token().accessor;
    let clone = format!("acl/token/{accessor}/clone");
    for (path, body, wanted) in [
        (
            "acl/token",
            json!({"AccessorID": MANAGEMENT_TOKEN}),
            "AccessorID is already in use",
        ),
        (
            "acl/token",
            json!({"SecretID": accessor}),
            "SecretID is already in use",
        ),
        (&clone, json!({"ExpirationTTL": "1h"}), "A clone has"),
        (&clone, json!({"Local": true}), "A clone has"),
        (
            &clone,
            json!({"ServiceIdentities": [{"ServiceName": "web"}]}),
            "A clone has",
        ),
    ] {
        let text = server.send(MANAGEMENT_TOKEN, "PUT", path, &body).text();
        assert!(text.contains(wanted), "{body}: {text}");
    }
}

#[test]
fn an_expanded_token_shows_all_its_rules() {
    let server = AclServer::new();
    let id = format!(
        "-id={}",
        server
            .token("p", r#"key "payroll" { policy = "write" }"#)
            .accessor
    );
    server.json(&["acl", "role", "create", "-name=r", "-node-identity=n:dc7"]);
    server.json(&[
        "acl",
        "token",
        "update",
        &id,
        "-role-name=r",
        "-service-identity=web",
    ]);
    let shown = server
        .cli(&["acl", "token", "read", &id, "-expanded"])
        .success();
    for wanted in [
        "payroll",
        "web-sidecar-proxy",
        "node \"n\"",
        "Datacenters: dc7",
    ] {
        assert!(shown.contains(wanted), "{wanted}: {shown}");
    }
}

#[test]
fn a_client_accepts_a_new_token_although_it_rejected_its_secret_earlier() {
    const SECRET: &str = "22222222-2222-4222-8222-222222222222";
    let mut server = AclServer::new();
    let join = format!("-retry-join={}", server.cluster.address("A"));
    server.cluster["D"].start(&[&join, r#"-hcl=acl { enabled = true token_ttl = "1h" }"#]);
    server.cluster["D"].wait_for_token(MANAGEMENT_TOKEN);
    let path = format!("/v1/agent/services?token={SECRET}");
    let is_accepted = || match request(&server.cluster, "D", "GET", &path, "").status {
        200 => Ok(()),
        status => Err(status),
    };
    assert_eq!(is_accepted(), Err(403));
    server.manage("PUT", "acl/token", &json!({"SecretID": SECRET}));
    eventually("the token is accepted", is_accepted);
}

#[test]
fn a_server_sends_no_log_line_to_a_deleted_token() {
    let server = AclServer::new();
    let token = server.read_only_token();
    let mut stream = Connection::open(server.http().address, DEADLINE).expect("it listens");
    stream
        .open_stream(&format!("/v1/agent/monitor?token={}", token.secret))
        .expect("a stream");
    server.revoke(&token);
    server.manage("PUT", "agent/token/dns", &json!({"Token": "any"}));
    while let Some(lines) = stream.next_lines().expect("the stream ends") {
        assert!(!String::from_utf8_lossy(&lines).contains("token=dns"));
    }
}

#[test]
fn reload_keeps_a_token_set_by_api_and_warns_that_the_configured_token_is_unused() {
    for persists in [false, true] {
        let server = AclServer::with(&format!(
            r#"enable_token_persistence = {persists} tokens {{ initial_management = "{MANAGEMENT_TOKEN}" default = "anonymous" }}"#
        ));
        let of_api = server.read_only_token().secret;
        let of_file = server.read_only_token().secret;
        let set =
            |secret: &str| server.manage("PUT", "agent/token/default", &json!({"Token": secret}));
        let reloaded = || {
            server.manage("PUT", "agent/reload", &Null);
            server.send("", "GET", "acl/token/self", &Null).json()["SecretID"].take()
        };
        set(&of_api);
        assert_eq!(reloaded(), of_api);
        server.cluster["A"].wait_for_line("acl.tokens.default is not used");
        let file = server.cluster.path("acl.hcl");
        let text = fs::read_to_string(&file).expect("the configuration");
        fs::write(&file, text.replace("anonymous", &of_file)).expect("room");
        assert_eq!(reloaded(), **if persists { &of_api } else { &of_file });
        // Clear the API token, as the warning recommends.
        set("");
        assert_eq!(reloaded(), of_file);
    }
}

#[test]
fn bootstrap_token_with_an_uppercase_secret_can_remove_its_own_policies() {
    let server = AclServer::with("");
    let secret = MANAGEMENT_TOKEN.to_uppercase();
    let token = eventually("the bootstrap", || {
        let reply = server.send(
            "",
            "PUT",
            "acl/bootstrap",
            &json!({"BootstrapSecret": secret}),
        );
        (reply.status == 200)
            .then(|| reply.json())
            .ok_or(reply.text())
    });
    let path = format!("acl/token/{}", token["AccessorID"].as_str().expect("an ID"));
    let update = || server.send(&secret, "PUT", &path, &json!({})).status;
    assert_eq!([update(), update()], [200, 403]);
}

#[test]
fn an_identity_rule_does_not_grant_access_to_intentions() {
    let server = AclServer::new();
    let rules = r#"identity_prefix "" { policy = "write" intentions = "write" }"#;
    let token = server.token("identities", rules);
    let path = "connect/intentions/exact?source=api&destination=web";
    server.manage("PUT", path, &json!({"Action": "deny"}));
    for method in ["GET", "DELETE"] {
        assert_eq!(server.send(&token.secret, method, path, &Null).status, 403);
    }
}

#[test]
fn a_token_for_the_source_service_gets_404_for_a_missing_intention() {
    let server = AclServer::new();
    let token = server.token("api", r#"service "api" { policy = "write" }"#);
    let path = |source| format!("connect/intentions/exact?source={source}&destination=web");
    let status = |source| {
        server
            .send(&token.secret, "GET", &path(source), &Null)
            .status
    };
    for (source, before, after) in [("db", 403, 403), ("api", 404, 200)] {
        assert_eq!(status(source), before);
        server.manage("PUT", &path(source), &json!({"Action": "deny"}));
        assert_eq!(status(source), after);
    }
}

#[test]
fn a_transaction_that_writes_returns_only_what_its_token_may_see() {
    let server = AclServer::new();
    server.manage("PUT", "kv/secret", &json!(1));
    let instance = json!({"Node": "n", "Address": "127.0.0.9", "Service": {"Service": "web"}});
    server.manage("PUT", "catalog/register", &instance);
    let token = server.token("web", r#"service "web" { policy = "write" }"#);
    let ops = json!([
        {"KV": {"Verb": "get-tree", "Key": "s"}},
        {"Node": {"Verb": "get", "Node": {"Node": "n"}}},
        {"Check": {"Verb": "set", "Check": {"Node": "n", "CheckID": "c", "ServiceID": "web"}}},
    ]);
    let text = server.send(&token.secret, "PUT", "txn", &ops).text();
    let reply: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(reply["Results"][0]["Check"]["CheckID"], "c", "{text}");
}
