//! A config entry as the log, snapshots and RPC carry it: JSON text, which is parsed on first use.

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};

use crate::kind::{Entry, Kind, OfKind};
use crate::lenient::Problems;
use crate::{model, normalize};

/// A config entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigEntry {
    /// The name of its [`Kind`]. A later release may have stored a kind that this one does not know.
    pub kind: String,
    /// The name. Unique within the kind, ignoring case.
    pub name: String,
    /// The entry in Consul's JSON, with kind and name, without indexes.
    pub json: Json,
    /// The log index that created it.
    pub create_index: u64,
    /// The log index of its last change.
    pub modify_index: u64,
}

/// The text of an entry. A clone shares the text, and the fields if they have been parsed.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Json {
    text: Arc<str>,
    #[serde(skip)]
    parsed: OnceLock<Option<Arc<Parsed>>>,
}

struct Parsed {
    entry: Entry,
    /// False if the text has fields or values that this release has no place for.
    is_whole: bool,
}

/// An entry in Consul's JSON.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Document<'a> {
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    #[serde(flatten)]
    entry: &'a Entry,
    #[serde(skip_serializing_if = "Option::is_none")]
    create_index: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    modify_index: Option<u64>,
}

/// An entry as the API returns it: with its indexes, and with the empty fields that Consul includes.
pub struct Response<'a>(&'a ConfigEntry);

impl ConfigEntry {
    /// Stores normalized fields, without validating them. The indexes are 0.
    pub(crate) fn new(name: String, entry: Entry) -> Self {
        let text =
            serde_json::to_string(&Document::of(&name, &entry)).expect("all keys are strings");
        let kind = entry.kind().into();
        let is_whole = true;
        let json = Json {
            text: text.into(),
            parsed: Some(Arc::new(Parsed { entry, is_whole })).into(),
        };
        Self {
            kind,
            name,
            json,
            ..Self::default()
        }
    }

    /// A copy with other fields, and the same name and indexes.
    pub fn with_fields(&self, entry: Entry) -> Self {
        Self {
            create_index: self.create_index,
            modify_index: self.modify_index,
            ..Self::new(self.name.clone(), entry)
        }
    }

    /// A copy that takes only the memory of its text, for an entry that is kept but rarely read.
    pub fn unparsed(&self) -> Self {
        let json = self.json.text.clone().into();
        Self {
            json,
            ..self.clone()
        }
    }

    /// The fields; `None` for an unknown kind. Today's rules are not checked, because the entry may be older than they are.
    pub fn fields(&self) -> Option<&Entry> {
        self.parsed().map(|parsed| &parsed.entry)
    }

    /// The fields, if the entry has the kind of `T`.
    pub fn get<T: OfKind>(&self) -> Option<&T> {
        if self.kind != T::KIND {
            return None;
        }
        T::of(self.fields()?)
    }

    /// Whether the fields hold all that is stored.
    pub(crate) fn is_whole(&self) -> bool {
        self.parsed().is_some_and(|parsed| parsed.is_whole)
    }

    /// The stored text as a tree, without indexes.
    pub fn body(&self) -> Value {
        serde_json::from_str(&self.json).unwrap_or_default()
    }

    /// As [`ConfigEntry::body`], with the indexes.
    pub fn show(&self) -> Value {
        let mut value = self.body();
        if let Value::Object(fields) = &mut value {
            fields.insert("CreateIndex".to_owned(), self.create_index.into());
            fields.insert("ModifyIndex".to_owned(), self.modify_index.into());
        }
        value
    }

    /// The entry as the API returns it.
    pub fn response(&self) -> Response<'_> {
        Response(self)
    }

    fn parsed(&self) -> Option<&Parsed> {
        let parsed = self.json.parsed.get_or_init(|| {
            let kind: Kind = self.kind.parse().ok()?;
            let mut fields = self.body();
            if let Value::Object(fields) = &mut fields {
                fields.swap_remove("Kind");
                fields.swap_remove("Name");
            }
            let (mut entry, problems) = kind.read(fields);
            // A stored entry may lack today's defaults.
            normalize::set_defaults(&mut entry);
            let is_whole = problems == Problems::default();
            Some(Arc::new(Parsed { entry, is_whole }))
        });
        parsed.as_deref()
    }
}

impl<'a> Document<'a> {
    pub(crate) fn of(name: &'a str, entry: &'a Entry) -> Self {
        let kind = entry.kind();
        Self {
            kind: kind.as_str(),
            name: kind.shows_name().then_some(name),
            entry,
            create_index: None,
            modify_index: None,
        }
    }
}

impl Serialize for Response<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = self.0;
        let Some(Parsed { entry, is_whole }) = stored.parsed() else {
            return stored.show().serialize(serializer);
        };
        let entry = normalize::without_protocol_copy(entry);
        let document = Document {
            create_index: Some(stored.create_index),
            modify_index: Some(stored.modify_index),
            ..Document::of(&stored.name, &entry)
        };
        if *is_whole {
            return model::as_response(|| document.serialize(serializer));
        }
        // Hide nothing that another release has stored.
        let mut text = stored.show();
        add_absent(&mut text, model::as_response(|| json!(document)));
        text.serialize(serializer)
    }
}

/// Adds the fields that only `complete` has, at any depth.
fn add_absent(value: &mut Value, complete: Value) {
    match (value, complete) {
        (Value::Object(fields), Value::Object(complete)) => {
            for (key, complete) in complete {
                match fields.get_mut(&key) {
                    Some(field) => add_absent(field, complete),
                    None => _ = fields.insert(key, complete),
                }
            }
        }
        (Value::Array(items), Value::Array(complete)) => {
            items
                .iter_mut()
                .zip(complete)
                .for_each(|(item, complete)| add_absent(item, complete));
        }
        _ => {}
    }
}

impl<T: Into<Arc<str>>> From<T> for Json {
    fn from(text: T) -> Self {
        Self {
            text: text.into(),
            parsed: OnceLock::new(),
        }
    }
}

impl Deref for Json {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Json {}

impl fmt::Debug for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}
