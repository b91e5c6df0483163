//! The deserializer for config entries. It accepts what Consul's accepts, and never fails.
//!
//! Keys match in any letter case, with or without underscores. Numbers and booleans may be strings. HCL cannot tell a block from
//! a list with one block, so each stands for the other. A value of the wrong type is reported in [`Problems`], and
//! the caller decides whether to refuse it. It counts as unset, unless it has an obvious meaning, such as `"True"` or `2.5`.

mod scalars;

use std::cell::RefCell;
use std::fmt;

use serde::de::value::StrDeserializer;
use serde::de::{DeserializeOwned, DeserializeSeed, Error as _, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};
use serde_json::{Error, Value};

use agent_types::document::set_fields;
use scalars::Scalar;

/// What a document has that its type has no place for.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Problems {
    /// The first value of the wrong type, in the order in which the fields are declared.
    pub mismatch: Option<TypeMismatch>,
    /// The paths of unknown fields.
    pub unknown: Vec<String>,
}

/// The error for a value whose type does not match its field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{path}' expected {expected}")]
pub struct TypeMismatch {
    path: String,
    expected: &'static str,
}

/// Reads a struct whose fields all have defaults.
pub fn read<T: DeserializeOwned + Default>(value: Value) -> (T, Problems) {
    read_at(Path::Root, value)
}

/// As [`read`], for a value that is at `path` of a larger document.
pub(crate) fn read_part<T: DeserializeOwned + Default>(path: &str, value: Value) -> (T, Problems) {
    read_at(Path::Key(&Path::Root, path), value)
}

fn read_at<T: DeserializeOwned + Default>(path: Path<'_>, value: Value) -> (T, Problems) {
    let problems = RefCell::default();
    let read = T::deserialize(Lenient::new(value, path, &problems));
    debug_assert!(read.is_ok(), "a field has a type that cannot be unset");
    (read.unwrap_or_default(), problems.into_inner())
}

/// For `deserialize_with` of an optional number, which must not become 0 if its value has the wrong type.
///
/// # Errors
/// None; serde requires the signature.
pub fn optional<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    /// [`Lenient`] knows this type by its name.
    #[derive(Deserialize)]
    struct Optional<T>(T);

    Ok(Optional::deserialize(deserializer).ok().map(|set| set.0))
}

/// Whether a key names a field. `A|B` is a field with two names.
pub(crate) fn is_key_of(key: &str, field: &str) -> bool {
    fn letters(name: &[u8]) -> impl Iterator<Item = u8> {
        let letters = name.iter().filter(|byte| **byte != b'_');
        letters.map(u8::to_ascii_lowercase)
    }

    let mut names = field.as_bytes().split(|byte| *byte == b'|');
    names.any(|name| letters(key.as_bytes()).eq(letters(name)))
}

/// The name under which a field is written.
pub(crate) fn first_name(field: &str) -> &str {
    field.split_once('|').map_or(field, |(first, _)| first)
}

/// Merges a list of objects into one object. Tools produce such a list when they convert the HCL blocks of a map. Other values
/// are returned unchanged.
pub(crate) fn merge_blocks(value: Value) -> Value {
    match value {
        Value::Array(blocks) if blocks.iter().all(Value::is_object) => {
            let objects = blocks.iter().filter_map(Value::as_object);
            Value::Object(objects.flat_map(Clone::clone).collect())
        }
        other => other,
    }
}

/// The item of a list that has only one. Other values are returned unchanged.
fn single(value: Value) -> Value {
    match value {
        Value::Array(mut items) if items.len() == 1 => items.remove(0),
        other => other,
    }
}

/// The place of a value in its document.
#[derive(Clone, Copy)]
enum Path<'a> {
    Root,
    Key(&'a Path<'a>, &'a str),
    Field(&'a Path<'a>, &'static str),
    Item(&'a Path<'a>, usize),
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Key(Self::Root, key) => f.write_str(key),
            Self::Key(parent, key) => write!(f, "{parent}.{key}"),
            Self::Field(parent, field) => Path::Key(parent, first_name(field)).fmt(f),
            Self::Item(parent, index) => write!(f, "{parent}[{index}]"),
        }
    }
}

struct Lenient<'a> {
    value: Value,
    path: Path<'a>,
    problems: &'a RefCell<Problems>,
    /// Whether a scalar that is unset is an error, which [`optional`] turns into `None`.
    is_optional: bool,
}

impl<'a> Lenient<'a> {
    fn new(value: Value, path: Path<'a>, problems: &'a RefCell<Problems>) -> Self {
        Self {
            value,
            path,
            problems,
            is_optional: false,
        }
    }

    fn mismatch(&self, expected: &'static str) {
        let first = &mut self.problems.borrow_mut().mismatch;
        first.get_or_insert_with(|| TypeMismatch {
            path: self.path.to_string(),
            expected,
        });
    }

    /// Converts the value to the JSON type that serde expects for `scalar`.
    fn scalar(mut self, scalar: Scalar) -> Result<Value, Error> {
        let given = single(self.value.take());
        if !given.is_null() {
            match scalar.convert(given) {
                Ok(value) => return Ok(value),
                Err(given) => {
                    self.mismatch(scalar.expected());
                    if let Some(value) = scalar.approximate(&given) {
                        return Ok(value);
                    }
                }
            }
        }
        if self.is_optional {
            return Err(Error::custom("unset"));
        }
        Ok(scalar.unset())
    }

