//! Reads fields of config entries and of `Proxy.Config`, whose keys and values have no fixed form.

use std::time::Duration;

use serde_json::Value;

use agent_types::{duration, go_bool};

/// Access to the fields of an object. Keys match in any case, with or without underscores. A missing field is empty.
pub(crate) trait Fields {
    /// The value of a field.
    fn field(&self, name: &str) -> &Value;

    /// A nested object. HCL makes a list of a block.
    fn object(&self, name: &str) -> &Value {
        match self.field(name) {
            Value::Array(blocks) => blocks.first().unwrap_or(&Value::Null),
            other => other,
        }
    }

    fn text(&self, name: &str) -> &str {
        self.field(name).as_str().unwrap_or_default()
    }

    /// A string that is not empty.
    fn given(&self, name: &str) -> Option<&str> {
        Some(self.text(name)).filter(|text| !text.is_empty())
    }

    fn list(&self, name: &str) -> &[Value] {
        self.field(name).as_array().map_or(&[], Vec::as_slice)
    }

    fn texts(&self, name: &str) -> Vec<&str> {
        self.list(name).iter().filter_map(Value::as_str).collect()
    }

    /// The keys and values of a nested object.
    fn pairs(&self, name: &str) -> impl Iterator<Item = (&String, &Value)> {
        self.object(name).as_object().into_iter().flatten()
    }

    fn flag(&self, name: &str) -> bool {
        match self.field(name) {
            Value::Bool(flag) => *flag,
            Value::String(text) => go_bool::parse(text) == Some(true),
            _ => false,
        }
    }

    /// A number, also from a string, limited to the 32 bits that Envoy's fields have.
    fn number(&self, name: &str) -> Option<u32> {
        let value = self.field(name);
        let number = value.as_f64().or_else(|| value.as_str()?.parse().ok())?;
        (number >= 0.0).then_some(number as u32)
    }

    /// A number for which 0 means the default.
    fn positive(&self, name: &str) -> Option<u32> {
        self.number(name).filter(|number| *number > 0)
    }

    /// A duration from a number of milliseconds.
    fn millis(&self, name: &str) -> Option<Duration> {
        self.number(name).map(|ms| Duration::from_millis(ms.into()))
    }

    /// A duration above zero, from Go's notation or from nanoseconds.
    fn duration(&self, name: &str) -> Option<Duration> {
        let found = match self.field(name) {
            Value::String(text) => duration::parse(text).ok(),
            other => other.as_f64().map(|ns| Duration::from_nanos(ns as u64)),
        };
        found.filter(|found| !found.is_zero())
    }
}

impl Fields for Value {
    fn field(&self, name: &str) -> &Value {
        fn letters(key: &str) -> impl Iterator<Item = u8> {
            let letters = key.bytes().filter(|byte| *byte != b'_');
            letters.map(|byte| byte.to_ascii_lowercase())
        }
        let mut fields = self.as_object().into_iter().flatten();
        let found = fields.find(|(key, _)| letters(key).eq(letters(name)));
        found.map_or(&Value::Null, |(_, value)| value)
    }
}

/// A duration in the JSON form of protobuf.
pub(crate) fn seconds(duration: Duration) -> String {
    format!("{}.{:09}s", duration.as_secs(), duration.subsec_nanos())
}

/// Adds the fields of `more` to an object, apart from those that are null.
pub(crate) fn extend(object: &mut Value, more: Value) {
    if let (Value::Object(object), Value::Object(more)) = (object, more) {
        object.extend(more.into_iter().filter(|(_, value)| !value.is_null()));
    }
}
