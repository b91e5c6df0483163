//! Compares Consul's responses with those of a server restored from Consul's snapshot. Performs no I/O.
//!
//! Consul keeps accepting writes, so only objects that still exist in Consul and are unchanged since the snapshot are compared.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde_json::Value;

use super::{Findings, text};
use agent_consul_snapshot::LeftOutItem;
use agent_types::duration;

/// Limits of the output: messages, names in a message, and characters in a name.
const MESSAGES_MAX: usize = 20;
const NAMES_MAX: usize = 5;
const NAME_CHARS_MAX: usize = 200;

/// Fields that the swap changes by design in every kind of object.
const IGNORED: [&str; 3] = ["CreateIndex", "ModifyIndex", "Hash"];

/// Fields with references that Consul resolves case-insensitively. The conversion may change their case.
const CASELESS: [&str; 5] = ["Node", "ID", "ServiceID", "Checks", "NodeChecks"];

/// A kind of object.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Kind {
    /// Plural noun for messages.
    pub(super) name: &'static str,
    /// The types of Consul's snapshot records that hold these objects.
    pub(super) records: &'static [&'static str],
    /// The fields that identify an object.
    pub(super) key: &'static [&'static str],
    /// Fields that Consul derives, or changes without raising `ModifyIndex`.
    pub(super) ignored: &'static [&'static str],
}

/// How an object differs. It may name a field, but never includes a value, because values may be secrets.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Difference {
    Missing,
    Changed(String),
    Omitted(String),
    NonStandardStatus,
}

/// The names of the objects that differ.
#[derive(Default)]
pub(super) struct Differences(BTreeMap<(Difference, &'static Kind), BTreeSet<String>>);

impl Kind {
    fn name_of(&self, object: &Value) -> String {
        let part = |field: &&str| match *field {
            "Node" => text(object, field).to_lowercase(),
            _ => text(object, field).to_owned(),
        };
        let parts = self.key.iter().map(part).filter(|part| !part.is_empty());
        parts.collect::<Vec<_>>().join("/")
    }

    /// Returns Consul's objects that were last written at or before `index`, and that differ in `ours`.
    pub(super) fn compare<'a>(
        &self,
        index: u64,
        consul: &'a [Value],
        ours: &[Value],
    ) -> Vec<(&'a Value, Difference)> {
        let ours: BTreeMap<_, _> = ours.iter().map(|own| (self.name_of(own), own)).collect();
        let is_unchanged = |object: &&Value| {
            object["ModifyIndex"]
                .as_u64()
                .is_some_and(|written| (1..=index).contains(&written))
        };

        let mut found = Vec::new();
        for object in consul.iter().filter(is_unchanged) {
            let Some(own) = ours.get(&self.name_of(object)) else {
                found.push((object, Difference::Missing));
                continue;
            };
            for (field, value) in object.as_object().into_iter().flatten() {
                if !IGNORED.contains(&field.as_str()) && !self.ignored.contains(&field.as_str()) {
                    found.extend(difference(field, value, own.get(field)).map(|how| (object, how)));
                }
            }
        }
        found
    }
}

/// The most serious difference at or below `path`. Empty values are ignored, because versions differ in which empty fields and
/// defaults they return.
fn difference(path: &str, consul: &Value, ours: Option<&Value>) -> Option<Difference> {
    if is_empty(consul) || ours == Some(consul) {
        return None;
    }
    let Some(ours) = ours else {
        return Some(Difference::Omitted(path.to_owned()));
    };
    let is_same = match (consul, ours) {
        (Value::Object(fields), _) => {
            let differences = fields.iter().filter_map(|(field, value)| {
                difference(&format!("{path}.{field}"), value, ours.get(field))
            });
            return differences.min();
        }
        // Compare links by ID only, and allow extra ones. Renaming or deleting a policy or role changes the links to it without
        // raising the index of the object that holds them.
        (Value::Array(links), Value::Array(ours)) if matches!(path, "Policies" | "Roles") => links
            .iter()
            .all(|link| ours.iter().any(|own| own["ID"] == link["ID"])),
        // Allow extra node checks, because the conversion appends the `Checks` that older clients set.
        (Value::Array(checks), Value::Array(ours)) if path == "NodeChecks" => {
            checks.iter().all(|check| {
                ours.iter()
                    .any(|own| difference(path, check, Some(own)).is_none())
            })
        }
        (Value::Array(items), Value::Array(ours)) if items.len() == ours.len() => {
            let pairs = items.iter().zip(ours);
            return pairs
                .filter_map(|(item, own)| difference(path, item, Some(own)))
                .min();
        }
        (Value::String(status), _)
            if path == "Status"
                && !matches!(status.as_str(), "passing" | "warning" | "critical") =>
        {
            return Some(Difference::NonStandardStatus);
        }
        (Value::String(consul), Value::String(ours)) => is_same_text(path, consul, ours),
        _ => false,
    };
    (!is_same).then(|| Difference::Changed(path.to_owned()))
}

/// Whether two strings are spellings of the same reference, time or duration.
fn is_same_text(path: &str, consul: &str, ours: &str) -> bool {
    let second = |text: &str| text.parse().ok().map(Timestamp::as_second);
    let length = |text: &str| duration::parse(text).ok();
    let field = path.rsplit('.').next().unwrap_or(path);
    (CASELESS.contains(&field) && consul.to_lowercase() == ours.to_lowercase())
        || (second(consul).is_some() && second(consul) == second(ours))
        || (length(consul).is_some() && length(consul) == length(ours))
}

/// Whether a value is the JSON encoding of a Go zero value.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => matches!(text.as_str(), "" | "0s" | "0001-01-01T00:00:00Z"),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_empty),
    }
}

