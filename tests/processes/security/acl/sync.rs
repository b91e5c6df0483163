//! When a client's tokens are restricted or deleted, either the catalog stays in sync or `agent status` reports why it does not.

use serde_json::{Value, json};
use tests::{Cluster, Signal, eventually};

use super::{MANAGEMENT_TOKEN as ROOT, request};

fn acl(settings: &str) -> String {
    format!(r#"-hcl=acl {{ enabled = true default_policy = "deny" {settings} }}"#)
}

#[track_caller]
fn put(cluster: &Cluster, agent: &str, path: &str, token: &str, body: &Value) -> Value {
    let path = format!("/v1/{path}?token={token}");
    let reply = request(cluster, agent, "PUT", &path, &body.to_string());
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    serde_json::from_str(&reply.text()).unwrap_or_default()
}

fn get(cluster: &Cluster, agent: &str, path: &str) -> Value {
    cluster[agent].json(&format!("/v1/{path}?token={ROOT}"))
}

/// Creates a token, and returns its secret and its accessor ID.
fn token(cluster: &Cluster, body: &Value) -> [String; 2] {
    let token = put(cluster, "A", "acl/token", ROOT, body);
    ["SecretID", "AccessorID"].map(|field| token[field].as_str().expect("a string").to_owned())
}

fn delete_token(cluster: &Cluster, accessor: &str) {
    let path = format!("/v1/acl/token/{accessor}?token={ROOT}");
    assert_eq!(request(cluster, "A", "DELETE", &path, "").status, 200);
}

/// The server A and the client D, with the accessor of D's agent token, which is a node identity.
fn server_and_client(client_settings: &str) -> (Cluster, String) {
    let mut cluster = Cluster::new();
    let server = acl(&format!(
        r#"tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" }}"#
    ));
    cluster["A"].start(&["-server", "-bootstrap", &server]);
    cluster["A"].wait_for_token(ROOT);
    let [secret, accessor] = token(
        &cluster,
        &json!({"NodeIdentities": [{"NodeName": "D", "Datacenter": "dc1"}]}),
    );
    let client = acl(&format!(
        r#"{client_settings} tokens {{ agent = "{secret}" }}"#
    ));
    let a = cluster.address("A");
    cluster["D"].start(&["-retry-join", &a, &client]);
    cluster["D"].wait_for_token(ROOT);
    (cluster, accessor)
}

#[track_caller]
fn wait_for_status(cluster: &Cluster, service: &str, wanted: &str) {
    eventually(&format!("{service} is {wanted}"), || {
        let checks = get(cluster, "A", &format!("health/checks/{service}"));
        (checks[0]["Status"] == wanted).then_some(()).ok_or(checks)
    });
}

/// Waits until D's problem `not-synced` has this severity, or is gone.
#[track_caller]
fn wait_for_problem(cluster: &Cluster, severity: Option<&str>) -> Value {
    eventually(&format!("not-synced is {severity:?}"), || {
        let status = get(cluster, "D", "internal/ui/cluster");
        let mut problems = status["Problems"].as_array().expect("a list").iter();
        let problem = problems
            .find(|problem| problem["Kind"] == "not-synced")
            .cloned()
            .unwrap_or_default();
        (problem["Severity"].as_str() == severity)
            .then_some(problem)
            .ok_or(status)
    })
}

fn web() -> Value {
    json!({"Name": "web", "Check": {"CheckID": "up", "TTL": "1h", "Status": "passing"}})
}

#[test]
fn the_status_reports_lost_agent_tokens_until_the_suggested_remedies_are_applied() {
    let (cluster, agent_accessor) = server_and_client(r#"token_ttl = "1h""#);
    let [secret, accessor] = token(
        &cluster,
        &json!({"ServiceIdentities": [{"ServiceName": "web"}]}),
    );
    put(&cluster, "D", "agent/service/register", &secret, &web());
    wait_for_status(&cluster, "web", "passing");
    delete_token(&cluster, &accessor);
    delete_token(&cluster, &agent_accessor);

    // A check update is synced with the token of the update request.
    let [reporter, accessor] = token(
        &cluster,
        &json!({"ServiceIdentities": [{"ServiceName": "web"}]}),
    );
    for (verb, status) in [("fail", "critical"), ("pass", "passing")] {
        let path = format!("agent/check/{verb}/up");
        put(&cluster, "D", &path, &reporter, &Value::Null);
        wait_for_status(&cluster, "web", status);
    }
    // A maintenance change is also synced with the token of its request.
    for (enable, checks) in [(true, 2), (false, 1)] {
        let path = format!("/v1/agent/service/maintenance/web?enable={enable}&token={reporter}");
        assert_eq!(request(&cluster, "D", "PUT", &path, "").status, 200);
        eventually(&format!("web has {checks} checks"), || {
            let found = get(&cluster, "A", "health/checks/web");
            let count = found.as_array().expect("a list").len();
            (count == checks).then_some(()).ok_or(found)
        });
    }
    delete_token(&cluster, &accessor);

    // The client still accepts the deleted token from its cache.
    put(
        &cluster,
        "D",
        "agent/check/fail/up",
        &reporter,
        &Value::Null,
    );
    let problem = wait_for_problem(&cluster, Some("critical"));
    let flag = format!("-token={ROOT}");
    let command = problem["Steps"][0]["Command"].as_str().unwrap();
    let words: Vec<_> = command
        .split(' ')
        .skip(1)
        .chain([flag.as_str(), "-format=json"])
        .collect();
    let created: Value = serde_json::from_str(&cluster["D"].cli(&words).success()).unwrap();
    let secret = created["SecretID"].as_str().unwrap();
    cluster["D"]
        .cli(&["acl", "set-agent-token", &flag, "agent", secret])
        .success();
    wait_for_status(&cluster, "web", "critical");
    wait_for_problem(&cluster, None);

    put(
        &cluster,
        "D",
        "agent/check/pass/up",
        &reporter,
        &Value::Null,
    );
    wait_for_status(&cluster, "web", "passing");
    wait_for_problem(&cluster, None);

    let tagged = json!({"Name": "web", "Tags": ["new"]});
    put(&cluster, "D", "agent/service/register", &reporter, &tagged);
    let problem = wait_for_problem(&cluster, Some("warning"));
    assert!(
        problem["Remedy"].as_str().unwrap().starts_with("Register"),
        "{problem}"
    );
    let metrics = get(&cluster, "D", "agent/metrics");
    let mut gauges = metrics["Gauges"].as_array().unwrap().iter();
    let gauge = gauges.find(|gauge| {
        gauge["Name"]
            .as_str()
            .unwrap()
            .ends_with("agent.unsynced.acl")
    });
    assert_eq!(gauge.unwrap()["Value"].as_f64(), Some(1.0));
    put(&cluster, "D", "agent/service/register", ROOT, &web());
    wait_for_status(&cluster, "web", "passing");
    wait_for_problem(&cluster, None);
}

#[test]
fn an_alias_check_reads_with_its_token_and_is_critical_if_the_target_is_hidden() {
    let (cluster, _) = server_and_client("");
    put(&cluster, "A", "agent/service/register", ROOT, &web());
    put(
        &cluster,
        "A",
        "acl/policy",
        ROOT,
        &json!({"Name": "blind", "Rules": r#"service "blind" { policy = "write" }"#}),
    );
    let [blind, _] = token(&cluster, &json!({"Policies": [{"Name": "blind"}]}));
    for (name, token) in [("seeing", ROOT), ("blind", &blind)] {
        let alias = json!({"AliasNode": "A", "AliasService": "web", "Status": "warning", "FailuresBeforeCritical": 100});
        put(
            &cluster,
            "D",
            "agent/service/register",
            token,
            &json!({"Name": name, "Check": alias}),
        );
    }
    wait_for_status(&cluster, "blind", "critical");
    wait_for_status(&cluster, "seeing", "passing");
    put(&cluster, "A", "agent/check/fail/up", ROOT, &Value::Null);
    wait_for_status(&cluster, "seeing", "critical");
}

#[test]
fn a_check_update_with_a_cached_token_does_not_wait_for_the_servers() {
    let (cluster, _) = server_and_client(r#"token_ttl = "1ms""#);
    put(&cluster, "D", "agent/service/register", ROOT, &web());
    cluster["A"].signal(Signal::STOP);
    // Twenty check updates must take less time than five requests that wait for a server.
    let start = std::time::Instant::now();
    for _ in 0..20 {
        put(&cluster, "D", "agent/check/pass/up", ROOT, &Value::Null);
        assert!(start.elapsed().as_secs() < 35);
    }
}

#[test]
fn listing_agent_services_waits_for_a_slow_server_to_revalidate_the_token() {
    let (cluster, _) = server_and_client(r#"token_ttl = "1ms""#);
    let [secret, accessor] = token(
        &cluster,
        &json!({"ServiceIdentities": [{"ServiceName": "web"}]}),
    );
    put(&cluster, "D", "agent/service/register", &secret, &web());
    delete_token(&cluster, &accessor);
    cluster["A"].signal(Signal::STOP);
    let path = format!("/v1/agent/services?token={secret}");
    let reply =
        cluster["D"]
            .http()
            .request_within(std::time::Duration::from_secs(1), "GET", &path, b"");
    assert!(reply.is_err());
}

#[test]
fn client_that_gets_acls_before_the_servers_applies_its_default_policy() {
    let mut cluster = Cluster::new();
    cluster["A"].start(&["-server", "-bootstrap"]);
    cluster["A"].wait_for_leader();
    let a = cluster.address("A");
    for (name, policy, status) in [("D", "allow", 200), ("E", "deny", 403)] {
        let settings = format!(r#"-hcl=acl {{ enabled = true default_policy = "{policy}" }}"#);
        cluster[name].start(&["-retry-join", &a, &settings]);
        cluster[name].wait_for_leader();
        let reply = request(
            &cluster,
            name,
            "PUT",
            "/v1/agent/service/register",
            &web().to_string(),
        );
        assert_eq!(reply.status, status, "{policy}");
    }
}

#[test]
fn only_agent_tokens_set_through_the_api_are_persisted() {
    let (cluster, _) = server_and_client("enable_token_persistence = true");
    put(
        &cluster,
        "D",
        "agent/token/dns",
        ROOT,
        &json!({"Token": ROOT}),
    );
    let file = std::fs::read(cluster["D"].data.join("acl-tokens.json")).unwrap();
    let file: Value = serde_json::from_slice(&file).unwrap();
    assert_eq!((&file["dns"], &file["agent"]), (&json!(ROOT), &json!("")));
}
