//! The size of the state, and what makes it grow.

use super::*;

#[test]
fn the_folder_that_has_grown_is_named_and_its_delete_makes_room() {
    let mut f = Fixture::new();
    let total = |f: &Fixture| -> u64 { f.store.counted_bytes().iter().map(|one| one.1).sum() };
    let since = f.set("app/config", "1");
    for number in 0..20 {
        f.set(&format!("app/jobs/{number}/state"), "");
        f.set(&format!("tmp-{number}"), "");
    }
    let largest = f.store.largest_prefixes(since);
    let names: Vec<_> = largest.iter().map(|one| (&*one.name, one.count)).collect();
    assert_eq!(names, [("app/jobs/", 20), ("tmp", 20)]);
    assert_eq!(largest[0].added_bytes, largest[0].bytes);
    let before = total(&f);
    f.kv("app/jobs/", KvOp::DeleteTree);
    assert!(total(&f) < before);
}

#[test]
fn only_new_or_larger_data_is_growth() {
    let mut f = Fixture::new();
    f.node("n");
    let session = f.session("n", Behavior::Release);
    let large = |bytes| write(&"x".repeat(bytes));
    f.kv("old", KvOp::Set(large(2000)));
    let lock = |write| KvOp::Lock { write, session };
    for (key, op, grows) in [
        ("new", KvOp::Set(large(0)), true),
        ("new", lock(large(10)), false),
        ("new", lock(large(2000)), true),
        ("old", KvOp::Set(large(2000)), false),
        ("old", KvOp::Set(large(2001)), true),
        ("old", KvOp::DeleteTree, false),
    ] {
        let command = KvCommand {
            key: key.into(),
            op,
        };
        let in_txn = Command::Txn(vec![TxnOp::Kv(command.clone())]);
        assert_eq!(f.store.grows_by(&in_txn), grows, "{key} {grows}");
        assert_eq!(f.store.grows_by(&Command::Kv(command)), grows);
    }
    let register = |node: &str, services| {
        Command::Register(Box::new(Register {
            node: Node {
                node: node.into(),
                ..Node::default()
            },
            skip_node_update: true,
            services,
            checks: vec![serf(CheckStatus::Critical)],
        }))
    };
    assert!(!f.store.grows_by(&register("n", vec![])));
    assert!(f.store.grows_by(&register("n", vec![Service::default()])));
    assert!(f.store.grows_by(&register("other", vec![])));
}
