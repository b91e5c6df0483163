//! The tree for HCL and JSON documents, with source positions, and its serde deserializer.

use std::fmt;

use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeSeed, IntoDeserializer, MapAccess, SeqAccess, Visitor};

/// A position in a text. Line and column start at 1; columns count characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// Line.
    pub line: u32,
    /// Column.
    pub column: u32,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

/// A value with its position.
#[derive(Debug, Clone, PartialEq)]
pub struct Node {
    /// Position at which the value starts.
    pub at: Position,
    /// The value.
    pub value: Value,
}

/// A value of a document.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A whole number.
    Integer(i64),
    /// Any other number.
    Float(f64),
    /// Text.
    String(String),
    /// `[..]`, or a repeated block.
    List(Vec<Node>),
    /// `{..}`, in the order of the text.
    Object(Vec<Entry>),
}

/// One key of an object with its value.
#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    /// The key.
    pub key: String,
    /// Where the key starts.
    pub at: Position,
    /// The value of the key.
    pub node: Node,
}

impl Entry {
    /// Whether the entry's value is not `null`. See [`set_fields`](super::set_fields).
    pub fn is_set(&self) -> bool {
        self.node.value != Value::Null
    }
}

/// An error of a parser or of the deserializer, with its position in the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreeError {
    /// Position, if known.
    pub at: Option<Position>,
    /// The key path of the value, innermost key first.
    path: Vec<String>,
    kind: Kind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Kind {
    Message(String),
    /// An unknown key, and the keys that are valid in its block.
    UnknownKey(String, &'static [&'static str]),
}

impl TreeError {
    /// An error at a position.
    pub fn new(at: Position, message: impl Into<String>) -> Self {
        Self {
            at: Some(at),
            path: Vec::new(),
            kind: Kind::Message(message.into()),
        }
    }

    /// For an unknown key, the most similar valid key of the same block.
    pub fn suggestion(&self) -> Option<&'static str> {
        match &self.kind {
            Kind::UnknownKey(key, valid) => crate::suggest::closest(key, valid.iter().copied()),
            Kind::Message(_) => None,
        }
    }

    fn located(mut self, at: Position) -> Self {
        self.at.get_or_insert(at);
        self
    }

    fn under(mut self, key: &str) -> Self {
        self.path.push(key.to_owned());
        self
    }
}

impl fmt::Display for TreeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.iter().rev().map(String::as_str);
        match &self.kind {
            Kind::UnknownKey(key, _) => {
                let path: Vec<_> = path.chain([key.as_str()]).collect();
                write!(f, "invalid config key {}", path.join("."))
            }
            Kind::Message(message) if self.path.is_empty() => f.write_str(message),
            Kind::Message(message) => {
                let path: Vec<_> = path.collect();
                write!(f, "{}: {message}", path.join("."))
            }
        }
    }
}

impl std::error::Error for TreeError {}

impl de::Error for TreeError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self {
            at: None,
            path: Vec::new(),
            kind: Kind::Message(message.to_string()),
        }
    }

    fn invalid_type(found: de::Unexpected<'_>, wanted: &dyn de::Expected) -> Self {
        use de::Unexpected::{Bool, Float, Signed, Str};
        let remedy = match (found, wanted.to_string().as_str()) {
            (Str("true" | "false"), "a boolean") => ": remove the quotes",
            (Str(text), "a number" | "a whole number") if text.parse::<f64>().is_ok() => {
                ": remove the quotes"
            }
            (Bool(_) | Float(_) | Signed(_), "a string") => ": add quotes",
            _ => "",
        };
        Self::custom(format_args!(
            "expected {wanted}, found {}{remedy}",
            kind(found)
        ))
    }

    fn invalid_value(found: de::Unexpected<'_>, wanted: &dyn de::Expected) -> Self {
        Self::invalid_type(found, wanted)
    }

    fn unknown_field(field: &str, valid: &'static [&'static str]) -> Self {
        Self {
            at: None,
            path: Vec::new(),
            kind: Kind::UnknownKey(field.to_owned(), valid),
        }
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::custom(format_args!("{field} is set twice"))
    }
}

/// Names the type of a value for an error message. The value itself is omitted, because it may be a secret.
fn kind(found: de::Unexpected<'_>) -> &str {
    match found {
        de::Unexpected::Bool(_) => "a boolean",
        de::Unexpected::Signed(_) | de::Unexpected::Unsigned(_) | de::Unexpected::Float(_) => {
            "a number"
        }
        de::Unexpected::Str(_) | de::Unexpected::Char(_) => "a string",
        de::Unexpected::Unit | de::Unexpected::Option => "null",
        de::Unexpected::Seq => "a list",
        de::Unexpected::Map => "an object",
        de::Unexpected::Other(kind) => kind,
        _ => "something else",
    }
}

