//! A write needs permission for the rows that it changes, regardless of how it spells their names and of concurrent writes.

use std::sync::Barrier;
use std::thread;

use serde_json::{Value, json};
use tests::eventually;

use super::{AclServer, MANAGEMENT_TOKEN as ROOT};

const WEB: &str = r#"service "web" { policy = "write" }"#;

/// A registration on the external node `db1`.
fn on_db1(mut rows: Value) -> Value {
    rows["Node"] = "db1".into();
    rows["Address"] = "127.0.9.1".into();
    rows
}

fn server_with_db1() -> AclServer {
    let server = AclServer::new();
    server.manage("PUT", "catalog/register", &on_db1(json!({})));
    server
}

#[test]
fn changing_the_case_of_a_node_name_needs_write_access_to_the_stored_name() {
    let server = server_with_db1();
    let upper = server
        .token("upper", r#"node "DB1" { policy = "write" }"#)
        .secret;
    for (token, address, status, name) in [
        ("", "127.0.9.1", 200, "db1"),
        (&upper, "127.0.9.1", 200, "db1"),
        (&upper, "127.0.9.2", 403, "db1"),
        (ROOT, "127.0.9.1", 200, "DB1"),
    ] {
        let node = json!({"Node": "DB1", "Address": address});
        assert_eq!(
            server.send(token, "PUT", "catalog/register", &node).status,
            status
        );
        assert_eq!(
            server.manage("GET", "catalog/node/db1", &Value::Null)["Node"]["Node"],
            name
        );
    }
}

#[test]
fn concurrent_unauthorized_writes_cannot_replace_a_new_instance_or_mark_it_critical() {
    const ROUNDS: usize = 50;
    let server = server_with_db1();
    let web = server.token("web", WEB).secret;
    for round in 0..ROUNDS {
        let id = round.to_string();
        let writes = [
            (ROOT, json!({"Service": {"ID": id, "Service": "db"}})),
            (&web, json!({"Service": {"ID": id, "Service": "web"}})),
            (
                "",
                json!({"Check": {"Name": id, "ServiceID": id, "Status": "critical"}}),
            ),
        ];
        let start = &Barrier::new(writes.len());
        thread::scope(|scope| {
            for (token, rows) in writes {
                let http = server.http();
                scope.spawn(move || {
                    start.wait();
                    http.put(
                        &format!("/v1/catalog/register?token={token}"),
                        on_db1(rows).to_string(),
                    )
                    .expect("a reply");
                });
            }
        });
    }

    let passing = server.manage("GET", "health/service/db?passing", &Value::Null);
    assert_eq!(passing.as_array().map(Vec::len), Some(ROUNDS));
}

#[test]
fn reserved_check_ids_need_permission_for_their_node_or_service() {
    let server = server_with_db1();
    let web = server.token("web", WEB).secret;
    for (token, id, in_catalog, on_agent) in [
        (&*web, "serfHealth", 403, 403),
        (&web, "_node_maintenance", 403, 403),
        (&web, "_service_maintenance:db", 403, 403),
        (&web, "_service_maintenance:web", 200, 200),
        // The end of the node's maintenance would remove this check from the service.
        (ROOT, "_node_maintenance", 200, 400),
    ] {
        let external = on_db1(
            json!({"Service": {"Service": "web"}, "Check": {"CheckID": id, "Name": "up", "ServiceID": "web"}}),
        );
        let local = json!({"Name": "web", "Check": {"CheckID": id, "TTL": "1h"}});
        for (path, body, status) in [
            ("catalog/register", external, in_catalog),
            ("agent/service/register", local, on_agent),
        ] {
            assert_eq!(
                server.send(token, "PUT", path, &body).status,
                status,
                "{path} {id}"
            );
        }
    }
}

#[test]
fn an_alias_check_shows_only_what_its_registration_token_may_read() {
    let server = server_with_db1();
    let blind = server.token("web", WEB).secret;
    let seeing = server
        .create_token(&["acl", "token", "create", "-service-identity=web"])
        .secret;
    server.manage(
        "PUT",
        "agent/service/register",
        &json!({"Name": "db", "Check": {"TTL": "1h"}}),
    );
    server.manage(
        "PUT",
        "agent/check/fail/service:db?note=classified",
        &Value::Null,
    );

    for (token, may_read, remote_status) in [(blind, false, "critical"), (seeing, true, "passing")]
    {
        let web = json!({"Name": "web", "Checks": [
            {"CheckID": "local", "AliasService": "db"},
            {"CheckID": "remote", "AliasNode": "db1", "Status": "warning"},
        ]});
        assert_eq!(
            server
                .send(&token, "PUT", "agent/service/register", &web)
                .status,
            200
        );
        let checks = eventually("the remote alias has a result", || {
            let checks = server
                .send(&token, "GET", "agent/checks", &Value::Null)
                .json();
            (checks["remote"]["Status"] == remote_status)
                .then(|| checks.clone())
                .ok_or(checks)
        });
        assert_eq!(checks["local"]["Status"], "critical");
        assert_eq!(checks["local"].to_string().contains("classified"), may_read);
    }
}
