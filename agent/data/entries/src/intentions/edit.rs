//! Adds and removes single intentions, for the endpoints that do not take a whole entry.

use serde_json::{Map, Value, json};

use super::is_partial_wildcard;
use crate::model::{ServiceIntentions, Source};
use crate::{
    ConfigEntry, Entry, Error, ValidationError, input, lenient, normalize, stray_spaces, validation,
};
use agent_types::name::check_trimmed;

/// A request to create or update an intention.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct IntentionRequest {
    /// Service name or `*`.
    pub source: String,
    /// Service name or `*`.
    pub destination: String,
    /// `allow` or `deny`; empty when there are permissions.
    pub action: String,
    /// L7 permissions; `Null` for none.
    pub permissions: Value,
    /// Description for users.
    pub description: String,
    /// Metadata.
    pub meta: Map<String, Value>,
    /// Legacy id; empty for none.
    pub id: String,
    /// The time of the change (RFC 3339).
    pub now: String,
}

/// Adds an intention to the config entry of its destination. It replaces an existing intention with the same ID or, failing that,
/// with the same source.
///
/// # Errors
/// When the intention is invalid.
pub fn put(entry: Option<&ConfigEntry>, wanted: &IntentionRequest) -> Result<ConfigEntry, Error> {
    check_request(wanted)?;
    let name = entry.map_or(&wanted.destination, |entry| &entry.name);
    input::check_printable(name)?;
    let mut fields = entry.map(editable).transpose()?.unwrap_or_default();

    let sources = fields.sources.edit();
    let has_id = |source: &Source| !wanted.id.is_empty() && source.legacy_id == wanted.id;
    let old = sources.iter().position(has_id);
    let old = old.or_else(|| {
        sources
            .iter()
            .position(|source| source.is_named(&wanted.source))
    });
    let old = old.map(|at| sources.remove(at)).unwrap_or_default();
    let source = new_source(wanted, old, sources.len())?;
    let stray_space = stray_spaces::check("", &json!(source));
    sources.push(source);
    let entry = store(name, fields)?;

    // Check only this intention, so that stray spaces in stored ones block no change.
    check_trimmed("source", &wanted.source)
        .and_then(|()| check_trimmed("destination", &wanted.destination))
        .and(stray_space)
        .map_err(ValidationError::StraySpace)?;
    Ok(entry)
}

/// Removes intentions from the entry of a destination. Returns `None` when the last source was removed.
///
/// # Errors
/// When the remaining entry is invalid.
pub fn remove(
    entry: &ConfigEntry,
    is_gone: impl Fn(&Source) -> bool,
) -> Result<Option<ConfigEntry>, Error> {
    let sources = entry
        .get::<ServiceIntentions>()
        .map(|fields| &fields.sources);
    if sources.is_some_and(|sources| !sources.is_empty() && sources.iter().all(&is_gone)) {
        return Ok(None);
    }
    let mut fields = editable(entry)?;
    fields.sources.edit().retain(|source| !is_gone(source));
    store(&entry.name, fields).map(Some)
}

/// A copy of the fields. An entry of a later release is refused, because writing it back would drop the fields that are unknown.
fn editable(entry: &ConfigEntry) -> Result<ServiceIntentions, Error> {
    if !entry.is_whole() {
        input::parse(entry.body(), None)?;
    }
    Ok(entry.get().cloned().unwrap_or_default())
}

fn store(name: &str, fields: ServiceIntentions) -> Result<ConfigEntry, Error> {
    let mut entry = Entry::ServiceIntentions(fields);
    normalize::input(name, &mut entry);
    validation::check(name, &entry)?;
    Ok(ConfigEntry::new(name.to_owned(), entry))
}

/// The source that replaces `old`, and keeps its ID. `position` is its place in the entry, for errors.
fn new_source(wanted: &IntentionRequest, old: Source, position: usize) -> Result<Source, Error> {
    let legacy_id = if wanted.id.is_empty() {
        old.legacy_id
    } else {
        wanted.id.clone()
    };
    let has_id = !legacy_id.is_empty();

    let mut untyped = json!({});
    if wanted.permissions != "" && wanted.permissions != json!({}) {
        untyped["Permissions"] = wanted.permissions.clone();
    }
    if has_id {
        untyped["LegacyMeta"] = wanted.meta.clone().into();
    }
    let (parsed, problems) = lenient::read_part(&format!("Sources[{position}]"), untyped);
    input::refuse(problems, Vec::new())?;

    let mut source = Source {
        name: wanted.source.clone(),
        action: wanted.action.clone(),
        description: wanted.description.clone(),
        legacy_id,
        ..parsed
    };
    if has_id {
        source.legacy_update_time.0.clone_from(&wanted.now);
        source.legacy_create_time = if old.legacy_create_time.0.is_empty() {
            source.legacy_update_time.clone()
        } else {
            old.legacy_create_time
        };
    }
    Ok(source)
}

fn check_request(wanted: &IntentionRequest) -> Result<(), Error> {
    let mut wrong = Vec::new();
    for (what, name) in [
        ("SourceName", &wanted.source),
        ("DestinationName", &wanted.destination),
    ] {
        if name.is_empty() {
            wrong.push(ValidationError::RequestWithoutName { field: what });
        } else if is_partial_wildcard(name) {
            wrong.push(ValidationError::RequestWithPartialWildcard { field: what });
        }
    }
    let permits = wanted
        .permissions
        .as_array()
        .is_some_and(|all| !all.is_empty());
    match (wanted.action.as_str(), permits) {
        ("allow" | "deny", false) | ("", true) => {}
        (_, true) => wrong.push(ValidationError::RequestWithActionAndPermissions),
        (_, false) => wrong.push(ValidationError::RequestWithInvalidAction),
    }
    if wrong.is_empty() {
        Ok(())
    } else {
        Err(ValidationError::Several(wrong).into())
    }
}