impl Differences {
    pub(super) fn add(&mut self, kind: &'static Kind, object: &Value, difference: Difference) {
        self.0
            .entry((difference, kind))
            .or_default()
            .insert(kind.name_of(object));
    }

    /// Adds the differences to `findings`. A changed value is an error. A missing object is also an error, unless the conversion
    /// has reported that it omits such objects.
    pub(super) fn report(&self, left_out: &[LeftOutItem], findings: &mut Findings) {
        for ((difference, kind), names) in self.0.iter().take(MESSAGES_MAX) {
            let is_announced = left_out
                .iter()
                .any(|item| kind.records.contains(&item.kind.as_str()));
            let (is_error, effect) = match difference {
                Difference::Missing => (!is_announced, "be missing".to_owned()),
                Difference::Changed(field) => (true, format!("have a different value in {field}")),
                Difference::Omitted(field) => (false, format!("lack the field {field}")),
                Difference::NonStandardStatus => (
                    false,
                    "change from a non-standard status to 'warning'".to_owned(),
                ),
            };
            let remedy = if is_error {
                " Rewrite or delete them in Consul."
            } else {
                ""
            };
            let text = format!(
                "After the swap, these {} would {effect}: {}.{remedy}",
                kind.name,
                list(names)
            );
            findings.add(is_error, text);
        }
        if self.0.len() > MESSAGES_MAX {
            let more = self.0.len() - MESSAGES_MAX;
            findings
                .warnings
                .push(format!("{more} more differences are not shown."));
        }
    }
}

/// Formats the first few names, followed by the number of remaining names.
pub(super) fn list(names: &BTreeSet<String>) -> String {
    let quoted = |name: &String| {
        format!(
            "{:?}",
            name.chars().take(NAME_CHARS_MAX).collect::<String>()
        )
    };
    let first = names
        .iter()
        .take(NAMES_MAX)
        .map(quoted)
        .collect::<Vec<_>>()
        .join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const KEYS: Kind = Kind {
        name: "keys",
        records: &["KVS"],
        key: &["Key"],
        ignored: &[],
    };

    fn key(name: &str, value: &str, index: u64) -> Value {
        json!({"Key": name, "Value": value, "ModifyIndex": index})
    }

    fn findings(consul: &[Value], ours: &[Value], left_out: &[LeftOutItem]) -> Findings {
        let mut differences = Differences::default();
        for (object, difference) in KEYS.compare(10, consul, ours) {
            differences.add(&KEYS, object, difference);
        }
        let mut findings = Findings::default();
        differences.report(left_out, &mut findings);
        findings
    }

    #[test]
    fn comparison_ignores_writes_made_after_the_snapshot() {
        let consul = [
            key("changed", "b", 11),
            key("new", "a", 12),
            key("same", "a", 3),
        ];
        let ours = [
            key("changed", "a", 5),
            key("deleted", "a", 5),
            key("same", "a", 99),
        ];
        assert!(KEYS.compare(10, &consul, &ours).is_empty());
    }

    #[test]
    fn changed_value_is_an_error_that_does_not_show_the_value() {
        let errors = findings(&[key("a", "secret", 10)], &[key("a", "Secret", 10)], &[]).errors;
        assert!(errors[0].contains("different value in Value: \"a\""));
        assert!(!errors[0].contains("ecret"));
    }

    #[test]
    fn missing_objects_are_only_a_warning_if_the_snapshot_conversion_listed_them_as_skipped() {
        let consul: Vec<_> = (0..8)
            .map(|number| key(&number.to_string(), "a", 1))
            .collect();
        assert!(findings(&consul, &[], &[]).errors[0].contains("\"4\" and 3 more"));

        let mut left_out = agent_consul_snapshot::LeftOut::default();
        left_out.add("KVS", "its key is not UTF-8", "");
        let found = findings(&consul, &[], &left_out.items());
        assert_eq!((found.errors.len(), found.warnings.len()), (0, 1));
    }

    #[test]
    fn comparison_ignores_links_to_renamed_and_deleted_policies() {
        let before = json!([{"ID": "1", "Name": "a"}, {"ID": "2", "Name": "b"}]);
        let after = json!([{"ID": "2", "Name": "c"}]);
        assert_eq!(difference("Policies", &after, Some(&before)), None);
        assert!(difference("Policies", &before, Some(&after)).is_some());
    }

    #[test]
    fn missing_field_is_a_difference_only_if_consuls_value_is_not_empty() {
        let consul = json!({"Empty": {"Mode": ""}, "Limit": "60s", "New": 1});
        let found = difference("Proxy", &consul, Some(&json!({"Limit": "1m0s"})));
        assert_eq!(found, Some(Difference::Omitted("Proxy.New".to_owned())));
    }
}
