//! Intentions: which services may connect to which. They are stored as sources of `service-intentions` entries.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::ConfigEntry;
use super::validation::{list, matches, text};
use super::{Error, ValidationError, body, parse, stray_spaces};
use crate::name::is_same_name;
use agent_types::name::{StraySpace, check_trimmed};

/// Kind of the config entries.
pub const KIND: &str = "service-intentions";
/// The only supported value of a source's `Type` field.
pub(super) const TYPE: &str = "consul";
/// Wildcard for every service.
pub const ANY: &str = "*";
/// Metadata key for the program that manages an entry.
pub const EXTERNAL_SOURCE: &str = "external-source";
/// Replaces the action in the description of an intention that requires a JWT.
const NEEDS_JWT: &str = "Action: DENY, because JWT providers are not supported";

/// One intention: one source in a `service-intentions` entry, together with the entry's destination.
#[derive(Debug, Clone, PartialEq)]
pub struct Intention {
    /// Source service or [`ANY`].
    pub source: String,
    /// Destination service or [`ANY`].
    pub destination: String,
    /// The source object of the config entry.
    fields: Map<String, Value>,
    /// The intention's own metadata if it has a legacy ID. Otherwise, the metadata of its config entry.
    meta: Option<Value>,
    /// Whether the config entry requires a JWT. No proxy verifies JWTs, so such an intention denies all connections.
    needs_jwt: bool,
    create_index: u64,
    modify_index: u64,
}

/// The decision of the intention that matches a connection. Servers forward it to each other over RPC.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// Whether the whole connection is allowed. False if L7 permissions decide.
    pub allowed: bool,
    /// Whether the intention has L7 permissions.
    pub has_permissions: bool,
    /// The intention in the format of Consul's `authorize` endpoint.
    pub intention: String,
}

/// Computes Consul's precedence of an intention. Of the intentions that match a connection, the one with the highest precedence
/// decides.
pub(super) fn precedence(source: &str, destination: &str) -> i64 {
    match (destination == ANY, source == ANY) {
        (false, false) => 9,
        (false, true) => 8,
        (true, false) => 6,
        (true, true) => 5,
    }
}

/// Whether a source names services of this cluster, and not those of a peer, or of another namespace or partition.
pub fn is_local(source: &Map<String, Value>) -> bool {
    let text = |name: &str| source.get(name).and_then(Value::as_str).unwrap_or_default();
    let is_default = |scope: &str| matches!(text(scope), "" | "default" | ANY);
    text("Peer").is_empty()
        && text("SamenessGroup").is_empty()
        && is_default("Namespace")
        && is_default("Partition")
}

/// Whether a source of an entry has this name, and does not belong to a peer.
pub fn is_source(source: &Value, name: &str) -> bool {
    text(source, "Name") == name && text(source, "Peer").is_empty()
}

impl Intention {
    /// Legacy id; empty if it was created without one.
    pub fn id(&self) -> &str {
        self.text("LegacyID")
    }

    /// `allow` or `deny`; empty when permissions decide.
    pub fn action(&self) -> &str {
        self.text("Action")
    }

    /// Whether the intention allows whole connections.
    pub fn allows(&self) -> bool {
        self.action() == "allow" && !self.needs_jwt
    }

    /// The intention's precedence.
    pub fn precedence(&self) -> i64 {
        precedence(&self.source, &self.destination)
    }

    /// The tool that manages the intention; empty if unknown.
    pub fn external_source(&self) -> &str {
        let source = self.meta.as_ref().map(|meta| text(meta, EXTERNAL_SOURCE));
        source.unwrap_or_default()
    }

    /// Whether the intention applies to connections from this local service.
    pub fn is_from(&self, source: &str) -> bool {
        (self.source == source || self.source == ANY) && is_local(&self.fields)
    }

    /// Whether the intention applies to connections to this service.
    pub fn is_to(&self, destination: &str) -> bool {
        is_same_name(&self.destination, destination) || self.destination == ANY
    }

    /// Whether the intention has exactly this source and destination. The source is case-sensitive, because proxies compare it
    /// with certificates.
    pub fn is_between(&self, source: &str, destination: &str) -> bool {
        self.source == source
            && self.text("Peer").is_empty()
            && is_same_name(&self.destination, destination)
    }

