//! Normalizes definitions: keys in lower case without underscores, blocks as objects, user data unchanged.

use serde_json::{Map, Value};

use super::FieldError;
use super::unknown_fields::has_effect;
use agent_entries::central_config::is_empty;
use agent_types::document::{normalize_key, set_fields};
use agent_types::duration;

/// The type of a field's value.
#[derive(Debug, Clone, Copy)]
pub(super) enum Shape {
    /// A scalar, or a list of them.
    Plain,
    /// A list or map of strings, in which null counts as the empty string.
    Texts,
    /// A duration: a string with a unit, or a number of nanoseconds.
    Time,
    /// An object with user-defined keys.
    Data,
    /// An object with user-defined keys, whose values are blocks.
    DataOf(Fields),
    /// One object.
    Block(Fields),
    /// A list of objects.
    Blocks(Fields),
    /// Fields of the service mesh, which are stored under the API's names.
    Mesh,
}

pub(super) type Fields = &'static [(&'static str, Shape)];

use Shape::{Block, Blocks, Data, DataOf, Mesh, Plain, Texts, Time};

pub(super) const SERVICE: Fields = &[
    ("address", Plain),
    ("check", Block(CHECK)),
    ("checks", Blocks(CHECK)),
    ("connect", Mesh),
    ("enabletagoverride", Plain),
    ("enterprisemeta", Data),
    ("id", Plain),
    ("kind", Plain),
    ("locality", Data),
    ("meta", Texts),
    ("name", Plain),
    ("namespace", Plain),
    ("partition", Plain),
    ("port", Plain),
    ("ports", Blocks(PORT)),
    ("proxy", Mesh),
    ("socketpath", Plain),
    ("taggedaddresses", DataOf(ADDRESS)),
    ("tags", Texts),
    ("token", Plain),
    ("weights", Block(WEIGHTS)),
];

const ADDRESS: Fields = &[("address", Plain), ("port", Plain)];

pub(super) const PORT: Fields = &[("default", Plain), ("name", Plain), ("port", Plain)];

const WEIGHTS: Fields = &[("passing", Plain), ("warning", Plain)];

pub(super) const CHECK: Fields = &[
    ("aliasnode", Plain),
    ("aliasservice", Plain),
    ("args", Plain),
    ("body", Plain),
    ("checkid", Plain),
    ("deregistercriticalserviceafter", Time),
    ("disableredirects", Plain),
    ("dockercontainerid", Plain),
    ("enterprisemeta", Data),
    ("failuresbeforecritical", Plain),
    ("failuresbeforewarning", Plain),
    ("grpc", Plain),
    ("grpcusetls", Plain),
    ("h2ping", Plain),
    ("h2pingusetls", Plain),
    ("header", Data),
    ("http", Plain),
    ("id", Plain),
    ("interval", Time),
    ("method", Plain),
    ("name", Plain),
    ("namespace", Plain),
    ("notes", Plain),
    ("osservice", Plain),
    ("outputmaxsize", Plain),
    ("partition", Plain),
    ("scriptargs", Plain),
    ("serviceid", Plain),
    ("shell", Plain),
    ("status", Plain),
    ("successbeforepassing", Plain),
    ("tcp", Plain),
    ("tcpusetls", Plain),
    ("timeout", Time),
    ("tlsservername", Plain),
    ("tlsskipverify", Plain),
    ("token", Plain),
    ("ttl", Time),
    ("udp", Plain),
];

/// What happens to unknown keys.
#[derive(Debug)]
pub(super) enum UnknownKeys<'a> {
    Ignore,
    /// For the API: leave out the key, and add it to this list if its value is not empty. Empty values are skipped because Go's
    /// client sends zero values for fields that only newer versions know.
    Collect(&'a mut Vec<String>),
    Reject,
}

