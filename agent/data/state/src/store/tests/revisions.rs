//! The history of keys and config entries, and undo.

use super::*;

fn with_history(max_bytes: u64) -> Fixture {
    let mut f = Fixture::new();
    f.configure(max_bytes, &["secret/"]);
    f
}

fn below(prefix: &str) -> Scope {
    Scope {
        table: RevisedTable::Keys,
        name: prefix.to_owned(),
        is_prefix: true,
    }
}

impl Fixture {
    fn configure(&mut self, max_bytes: u64, excluded: &[&str]) {
        self.revise(RevisionCommand::Configure(Some(RevisionSettings {
            max_age: Duration::from_secs(60),
            max_bytes,
            excluded: excluded.iter().map(|prefix| (*prefix).to_owned()).collect(),
        })));
    }

    fn revise(&mut self, step: RevisionCommand) -> Outcome {
        self.apply(Command::Revisions(Box::new(step)))
    }

    fn revisions(&self, query: RevisionQuery) -> RevisionAnswer {
        match self.store.query(&Query::Revisions(Box::new(query))) {
            Answer::Revisions(answer) => *answer,
            other => panic!("{other:?}"),
        }
    }

    fn edits(&self, prefix: &str) -> Vec<Edit> {
        match self.revisions(RevisionQuery::Edits(below(prefix))) {
            RevisionAnswer::Edits(edits) => edits,
            other => panic!("{other:?}"),
        }
    }

    fn plan(&self, prefix: &str, to: UndoTarget) -> UndoPlan {
        match self.revisions(RevisionQuery::Undo(below(prefix), to)) {
            RevisionAnswer::Undo(plan) => plan,
            other => panic!("{other:?}"),
        }
    }

    fn undo(&mut self, prefix: &str, plan: &UndoPlan) -> bool {
        let undo = Undo {
            scope: below(prefix),
            index: plan.index,
            read_at: plan.read_at,
            count: plan.count,
        };
        self.revise(RevisionCommand::Undo(undo)) == Outcome::Bool(true)
    }

    fn values(&self) -> BTreeMap<String, Vec<u8>> {
        let entries = self.store.kv_entries();
        entries
            .map(|entry| (entry.key().to_owned(), entry.value().to_vec()))
            .collect()
    }
}

#[test]
fn deleted_value_is_kept_only_if_the_history_is_enabled_for_its_key() {
    let mut f = Fixture::new();
    f.set("a", "old value");
    f.kv("a", KvOp::Delete);
    assert_eq!(
        f.revisions(RevisionQuery::Edits(below(""))),
        RevisionAnswer::Off
    );
    assert!(!f.store.has_used_revisions());

    let has_value = |bytes: Vec<u8>| bytes.windows(9).any(|part| part == b"old value");
    f.configure(1 << 20, &["secret/"]);
    for (key, is_kept) in [("secret/a", false), ("a", true)] {
        f.set(key, "old value");
        f.kv(key, KvOp::Delete);
        assert_eq!(has_value(f.store.encode()), is_kept, "{key}");
    }
    assert!(!has_value(f.store.without_history().encode()));
    for step in [
        RevisionCommand::Purge(below("a")),
        RevisionCommand::Configure(None),
        RevisionCommand::Expire(f.store.expired_revisions(u64::MAX).unwrap()),
    ] {
        let mut copy = Fixture {
            store: f.store.clone(),
        };
        copy.revise(step.clone());
        assert!(!has_value(copy.store.encode()), "{step:?}");
    }
    f.configure(1 << 20, &["a"]);
    assert!(!has_value(f.store.encode()));
}

#[test]
fn kv_history_shows_values_and_writers_but_no_failed_transactions() {
    let mut f = with_history(1 << 20);
    let created = f.set("a", "1");
    let set = |value| KvCommand {
        key: "a".into(),
        op: KvOp::Set(write(value)),
    };
    let stamped = Stamped {
        unix_ms: 5,
        command: Command::Kv(set("2")),
    };
    let writer = Some(Uuid::from_u128(7));
    let attributed = Stamped::attribute(stamped.encode(), writer, 9);
    f.apply(Stamped::decode(&attributed).unwrap().command);
    let failing = KvCommand {
        key: "a".into(),
        op: KvOp::DeleteCas { index: 1 },
    };
    f.apply(Command::Txn(vec![TxnOp::Kv(set("3")), TxnOp::Kv(failing)]));
    f.kv("a", KvOp::Delete);

    let value = |row: &Option<RowVersion>| match row {
        Some(RowVersion::Key(key)) => String::from_utf8(key.value().to_vec()).unwrap(),
        _ => "none".to_owned(),
    };
    let reported = f.edits("").into_iter().map(|edit| {
        let difference = &edit.differences[0];
        let change = format!("{} {}", value(&difference.before), value(&difference.after));
        (edit.index - created, edit.writer, change)
    });
    let wanted = [(3, None, "2 none"), (1, writer, "1 2"), (0, None, "none 1")];
    let wanted = wanted.map(|(index, writer, change)| (index, writer, change.to_owned()));
    assert_eq!(reported.collect::<Vec<_>>(), wanted);
}

