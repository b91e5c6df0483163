//! The servers' ACL policy applies on a client whose `acl` block is missing or incomplete.

use serde_json::{Value, json};
use tests::{Cluster, LAST_RELEASE, Reply, eventually, released_agent};

use super::{AclServer, MANAGEMENT_TOKEN as ROOT, request};

const ALLOW: &str = "enabled = true";
const DENY: &str = r#"enabled = true default_policy = "deny""#;

/// Starts or restarts server A or client D with these ACL settings, and with the management token as its agent token.
fn restart(cluster: &mut Cluster, name: &str, settings: &str) {
    restart_with_flags(cluster, name, settings, &[]);
}

fn restart_with_flags(cluster: &mut Cluster, name: &str, settings: &str, flags: &[&str]) {
    let acl = format!(
        r#"-hcl=acl {{ {settings} tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" }} }}"#
    );
    let join = format!("-retry-join={}", cluster.address("A"));
    if cluster[name].is_running() {
        cluster[name].kill();
    }
    match name {
        "A" => cluster[name].start(&[&["-server", "-bootstrap", &acl], flags].concat()),
        _ => cluster[name].start(&[&[join.as_str(), &acl], flags].concat()),
    }
    cluster[name].wait_until_up();
}

/// Sends `METHOD PATH` to the client.
fn send(cluster: &Cluster, token: &str, line: &str, body: &Value) -> Reply {
    let (method, path) = line.split_once(' ').expect("a method and a path");
    let sign = if path.contains('?') { '&' } else { '?' };
    request(
        cluster,
        "D",
        method,
        &format!("/v1/{path}{sign}token={token}"),
        &body.to_string(),
    )
}

fn status(cluster: &Cluster, token: &str, line: &str) -> u16 {
    send(cluster, token, line, &Value::Null).status
}

#[track_caller]
fn wait_for(cluster: &Cluster, token: &str, line: &str, wanted: u16) {
    eventually(&format!("{line} returns {wanted}"), || {
        let status = status(cluster, token, line);
        (status == wanted).then_some(()).ok_or(status)
    });
}

/// Registers a service with the client, and waits until the catalog lists it.
#[track_caller]
fn register(cluster: &Cluster, token: &str, service: &Value) {
    let reply = send(cluster, token, "PUT agent/service/register", service);
    assert_eq!(reply.status, 200, "{}", reply.text());
    let name = service["Name"].as_str().expect("a name");
    eventually(&format!("{name} is listed"), || {
        is_listed(cluster, name).then_some(()).ok_or("not yet")
    });
}

fn is_listed(cluster: &Cluster, name: &str) -> bool {
    cluster["A"].json(&format!("/v1/catalog/service/{name}?token={ROOT}")) != json!([])
}

/// Waits until the server's status includes (`is_wanted`) or excludes this kind of problem. Returns the problem as JSON text.
#[track_caller]
fn wait_for_problem(cluster: &Cluster, token: &str, kind: &str, is_wanted: bool) -> String {
    eventually(&format!("{kind} is reported: {is_wanted}"), || {
        let status = cluster["A"].json(&format!("/v1/internal/ui/cluster?token={token}"));
        let mut problems = status["Problems"].as_array().expect("a list").iter();
        let found = problems
            .find(|problem| problem["Kind"] == kind)
            .map(Value::to_string);
        (found.is_some() == is_wanted)
            .then(|| found.unwrap_or_default())
            .ok_or(status)
    })
}

fn identity(server: &AclServer, service: &str) -> String {
    server
        .create_token(&[
            "acl",
            "token",
            "create",
            &format!("-service-identity={service}"),
        ])
        .secret
}

