//! Tests of virtual IPs and of config entry consistency, across sequences of changes.

use std::collections::BTreeSet;

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

fn sidecar(service: &str) -> Service {
    Service {
        kind: "connect-proxy".into(),
        id: format!("{service}-proxy"),
        service: format!("{service}-proxy"),
        port: 20000,
        mesh: Some(Box::new(Mesh {
            destination: service.into(),
            ..Mesh::default()
        })),
        ..Service::default()
    }
}

fn set(entry: Value) -> Command {
    let entry = Box::new(agent_entries::read(entry).unwrap());
    Command::CheckedEntry(ConfigEntryCommand::Set { entry, cas: None })
}

fn delete(kind: &str, name: &str) -> Command {
    let kind = kind.to_owned();
    let name = name.to_owned();
    let cas = None;
    Command::CheckedEntry(ConfigEntryCommand::Delete { kind, name, cas })
}

fn begin() -> Command {
    Command::Virtual(VirtualIpCommand::Begin)
}

#[test]
fn intention_write_does_not_wake_queries_for_chains_or_other_entry_kinds() {
    let entry = |kind: &str| Query::Entry {
        kind: kind.to_owned(),
        name: "web".to_owned(),
    };
    let chain = Query::Chain(Box::default());
    let queries = [
        chain,
        entry("service-defaults"),
        entry("service-intentions"),
    ];
    let mut f = Fixture::new();
    f.apply(set(json!({"Kind": "service-defaults", "Name": "web"})));
    let sources = json!([{"Name": "api", "Action": "allow"}]);
    f.apply(set(
        json!({"Kind": "service-intentions", "Name": "web", "Sources": sources}),
    ));
    assert_eq!(queries.each_ref().map(|query| f.shown(query)), [2, 2, 2]);
    assert_eq!(queries.each_ref().map(|query| f.changed(query)), [1, 1, 2]);
    f.apply(delete("service-defaults", "web"));
    assert_eq!(queries.each_ref().map(|query| f.changed(query)), [3, 3, 2]);
}

impl Fixture {
    fn address(&self, service: &str) -> Option<String> {
        let service = service.to_owned();
        match self.store.query(&Query::VirtualIp { service }) {
            Answer::VirtualIp(found) => found.map(|ips| ips.address().to_string()),
            other => panic!("{other:?}"),
        }
    }

    /// The virtual IPs in the tagged addresses of a service's sidecars.
    fn rows_show(&self, service: &str) -> Vec<String> {
        let query = Query::MeshHealth {
            service: service.to_owned(),
            tags: Vec::new(),
            passing: false,
        };
        let Answer::ServiceHealth(found) = self.store.query(&query) else {
            panic!("unexpected answer type");
        };
        let shown = found
            .iter()
            .filter_map(|row| row.service.tagged_addresses.get(CONSUL_VIRTUAL));
        shown.map(|address| address.address.clone()).collect()
    }
}

/// Only the leader may be stricter: a stricter state machine would change the outcome of old log entries.
#[test]
fn leader_refuses_a_conflicting_config_entry_that_the_state_machine_would_accept() {
    let mut f = Fixture::new();
    let defaults = |name: &str, protocol: &str| {
        set(json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol}))
    };
    let splits = json!([{"Weight": 100, "Service": "db"}]);
    let routes = json!([{"Destination": {"Service": "cache"}}]);
    let sources = json!([{"Name": "*", "Action": "allow"}]);
    for command in [
        defaults("db", "grpc"),
        defaults("web", "grpc"),
        set(json!({"Kind": "service-splitter", "Name": "cache", "Splits": splits})),
        set(json!({"Kind": "service-router", "Name": "web", "Routes": routes})),
        set(json!({"Kind": "service-intentions", "Name": "web", "Sources": sources})),
    ] {
        assert_eq!(f.apply(command), Outcome::Bool(true));
    }
    let change = |command: Command| {
        let unix_ms = u64::MAX;
        Stamped::config_entry_change(&Stamped { unix_ms, command }.encode())
    };
    assert_eq!(change(begin()), None);
    let harmless = change(defaults("other", "http")).unwrap();
    assert_eq!(f.store.refuse_entry(&harmless), None);
    let breaking = defaults("db", "http");
    let refused = f.store.refuse_entry(&change(breaking.clone()).unwrap());
    let Some(Outcome::Error { code, .. }) = refused else {
        panic!("{refused:?}");
    };
    assert_eq!(code, Refusal::InvalidEntry);
    assert_eq!(f.apply(breaking), Outcome::Bool(true));
}