/// Normalizes a block.
pub(super) fn normalize(
    value: Value,
    fields: Fields,
    unknown: &mut UnknownKeys<'_>,
) -> Result<Value, FieldError> {
    let object = match value {
        Value::Object(object) => object,
        // In HCL, a block may be written as a list of one object.
        Value::Array(mut list) if list.len() == 1 => {
            return normalize(list.remove(0), fields, unknown);
        }
        other => {
            return Err(FieldError::WrongType {
                expected: "an object",
                found: kind(&other),
            });
        }
    };
    let mut result = Map::new();
    for (key, value) in set_fields(object) {
        let name = normalize_key(&key);
        let Ok(at) = fields.binary_search_by(|(field, _)| (*field).cmp(&name)) else {
            match unknown {
                UnknownKeys::Collect(names) if has_effect(&name, &value) => {
                    names.push(key);
                    continue;
                }
                UnknownKeys::Ignore | UnknownKeys::Collect(_) => continue,
                UnknownKeys::Reject => {
                    let names = fields.iter().map(|(field, _)| *field);
                    let closest = agent_types::suggest::closest(&name, names);
                    return Err(FieldError::UnknownKey { key, closest });
                }
            }
        };
        // Clients send `"Check": {}` to mean no check, so skip a blank check. A check that has only misspelt fields is not blank,
        // so it is kept and then refused.
        if matches!(unknown, UnknownKeys::Collect(_)) && name == "check" && is_blank(&value) {
            continue;
        }
        let value =
            normalize_value(value, fields[at].1, unknown).map_err(|error| error.under(&key))?;
        result.insert(name, value);
    }
    Ok(Value::Object(result))
}

/// Whether every field of a check has Go's zero value. For a duration, that value is `"0s"`.
fn is_blank(check: &Value) -> bool {
    let is_zero_time = |key: &str, value: &Value| {
        let name = normalize_key(key);
        let is_time = |(field, shape): &(&str, Shape)| *field == name && matches!(shape, Time);
        let time = value.as_str().and_then(|text| duration::parse(text).ok());
        CHECK.iter().any(is_time) && time.is_some_and(|time| time.is_zero())
    };
    match check {
        Value::Object(fields) => fields
            .iter()
            .all(|(key, value)| is_empty(value) || is_zero_time(key, value)),
        Value::Array(list) => matches!(&list[..], [only] if is_blank(only)),
        _ => false,
    }
}

fn normalize_value(
    value: Value,
    shape: Shape,
    unknown: &mut UnknownKeys<'_>,
) -> Result<Value, FieldError> {
    match shape {
        Plain => Ok(value),
        Time => match value {
            // A bare number means nanoseconds, as Go clients send it, but a user who writes `10` means seconds. No real check
            // uses less than a millisecond, so reject such small numbers.
            Value::Number(number) if number.as_f64().is_some_and(|n| n > 0.0 && n < 1e6) => {
                Err(FieldError::DurationWithoutUnit(number))
            }
            _ => Ok(value),
        },
        Texts => {
            let mut value = block(value);
            let items: Vec<_> = match &mut value {
                Value::Array(items) => items.iter_mut().collect(),
                Value::Object(fields) => fields.values_mut().collect(),
                _ => Vec::new(),
            };
            for item in items.into_iter().filter(|item| item.is_null()) {
                *item = "".into();
            }
            Ok(value)
        }
        Data => Ok(block(value)),
        Mesh => super::mesh::with_api_names(block(value)),
        Block(fields) => normalize(value, fields, unknown),
        DataOf(fields) => {
            let Value::Object(object) = block(value) else {
                return Err(FieldError::NotAnObject);
            };
            let entries = set_fields(object).map(|(key, value)| {
                let value = normalize(value, fields, unknown).map_err(|error| error.under(&key))?;
                Ok((key, value))
            });
            entries
                .collect::<Result<Map<_, _>, FieldError>>()
                .map(Value::Object)
        }
        Blocks(fields) => {
            let list = match value {
                Value::Array(list) => list,
                single => vec![single],
            };
            let blocks = list
                .into_iter()
                .map(|value| normalize(value, fields, unknown));
            blocks.collect::<Result<_, _>>().map(Value::Array)
        }
    }
}

/// Unwraps a list that contains a single object.
fn block(value: Value) -> Value {
    match value {
        Value::Array(mut list) if list.len() == 1 && list[0].is_object() => list.remove(0),
        value => value,
    }
}

/// The name of a value's JSON type, for error messages.
pub(super) fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}
