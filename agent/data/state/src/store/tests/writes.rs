//! Writes with an ID.

use super::*;

const CREATED: Outcome = Outcome::Bool(true);

fn id(slot: u32, sequence: u64, era: u64) -> WriteId {
    WriteId {
        run: Uuid::from_u128(1),
        slot,
        sequence,
        era,
    }
}

/// Applies a copy of a write that succeeds only if `key` does not exist.
fn create(f: &mut Fixture, key: &str, value: &str, id: WriteId) -> Outcome {
    let op = KvOp::Cas {
        write: write(value),
        index: 0,
    };
    let key = key.to_owned();
    let stamped = Stamped {
        unix_ms: 1,
        command: Command::Kv(KvCommand { key, op }),
    };
    let entry = Stamped::identify(&stamped.encode(), id);
    assert!(Stamped::decode(&entry).is_err(), "a proposal has no ID");
    assert_eq!(
        Stamped::decode_entry(&entry).unwrap(),
        (stamped.clone(), Some(id))
    );

    let index = f.store.last_index() + 1;
    let outcome = f.store.apply_once(index, &stamped, Some(id));
    assert_eq!(f.store.last_index(), index);
    // Each further step runs on a server that has installed a snapshot.
    f.store = Store::decode(&f.store.encode()).unwrap();
    outcome
}

fn is_expired(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Error { code, .. } if *code == Refusal::ExpiredWrite)
}

fn end_era(f: &mut Fixture, era: u64) {
    f.apply(Command::Writes(WriteCommand::EndEra(era)));
}

#[test]
fn repeat_changes_nothing_and_gets_the_first_outcome() {
    for value in ["v".to_owned(), "v".repeat(Stamped::SHARED_BYTES_MIN)] {
        let mut f = Fixture::new();
        assert_eq!(create(&mut f, "k", &value, id(0, 1, 1)), CREATED);
        assert_eq!(
            create(&mut f, "k", &value, id(1, 2, 1)),
            Outcome::Bool(false)
        );
        f.kv("k", KvOp::Delete);

        assert_eq!(create(&mut f, "k", &value, id(0, 1, 1)), CREATED);
        assert_eq!(
            create(&mut f, "k", &value, id(1, 2, 1)),
            Outcome::Bool(false)
        );
        assert_eq!(f.get("k"), None);
    }
}

#[test]
fn next_write_of_a_slot_frees_the_receipt_and_expires_the_earlier_write() {
    let mut f = Fixture::new();
    assert_eq!(create(&mut f, "a", "", id(0, 1, 1)), CREATED);
    assert_eq!(create(&mut f, "c", "", id(0, 3, 1)), CREATED);

    assert_eq!(f.store.remembered_writes(), 1);
    assert!(is_expired(&create(&mut f, "b", "", id(0, 2, 1))));
    assert_eq!(f.get("b"), None);
}

#[test]
fn cancellation_stops_only_a_write_that_was_not_applied() {
    let mut f = Fixture::new();
    let applied = id(0, 1, 1);
    let late = id(1, 2, 1);
    create(&mut f, "applied", "", applied);
    for id in [applied, late] {
        f.apply(Command::Writes(WriteCommand::Cancel(id)));
    }

    assert_eq!(create(&mut f, "applied", "", applied), CREATED);
    assert!(is_expired(&create(&mut f, "late", "", late)));
    assert_eq!(f.store.write_status(late), WriteStatus::Cancelled);
}

#[test]
fn receipt_lasts_for_as_long_as_a_copy_can_be_applied() {
    let mut f = Fixture::new();
    create(&mut f, "k", "", id(0, 1, 1));
    f.kv("k", KvOp::Delete);
    // A leader may propose the end of an era twice.
    end_era(&mut f, 1);
    end_era(&mut f, 1);
    assert_eq!(create(&mut f, "k", "", id(0, 1, 1)), CREATED);
    assert_eq!(create(&mut f, "slow", "", id(1, 2, 1)), CREATED);

    end_era(&mut f, 2);
    assert_eq!(f.store.remembered_writes(), 1);
    assert!(is_expired(&create(&mut f, "k", "", id(0, 1, 1))));
    assert_eq!(f.get("k"), None);

    end_era(&mut f, 3);
    assert_eq!(f.store.remembered_writes(), 0);
    assert!(f.store.uses(Feature::WriteIds));
    assert!(
        is_expired(&create(&mut f, "k", "", id(0, 3, 5))),
        "an era of another cluster"
    );
    assert_eq!(create(&mut f, "k", "", id(0, 3, 4)), CREATED);
}

#[test]
fn receipts_are_hashed_and_survive_a_restore_but_are_not_saved() {
    let mut f = Fixture::new();
    create(&mut f, "k", "", id(0, 1, 1));
    let mut tables = Vec::new();
    f.store.canonical_rows(|table, _| tables.push(table));
    assert!(tables.contains(&"receipts"));
    assert!(!f.store.without_history().uses(Feature::WriteIds));

    let bytes = Store::default().encode();
    let restore = Uuid::from_u128(2);
    let commit = RestoreCommand::Commit {
        id: restore,
        parts: 1,
        crc32c: crc32c::crc32c(&bytes),
    };
    f.apply(Command::Restore(RestoreCommand::Part {
        id: restore,
        number: 0,
        bytes: bytes.into(),
    }));
    assert_eq!(f.apply(Command::Restore(commit)), Outcome::Done);
    assert_eq!(create(&mut f, "k", "", id(0, 1, 1)), CREATED);
    assert_eq!(f.get("k"), None);
}

#[test]
fn large_results_are_kept_up_to_a_limit_and_their_transactions_are_still_applied_once() {
    let mut f = Fixture::new();
    for number in 0..24 {
        f.set(&format!("tree/{number}"), &"v".repeat(500_000));
    }
    let mut read_and_write = |slot| {
        let key = "tree/".to_owned();
        let read = KvRead::GetTree;
        let set = KvCommand {
            key: "written".to_owned(),
            op: KvOp::Set(write("1")),
        };
        let command = Command::Txn(vec![TxnOp::KvRead { key, read }, TxnOp::Kv(set)]);
        let stamped = Stamped {
            unix_ms: 1,
            command,
        };
        let index = f.store.last_index() + 1;
        f.store.apply_once(index, &stamped, Some(id(slot, 1, 1)))
    };

    let first = [0, 1, 2].map(&mut read_and_write);
    assert!(matches!(first[2], Outcome::Txn(_)));
    let repeated = [0, 1, 2].map(&mut read_and_write);
    assert!(repeated[..2] == first[..2]);
    assert_eq!(refusal(&repeated[2]).0, Refusal::ResultsDropped);
}
