//! Tests that the canonical form depends only on the applied commands, and reflects every difference in the state.

use proptest::prelude::*;
use serde_json::json;

use super::*;

/// The rows by table.
fn canonical(store: &Store) -> BTreeMap<&'static str, Vec<u8>> {
    let mut tables = BTreeMap::<_, Vec<u8>>::new();
    store.canonical_rows(|table, row| tables.entry(table).or_default().extend(row));
    tables
}

/// The kind of a command, and two numbers that select its names and values.
type Step = (u8, usize, usize);

const KINDS: u8 = 30;

/// The commands of a step, covering every table. There are few names, so that commands collide; some names differ only in case.
fn commands((kind, a, b): Step, store: &Store, saved: &[u8]) -> Vec<Command> {
    let name = |n: usize| ["a", "A", "b", "a/c"][n % 4].to_owned();
    let id = |n: usize| Uuid::from_u128(10 + n as u128 % 3);
    let kv = |op| Command::Kv(KvCommand { key: name(a), op });
    let node = Node {
        id: [None, Some(id(b))][a / 4 % 2],
        node: name(a % 3),
        address: format!("10.0.0.{}", b % 2),
        ..Node::default()
    };
    let service = Service {
        id: name(b),
        service: name(b / 4),
        ..Service::default()
    };
    let register = |services, checks| {
        Command::Register(Box::new(Register {
            node: node.clone(),
            skip_node_update: false,
            services,
            checks,
        }))
    };
    let entry = |entry| {
        let entry = Box::new(agent_entries::read(entry).unwrap());
        Command::CheckedEntry(ConfigEntryCommand::Set { entry, cas: None })
    };
    let command = match kind {
        0 => kv(KvOp::Set(write(&name(b)))),
        1 => kv(KvOp::Lock {
            write: write("held"),
            session: id(b),
        }),
        2 => kv([KvOp::Delete, KvOp::DeleteTree][b % 2].clone()),
        3 => Command::ReapTombstones {
            up_to: store.last_index().saturating_sub(a as u64),
        },
        4 => register(vec![], vec![serf(CheckStatus::Passing)]),
        5 => register(vec![], vec![serf(CheckStatus::Critical)]),
        6 => register(vec![service], vec![]),
        7 => {
            let mesh = Mesh {
                destination: name(a),
                ..Mesh::default()
            };
            let sidecar = Service {
                kind: "connect-proxy".into(),
                mesh: Some(Box::new(mesh)),
                ..service
            };
            register(vec![sidecar], vec![])
        }
        8 => {
            let check = Check {
                check_id: name(a / 3),
                service_id: service.id,
                ..Check::default()
            };
            register(vec![], vec![check])
        }
        9 => {
            let check = Check {
                check_id: name(b),
                kind: "session".into(),
                definition: r#"{"SessionName":""}"#.into(),
                ..Check::default()
            };
            register(vec![], vec![check])
        }
        10 => Command::Deregister(Deregister::Node { node: node.node }),
        11 => Command::Deregister(Deregister::Service {
            node: node.node,
            id: service.id,
        }),
        12 => {
            let behavior = [Behavior::Release, Behavior::Delete][b / 3 % 2];
            let checks = &[SERF_HEALTH][..a / 3 % 2];
            Command::SessionCreate(Box::new(new_session(id(b), &node.node, behavior, checks)))
        }
        13 => Command::SessionDestroy { id: id(b) },
        14 => Command::EndLockDelays(store.lock_delays().map(|(key, _)| key).take(1).collect()),
        15 => Command::Txn(vec![TxnOp::Service {
            verb: [CatalogVerb::Set, CatalogVerb::Delete][a / 3 % 2],
            node: node.node,
            service: Box::new(service),
        }]),
        16 => {
            entry(json!({"Kind": "service-resolver", "Name": name(a % 3), "ConnectTimeout": "1s"}))
        }
        17 => entry(
            json!({"Kind": "terminating-gateway", "Name": "g", "Services": [{"Name": name(a % 3)}]}),
        ),
        18 => Command::CheckedEntry(ConfigEntryCommand::Delete {
            kind: "service-resolver".into(),
            name: name(a),
            cas: None,
        }),
        19 => [
            Command::Virtual(VirtualIpCommand::Begin),
            Command::BeginSessionChecks,
            Command::SetClusterId(id(b)),
            Command::Noop,
            Command::Virtual(VirtualIpCommand::Retain),
        ][a % 5]
            .clone(),
        20 => Command::Prepared(PreparedQueryCommand::Create(Box::new(PreparedQuery {
            id: id(a),
            name: name(b),
            ..PreparedQuery::default()
        }))),
        21 => Command::Prepared(PreparedQueryCommand::Delete(id(a))),
        22 => Command::SetCoordinates(vec![NodeCoordinate {
            node: node.node,
            place: Default::default(),
        }]),
        23 => {
            let token = AclToken {
                accessor: id(a),
                secret: format!("secret {}", a % 3),
                name: ["", "named"][b % 2].into(),
                ..AclToken::default()
            };
            Command::Acl(AclCommand::set_token(Box::new(token), 0))
        }
        24 => Command::Acl(AclCommand::DeleteTokens(vec![id(a)])),
        25 => Command::Acl(AclCommand::SetPolicy {
            policy: Box::new(AclPolicy {
                id: id(a),
                name: name(b % 3),
                ..AclPolicy::default()
            }),
            cas: 0,
        }),
        26 => Command::Ca(CaCommand::Set {
            config: Box::default(),
            roots: vec![CaRoot {
                id: name(a),
                active: true,
                ..CaRoot::default()
            }],
            cas: store.ca_index(),
        }),
        27 => Command::SetAutopilot {
            config: Box::default(),
            cas: None,
        },
        28 => Command::History(Box::new(HistoryEntry {
            unix_ms: 5,
            event: HistoryEvent::Leader,
            raft_id: a as u64,
            node: name(a),
            text: String::new(),
            evidence: String::new(),
            index: 0,
        })),
        _ => {
            let id = id(a);
            let bytes = saved.to_vec().into();
            let crc32c = crc32c::crc32c(saved);
            let number = 0;
            let parts = 1;
            let part = RestoreCommand::Part { id, number, bytes };
            let commit = RestoreCommand::Commit { id, parts, crc32c };
            return vec![Command::Restore(part), Command::Restore(commit)];
        }
    };
    vec![command]
}

