//! Tests the services and checks of a client with ACLs when its server or its data directory is from a different release.

use std::path::Path;

use serde_json::{Value, json};
use tests::{Cluster, LAST_RELEASE, binary, eventually, released_agent};

use super::registrations::{
    APP, APP_ID, CLIENT_ACLS, ROOT, create_tokens, put, register_all, registered, set_agent_token,
    wait_until_synced,
};

/// Starts the server A and the client B.
fn start(server: &Path, client: &Path) -> Cluster {
    let mut cluster = Cluster::new();
    let acls = format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" }} }}"#
    );
    cluster["A"].set_program(server);
    cluster["A"].start(&["-server", "-bootstrap", &acls]);
    cluster["A"].wait_for_token(ROOT);
    create_tokens(&cluster["A"]);
    restart_client(&mut cluster, client);
    set_agent_token(&cluster["B"]);
    cluster
}

fn restart_client(cluster: &mut Cluster, program: &Path) {
    let server = cluster.address("A");
    cluster["B"].kill();
    cluster["B"].set_program(program);
    cluster["B"].start(&["-retry-join", &server, CLIENT_ACLS]);
    cluster["B"].wait_for_token(ROOT);
}

/// Registers a passing instance of `api`, with the check `ttl`.
fn register_api(cluster: &Cluster) {
    let service = json!({"Name": "api", "Check": {"CheckID": "ttl", "TTL": "1h"}});
    put(&cluster["B"], APP, "agent/service/register", service);
    call_and_expect(cluster, APP, "check/pass/ttl", 1);
}

/// Calls the client's API, and waits until the server lists `passing` passing instances of `api`.
#[track_caller]
fn call_and_expect(cluster: &Cluster, token: &str, path: &str, passing: usize) {
    put(&cluster["B"], token, &format!("agent/{path}"), Value::Null);
    eventually(&format!("{passing} instances pass after {path}"), || {
        let found = cluster["A"].json(&format!("/v1/health/service/api?passing&token={ROOT}"));
        let count = found.as_array().expect("a list").len();
        (count == passing).then_some(()).ok_or(found)
    });
}

fn assert_health_reaches_the_catalog(server: &Path, client: &Path) {
    let mut cluster = start(server, client);
    register_api(&cluster);
    let fail_and_recover = |cluster: &Cluster| {
        for (path, passing) in [
            ("check/fail/ttl", 0),
            ("check/pass/ttl", 1),
            ("service/maintenance/api?enable=true", 0),
            ("service/maintenance/api?enable=false", 1),
            ("maintenance?enable=true", 0),
            ("maintenance?enable=false", 1),
        ] {
            call_and_expect(cluster, APP, path, passing);
            wait_until_synced(&cluster["B"]);
        }
    };
    fail_and_recover(&cluster);
    restart_client(&mut cluster, client);
    fail_and_recover(&cluster);
    call_and_expect(&cluster, APP, "service/deregister/api", 0);
    register_all(&cluster["B"]);
    wait_until_synced(&cluster["B"]);
}

#[test]
fn a_client_reports_health_to_a_server_of_the_last_release() {
    assert_health_reaches_the_catalog(&released_agent(LAST_RELEASE), &binary("agent"));
}

#[test]
fn a_client_of_the_last_release_reports_health() {
    assert_health_reaches_the_catalog(&binary("agent"), &released_agent(LAST_RELEASE));
}

#[test]
fn a_client_keeps_its_services_and_checks_through_upgrades_and_downgrades() {
    let old = released_agent(LAST_RELEASE);
    let new = binary("agent");
    for (first, second) in [(&old, &new), (&new, &old)] {
        let mut cluster = start(&old, first);
        register_all(&cluster["B"]);
        for (round, program) in [second, first, second].into_iter().enumerate() {
            let before = registered(&cluster["B"]);
            wait_until_synced(&cluster["B"]);
            cluster["B"].kill();
            // Deregister the service from the catalog. Only the token stored with it can register it again.
            let deregistration = json!({"Node": "B", "ServiceID": "one"});
            put(&cluster["A"], ROOT, "catalog/deregister", deregistration);
            restart_client(&mut cluster, program);
            let client = &cluster["B"];
            assert_eq!(registered(client), before, "{program:?}, round {round}");
            // Each release modifies the data directory that the other release wrote.
            let added = json!({"Name": format!("added-{round}"), "Check": {"TTL": "1h"}});
            put(client, APP, "agent/service/register", added);
            let report = format!("agent/check/pass/beat?note={round}");
            put(client, APP, &report, Value::Null);
            if round == 0 {
                put(client, APP, "agent/service/deregister/web", Value::Null);
            }
        }
        wait_until_synced(&cluster["B"]);
    }
}

#[test]
fn check_failure_is_synced_to_a_server_of_the_last_release_after_token_deletion() {
    let cluster = start(&released_agent(LAST_RELEASE), &binary("agent"));
    register_api(&cluster);
    let token = format!("/v1/acl/token/{APP_ID}?token={ROOT}");
    let deleted = cluster["A"].http().delete(&token).expect("a response");
    assert_eq!(deleted.status, 200, "{}", deleted.text());
    call_and_expect(&cluster, ROOT, "check/fail/ttl", 0);
}