    /// Describes the intention in the format of Consul's `authorize` endpoint.
    pub fn describe(&self) -> String {
        let source = &self.source;
        let destination = &self.destination;
        let id = match self.id() {
            "" => String::new(),
            id => format!("ID: {id}, "),
        };
        let what = match self.permissions() {
            _ if self.needs_jwt => NEEDS_JWT.to_owned(),
            0 => format!("Action: {}", self.action().to_uppercase()),
            permissions => format!("Permissions: {permissions}"),
        };
        let precedence = self.precedence();
        format!("default/{source} => default/{destination} ({id}Precedence: {precedence}, {what})")
    }

    /// The decision for a connection that this intention matches.
    pub fn decision(&self) -> Decision {
        Decision {
            allowed: self.allows(),
            has_permissions: self.permissions() > 0,
            intention: self.describe(),
        }
    }

    /// Number of L7 permissions; 0 if it applies to whole connections.
    pub fn permissions(&self) -> usize {
        let permissions = self.fields.get("Permissions").and_then(Value::as_array);
        permissions.map_or(0, Vec::len)
    }

    fn text(&self, name: &str) -> &str {
        self.fields
            .get(name)
            .and_then(Value::as_str)
            .unwrap_or_default()
    }

    /// The intention in Consul's JSON.
    pub fn show(&self) -> Value {
        let mut shown = Map::new();
        let mut put = |name: &str, value: Option<Value>| {
            if let Some(value) = value {
                shown.insert(name.to_owned(), value);
            }
        };
        let given = |name: &str| self.fields.get(name).cloned();
        put("ID", given("LegacyID"));
        put("Description", given("Description"));
        put("SourceNS", Some("default".into()));
        put("SourceName", Some(self.source.as_str().into()));
        put("DestinationNS", Some("default".into()));
        put("DestinationName", Some(self.destination.as_str().into()));
        put("SourcePeer", given("Peer"));
        put("SourceType", Some(TYPE.into()));
        put("Action", given("Action"));
        put("Permissions", given("Permissions"));
        put("Meta", self.meta.clone());
        put("Precedence", Some(self.precedence().into()));
        put("CreatedAt", given("LegacyCreateTime"));
        put("UpdatedAt", given("LegacyUpdateTime"));
        put("CreateIndex", Some(self.create_index.into()));
        put("ModifyIndex", Some(self.modify_index.into()));
        Value::Object(shown)
    }
}

/// All intentions, ordered by descending precedence, then by names.
pub fn all(entries: &[Arc<ConfigEntry>]) -> Vec<Intention> {
    let mut found = Vec::new();
    for entry in entries.iter().filter(|entry| entry.kind == KIND) {
        let whole = body(entry);
        for source in list(&whole, "Sources") {
            let Value::Object(fields) = source else {
                continue;
            };
            let meta = match text(source, "LegacyID") {
                "" => whole.get("Meta"),
                _ => source.get("LegacyMeta"),
            };
            found.push(Intention {
                source: text(source, "Name").to_owned(),
                destination: entry.name.clone(),
                fields: fields.clone(),
                meta: meta.cloned(),
                needs_jwt: needs_jwt(&whole),
                create_index: entry.create_index,
                modify_index: entry.modify_index,
            });
        }
    }
    found.sort_by(|a, b| {
        let order = |intention: &Intention| {
            let source = intention.source.clone();
            let destination = intention.destination.clone();
            (-intention.precedence(), destination, source)
        };
        order(a).cmp(&order(b))
    });
    found
}

/// The side of a connection that a service is on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    /// The service opens the connection.
    Source,
    /// The service accepts the connection.
    Destination,
}

/// A copy of the entry with only the sources whose names `is_wanted` accepts; `None` if there are none.
pub(crate) fn with_sources(
    entry: &ConfigEntry,
    is_wanted: impl Fn(&str) -> bool,
) -> Option<ConfigEntry> {
    let mut fields = body(entry);
    let sources = sources(&mut fields);
    sources.retain(|source| is_wanted(text(source, "Name")));
    if sources.is_empty() {
        return None;
    }
    Some(ConfigEntry {
        json: fields.to_string(),
        ..entry.clone()
    })
}

/// Intentions with this source, by descending precedence.
pub fn of_source<'a>(all: &'a [Intention], name: &str) -> Vec<&'a Intention> {
    all.iter()
        .filter(|intention| intention.is_from(name))
        .collect()
}

