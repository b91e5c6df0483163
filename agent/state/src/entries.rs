//! Config entries: central configuration of the service mesh, by kind and name. Pure.
//!
//! An entry is stored as the JSON that Consul would return. [`read`] parses it with the schema of its kind
//! (`entries/kinds.rs`), in CamelCase or snake_case, then sets defaults and validates it (`entries/validation.rs`).
//! `entries/consistency.rs` checks it against other entries when it is applied.

pub mod binding;
pub mod central_config;
pub mod chain;
pub mod consistency;
pub mod envoy_syntax;
mod error;
pub mod gateways;
pub mod intentions;
mod kinds;
pub mod rate_limit;
mod shape;
pub mod source_limit;
mod stray_spaces;
pub(crate) mod validation;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use error::together;
use kinds::{KINDS, Kind};
use shape::Shape;

use agent_types::document::normalize_key;

pub use error::{Error, ParseError, UnknownKind};
pub use shape::TypeMismatch;
pub use validation::error::ValidationError;

/// The kind of config entry that only the leader writes, deriving it from API gateways and routes.
const BOUND_API_GATEWAY: &str = "bound-api-gateway";
/// A kind of config entry that exists only in Consul Enterprise.
const SAMENESS_GROUP: &str = "sameness-group";
/// The fields that all kinds of config entries have. They are not part of a kind's schema.
const COMMON_FIELDS: [&str; 6] = [
    "kind",
    "name",
    "createindex",
    "modifyindex",
    "hash",
    "entmeta",
];
/// Consul Enterprise fields. Only their default value is accepted.
const ENTERPRISE_SCOPES: [(&str, &str); 2] =
    [("namespace", "namespaces"), ("partition", "partitions")];

/// A config entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigEntry {
    /// The kind.
    pub kind: String,
    /// The name. Unique within the kind, ignoring case.
    pub name: String,
    /// The entry in Consul's JSON, with kind and name, without indexes.
    pub json: String,
    /// The log index that created it.
    pub create_index: u64,
    /// The log index of its last change.
    pub modify_index: u64,
}

/// Parses and validates an entry, and sets defaults. Its indexes are 0.
///
/// # Errors
/// [`Error`], with Consul's message where it has one.
pub fn read(raw: Value) -> Result<ConfigEntry, Error> {
    let entry = parse(raw, None)?;
    stray_spaces::check("", &body(&entry)).map_err(ValidationError::StraySpace)?;
    Ok(entry)
}

/// As [`read`], but for an entry that another release has stored. Fields that this release does not know are listed in `ignored`
/// instead of causing an error, and names may have stray spaces.
///
/// # Errors
/// As [`read`].
pub fn read_stored(raw: Value, ignored: &mut Vec<String>) -> Result<ConfigEntry, Error> {
    parse(raw, Some(ignored))
}

fn parse(raw: Value, ignored: Option<&mut Vec<String>>) -> Result<ConfigEntry, Error> {
    let Value::Object(mut fields) = raw else {
        return Err(ParseError::NotAnObject.into());
    };

    let kind = match take(&mut fields, "kind") {
        None => return Err(ParseError::MissingKind.into()),
        Some(Value::String(kind)) => kind,
        Some(_) => return Err(ParseError::KindNotString.into()),
    };
    if kind == SAMENESS_GROUP {
        return Err(ValidationError::SamenessGroup.into());
    }
    let kind = find(&kind).map_err(ParseError::UnknownKind)?;
    if kind.name == BOUND_API_GATEWAY {
        return Err(ValidationError::BoundApiGateway.into());
    }

    let name = match take(&mut fields, "name") {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(name)) => name,
        Some(_) => return Err(ParseError::NameNotString.into()),
    };
    agent_types::name::check("config entry name", &name)
        .map_err(ValidationError::NameNotPrintable)?;

    let mut wrong = Vec::new();
    refuse_scopes(&mut fields, &mut wrong);
    for key in COMMON_FIELDS {
        take(&mut fields, key);
    }

    let mut unknown = Vec::new();
    let shape = Shape::Object(kind.fields);
    let value = shape
        .read(Value::Object(fields), "", &mut unknown)
        .map_err(ParseError::TypeMismatch)?;
    match ignored {
        Some(ignored) => ignored.append(&mut unknown),
        None => {
            let unknown = unknown.into_iter();
            wrong.extend(unknown.map(|key| ParseError::UnknownKey { key }));
        }
    }
    if !wrong.is_empty() {
        return Err(ParseError::Several(wrong).into());
    }

    let Value::Object(mut fields) = value else {
        return Err(ParseError::NotAnObject.into());
    };
    let is_implied = !kind.named || name.is_empty() && kind.name == "proxy-defaults";
    let name = if is_implied {
        kind.only.to_owned()
    } else {
        name
    };

    if let Some(config) = fields.get_mut("Config") {
        *config = shape::merge_blocks(config.take());
    }
    validation::fill_in(kind.name, &mut fields);
    central_config::copy_protocol(&mut fields);
    if binding::status::has_status(kind.name) {
        // Ignore any status in the input. Clients send one because they write back the entry that they have read.
        fields.insert("Status".to_owned(), serde_json::json!({"Conditions": null}));
    }
    if kind.name == intentions::KIND {
        validation::rank(&name, &mut fields);
    }
    validation::check(kind, &name, &fields)?;
    Ok(entry(kind, name, fields))
}