fn apply(store: &mut Store, command: Command) {
    let index = store.last_index() + 1;
    let unix_ms = index * 1000;
    let stamped = Stamped::decode(&Stamped { unix_ms, command }.encode());
    store.apply(index, &stamped.unwrap());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn snapshots_at_any_moment_do_not_change_the_canonical_form(
        steps in prop::collection::vec(((0..KINDS, 0..24_usize, 0..24_usize), any::<bool>()), 1..80),
    ) {
        // One server only applies the log, one restarts from its own snapshot, and one installs the first server's snapshot.
        let mut servers: [Store; 3] = Default::default();
        let mut saved = Store::default().encode();
        for (step, takes_snapshot) in steps {
            for command in commands(step, &servers[0], &saved) {
                servers.iter_mut().for_each(|store| apply(store, command.clone()));
                if takes_snapshot {
                    servers[1] = Store::decode(&servers[1].encode()).unwrap();
                }
                if step.1 % 8 == 0 {
                    servers[2] = Store::decode(&servers[0].encode()).unwrap();
                }
                let expected = canonical(&servers[0]);
                prop_assert_eq!(&canonical(&servers[1]), &expected, "{:?}", command);
                prop_assert_eq!(&canonical(&servers[2]), &expected, "{:?}", command);
            }
            if step.2 % 8 == 0 {
                saved = servers[0].without_history().encode();
            }
        }
    }

    #[test]
    fn canonical_form_changes_exactly_when_a_command_changes_the_store(
        steps in prop::collection::vec((0..KINDS, 0..24_usize, 0..24_usize), 1..60),
    ) {
        let mut store = Store::default();
        let saved = Store::default().encode();
        for step in steps {
            for command in commands(step, &store, &saved) {
                let mut skipping = store.clone();
                skipping.advance(store.last_index() + 1);
                apply(&mut store, command.clone());
                let is_same = canonical(&store) == canonical(&skipping);
                prop_assert_eq!(is_same, store == skipping, "{:?}", command);
            }
        }
    }
}

#[test]
fn canonical_form_includes_the_primary_datacenter_and_virtual_ip_retention() {
    let mut store = Store::default();
    let before = canonical(&store);
    let primary = crate::PrimaryLineage {
        datacenter: "dc1".to_owned(),
        clusters: vec![Uuid::from_u128(1)],
    };
    let commands = [
        Command::SetPrimary(Box::new(primary)),
        Command::Virtual(crate::VirtualIpCommand::Retain),
    ];
    for (index, command) in (1..).zip(commands) {
        store.apply(
            index,
            &crate::Stamped {
                unix_ms: 0,
                command,
            },
        );
    }
    let after = canonical(&store);
    for table in ["primary-datacenter", "virtual-ips"] {
        assert_ne!(before.get(table), after.get(table), "{table}");
    }
}