/// Intentions with this destination, by descending precedence.
pub fn of_destination<'a>(all: &'a [Intention], name: &str) -> Vec<&'a Intention> {
    all.iter()
        .filter(|intention| intention.is_to(name))
        .collect()
}

/// The intention with the highest precedence for a connection.
pub fn deciding<'a>(
    all: &'a [Intention],
    source: &str,
    destination: &str,
) -> Option<&'a Intention> {
    all.iter()
        .find(|intention| intention.is_to(destination) && intention.is_from(source))
}

/// Decides on a connection, given the config entries of its destination and of the wildcard destination. `None` if no intention
/// matches, so that the default policy decides.
pub fn decide(entries: &[Arc<ConfigEntry>], source: &str, destination: &str) -> Option<Decision> {
    // An entry with a JWT requirement but no sources applies to all sources.
    let for_all_sources = |name: &str| {
        let fields = body(
            entries
                .iter()
                .find(|entry| is_same_name(&entry.name, name))?,
        );
        (list(&fields, "Sources").is_empty() && needs_jwt(&fields)).then(|| Decision {
            allowed: false,
            has_permissions: false,
            intention: format!("default/{ANY} => default/{name} ({NEEDS_JWT})"),
        })
    };
    for_all_sources(destination)
        .or_else(|| deciding(&all(entries), source, destination).map(Intention::decision))
        .or_else(|| for_all_sources(ANY))
}

fn needs_jwt(entry: &Value) -> bool {
    !list(&entry["JWT"], "Providers").is_empty()
}

/// A request to create or update an intention.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct IntentionRequest {
    /// Service name or [`ANY`].
    pub source: String,
    /// Service name or [`ANY`].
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
    let mut fields = entry.map_or_else(|| new_entry(&wanted.destination), body);
    let sources = sources(&mut fields);
    let has_id = |source: &Value| !wanted.id.is_empty() && text(source, "LegacyID") == wanted.id;
    let is_from = |source: &Value| is_source(source, &wanted.source);
    let old = sources.iter().position(has_id);
    let old = old.or_else(|| sources.iter().position(is_from));
    let kept = old.map(|at| sources.remove(at)).unwrap_or(Value::Null);

    let mut source = Map::new();
    let mut put = |name: &str, value: Value| {
        let empty = match &value {
            Value::Null => true,
            Value::String(text) => text.is_empty(),
            Value::Object(fields) => fields.is_empty(),
            _ => false,
        };
        if !empty {
            source.insert(name.to_owned(), value);
        }
    };

    put("Name", wanted.source.as_str().into());
    put("Action", wanted.action.as_str().into());
    put("Permissions", wanted.permissions.clone());
    put("Description", wanted.description.as_str().into());
    let id = match wanted.id.as_str() {
        "" => text(&kept, "LegacyID"),
        id => id,
    };
    put("LegacyID", id.into());
    if !id.is_empty() {
        put("LegacyMeta", Value::Object(wanted.meta.clone()));
        let created = match text(&kept, "LegacyCreateTime") {
            "" => &wanted.now,
            created => created,
        };
        put("LegacyCreateTime", created.into());
        put("LegacyUpdateTime", wanted.now.as_str().into());
    }
    sources.push(Value::Object(source));
    let entry = parse(fields, None)?;

    // Check only this intention, so that stray spaces in stored ones block no change.
    check_trimmed("source", &wanted.source)
        .and_then(|()| check_trimmed("destination", &wanted.destination))
        .and_then(|()| check_permissions_of(&entry, &wanted.source))
        .map_err(ValidationError::StraySpace)?;
    Ok(entry)
}

fn check_permissions_of(entry: &ConfigEntry, name: &str) -> Result<(), StraySpace> {
    let fields = body(entry);
    let mut own = list(&fields, "Sources")
        .iter()
        .filter(|source| is_source(source, name));
    own.try_for_each(|source| stray_spaces::check("", source))
}

/// Removes intentions from the entry of a destination. Returns `None` when the last source was removed.
///
/// # Errors
/// When the remaining entry is invalid.
pub fn remove(
    entry: &ConfigEntry,
    gone: impl Fn(&Value) -> bool,
) -> Result<Option<ConfigEntry>, Error> {
    let mut fields = body(entry);
    let sources = sources(&mut fields);
    if !sources.is_empty() && sources.iter().all(&gone) {
        return Ok(None);
    }
    sources.retain(|source| !gone(source));
    parse(fields, None).map(Some)
}