#[test]
fn old_log_without_virtual_ips_replays_unchanged() {
    let mut f = Fixture::new();
    f.register("n", vec![sidecar("web")], vec![]);
    // Config entries from old logs need not be consistent.
    let splitter = json!({"Kind": "service-splitter", "Name": "db", "Splits": [{"Weight": 100}]});
    let entry = Box::new(agent_entries::read(splitter.clone()).unwrap());
    let outcome = f.apply(Command::Entry(ConfigEntryCommand::Set { entry, cas: None }));
    assert_eq!(outcome, Outcome::Bool(true));
    assert_eq!((f.address("web"), f.rows_show("web")), (None, Vec::new()));
    f.apply(begin());
    // Addresses are assigned in name order, so that every server assigns the same ones.
    assert_eq!(f.address("db").as_deref(), Some("240.0.0.1"));
    assert_eq!(f.address("WEB").as_deref(), Some("240.0.0.2"));
    assert_eq!(f.rows_show("web"), ["240.0.0.2"]);
    let Outcome::Error { code, .. } = f.apply(set(
        json!({"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 100}]}),
    )) else {
        panic!("a splitter without a protocol was accepted");
    };
    assert_eq!(code, Refusal::InvalidEntry);
}

#[test]
fn registrations_cannot_set_a_virtual_ip() {
    let mut f = Fixture::new();
    f.apply(begin());
    let mut service = sidecar("web");
    let own = ServiceAddress {
        address: "240.9.9.9".into(),
        port: 1,
    };
    service.tagged_addresses.insert(CONSUL_VIRTUAL.into(), own);
    f.register("n", vec![service.clone()], vec![]);
    assert_eq!(f.rows_show("web"), ["240.0.0.1"]);
    let index = f.store.last_index();
    f.register("n", vec![service], vec![]);
    let query = Query::MeshHealth {
        service: "web".into(),
        tags: Vec::new(),
        passing: false,
    };
    assert_eq!(f.store.changed_index(&query), index);
    // A proxy that is registered again for another service gets that service's virtual IP.
    let other = Service {
        id: "web-proxy".into(),
        ..sidecar("api")
    };
    f.register("n", vec![other], vec![]);
    assert_eq!(
        (f.address("web"), f.rows_show("api")),
        (None, vec!["240.0.0.2".to_owned()])
    );
}

#[test]
fn failed_transaction_assigns_no_virtual_ip() {
    let mut f = Fixture::new();
    f.apply(begin());
    f.node("n");
    let verb = CatalogVerb::Set;
    let node = "n".to_owned();
    let good = TxnOp::Service {
        verb,
        node,
        service: Box::new(sidecar("web")),
    };
    let bad = TxnOp::Kv(KvCommand {
        key: "k".into(),
        op: KvOp::DeleteCas { index: 99 },
    });
    f.set("k", "v");
    assert!(matches!(
        f.apply(Command::Txn(vec![good.clone(), bad])),
        Outcome::TxnFailed(_)
    ));
    assert_eq!(f.address("web"), None);
    assert!(matches!(f.apply(Command::Txn(vec![good])), Outcome::Txn(_)));
    assert_eq!(f.rows_show("web"), ["240.0.0.1"]);
}

#[derive(Debug, Clone)]
enum Step {
    Begin,
    Register(&'static str, &'static str),
    Deregister(&'static str, &'static str),
    DropNode(&'static str),
    Resolver(&'static str),
    NoResolver(&'static str),
    Gateway(&'static str),
    NoGateway,
}

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let name = || prop::sample::select(NAMES.to_vec());
    let node = || prop::sample::select(vec!["n1", "n2"]);
    let step = prop_oneof![
        Just(Step::Begin),
        (node(), name()).prop_map(|(node, name)| Step::Register(node, name)),
        (node(), name()).prop_map(|(node, name)| Step::Register(node, name)),
        (node(), name()).prop_map(|(node, name)| Step::Deregister(node, name)),
        node().prop_map(Step::DropNode),
        name().prop_map(Step::Resolver),
        name().prop_map(Step::NoResolver),
        name().prop_map(Step::Gateway),
        Just(Step::NoGateway),
    ];
    prop::collection::vec(step, 0..24)
}

proptest! {
    /// Every service in the mesh has a unique virtual IP, which its sidecars show. Other services have none.
    #[test]
    fn virtual_ip_is_assigned_and_released_as_a_service_joins_and_leaves_the_mesh(steps in steps()) {
        let mut f = Fixture::new();
        let mut begun = false;
        let mut instances = BTreeSet::new();
        let mut resolvers = BTreeSet::new();
        let mut gateway = None;
        for step in steps {
            match step {
                Step::Begin => {
                    f.apply(begin());
                    begun = true;
                }
                Step::Register(node, name) => {
                    f.register(node, vec![sidecar(name)], vec![]);
                    instances.insert((node, name));
                }
                Step::Deregister(node, name) => {
                    let id = format!("{name}-proxy");
                    let service = Deregister::Service { node: node.into(), id };
                    f.apply(Command::Deregister(service));
                    instances.remove(&(node, name));
                }
                Step::DropNode(node) => {
                    f.apply(Command::Deregister(Deregister::Node { node: node.into() }));
                    instances.retain(|(other, _)| *other != node);
                }
                Step::Resolver(name) => {
                    f.apply(set(json!({"Kind": "service-resolver", "Name": name, "ConnectTimeout": "1s"})));
                    resolvers.insert(name);
                }
                Step::NoResolver(name) => {
                    f.apply(delete("service-resolver", name));
                    resolvers.remove(name);
                }
                Step::Gateway(name) => {
                    f.apply(set(json!({"Kind": "terminating-gateway", "Name": "g", "Services": [{"Name": name}, {"Name": "*"}]})));
                    gateway = Some(name);
                }
                Step::NoGateway => {
                    f.apply(delete("terminating-gateway", "g"));
                    gateway = None;
                }
            }
            let mut seen = BTreeSet::new();
            for name in NAMES {
                let count = instances.iter().filter(|(_, other)| *other == name).count();
                let needs = begun && (count > 0 || resolvers.contains(name) || gateway == Some(name));
                let address = f.address(name);
                prop_assert_eq!(address.is_some(), needs, "{}", name);
                if let Some(address) = address {
                    prop_assert_eq!(f.rows_show(name), vec![address.clone(); count]);
                    prop_assert!(seen.insert(address));
                }
            }
        }
    }
}

#[test]
fn virtual_ip_is_retained_while_the_service_has_an_instance_or_a_config_entry() {
    let mut f = Fixture::new();
    f.apply(begin());
    // Each registration replaces the proxy or the instance before it.
    let proxy = |of: &str| Service {
        id: "proxy".into(),
        ..sidecar(of)
    };
    let instance = |of: &str| Service {
        id: "instance".into(),
        service: of.into(),
        ..Service::default()
    };
    f.register("n", vec![proxy("old"), instance("old")], vec![]);
    f.register("n", vec![proxy("web")], vec![]);
    assert_eq!(f.address("old"), None, "not retained before the command");
    assert!(!f.store.needs_retained_virtual_ips());
    f.apply(set(
        json!({"Kind": "service-defaults", "Name": "db", "Mode": "transparent"}),
    ));
    assert!(f.store.needs_retained_virtual_ips());
    f.apply(Command::Virtual(VirtualIpCommand::Retain));
    assert!(!f.store.needs_retained_virtual_ips());
    assert!(!f.store.without_history().uses(crate::Feature::RetainedIps));

    f.register("n", vec![proxy("db"), instance("Web")], vec![]);
    f.register("n", vec![proxy("api")], vec![]);
    assert_eq!(f.address("web").as_deref(), Some("240.0.0.1"));
    assert_eq!(f.address("db").as_deref(), Some("240.0.0.2"));
    f.register("n", vec![instance("api")], vec![]);
    f.apply(delete("service-defaults", "db"));
    assert_eq!((f.address("web"), f.address("db")), (None, None));
}

#[test]
fn list_of_one_kind_is_woken_only_by_its_own_kind_unless_it_has_a_status() {
    let lists =
        ["service-defaults", "service-resolver", "http-route", ""].map(|kind| Query::Entries {
            kind: kind.to_owned(),
        });
    let mut f = Fixture::new();
    f.apply(set(json!({"Kind": "service-defaults", "Name": "web"})));
    f.apply(set(json!({"Kind": "service-resolver", "Name": "web"})));
    assert_eq!(lists.each_ref().map(|list| f.shown(list)), [2; 4]);
    assert_eq!(lists.each_ref().map(|list| f.changed(list)), [1, 2, 2, 2]);
    f.apply(delete("service-defaults", "web"));
    assert_eq!(lists.each_ref().map(|list| f.changed(list)), [3, 2, 3, 3]);
}
