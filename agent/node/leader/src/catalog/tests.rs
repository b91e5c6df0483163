use std::collections::BTreeMap;

use tokio::time::Instant;

use super::queue::{RETURN_TIME, SLICE};
use super::*;
use agent_gossip::Event;
use agent_state::{Outcome, Session, Stamped};

fn member(n: u8, role: &str, status: Status) -> Arc<Member> {
    let tags = [
        ("role", role),
        ("dc", "dc1"),
        ("port", "8300"),
        ("build", "1.19.0:"),
    ];
    Arc::new(Member {
        name: format!("N{n}"),
        id: Uuid::from_u128(n.into()),
        addr: ([127, 0, 0, n], 8301).into(),
        generation: 1,
        status,
        tags: tags.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
    })
}

/// The same member with another node id, as after the loss of its data directory.
fn with_id(member: &Arc<Member>, id: u128) -> Arc<Member> {
    Arc::new(Member {
        id: Uuid::from_u128(id),
        ..Member::clone(member)
    })
}

fn apply(store: &mut Store, command: Command) -> Outcome {
    let index = store.last_index() + 1;
    let unix_ms = 0;
    store.apply(index, &Stamped { unix_ms, command })
}

fn next(store: &Store, members: &[Arc<Member>]) -> Option<NodeChange> {
    next_unless(store, members, &[])
}

/// The first change of a leader that no longer waits for nodes.
fn next_unless(store: &Store, members: &[Arc<Member>], paused: &[&str]) -> Option<NodeChange> {
    let members = members.iter().cloned().collect();
    let now = Instant::now();
    let is_paused = |name: &str| paused.contains(&name);
    let mut queue = Queue::new(&members, now);
    let changes = queue.next_changes(&members, "dc1", store, now + RETURN_TIME, is_paused);
    changes.into_iter().next()
}

/// Applies commands until the catalog matches gossip, and returns their number. None may be refused.
fn settle(store: &mut Store, members: &[Arc<Member>]) -> usize {
    for n in 0..100 {
        let Some(change) = next(store, members) else {
            return n;
        };
        assert_eq!(apply(store, change.command), Outcome::Done);
    }
    panic!("the catalog never agrees with gossip");
}

fn node_id(store: &Store, name: &str) -> Option<u128> {
    let node = name.to_owned();
    let node = store.read(&queries::node(node));
    node?.id.map(|id| id.as_u128())
}

/// A node that an API client registered, without a gossip member.
fn external(name: &str, id: Option<u128>) -> Command {
    Command::Register(Box::new(Register {
        node: Node {
            id: id.map(Uuid::from_u128),
            node: name.to_owned(),
            address: "10.0.0.1".to_owned(),
            ..Node::default()
        },
        skip_node_update: false,
        services: vec![],
        checks: vec![],
    }))
}

fn names(store: &Store) -> Vec<String> {
    let nodes = store.read(&queries::nodes(BTreeMap::new()));
    nodes.iter().map(|node| node.node.clone()).collect()
}

#[test]
fn members_are_registered_once() {
    let members = [
        member(1, "consul", Status::Alive),
        member(2, "node", Status::Alive),
    ];
    let mut store = Store::default();
    assert_eq!(settle(&mut store, &members), 2);
    assert_eq!(names(&store), ["N1", "N2"]);
    let servers = store.read(&queries::service_nodes("consul".into(), Vec::new()));
    assert_eq!(
        servers.len(),
        1,
        "a client is no instance of the consul service"
    );
    assert_eq!(settle(&mut store, &members), 0);
}

/// The agent of a new member registers itself while the leader does.
#[test]
fn a_new_member_keeps_the_metadata_that_its_agent_has_written() {
    let members = [member(1, "node", Status::Alive)];
    let mut store = Store::default();
    let decided = next(&store, &members).unwrap();
    let meta = BTreeMap::from([("rack".to_owned(), "7".to_owned())]);
    let own = Register {
        node: Node {
            id: Some(members[0].id),
            node: "N1".to_owned(),
            address: "127.0.0.1".to_owned(),
            meta: meta.clone().into(),
            ..Node::default()
        },
        skip_node_update: false,
        services: vec![],
        checks: vec![],
    };
    apply(&mut store, Command::Register(Box::new(own)));
    assert_eq!(apply(&mut store, decided.command), Outcome::Done);
    settle(&mut store, &members);
    let found = store.read(&queries::nodes(meta));
    assert_eq!(found.len(), 1);
}

#[test]
fn serf_health_check_follows_the_gossip_status_of_its_member() {
    let mut store = Store::default();
    settle(&mut store, &[member(1, "consul", Status::Alive)]);
    for (status, health) in [
        (Status::Failed, CheckStatus::Critical),
        (Status::Alive, CheckStatus::Passing),
    ] {
        let changed = member(1, "consul", status);
        let event = next(&store, std::slice::from_ref(&changed)).and_then(|change| change.event);
        let word = if health == CheckStatus::Passing {
            "alive"
        } else {
            "critical"
        };
        assert_eq!(event.map(|event| event.contains(word)), Some(true));
        assert_eq!(settle(&mut store, &[changed]), 1);
        assert_eq!(serf_health(&store, "N1").unwrap().status, health);
    }
}

