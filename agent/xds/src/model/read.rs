//! Reads structs from JSON as leniently as Consul reads `Proxy.Config`, and never fails.
//!
//! Keys match in any case, with or without underscores. Numbers and booleans may be strings, and a block may be a list, as HCL
//! produces it. A field that is missing or has the wrong type gets its default, and does not affect other fields.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::Deref;
use std::time::Duration;

use serde_json::Value;

use agent_types::{duration, go_bool};

/// A type that can be read from JSON.
pub(crate) trait Read: Sized {
    /// `None` if the value is not set, or has another type.
    fn read(json: &Value) -> Option<Self>;

    /// As [`Read::read`], with the default instead of `None`.
    fn from_json(json: &Value) -> Self
    where
        Self: Default,
    {
        Self::read(json).unwrap_or_default()
    }

    /// Reads the field of an object that has this name.
    fn read_field(object: &Value, name: &str) -> Option<Self> {
        fn letters(key: &str) -> impl Iterator<Item = u8> {
            let letters = key.bytes().filter(|byte| *byte != b'_');
            letters.map(|byte| byte.to_ascii_lowercase())
        }
        let name = name.trim_start_matches("r#");
        let mut fields = object.as_object()?.iter();
        Self::read(fields.find(|(key, _)| letters(key).eq(letters(name)))?.1)
    }
}

/// Declares structs that implement [`Read`]. Each field is read from the JSON key of the same name.
macro_rules! records {
    ($($(#[$doc:meta])* $vis:vis struct $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq)]
        $vis struct $name {
            $($(#[$field_doc])* pub(crate) $field: $type,)*
        }

        impl $crate::model::Read for $name {
            fn read(json: &serde_json::Value) -> Option<Self> {
                let object = $crate::model::read::block(json)?;
                Some(Self {
                    $($field: $crate::model::Read::read_field(object, stringify!($field)).unwrap_or_default(),)*
                })
            }
        }
    )*};
}
pub(super) use records;

/// A map with user-defined keys that preserves their order.
pub(crate) type Pairs<T> = Vec<(String, T)>;

/// A struct whose fields are read from the enclosing object, like serde's `flatten`.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Flat<T>(T);

/// A duration from a number of milliseconds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Millis(Duration);

impl From<Millis> for Duration {
    fn from(millis: Millis) -> Self {
        millis.0
    }
}

/// A request timeout. A negative duration disables it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timeout {
    After(Duration),
    Never,
}

/// For Envoy, zero means no timeout.
impl From<Timeout> for Duration {
    fn from(timeout: Timeout) -> Self {
        match timeout {
            Timeout::After(time) => time,
            Timeout::Never => Self::ZERO,
        }
    }
}

impl<T> Deref for Flat<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// Returns a block's object: the value itself, or the first element if the value is a list.
pub(super) fn block(json: &Value) -> Option<&Value> {
    Some(json.get(0).unwrap_or(json)).filter(|value| value.is_object())
}

impl<T: Read> Read for Flat<T> {
    fn read(json: &Value) -> Option<Self> {
        T::read(json).map(Self)
    }

    fn read_field(object: &Value, _: &str) -> Option<Self> {
        Self::read(object)
    }
}

impl<T: Read> Read for Option<T> {
    fn read(json: &Value) -> Option<Self> {
        Some(T::read(json))
    }
}

impl<T: Read + Default> Read for Vec<T> {
    fn read(json: &Value) -> Option<Self> {
        Some(json.as_array()?.iter().map(T::from_json).collect())
    }
}

impl<T: Read + Default> Read for Pairs<T> {
    fn read(json: &Value) -> Option<Self> {
        let pairs = block(json)?.as_object()?.iter();
        let pairs = pairs.map(|(key, value)| (key.clone(), T::from_json(value)));
        Some(pairs.collect())
    }
}

impl<T: Read + Default> Read for BTreeMap<String, T> {
    fn read(json: &Value) -> Option<Self> {
        Pairs::<T>::read(json).map(Self::from_iter)
    }
}

/// An empty string counts as unset.
impl Read for String {
    fn read(json: &Value) -> Option<Self> {
        let text = json.as_str().filter(|text| !text.is_empty());
        text.map(str::to_owned)
    }
}

impl Read for bool {
    fn read(json: &Value) -> Option<Self> {
        json.as_bool().or_else(|| go_bool::parse(json.as_str()?))
    }
}

impl Read for f64 {
    fn read(json: &Value) -> Option<Self> {
        json.as_f64().or_else(|| json.as_str()?.parse().ok())
    }
}

/// Larger numbers saturate, because Envoy's fields have 32 bits.
impl Read for u32 {
    fn read(json: &Value) -> Option<Self> {
        let number = f64::read(json)?;
        (number >= 0.0).then_some(number as u32)
    }
}

impl Read for NonZeroU32 {
    fn read(json: &Value) -> Option<Self> {
        Self::new(u32::read(json)?)
    }
}

impl Read for Millis {
    fn read(json: &Value) -> Option<Self> {
        Some(Self(Duration::from_millis(u32::read(json)?.into())))
    }
}

/// Reads a Go duration string or a number of nanoseconds. Zero counts as unset.
impl Read for Duration {
    fn read(json: &Value) -> Option<Self> {
        let found = match json {
            Value::String(text) => duration::parse(text).ok(),
            other => other.as_f64().map(|ns| Duration::from_nanos(ns as u64)),
        };
        found.filter(|found| !found.is_zero())
    }
}

impl Read for Timeout {
    fn read(json: &Value) -> Option<Self> {
        if json.as_str().is_some_and(|text| text.starts_with('-'))
            || json.as_i64().is_some_and(|nanos| nanos < 0)
        {
            Some(Self::Never)
        } else {
            Duration::read(json).map(Self::After)
        }
    }
}
