//! Parses HCL and JSON documents into a tree with source positions.

mod cursor;
mod hcl;
mod json;
mod locate;
mod tree;

use std::borrow::Borrow;
use std::collections::HashMap;

pub use hcl::parse;
pub use json::parse as parse_json;
pub use locate::normalize_key;
pub use tree::{Entry, Node, Position, TreeError, Value};

/// Returns the fields of a JSON object that are not `null`. As in Go, a `null` field counts as missing.
///
/// Newer clients send `null` for unset fields. A decoder that rejects unknown fields must therefore first drop the `null` fields:
/// with this function for a JSON object, or with [`Entry::is_set`] for a tree.
pub fn set_fields<K, V: Borrow<serde_json::Value>>(
    fields: impl IntoIterator<Item = (K, V)>,
) -> impl Iterator<Item = (K, V)> {
    let fields = fields.into_iter();
    fields.filter(|(_, value)| !value.borrow().is_null())
}

/// Removes each entry that has the same key and value as an earlier one. Generated files contain such duplicates. Repeated blocks
/// are kept, because they form a list.
pub fn remove_repetitions(node: &mut Node) {
    match &mut node.value {
        Value::List(nodes) => nodes.iter_mut().for_each(remove_repetitions),
        Value::Object(entries) => {
            let mut firsts = HashMap::new();
            let mut kept: Vec<Entry> = Vec::with_capacity(entries.len());
            for mut entry in std::mem::take(entries) {
                remove_repetitions(&mut entry.node);
                let first = *firsts.entry(entry.key.clone()).or_insert(kept.len());
                if !kept
                    .get(first)
                    .is_some_and(|first| is_same_value(&first.node, &entry.node))
                {
                    kept.push(entry);
                }
            }
            *entries = kept;
        }
        _ => {}
    }
}

/// Whether two nodes have equal values. Blocks never count as equal.
fn is_same_value(left: &Node, right: &Node) -> bool {
    match (&left.value, &right.value) {
        (Value::Object(_), _) => false,
        (Value::List(left_items), Value::List(right_items)) => {
            left_items.len() == right_items.len()
                && left_items
                    .iter()
                    .zip(right_items)
                    .all(|(left, right)| is_same_value(left, right))
        }
        (left, right) => left == right,
    }
}

/// Converts a tree to JSON. Repeated blocks become a list.
pub fn to_json(node: Node) -> serde_json::Value {
    match node.value {
        Value::Null => serde_json::Value::Null,
        Value::Bool(is) => is.into(),
        Value::Integer(number) => number.into(),
        Value::Float(number) => number.into(),
        Value::String(text) => text.into(),
        Value::List(nodes) => nodes.into_iter().map(to_json).collect(),
        Value::Object(entries) => {
            let mut fields = serde_json::Map::new();
            for entry in entries {
                let value = to_json(entry.node);
                match fields.get_mut(&entry.key) {
                    None => drop(fields.insert(entry.key, value)),
                    Some(serde_json::Value::Array(all)) => all.push(value),
                    Some(first) => *first = vec![first.take(), value].into(),
                }
            }
            serde_json::Value::Object(fields)
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn repeated_key_is_removed_only_if_it_has_the_same_value_and_is_not_a_block() {
        let text = "a = 1\nb = [\"x\"]\na = 1\nb = [\"x\"]\nc = 1\nc = 2\nd { e = true e = true }\nd { e = true }";
        let mut root = parse(text).unwrap();
        remove_repetitions(&mut root);
        let wanted = json!({"a": 1, "b": ["x"], "c": [1, 2], "d": [{"e": true}, {"e": true}]});
        assert_eq!(to_json(root), wanted);
    }

    #[test]
    fn repeated_hcl_blocks_parse_like_a_json_list() {
        let read = |text: &str| parse(text).map(to_json);
        let hcl = r#"
            Kind = "service-intentions" # a comment
            Name = "db"
            Sources { Name = "web" Action = "allow" }
            Sources { Name = "*" Action = "deny" }
            weight = 1.5
        "#;
        let sources = json!([{"Name": "web", "Action": "allow"}, {"Name": "*", "Action": "deny"}]);
        let wanted =
            json!({"Kind": "service-intentions", "Name": "db", "Sources": sources, "weight": 1.5});
        assert_eq!(read(hcl), Ok(wanted.clone()));
        assert_eq!(read(&wanted.to_string()), Ok(wanted));
        assert!(read("Kind = ").is_err());
        // Classic Mac OS programs end lines with a bare CR.
        assert_eq!(read("# a\rb = 1\r"), Ok(json!({"b": 1})));
    }
}
