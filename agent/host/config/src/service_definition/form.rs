//! The JSON types of fields in Consul's API. Pure.
//!
//! Typed clients, including all Go clients, reject a whole response if one value in it has the wrong type. A single service with
//! such a value would therefore break every listing for those clients, so it must not get into the catalog.

use std::time::Duration;

use serde_json::{Map, Value};

use super::FieldError;
use super::shape::kind;
use agent_types::duration;

/// The JSON type of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// A string.
    Text,
    /// A number.
    Number,
    /// A boolean.
    Switch,
    /// A duration string with a unit. A number is read as nanoseconds.
    Time,
    /// An object.
    Object,
    /// A list of strings.
    Texts,
    /// A list of objects.
    Objects,
    /// An object whose values are lists of strings.
    Header,
}

impl Form {
    /// Converts a value to this type if that is unambiguous: a file may have a single block where the API has a list, or a quoted
    /// number. Null is kept, because it leaves a field unset.
    ///
    /// # Errors
    /// The value has another type, and cannot be converted.
    pub fn fit(self, value: Value) -> Result<Value, FieldError> {
        let fits = match (self, &value) {
            (_, Value::Null)
            | (Self::Text, Value::String(_))
            | (Self::Switch, Value::Bool(_))
            | (Self::Object, Value::Object(_)) => true,
            // Go clients cannot decode 80.0 into an integer field, so only a real integer is accepted as it is.
            (Self::Number, Value::Number(number)) => number.is_i64(),
            (Self::Texts, Value::Array(items)) => items.iter().all(Value::is_string),
            (Self::Objects, Value::Array(items)) => items.iter().all(Value::is_object),
            _ => false,
        };
        if fits {
            return Ok(value);
        }

        let found = kind(&value);
        let fitted = match (self, value) {
            (Self::Text, value @ (Value::Number(_) | Value::Bool(_))) => {
                Some(Value::String(value.to_string()))
            }
            (Self::Number, Value::String(text)) => text.parse::<i64>().ok().map(Value::from),
            (Self::Number, Value::Number(number)) => number
                .as_f64()
                .filter(|number| number.fract() == 0.0 && number.abs() < 9e15)
                .map(|number| Value::from(number as i64)),
            (Self::Switch, Value::String(text)) => text.parse::<bool>().ok().map(Value::from),
            (Self::Time, value) => return time(&value),
            (Self::Header, Value::Object(fields)) => {
                let fields = fields.into_iter();
                let fields = fields.map(|(name, value)| Ok((name, Self::Texts.fit(value)?)));
                let fields = fields.collect::<Result<Map<_, _>, FieldError>>()?;
                Some(Value::Object(fields))
            }
            // Some languages encode an empty object as an empty list.
            (Self::Object, Value::Array(mut items)) if items.len() <= 1 => {
                let only = items.pop().unwrap_or_else(|| Value::Object(Map::new()));
                Some(only).filter(Value::is_object)
            }
            (Self::Texts, value @ Value::String(_)) | (Self::Objects, value @ Value::Object(_)) => {
                Some(Value::Array(vec![value]))
            }
            _ => None,
        };
        fitted.ok_or(FieldError::WrongType {
            expected: self.name(),
            found,
        })
    }

    fn name(self) -> &'static str {
        match self {
            Self::Text => "a string",
            Self::Number => "a number",
            Self::Switch => "true or false",
            Self::Time => "a duration such as \"10s\"",
            Self::Object => "an object",
            Self::Texts => "a list of strings",
            Self::Objects => "a list of objects",
            Self::Header => "an object with lists of strings",
        }
    }
}

fn time(value: &Value) -> Result<Value, FieldError> {
    let time = match value {
        // Some clients send every field, with an empty string for an unset duration.
        Value::String(text) if text.is_empty() => Duration::ZERO,
        Value::String(text) => duration::parse(text)?,
        Value::Number(number) => {
            let whole = number.as_f64().filter(|n| (0.0..9.2e18).contains(n));
            let nanoseconds = number.as_u64().or(whole.map(|n| n as u64));
            Duration::from_nanos(nanoseconds.ok_or(FieldError::DurationOutOfRange)?)
        }
        other => {
            return Err(FieldError::WrongType {
                expected: Form::Time.name(),
                found: kind(other),
            });
        }
    };
    Ok(Value::String(duration::print(time)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_converted_to_the_types_that_clients_expect() {
        for (form, value, expected) in [
            (Form::Text, json!(600), json!("600")),
            (Form::Number, json!("9191"), json!(9191)),
            (Form::Number, json!(9191.0), json!(9191)),
            (Form::Switch, json!("true"), json!(true)),
            (Form::Time, json!(10_000_000_000_u64), json!("10s")),
            (Form::Time, json!("90s"), json!("1m30s")),
            (Form::Time, json!(""), json!("0s")),
            (Form::Object, json!([{"a": 1}]), json!({"a": 1})),
            (Form::Object, json!([]), json!({})),
            (Form::Texts, json!("a"), json!(["a"])),
            (Form::Objects, json!({"a": 1}), json!([{"a": 1}])),
            (
                Form::Header,
                json!({"a": ["b"], "c": "d"}),
                json!({"a": ["b"], "c": ["d"]}),
            ),
            (Form::Objects, json!(null), json!(null)),
        ] {
            assert_eq!(form.fit(value.clone()), Ok(expected), "{form:?} {value}");
        }
    }

    #[test]
    fn unconvertible_values_are_refused_with_the_expected_type() {
        for (form, value, expected) in [
            (Form::Text, json!(["a"]), "expected a string, found a list"),
            (
                Form::Number,
                json!("x"),
                "expected a number, found a string",
            ),
            (
                Form::Time,
                json!("5"),
                "time: missing unit in duration \"5\": units are h, m, s, ms, us and ns",
            ),
            (Form::Time, json!(-1), "the duration is out of range"),
            (
                Form::Objects,
                json!(["a"]),
                "expected a list of objects, found a list",
            ),
            (
                Form::Header,
                json!({"a": 1}),
                "expected a list of strings, found a number",
            ),
        ] {
            let error = form.fit(value.clone()).unwrap_err();
            assert_eq!(error.to_string(), expected, "{value}");
        }
    }
}
