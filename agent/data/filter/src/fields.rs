//! Finds the fields that an expression reads, and converts only those fields of a row to JSON. Converting the whole row would
//! take ten times longer than the comparison.

use serde::ser::{Impossible, SerializeMap, SerializeSeq, SerializeStruct};
use serde::{Serialize, Serializer};
use serde_json::{Error, Value};

use super::Expression;

/// Maximum depth of the [`Fields`] tree, not counting its first level. A field at this depth is converted with all its subfields,
/// so that a long selector cannot exhaust the stack.
const DEPTH_MAX: usize = 4;

/// A tree of field names and map keys. Lists do not add a level.
#[derive(Debug, Default)]
pub(super) struct Fields(Vec<Field>);

/// A field name with its selected subfields. `None` selects the whole field.
type Field = (String, Option<Fields>);

/// The parts of a value that an expression reads.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Part<'a> {
    Whole(Value),
    /// The selected fields of a structure or map. They are not stored in a JSON object, because that would copy and hash each
    /// name.
    Fields(Vec<(&'a str, Part<'a>)>),
    /// A list, with the same fields selected from each element.
    List(Vec<Part<'a>>),
}

impl Fields {
    /// Collects the fields that an expression reads. Variables of `any` and `all` are treated as fields too, which at worst
    /// selects a field that is not needed.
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

    fn add(&mut self, selector: &[String]) {
        let Some((name, rest)) = selector.split_first() else {
            return;
        };
        let at = self.0.iter().position(|(known, _)| known == name);
        let at = at.unwrap_or_else(|| {
            self.0.push((name.clone(), Some(Self::default())));
            self.0.len() - 1
        });
        let inner = &mut self.0[at].1;
        // If the next segment is a number, it may be a list index, so select the whole field.
        if rest
            .first()
            .is_none_or(|next| next.parse::<usize>().is_ok())
        {
            *inner = None;
        } else if let Some(inner) = inner {
            inner.add(&rest[..rest.len().min(DEPTH_MAX)]);
        }
    }

    /// Extracts the selected fields of a value.
    pub(super) fn select<T: Serialize + ?Sized>(&self, value: &T) -> Part<'_> {
        let selected = value.serialize(Selection(self));
        selected.unwrap_or_else(|NoStructure| Part::Whole(whole(value)))
    }

    /// Finds a field by linear search. That is faster than a binary search here: there are few fields, and an equality test
    /// rejects most names by their length alone.
    fn find(&self, name: &str) -> Option<&Field> {
        self.0.iter().find(|(wanted, _)| wanted == name)
    }
}

impl Part<'_> {
    /// The selected field with which a path begins, and the rest of the path.
    pub(super) fn follow<'p>(&self, path: &'p [String]) -> Option<(&Self, &'p [String])> {
        let (Self::Fields(fields), [name, rest @ ..]) = (self, path) else {
            return None;
        };
        let found = fields.iter().find(|(known, _)| known == name);
        found.map(|(_, part)| (part, rest))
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

/// A serializer that extracts the selected fields. Accepts only structures, maps and lists.
struct Selection<'a>(&'a Fields);

/// Collects the selected fields of a structure or map.
struct Entries<'a> {
    wanted: &'a Fields,
    /// The field of the last key, if it is selected.
    next: Option<&'a Field>,
    found: Vec<(&'a str, Part<'a>)>,
}

/// Collects the selected fields of each element of a list.
struct Elements<'a>(&'a Fields, Vec<Part<'a>>);

/// A serializer that looks up a key.
struct Key<'a>(&'a Fields);

impl<'a> Entries<'a> {
    fn add<T: Serialize + ?Sized>(&mut self, (name, inner): &'a Field, value: &T) {
        let part = match inner {
            Some(inner) => inner.select(value),
            None => Part::Whole(whole(value)),
        };
        self.found.push((name, part));
    }
}

impl<'a> SerializeStruct for Entries<'a> {
    type Ok = Part<'a>;
    type Error = NoStructure;

    #[inline]
    fn serialize_field<T: Serialize + ?Sized>(
        &mut self,
        name: &'static str,
        value: &T,
    ) -> Result<(), NoStructure> {
        if let Some(field) = self.wanted.find(name) {
            self.add(field, value);
        }
        Ok(())
    }

    fn end(self) -> Result<Part<'a>, NoStructure> {
        Ok(Part::Fields(self.found))
    }
}

impl<'a> SerializeMap for Entries<'a> {
    type Ok = Part<'a>;
    type Error = NoStructure;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), NoStructure> {
        self.next = key.serialize(Key(self.wanted))?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), NoStructure> {
        if let Some(field) = self.next {
            self.add(field, value);
        }
        Ok(())
    }

    fn end(self) -> Result<Part<'a>, NoStructure> {
        Ok(Part::Fields(self.found))
    }
}

impl<'a> SerializeSeq for Elements<'a> {
    type Ok = Part<'a>;
    type Error = NoStructure;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<(), NoStructure> {
        self.1.push(self.0.select(element));
        Ok(())
    }

    fn end(self) -> Result<Part<'a>, NoStructure> {
        Ok(Part::List(self.1))
    }
}

macro_rules! refuse {
    ($($method:ident $(<$generic:ident>)? ($($argument:ty),*) -> $result:ty;)*) => {$(
        fn $method $(<$generic: Serialize + ?Sized>)? (self $(, _: $argument)*) -> Result<$result, NoStructure> {
            Err(NoStructure)
        }
    )*};
}

