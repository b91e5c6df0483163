//! The schema language of config entries: fields, how they are parsed, and how they are shown.

use std::time::Duration;

use serde_json::{Map, Number, Value};

use super::central_config::is_empty;
use agent_types::document::{normalize_key, set_fields};
use agent_types::duration;

/// The type of a value.
#[derive(Debug, Clone, Copy)]
pub(super) enum Shape {
    /// A string.
    Text,
    /// True or false.
    Bool,
    /// A whole number.
    Int,
    /// A number.
    Float,
    /// A Go duration or nanoseconds. Shown as a Go duration.
    Duration,
    /// As `Duration`, but shown in nanoseconds, as in Consul's JSON for some fields.
    Nanos,
    /// A `Duration` or `Nanos` that may be negative.
    Signed(&'static Shape),
    /// A timestamp (RFC 3339), stored as given.
    Time,
    /// A map of strings.
    TextMap,
    /// Any value.
    Any,
    /// A value for which being absent is different from being zero. Shown as null if absent.
    Optional(&'static Shape),
    /// A list.
    List(&'static Shape),
    /// A map with user-defined keys.
    Map(&'static Shape),
    /// An object with known fields, in the order in which they are shown.
    Object(&'static [Field]),
}

/// One field of an object.
#[derive(Debug, Clone, Copy)]
pub(super) struct Field {
    /// The name in API responses. The parser accepts it in any letter case, with or without underscores.
    pub(super) name: &'static str,
    /// Alternative name for parsing; may be empty.
    pub(super) alias: &'static str,
    pub(super) shape: Shape,
    /// Whether the field is stored and shown even if empty.
    pub(super) always: bool,
    /// Whether the field is shown with an empty value when it is not stored.
    pub(super) shown: bool,
}

/// The error for a value whose type does not match its field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{path}' expected {expected}")]
pub struct TypeMismatch {
    path: String,
    expected: &'static str,
}

/// A field that is omitted if empty.
pub(super) const fn given(name: &'static str, shape: Shape) -> Field {
    Field {
        name,
        alias: "",
        shape,
        always: false,
        shown: false,
    }
}

/// A field that is stored only if it is set, but always shown.
pub(super) const fn shown(name: &'static str, shape: Shape) -> Field {
    Field {
        shown: true,
        ..given(name, shape)
    }
}

/// A field that is always stored and shown.
pub(super) const fn always(name: &'static str, shape: Shape) -> Field {
    Field {
        name,
        alias: "",
        shape,
        always: true,
        shown: true,
    }
}

/// A field with an alternative name.
pub(super) const fn alias(name: &'static str, alias: &'static str, shape: Shape) -> Field {
    Field {
        name,
        alias,
        shape,
        always: false,
        shown: false,
    }
}

impl Shape {
    /// Prepares a stored value for an API response, by adding the empty fields that are shown but not stored.
    pub(super) fn show(&self, value: Value) -> Value {
        match (self, value) {
            (Shape::List(of), Value::Array(items)) => {
                items.into_iter().map(|item| of.show(item)).collect()
            }
            (Shape::Map(of), Value::Object(fields)) => {
                let fields = fields.into_iter();
                fields.map(|(key, value)| (key, of.show(value))).collect()
            }
            (Shape::Object(known), Value::Object(mut stored)) => {
                let mut all = Map::new();
                for field in *known {
                    let value = match stored.shift_remove(field.name) {
                        Some(value) => field.shape.show(value),
                        None if field.shown => field.shape.empty(),
                        None => continue,
                    };
                    all.insert(field.name.to_owned(), value);
                }
                // Keep fields that another version has stored.
                all.extend(stored);
                Value::Object(all)
            }
            (_, value) => value,
        }
    }

    /// Converts a value to its stored form. `path` is its location for errors. Unknown fields are added to `unknown`.
    ///
    /// # Errors
    /// When the value has another type.
    pub(super) fn read(
        &self,
        value: Value,
        path: &str,
        unknown: &mut Vec<String>,
    ) -> Result<Value, TypeMismatch> {
        // An HCL block is parsed as a list with one element.
        let value = match (self, value) {
            (Shape::List(_) | Shape::Any, value) => value,
            (_, Value::Array(mut items)) if items.len() == 1 => items.remove(0),
            (Shape::Map(_), value) => merge_blocks(value),
            (_, value) => value,
        };
        if value.is_null() {
            return Ok(self.empty());
        }
        let wrong = |expected: &'static str| {
            Err(TypeMismatch {
                path: path.to_owned(),
                expected,
            })
        };
        match (self, value) {
            (Shape::Any, value) => Ok(value),
            (Shape::Optional(of), value) => of.read(value, path, unknown),
            (Shape::Signed(of), value) => {
                let positive = match &value {
                    Value::String(text) => text.strip_prefix('-').map(Value::from),
                    other => (other.as_i64().filter(|n| *n < 0)).map(|n| n.unsigned_abs().into()),
                };
                let is_negative = positive.is_some();
                Ok(match of.read(positive.unwrap_or(value), path, unknown)? {
                    read if !is_negative || read == of.empty() => read,
                    Value::String(text) => format!("-{text}").into(),
                    nanos => nanos.as_i64().map_or(i64::MIN, |n| -n).into(),
                })
            }
            (Shape::Text | Shape::Time, Value::String(text)) => Ok(Value::String(text)),
            (Shape::Text, Value::Number(number)) => Ok(Value::String(number.to_string())),
            (Shape::Text | Shape::Time, _) => wrong("a string"),
            (Shape::Bool, Value::Bool(is)) => Ok(Value::Bool(is)),
            (Shape::Bool, Value::String(text)) => match text.as_str() {
                "true" | "1" => Ok(Value::Bool(true)),
                "false" | "0" | "" => Ok(Value::Bool(false)),
                _ => wrong("true or false"),
            },
            (Shape::Bool, _) => wrong("true or false"),
            (Shape::Int, value) => match whole(&value) {
                Some(number) => Ok(Value::Number(number.into())),
                None => wrong("an integer"),
            },
            (Shape::Float, value) => match real(&value) {
                Some(number) => Ok(Value::Number(number)),
                None => wrong("a number"),
            },
            (Shape::Duration | Shape::Nanos, value) => match (time(&value), self) {
                (Some(time), Shape::Nanos) => {
                    let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
                    Ok(Value::Number(nanos.into()))
                }
                (Some(time), _) => Ok(Value::String(duration::print(time))),
                (None, _) => wrong("a duration, such as \"5s\""),
            },
            (Shape::TextMap, value) => Shape::Map(&Shape::Text).read(value, path, unknown),
            (Shape::List(of), Value::Array(items)) => {
                let items = items.into_iter().enumerate();
                let items =
                    items.map(|(at, item)| of.read(item, &format!("{path}[{at}]"), unknown));
                items.collect::<Result<Vec<_>, _>>().map(Value::Array)
            }
            // Accept a single element in place of a list, as HCL does.
            (Shape::List(of), item @ (Value::Object(_) | Value::String(_))) => of
                .read(item, path, unknown)
                .map(|item| Value::Array(vec![item])),
            (Shape::List(_), _) => wrong("a list"),
            (Shape::Map(of), Value::Object(fields)) => {
                let fields = fields.into_iter().map(|(key, value)| {
                    let value = of.read(value, &join(path, &key), unknown)?;
                    Ok::<_, TypeMismatch>((key, value))
                });
                fields.collect::<Result<Map<_, _>, _>>().map(Value::Object)
            }
            (Shape::Object(known), Value::Object(fields)) => {
                object(known, fields, path, unknown).map(Value::Object)
            }
            (Shape::Map(_) | Shape::Object(_), _) => wrong("an object"),
        }
    }

    /// The paths of all leaf fields inside a value at `path`.
    pub(super) fn paths(&self, path: &str) -> Vec<String> {
        match self {
            Shape::Object(known) => {
                let inside = |field: &Field| field.shape.paths(&join(path, field.name));
                known.iter().flat_map(inside).collect()
            }
            Shape::List(of @ Shape::Object(_)) | Shape::Map(of) => of.paths(&join(path, "*")),
            _ => vec![path.to_owned()],
        }
    }

    /// The value shown for a field that is not set.
    fn empty(&self) -> Value {
        match self {
            Shape::Text | Shape::Time => Value::String(String::new()),
            Shape::Bool => Value::Bool(false),
            Shape::Int | Shape::Float | Shape::Nanos => Value::Number(0.into()),
            Shape::Duration => Value::String("0s".to_owned()),
            Shape::Signed(of) => of.empty(),
            Shape::TextMap | Shape::Any | Shape::Optional(_) | Shape::List(_) | Shape::Map(_) => {
                Value::Null
            }
            Shape::Object(known) => {
                let fields = known.iter().filter(|field| field.always);
                let fields = fields.map(|field| (field.name.to_owned(), field.shape.empty()));
                Value::Object(fields.collect())
            }
        }
    }
}

/// Merges a list of objects into one object. Tools produce such a list when they convert the HCL blocks of a map. Other values
/// are returned unchanged.
pub(super) fn merge_blocks(value: Value) -> Value {
    match value {
        Value::Array(blocks) if blocks.iter().all(Value::is_object) => {
            let objects = blocks.iter().filter_map(Value::as_object);
            Value::Object(objects.flat_map(Map::clone).collect())
        }
        other => other,
    }
}

/// Parses the fields of an object, in schema order.
fn object(
    known: &[Field],
    mut fields: Map<String, Value>,
    path: &str,
    unknown: &mut Vec<String>,
) -> Result<Map<String, Value>, TypeMismatch> {
    let mut read = Map::new();
    for field in known {
        let is_field = |key: &&String| {
            let key = normalize_key(key);
            key == normalize_key(field.name)
                || (!field.alias.is_empty() && key == normalize_key(field.alias))
        };
        let key = fields.keys().find(is_field).cloned();
        let given = match key {
            Some(key) => fields.shift_remove(&key).unwrap_or(Value::Null),
            None => Value::Null,
        };
        let is_given = !given.is_null();
        let value = field.shape.read(given, &join(path, field.name), unknown)?;
        let shown = match (&field.shape, field.always) {
            (_, true) => true,
            // An empty block is kept, because its presence has a meaning.
            (Shape::Object(_), false) => is_given,
            (Shape::Optional(_), false) => !value.is_null(),
            (shape, false) => !is_empty(&value) && value != shape.empty(),
        };
        if shown {
            read.insert(field.name.to_owned(), value);
        }
    }
    unknown.extend(set_fields(&fields).map(|(key, _)| join(path, key)));
    Ok(read)
}

fn join(path: &str, name: &str) -> String {
    match path {
        "" => name.to_owned(),
        path => format!("{path}.{name}"),
    }
}

fn whole(value: &Value) -> Option<i64> {
    match value {
        Value::Number(number) => number.as_i64().or_else(|| {
            let number = number.as_f64().filter(|n| n.fract() == 0.0)?;
            (number.abs() < 9e15).then_some(number as i64)
        }),
        Value::String(text) => text.parse().ok(),
        _ => None,
    }
}

fn real(value: &Value) -> Option<Number> {
    match value {
        Value::Number(number) => Some(number.clone()),
        Value::String(text) => text.parse().ok().and_then(Number::from_f64),
        _ => None,
    }
}

fn time(value: &Value) -> Option<Duration> {
    match value {
        Value::String(text) if text.is_empty() => Some(Duration::ZERO),
        Value::String(text) => duration::parse(text).ok(),
        Value::Number(number) => number.as_u64().map(Duration::from_nanos),
        _ => None,
    }
}