impl Value {
    fn unexpected(&self) -> de::Unexpected<'_> {
        match self {
            Value::Null => de::Unexpected::Unit,
            Value::Bool(b) => de::Unexpected::Bool(*b),
            Value::Integer(n) => de::Unexpected::Signed(*n),
            Value::Float(n) => de::Unexpected::Float(*n),
            Value::String(s) => de::Unexpected::Str(s),
            Value::List(_) => de::Unexpected::Other("a list"),
            Value::Object(_) => de::Unexpected::Other("an object"),
        }
    }

    /// Whether the value has no effect: false, empty, or a disabled block.
    pub fn is_off(&self) -> bool {
        match self {
            Value::Null => true,
            Value::Bool(b) => !b,
            Value::Integer(n) => *n <= 0,
            Value::Float(n) => *n <= 0.0,
            Value::String(s) => s.is_empty(),
            Value::List(nodes) => nodes.iter().all(|node| node.value.is_off()),
            Value::Object(entries) => {
                entries.is_empty()
                    || entries.iter().any(|e| {
                        e.key.eq_ignore_ascii_case("enabled") && e.node.value == Value::Bool(false)
                    })
            }
        }
    }
}

/// Deserialises typed values from a node.
///
/// As in Consul, struct keys are case-insensitive. Because HCL blocks are lists, a list of one object is accepted in place of an
/// object, and a single value in place of a list.
impl<'de> de::Deserializer<'de> for &'de Node {
    type Error = TreeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TreeError> {
        match &self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(b) => visitor.visit_bool(*b),
            Value::Integer(n) => visitor.visit_i64(*n),
            Value::Float(n) => visitor.visit_f64(*n),
            Value::String(s) => visitor.visit_borrowed_str(s),
            Value::List(nodes) => visitor.visit_seq(Elements(nodes.iter())),
            Value::Object(entries) => visitor.visit_map(Entries::new(entries, Case::Verbatim)),
        }
        .map_err(|e: TreeError| e.located(self.at))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TreeError> {
        match self.value {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TreeError> {
        let nodes = match &self.value {
            Value::List(nodes) => nodes,
            _ => std::slice::from_ref(self),
        };
        let set_nodes = nodes.iter().filter(|node| node.value != Value::Null);
        visitor
            .visit_seq(Elements(set_nodes))
            .map_err(|e: TreeError| e.located(self.at))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TreeError> {
        let entries = self.entries("an object")?;
        visitor.visit_map(Entries::new(entries, Case::Exact))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, TreeError> {
        let entries = self.entries("an object")?;
        visitor.visit_map(Entries::new(entries, Case::Folded))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, TreeError> {
        visitor.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf
        unit unit_struct tuple tuple_struct enum identifier ignored_any
    }
}

impl Node {
    fn entries(&self, wanted: &'static str) -> Result<&[Entry], TreeError> {
        match &self.value {
            Value::Object(entries) => Ok(entries),
            Value::List(nodes) if nodes.len() == 1 => nodes[0].entries(wanted),
            other => Err(de::Error::invalid_type(other.unexpected(), &wanted))
                .map_err(|e: TreeError| e.located(self.at)),
        }
    }
}

struct Elements<I>(I);

impl<'de, I: Iterator<Item = &'de Node>> SeqAccess<'de> for Elements<I> {
    type Error = TreeError;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, TreeError> {
        let next = self.0.next().map(|node| {
            let value = seed.deserialize(node);
            value.map_err(|e| e.located(node.at))
        });
        next.transpose()
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Case {
    /// Keys are case-sensitive, and the object is kept verbatim, including its `null` values.
    Verbatim,
    /// Keys are case-sensitive, because they are user data, such as node metadata.
    Exact,
    /// Keys are case-insensitive, because they are names of settings.
    Folded,
}

struct Entries<'de> {
    all: &'de [Entry],
    next: usize,
    case: Case,
}

impl<'de> Entries<'de> {
    fn new(all: &'de [Entry], case: Case) -> Self {
        Self { all, next: 0, case }
    }

    /// An earlier entry with the same key.
    fn earlier(&self, entry: &Entry) -> Option<&Entry> {
        self.all[..self.next].iter().find(|other| match self.case {
            Case::Verbatim | Case::Exact => other.key == entry.key,
            Case::Folded => other.key.eq_ignore_ascii_case(&entry.key),
        })
    }
}

impl<'de> MapAccess<'de> for Entries<'de> {
    type Error = TreeError;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, TreeError> {
        let is_skipped = |entry: &Entry| self.case != Case::Verbatim && !entry.is_set();
        let rest = self.all[self.next..].iter();
        self.next += rest.take_while(|entry| is_skipped(entry)).count();

        let Some(entry) = self.all.get(self.next) else {
            return Ok(None);
        };
        if let Some(first) = self.earlier(entry) {
            let message = format!(
                "{} is set twice, first on line {}",
                entry.key, first.at.line
            );
            return Err(TreeError::new(entry.at, message));
        }
        let result = match self.case {
            Case::Verbatim | Case::Exact => seed.deserialize(plain(&entry.key)),
            Case::Folded => seed.deserialize(plain(&entry.key.to_ascii_lowercase())),
        };
        result.map(Some).map_err(|e| e.located(entry.at))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, TreeError> {
        let entry = &self.all[self.next];
        self.next += 1;
        seed.deserialize(&entry.node)
            .map_err(|e| e.located(entry.node.at).under(&entry.key))
    }
}

fn plain(text: &str) -> StrDeserializer<'_, TreeError> {
    text.into_deserializer()
}