#[test]
fn command_with_nested_writer_attribution_fails_to_decode() {
    let once = |command| Command::Attributed {
        writer: None,
        command: Box::new(command),
    };
    let command = once(once(Command::Noop));
    let unix_ms = 1;
    assert!(Stamped::decode(&Stamped { unix_ms, command }.encode()).is_err());
}

#[test]
fn undo_is_refused_after_a_concurrent_write_and_never_changes_locked_keys() {
    let mut f = with_history(1 << 20);
    f.node("n");
    let session = f.session("n", Behavior::Release);
    let before = f.set("app/a", "1");
    f.kv("app", KvOp::DeleteTree);
    let lock = |value| KvOp::Lock {
        write: write(value),
        session,
    };
    f.kv("app/lock", lock("x"));
    let plan = f.plan("app", UndoTarget::Time(before * 1000));
    assert_eq!(
        (plan.count, &plan.locked[..]),
        (1, &["app/lock".into()][..])
    );
    f.set("app/a", "somebody's");
    assert!(!f.undo("app", &plan));

    let plan = f.plan("app", UndoTarget::Index(before));
    f.kv("app/lock", lock("y"));
    assert!(f.undo("app", &plan));
    assert_eq!(f.get("app/a").unwrap().value(), b"1");
    assert_eq!(f.get("app/lock").unwrap().meta().session, Some(session));
    assert!(f.undo("app/a", &f.plan("app/a", UndoTarget::Previous)));
    assert_eq!(f.get("app/a").unwrap().value(), b"somebody's");
}

#[test]
fn single_key_deletes_that_empty_a_prefix_are_undone_as_one_change() {
    let mut f = with_history(1 << 20);
    for (last, count) in [(&["a/2", "a/3"][..], 3), (&["a/"], 2), (&["a/2"], 1)] {
        for key in ["a/1", "a/2", "a/3"] {
            f.set(key, "x");
        }
        for prefix in ["a/1"].iter().chain(last) {
            f.kv(prefix, KvOp::DeleteTree);
        }
        assert_eq!(f.plan("a/", UndoTarget::Previous).count, count, "{last:?}");
    }
    f.set("b/old", "x");
    let rename = [("b/new", KvOp::Set(write("x"))), ("b/old", KvOp::Delete)];
    let rename = rename.map(|(key, op)| {
        crate::TxnOp::Kv(KvCommand {
            key: key.into(),
            op,
        })
    });
    f.apply(Command::Txn(rename.to_vec()));
    f.kv("b/new", KvOp::Delete);
    assert_eq!(
        f.plan("b/", UndoTarget::Previous).differences[0].name,
        "b/new"
    );
}

#[test]
fn undo_plan_lists_keys_and_prefixes_whose_earlier_values_are_unknown() {
    let mut f = with_history(1 << 20);
    for key in ["kept", "purged", "secret/a"] {
        f.set(key, "x");
    }
    f.kv("", KvOp::DeleteTree);
    f.revise(RevisionCommand::Purge(below("purged")));
    assert_eq!(
        f.plan("", UndoTarget::Previous).unknown,
        ["purged", "secret/a"]
    );
    f.apply(Command::ReapTombstones {
        up_to: f.store.last_index(),
    });
    let plan = f.plan("", UndoTarget::Previous);
    assert_eq!(plan.unknown, ["secret/"]);
    assert!(plan.index < plan.complete_since);
}

