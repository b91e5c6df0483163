//! Tests of writes that refer to an object with a different owner.

use std::slice;

use serde_json::{Value, json};

use super::*;
use agent_entries as entries;
use agent_state::{CatalogVerb, ConfigEntryCommand, Mesh};

/// Whether a token may register these services and checks without updating the node.
fn may_register(rules: &str, services: Vec<Service>, checks: Vec<Check>) -> bool {
    let registration = Register {
        skip_node_update: true,
        ..register("n1", services, checks)
    };
    may(rules, &Command::Register(Box::new(registration)))
}

/// Whether a token may run this operation in a transaction.
fn may_transact(store: &Store, rules: &str, op: &TxnOp) -> bool {
    let denied = holder(rules).check_txn(store, slice::from_ref(op));
    denied.is_empty()
}

fn set_entry(entry: Value) -> Command {
    Command::CheckedEntry(ConfigEntryCommand::Set {
        entry: Box::new(entries::read(entry).expect("a valid entry")),
        cas: None,
    })
}

fn writes(resource: &str, names: &[&str]) -> String {
    let rules = names
        .iter()
        .map(|name| format!("{resource} \"{name}\" {{ policy = \"write\" }} "));
    rules.collect()
}

#[test]
fn a_proxy_needs_write_access_to_its_destination() {
    let mesh = Mesh {
        destination: "web".into(),
        ..Mesh::default()
    };
    let proxy = Service {
        kind: "connect-proxy".into(),
        id: "proxy1".into(),
        service: "db".into(),
        mesh: Some(Box::new(mesh)),
        ..Service::default()
    };
    let op = TxnOp::Service {
        verb: CatalogVerb::Set,
        node: "n1".into(),
        service: Box::new(proxy.clone()),
    };
    for (names, wanted) in [(&["db"][..], false), (&["db", "web"], true)] {
        let rules = writes("service", names);
        let registers = may_register(&rules, vec![proxy.clone()], Vec::new());
        assert_eq!(registers, wanted, "{rules}");
        assert_eq!(may_transact(&store(), &rules, &op), wanted, "{rules}");
    }
}

#[test]
fn reusing_a_node_id_needs_write_access_to_the_existing_node() {
    let mut store = store();
    let with_id = |name: &str| {
        let mut registration = register(name, Vec::new(), Vec::new());
        registration.node.id = Some(Uuid::from_u128(0x51));
        registration
    };
    apply(&mut store, Command::Register(Box::new(with_id("other"))));
    let takeover = with_id("mine");
    let op = TxnOp::Node {
        verb: CatalogVerb::Set,
        node: Box::new(takeover.node.clone()),
    };
    let command = Command::Register(Box::new(takeover));
    for (names, wanted) in [(&["mine"][..], false), (&["mine", "other"], true)] {
        let rules = writes("node", names);
        let registers = holder(&rules).check_command(&store, &command).is_ok();
        assert_eq!(registers, wanted, "{rules}");
        assert_eq!(may_transact(&store, &rules, &op), wanted, "{rules}");
    }
}

#[test]
fn reusing_a_check_id_needs_permission_to_deregister_the_existing_check() {
    let check = Check {
        node: "n1".into(),
        check_id: "of-web".into(),
        service_id: "db1".into(),
        ..Check::default()
    };
    let db = Service {
        id: "db1".into(),
        service: "db".into(),
        ..Service::default()
    };
    let op = TxnOp::Check {
        verb: CatalogVerb::Set,
        check: Box::new(check.clone()),
    };

    let db_only = writes("service", &["db"]);
    let both = writes("service", &["db", "web"]);
    let with_node = format!("{db_only} {}", writes("node", &["n1"]));
    for (rules, wanted) in [(&db_only, false), (&both, true), (&with_node, true)] {
        for services in [Vec::new(), vec![db.clone()]] {
            let registers = may_register(rules, services, vec![check.clone()]);
            assert_eq!(registers, wanted, "{rules}");
        }
        assert_eq!(may_transact(&store(), rules, &op), wanted, "{rules}");
    }

    let new = Check {
        check_id: "new".into(),
        ..check
    };
    assert!(may_register(&db_only, Vec::new(), vec![new]));
}

#[test]
fn config_entry_needs_read_access_to_its_destination_services() {
    let web = writes("service", &["web"]);
    let reads = format!("{web} service \"db\" {{ policy = \"read\" }}");
    let resolver = |field: &str, value: Value| json!({"Kind": "service-resolver", "Name": "web", field: value});
    for entry in [
        resolver("Redirect", json!({"Service": "db"})),
        resolver("Failover", json!({"*": {"Service": "db"}})),
        resolver("Failover", json!({"*": {"Targets": [{"Service": "db"}]}})),
        json!({"Kind": "service-splitter", "Name": "web",
               "Splits": [{"Weight": 50}, {"Weight": 50, "Service": "db"}]}),
        json!({"Kind": "service-router", "Name": "web",
               "Routes": [{"Match": {"HTTP": {"PathPrefix": "/db"}}, "Destination": {"Service": "db"}}]}),
    ] {
        let command = set_entry(entry);
        assert!(!may(&web, &command), "{command:?}");
        assert!(may(&reads, &command), "{command:?}");
    }

    // Routing to the same service, or to a peer's service, needs no further permission.
    for entry in [
        resolver("Redirect", json!({"Service": "WEB", "Datacenter": "dc2"})),
        resolver("Failover", json!({"*": {"Datacenters": ["dc2"]}})),
        resolver(
            "Failover",
            json!({"*": {"Targets": [{"Service": "db", "Peer": "east"}]}}),
        ),
    ] {
        let command = set_entry(entry);
        assert!(may(&web, &command), "{command:?}");
    }

    let delete = Command::CheckedEntry(ConfigEntryCommand::Delete {
        kind: "service-resolver".into(),
        name: "web".into(),
        cas: None,
    });
    assert!(may(&web, &delete));
}

