//! Turns a user's input into an entry: parses it, sets its defaults and validates it.

use serde_json::{Map, Value};

use crate::lenient::{Problems, is_key_of};
use crate::stored::Document;
use crate::{
    ConfigEntry, Entry, Error, Kind, ParseError, ValidationError, normalize, stray_spaces,
    validation,
};

/// A kind of config entry that exists only in Consul Enterprise.
const SAMENESS_GROUP: &str = "sameness-group";
/// Fields that clients send back with an entry that they have read.
const IGNORED_FIELDS: [&str; 4] = ["CreateIndex", "ModifyIndex", "Hash", "EntMeta"];
/// Consul Enterprise fields, with their features. Only their default value is accepted.
const ENTERPRISE_SCOPES: [(&str, &str); 2] =
    [("Namespace", "namespaces"), ("Partition", "partitions")];

/// Parses and validates an entry, and sets defaults. Its indexes are 0.
///
/// # Errors
/// [`Error`], with Consul's message where it has one.
pub fn read(raw: Value) -> Result<ConfigEntry, Error> {
    let (entry, json) = parse(raw, None)?;
    stray_spaces::check("", &json).map_err(ValidationError::StraySpace)?;
    Ok(entry)
}

/// As [`read`], but for an entry that another release has stored. Fields that this release does not know are listed in `ignored`
/// instead of causing an error, and names may have stray spaces.
///
/// # Errors
/// As [`read`].
pub fn read_stored(raw: Value, ignored: &mut Vec<String>) -> Result<ConfigEntry, Error> {
    Ok(parse(raw, Some(ignored))?.0)
}

/// Checks that a kind can be read and deleted.
///
/// # Errors
/// Consul's message for an unknown kind.
pub fn check_kind(name: &str) -> Result<(), Error> {
    if name != SAMENESS_GROUP {
        name.parse::<Kind>().map_err(ValidationError::UnknownKind)?;
    }
    Ok(())
}

/// Returns the entry, and its text as a tree.
pub(crate) fn parse(
    raw: Value,
    ignored: Option<&mut Vec<String>>,
) -> Result<(ConfigEntry, Value), Error> {
    let Value::Object(mut fields) = raw else {
        return Err(ParseError::NotAnObject.into());
    };
    let kind = take_kind(&mut fields)?;
    let name = take_name(kind, &mut fields)?;
    let scopes = take_scopes(&mut fields);
    // A further spelling of `Kind` or `Name` is ignored, too.
    for field in ["Kind", "Name"].into_iter().chain(IGNORED_FIELDS) {
        take(&mut fields, field);
    }

    let (mut entry, mut problems) = kind.read(Value::Object(fields));
    if let Some(ignored) = ignored
        && problems.mismatch.is_none()
    {
        ignored.append(&mut problems.unknown);
    }
    refuse(problems, scopes)?;

    let lacks_clock_skew =
        matches!(&entry, Entry::JwtProvider(provider) if provider.clock_skew_seconds == 0);
    normalize::input(&name, &mut entry);
    validation::check(&name, &entry)?;

    let mut json = serde_json::to_value(Document::of(&name, &entry)).expect("all keys are strings");
    if lacks_clock_skew {
        // All releases store this default as the last field, and servers compare entries by their text.
        move_to_end(&mut json, "ClockSkewSeconds");
    }
    let entry = ConfigEntry {
        kind: kind.into(),
        name,
        json: json.to_string().into(),
        ..ConfigEntry::default()
    };
    Ok((entry, json))
}

/// Refuses a document that has problems. Unknown fields are listed after `others`.
pub(crate) fn refuse(problems: Problems, mut others: Vec<ParseError>) -> Result<(), ParseError> {
    if let Some(mismatch) = problems.mismatch {
        return Err(ParseError::TypeMismatch(mismatch));
    }
    others.extend(
        problems
            .unknown
            .into_iter()
            .map(|key| ParseError::UnknownKey { key }),
    );
    if others.is_empty() {
        Ok(())
    } else {
        Err(ParseError::Several(others))
    }
}

pub(crate) fn check_printable(name: &str) -> Result<(), ValidationError> {
    agent_types::name::check("config entry name", name).map_err(ValidationError::NameNotPrintable)
}

fn take_kind(fields: &mut Map<String, Value>) -> Result<Kind, Error> {
    let Some((_, kind)) = take(fields, "Kind") else {
        return Err(ParseError::MissingKind.into());
    };
    let kind = kind.as_str().ok_or(ParseError::KindNotString)?;
    if kind == SAMENESS_GROUP {
        return Err(ValidationError::SamenessGroup.into());
    }
    match kind.parse().map_err(ParseError::UnknownKind)? {
        Kind::BoundApiGateway => Err(ValidationError::BoundApiGateway.into()),
        kind => Ok(kind),
    }
}

fn take_name(kind: Kind, fields: &mut Map<String, Value>) -> Result<String, Error> {
    let name = match take(fields, "Name") {
        None | Some((_, Value::Null)) => String::new(),
        Some((_, Value::String(name))) => name,
        Some(_) => return Err(ParseError::NameNotString.into()),
    };
    check_printable(&name)?;

    let is_implied = !kind.shows_name() || name.is_empty() && kind == Kind::ProxyDefaults;
    Ok(match kind.fixed_name() {
        Some(fixed) if is_implied => fixed.to_owned(),
        _ => name,
    })
}

/// Removes the namespace and the partition, and returns an error for each that is not the default.
fn take_scopes(fields: &mut Map<String, Value>) -> Vec<ParseError> {
    let scopes = ENTERPRISE_SCOPES
        .into_iter()
        .filter_map(|(field, feature)| {
            let (key, value) = take(fields, field)?;
            let is_default = value.is_null() || matches!(value.as_str(), Some("" | "default"));
            (!is_default).then_some(ParseError::EnterpriseKey { key, feature })
        });
    scopes.collect()
}

/// Removes a field in any spelling, and returns its key and value.
fn take(fields: &mut Map<String, Value>, field: &str) -> Option<(String, Value)> {
    let key = fields.keys().find(|key| is_key_of(key, field))?.clone();
    fields.shift_remove_entry(&key)
}

fn move_to_end(object: &mut Value, key: &str) {
    if let Value::Object(fields) = object
        && let Some((key, value)) = fields.shift_remove_entry(key)
    {
        fields.insert(key, value);
    }
}