/// Finds a kind by name.
///
/// # Errors
/// Consul's message for an unknown kind.
fn find(name: &str) -> Result<&'static Kind, UnknownKind> {
    let found = KINDS.iter().find(|kind| kind.name == name);
    found.ok_or_else(|| UnknownKind {
        name: name.to_owned(),
    })
}

/// Names of all kinds.
pub fn kind_names() -> impl Iterator<Item = &'static str> {
    KINDS.iter().map(|kind| kind.name)
}

/// Whether entries of this kind can have only one name, such as `global`.
pub fn has_fixed_name(kind: &str) -> bool {
    find(kind).is_ok_and(|kind| !kind.only.is_empty())
}

/// The fields of all kinds, as paths such as `Routes.*.Match.HTTP.Methods`. `*` is each item of a list or map.
pub fn field_paths() -> Vec<(&'static str, String)> {
    let of_kind = |kind: &'static Kind| {
        let paths = Shape::Object(kind.fields).paths("").into_iter();
        paths.map(|path| (kind.name, path))
    };
    KINDS.iter().flat_map(of_kind).collect()
}

/// Checks that a kind exists.
///
/// # Errors
/// Consul's message for an unknown kind.
pub fn check_kind(name: &str) -> Result<(), Error> {
    if name != SAMENESS_GROUP {
        find(name).map_err(ValidationError::UnknownKind)?;
    }
    Ok(())
}

/// Builds the stored entry.
fn entry(kind: &Kind, name: String, fields: Map<String, Value>) -> ConfigEntry {
    let mut all = Map::new();
    all.insert("Kind".to_owned(), Value::String(kind.name.to_owned()));
    if kind.named {
        all.insert("Name".to_owned(), Value::String(name.clone()));
    }
    all.extend(fields);
    ConfigEntry {
        kind: kind.name.to_owned(),
        name,
        json: Value::Object(all).to_string(),
        create_index: 0,
        modify_index: 0,
    }
}

/// The entry in Consul's JSON, with its indexes.
pub fn show(entry: &ConfigEntry) -> Value {
    let mut value = body(entry);
    if let Value::Object(fields) = &mut value {
        fields.insert("CreateIndex".to_owned(), entry.create_index.into());
        fields.insert("ModifyIndex".to_owned(), entry.modify_index.into());
    }
    value
}

/// The entry as the API returns it: as [`show`], plus the empty fields that Consul includes.
pub fn show_whole(entry: &ConfigEntry) -> Value {
    let value = show(entry);
    let (Ok(kind), Value::Object(mut fields)) = (find(&entry.kind), value.clone()) else {
        return value;
    };
    let mut all = Map::new();
    for name in ["Kind", "Name"] {
        if let Some(value) = fields.shift_remove(name) {
            all.insert(name.to_owned(), value);
        }
    }
    // Older versions stored some entries without these defaults.
    validation::fill_in(kind.name, &mut fields);
    central_config::hide_protocol_copy(&mut fields);
    if let Value::Object(fields) = Shape::Object(kind.fields).show(Value::Object(fields)) {
        all.extend(fields);
    }
    Value::Object(all)
}

/// The entry in Consul's JSON, without indexes.
pub fn body(entry: &ConfigEntry) -> Value {
    // Tolerate a parse error: this module wrote the JSON, but possibly in another release.
    serde_json::from_str(&entry.json).unwrap_or(Value::Null)
}

/// The other services that a router, splitter or resolver sends requests to. None for other kinds.
pub fn destinations(entry: &ConfigEntry) -> BTreeSet<String> {
    if !consistency::CHAIN.contains(&entry.kind.as_str()) {
        return BTreeSet::new();
    }
    let body = body(entry);
    let destinations = consistency::destinations(&entry.kind, &body).into_iter();
    // Skip destinations in a peer, because they are not services of this cluster.
    let names = destinations
        .filter(|to| validation::text(to, "Peer").is_empty())
        .map(|to| validation::text(to, "Service"));
    let own = entry.name.to_lowercase();
    names
        .filter(|name| !name.is_empty() && name.to_lowercase() != own)
        .map(str::to_owned)
        .collect()
}

/// Removes a field from an object. The case of its name does not matter.
fn take(fields: &mut Map<String, Value>, name: &str) -> Option<Value> {
    let key = fields
        .keys()
        .find(|key| normalize_key(key) == name)
        .cloned()?;
    fields.shift_remove(&key)
}

fn refuse_scopes(fields: &mut Map<String, Value>, wrong: &mut Vec<ParseError>) {
    for (name, feature) in ENTERPRISE_SCOPES {
        let Some(key) = fields
            .keys()
            .find(|key| normalize_key(key) == name)
            .cloned()
        else {
            continue;
        };
        let value = fields.shift_remove(&key).unwrap_or(Value::Null);
        if !matches!(value.as_str(), Some("" | "default")) && !value.is_null() {
            wrong.push(ParseError::EnterpriseKey { key, feature });
        }
    }
}