/// Implements the methods that both serializers reject.
macro_rules! refuse_others {
    () => {
        type Error = NoStructure;
        type SerializeTuple = Never<Self::Ok>;
        type SerializeTupleStruct = Never<Self::Ok>;
        type SerializeTupleVariant = Never<Self::Ok>;
        type SerializeStructVariant = Never<Self::Ok>;

        refuse! {
            serialize_bool(bool) -> Self::Ok;
            serialize_i8(i8) -> Self::Ok;
            serialize_i16(i16) -> Self::Ok;
            serialize_i32(i32) -> Self::Ok;
            serialize_i64(i64) -> Self::Ok;
            serialize_u8(u8) -> Self::Ok;
            serialize_u16(u16) -> Self::Ok;
            serialize_u32(u32) -> Self::Ok;
            serialize_u64(u64) -> Self::Ok;
            serialize_f32(f32) -> Self::Ok;
            serialize_f64(f64) -> Self::Ok;
            serialize_char(char) -> Self::Ok;
            serialize_bytes(&[u8]) -> Self::Ok;
            serialize_none() -> Self::Ok;
            serialize_some<T>(&T) -> Self::Ok;
            serialize_unit() -> Self::Ok;
            serialize_unit_struct(&'static str) -> Self::Ok;
            serialize_unit_variant(&'static str, u32, &'static str) -> Self::Ok;
            serialize_newtype_struct<T>(&'static str, &T) -> Self::Ok;
            serialize_newtype_variant<T>(&'static str, u32, &'static str, &T) -> Self::Ok;
            serialize_tuple(usize) -> Never<Self::Ok>;
            serialize_tuple_struct(&'static str, usize) -> Never<Self::Ok>;
            serialize_tuple_variant(&'static str, u32, &'static str, usize) -> Never<Self::Ok>;
            serialize_struct_variant(&'static str, u32, &'static str, usize) -> Never<Self::Ok>;
        }
    };
}

type Never<T> = Impossible<T, NoStructure>;

impl<'a> Serializer for Selection<'a> {
    type Ok = Part<'a>;
    type SerializeStruct = Entries<'a>;
    type SerializeMap = Entries<'a>;
    type SerializeSeq = Elements<'a>;

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Entries<'a>, NoStructure> {
        self.serialize_map(None)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Entries<'a>, NoStructure> {
        Ok(Entries {
            wanted: self.0,
            next: None,
            found: Vec::new(),
        })
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Elements<'a>, NoStructure> {
        Ok(Elements(self.0, Vec::new()))
    }

    refuse! { serialize_str(&str) -> Self::Ok; }
    refuse_others!();
}

impl<'a> Serializer for Key<'a> {
    type Ok = Option<&'a Field>;
    type SerializeStruct = Never<Self::Ok>;
    type SerializeMap = Never<Self::Ok>;
    type SerializeSeq = Never<Self::Ok>;

    fn serialize_str(self, name: &str) -> Result<Self::Ok, NoStructure> {
        Ok(self.0.find(name))
    }

    refuse! {
        serialize_struct(&'static str, usize) -> Never<Self::Ok>;
        serialize_map(Option<usize>) -> Never<Self::Ok>;
        serialize_seq(Option<usize>) -> Never<Self::Ok>;
    }
    refuse_others!();
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::{Filter, eval, parse, schema};

    #[test]
    fn only_the_fields_of_the_expression_are_converted() {
        #[derive(Serialize)]
        #[serde(rename_all = "PascalCase")]
        struct Row {
            node: &'static str,
            service: Value,
            checks: Vec<Value>,
        }

        let row = Row {
            node: "n1",
            service: json!({"Meta": {"a": "x", "b": "x"}, "ID": "web", "Port": 80}),
            checks: vec![json!({"Name": "ping", "Status": "critical"})],
        };
        let text = "Service.Port == 80 and not (Service.Meta.a == b or Checks.Status == passing)";
        let filter = Filter::new(text, &schema::SERVICE_HEALTH).unwrap();
        let only = |name, value: &str| Part::Fields(vec![(name, Part::Whole(value.into()))]);
        let service = vec![("Meta", only("a", "x")), ("Port", Part::Whole(80.into()))];
        let checks = vec![only("Status", "critical")];
        assert_eq!(
            filter.fields.select(&row),
            Part::Fields(vec![
                ("Service", Part::Fields(service)),
                ("Checks", Part::List(checks))
            ])
        );
    }

    proptest! {
        #[test]
        fn selected_fields_give_the_same_result_as_the_whole_value(
            terms in prop::collection::vec((r#"[ab](\["[ab01]"\]){0,6}"#, 0..5_usize), 1..4),
            row in Just(json!("x")).prop_recursive(7, 40, 3, |inner| prop_oneof![
                prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
                prop::collection::btree_map("[ab0]", inner, 0..4).prop_map(Value::from_iter),
            ]),
        ) {
            let term = |(path, form): &(String, usize)| match form {
                0 => format!("{path} == x"),
                1 => format!("{path} != x"),
                2 => format!("{path} is not empty"),
                3 => format!("(any {path} as v {{ v == x or v.a == x }})"),
                _ => format!("(all {path} as v {{ b.a == x }})"),
            };
            let terms: Vec<String> = terms.iter().map(term).collect();
            let fields = Fields::of(&parse::expression(&terms.join(" or ")).unwrap());
            let row = json!({"a": row, "b": [row]});
            for term in terms {
                let expression = Filter::new(&term, &schema::Schema::Any).unwrap().expression;
                let holds = |part| eval::holds(&expression, &part, &mut Vec::new());
                prop_assert_eq!(holds(fields.select(&row)), holds(Part::Whole(row.clone())), "{}", term);
            }
        }
    }
}