fn new_entry(destination: &str) -> Value {
    serde_json::json!({"Kind": KIND, "Name": destination, "Sources": []})
}

fn sources(entry: &mut Value) -> &mut Vec<Value> {
    if !entry.is_object() {
        *entry = Value::Object(Map::new());
    }
    let slot = &mut entry["Sources"];
    if !slot.is_array() {
        *slot = Value::Array(Vec::new());
    }
    slot.as_array_mut().expect("it was made a list above")
}

fn check_request(wanted: &IntentionRequest) -> Result<(), Error> {
    let mut wrong = Vec::new();
    for (what, name) in [
        ("SourceName", &wanted.source),
        ("DestinationName", &wanted.destination),
    ] {
        if name.is_empty() {
            wrong.push(ValidationError::RequestWithoutName { field: what });
        } else if name.contains(ANY) && name != ANY {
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

/// Validates the sources of an entry.
pub(super) fn check_entry(name: &str, fields: &Value) -> Result<(), ValidationError> {
    let sources = list(fields, "Sources");
    let is_partial = |name: &str| name.contains(ANY) && name != ANY;
    if is_partial(name) {
        return Err(ValidationError::PartialWildcardDestination);
    }
    if sources.is_empty() && fields.get("JWT").is_none() {
        return Err(ValidationError::NoSources);
    }
    let mut names = BTreeSet::new();
    for (at, source) in sources.iter().enumerate() {
        let what = format!("Sources[{at}]");
        let from = text(source, "Name");
        if from.is_empty() {
            return Err(ValidationError::SourceWithoutName { path: what });
        }
        if is_partial(from) {
            return Err(ValidationError::PartialWildcardSource { path: what });
        }
        if !names.insert((from, text(source, "Peer"))) {
            return Err(ValidationError::DuplicateSource {
                path: what,
                name: from.to_owned(),
            });
        }
        if text(source, "Type") != TYPE {
            return Err(ValidationError::InvalidSourceType { path: what });
        }
        let permissions = list(source, "Permissions");
        match (text(source, "Action"), permissions.is_empty()) {
            ("allow" | "deny", true) | ("", false) => {}
            ("", true) => {
                return Err(ValidationError::InvalidAction { path: what });
            }
            (_, false) => {
                return Err(ValidationError::ActionWithPermissions { path: what });
            }
            (_, true) => {
                return Err(ValidationError::InvalidAction { path: what });
            }
        }
        if name == ANY && !permissions.is_empty() {
            return Err(ValidationError::PermissionsForWildcard { path: what });
        }
        for (number, permission) in permissions.iter().enumerate() {
            check_permission(&format!("{what}.Permissions[{number}]"), permission)?;
        }
    }
    Ok(())
}

fn check_permission(what: &str, permission: &Value) -> Result<(), ValidationError> {
    if !matches!(text(permission, "Action"), "allow" | "deny") {
        return Err(ValidationError::InvalidAction {
            path: what.to_owned(),
        });
    }
    let http = permission.get("HTTP").unwrap_or(&Value::Null);
    let paths = ["PathExact", "PathPrefix", "PathRegex"];
    if paths
        .iter()
        .filter(|name| !text(http, name).is_empty())
        .count()
        > 1
    {
        return Err(ValidationError::PermissionWithSeveralPaths {
            path: what.to_owned(),
        });
    }
    for name in &paths[..2] {
        let path = text(http, name);
        if !path.is_empty() && !path.starts_with('/') {
            return Err(ValidationError::PermissionWithRelativePath {
                given: path.to_owned(),
                path: what.to_owned(),
                field: name,
            });
        }
    }
    let headers = list(http, "Header");
    matches(&format!("{what}.HTTP.Header"), headers)?;
    for (at, header) in headers.iter().enumerate() {
        let has_text = ["Exact", "Prefix", "Suffix", "Contains"]
            .iter()
            .any(|way| header.get(*way).is_some());
        if header.get("IgnoreCase").is_some() && !has_text {
            return Err(ValidationError::IgnoreCaseWithoutText {
                path: what.to_owned(),
                index: at,
            });
        }
    }
    Ok(())
}
