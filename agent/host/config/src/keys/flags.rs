//! Consul's flags that this version does not support. Each flag is handled like the corresponding key.

use super::{Finding, effect, is_noticed};
use agent_types::document::Value;

/// Flags by name, sorted, with their key and whether they take a value.
const FLAGS: &[(&str, &str, FlagKind)] = &[
    (
        "disable-host-node-id",
        "disable_host_node_id",
        FlagKind::Switch,
    ),
    ("non-voting-server", "non_voting_server", FlagKind::Switch),
    ("primary-gateway", "primary_gateways", FlagKind::WithValue),
    ("protocol", "protocol", FlagKind::WithValue),
    ("raft-protocol", "raft_protocol", FlagKind::WithValue),
    ("read-replica", "read_replica", FlagKind::Switch),
    ("segment", "segment", FlagKind::WithValue),
];

/// Whether a flag takes a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlagKind {
    /// The flag takes a value.
    WithValue,
    /// A switch: `-read-replica` or `-read-replica=false`.
    Switch,
}

/// The unsupported flags, without dashes.
pub fn flags() -> impl Iterator<Item = (&'static str, FlagKind)> {
    FLAGS.iter().map(|&(name, _, kind)| (name, kind))
}

/// Checks an unsupported flag with its value; `None` if there is nothing to report.
pub fn check_flag(name: &str, value: &str) -> Option<Finding> {
    let (key, takes) = flag_entry(name)?;
    let effect = effect(key)?;
    let value = match (takes, value.parse::<i64>(), value) {
        (FlagKind::Switch, _, "false" | "f" | "F" | "FALSE" | "False" | "0") => Value::Bool(false),
        (FlagKind::Switch, ..) => Value::Bool(true),
        (FlagKind::WithValue, Ok(number), _) => Value::Integer(number),
        (FlagKind::WithValue, Err(_), text) => Value::String(text.to_owned()),
    };
    is_noticed(key, effect, &value).then(|| Finding {
        name: format!("-{name}"),
        at: None,
        effect,
    })
}

fn flag_entry(name: &str) -> Option<(&'static str, FlagKind)> {
    FLAGS
        .binary_search_by(|(flag, ..)| (*flag).cmp(name))
        .ok()
        .map(|index| (FLAGS[index].1, FLAGS[index].2))
}

#[cfg(test)]
mod tests {
    use super::super::Effect::{AlwaysOn, Refused, Warned};
    use super::*;

    #[test]
    fn flag_table_is_sorted_and_maps_every_flag_to_a_known_key() {
        assert!(FLAGS.is_sorted_by(|a, b| a.0 < b.0));
        for (flag, key, _) in FLAGS {
            assert!(effect(key).is_some(), "-{flag} names no key: {key}");
        }
    }

    #[test]
    fn unsupported_flag_is_handled_like_its_configuration_key() {
        let effect = |name, value| check_flag(name, value).map(|found| found.effect);
        assert!(matches!(effect("segment", "abc"), Some(Warned(_))));
        assert!(matches!(effect("raft-protocol", "2"), Some(Refused(_))));
        let found = effect("disable-host-node-id", "false");
        assert!(matches!(found, Some(AlwaysOn(_))), "{found:?}");
        for (name, value) in [
            ("read-replica", "false"),
            ("raft-protocol", "3"),
            ("disable-host-node-id", "true"),
        ] {
            assert_eq!(effect(name, value), None, "-{name}={value}");
        }
    }
}
