//! Finds the fields that do not contain a marker in any of the first team's objects.

use std::collections::{BTreeMap, BTreeSet};

use agent_entries::field_paths;
use serde_json::Value;

use crate::model::Markers;
use crate::world::FAILED;

/// Returns the fields of these rows and of the config entry schemas that have neither a marker nor a line in `unmarked.txt`.
pub(crate) fn unmarked(rows: &BTreeSet<(String, String)>, markers: &Markers) -> Vec<String> {
    let mut fields: BTreeMap<String, bool> = field_paths()
        .into_iter()
        .map(|(kind, path)| (format!("config/{kind}.{}", path.replace(".*", "")), false))
        .collect();
    for (source, text) in rows {
        let row: Value = serde_json::from_str(text).expect("JSON");
        let kind = match source.split([' ', '?']).nth(1).expect("a path") {
            "internal/ui/nodes" if row.get("CheckID").is_some() => "check",
            "internal/ui/nodes" if row.get("Service").is_some() => "instance",
            "internal/ui/nodes" => "node",
            path => path,
        };
        // Skip the history, which only holds copies of other rows. Also skip rows that the cluster itself wrote: those of the
        // killed client and those without markers.
        if !kind.starts_with("history/") && row["Node"] != FAILED && !markers.find(text).is_empty()
        {
            visit(kind, &row, markers, &mut fields);
        }
    }

    let exempt: Vec<_> = include_str!("unmarked.txt")
        .lines()
        .filter(|line| !line.starts_with('#'))
        .flat_map(str::split_whitespace)
        .map(|part| format!(".{part}."))
        .collect();
    fields.retain(|path, is_covered| {
        !*is_covered && !exempt.iter().any(|part| format!(".{path}.").contains(part))
    });
    fields.into_keys().collect()
}

/// Records whether a value and each field inside it is covered. An object is covered by its fields, and a boolean needs no marker.
fn visit(path: &str, value: &Value, markers: &Markers, fields: &mut BTreeMap<String, bool>) {
    let is_covered = match value {
        Value::Object(object) => {
            for (key, value) in object {
                if key == "*" || !markers.find(key).is_empty() {
                    visit(path, value, markers, fields);
                } else {
                    visit(&format!("{path}.{key}"), value, markers, fields);
                }
            }
            !object.is_empty()
        }
        Value::Array(items) => {
            for item in items {
                visit(path, item, markers, fields);
            }
            false
        }
        Value::Bool(_) => true,
        Value::Null => false,
        Value::String(_) | Value::Number(_) => {
            !markers.find(&format!("{path}\":{value}")).is_empty()
        }
    };
    *fields.entry(path.to_owned()).or_default() |= is_covered;
}
