//! Compares an object with the desired one. Pure.

use kube::api::ObjectMeta;
use serde_json::Value;

use super::names;
use operator_api::crd::quantity;

/// Pod fields that the API server omits when they are `false`, 0 or an empty string. Other fields keep such values, either
/// because their default is different or because they are labels or annotations.
const OMITTED: [&str; 8] = [
    "initialDelaySeconds",
    "medium",
    "readOnly",
    "stdin",
    "stdinOnce",
    "subPath",
    "tty",
    "value",
];

/// Whether `live` contains everything in `wanted`. Objects may have additional fields, from
/// defaults or other managers. Lists must be equal; an empty list or object equals a missing one.
/// Quantities are compared by value.
pub fn holds(live: &Value, wanted: &Value) -> bool {
    match (live, wanted) {
        (Value::Object(live), Value::Object(wanted)) => {
            wanted.iter().all(|(key, wanted)| match live.get(key) {
                Some(live) => holds(live, wanted),
                None => is_empty(wanted) || is_omitted(key, wanted),
            })
        }
        (Value::Array(live), Value::Array(wanted)) => {
            live.len() == wanted.len()
                && live
                    .iter()
                    .zip(wanted)
                    .all(|(live, wanted)| holds(live, wanted))
        }
        (Value::String(live), Value::String(wanted)) => {
            live == wanted || quantity(live).is_some_and(|live| Some(live) == quantity(wanted))
        }
        // Quantities may be given as numbers.
        (Value::String(live), Value::Number(wanted)) => {
            quantity(live).is_some_and(|live| Some(live) == quantity(&wanted.to_string()))
        }
        (live, wanted) => live == wanted || (is_empty(live) && is_empty(wanted)),
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.values().all(is_empty),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

fn is_omitted(field: &str, value: &Value) -> bool {
    let is_zero = match value {
        Value::String(text) => text.is_empty(),
        Value::Number(number) => number.as_u64() == Some(0),
        other => *other == Value::Bool(false),
    };
    is_zero && OMITTED.contains(&field)
}

/// The operator's `managedFields` entries, one for each kind of request. Each field appears as `f:NAME`, and an empty object
/// stands for a whole value.
pub fn own_fields(live: &ObjectMeta) -> impl Iterator<Item = &Value> {
    let entries = live.managed_fields.iter().flatten();
    entries
        .filter(|entry| entry.manager.as_deref() == Some(names::MANAGER))
        .filter(|entry| entry.subresource.is_none())
        .filter_map(|entry| Some(&entry.fields_v1.as_ref()?.0))
}

/// Whether `wanted` lacks a field that the operator has set before. The next update removes it.
/// Elements of lists are not considered: [`holds`] compares them.
pub fn has_leftovers(live: &ObjectMeta, wanted: &Value) -> bool {
    own_fields(live).any(|fields| lacks(wanted, fields))
}

fn lacks(value: &Value, fields: &Value) -> bool {
    let fields = fields.as_object().into_iter().flatten();
    let mut named = fields.filter_map(|(key, inner)| Some((key.strip_prefix("f:")?, inner)));
    named.any(|(name, inner)| value.get(name).is_none_or(|value| lacks(value, inner)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn live_object_matches_if_it_has_all_desired_fields_even_with_extra_defaults() {
        let wanted = json!({"spec": {"replicas": 3, "args": ["a", "b"], "size": "1024Mi", "none": [], "labels": {"x": "1"}}});
        let live = json!({"status": 1, "spec": {"replicas": 3, "args": ["a", "b"], "size": "1Gi", "labels": {"x": "1", "y": "2"}, "default": true}});
        assert!(holds(&live, &wanted));
        for (field, value) in [
            ("replicas", json!(4)),
            ("args", json!(["a", "b", "c"])),
            ("args", json!(["a"])),
            ("labels", json!({"x": "2"})),
            ("size", json!("2Gi")),
            ("none", json!(["something"])),
        ] {
            let mut edited = live.clone();
            edited["spec"][field] = value;
            assert!(!holds(&edited, &wanted), "{edited}");
        }
        assert!(!holds(&json!({}), &wanted));
    }

    /// Otherwise the operator would endlessly update an object whose spec uses these forms.
    #[test]
    fn values_normalized_by_the_api_server_equal_the_desired_values() {
        let wanted = json!({"name": "x", "readOnly": false, "value": "", "cpu": 1, "memory": 0.5, "initialDelaySeconds": 0});
        let live = json!({"name": "x", "cpu": "1", "memory": "500m"});
        assert!(holds(&live, &wanted));
        let other = json!({"name": "x", "cpu": "2", "memory": "500m"});
        assert!(!holds(&other, &wanted));
        for kept in [
            json!({"allowPrivilegeEscalation": false}),
            json!({"maxUnavailable": 0}),
            json!({"annotations": {"example.com/internal": ""}}),
        ] {
            assert!(!holds(&json!({}), &kept), "{kept}");
        }
    }

    #[test]
    fn field_missing_from_the_desired_object_is_a_leftover_only_if_the_operator_set_it() {
        let fields = json!({
            "f:metadata": {"f:annotations": {"f:example.com/a": {}}, "f:labels": {"f:team": {}}},
            "f:spec": {"f:ports": {"k:{\"port\":53}": {".": {}, "f:port": {}}}, "f:selector": {}, "f:type": {}},
        });
        let mut wanted = json!({
            "metadata": {"annotations": {"example.com/a": "1"}, "labels": {"team": "x"}},
            "spec": {"ports": [{"port": 53}], "selector": {"a": "b"}, "type": "ClusterIP"},
        });
        let mut live = ObjectMeta::default();
        assert!(!has_leftovers(&live, &wanted), "nothing is recorded");
        let managers = json!([
            {"manager": "cloud", "operation": "Update", "fieldsV1": {"f:metadata": {"f:annotations": {"f:cloud/b": {}}}}},
            {"manager": names::MANAGER, "operation": "Apply", "fieldsV1": fields},
        ]);
        live.managed_fields = serde_json::from_value(managers).unwrap();
        assert!(!has_leftovers(&live, &wanted));
        wanted["metadata"] = json!({"labels": {"team": "x"}});
        assert!(has_leftovers(&live, &wanted));
    }

    #[test]
    fn quantities_are_compared_by_value() {
        for (left, right) in [
            ("1Gi", "1024Mi"),
            ("1000m", "1"),
            ("0.5", "500m"),
            ("1.5Gi", "1536Mi"),
            ("1k", "1000"),
        ] {
            assert_eq!(quantity(left), quantity(right), "{left} {right}");
        }
        assert_ne!(quantity("1Gi"), quantity("1G"));
        assert_eq!(quantity("10x"), None);
        assert_eq!(quantity("leave_on_terminate"), None);
        assert_eq!(quantity(""), None);
    }
}
