use super::*;

fn kv(key: &str, op: KvOp) -> TxnOp {
    TxnOp::Kv(KvCommand {
        key: key.into(),
        op,
    })
}

fn set(key: &str, value: &str) -> TxnOp {
    kv(key, KvOp::Set(write(value)))
}

fn read(key: &str, read: KvRead) -> TxnOp {
    let key = key.into();
    TxnOp::KvRead { key, read }
}

fn node(verb: CatalogVerb, name: &str) -> TxnOp {
    let node = Node {
        node: name.into(),
        address: "10.0.0.1".into(),
        datacenter: "dc1".into(),
        ..Node::default()
    };
    let node = Box::new(node);
    TxnOp::Node { verb, node }
}

fn service(verb: CatalogVerb, node: &str, port: u16) -> TxnOp {
    let service = Service {
        id: "w".into(),
        service: "web".into(),
        port,
        ..Service::default()
    };
    TxnOp::Service {
        verb,
        node: node.into(),
        service: Box::new(service),
    }
}

impl Fixture {
    fn txn(&mut self, ops: Vec<TxnOp>) -> Outcome {
        self.apply(Command::Txn(ops))
    }

    /// Runs a transaction that must fail, asserts that it changed nothing, and returns the errors of its operations.
    #[track_caller]
    fn fails(&mut self, ops: Vec<TxnOp>) -> Vec<(usize, String)> {
        let before = self.store.clone();
        let Outcome::TxnFailed(errors) = self.txn(ops) else {
            panic!("should fail");
        };
        let mut after = self.store.clone();
        after.tables.last_index = before.last_index();
        assert!(before == after, "something has changed");
        errors.into_iter().map(|e| (e.op_index, e.what)).collect()
    }
}

fn errors<const N: usize>(wanted: [(usize, &str); N]) -> Vec<(usize, String)> {
    wanted.map(|(at, what)| (at, what.to_owned())).into()
}

#[test]
fn transaction_operations_see_earlier_operations_and_share_one_index() {
    let mut f = Fixture::new();
    let outcome = f.txn(vec![
        set("a", "1"),
        read("a", KvRead::CheckIndex(1)),
        kv(
            "a",
            KvOp::Cas {
                write: write("2"),
                index: 1,
            },
        ),
        set("b", "3"),
        kv("b", KvOp::Delete),
        read("b", KvRead::CheckNotExists),
        read("", KvRead::GetTree),
    ]);
    let Outcome::Txn(results) = outcome else {
        panic!("{outcome:?}");
    };
    let shown: Vec<_> = results
        .iter()
        .map(|result| match result {
            TxnResult::Kv(entry) => {
                let meta = entry.meta();
                let indexes = (meta.create_index, meta.modify_index);
                (entry.key(), entry.value(), indexes)
            }
            other => panic!("{other:?}"),
        })
        .collect();
    let wanted: [(&str, &[u8], (u64, u64)); 5] = [
        ("a", b"", (1, 1)),
        ("a", b"", (1, 1)),
        ("a", b"", (1, 1)),
        ("b", b"", (1, 1)),
        ("a", b"2", (1, 1)),
    ];
    assert_eq!(shown, wanted);
    assert_eq!(f.shown(&key("b")), 1);
    assert_eq!(f.changed(&key("b")), 1);
}

#[test]
fn one_failed_operation_rolls_back_the_whole_transaction() {
    let mut f = Fixture::new();
    f.node("n");
    let session = f.session("n", Behavior::Release);
    f.set("a", "1");
    let lock = KvOp::Lock {
        write: write("x"),
        session,
    };
    let failed = f.fails(vec![
        set("a", "2"),
        kv("", KvOp::DeleteTree),
        kv("k", lock),
        node(CatalogVerb::Delete, "n"),
        TxnOp::SessionDelete { id: session },
        service(CatalogVerb::Set, "n", 80),
        read("a", KvRead::Get),
    ]);
    let wanted = errors([
        (5, "Missing node registration"),
        (6, "key \"a\" doesn't exist"),
    ]);
    assert_eq!(failed, wanted);
    assert_eq!(f.get("a").unwrap().value(), b"1");
    assert!(f.store.session(&session).is_some());
}

#[test]
fn a_transaction_run_as_a_query_changes_nothing() {
    let mut f = Fixture::new();
    f.set("a", "1");
    let before = f.store.clone();
    let ops = vec![
        set("b", "2"),
        read("b", KvRead::Get),
        kv("a", KvOp::Delete),
        read("a", KvRead::Get),
    ];
    let Answer::Txn(Err(failed)) = f.store.query(&Query::Txn(ops)) else {
        panic!("should fail");
    };
    let failed: Vec<_> = failed.into_iter().map(|e| (e.op_index, e.what)).collect();
    assert_eq!(failed, errors([(3, "key \"a\" doesn't exist")]));
    assert!(before == f.store, "something has changed");
}

