//! Post-processing of an assembled chain: detects cycles, merges nested splitters and removes unreachable nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::{Error, Node, NodeType, SPLITS_MAX, SplitEdge};
use crate::model::{Block, HeaderModifiers};

type Nodes = BTreeMap<String, Node>;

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
    for next in nodes.get(key).into_iter().flat_map(Node::next) {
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
    let splitters = nodes
        .iter()
        .filter(|(_, node)| node.r#type == NodeType::Splitter);
    let keys: Vec<String> = splitters.map(|(key, _)| key.clone()).collect();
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
    let Some(splits) = splits_of(key, nodes) else {
        return 1;
    };
    if let Some(count) = counts.get(key) {
        return *count;
    }
    let count = splits.iter().fold(0, |sum: usize, split| {
        sum.saturating_add(parts(&split.next_node, nodes, counts))
    });
    counts.insert(key, count);
    count
}

fn flatten_one(key: &str, nodes: &mut Nodes, done: &mut BTreeSet<String>) {
    let Some(splits) = splits_of(key, nodes) else {
        return;
    };
    if !done.insert(key.to_owned()) {
        return;
    }
    let splits = splits.to_vec();
    let mut flat = Vec::new();
    for split in splits {
        flatten_one(&split.next_node, nodes, done);
        match splits_of(&split.next_node, nodes) {
            Some(inner) => flat.extend(inner.iter().map(|inner| within(&split, inner))),
            None => flat.push(split),
        }
    }
    if let Some(node) = nodes.get_mut(key) {
        node.splits = flat;
    }
}

/// `None` if the node is not a splitter.
fn splits_of<'a>(key: &str, nodes: &'a Nodes) -> Option<&'a [SplitEdge]> {
    let node = nodes.get(key)?;
    (node.r#type == NodeType::Splitter).then_some(&node.splits)
}

/// Combines a split with a nested split.
fn within(outer: &SplitEdge, inner: &SplitEdge) -> SplitEdge {
    let mut split = inner.clone();
    inherit(
        &outer.definition.request_headers,
        &mut split.definition.request_headers,
    );
    inherit(
        &outer.definition.response_headers,
        &mut split.definition.response_headers,
    );
    let weight = outer.weight * inner.weight / 100.0;
    // Weights have a precision of 0.01.
    split.weight = (weight * 100.0).round() / 100.0;
    split
}

fn inherit(outer: &Block<HeaderModifiers>, inner: &mut Block<HeaderModifiers>) {
    match (outer.get(), inner.get_mut()) {
        (Some(outer), Some(inner)) => *inner = outer.with_nested(inner),
        (Some(_), None) => *inner = outer.clone(),
        (None, _) => {}
    }
}

/// Removes unreachable nodes.
pub(super) fn prune(start: &str, nodes: &mut Nodes) {
    let mut reached = BTreeSet::new();
    let mut todo = vec![start];
    while let Some(key) = todo.pop() {
        if let Some(node) = nodes.get(key)
            && reached.insert(key)
        {
            todo.extend(node.next());
        }
    }
    let unreached: Vec<String> = nodes
        .keys()
        .filter(|key| !reached.contains(key.as_str()))
        .cloned()
        .collect();
    for key in unreached {
        nodes.remove(&key);
    }
}