#[test]
fn a_frequently_written_key_does_not_evict_the_history_of_a_deleted_folder() {
    let mut f = with_history(10_000);
    f.set("app/db/a", "1");
    f.kv("app/", KvOp::DeleteTree);
    for number in 0..300 {
        f.set("busy", &number.to_string());
        assert!(f.store.counted_bytes()[2].1 <= 10_000);
    }
    assert_eq!(
        f.revisions(RevisionQuery::Deleted(below(""))),
        RevisionAnswer::Deleted(vec!["app/".into()])
    );
    assert!(f.undo("app/", &f.plan("app/", UndoTarget::Previous)));
    assert!(f.get("app/db/a").is_some());
}

#[test]
#[ignore = "make test-e2e"]
fn delete_of_100000_keys_can_be_undone_with_the_default_history_size() {
    let mut f = Fixture::new();
    let apply = |f: &mut Fixture, command| {
        let index = f.store.last_index() + 1;
        let unix_ms = 0;
        f.store.apply(index, &Stamped { unix_ms, command })
    };
    f.configure(64 << 20, &[]);
    let kv = |key: String, op| Command::Kv(KvCommand { key, op });
    let value = write(&"v".repeat(100));
    for number in 0..100_000 {
        let key = format!("application/settings/{number}");
        apply(&mut f, kv(key, KvOp::Set(value.clone())));
    }
    apply(&mut f, kv("app".into(), KvOp::DeleteTree));
    let plan = f.plan("app", UndoTarget::Previous);
    assert_eq!((plan.count, plan.differences.len()), (100_000, 1000));
    let undo = RevisionCommand::Undo(Undo {
        scope: below("app"),
        index: plan.index,
        read_at: plan.read_at,
        count: plan.count,
    });
    apply(&mut f, Command::Revisions(Box::new(undo)));
    assert_eq!(f.store.counts().kv_entries, 100_000);
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(48))]

    /// Even if revisions were dropped or purged, each key is either reverted to its value at the target index or left unchanged.
    /// With a complete history, all keys are reverted.
    #[test]
    fn an_undo_writes_only_values_that_existed_at_the_target_index(
        steps in proptest::collection::vec((0..12_u8, 0..4_u8), 1..120),
        max_bytes in proptest::sample::select(vec![2000, 12_000, 1 << 20]),
        back_to in 0..120_usize,
    ) {
        let mut f = with_history(max_bytes);
        let mut states = Vec::new();
        let mut is_whole = max_bytes == 1 << 20;
        for (number, (verb, key)) in steps.into_iter().enumerate() {
            states.push((f.store.last_index(), f.values()));
            let key = ["a", "a", "ab", "c"][usize::from(key)];
            match verb {
                0 if number % 5 == 0 => {
                    is_whole = false;
                    f.revise(RevisionCommand::Purge(below(key)))
                }
                0..=2 => f.kv(key, KvOp::Delete),
                3 => f.kv(key, KvOp::DeleteTree),
                _ => f.kv(key, KvOp::Set(write(&number.to_string()))),
            };
        }
        let (index, then) = &states[back_to % states.len()];
        let now = f.values();
        assert!(f.undo("a", &f.plan("a", UndoTarget::Index(*index))));
        let after = f.values();
        assert_eq!(after.get("c"), now.get("c"));
        for key in ["a", "ab"] {
            let stays = !is_whole && after.get(key) == now.get(key);
            assert!(after.get(key) == then.get(key) || stays, "{key}");
        }
    }
}

#[test]
fn history_of_one_key_equals_that_of_its_prefix_after_evictions_and_purges() {
    let mut f = with_history(8 << 10);
    let key = |name: &str| Scope {
        is_prefix: false,
        ..below(name)
    };
    for round in 0..60 {
        let set = |key: &str, value: u32| {
            TxnOp::Kv(KvCommand {
                key: key.to_owned(),
                op: KvOp::Set(write(&value.to_string())),
            })
        };
        let other = ["b", "c", "d"][round as usize % 3];
        f.apply(Command::Txn(vec![
            set("a", round),
            set(other, round),
            set("a", round + 100),
        ]));
        match round {
            40 => drop(f.revise(RevisionCommand::Purge(key("b")))),
            50 => drop(f.revise(RevisionCommand::Expire(45))),
            _ => {}
        }

        for name in ["a", "b", "c", "missing"] {
            assert_eq!(
                f.revisions(RevisionQuery::Edits(key(name))),
                RevisionAnswer::Edits(f.edits(name))
            );
        }
    }
    let query = Query::Revisions(Box::new(RevisionQuery::Edits(key("missing"))));
    assert_eq!(f.store.rows(&query), 0);
}
