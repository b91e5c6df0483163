use super::*;

pub(super) fn restore(f: &mut Fixture, id: u128, saved: &[u8]) -> Outcome {
    let id = Uuid::from_u128(id);
    let mut parts = 0;
    for bytes in saved.chunks(50) {
        let part = RestoreCommand::Part {
            id,
            number: parts,
            bytes: bytes.to_vec().into(),
        };
        assert_eq!(f.apply(Command::Restore(part)), Outcome::Done);
        parts += 1;
    }
    let crc32c = crc32c::crc32c(saved);
    f.apply(Command::Restore(RestoreCommand::Commit {
        id,
        parts,
        crc32c,
    }))
}

/// A store with something in every table.
fn full() -> Fixture {
    let mut f = Fixture::new();
    f.apply(Command::SetClusterId(Uuid::from_u128(7)));
    f.node("n");
    let session = f.session("n", Behavior::Release);
    f.set("a", "1");
    let lock = KvOp::Lock {
        write: write("held"),
        session,
    };
    assert_eq!(f.kv("locked", lock), Outcome::Bool(true));
    f
}

#[test]
fn restored_rows_have_the_index_of_the_commit() {
    let saved = full();
    let mut f = Fixture::new();
    f.apply(Command::SetClusterId(Uuid::from_u128(8)));
    f.set("later", "x");
    assert_eq!(restore(&mut f, 1, &saved.store.encode()), Outcome::Done);
    let index = f.store.last_index();
    assert_eq!(f.get("later"), None);
    let entry = f.get("a").unwrap();
    assert_eq!(entry.value(), b"1");
    assert_eq!(entry.meta().modify_index, index);
    assert!(f.get("locked").unwrap().meta().session.is_some());
    assert_eq!(f.store.counts(), saved.store.counts());
    assert_eq!(f.store.cluster_id(), Some(Uuid::from_u128(8)));
    // Every blocking query from before the restore sees a change.
    let nodes = Query::Nodes {
        meta: BTreeMap::new(),
    };
    for query in [key("a"), key("later"), list("x"), nodes, Query::Sessions] {
        assert_eq!(f.changed(&query), index, "{query:?}");
    }
    // Restored locks still work.
    let session = *f.store.tables.sessions.rows.keys().next().unwrap();
    f.apply(Command::SessionDestroy { id: session });
    assert_eq!(f.get("locked").unwrap().meta().session, None);
}

#[test]
fn incomplete_restore_changes_nothing() {
    let saved = full().store.encode();
    let mut f = Fixture::new();
    f.set("a", "now");
    let id = Uuid::from_u128(1);
    let part = |number, bytes: &[u8]| {
        let bytes = bytes.to_vec().into();
        Command::Restore(RestoreCommand::Part { id, number, bytes })
    };
    let commit = |parts, crc32c| Command::Restore(RestoreCommand::Commit { id, parts, crc32c });
    let crc32c = crc32c::crc32c(&saved);
    let refused = |outcome: &Outcome, part: &str| {
        let (code, text) = refusal(outcome);
        assert_eq!(code, Refusal::InvalidSnapshot);
        assert!(text.contains(part), "{text}");
    };
    refused(&f.apply(commit(1, crc32c)), "another restore");
    refused(&f.apply(part(1, &saved)), "another restore");
    f.apply(part(0, &saved));
    refused(&f.apply(commit(2, crc32c)), "1 parts of 2");
    f.apply(part(0, &saved));
    refused(&f.apply(commit(1, crc32c ^ 1)), "checksum");
    let cut = &saved[..saved.len() - 1];
    f.apply(part(0, cut));
    refused(&f.apply(commit(1, crc32c::crc32c(cut))), "cannot be read");
    // A second restore replaces the first.
    f.apply(part(0, &saved));
    assert_eq!(restore(&mut f, 2, &full().store.encode()), Outcome::Done);
    refused(&f.apply(commit(1, crc32c)), "another restore");
    assert_eq!(f.get("a").unwrap().value(), b"1");
}

#[test]
fn abandoned_restore_is_dropped() {
    let saved = full().store.encode();
    let mut f = Fixture::new();
    let id = Uuid::from_u128(1);
    let bytes = saved.clone().into();
    let number = 0;
    f.apply(Command::Restore(RestoreCommand::Part { id, number, bytes }));
    // The fixture's clock advances by a second with each index.
    for _ in 0..602 {
        f.apply(Command::Noop);
    }
    let crc32c = crc32c::crc32c(&saved);
    let commit = RestoreCommand::Commit {
        id,
        parts: 1,
        crc32c,
    };
    assert!(matches!(
        f.apply(Command::Restore(commit)),
        Outcome::Error { .. }
    ));
}

fn raise(f: &mut Fixture, above: u64) {
    let raise = Command::Restore(RestoreCommand::RaiseIndexes { above });
    assert_eq!(f.apply(raise), Outcome::Done);
}

#[test]
fn index_offset_applies_to_later_writes_and_survives_a_raft_snapshot() {
    let mut f = Fixture::new();
    raise(&mut f, 5000);
    assert_eq!(restore(&mut f, 1, &full().store.encode()), Outcome::Done);
    let restored = f.changed(&key("a"));
    assert!(restored > 5000, "{restored}");
    assert_eq!(restored, f.store.state_index());
    // Servers wait for log indexes with this query.
    assert_eq!(f.changed(&Query::Noop), f.store.last_index());

    f.store = Store::decode(&f.store.encode()).unwrap();
    f.set("a", "2");
    assert_eq!(f.changed(&key("a")), restored + 1);
    raise(&mut f, 7);
    assert!(f.store.state_index() > restored + 1);
    raise(&mut f, u64::MAX);
    assert_eq!(f.store.state_index(), INDEX_MAX);
}

#[test]
fn last_index_of_a_saved_snapshot_includes_the_index_offset() {
    let mut f = Fixture::new();
    raise(&mut f, 5000);
    f.set("a", "1");
    let saved = Store::decode(&f.store.without_history().encode()).unwrap();
    assert!(f.store.has_index_offset() && !saved.has_index_offset());
    assert_eq!(saved.last_index(), f.changed(&key("a")));
}

#[test]
fn a_write_from_an_agent_with_a_wrong_clock_does_not_abort_a_restore() {
    let mut f = Fixture::new();
    f.apply(Command::Restore(RestoreCommand::Part {
        id: Uuid::nil(),
        number: 0,
        bytes: "a".into(),
    }));
    let ahead = Stamped {
        unix_ms: 3_600_000,
        command: Command::SessionDestroy { id: Uuid::nil() },
    };
    let proposed = Stamped::decode(&Stamped::attribute(ahead.encode(), None, 2000)).unwrap();
    assert_eq!(proposed.command, ahead.command);
    f.store.apply(2, &proposed);
    assert!(f.store.tables.staging.is_some());
    assert!(
        f.store.without_history().tables.staging.is_none(),
        "a backup has no parts"
    );
}
