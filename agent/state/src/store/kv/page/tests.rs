use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::{Command, KvCommand, KvOp, KvWrite, Stamped};

const PREFIX: &str = "a/";

/// A reader's copy of the keys: each name, with its entry if the reader asks for entries.
type Copy = BTreeMap<String, Option<KvEntry>>;

fn may_read(key: &str) -> bool {
    !key.ends_with('c')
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
    let read = |start| store.kv_page(&query(form, start), b"", &may_read).0;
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
        .filter(|entry| may_read(entry.key()))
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

#[test]
fn cursor_with_other_permissions_or_a_future_index_gets_the_whole_list() {
    let mut store = Store::default();
    apply(&mut store, set("a/old", 1));
    let read = |store: &Store, since, permissions: &[u8]| {
        let query = query(&KvForm::Entries, KvStart::Since(since));
        store.kv_page(&query, permissions, &may_read).0
    };
    let cursor = read(&store, KvCursor::default(), b"").cursor;
    apply(&mut store, set("a/new", 1));

    let changes = read(&store, cursor, b"");
    let names: Vec<_> = changes.entries.iter().map(KvEntry::key).collect();
    assert_eq!((changes.is_whole, &names[..]), (false, &["a/new"][..]));
    assert!(read(&store, cursor, b"other").is_whole);
    assert!(read(&store, KvCursor { index: 9, ..cursor }, b"").is_whole);
}

#[test]
fn every_page_is_marked_as_filtered_if_any_key_is_hidden() {
    let mut store = Store::default();
    let last_page = query(&KvForm::Entries, KvStart::After("a/d".to_owned()));
    for (key, has_hidden) in [("a/b", false), ("a/c", true)] {
        apply(&mut store, set(key, 1));
        assert_eq!(store.kv_page(&last_page, b"team", &may_read).1, has_hidden);
    }
}
