use std::cell::Cell;
use std::collections::BTreeMap;

use agent_env::{Random as _, SeededRandom};
use bytes::Bytes;

use super::*;
use crate::{KvEntry, KvMeta};

thread_local! {
    /// How often this thread has read the key or the index of an item.
    pub(in crate::store::kv) static VISITS: Cell<usize> = const { Cell::new(0) };
}

fn entry(key: &str, value: &Bytes, modify_index: u64) -> KvEntry {
    let meta = KvMeta {
        modify_index,
        ..KvMeta::default()
    };
    KvEntry::new(key, value, meta)
}

fn draw_key(random: &SeededRandom, length_max: u64) -> String {
    let letters = (0..random.below(length_max + 1)).map(|_| random.below(5) as usize);
    letters.map(|at| ['/', 'a', 'b', 'c', 'é'][at]).collect()
}

fn count_leaves(node: &Node<KvEntry>) -> usize {
    match node {
        Node::Leaf(_) => 1,
        Node::Branch(children) => children.iter().map(|child| count_leaves(&child.node)).sum(),
    }
}

fn assert_equals_model(tree: &Tree<KvEntry>, model: &BTreeMap<String, u64>, random: &SeededRandom) {
    assert_eq!(tree.len(), model.len());
    for _ in 0..20 {
        let prefix = draw_key(random, 3);
        let below = model.iter().filter(|(key, _)| key.starts_with(&prefix));
        let below: Vec<_> = below.map(|(key, index)| (key.as_str(), *index)).collect();
        assert_eq!(tree.newest(&prefix), below.iter().map(|row| row.1).max());
        let found = tree.get(&prefix).map(|entry| entry.index());
        assert_eq!(found.as_ref(), model.get(&prefix));

        let after = draw_key(random, 4);
        let index_min = random.below(2) * random.below(1_000_000);
        let mut scan = tree.scan(&prefix, index_min);
        scan.start_after(&after);
        let mut skipped = None;
        for (key, index) in below {
            let is_skipped = skipped.is_some_and(|skipped| key.as_bytes().starts_with(skipped));
            if key <= after.as_str() || index < index_min || is_skipped {
                continue;
            }
            assert_eq!(scan.next().map(KvEntry::key), Some(key));
            if random.below(20) == 0 {
                let shorter = &key.as_bytes()[..key.len().min(4)];
                scan.skip_prefix(shorter);
                skipped = Some(shorter);
            }
        }
        assert_eq!(scan.next(), None);
    }
}

#[test]
fn tree_and_its_earlier_versions_equal_a_sorted_map_while_it_grows_and_shrinks() {
    let random = SeededRandom::new(1);
    let mut tree = Tree::default();
    let mut model = BTreeMap::new();
    let mut versions = Vec::new();
    for (inserts, removals_in_ten) in [(900, 1), (9000, 1), (900, 5), (0, 9), (0, 9), (50, 10)] {
        for _ in 0..inserts {
            let key = draw_key(&random, 8);
            let index = random.below(1_000_000);
            tree.insert(entry(&key, &Bytes::new(), index));
            model.insert(key, index);
        }
        tree.remove("absent");
        for (key, _) in model.extract_if(.., |_, _| random.below(10) < removals_in_ten) {
            tree.remove(&key);
        }
        assert!(count_leaves(&tree.root) <= 1 + tree.len() / 4);
        versions.push((tree.clone(), model.clone()));
    }

    for (tree, model) in &versions {
        assert_equals_model(tree, model, &random);
    }
}

#[test]
fn replaced_values_are_freed() {
    let mut tree = Tree::default();
    let mut fill = |value: &Bytes| {
        for number in 0..1000 {
            tree.insert(entry(&format!("{number:04}"), value, 1));
        }
    };
    let value = Bytes::from(vec![b'x'; 100_000]);
    fill(&value);
    assert!(!value.is_unique());
    fill(&Bytes::new());
    assert!(value.is_unique());
}

#[test]
fn trees_with_equal_keys_but_different_values_are_not_equal() {
    let of = |value: &'static str| {
        let mut tree = Tree::default();
        tree.insert(entry("key", &value.into(), 1));
        tree
    };
    assert!(of("1") != of("2") && of("2") == of("2"));
}
