//! Converts a single value to the type of its field.

use serde_json::{Number, Value};

use crate::model::Nanos;
use agent_types::{duration, go_bool};

/// The type of a field with a single value.
#[derive(Clone, Copy)]
pub(super) enum Scalar {
    Text,
    Time,
    Bool,
    Integer,
    Float,
    /// Go's notation or nanoseconds, converted to nanoseconds.
    Duration,
    SignedDuration,
}

impl Scalar {
    /// Returns the value itself as the error if it has the wrong type.
    pub(super) fn convert(self, value: Value) -> Result<Value, Value> {
        let converted = match (self, &value) {
            (Self::Text | Self::Time, Value::String(_))
            | (Self::Bool, Value::Bool(_))
            | (Self::Float, Value::Number(_)) => return Ok(value),
            (Self::Text, Value::Number(number)) => Some(number.to_string().into()),
            (Self::Bool, Value::String(text)) => match text.as_str() {
                "true" | "1" => Some(true.into()),
                "false" | "0" | "" => Some(false.into()),
                _ => None,
            },
            (Self::Integer, value) => integer(value).map(Value::from),
            (Self::Float, Value::String(text)) => text
                .parse()
                .ok()
                .and_then(Number::from_f64)
                .map(Value::from),
            (Self::Duration, value) => nanos(value).map(Value::from),
            (Self::SignedDuration, value) => signed_nanos(value),
            _ => None,
        };
        converted.ok_or(value)
    }

    /// The meaning of a value that [`Scalar::convert`] refuses, for documents that are not validated, such as `Proxy.Config`.
    /// Fractions are rounded down, and huge numbers saturate.
    pub(super) fn approximate(self, value: &Value) -> Option<Value> {
        match self {
            Self::Bool => go_bool::parse(value.as_str()?).map(Value::from),
            Self::Integer => {
                let number = value.as_f64().or_else(|| value.as_str()?.parse().ok())?;
                (!number.is_nan()).then(|| (number.floor() as i64).into())
            }
            Self::Duration => Some((value.as_f64()? as u64).into()),
            // The text of the lowest number is just beyond the range of a duration.
            Self::SignedDuration => value.as_str()?.starts_with('-').then(|| i64::MIN.into()),
            Self::Text | Self::Time | Self::Float => None,
        }
    }

    pub(super) fn unset(self) -> Value {
        match self {
            Self::Text | Self::Time => "".into(),
            Self::Bool => false.into(),
            Self::Integer | Self::Float | Self::Duration | Self::SignedDuration => 0.into(),
        }
    }

    pub(super) fn expected(self) -> &'static str {
        match self {
            Self::Text | Self::Time => "a string",
            Self::Bool => "true or false",
            Self::Integer => "an integer",
            Self::Float => "a number",
            Self::Duration | Self::SignedDuration => "a duration, such as \"5s\"",
        }
    }
}

fn integer(value: &Value) -> Option<i64> {
    /// Below this, every whole `f64` is exact.
    const EXACT_MAX: f64 = 9e15;

    match value {
        Value::Number(number) => number.as_i64().or_else(|| {
            let number = number.as_f64()?;
            (number.fract() == 0.0 && number.abs() < EXACT_MAX).then_some(number as i64)
        }),
        Value::String(text) => text.parse().ok(),
        _ => None,
    }
}

fn nanos(value: &Value) -> Option<u64> {
    match value {
        Value::String(text) => parse_nanos(text),
        other => other.as_u64(),
    }
}

fn signed_nanos(value: &Value) -> Option<Value> {
    if let Some(length) = value.as_str().and_then(|text| text.strip_prefix('-')) {
        return Some((-i64::try_from(parse_nanos(length)?).ok()?).into());
    }
    let number = value.as_i64().map(Value::from);
    number.or_else(|| nanos(value).map(Value::from))
}

fn parse_nanos(text: &str) -> Option<u64> {
    if text.is_empty() {
        return Some(0);
    }
    Some(Nanos::from(duration::parse(text).ok()?).0)
}