#[test]
fn reusing_an_intention_id_needs_write_access_to_its_destination() {
    let with_id = |destination: &str, id: &str| {
        let source = json!({"Name": "a", "Action": "allow", "LegacyID": id});
        set_entry(json!({"Kind": "service-intentions", "Name": destination, "Sources": [source]}))
    };
    let mut store = store();
    apply(&mut store, with_id("web", "of-web"));
    let both = "service_prefix \"\" { policy = \"read\" intentions = \"write\" }";
    let db_only = "service \"db\" { policy = \"read\" intentions = \"write\" }";
    let may = |rules: &str, command: Command| holder(rules).check_command(&store, &command).is_ok();
    assert!(!may(db_only, with_id("db", "of-web")));
    assert!(may(both, with_id("db", "of-web")));
    for id in ["", "of-db"] {
        assert!(may(db_only, with_id("db", id)), "{id:?}");
    }
    assert!(may(both, with_id("web", "of-web")), "its own id");
}

#[test]
fn reusing_a_prepared_query_id_needs_write_access_to_the_existing_query() {
    let mut store = store();
    let query = |name: &str| PreparedQuery {
        id: Uuid::from_u128(0x61),
        name: name.into(),
        ..PreparedQuery::default()
    };
    let create =
        |name: &str| Command::Prepared(PreparedQueryCommand::Create(Box::new(query(name))));
    apply(&mut store, create("theirs"));
    let holder = holder(&writes("query", &["mine"]));
    assert!(holder.check_command(&store, &create("mine")).is_err());
}

#[test]
fn node_write_permission_allows_only_status_changes_to_a_service_check() {
    use agent_state::CheckStatus::{Critical, Passing, Warning};
    let web = Service {
        id: "w".into(),
        service: "web".into(),
        ..Service::default()
    };
    let report = |status, services| {
        let check = Check {
            check_id: "up".into(),
            service_id: "w".into(),
            status,
            ..Check::default()
        };
        Command::Register(Box::new(Register {
            skip_node_update: true,
            ..register("n1", services, vec![check])
        }))
    };

    for (old, new, wanted) in [
        (Passing, Warning, true),
        (Passing, Critical, true),
        (Critical, Warning, true),
        (Warning, Passing, true),
        (Passing, Passing, false),
    ] {
        let mut store = store();
        apply(&mut store, report(old, vec![web.clone()]));
        let may = |node, services| {
            holder(&writes("node", &[node]))
                .check_command(&store, &report(new, services))
                .is_ok()
        };
        assert_eq!(may("n1", Vec::new()), wanted, "{old} to {new}");
        assert!(!may("n2", Vec::new()) && !may("n1", vec![web.clone()]));
    }
}

#[test]
fn node_write_permission_cannot_add_move_or_redefine_a_passing_service_check() {
    use agent_state::CheckStatus::{Critical, Passing};
    let service = |id: &str| Service {
        id: id.into(),
        service: id.into(),
        ..Service::default()
    };
    let check = |id: &str, service: &str, definition: &str, status| Check {
        check_id: id.into(),
        service_id: service.into(),
        definition: definition.into(),
        status,
        ..Check::default()
    };
    let command = |services, checks| {
        Command::Register(Box::new(Register {
            skip_node_update: true,
            ..register("n1", services, checks)
        }))
    };

    let probe = r#"{"TCP":"h:1"}"#;
    let failures = vec![
        check("up", "a", "", Critical),
        check("external", "a", probe, Critical),
    ];
    let mut store = store();
    apply(
        &mut store,
        command(vec![service("a"), service("b")], failures),
    );

    let token = holder(&writes("node", &["n1"]));
    let may = |checks| {
        token
            .check_command(&store, &command(Vec::new(), checks))
            .is_ok()
    };
    let recovery = check("up", "a", "", Passing);
    assert!(may(vec![recovery.clone()]));
    for other in [
        check("new", "a", "", Passing),
        check("up", "b", "", Passing),
        check("up", "a", probe, Passing),
        check("external", "a", "", Passing),
    ] {
        assert!(!may(vec![recovery.clone(), other.clone()]), "{other:?}");
    }
}

#[test]
fn empty_tagged_addresses_equal_missing_ones_and_need_no_node_write() {
    for (addresses, is_allowed) in [(json!({}), true), (json!({"wan": "a"}), false)] {
        let mut registration = register("n1", Vec::new(), Vec::new());
        let addresses = serde_json::from_value(addresses).unwrap();
        registration.node.tagged_addresses = agent_state::SmallMap::from_nullable(addresses);
        let command = Command::Register(Box::new(registration));
        assert_eq!(may(&writes("service", &["web"]), &command), is_allowed);
    }
}
