//! Tests with catalogs in the format of Consul 1.16.

use super::*;
use crate::compare::{Action, compare};

/// A node with services (id and port) and these checks (id and service).
fn node(name: &str, services: &[(&str, u16)], checks: &[(&str, &str)]) -> Value {
    let services: Map<String, Value> = (services.iter())
        .map(|(id, port)| {
            let row = json!({"ID": id, "Service": id, "Port": port, "Address": "", "Proxy": {"Mode": ""},
                "Connect": {}, "CreateIndex": 5, "ModifyIndex": 5});
            ((*id).to_owned(), row)
        })
        .collect();
    let checks: Vec<_> = (checks.iter())
        .map(|(id, service)| {
            json!({"Node": name, "CheckID": id, "Status": "passing", "ServiceID": service,
                "ServiceName": service, "CreateIndex": 5})
        })
        .collect();
    json!({
        "Node": {"ID": format!("id of {name}"), "Node": name, "Address": format!("address of {name}"),
            "Datacenter": "dc1", "Meta": {"rack": "1"}, "CreateIndex": 5},
        "Services": services,
        "Checks": checks,
    })
}

fn agent(name: &str, services: &[(&str, u16)]) -> Value {
    node(name, services, &[("serfHealth", "")])
}

fn names(inventory: &Inventory) -> Vec<&str> {
    inventory.objects.keys().map(String::as_str).collect()
}

#[test]
fn external_nodes_are_copied_and_agent_nodes_are_left_out() {
    let old = [
        node("Ext", &[("db", 5432)], &[("ping", ""), ("sql", "db")]),
        agent("web1", &[("web", 80)]),
    ];
    let (old, _) = inventories(CatalogScope::External, &old, &[]);
    let wanted = [
        "check ping on ext",
        "check sql on ext",
        "node ext",
        "service db on ext",
    ];
    assert_eq!(names(&old), wanted);
    assert_eq!(old.left_out[0].name, "web1");
    let registration = json!({"ID": "id of ext", "Node": "Ext", "Address": "address of Ext", "NodeMeta": {"rack": "1"}});
    assert_eq!(old.objects["node ext"].value, registration);
    let service = json!({"Node": "Ext", "SkipNodeUpdate": true,
        "Service": {"ID": "db", "Service": "db", "Port": 5432, "Address": ""}});
    assert_eq!(old.objects["service db on ext"].value, service);
}

#[test]
fn no_instance_is_created_without_its_checks() {
    let rows = [node("ext", &[("db", 5432)], &[("ping", ""), ("sql", "db")])];
    let (old, new) = inventories(CatalogScope::External, &rows, &[]);
    let writes = compare(None, &old, &new).writes;
    assert_eq!(writes[1].name, "check ping on ext");
    assert!(writes[1].step() < writes[2].step());
    let sent = crate::request::request(crate::Kind::Nodes, &writes[2]);
    let sent: Value = serde_json::from_slice(&sent.body).unwrap();
    assert_eq!(sent["Service"]["ID"], "db");
    assert_eq!(sent["Checks"][0]["CheckID"], "sql");
}

#[test]
fn identical_external_node_needs_no_write() {
    let rows = [node("ext", &[("db", 5432)], &[("sql", "db")])];
    let (old, new) = inventories(CatalogScope::External, &rows, &rows);
    assert_eq!(old.objects.len(), 3);
    assert_eq!(compare(None, &old, &new).writes, []);
}

#[test]
fn copied_agent_nodes_keep_their_names() {
    let old = [
        agent("web1", &[("consul", 8300), ("web", 80)]),
        agent("server", &[("consul", 8300)]),
    ];
    let (old, _) = inventories(CatalogScope::All, &old, &[]);
    let wanted = [
        "check migrated-serfHealth on server",
        "check migrated-serfHealth on web1",
        "node server",
        "node web1",
        "service web on web1",
    ];
    assert_eq!(names(&old), wanted);
    let node = &old.objects["node web1"].value;
    assert_eq!(node.get("ID"), None);
    assert_eq!(renaming_warning(node), None);
    assert_eq!(
        node["NodeMeta"],
        json!({"rack": "1", "migrated-from-node": "web1"})
    );
    let check = &old.objects["check migrated-serfHealth on web1"].value["Check"];
    assert_eq!(check["CheckID"], "migrated-serfHealth");
}

/// The new side after a copy of these nodes of old agents, while a new agent has the name `web1`.
fn copied(old: &[Value]) -> Vec<Value> {
    let (wanted, _) = inventories(CatalogScope::All, old, &[agent("web1", &[])]);
    let registered = |name: &str| wanted.objects[name].value.clone();
    let mut node = registered("node web1-migrated");
    assert!(renaming_warning(&node).is_some());
    node["Meta"] = node["NodeMeta"].take();
    let health = registered("check migrated-serfHealth on web1-migrated");
    let services = ["api", "web"].map(|id| {
        let service = registered(&format!("service {id} on web1-migrated"));
        (id.to_owned(), service["Service"].clone())
    });
    let services: Map<_, _> = services.into_iter().collect();
    vec![json!({"Node": node, "Services": services, "Checks": [health["Check"]]})]
}

