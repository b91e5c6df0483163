//! The table of all configuration keys, which defines how each key is handled in a file or as a flag. The parser's messages and
//! `docs/reference/configuration-keys.md` are generated from it. Pure.
//!
//! An unsupported key is refused if ignoring it would make the agent less safe than the user asked for. Otherwise it causes a
//! warning. A key is ignored silently only if Consul ignores it too.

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

/// How the agent handles a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The key has the same meaning as in Consul.
    Used,
    /// The key is Consul's deprecated name for the given key. It causes a warning.
    Renamed(&'static str),
    /// The key has no effect, for the given reason. It causes a warning if it is enabled.
    Warned(&'static str),
    /// The key no longer has an effect in Consul either, for the given reason. It causes a warning whatever its value.
    Removed(&'static str),
    /// The agent always behaves as if the key were true, for the given reason. It causes a warning if it is false.
    AlwaysOn(&'static str),
    /// The key has no effect, for the given reason, and causes no warning.
    Ignored(&'static str),
    /// The agent refuses to start if the key is enabled, for the given reason.
    Refused(&'static str),
}
use Effect::{AlwaysOn, Ignored, Refused, Removed, Renamed, Used, Warned};

/// Deprecated keys that have a side effect, as (deprecated key, key that it also sets to true).
///
/// `acl_replication_token` is left out on purpose. In Consul it also enables token replication, but here that would delete the
/// ACLs of a secondary datacenter during an upgrade.
const ALSO_ENABLED: [(&str, &str); 2] = [
    ("acl_datacenter", "acl.enabled"),
    ("start_join", "join_before_bootstrap"),
];

/// A key or flag that must be reported to the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The key path or the flag, as the user wrote it.
    pub name: String,
    /// Position in the file.
    pub at: Option<Position>,
    /// How the agent handles the key or flag.
    pub effect: Effect,
}

/// Applies the table to a file: moves the values of deprecated keys to their replacements, and removes the keys that have no
/// effect.
///
/// # Errors
/// When a deprecated key is set twice. The deserializer detects duplicates only for the other keys.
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

/// Entries with a deprecated key, as (deprecated path, replacement path, entry).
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

/// Applies the table to one entry. Returns the entry unless it is moved or removed.
fn apply_to(
    mut entry: Entry,
    prefix: &str,
    found: &mut Vec<Finding>,
    renamed: &mut RenamedEntries,
) -> Option<Entry> {
    let path = format!("{prefix}{}", entry.key.to_ascii_lowercase());
    let Some(effect) = effect(&path) else {
        // The path is not in the table, so it is either a block or an unknown key that the deserializer will refuse.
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

/// Whether a key with this value must be reported to the user.
fn is_noticed(path: &str, effect: Effect, value: &Value) -> bool {
    match (path, value) {
        // These are the supported protocol versions, so there is nothing to report.
        ("raft_protocol", Value::Integer(3)) | ("protocol", Value::Integer(2 | 3)) => false,
        _ => match effect {
            Used | Ignored(_) => false,
            AlwaysOn(_) => *value == Value::Bool(false),
            Renamed(_) | Removed(_) => *value != Value::Null,
            Warned(_) | Refused(_) => !value.is_off(),
        },
    }
}

/// How to resolve a conflict with a value that the file already has at the same key path.
#[derive(Clone, Copy)]
enum Conflict {
    Keep,
    Replace,
    /// Concatenate both values as lists.
    Append,
}

/// Inserts a value at a key path, creating the enclosing blocks as needed.
fn put(node: &mut Node, path: &str, value: Node, conflict: Conflict) {
    let entries = match &mut node.value {
        Value::Object(entries) => entries,
        // In HCL, a block may be written as a list of one object.
        Value::List(nodes) if nodes.len() == 1 => return put(&mut nodes[0], path, value, conflict),
        // Not a block: the deserializer reports this error with its position.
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

/// Lists the unknown keys of a file with their positions. A block that contains known keys is searched recursively.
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

/// Suggests the key or block that was probably meant by an unknown key path: a similar name in the same block, or the same name
/// in another block.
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

/// Looks up the effect of a key; `None` for a block or an unknown key.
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
