//! A faster JSON serializer for list and KV rows, with the same output as `serde_json::to_writer`.
//!
//! serde_json scans every field name byte by byte for characters to escape, and names make up most of a row's JSON. This
//! serializer copies them as they are. It delegates numbers, strings that need escaping and other rare values to serde_json.

use std::fmt::Display;
use std::io::Write as _;

use serde::ser::{Impossible, SerializeMap, SerializeSeq, SerializeStruct};
use serde::{Serialize, Serializer};

/// Appends the JSON of a value.
pub(super) fn append<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) {
    let start = out.len();
    if value.serialize(Writer(out)).is_err() {
        out.truncate(start);
        let written = serde_json::to_writer(out, value);
        written.expect("every value of this API has a JSON form");
    }
}

#[derive(Debug, thiserror::Error)]
#[error("left to serde_json")]
struct Unsupported;

impl serde::ser::Error for Unsupported {
    fn custom<T>(_: T) -> Self {
        Self
    }
}

type Written<T = ()> = Result<T, Unsupported>;
type Never = Impossible<(), Unsupported>;

/// The serializer. It writes a comma after each member of an array or object, and replaces the last comma with the closing
/// bracket.
struct Writer<'a>(&'a mut Vec<u8>);

impl Writer<'_> {
    #[inline]
    fn put(self, bytes: &[u8]) -> Written {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn by_serde_json(self, value: impl Serialize) -> Written {
        serde_json::to_writer(self.0, &value).map_err(|_| Unsupported)
    }

    #[inline]
    fn open(self, bracket: u8) -> Written<Self> {
        self.0.push(bracket);
        Ok(self)
    }

    #[inline]
    fn member<T: Serialize + ?Sized>(&mut self, value: &T, end: u8) -> Written {
        value.serialize(Writer(self.0))?;
        self.0.push(end);
        Ok(())
    }

    #[inline]
    fn close(self, bracket: u8) -> Written {
        self.0.pop_if(|last| *last == b',');
        self.put(&[bracket])
    }

    fn text(self, text: &str) -> Written {
        if needs_escapes(text.as_bytes()) {
            return self.by_serde_json(text);
        }
        self.0.push(b'"');
        self.0.extend_from_slice(text.as_bytes());
        self.put(b"\"")
    }
}

/// Whether a string needs JSON escaping. The loop is branch-free so that the compiler can vectorize it.
fn needs_escapes(text: &[u8]) -> bool {
    let is_special = |byte: u8| (byte < b' ') | (byte == b'"') | (byte == b'\\');
    text.iter().fold(false, |any, byte| any | is_special(*byte))
}

macro_rules! by_serde_json {
    ($($method:ident($type:ty)),*) => {$(
        fn $method(self, value: $type) -> Written {
            self.by_serde_json(value)
        }
    )*};
}

macro_rules! unsupported {
    ($($method:ident $(<$generic:ident>)? ($($argument:ty),*) -> $result:ty;)*) => {$(
        fn $method $(<$generic: Serialize + ?Sized>)? (self $(, _: $argument)*) -> Written<$result> {
            Err(Unsupported)
        }
    )*};
}

