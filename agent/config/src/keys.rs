//! The table of all configuration keys, which decides what becomes of each one in a file or as a flag. The parser's
//! messages and `docs/reference/configuration-keys.md` follow from it. Pure.
//!
//! A key without effect is refused if starting without it would be less safe than requested. Otherwise the log warns
//! about it. None is ignored silently, except those that Consul ignores, too.

use std::collections::BTreeSet;

use super::entries::items;
use agent_types::document::{Entry, Node, Position, TreeError, Value};
use agent_types::suggest;

mod flags;
mod reference;
mod table;
#[cfg(test)]
mod tests;

pub use flags::{FlagKind, check_flag, flags};
pub use reference::page;
use table::KEYS;

/// What becomes of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// It has Consul's meaning.
    Used,
    /// It is Consul's former name of this key. The log warns.
    Renamed(&'static str),
    /// It has no effect for this reason. The log warns if it is switched on.
    Warned(&'static str),
    /// It no longer has an effect in Consul either, for this reason. The log warns whatever the value is.
    Removed(&'static str),
    /// This version always behaves as if it were true, for this reason. The log warns if it is false.
    AlwaysOn(&'static str),
    /// It has no effect, for this reason, and nobody has to know.
    Ignored(&'static str),
    /// The agent does not start if it is switched on, for this reason.
    Refused(&'static str),
}
use Effect::{AlwaysOn, Ignored, Refused, Removed, Renamed, Used, Warned};

/// What a former name sets to true besides its new name. Consul's `acl_replication_token` also enables the replication of
/// tokens. Not here: at an upgrade, that would delete the ACLs of a secondary datacenter.
const ALSO_ENABLED: [(&str, &str); 2] = [
    ("acl_datacenter", "acl.enabled"),
    ("start_join", "join_before_bootstrap"),
];

/// A key or flag of which the user must know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The key path or the flag, as the user wrote it.
    pub name: String,
    /// Position in the file.
    pub at: Option<Position>,
    /// What becomes of it.
    pub effect: Effect,
}

/// Applies the table to a file: moves the values of former names to the new ones, and removes the keys without effect.
///
/// # Errors
/// A former name is set twice. The parser finds only the others.
pub fn apply(root: &mut Node) -> Result<Vec<Finding>, TreeError> {
    let mut found = Vec::new();
    let mut renamed = Vec::new();
    apply_below(root, "", &mut found, &mut renamed);
    for (index, (name, _, entry)) in renamed.iter().enumerate() {
        let mut earlier = renamed[..index].iter();
        if let Some((_, _, first)) = earlier.find(|(other, ..)| other == name) {
            let key = &entry.key;
            let line = first.at.line;
            let message = format!("{key} is set twice, first on line {line}");
            return Err(TreeError::new(entry.at, message));
        }
    }
    for (name, new, entry) in renamed {
        let at = entry.at;
        for (_, enabled) in ALSO_ENABLED.iter().filter(|(old, _)| *old == name) {
            let value = Value::Bool(true);
            put(root, enabled, Node { at, value }, Conflict::Replace);
        }
        let conflict = match new {
            "recursors" | "retry_join" | "retry_join_wan" => Conflict::Append,
            _ => Conflict::Keep,
        };
        put(root, new, entry.node, conflict);
    }
    Ok(found)
}

/// Former names, each with the new name and its entry.
type RenamedEntries = Vec<(String, &'static str, Entry)>;

fn apply_below(
    node: &mut Node,
    prefix: &str,
    found: &mut Vec<Finding>,
    renamed: &mut RenamedEntries,
) {
    match &mut node.value {
        Value::Object(entries) => {
            let all = std::mem::take(entries);
            *entries = all
                .into_iter()
                .filter_map(|entry| apply_to(entry, prefix, found, renamed))
                .collect();
        }
        Value::List(nodes) => {
            for node in nodes {
                apply_below(node, prefix, found, renamed);
            }
        }
        _ => {}
    }
}

/// Returns the entry if it stays where it is.
fn apply_to(
    mut entry: Entry,
    prefix: &str,
    found: &mut Vec<Finding>,
    renamed: &mut RenamedEntries,
) -> Option<Entry> {
    let path = format!("{prefix}{}", entry.key.to_ascii_lowercase());
    let Some(effect) = effect(&path) else {
        // A block, or a key that the parser will refuse.
        apply_below(&mut entry.node, &format!("{path}."), found, renamed);
        return Some(entry);
    };
    if effect == Used {
        return Some(entry);
    }
    if is_noticed(&path, effect, &entry.node.value) {
        found.push(Finding {
            name: path.clone(),
            at: Some(entry.at),
            effect,
        });
    }
    if let Renamed(new) = effect
        && entry.node.value != Value::Null
    {
        renamed.push((path, new, entry));
    }
    None
}

/// Whether the user must know what becomes of a key with this value.
fn is_noticed(path: &str, effect: Effect, value: &Value) -> bool {
    match (path, value) {
        // The only supported values.
        ("raft_protocol", Value::Integer(3)) | ("protocol", Value::Integer(2 | 3)) => false,
        _ => match effect {
            Used | Ignored(_) => false,
            AlwaysOn(_) => *value == Value::Bool(false),
            Renamed(_) | Removed(_) => *value != Value::Null,
            Warned(_) | Refused(_) => !value.is_off(),
        },
    }
}

/// What happens to a value that the file already has at the same place.
#[derive(Clone, Copy)]
enum Conflict {
    Keep,
    Replace,
    /// Both are lists.
    Append,
}

/// Puts a value at a key path, and creates the blocks around it.
fn put(node: &mut Node, path: &str, value: Node, conflict: Conflict) {
    let entries = match &mut node.value {
        Value::Object(entries) => entries,
        // A block in HCL.
        Value::List(nodes) if nodes.len() == 1 => return put(&mut nodes[0], path, value, conflict),
        // No block: the parser reports the position.
        _ => return,
    };
    let (key, rest) = match path.split_once('.') {
        Some((key, rest)) => (key, Some(rest)),
        None => (path, None),
    };
    let at = value.at;
    let known = entries
        .iter()
        .position(|entry| entry.key.eq_ignore_ascii_case(key));
    let index = known.unwrap_or_else(|| {
        let value = Value::Null;
        entries.push(Entry {
            key: key.to_owned(),
            at,
            node: Node { at, value },
        });
        entries.len() - 1
    });
    let existing = &mut entries[index].node;
    let is_free = existing.value == Value::Null;
    match (rest, conflict) {
        (Some(rest), _) => {
            if is_free {
                existing.value = Value::Object(Vec::new());
            }
            put(existing, rest, value, conflict);
        }
        (None, _) if is_free => *existing = value,
        (None, Conflict::Keep) => {}
        (None, Conflict::Replace) => *existing = value,
        (None, Conflict::Append) => {
            let first = Node {
                at: existing.at,
                value: std::mem::replace(&mut existing.value, Value::Null),
            };
            let all = items(first).into_iter().chain(items(value));
            existing.value = Value::List(all.collect());
        }
    }
}

/// The keys of a file that are neither known nor a block of known ones, with their positions.
pub fn unknown(node: &Node, prefix: &str) -> Vec<(Position, String)> {
    let of_entry = |entry: &Entry| {
        let path = format!("{prefix}{}", entry.key.to_ascii_lowercase());
        let block = format!("{path}.");
        if !entry.is_set() || effect(&path).is_some() {
            Vec::new()
        } else if KEYS.iter().any(|(key, _)| key.starts_with(&block)) {
            unknown(&entry.node, &block)
        } else {
            vec![(entry.at, path)]
        }
    };
    match &node.value {
        Value::Object(entries) => entries.iter().flat_map(of_entry).collect(),
        Value::List(nodes) => nodes
            .iter()
            .flat_map(|node| unknown(node, prefix))
            .collect(),
        _ => Vec::new(),
    }
}

/// The key or block that an unknown key path probably stands for: a similar one, or the same name in another block.
pub(crate) fn suggestion(path: &str) -> Option<&'static str> {
    let keys = KEYS
        .iter()
        .filter(|(_, effect)| !matches!(effect, Renamed(_) | Removed(_)));
    let keys = keys.map(|(key, _)| *key);
    let blocks = keys.clone().filter_map(|key| Some(key.rsplit_once('.')?.0));
    let names: BTreeSet<&str> = keys.chain(blocks).collect();
    let (block, name) = path.rsplit_once('.').unwrap_or(("", path));
    let split = |key: &'static str| key.rsplit_once('.').unwrap_or(("", key));
    let siblings = names.iter().map(|key| split(key));
    let siblings = siblings.filter_map(|(own, name)| (own == block).then_some(name));
    let mut all = names.iter().copied();
    match suggest::closest(name, siblings) {
        Some(similar) => all.find(|key| split(key) == (block, similar)),
        None => all.find(|key| split(key).1 == name || key.replace('.', "_") == path),
    }
}

/// What becomes of a key; `None` for a block, and for an unknown key.
fn effect(path: &str) -> Option<Effect> {
    KEYS.binary_search_by(|(key, _)| (*key).cmp(path))
        .ok()
        .map(|index| KEYS[index].1)
}

/// All keys with their effects.
#[cfg(test)]
pub fn all() -> impl Iterator<Item = (&'static str, Effect)> {
    KEYS.iter().copied()
}
