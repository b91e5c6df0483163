//! The fields that an expression reads, and the JSON of a row without all others. The whole JSON of a row would take
//! ten times longer than the comparison.

use std::collections::BTreeMap;

use serde::ser::{Impossible, SerializeStruct};
use serde::{Serialize, Serializer};
use serde_json::{Error, Map, Value};

use super::Expression;

/// A tree of field names. `None` stands for a field with all that is in it.
#[derive(Debug, Default)]
pub(super) struct Fields(BTreeMap<String, Option<Fields>>);

impl Fields {
    /// Also has the variables of collections, which at worst select a field too many.
    pub(super) fn of(expression: &Expression) -> Self {
        let mut fields = Self::default();
        fields.add_all(expression);
        fields
    }

    fn add_all(&mut self, expression: &Expression) {
        match expression {
            Expression::And(list) | Expression::Or(list) => {
                list.iter().for_each(|inner| self.add_all(inner))
            }
            Expression::Not(inner) => self.add_all(inner),
            Expression::Match(found) => self.add(&found.selector),
            Expression::Collection(found) => {
                self.add(&found.selector);
                self.add_all(&found.inner);
            }
        }
    }

    /// Only two levels: below them, structures are small.
    fn add(&mut self, selector: &[String]) {
        match selector {
            [] => {}
            [name] => drop(self.0.insert(name.clone(), None)),
            [name, inner, ..] => {
                let fields = self
                    .0
                    .entry(name.clone())
                    .or_insert_with(|| Some(Self::default()));
                if let Some(fields) = fields {
                    fields.0.insert(inner.clone(), None);
                }
            }
        }
    }

    /// The JSON of a row: of a structure only these fields, of anything else all.
    pub(super) fn select<T: Serialize + ?Sized>(&self, row: &T) -> Value {
        match row.serialize(Selection(self, Map::new())) {
            Ok(value) => value,
            Err(NoStructure) => whole(row),
        }
    }
}

fn whole<T: Serialize + ?Sized>(value: &T) -> Value {
    let converted: Result<_, Error> = serde_json::to_value(value);
    converted.expect("every row has a JSON form")
}

#[derive(Debug, thiserror::Error)]
#[error("not a structure")]
struct NoStructure;

impl serde::ser::Error for NoStructure {
    fn custom<T>(_: T) -> Self {
        Self
    }
}

/// A serializer for structures alone, with the fields that it has so far.
struct Selection<'a>(&'a Fields, Map<String, Value>);

impl SerializeStruct for Selection<'_> {
    type Ok = Value;
    type Error = NoStructure;

    fn serialize_field<T: Serialize + ?Sized>(
        &mut self,
        name: &'static str,
        value: &T,
    ) -> Result<(), NoStructure> {
        // Few fields: most differ by their length, which an ordered search could not use.
        if let Some((_, inner)) = self.0.0.iter().find(|(wanted, _)| *wanted == name) {
            let value = inner
                .as_ref()
                .map_or_else(|| whole(value), |inner| inner.select(value));
            self.1.insert(name.to_owned(), value);
        }
        Ok(())
    }

    fn end(self) -> Result<Value, NoStructure> {
        Ok(Value::Object(self.1))
    }
}

macro_rules! refuse {
    ($($method:ident $(<$generic:ident>)? ($($argument:ty),*) -> $result:ty;)*) => {$(
        fn $method $(<$generic: Serialize + ?Sized>)? (self $(, _: $argument)*) -> Result<$result, NoStructure> {
            Err(NoStructure)
        }
    )*};
}

type Never = Impossible<Value, NoStructure>;

impl Serializer for Selection<'_> {
    type Ok = Value;
    type Error = NoStructure;
    type SerializeStruct = Self;
    type SerializeSeq = Never;
    type SerializeTuple = Never;
    type SerializeTupleStruct = Never;
    type SerializeTupleVariant = Never;
    type SerializeMap = Never;
    type SerializeStructVariant = Never;

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self, NoStructure> {
        Ok(self)
    }

    refuse! {
        serialize_bool(bool) -> Value;
        serialize_i8(i8) -> Value;
        serialize_i16(i16) -> Value;
        serialize_i32(i32) -> Value;
        serialize_i64(i64) -> Value;
        serialize_u8(u8) -> Value;
        serialize_u16(u16) -> Value;
        serialize_u32(u32) -> Value;
        serialize_u64(u64) -> Value;
        serialize_f32(f32) -> Value;
        serialize_f64(f64) -> Value;
        serialize_char(char) -> Value;
        serialize_str(&str) -> Value;
        serialize_bytes(&[u8]) -> Value;
        serialize_none() -> Value;
        serialize_some<T>(&T) -> Value;
        serialize_unit() -> Value;
        serialize_unit_struct(&'static str) -> Value;
        serialize_unit_variant(&'static str, u32, &'static str) -> Value;
        serialize_newtype_struct<T>(&'static str, &T) -> Value;
        serialize_newtype_variant<T>(&'static str, u32, &'static str, &T) -> Value;
        serialize_seq(Option<usize>) -> Never;
        serialize_tuple(usize) -> Never;
        serialize_tuple_struct(&'static str, usize) -> Never;
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> Never;
        serialize_map(Option<usize>) -> Never;
        serialize_struct_variant(&'static str, u32, &'static str, usize) -> Never;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::filter::{Filter, schema};
    use crate::{Service, ServiceHealth};

    #[test]
    fn only_the_fields_of_the_expression_are_converted() {
        let row = ServiceHealth {
            node: Default::default(),
            service: Service {
                port: 80,
                ..Service::default()
            }
            .into(),
            checks: Vec::new(),
        };
        let selected = |text| {
            Filter::new(text, &schema::SERVICE_HEALTH)
                .unwrap()
                .fields
                .select(&row)
        };
        assert_eq!(
            selected(
                "Service.Port == 80 and not (Service.Meta.a == b or Checks.Status == passing)"
            ),
            json!({"Service": {"Meta": {}, "Port": 80}, "Checks": []})
        );
        let inside = selected("any Service.Tags as tag { tag == a or Node.Node == b }");
        assert_eq!(
            inside,
            json!({"Node": {"Node": ""}, "Service": {"Tags": []}})
        );
    }
}
