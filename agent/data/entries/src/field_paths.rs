//! Lists the fields of the model, for tests that must cover each of them.

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{IntoDeserializer, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::{Error, Value};
use std::cell::RefCell;

use crate::Kind;
use crate::lenient::first_name;

/// The fields of all kinds, as paths such as `Routes.*.Match.HTTP.Methods`. `*` is each item of a list or map.
// Inlined, so that only the tests that call it compile a second deserializer for each struct.
#[inline]
pub fn field_paths() -> Vec<(Kind, String)> {
    let mut all = Vec::new();
    for kind in Kind::ALL {
        let paths = RefCell::default();
        let probe = Probe {
            path: String::new(),
            paths: &paths,
        };
        kind.deserialize(probe)
            .expect("the probe has a value for each type of the model");
        all.extend(paths.into_inner().into_iter().map(|path| (*kind, path)));
    }
    all
}

/// A deserializer that has a value for every field, and one item in every list and map.
struct Probe<'a> {
    path: String,
    paths: &'a RefCell<Vec<String>>,
}

impl Probe<'_> {
    fn inside(&self, step: &str) -> Self {
        Self {
            path: format!("{}.{step}", self.path),
            paths: self.paths,
        }
    }

    fn leaf(self, value: impl Into<Value>) -> Value {
        let path = self.path.trim_start_matches('.').trim_end_matches(".*");
        self.paths.borrow_mut().push(path.to_owned());
        value.into()
    }
}

impl IntoDeserializer<'_, Error> for Probe<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.leaf(0).deserialize_any(visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.leaf("").deserialize_any(visitor)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.leaf(false).deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        if name == "Map" {
            visitor.visit_map(MapDeserializer::new([("", self.inside("*"))].into_iter()))
        } else {
            visitor.visit_newtype_struct(self)
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::new([self.inside("*")].into_iter()))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let fields = fields
            .iter()
            .map(|field| (*field, self.inside(first_name(field))));
        visitor.visit_map(MapDeserializer::new(fields))
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u32 u64 f32 f64 char str bytes byte_buf unit unit_struct tuple tuple_struct map enum identifier
        ignored_any
    }
}
