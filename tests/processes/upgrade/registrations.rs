//! Registers everything that a client with ACLs can store, for tests that pass its data directory or its writes to another
//! release.

use std::collections::BTreeMap;
use std::fs;

use serde_json::{Value, json};
use tests::{Agent, eventually};

/// The management token.
pub(super) const ROOT: &str = "root";

/// The token of all registrations, and its accessor ID.
pub(super) const APP: &str = "22222222-2222-4222-8222-222222222222";
pub(super) const APP_ID: &str = "33333333-3333-4333-8333-333333333333";

/// The agent token of client B. It has no `service:write`, so each service needs the token that is stored with it.
const AGENT: &str = "44444444-4444-4444-8444-444444444444";

/// The client's configuration, which has no token.
pub(super) const CLIENT_ACLS: &str =
    r#"-hcl=acl { enabled = true default_policy = "deny" enable_token_persistence = true }"#;

/// A hundred years, because deadlines are stored as dates.
const TTL: &str = "876000h";

/// Sends a PUT below `/v1/`, which must succeed.
#[track_caller]
pub(super) fn put(agent: &Agent, token: &str, path: &str, body: Value) {
    let separator = if path.contains('?') { '&' } else { '?' };
    let path = format!("/v1/{path}{separator}token={token}");
    let reply = agent.http().put(&path, body.to_string());
    let reply = reply.expect("a response");
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
}

/// Creates the tokens of the client B.
pub(super) fn create_tokens(server: &Agent) {
    let rules = r#"service_prefix "" { policy = "write" } node "B" { policy = "write" }"#;
    let policy = json!({"Name": "app", "Rules": rules});
    put(server, ROOT, "acl/policy", policy);
    for token in [
        json!({"AccessorID": APP_ID, "SecretID": APP, "Policies": [{"Name": "app"}]}),
        json!({"SecretID": AGENT, "NodeIdentities": [{"NodeName": "B", "Datacenter": "dc1"}]}),
    ] {
        put(server, ROOT, "acl/token", token);
    }
}

/// Gives a client that was just started its agent token.
pub(super) fn set_agent_token(client: &Agent) {
    client.wait_for_token(ROOT);
    put(client, ROOT, "agent/token/agent", json!({"Token": AGENT}));
}

/// Registers services and checks of each stored form, reports results, and starts maintenance.
pub(super) fn register_all(client: &Agent) {
    let call = |path: &str, body| put(client, APP, &format!("agent/{path}"), body);
    for service in [
        json!({"Name": "web", "Port": 81, "Connect": {"SidecarService": {}}}),
        json!({"Name": "one", "Tags": ["t"], "Meta": {"k": "v"}, "Check": {"TTL": TTL}}),
        json!({"Name": "named", "ID": "Named.1", "Check": {"CheckID": "beat", "Name": "heartbeat", "TTL": TTL}}),
        json!({"Name": "several", "Checks": [
            {"TTL": TTL}, {"CheckID": "second", "TTL": TTL, "Notes": "never reported"}, {"TTL": TTL},
            {"HTTP": format!("http://{}:1/health", client.ip), "Interval": "1h", "Timeout": "3s"}]}),
    ] {
        call("service/register", service);
    }
    for check in [
        json!({"Name": "of-node", "TTL": TTL}),
        json!({"ID": "of-service", "Name": "added later", "ServiceID": "one", "TTL": TTL}),
        json!({"Name": "alias", "ServiceID": "web", "AliasService": "one"}),
    ] {
        call("check/register", check);
    }
    for path in [
        "check/pass/service:one?note=fine",
        "check/warn/beat?note=slow",
        "check/pass/service:several:1",
        "check/fail/service:several:3?note=down",
        "check/pass/of-node",
        "check/pass/of-service",
        "service/maintenance/Named.1?enable=true&reason=deployment",
        "maintenance?enable=true&reason=kernel",
    ] {
        call(path, Value::Null);
    }
}

/// The services and checks of an agent, without the results of checks that run again after a restart.
pub(super) fn registered(client: &Agent) -> Value {
    let [mut services, mut checks] =
        ["services", "checks"].map(|what| client.json(&format!("/v1/agent/{what}?token={ROOT}")));
    // A sidecar gets its virtual IP from the catalog, with the next full sync.
    for service in services.as_object_mut().expect("a map").values_mut() {
        let fields = service.as_object_mut().expect("an object");
        fields.remove("TaggedAddresses");
    }
    for check in checks.as_object_mut().expect("a map").values_mut() {
        if check["Type"] != "ttl" && check["Type"] != "maintenance" {
            let fields = check.as_object_mut().expect("an object");
            fields.retain(|name, _| name != "Status" && name != "Output");
        }
    }
    json!({"services": services, "checks": checks})
}

/// Waits until the catalog has exactly the client's services, and its checks with their statuses.
#[track_caller]
pub(super) fn wait_until_synced(client: &Agent) {
    let get = |path: &str| client.json(&format!("/v1/{path}?token={ROOT}"));
    let summary = |services: &Value, checks: &Value| {
        (
            column(services, "ID", "Port"),
            column(checks, "CheckID", "Status"),
        )
    };
    eventually("the catalog has what the client has", || {
        let own = summary(&get("agent/services"), &get("agent/checks"));
        let node = get(&format!("catalog/node/{}", client.name));
        let checks = get(&format!("health/node/{}", client.name));
        let listed = summary(&node["Services"], &checks);
        (own == listed)
            .then_some(())
            .ok_or(format!("{listed:?} instead of {own:?}"))
    });
}

/// Waits until the client has stored what it learns from the catalog: which services were accepted, and the index of its gossip
/// check.
pub(super) fn wait_for_notes(client: &Agent) {
    for directory in ["services/.accepted", "checks/.gossip"] {
        eventually(&format!("the client has a file in {directory}"), || {
            let files = fs::read_dir(client.data.join(directory));
            let has_file = files.is_ok_and(|mut files| files.next().is_some());
            has_file.then_some(()).ok_or("none")
        });
    }
}

/// One field of each row of a list or map, by the row's ID. The leader's own check is left out.
fn column(rows: &Value, id: &str, field: &str) -> BTreeMap<String, Value> {
    let of_map = rows.as_object().into_iter().flat_map(|map| map.values());
    let rows = rows.as_array().into_iter().flatten().chain(of_map);
    rows.filter(|row| row[id] != "serfHealth")
        .map(|row| (row[id].to_string(), row[field].clone()))
        .collect()
}
