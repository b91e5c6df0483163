use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::store::kv::tree::tests::VISITS;
use crate::{Command, KvCommand, KvOp, KvWrite, Leadership, Query, SMALL_ROWS_MAX, Stamped};

const PREFIX: &str = "a/";

/// A reader's copy of the keys: each name, with its entry if the reader asks for entries.
type Copy = BTreeMap<String, Option<KvEntry>>;

/// Hides the keys with a prefix.
struct Hiding(&'static str);

const TEAM: KvReader<'_> = KvReader {
    accessor: None,
    filter: Some(&Hiding("a/b/")),
};

impl KeyFilter for Hiding {
    fn digest(&self) -> &[u8] {
        self.0.as_bytes()
    }

    fn may_read(&self, key: &str) -> bool {
        !key.starts_with(self.0)
    }

    fn deciding_len(&self, key: &str) -> usize {
        let shared = key.bytes().zip(self.0.bytes()).take_while(|(a, b)| a == b);
        self.0.len().min(shared.count() + 1)
    }
}

fn apply(store: &mut Store, command: Command) {
    let unix_ms = 1;
    store.apply(store.last_index() + 1, &Stamped { unix_ms, command });
}

fn set(key: &str, value: u8) -> Command {
    let write = KvWrite {
        value: vec![value].into(),
        flags: 0,
    };
    let key = key.to_owned();
    let op = KvOp::Set(write);
    Command::Kv(KvCommand { key, op })
}

fn delete_tree(prefix: &str) -> Command {
    let key = prefix.to_owned();
    let op = KvOp::DeleteTree;
    Command::Kv(KvCommand { key, op })
}

fn commands() -> impl Strategy<Value = Command> {
    let key = "(a/)?[abc/]{1,3}";
    let kv = |op: KvOp| {
        move |key| {
            Command::Kv(KvCommand {
                key,
                op: op.clone(),
            })
        }
    };
    prop_oneof![
        6 => (key, 0..3_u8).prop_map(|(key, value)| set(&key, value)),
        3 => key.prop_map(kv(KvOp::Delete)),
        1 => key.prop_map(kv(KvOp::DeleteTree)),
        1 => (0..60_u64).prop_map(|up_to| Command::ReapTombstones { up_to }),
    ]
}

fn query(form: &KvForm, start: KvStart) -> KvPageQuery {
    KvPageQuery {
        prefix: PREFIX.to_owned(),
        form: form.clone(),
        start,
        page_size: 2,
    }
}

/// Brings a copy up to date, as a client would. Returns the next cursor.
fn update(store: &Store, form: &KvForm, since: KvCursor, copy: &mut Copy) -> KvCursor {
    let read = |start| store.kv_page(&query(form, start), TEAM).0;
    let mut page = read(KvStart::Since(since));
    let cursor = page.cursor;
    loop {
        if page.is_whole {
            assert!(page.entries.len() + page.keys.len() <= 2);
            copy.clear();
        }
        copy.retain(|name, _| !page.deleted.contains(&name.as_str().into()));
        copy.extend(page.keys.iter().map(|name| (name.to_string(), None)));
        let entries = page.entries.into_iter();
        copy.extend(entries.map(|entry| (entry.key().to_owned(), Some(entry))));
        match page.next {
            Some(name) => page = read(KvStart::After(name.to_string())),
            None => return cursor,
        }
    }
}

fn expected(store: &Store, form: &KvForm) -> Copy {
    let entries = store.tables.kv.entries.with_prefix(PREFIX);
    let row = |entry: KvEntry| {
        let key = entry.key().to_owned();
        match form {
            KvForm::Entries => (key, Some(entry)),
            KvForm::Keys { separator } if separator.is_empty() => (key, None),
            KvForm::Keys { .. } => (key.split_inclusive('/').take(2).collect(), None),
        }
    };
    entries
        .filter(|entry| !entry.key().starts_with("a/b/"))
        .map(row)
        .collect()
}

proptest! {
    #[test]
    fn client_copy_built_from_paged_reads_equals_the_keys_that_the_client_may_read(rounds in vec(vec(commands(), 0..10), 1..8)) {
        let keys = |separator: &str| KvForm::Keys { separator: separator.to_owned() };
        for form in [KvForm::Entries, keys(""), keys("/")] {
            let (mut store, mut copy, mut cursor) = Default::default();
            for round in &rounds {
                for command in round {
                    apply(&mut store, command.clone());
                }
                cursor = update(&store, &form, cursor, &mut copy);
                prop_assert_eq!(&copy, &expected(&store, &form));
            }
        }
    }
}

/// Applies a write under a new leader.
fn elect(store: &mut Store, term: u64, leader: u64) {
    let mut leaderships = store.leaderships.to_vec();
    if let Some(last) = leaderships.last_mut() {
        last.indexes.1 = store.last_index();
    }
    apply(store, set(&format!("a/{term}-{leader}"), 1));
    let indexes = (store.last_index(), store.last_index());
    leaderships.push(Leadership {
        term,
        leader,
        indexes,
    });
    store.set_leaderships(leaderships);
}