#[test]
fn failed_key_conditions_report_the_current_value() {
    let mut f = Fixture::new();
    f.node("n");
    let a = f.session("n", Behavior::Release);
    let b = f.session("n", Behavior::Release);
    f.set("k", "1");
    let lock = |session| KvOp::Lock {
        write: write("x"),
        session,
    };
    assert_eq!(f.kv("held", lock(a)), Outcome::Bool(true));
    let stranger = Uuid::from_u128(99);
    let failed = f.fails(vec![
        read("k", KvRead::CheckIndex(9)),
        read("k", KvRead::CheckSession(a.to_string())),
        read("k", KvRead::CheckNotExists),
        kv("k", KvOp::DeleteCas { index: 9 }),
        kv("held", lock(b)),
        kv(
            "held",
            KvOp::Unlock {
                write: write(""),
                session: b,
            },
        ),
        kv("k", lock(stranger)),
    ]);
    let session_check =
        format!("failed session check for key \"k\", current session \"\" != \"{a}\"");
    let wanted = errors([
        (
            0,
            "failed index check for key \"k\", current modify index 4 != 9",
        ),
        (1, &session_check),
        (2, "key \"k\" exists"),
        (3, "failed to delete key \"k\", index is stale"),
        (4, "failed to lock key \"held\", lock is already held"),
        (
            5,
            "failed to unlock key \"held\", lock isn't held, or is held by another session",
        ),
        (6, &format!("invalid session \"{stranger}\"")),
    ]);
    assert_eq!(failed, wanted);
    f.apply(Command::SessionDestroy { id: a });
    let failed = f.fails(vec![kv("held", lock(b))]);
    let wanted = errors([(0, "failed to lock key \"held\" due to lock delay")]);
    assert_eq!(failed, wanted);
}

#[test]
fn catalog_operations_support_check_and_set() {
    let mut f = Fixture::new();
    let outcome = f.txn(vec![
        node(CatalogVerb::Cas(0), "n"),
        service(CatalogVerb::Cas(0), "N", 80),
        service(CatalogVerb::Get, "n", 0),
    ]);
    let Outcome::Txn(results) = outcome else {
        panic!("{outcome:?}");
    };
    assert_eq!(results.len(), 3);
    assert!(matches!(&results[2], TxnResult::Service(s) if s.port == 80 && s.create_index == 1));
    let failed = f.fails(vec![
        node(CatalogVerb::Cas(0), "n"),
        node(CatalogVerb::DeleteCas(7), "n"),
        node(CatalogVerb::DeleteCas(0), "none"),
        node(CatalogVerb::Get, "none"),
        service(CatalogVerb::Cas(2), "n", 81),
        service(CatalogVerb::DeleteCas(2), "n", 0),
        service(CatalogVerb::Get, "none", 0),
    ]);
    let wanted = errors([
        (0, "failed to set node \"n\", index is stale"),
        (1, "failed to delete node \"n\", index is stale"),
        (2, "failed to delete node \"none\", index is stale"),
        (3, "node \"none\" doesn't exist"),
        (
            4,
            "failed to set service \"w\" on node \"n\", index is stale",
        ),
        (
            5,
            "failed to delete service \"w\" on node \"n\", index is stale",
        ),
        (6, "service \"w\" on node \"none\" doesn't exist"),
    ]);
    assert_eq!(failed, wanted);
    let outcome = f.txn(vec![
        service(CatalogVerb::DeleteCas(1), "n", 0),
        node(CatalogVerb::DeleteCas(1), "n"),
        node(CatalogVerb::Delete, "n"),
    ]);
    assert_eq!(outcome, Outcome::Txn(vec![]));
    assert_eq!(f.store.counts().nodes, 0);
}

#[test]
fn session_ends_when_a_transaction_deletes_its_node() {
    let mut f = Fixture::new();
    f.node("n");
    let session = f.session("n", Behavior::Delete);
    let lock = KvOp::Lock {
        write: write("x"),
        session,
    };
    assert_eq!(f.txn(vec![kv("k", lock)]), {
        let without_value = KvEntry::new("k", &"".into(), f.get("k").unwrap().meta());
        Outcome::Txn(vec![TxnResult::Kv(without_value)])
    });
    f.txn(vec![node(CatalogVerb::Delete, "n")]);
    assert!(f.store.session(&session).is_none());
    assert_eq!(f.get("k"), None);
}

#[test]
fn transaction_with_oversized_results_is_refused() {
    let mut f = Fixture::new();
    f.set("big", &"x".repeat(TXN_RESULT_BYTES_MAX / 2));
    let twice = vec![read("", KvRead::GetTree), read("", KvRead::GetTree)];
    let Answer::Txn(Err(failed)) = f.store.query(&Query::Txn(twice)) else {
        panic!("the results should exceed the limit");
    };
    assert_eq!(failed.len(), 1);
    assert_eq!(failed[0].op_index, 1);
    assert_eq!(
        failed[0].what,
        "the results of the transaction are larger than 33554432 bytes"
    );
    // Checks return no value, but the value still counts towards the limit, so that old logs keep their meaning.
    let check = || read("big", KvRead::CheckSession(String::new()));
    assert_eq!(f.fails(vec![check(), check()]).len(), 1);
}

#[test]
fn deletes_in_one_transaction_share_one_tombstone() {
    let mut f = Fixture::new();
    let ops = ["a", "b", "c"].map(|key| {
        f.set(key, "1");
        TxnOp::Kv(KvCommand {
            key: key.into(),
            op: KvOp::Delete,
        })
    });
    f.apply(Command::Txn(ops.into()));
    let keys = &f.store.tables.kv.tombstones[&f.store.last_index()].keys;
    assert_eq!(keys.concat(), "abc");
    // Spare capacity shows that the list was extended in place, not rebuilt for each key.
    assert!(keys.capacity() > keys.len());
}