    /// The fields of an object, or `None` if the value is not one.
    fn object(&self, value: Value) -> Option<Vec<(String, Value)>> {
        match value {
            Value::Object(fields) => return Some(fields.into_iter().collect()),
            Value::Null => {}
            _ => self.mismatch("an object"),
        }
        None
    }

    fn pairs(&mut self) -> Option<Vec<(String, Value)>> {
        let value = merge_blocks(single(single(self.value.take())));
        self.object(value)
    }

    fn visit_pairs<'de, V: Visitor<'de>>(
        &self,
        pairs: Vec<(String, Value)>,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_map(Pairs {
            of: self,
            pairs: pairs.into_iter(),
            current: Default::default(),
        })
    }
}

impl<'de> Deserializer<'de> for Lenient<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.value.deserialize_any(visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.scalar(Scalar::Text)?.deserialize_any(visitor)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.scalar(Scalar::Bool)?.deserialize_any(visitor)
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.scalar(Scalar::Integer)?.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value.is_null() {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    /// Converts the types of `crate::model` that serde has no method for.
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        mut self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let scalar = match name {
            "Float" => Scalar::Float,
            "Nanos" => Scalar::Duration,
            "Timeout" => {
                self.value = single(self.value);
                Scalar::SignedDuration
            }
            "Timestamp" => Scalar::Time,
            "Optional" => {
                self.value = single(self.value);
                self.is_optional = true;
                return visitor.visit_newtype_struct(self);
            }
            "Map" => {
                return match self.pairs() {
                    Some(pairs) => self.visit_pairs(pairs, visitor),
                    None => visitor.visit_none(),
                };
            }
            _ => return visitor.visit_newtype_struct(self),
        };
        visitor.visit_newtype_struct(self.scalar(scalar)?)
    }

    fn deserialize_seq<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let is_list = self.value.is_array();
        let items = match self.value.take() {
            Value::Array(items) => items,
            item @ (Value::Object(_) | Value::String(_)) => vec![item],
            Value::Null => Vec::new(),
            Value::Bool(_) | Value::Number(_) => {
                self.mismatch("a list");
                Vec::new()
            }
        };
        visitor.visit_seq(Items {
            of: &self,
            items: items.into_iter().enumerate(),
            is_list,
        })
    }

    fn deserialize_map<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let pairs = self.pairs().unwrap_or_default();
        self.visit_pairs(pairs, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        mut self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let value = match single(self.value.take()) {
            // Of several blocks, the first one counts.
            Value::Array(blocks) => {
                self.mismatch("an object");
                blocks.into_iter().next().unwrap_or_default()
            }
            other => other,
        };
        visitor.visit_map(Fields {
            given: self.object(value).unwrap_or_default(),
            of: &self,
            declared: fields.iter(),
            current: Default::default(),
        })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.value.deserialize_enum(name, variants, visitor)
    }

    forward_to_deserialize_any! {
        i8 i16 i32 u8 u16 u32 u64 f32 f64 char str bytes byte_buf unit unit_struct tuple tuple_struct identifier ignored_any
    }
}

/// The items of a list.
struct Items<'a> {
    of: &'a Lenient<'a>,
    items: std::iter::Enumerate<std::vec::IntoIter<Value>>,
    /// False for a single item that stands for a list.
    is_list: bool,
}

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some((index, item)) = self.items.next() else {
            return Ok(None);
        };
        let list = &self.of.path;
        let path = if self.is_list {
            Path::Item(list, index)
        } else {
            *list
        };
        seed.deserialize(Lenient::new(item, path, self.of.problems))
            .map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.items.len())
    }
}

/// The pairs of a map with user-defined keys.
struct Pairs<'a> {
    of: &'a Lenient<'a>,
    pairs: std::vec::IntoIter<(String, Value)>,
    current: (String, Value),
}

impl<'de> MapAccess<'de> for Pairs<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(pair) = self.pairs.next() else {
            return Ok(None);
        };
        self.current = pair;
        seed.deserialize(StrDeserializer::new(&self.current.0))
            .map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let (key, value) = &mut self.current;
        let path = Path::Key(&self.of.path, key);
        seed.deserialize(Lenient::new(value.take(), path, self.of.problems))
    }
}

/// The fields of a struct, in the order of their declaration. If several keys name a field, the others are unknown.
struct Fields<'a> {
    of: &'a Lenient<'a>,
    declared: std::slice::Iter<'static, &'static str>,
    given: Vec<(String, Value)>,
    current: (&'static str, Value),
}

impl Fields<'_> {
    fn next_field(&mut self) -> Option<&'static str> {
        while !self.given.is_empty()
            && let Some(field) = self.declared.next()
        {
            if let Some(at) = self.given.iter().position(|(key, _)| is_key_of(key, field)) {
                self.current = (field, self.given.remove(at).1);
                return Some(field);
            }
        }
        let unknown = set_fields(self.given.drain(..));
        let unknown = unknown.map(|(key, _)| Path::Key(&self.of.path, &key).to_string());
        self.of.problems.borrow_mut().unknown.extend(unknown);
        None
    }
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let field = self.next_field().map(StrDeserializer::new);
        field.map(|field| seed.deserialize(field)).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let (field, value) = &mut self.current;
        let path = Path::Field(&self.of.path, field);
        seed.deserialize(Lenient::new(value.take(), path, self.of.problems))
    }
}