fn read_since(store: &Store, since: KvCursor, reader: KvReader<'_>) -> KvPage {
    let query = query(&KvForm::Entries, KvStart::Since(since));
    store.kv_page(&query, reader).0
}

#[test]
fn cursor_with_other_permissions_or_a_future_index_gets_the_whole_list() {
    let mut store = Store::default();
    apply(&mut store, set("a/old", 1));
    let cursor = read_since(&store, KvCursor::default(), TEAM).cursor;
    apply(&mut store, set("a/new", 1));

    let changes = read_since(&store, cursor, TEAM);
    let names: Vec<_> = changes.entries.iter().map(KvEntry::key).collect();
    assert_eq!((changes.is_whole, &names[..]), (false, &["a/new"][..]));
    assert!(read_since(&store, cursor, KvReader::default()).is_whole);
    assert!(read_since(&store, KvCursor { index: 9, ..cursor }, TEAM).is_whole);
}

#[test]
fn cursor_outlives_an_election_unless_its_entry_is_lost() {
    let mut store = Store::default();
    elect(&mut store, 1, 10);
    let backup = store.clone();
    elect(&mut store, 2, 20);
    let cursor = read_since(&store, KvCursor::default(), TEAM).cursor;
    elect(&mut store, 3, 30);
    assert!(!read_since(&store, cursor, TEAM).is_whole);

    // After a recovery, and after a rollback that uses the term again.
    for (term, leader) in [(1002, 20), (2, 21)] {
        let mut store = backup.clone();
        elect(&mut store, term, leader);
        assert!(read_since(&store, cursor, TEAM).is_whole);
    }
}

#[test]
fn cursor_of_several_pages_outlives_an_election_only_once_it_is_confirmed() {
    let mut store = Store::default();
    for term in 1..=3 {
        elect(&mut store, term, 10);
    }
    let provisional = read_since(&store, KvCursor::default(), TEAM).cursor;
    let changes = read_since(&store, provisional, TEAM);
    assert!(!changes.is_whole);
    let of_stale_read = changes.cursor.as_provisional_as(provisional);
    assert!(!read_since(&store, of_stale_read, TEAM).is_whole);

    elect(&mut store, 4, 10);
    assert!(!read_since(&store, changes.cursor, TEAM).is_whole);
    assert!(read_since(&store, provisional, TEAM).is_whole);
    assert!(read_since(&store, of_stale_read, TEAM).is_whole);
}

#[test]
fn every_page_is_marked_as_filtered_if_any_key_is_hidden() {
    let mut store = Store::default();
    let last_page = query(&KvForm::Entries, KvStart::After("a/d".to_owned()));
    for (key, has_hidden) in [("a/b", false), ("a/bb", false), ("a/b/c", true)] {
        apply(&mut store, set(key, 1));
        assert_eq!(store.kv_page(&last_page, TEAM).1, has_hidden);
    }
}

/// The number of visited items for each kind of read, in a store with this many keys in each part of the prefix.
fn visits_of_reads(keys: usize) -> Vec<usize> {
    let mut store = Store::default();
    // Plain keys, deleted keys, hidden keys and a folder.
    for part in ["a/a", "a/a-deleted", "a/b/", "a/c/"] {
        for number in 0..keys {
            apply(&mut store, set(&format!("{part}{number:05}"), 1));
        }
    }
    apply(&mut store, delete_tree("a/a-deleted"));
    let before_change = store.clone();
    apply(&mut store, set("a/c/00001", 2));
    apply(&mut store, delete_tree("a/a00001"));

    let separator = "/".to_owned();
    let mut visits = Vec::new();
    for form in [KvForm::Entries, KvForm::Keys { separator }] {
        for reader in [KvReader::default(), TEAM] {
            let since = |store: &Store| {
                let query = query(&form, KvStart::After(String::new()));
                KvStart::Since(store.kv_page(&query, reader).0.cursor)
            };
            let after = |name: &str| KvStart::After(name.to_owned());
            for start in [
                after(""),
                after("a/b"),
                since(&before_change),
                since(&store),
            ] {
                let is_page = matches!(start, KvStart::After(_));
                let query = query(&form, start);
                VISITS.set(0);
                let (page, _) = store.kv_page(&query, reader);
                assert!(is_page || !page.is_whole);
                assert!(store.kv_page_rows(&query, reader, usize::MAX) <= SMALL_ROWS_MAX);
                store.indexes(&Query::KvPage(Box::new(query)));
                visits.push(VISITS.get());
            }
        }
    }
    visits
}

#[test]
fn work_of_pages_and_changes_does_not_grow_with_the_keys_of_the_prefix() {
    // A hundred times the keys add two levels to the tree. One pass over any part would visit 5,000 items.
    for (few, many) in visits_of_reads(50).into_iter().zip(visits_of_reads(5000)) {
        assert!(many <= 3 * few && many < 1000, "{few} and {many} visits");
    }
}