#[test]
fn members_that_left_are_deregistered_and_external_nodes_stay() {
    let mut store = Store::default();
    settle(
        &mut store,
        &[
            member(1, "consul", Status::Alive),
            member(2, "node", Status::Alive),
            member(3, "node", Status::Alive),
        ],
    );
    apply(&mut store, external("external", None));
    settle(
        &mut store,
        &[
            member(1, "consul", Status::Alive),
            member(2, "node", Status::Left),
        ],
    );
    assert_eq!(names(&store), ["external", "N1"]);
}

#[test]
fn members_of_another_datacenter_are_not_registered() {
    let mut foreign = (*member(1, "consul", Status::Alive)).clone();
    foreign.tags.insert("dc", "dc2");
    assert_eq!(next(&Store::default(), &[Arc::new(foreign)]), None);
}

#[test]
fn member_takes_over_the_name_of_a_catalog_node_that_is_gone() {
    let former = member(1, "consul", Status::Alive);
    for status in [Status::Alive, Status::Failed] {
        // The row says that the former node is alive, as in the snapshot of another cluster.
        let mut store = Store::default();
        settle(&mut store, std::slice::from_ref(&former));
        let session = Session {
            node_checks: vec![SERF_HEALTH.to_owned()],
            ..Session::plain(Uuid::from_u128(9), "N1")
        };
        let created = apply(&mut store, Command::SessionCreate(Box::new(session)));
        assert!(matches!(created, Outcome::SessionId(_)), "{created}");

        let successor = with_id(&member(1, "consul", status), 50);
        assert_eq!(settle(&mut store, &[successor]), 2);
        assert_eq!(node_id(&store, "N1"), Some(50));
        assert_eq!(
            store.read(&queries::sessions()).len(),
            0,
            "they depended on the old node"
        );
    }
}

#[test]
fn member_takes_over_the_name_of_a_catalog_node_without_a_serf_health_check() {
    let mut store = Store::default();
    apply(&mut store, external("n1", Some(70)));
    settle(&mut store, &[member(1, "node", Status::Alive)]);
    assert_eq!(
        (names(&store), node_id(&store, "N1")),
        (vec!["N1".to_owned()], Some(1))
    );
}

#[test]
fn two_members_can_swap_their_names() {
    let first = member(1, "node", Status::Alive);
    let second = member(2, "node", Status::Alive);
    let mut store = Store::default();
    settle(&mut store, &[first.clone(), second.clone()]);
    settle(&mut store, &[with_id(&first, 2), with_id(&second, 1)]);
    assert_eq!(
        (node_id(&store, "N1"), node_id(&store, "N2")),
        (Some(2), Some(1))
    );
}

#[test]
fn dead_members_with_the_same_name_do_not_keep_replacing_each_other() {
    for other in [Status::Failed, Status::Left] {
        let failed = member(1, "node", Status::Failed);
        let other = with_id(&member(1, "node", other), 50);
        settle(&mut Store::default(), &[failed, other]);
    }
}

#[test]
fn member_in_backoff_does_not_delay_the_other_members() {
    let members = [
        member(1, "node", Status::Alive),
        member(2, "node", Status::Alive),
    ];
    let store = Store::default();
    let due = |paused: &[&str]| {
        let next = next_unless(&store, &members, paused);
        next.map(|change| change.node)
    };
    assert_eq!(due(&[]).as_deref(), Some("n1"));
    assert_eq!(due(&["n1"]).as_deref(), Some("n2"));
    assert_eq!(due(&["n1", "n2"]), None);
}

#[test]
fn new_leader_waits_before_removing_catalog_nodes_that_are_missing_from_gossip() {
    let server = member(1, "consul", Status::Alive);
    let client = member(2, "node", Status::Alive);
    let mut store = Store::default();
    settle(&mut store, &[server.clone(), client.clone()]);
    let elected = Instant::now();
    let members = MemberList::from_iter([server]);
    let due = |queue: &mut Queue, now| {
        let changes = queue.next_changes(&members, "dc1", &store, now, |_| false);
        Vec::from_iter(changes.into_iter().map(|change| change.node))
    };
    let mut queue = Queue::new(&members, elected);
    assert_eq!(due(&mut queue, elected), [""; 0]);
    assert_eq!(due(&mut queue, elected + RETURN_TIME), ["n2"]);
    // A node that gossip has reaped is removed without the wait.
    let mut queue = Queue::new(&members, elected);
    queue.add(&Event::Reaped(client));
    assert_eq!(due(&mut queue, elected), ["n2"]);
}

