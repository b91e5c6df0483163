//! Post-processing of an assembled chain: detects cycles, merges nested splitters and removes unreachable nodes.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::{Error, Node, SPLITS_MAX, Split};

type Nodes = BTreeMap<String, Node>;

impl Node {
    fn next(&self) -> Vec<&str> {
        match self {
            Node::Router { routes, .. } => routes.iter().map(|(_, next)| next.as_str()).collect(),
            Node::Splitter { splits, .. } => {
                splits.iter().map(|split| split.next.as_str()).collect()
            }
            // Cycles of redirects are detected by the resolver, and failover is not followed.
            Node::Resolver(_) => Vec::new(),
        }
    }
}

/// Refuses a graph with a cycle.
pub(super) fn check_circles(start: &str, nodes: &Nodes) -> Result<(), Error> {
    let mut done = BTreeSet::new();
    visit(start, nodes, &mut Vec::new(), &mut done)
}

/// Depth-first search for a cycle. The nesting limit of splitters bounds the recursion, and each node is visited once.
fn visit<'a>(
    key: &'a str,
    nodes: &'a Nodes,
    way: &mut Vec<&'a str>,
    done: &mut BTreeSet<&'a str>,
) -> Result<(), Error> {
    if way.contains(&key) {
        way.push(key);
        let nodes = way.iter().map(|key| (*key).to_owned()).collect();
        return Err(Error::CircularReference { nodes });
    }
    if done.contains(key) {
        return Ok(());
    }
    way.push(key);
    for next in nodes.get(key).map(Node::next).unwrap_or_default() {
        visit(next, nodes, way, done)?;
    }
    way.pop();
    done.insert(key);
    Ok(())
}

/// Merges nested splitters into their parents, with weights multiplied.
///
/// # Errors
/// If a splitter would get too many splits. Their number can multiply when nested splitters are shared.
pub(super) fn flatten(nodes: &mut Nodes, chain: &str) -> Result<(), Error> {
    let keys: Vec<String> = nodes.keys().cloned().collect();
    let mut counts = BTreeMap::new();
    if keys
        .iter()
        .any(|key| parts(key, nodes, &mut counts) > SPLITS_MAX)
    {
        return Err(Error::TooManySplits {
            chain: chain.to_owned(),
        });
    }
    let mut done = BTreeSet::new();
    for key in keys {
        flatten_one(&key, nodes, &mut done);
    }
    Ok(())
}

/// Number of splits of a splitter with its nested ones; 1 for other nodes.
fn parts<'a>(key: &'a str, nodes: &'a Nodes, counts: &mut BTreeMap<&'a str, usize>) -> usize {
    let Some(Node::Splitter { splits, .. }) = nodes.get(key) else {
        return 1;
    };
    if let Some(count) = counts.get(key) {
        return *count;
    }
    let count = splits.iter().fold(0, |sum: usize, split| {
        sum.saturating_add(parts(&split.next, nodes, counts))
    });
    counts.insert(key, count);
    count
}

fn flatten_one(key: &str, nodes: &mut Nodes, done: &mut BTreeSet<String>) {
    let Some(Node::Splitter { splits, .. }) = nodes.get(key) else {
        return;
    };
    if !done.insert(key.to_owned()) {
        return;
    }
    let splits = splits.clone();
    let mut flat = Vec::new();
    for split in splits {
        flatten_one(&split.next, nodes, done);
        match nodes.get(&split.next) {
            Some(Node::Splitter { splits: inner, .. }) => {
                flat.extend(inner.iter().map(|inner| within(&split, inner)));
            }
            _ => flat.push(split),
        }
    }
    if let Some(Node::Splitter { splits, .. }) = nodes.get_mut(key) {
        *splits = flat;
    }
}

/// Combines a split with a nested split.
fn within(outer: &Split, inner: &Split) -> Split {
    let weight = outer.weight * inner.weight / 100.0;
    let mut definition = inner.definition.clone();
    for name in ["RequestHeaders", "ResponseHeaders"] {
        let merged = match (outer.definition.get(name), inner.definition.get(name)) {
            (Some(outer), Some(inner)) => headers(outer, inner),
            (Some(outer), None) => outer.clone(),
            (None, _) => continue,
        };
        if let Value::Object(fields) = &mut definition {
            fields.insert(name.to_owned(), merged);
        }
    }
    Split {
        definition,
        // Weights have a precision of 0.01.
        weight: (weight * 100.0).round() / 100.0,
        next: inner.next.clone(),
    }
}

/// Merges the header modifiers of a split and a nested split. If both modify the same header, the nested split wins.
fn headers(outer: &Value, inner: &Value) -> Value {
    let mut merged = Map::new();
    for name in ["Add", "Set"] {
        let mut all = Map::new();
        for of in [outer, inner] {
            if let Some(Value::Object(fields)) = of.get(name) {
                all.extend(fields.clone());
            }
        }
        if !all.is_empty() {
            merged.insert(name.to_owned(), Value::Object(all));
        }
    }
    let mut removed: Vec<Value> = Vec::new();
    for of in [outer, inner] {
        for header in super::list(of, "Remove") {
            if !removed.contains(header) {
                removed.push(header.clone());
            }
        }
    }
    if !removed.is_empty() {
        merged.insert("Remove".to_owned(), Value::Array(removed));
    }
    Value::Object(merged)
}

/// Removes unreachable nodes.
pub(super) fn prune(start: &str, nodes: &mut Nodes) {
    let mut reached = BTreeSet::new();
    let mut todo = vec![start.to_owned()];
    while let Some(key) = todo.pop() {
        if let Some(node) = nodes.get(&key)
            && reached.insert(key)
        {
            todo.extend(node.next().into_iter().map(str::to_owned));
        }
    }
    nodes.retain(|key, _| reached.contains(key));
}
