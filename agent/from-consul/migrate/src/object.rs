//! The common form of objects from both sides, and their comparison. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

/// The fields with the links of tokens and roles.
pub(crate) const LINKS: [&str; 2] = ["Policies", "Roles"];

/// An object in the form in which it is compared and sent.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Object {
    /// The body that is sent. Undocumented fields are passed through.
    pub(crate) value: Value,
    /// Additional fields that are sent only when the object is created.
    pub(crate) at_creation: Map<String, Value>,
    /// The object's ID in its own cluster, which is the last segment of its API path. IDs may differ between clusters.
    pub(crate) id: String,
    /// The position in the write order. Objects of a lower stage are written earlier and deleted later.
    pub(crate) stage: u8,
    /// Name of the parent object, such as the node of a service.
    pub(crate) parent: Option<String>,
    /// Whether only the migration maintains the object on the new side.
    pub(crate) is_maintained: bool,
}

/// An object that is not copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Omission {
    /// The name of the object.
    pub name: String,
    /// Why the object is not copied.
    pub reason: String,
}

/// The objects of a kind on one side, by a name that they have on both sides.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Inventory {
    pub(crate) objects: BTreeMap<String, Object>,
    /// Objects of the old side that are deliberately not copied.
    pub(crate) left_out: Vec<Omission>,
    /// Objects of the old side that cannot be copied. An object that is also in `objects` is copied partially.
    pub(crate) impossible: Vec<Omission>,
}

impl Inventory {
    /// Reports that an object cannot be copied, or only partially.
    pub(crate) fn fail(&mut self, name: impl Into<String>, reason: impl Into<String>) {
        self.impossible.push(Omission {
            name: name.into(),
            reason: reason.into(),
        });
    }

    /// Leaves an object out.
    pub(crate) fn leave_out(&mut self, name: impl Into<String>, reason: impl Into<String>) {
        self.left_out.push(Omission {
            name: name.into(),
            reason: reason.into(),
        });
    }
}

/// Objects in which an empty value differs from an absent one, such as a timeout of 0 or a subset without a filter.
const EXACT_OBJECTS: [&str; 7] = [
    "Config",
    "Limits",
    "Meta",
    "NodeMeta",
    "PassiveHealthCheck",
    "ServiceMeta",
    "Subsets",
];

/// Whether two values mean the same. Versions differ in whether they show a field without content: outside of
/// [`EXACT_OBJECTS`], an absent field equals null, false, 0, and an empty text, list or object.
pub(crate) fn is_same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Object(_) | Value::Null, Value::Object(_) | Value::Null) => set_fields(a)
            .union(&set_fields(b))
            .all(|field| is_same_field(field, &a[*field], &b[*field])),
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same(a, b))
        }
        _ => a == b || (is_empty(a) && is_empty(b)),
    }
}

fn is_same_field(name: &str, a: &Value, b: &Value) -> bool {
    is_same(a, b) && (!EXACT_OBJECTS.contains(&name) || set_fields(a) == set_fields(b))
}

/// Removes the empty fields that the API adds to an object, because an older Consul refuses those that it does not know.
/// Nested settings stay as they are: an empty block there may override a default.
pub(crate) fn remove_unset(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.retain(|name, value| {
            if matches!(name.as_str(), "Service" | "Check" | "Checks" | "Definition") {
                remove_unset(value);
            }
            !is_same_field(name, value, &Value::Null)
        }),
        Value::Array(items) => items.iter_mut().for_each(remove_unset),
        _ => {}
    }
}

/// The names of an object's fields that are not null.
fn set_fields(value: &Value) -> BTreeSet<&str> {
    let fields = value.as_object().into_iter().flatten();
    fields
        .filter(|(_, value)| !value.is_null())
        .map(|(name, _)| name.as_str())
        .collect()
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_empty),
    }
}

/// A text field; empty where there is none.
pub(crate) fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value.get(field).and_then(Value::as_str).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn empty_fields_equal_absent_ones() {
        let shown = json!({"Name": "a", "Tags": null, "Proxy": {"Mode": "", "Expose": {}}, "Port": 0, "Native": false});
        assert!(is_same(&shown, &json!({"Name": "a", "Tags": []})));
        assert!(is_same(&json!({"Name": "a"}), &shown));
    }

    #[test]
    fn non_empty_field_on_either_side_is_a_difference() {
        let small = json!({"Name": "a", "Tags": ["x"]});
        for other in [
            json!({"Name": "b", "Tags": ["x"]}),
            json!({"Name": "a", "Tags": ["x", ""]}),
            json!({"Name": "a", "Tags": ["y"]}),
            json!({"Name": "a"}),
            json!({"Name": "a", "Tags": ["x"], "Proxy": {"Config": {"timeout_ms": 0}}}),
            json!({"Name": "a", "Tags": ["x"], "Port": 1}),
        ] {
            assert!(!is_same(&small, &other), "{other}");
            assert!(!is_same(&other, &small), "{other}");
        }
    }
}