#[test]
fn client_without_default_deny_still_enforces_the_acl_policy_of_the_servers() {
    for settings in ["", ALLOW] {
        let mut server = AclServer::new();
        let web = identity(&server, "web");
        let db = identity(&server, "db");
        let cluster = &mut server.cluster;
        restart(cluster, "D", settings);
        wait_for(cluster, &db, "GET agent/connect/ca/leaf/db", 200);
        wait_for(cluster, "", "GET agent/connect/ca/leaf/db", 403);

        register(cluster, &db, &json!({"Name": "db", "Check": {"TTL": "1h"}}));
        register(cluster, "", &json!({"Name": "web", "Token": web}));
        assert_eq!(
            send(
                cluster,
                "",
                "PUT agent/service/register",
                &json!({"Name": "other"})
            )
            .status,
            403
        );
        for line in [
            "GET agent/connect/ca/leaf/db",
            "PUT event/fire/deploy",
            "GET operator/raft/configuration",
            "PUT agent/check/fail/service:db",
            "PUT agent/maintenance?enable=true",
        ] {
            assert_eq!(
                ["", &web, ROOT].map(|token| status(cluster, token, line)),
                [403, 403, 200],
                "{line}"
            );
        }

        for (line, secret) in [
            ("GET event/list", "deploy"),
            ("GET agent/checks", "service:db"),
        ] {
            let shows = |token| {
                send(cluster, token, line, &Value::Null)
                    .text()
                    .contains(secret)
            };
            eventually(line, || shows(ROOT).then_some(()).ok_or("not yet"));
            assert!(!shows(""), "{line}");
        }

        let check = send(
            cluster,
            ROOT,
            "GET connect/intentions/check?source=web&destination=db",
            &Value::Null,
        );
        assert_eq!(check.text().trim(), r#"{"Allowed":false}"#);
        assert_eq!(check.header("x-consul-default-acl-policy"), Some("deny"));
        if settings == ALLOW {
            let set = |token| {
                send(
                    cluster,
                    token,
                    "PUT agent/token/agent_recovery",
                    &json!({"Token": "mine"}),
                )
                .status
            };
            assert_eq!(["", ROOT].map(set), [403, 200]);
        }

        for line in ["GET agent/self", "GET agent/metrics", "PUT agent/reload"] {
            assert_eq!(status(cluster, "", line), 200, "{line}");
        }
        assert_eq!(
            ["", &web, ROOT].map(|token| status(cluster, token, "PUT agent/leave")),
            [403, 403, 200]
        );
    }
}

#[test]
fn authorize_on_a_client_uses_the_servers_default_deny_unless_an_intention_policy_is_set() {
    let allow = &["-default-intention-policy=allow"][..];
    let connection =
        json!({"Target": "db", "ClientCertURI": "spiffe://test.consul/ns/default/dc/dc1/svc/web"});
    for (server, client, is_allowed) in [
        (&[][..], &[][..], false),
        (allow, &[], true),
        (&[], allow, true),
    ] {
        let mut cluster = Cluster::new();
        restart_with_flags(&mut cluster, "A", DENY, server);
        restart_with_flags(&mut cluster, "D", ALLOW, client);
        wait_for(&cluster, ROOT, "PUT kv/ready", 200);
        wait_for(&cluster, "", "PUT event/fire/deploy", 403);

        let reply = send(&cluster, ROOT, "POST agent/connect/authorize", &connection);
        assert_eq!(
            reply.json()["Authorized"],
            is_allowed,
            "{server:?} {client:?}"
        );
    }
}

#[test]
fn client_persists_the_servers_acl_policy_until_the_servers_disable_acls() {
    let mut server = AclServer::new();
    let cluster = &mut server.cluster;
    let line = "PUT agent/maintenance?enable=false";
    restart(cluster, "D", "");
    let file = cluster["D"].data.join("acl-server-policy");
    eventually("the policy is stored", || {
        file.exists().then_some(()).ok_or("not yet")
    });

    cluster["A"].kill();
    let short_hold = r#"-hcl=performance { rpc_hold_timeout = "200ms" }"#;
    restart_with_flags(cluster, "D", "", &[short_hold]);
    assert_eq!(status(cluster, "", line), 500);
    assert_eq!(status(cluster, ROOT, "GET agent/services"), 500);

    restart(cluster, "A", "");
    cluster["D"].cli(&["join", &cluster.address("A")]).success();
    wait_for(cluster, "", line, 200);
}

#[test]
fn client_without_acls_resolves_no_token_while_the_servers_allow_by_default() {
    let mut cluster = Cluster::new();
    restart(&mut cluster, "A", ALLOW);
    restart(&mut cluster, "D", "");
    wait_for(&cluster, "", "PUT kv/ready", 200);
    assert_eq!(status(&cluster, "unknown", "GET agent/services"), 200);
    wait_for_problem(&cluster, ROOT, "acl-mismatch", false);

    cluster["A"].kill();
    restart(&mut cluster, "D", "");
    assert_eq!(status(&cluster, "unknown", "GET agent/services"), 200);
}

#[test]
fn client_without_acls_rejects_unknown_tokens_even_if_one_server_has_acls_disabled() {
    let mut server = AclServer::new();
    let cluster = &mut server.cluster;
    let join = format!("-retry-join={}", cluster.address("A"));
    cluster["B"].start(&["-server", &join]);
    restart(cluster, "D", "");
    wait_for(cluster, "", "PUT event/fire/deploy", 403);
    eventually("the client knows both servers", || {
        let members = send(cluster, ROOT, "GET agent/members", &Value::Null).json();
        let is_known = members.as_array().is_some_and(|list| list.len() == 3);
        is_known.then_some(()).ok_or(members)
    });

    // The client picks a server at random for each token, and only a server with ACLs can refuse one.
    for number in 0..20 {
        let token = format!("unknown-{number}");
        assert_eq!(status(cluster, &token, "GET agent/services"), 403);
    }
}

#[test]
fn client_without_acls_registers_configured_services_with_the_agent_or_default_token() {
    let mut server = AclServer::new();
    let rules = "node \"D\" { policy = \"write\" }\nservice \"db\" { policy = \"write\" }";
    let agent = server.token("agent", rules).secret;
    let web = identity(&server, "web");
    let cluster = &mut server.cluster;
    let join = format!("-retry-join={}", cluster.address("A"));
    let files = format!(
        r#"-hcl=acl {{ tokens {{ agent = "{agent}" default = "{web}" }} }} services = [{{ name = "web" }}, {{ name = "db" }}]"#
    );
    cluster["D"].start(&[&join, &files]);

    for name in ["web", "db"] {
        eventually(&format!("{name} is listed"), || {
            is_listed(cluster, name).then_some(()).ok_or("not yet")
        });
    }
}

#[test]
fn configured_alias_check_uses_the_agent_token_if_its_own_token_is_denied() {
    let mut server = AclServer::new();
    let web = server
        .token("web", r#"service "web" { policy = "write" }"#)
        .secret;
    let cluster = &mut server.cluster;
    let join = format!("-retry-join={}", cluster.address("A"));
    let acl = format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ agent = "{ROOT}" }} }}"#
    );
    let service = format!(
        r#"-hcl=services = [{{ name = "web" token = "{web}" checks = [{{ alias_node = "A" }}] }}]"#
    );
    cluster["D"].start(&[&join, &acl, &service]);
    cluster["D"].wait_until_up();

    wait_for(cluster, ROOT, "GET agent/health/service/name/web", 200);
}

