//! Helpers for objects in Consul's JSON.

use jiff::Timestamp;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// Whether Go writes this value for a field that is not set.
pub(super) use agent_entries::central_config::is_empty as is_unset;

/// Fields with user-defined content, in which an empty value is significant.
const FREE: [&str; 3] = ["Arguments", "Config", "Meta"];

/// Deserializes a row from an object, taking missing fields from `default`. Older versions of Consul write fewer fields.
pub(super) fn row<T: Serialize + DeserializeOwned>(
    default: &T,
    fields: Value,
) -> Result<T, serde_json::Error> {
    let mut all = serde_json::to_value(default)?;
    overlay(&mut all, fields);
    serde_json::from_value(all)
}

fn overlay(under: &mut Value, over: Value) {
    match (under, over) {
        (Value::Object(under), Value::Object(over)) => {
            for (name, value) in over {
                match under.get_mut(&name) {
                    Some(old) => overlay(old, value),
                    None => {
                        under.insert(name, value);
                    }
                }
            }
        }
        (under, over) => *under = over,
    }
}

/// Removes a field of an object; null if there is none.
pub(super) fn remove(object: &mut Value, name: &str) -> Value {
    let fields = object.as_object_mut();
    fields
        .and_then(|fields| fields.remove(name))
        .unwrap_or_default()
}

/// Sets a field, if this is an object.
pub(super) fn set(object: &mut Value, name: &str, value: Value) {
    if let Some(fields) = object.as_object_mut() {
        fields.insert(name.to_owned(), value);
    }
}

/// A text field of an object; empty if there is none.
pub(super) fn text<'a>(object: &'a Value, name: &str) -> &'a str {
    let value = object.get(name).and_then(Value::as_str);
    value.unwrap_or_default()
}

/// A numeric field of an object; 0 if there is none.
pub(super) fn number(object: &Value, name: &str) -> u64 {
    let value = object.get(name).and_then(Value::as_u64);
    value.unwrap_or_default()
}

/// Removes the fields that are not set, at every depth.
pub(super) fn without_unset(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().map(|(name, value)| {
                let value = if FREE.contains(&name.as_str()) {
                    value
                } else {
                    without_unset(value)
                };
                (name, value)
            });
            let fields = fields.filter(|(_, value)| !is_unset(value));
            Value::Object(fields.collect::<Map<_, _>>())
        }
        Value::Array(items) => items.into_iter().map(without_unset).collect(),
        value => value,
    }
}

/// Milliseconds since the Unix epoch; `None` if the time is missing or before the epoch.
pub(super) fn unix_ms(time: Option<Timestamp>) -> Option<u64> {
    u64::try_from(time?.as_millisecond()).ok()
}
