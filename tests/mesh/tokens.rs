//! Tests of the ACL token that a proxy uses.

use serde_json::{Value, json};
use tests::{Api, Backend, Client, Mesh};

use crate::common::{rotate_ca, serials, unless_consul, upstreams, wait_until};

const READ_ALL: &str =
    r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;

/// How Envoy logs the gRPC codes `Unauthenticated` and `PermissionDenied`.
const UNAUTHENTICATED: &str = ": 16, ";
const PERMISSION_DENIED: &str = ": 7, ";

fn write_rules(service: &str) -> String {
    format!(r#"service_prefix "{service}" {{ policy = "write" }}"#)
}

fn holder(agent: &Api, token: &Value) -> Api {
    agent.with_token(token["SecretID"].as_str().expect("a secret"))
}

#[test]
fn a_revoked_or_insufficient_token_gets_no_secrets() {
    let mut mesh = Mesh::with_acls();
    let agent = mesh.start_server();
    agent.intentions("api", json!([{"Name": "web", "Action": "allow"}]));
    let token = agent.new_token("api", &format!("{READ_ALL} {}", write_rules("api")));
    let api = mesh.instance(&holder(&agent, &token), "api", "api", json!({}));
    let web = mesh.instance(&agent, "web", "web", upstreams(&["api"]));
    let reader = holder(&agent, &agent.new_token("reader", READ_ALL));
    let weak = mesh.envoy(&reader, mesh.new_ip(), &["-sidecar-for", "api"]);
    web.port(9000).wait_for("/", "api");

    weak.wait_for_line(PERMISSION_DENIED);
    assert_eq!(serials(&weak), [""; 0]);
    assert!(!weak.admin_text("/config_dump").contains("public_listener"));

    let before = [serials(&api.envoy), serials(&web.envoy)];
    let accessor = token["AccessorID"].as_str().expect("an ID");
    agent.call("DELETE", &format!("acl/token/{accessor}"), &Value::Null);
    if unless_consul("checks the token of an idle stream only every 5 minutes") {
        api.envoy.wait_for_line(UNAUTHENTICATED);
    }
    rotate_ca(&agent);
    wait_until("web has a new certificate", || {
        serials(&web.envoy)
            .iter()
            .any(|serial| !before[1].contains(serial))
    });
    if unless_consul("leaves the stream open") {
        let attempts = || api.envoy.stat(r"^cluster\.local_agent\.upstream_rq_total");
        let so_far = attempts();
        wait_until("api has tried again", || attempts() > so_far);
    }
    assert_eq!(serials(&api.envoy), before[0]);
    // The old root has cross-signed the new one.
    assert!(web.port(9000).tally("/", 5).keys().eq(["api"]));
}

#[test]
fn each_proxy_gets_the_instances_that_its_token_may_read() {
    let mut mesh = Mesh::with_acls();
    let agent = mesh.start_server();
    let client = mesh.start_agent("B", json!({"retry_join": [agent.ip]}));
    mesh.cluster["B"].wait_for_leader();
    agent.intentions("api", json!([{"Name": "web", "Action": "allow"}]));
    let _on_a = mesh.instance(&agent, "api", "on-a", json!({}));
    let _on_b = mesh.instance(&client, "api", "on-b", json!({}));
    let all = format!("{READ_ALL} {}", write_rules("web"));
    let only_a = all.replace(r#"node_prefix """#, r#"node "A""#);
    let tokens = [
        agent.new_token("wide", &all),
        agent.new_token("narrow", &only_a),
    ];
    let start = |token: &Value, id: &str| {
        mesh.instance(&holder(&agent, token), "web", id, upstreams(&["api"]))
    };

    let wide = start(&tokens[0], "wide");
    wide.port(9000).wait_for_all("/", &["on-a", "on-b"]);
    let narrow = start(&tokens[1], "narrow");
    narrow.port(9000).wait_for_all("/", &["on-a"]);
    agent.set_health("on-a", "critical");
    wide.port(9000).wait_for_all("/", &["on-b"]);
    narrow.port(9000).wait_for_all("/", &["closed"]);

    if unless_consul("keeps instances that a changed policy hides") {
        for (token, name, rules) in [(&tokens[0], "wide", &only_a), (&tokens[1], "narrow", &all)] {
            let id = token["Policies"][0]["ID"].as_str().expect("an ID");
            agent.call(
                "PUT",
                &format!("acl/policy/{id}"),
                &json!({"Name": name, "Rules": rules}),
            );
        }
        wide.port(9000).wait_for_all("/", &["closed"]);
        narrow.port(9000).wait_for_all("/", &["on-b"]);
    }
}

/// Nomad registers a gateway with its own token, and gives Envoy a service identity.
#[test]
fn a_local_proxy_falls_back_to_its_registration_token_for_reads_that_are_denied() {
    let mut mesh = Mesh::with_acls();
    let agent = mesh.start_server();
    let legacy = Backend::start("legacy", (mesh.new_ip(), 8080).into());
    let service = json!({"Service": "legacy", "Address": legacy.address.ip(), "Port": 8080});
    let outside = json!({"Node": "outside", "Address": agent.ip, "Service": service});
    agent.call("PUT", "catalog/register", &outside);
    agent.entry(
        json!({"Kind": "terminating-gateway", "Name": "exit", "Services": [{"Name": "legacy"}]}),
    );
    agent.intentions("legacy", json!([{"Name": "web", "Action": "allow"}]));
    let ip = mesh.new_ip();
    agent.register(
        json!({"Kind": "terminating-gateway", "Name": "exit", "Address": ip, "Port": 8443}),
    );
    let own = holder(&agent, &agent.new_token("exit", &write_rules("exit")));
    let _gateway = mesh.envoy(&own, ip, &["-gateway", "terminating", "-proxy-id", "exit"]);
    let web = mesh.instance(&agent, "web", "web", upstreams(&["legacy"]));
    web.port(9000).wait_for("/", "legacy");
}

#[test]
fn sidecar_with_a_cached_token_can_restart_while_the_servers_are_down() {
    let mut mesh = Mesh::with_acls();
    let server = mesh.start_server();
    let settings = json!({
        "retry_join": [server.ip], "acl": {"token_ttl": "100ms"}, "performance": {"rpc_hold_timeout": "50ms"},
    });
    let client = mesh.start_agent("B", settings);
    mesh.cluster["B"].wait_for_leader();
    server.intentions("api", json!([{"Name": "web", "Action": "allow"}]));
    let own = holder(
        &client,
        &server.new_token("web", &format!("{READ_ALL} {}", write_rules("web"))),
    );
    let reader = holder(&client, &server.new_token("reader", READ_ALL));
    let _api = mesh.instance(&client, "api", "api", json!({}));
    let (ip, _backend) = mesh.register(&own, "web", "web", upstreams(&["api"]));
    let start = |mesh: &Mesh, agent: &Api| mesh.envoy(agent, ip, &["-sidecar-for", "web"]);
    let first = start(&mesh, &own);
    let upstream = Client::to((ip, 9000).into());
    upstream.wait_for("/", "api");
    reader.get("agent/services");

    mesh.cluster["A"].kill();
    drop(first);
    let weak = start(&mesh, &reader);
    weak.wait_for_line(PERMISSION_DENIED);
    assert_eq!(serials(&weak), [""; 0]);
    drop(weak);
    let _second = start(&mesh, &own);
    upstream.wait_for("/", "api");
}

#[test]
fn deny_intention_reaches_a_proxy_whose_token_is_rate_limited() {
    if !unless_consul("has no limits of tokens") {
        return;
    }
    let mut mesh = Mesh::with_acls();
    let agent = mesh.start_server();
    let client = mesh.start_agent("B", json!({"retry_join": [agent.ip]}));
    mesh.cluster["B"].wait_for_leader();
    agent.intentions("api", json!([{"Name": "web", "Action": "allow"}]));
    let token = agent.new_token("api", &format!("{READ_ALL} {}", write_rules("api")));
    let _api = mesh.instance(&holder(&client, &token), "api", "api", json!({}));
    let web = mesh.instance(&agent, "web", "web", upstreams(&["api"]));
    web.port(9000).wait_for("/", "api");
    let limits = json!({"Clients": [{"AccessorID": token["AccessorID"], "Rate": 0}]});
    let entry = json!({"Kind": "rate-limit", "Name": "global", "Config": limits});
    agent.call("PUT", "config", &entry);
    // Make several changes, because the first may only end a blocking query that started before the limit.
    for action in ["deny", "allow", "deny"] {
        agent.intentions("api", json!([{"Name": "web", "Action": action}]));
        wait_until(action, || {
            web.port(9000).tally("/", 1).contains_key("api") == (action == "allow")
        });
    }
}
