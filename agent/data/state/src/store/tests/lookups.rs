//! Tests of the catalog's derived indexes and of the cost estimates.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

const STATUSES: [CheckStatus; 3] = [
    CheckStatus::Passing,
    CheckStatus::Warning,
    CheckStatus::Critical,
];

/// The last two are the same address.
const ADDRESSES: [&str; 4] = ["", "10.0.0.9", "fe80::1", "FE80:0::1"];

fn instance(id: u8, name: &str, tags: &[&str], port: u16) -> Service {
    Service {
        id: format!("i{id}"),
        service: name.to_owned(),
        tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
        port,
        ..Service::default()
    }
}

fn names() -> Query {
    Query::Services {
        meta: BTreeMap::new(),
    }
}

fn in_state(state: &str) -> Query {
    Query::StateChecks {
        state: state.to_owned(),
    }
}

fn change(f: &mut Fixture, (kind, node, id, choice): (u8, u8, u8, usize)) {
    let node = ["a", "B", "c"][usize::from(node)].to_owned();
    let check_id = ["c0", "c1", SERF_HEALTH][usize::from(id)].to_owned();
    let removal = match kind {
        0..=2 => {
            let tags = [&[][..], &["x"], &["x", "y", "x"]][choice % 3];
            let service = instance(id, ["web", "Web", "db"][choice / 3], tags, kind.into());
            let service = Service {
                kind: ["", "connect-proxy", "mesh-gateway"][(choice + usize::from(kind)) % 3]
                    .to_owned(),
                address: ADDRESSES[choice % 4].to_owned(),
                ..service
            };
            f.register(&node, vec![service], Vec::new());
            return;
        }
        3..=5 => {
            let check = Check {
                check_id,
                status: STATUSES[choice % 3],
                service_id: ["", "i0", "i1"][choice / 3].to_owned(),
                output: kind.to_string(),
                name: ["", "ping"][usize::from(kind) % 2].to_owned(),
                ..Check::default()
            };
            f.register(&node, Vec::new(), vec![check]);
            return;
        }
        6 => Deregister::Service {
            node,
            id: format!("i{id}"),
        },
        7 => Deregister::Check { node, id: check_id },
        8 => {
            let address = ADDRESSES[choice % 4].to_owned();
            f.apply(Command::Register(Box::new(Register {
                node: Node {
                    node,
                    address,
                    ..Node::default()
                },
                skip_node_update: false,
                services: Vec::new(),
                checks: Vec::new(),
            })));
            return;
        }
        _ => Deregister::Node { node },
    };
    f.apply(Command::Deregister(removal));
}