#[test]
fn status_shows_the_names_of_problem_clients_only_to_tokens_with_node_read() {
    let mut server = AclServer::new();
    let operator = server.token("operator", r#"operator = "read""#).secret;
    let cluster = &mut server.cluster;
    let assert_named = |cluster: &Cluster, kind| {
        for (token, is_named) in [(ROOT, true), (&operator, false)] {
            let problem = wait_for_problem(cluster, token, kind, true);
            assert_eq!(problem.contains(" D"), is_named, "{problem}");
        }
    };
    for settings in ["", ALLOW] {
        restart(cluster, "D", settings);
        assert_named(cluster, "acl-mismatch");
        restart(cluster, "D", DENY);
        wait_for_problem(cluster, ROOT, "acl-mismatch", false);
    }

    cluster["D"].kill();
    assert_named(cluster, "failed-members");
}

/// Enables ACLs as the manual describes. After each restart, the application's first request must succeed.
fn enable_acls(mut cluster: Cluster, order: [&str; 2]) {
    restart(&mut cluster, "A", "");
    restart(&mut cluster, "D", "");
    wait_for(&cluster, "", "PUT kv/ready", 200);
    for (step, (settings, token)) in [(ALLOW, ""), (DENY, ROOT)].into_iter().enumerate() {
        for name in order {
            restart(&mut cluster, name, settings);
            wait_for(&cluster, ROOT, "PUT kv/ready", 200);
            register(
                &cluster,
                token,
                &json!({"Name": format!("web-{step}-{name}")}),
            );
            for line in ["PUT kv/app", "PUT event/fire/deploy"] {
                assert_eq!(status(&cluster, token, line), 200, "{line}");
            }
        }
    }
    assert!(is_listed(&cluster, "web-0-A"));
    assert_eq!(status(&cluster, "", "PUT event/fire/deploy"), 403);
}

#[test]
fn enabling_acls_denies_no_request_in_either_restart_order() {
    for order in [["A", "D"], ["D", "A"]] {
        enable_acls(Cluster::new(), order);
    }
}

#[test]
fn acls_are_enabled_while_one_agent_runs_the_last_release() {
    for name in ["A", "D"] {
        let mut cluster = Cluster::new();
        cluster[name].set_program(&released_agent(LAST_RELEASE));
        enable_acls(cluster, ["A", "D"]);
    }
}

#[test]
fn client_without_acls_passes_tokens_to_a_server_of_the_last_release() {
    let mut cluster = Cluster::new();
    cluster["A"].set_program(&released_agent(LAST_RELEASE));
    restart(&mut cluster, "A", DENY);
    restart(&mut cluster, "D", "");
    wait_for(&cluster, ROOT, "PUT kv/ready", 200);

    send(
        &cluster,
        "",
        "PUT agent/service/register",
        &json!({"Name": "db"}),
    );
    register(&cluster, ROOT, &json!({"Name": "web"}));
    assert!(!is_listed(&cluster, "db"));
}