#[test]
fn new_leader_marks_a_missing_node_as_failed_only_if_that_node_has_failed_its_probes() {
    let client = member(2, "node", Status::Alive);
    let elsewhere = Member {
        addr: ([127, 0, 0, 9], 8301).into(),
        ..Member::clone(&client)
    };
    for (probed, has_returned, wanted) in [
        (client.clone(), false, CheckStatus::Critical),
        (client.clone(), true, CheckStatus::Passing),
        (with_id(&client, 50), false, CheckStatus::Passing),
        (Arc::new(elsewhere), false, CheckStatus::Passing),
    ] {
        let mut store = Store::default();
        settle(&mut store, std::slice::from_ref(&client));
        let members = MemberList::from_iter(has_returned.then(|| client.clone()));
        let now = Instant::now();
        let mut queue = Queue::new(&members, now);
        queue.add_failed(Member::clone(&probed));

        for change in queue.next_changes(&members, "dc1", &store, now, |_| false) {
            assert_eq!(apply(&mut store, change.command), Outcome::Done);
        }
        assert_eq!(serf_health(&store, "N2").unwrap().status, wanted);
        assert_eq!(
            queue.next_changes(&members, "dc1", &store, now, |_| false),
            []
        );
    }
}

#[test]
fn changed_members_are_reconciled_at_once_and_the_others_in_periodic_batches() {
    let numbered = |number: usize, status| {
        Arc::new(Member {
            name: format!("n{number:04}"),
            id: Uuid::from_u128(number as u128 + 1),
            ..Member::clone(&member(1, "node", status))
        })
    };
    let count = 3 * SLICE;
    let mut store = Store::default();
    let start = Instant::now();
    let all = || (0..count).map(|number| numbered(number, Status::Alive));
    let mut members: MemberList = all().collect();
    let mut queue = Queue::new(&members, start);
    // Returns the number of changes and the number of batches.
    let work = |queue: &mut Queue, members: &MemberList, store: &mut Store, second| {
        let now = start + std::time::Duration::from_secs(second);
        let mut done = (0, 0);
        loop {
            let changes = queue.next_changes(members, "dc1", store, now, |_| false);
            done = (
                done.0 + changes.len(),
                done.1 + usize::from(!changes.is_empty()),
            );
            for change in changes {
                assert_eq!(apply(store, change.command), Outcome::Done);
            }
            if !queue.has_more() {
                return done;
            }
        }
    };
    assert_eq!(
        work(&mut queue, &members, &mut store, 0),
        (count, count / 64)
    );

    // Catching up after lost events does not queue unchanged members.
    queue.add_changed(&members);
    assert!(!queue.has_more());
    members = members
        .iter()
        .cloned()
        .chain([numbered(0, Status::Failed)])
        .collect();
    queue.add_changed(&members);
    assert_eq!(work(&mut queue, &members, &mut store, 0), (1, 1));

    let failed = numbered(count - 1, Status::Failed);
    members = members.iter().cloned().chain([failed.clone()]).collect();
    queue.add(&Event::Failed(failed));
    let node = numbered(count - 2, Status::Alive).name.clone();
    apply(&mut store, Command::Deregister(Deregister::Node { node }));
    let changes = [0, 1, 2].map(|second| work(&mut queue, &members, &mut store, second).0);
    assert_eq!(changes, [1, 0, 1]);
}

#[test]
fn reconcile_batch_is_split_if_it_has_too_many_members_and_catalog_nodes() {
    let named = |letter: char| {
        (0..SLICE - 1).map(move |number| {
            Arc::new(Member {
                name: format!("{letter}{number}"),
                id: Uuid::from_u128((letter as u128) << 16 | number as u128),
                ..Member::clone(&member(1, "node", Status::Left))
            })
        })
    };
    let mut store = Store::default();
    for missing in named('a') {
        let change = register(&missing, "dc1", &store, CheckStatus::Passing).unwrap();
        apply(&mut store, change.command);
    }
    let members = named('b').collect();
    let now = Instant::now();
    let mut queue = Queue::new(&members, now);
    let has_more = [(); 2].map(|()| {
        assert_eq!(
            queue.next_changes(&members, "dc1", &store, now, |_| false),
            []
        );
        queue.has_more()
    });
    assert_eq!(has_more, [true, false]);
}

#[test]
fn service_with_the_id_consul_is_kept_if_a_client_registered_it() {
    let mut store = Store::default();
    settle(&mut store, &[member(1, "consul", Status::Alive)]);
    let client = [member(1, "node", Status::Alive)];
    assert_eq!(settle(&mut store, &client), 1, "it is no longer a server");
    let Command::Register(mut own) = external("N1", None) else {
        panic!()
    };
    own.skip_node_update = true;
    own.services.push(Service {
        id: CONSUL.into(),
        service: "consul-agent".into(),
        ..Service::default()
    });
    apply(&mut store, Command::Register(own));
    assert_eq!(settle(&mut store, &client), 0);
}

#[test]
fn only_nodes_with_a_node_level_serf_check_are_reaped() {
    for (service_id, remaining) in [("web", 1), ("", 0)] {
        let Command::Register(mut rows) = external("db1", None) else {
            panic!()
        };
        rows.services.push(Service {
            id: "web".into(),
            service: "web".into(),
            ..Service::default()
        });
        rows.checks.push(Check {
            check_id: SERF_HEALTH.into(),
            service_id: service_id.into(),
            ..Check::default()
        });
        let mut store = Store::default();
        apply(&mut store, Command::Register(rows));

        settle(&mut store, &[]);
        assert_eq!(names(&store).len(), remaining);
    }
}