impl Serializer for Writer<'_> {
    type Ok = ();
    type Error = Unsupported;
    type SerializeSeq = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeTuple = Never;
    type SerializeTupleStruct = Never;
    type SerializeTupleVariant = Never;
    type SerializeStructVariant = Never;

    #[inline]
    fn serialize_str(self, text: &str) -> Written {
        match text {
            "" => self.put(b"\"\""),
            text => self.text(text),
        }
    }

    fn collect_str<T: Display + ?Sized>(self, text: &T) -> Written {
        self.0.push(b'"');
        let start = self.0.len();
        write!(self.0, "{text}").map_err(|_| Unsupported)?;
        if needs_escapes(&self.0[start..]) {
            Err(Unsupported)
        } else {
            self.put(b"\"")
        }
    }

    fn serialize_unit(self) -> Written {
        self.put(b"null")
    }

    fn serialize_none(self) -> Written {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Written {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Written {
        value.serialize(self)
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, name: &'static str) -> Written {
        self.text(name)
    }

    fn serialize_seq(self, _: Option<usize>) -> Written<Self> {
        self.open(b'[')
    }

    fn serialize_map(self, _: Option<usize>) -> Written<Self> {
        self.open(b'{')
    }

    #[inline]
    fn serialize_struct(self, name: &'static str, _: usize) -> Written<Self> {
        // serde_json's special types, such as `RawValue`, serialize as structs whose name starts with `$`.
        if name.starts_with('$') {
            return Err(Unsupported);
        }
        self.open(b'{')
    }

    by_serde_json! {
        serialize_bool(bool), serialize_char(char), serialize_f32(f32), serialize_f64(f64),
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64)
    }

    unsupported! {
        serialize_bytes(&[u8]) -> ();
        serialize_unit_struct(&'static str) -> ();
        serialize_newtype_variant<T>(&'static str, u32, &'static str, &T) -> ();
        serialize_tuple(usize) -> Never;
        serialize_tuple_struct(&'static str, usize) -> Never;
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> Never;
        serialize_struct_variant(&'static str, u32, &'static str, usize) -> Never;
    }
}

impl SerializeSeq for Writer<'_> {
    type Ok = ();
    type Error = Unsupported;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, element: &T) -> Written {
        self.member(element, b',')
    }

    fn end(self) -> Written {
        self.close(b']')
    }
}

impl SerializeMap for Writer<'_> {
    type Ok = ();
    type Error = Unsupported;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Written {
        let start = self.0.len();
        self.member(key, b':')?;
        (self.0[start] == b'"').then_some(()).ok_or(Unsupported)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        self.member(value, b',')
    }

    fn end(self) -> Written {
        self.close(b'}')
    }
}

impl SerializeStruct for Writer<'_> {
    type Ok = ();
    type Error = Unsupported;

    /// Inlined, so that the name is a constant.
    #[inline(always)]
    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Written {
        debug_assert!(!needs_escapes(name.as_bytes()), "{name}");
        self.0.reserve(name.len() + 3);
        self.0.push(b'"');
        self.0.extend_from_slice(name.as_bytes());
        self.0.extend_from_slice(b"\":");
        self.member(value, b',')
    }

    fn end(self) -> Written {
        self.close(b'}')
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;
    use agent_state::Check;

    fn assert_same(value: impl Serialize) {
        let mut out = b"1,".to_vec();
        append(&mut out, &value);
        let wanted = format!("1,{}", serde_json::to_string(&value).unwrap());
        assert_eq!(String::from_utf8(out).unwrap(), wanted);
    }

    #[test]
    fn unsupported_types_fall_back_to_serde_json() {
        assert_same(vec![(1, "a")]);
        assert_same(BTreeMap::from([(1, "a")]));
        assert_same(vec![Ok::<u8, u8>(1)]);
    }

    fn text() -> impl Strategy<Value = String> {
        r#"[a-z,]{0,40}[\x00-\x20"\\\x7fä]?[a-z,]{0,2}"#
    }

    proptest! {
        #[test]
        fn output_matches_serde_json(
            output in text(),
            value in prop_oneof![
                text().prop_map(Value::from),
                any::<Option<bool>>().prop_map(Value::from),
                any::<i64>().prop_map(Value::from),
                any::<f64>().prop_map(Value::from),
            ].prop_recursive(3, 12, 3, |inner| prop_oneof![
                prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
                prop::collection::btree_map(text(), inner, 0..3).prop_map(Value::from_iter),
            ]),
        ) {
            prop_assert!(value.serialize(Writer(&mut Vec::new())).is_ok());
            assert_same(value);
            assert_same(format_args!("{output}"));
            assert_same(Check { output, ..Check::default() });
        }
    }
}