#[test]
fn copy_of_a_service_is_deleted_when_it_moves_to_a_new_agent() {
    let old = [agent("web1", &[("api", 81), ("web", 80)])];
    let mut new = copied(&old);
    new.push(agent("web1", &[]));
    let (wanted, present) = inventories(CatalogScope::All, &old, &new);
    assert_eq!(compare(None, &wanted, &present).writes, []);

    new[1] = agent("web1", &[("web", 8080)]);
    let (wanted, present) = inventories(CatalogScope::All, &old, &new);
    let writes = compare(None, &wanted, &present).writes;
    assert_eq!(writes.len(), 1);
    assert_eq!(writes[0].name, "service web on web1-migrated");
    assert!(matches!(writes[0].action, Action::Delete(_)));

    // Once all services have moved, the copied node is deleted too.
    new[1] = agent("web1", &[("api", 81), ("web", 8080)]);
    let (wanted, present) = inventories(CatalogScope::All, &old, &new);
    assert_eq!(compare(None, &wanted, &present).writes.len(), 4);
}

#[test]
fn service_is_not_copied_if_a_new_agent_has_the_same_service_address_and_port() {
    let old = [agent("web1", &[("web", 80)])];
    let mut moved = agent("host-7", &[("web", 80)]);
    moved["Node"]["Address"] = "address of web1".into();
    let (wanted, _) = inventories(CatalogScope::All, &old, &[moved]);
    assert_eq!(
        names(&wanted),
        ["check migrated-serfHealth on web1", "node web1"]
    );
}

#[test]
fn nothing_is_written_to_a_node_of_a_new_agent() {
    let old = [node("web1", &[("db", 1)], &[])];
    let new = [agent("WEB1", &[("web", 80)])];
    let (old, new) = inventories(CatalogScope::External, &old, &new);
    assert_eq!((names(&old), names(&new)), (vec![], vec![]));
    assert_eq!(old.left_out.len(), 1);
}

#[test]
fn copying_only_external_nodes_keeps_earlier_copies_of_agent_nodes() {
    let old = [agent("web1", &[("api", 81), ("web", 80)])];
    let new = copied(&old);
    let (old, new) = inventories(CatalogScope::External, &old, &new);
    assert_eq!(compare(None, &old, &new).writes, []);
}

#[test]
fn proxies_of_the_old_mesh_and_their_checks_are_left_out() {
    let mut row = node(
        "ext",
        &[("web", 80), ("web-proxy", 21000)],
        &[("listening", "web-proxy")],
    );
    row["Services"]["web-proxy"]["Kind"] = "connect-proxy".into();
    let (old, _) = inventories(CatalogScope::External, &[row], &[]);
    assert_eq!(names(&old), ["node ext", "service web on ext"]);
    assert_eq!(old.left_out[0].name, "service web-proxy on ext");
}

/// An agent whose service `web` has a critical check.
fn critical(check: &str, output: &str) -> Value {
    let mut row = node(
        "web1",
        &[("web", 80)],
        &[("serfHealth", ""), (check, "web")],
    );
    for (field, value) in [
        ("Status", json!("critical")),
        ("Output", json!(output)),
        ("ModifyIndex", json!(6)),
    ] {
        row["Checks"][1][field] = value;
    }
    row
}

#[test]
fn copied_service_is_kept_until_the_new_agent_has_a_check_result() {
    let old = [agent("web1", &[("web", 80)])];
    for (check, output, stays) in [
        ("c", "", true),
        ("c", "refused", false),
        ("_service_maintenance:web", "", false),
    ] {
        let (wanted, _) = inventories(CatalogScope::All, &old, &[critical(check, output)]);
        assert_eq!(
            names(&wanted).contains(&"service web on web1-migrated"),
            stays,
            "{check} {output}"
        );
    }
}

#[test]
fn migration_reports_a_failure_if_only_the_old_agent_has_a_service_in_maintenance() {
    let old = [critical("_service_maintenance:web", "")];
    let failures = |new: &[Value]| inventories(CatalogScope::All, &old, new).0.impossible.len();
    assert_eq!(
        (failures(&[agent("web1", &[("web", 80)])]), failures(&old)),
        (1, 0)
    );
}

#[test]
fn check_is_copied_despite_an_unknown_status_or_a_different_letter_case() {
    let mut row = node("ext", &[("Db", 5432)], &[("sql", "db")]);
    row["Checks"][0]["Status"] = "unknown".into();
    let (old, _) = inventories(CatalogScope::External, &[row], &[]);
    let check = &old.objects["service Db on ext"].at_creation["Checks"][0];
    assert_eq!(check["ServiceID"], "Db");
    assert_eq!(check["Status"], "warning");
}
