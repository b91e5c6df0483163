//! The size of the state, and what makes it grow.

use super::*;

#[test]
fn fastest_growing_prefix_is_reported_and_deleting_it_reduces_the_state_size() {
    let mut f = Fixture::new();
    let total =
        |f: &Fixture| -> u64 { f.store.counted_bytes().iter().map(|(_, bytes)| bytes).sum() };
    let since = f.set("app/config", "1");
    for number in 0..20 {
        f.set(&format!("app/jobs/{number}/state"), "");
        f.set(&format!("tmp-{number}"), "");
    }
    let largest = f.store.largest_prefixes(since);
    let names: Vec<_> = largest
        .iter()
        .map(|part| (&*part.name, part.count))
        .collect();
    assert_eq!(names, [("app/jobs/", 20), ("tmp-", 20)]);
    assert_eq!(largest[0].added_bytes, largest[0].bytes);
    let before = total(&f);
    f.kv("app/jobs/", KvOp::DeleteTree);
    assert!(total(&f) < before);
}

#[test]
fn only_new_rows_and_larger_values_count_as_growth() {
    let mut f = Fixture::new();
    f.node("n");
    let session = f.session("n", Behavior::Release);
    let large = |bytes| write(&"x".repeat(bytes));
    f.kv("old", KvOp::Set(large(2000)));
    let lock = |write| KvOp::Lock { write, session };
    for (key, op, grows) in [
        ("new", KvOp::Set(large(0)), true),
        ("new", lock(large(10)), true),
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
        assert_eq!(!f.store.growth(&in_txn).is_empty(), grows, "{key} {grows}");
        assert_eq!(!f.store.growth(&Command::Kv(command)).is_empty(), grows);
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
    let rows = |node, services| f.store.growth(&register(node, services)).len();
    assert_eq!(rows("n", vec![]), 0);
    assert_eq!(rows("n", vec![Service::default()]), 1);
    assert_eq!(rows("other", vec![]), 2);
}

#[test]
fn key_count_of_a_reported_prefix_equals_the_number_of_keys_with_that_prefix() {
    for (stem, wanted) in [
        ("job-", "job-"),
        ("job", "job1"),
        ("", "1"),
        ("jobs/", "jobs/1"),
    ] {
        let mut f = Fixture::new();
        for other in ["job", "jobs/definition", "jobserver/config", "/jobs", "é"] {
            f.set(other, "needed");
        }
        for number in 100..150 {
            f.set(&format!("{stem}{number}"), "");
        }
        let largest = f.store.largest_prefixes(0);
        assert_eq!((&*largest[0].name, largest[0].count), (wanted, 50));
        for part in largest {
            let keys = f.store.kv_entries();
            let deleted =
                keys.filter(|entry| entry.key().starts_with(part.name.trim_start_matches('/')));
            assert_eq!(deleted.count() as u64, part.count, "{part:?}");
        }
    }
}

#[test]
fn registration_counts_as_a_health_failure_only_if_a_check_worsens_and_none_improves() {
    use CheckStatus::{Critical, Passing, Warning};
    let check = |id: &str, status| Check {
        check_id: id.into(),
        status,
        ..Check::default()
    };
    let is_bad = |f: &Fixture, checks| {
        f.store.is_bad_news(&Register {
            node: Node {
                node: "N".into(),
                ..Node::default()
            },
            skip_node_update: true,
            services: Vec::new(),
            checks,
        })
    };
    let mut f = Fixture::new();
    f.register("n", vec![], vec![check("a", Warning), check("b", Warning)]);
    let orphan = Check {
        service_id: "missing".into(),
        ..check("new", Critical)
    };
    for (checks, wanted) in [
        (vec![check("a", Critical)], true),
        (vec![check("a", Critical), check("b", Warning)], true),
        (vec![check("new", Warning)], true),
        (vec![], false),
        (vec![check("a", Warning)], false),
        (vec![check("a", Critical), check("a", Warning)], false),
        (vec![check("a", Critical), check("b", Passing)], false),
        (vec![check("new", Passing)], false),
        (vec![orphan], false),
    ] {
        assert_eq!(is_bad(&f, checks.clone()), wanted, "{checks:?}");
    }
    let leaked = (0..64).map(|number| check(&number.to_string(), Critical));
    f.register("n", vec![], leaked.collect());
    assert!(!is_bad(&f, vec![check("new", Critical)]));
    assert!(is_bad(&f, vec![check("_node_maintenance", Critical)]));
}

#[test]
fn health_change_is_detected_even_if_the_registration_repeats_the_service() {
    use CheckStatus::{Critical, Passing, Warning};
    let web = |port| Service {
        id: "web".into(),
        service: "web".into(),
        port,
        ..Service::default()
    };
    let check = |id: &str, status| Check {
        check_id: id.into(),
        service_id: "web".into(),
        status,
        ..Check::default()
    };
    let mut f = Fixture::new();
    f.register("n", vec![web(1)], vec![check("a", Warning)]);
    // The expected results are those of `worsens_health`, `is_recovery` and `adds_redundant_check`.
    for (port, checks, wanted) in [
        (1, vec![check("a", Critical)], [true, false, false]),
        (2, vec![check("a", Critical)], [false, true, false]),
        (1, vec![check("a", Passing)], [false, true, false]),
        (2, vec![check("a", Passing)], [false, true, false]),
        (
            1,
            vec![Check {
                service_id: String::new(),
                ..check("a", Warning)
            }],
            [true, false, false],
        ),
        (1, vec![check("b", Critical)], [true, false, false]),
        (1, vec![check("b", Warning)], [true, false, true]),
        (
            1,
            vec![check("b", Critical), check("c", Critical)],
            [true, false, true],
        ),
    ] {
        let node = Node {
            node: "n".into(),
            ..Node::default()
        };
        let command = Command::Register(Box::new(Register {
            node,
            skip_node_update: true,
            services: vec![web(port)],
            checks,
        }));
        let found = [
            Store::worsens_health,
            Store::is_recovery,
            Store::adds_redundant_check,
        ]
        .map(|test| test(&f.store, &command));
        assert_eq!(found, wanted, "{command:?}");
    }
}