/// Compares the answers that come from counts and from the index of addresses with a scan of all nodes.
fn assert_derived_answers(store: &Store, nodes: &[NodeInfo]) {
    for summary in [CatalogSummary::Usage, CatalogSummary::Overview] {
        assert_eq!(
            store.query(&Query::CatalogSummary(summary)),
            summary.of(nodes)
        );
    }

    let agentless = store
        .proxies()
        .filter(|proxy| proxy.is_running && !proxy.has_agent);
    assert_eq!(store.agentless_proxies(), agentless.count());

    for spellings in [&ADDRESSES[1..2], &ADDRESSES[2..]] {
        let is_match = |address: &str| spellings.contains(&address);
        let services = nodes.iter().flat_map(|info| &info.services);
        let scanned = Answer::AddressOwners {
            nodes: nodes
                .iter()
                .map(|info| info.node.clone())
                .filter(|node| is_match(&node.address))
                .collect(),
            services: services
                .filter(|service| is_match(&service.address))
                .cloned()
                .collect(),
        };
        let address = spellings[0].to_owned();
        assert_eq!(store.query(&Query::AddressOwners { address }), scanned);
    }

    for status in STATUSES {
        let state = status.as_str().to_owned();
        let with_meta = Query::ChecksWithMeta {
            service: None,
            state,
            meta: BTreeMap::new(),
        };
        assert_eq!(
            store.query(&with_meta),
            store.query(&in_state(status.as_str()))
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn catalog_lookups_match_a_full_scan_and_wake_queries_exactly_on_changes(
        steps in prop::collection::vec((0..10_u8, 0..3_u8, 0..3_u8, 0..9_usize), 1..40),
    ) {
        let mut f = Fixture::new();
        for step in steps {
            let before = f.store.clone();
            change(&mut f, step);
            let Answer::NodeInfos(nodes) = f.store.query(&Query::NodeInfos { node: None }) else { panic!() };
            assert_derived_answers(&f.store, &nodes);
            let mut scanned: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
            let services: Vec<_> = nodes.iter().flat_map(|node| &node.services).collect();
            for service in &services {
                scanned.entry(service.service.clone()).or_default().extend(service.tags.to_vec());
            }
            prop_assert_eq!(f.store.query(&names()), Answer::Services(scanned));
            prop_assert_eq!(f.store.counts().service_instances, services.len());
            let of_gossip = nodes.iter().filter(|node| node.checks.iter().any(|check| check.check_id == SERF_HEALTH));
            let of_gossip: Vec<_> = of_gossip.map(|node| node.node.node.to_lowercase()).collect();
            prop_assert_eq!(f.store.gossip_nodes_after("").collect::<Vec<_>>(), of_gossip);
            for status in STATUSES {
                let checks = nodes.iter().flat_map(|node| &node.checks).filter(|check| check.status == status);
                prop_assert_eq!(f.store.query(&in_state(status.as_str())), Answer::Checks(checks.cloned().collect()));
            }
            for query in STATUSES.map(|status| in_state(status.as_str())).into_iter().chain([names()]) {
                let wakes = f.changed(&query) == f.store.last_index();
                prop_assert_eq!(wakes, before.query(&query) != f.store.query(&query), "{:?}", query);
                let restored = Store::decode(&f.store.encode()).unwrap();
                prop_assert!((f.changed(&query)..=f.shown(&query)).contains(&restored.changed_index(&query)));
            }
        }
    }
}

#[test]
fn query_cost_depends_on_the_matching_rows_not_on_the_catalog_size() {
    let mut f = Fixture::new();
    let many = (0..=SMALL_ROWS_MAX).map(|id| Service {
        id: id.to_string(),
        ..instance(0, "big", &[], 1)
    });
    f.register(
        "n",
        many.chain([instance(0, "small", &[], 1)]).collect(),
        Vec::new(),
    );
    let of = |service: &str| Query::ServiceChecks {
        service: service.to_owned(),
    };
    assert!(f.store.is_large(&of("BIG")) && f.store.is_large(&Query::NodeInfos { node: None }));
    for query in [of("small"), names(), in_state("critical"), list("")] {
        assert!(!f.store.is_large(&query), "{query:?}");
    }
}

#[test]
fn cost_of_key_lists_and_deletes_depends_on_the_prefix() {
    let mut store = Store::default();
    let command = |key: &str, op| {
        Command::Kv(KvCommand {
            key: key.to_owned(),
            op,
        })
    };
    for index in 1..5000 {
        let command = command(&format!("many/{index}"), KvOp::Set(write("")));
        store.apply(
            index,
            &Stamped {
                unix_ms: 0,
                command,
            },
        );
    }
    assert!(store.is_large(&list("many/")));
    assert!(!store.is_large(&list("many/499")));
    let folders = Query::KvKeys {
        prefix: String::new(),
        separator: "/".into(),
    };
    assert_eq!(store.rows(&folders), 1);
    assert!(store.is_slow(&command("many/", KvOp::DeleteTree)));
    assert!(!store.is_slow(&command("many/499", KvOp::DeleteTree)));
    assert!(!store.is_slow(&command("many/", KvOp::Delete)));
}

#[test]
fn even_the_first_config_entry_write_is_classified_as_slow() {
    let entry = serde_json::json!({"Kind": "service-defaults", "Name": "web"});
    let entry = Box::new(agent_entries::read(entry).unwrap());
    let write = Command::CheckedEntry(crate::ConfigEntryCommand::Set { entry, cas: None });
    assert!(Store::default().is_slow(&write));
}

#[test]
fn checks_by_node_metadata_follow_a_renamed_instance_under_a_new_index() {
    let of = |service: &str| Query::ChecksWithMeta {
        service: Some(service.to_owned()),
        state: "any".to_owned(),
        meta: BTreeMap::new(),
    };
    let check = Check {
        check_id: "c".to_owned(),
        service_id: "i0".to_owned(),
        ..Check::default()
    };
    let mut f = Fixture::new();
    f.register(
        "a",
        vec![instance(0, "old", &[], 1), instance(1, "old", &[], 1)],
        vec![check],
    );
    let before = f.changed(&of("old"));

    f.register("a", vec![instance(0, "new", &[], 1)], Vec::new());
    for service in ["old", "new"] {
        let plain = Query::ServiceChecks {
            service: service.to_owned(),
        };
        assert_eq!(
            f.store.query(&of(service)),
            f.store.query(&plain),
            "{service}"
        );
    }
    assert!(f.changed(&of("old")) > before);
}
