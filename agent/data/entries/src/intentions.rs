//! Intentions: which services may connect to which. They are stored as sources of `service-intentions` entries.

mod edit;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};

use crate::model::{Map, Permission, ServiceIntentions, Source};
use crate::name::is_same_name;
use crate::{ConfigEntry, Entry, EntrySet, Kind, Relation};

pub use edit::{IntentionRequest, put, remove};

/// The only supported value of a source's `Type` field.
pub(crate) const TYPE: &str = "consul";
/// Wildcard for every service.
pub const ANY: &str = "*";
/// Metadata key for the program that manages an entry.
pub const EXTERNAL_SOURCE: &str = "external-source";
/// Replaces the action in the description of an intention that requires a JWT.
const NEEDS_JWT: &str = "Action: DENY, because JWT providers are not supported";

/// One intention: one source of a `service-intentions` entry. It serializes as Consul's JSON.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Intention<'a> {
    /// Source service or [`ANY`].
    pub source: &'a str,
    /// Destination service or [`ANY`].
    pub destination: &'a str,
    fields: &'a Source,
    shared: &'a ServiceIntentions,
    entry: &'a ConfigEntry,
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

/// The side of a connection that a service is on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    /// The service opens the connection.
    Source,
    /// The service accepts the connection.
    Destination,
}

impl<'a> Intention<'a> {
    /// Legacy id; empty if it was created without one.
    pub fn id(&self) -> &'a str {
        &self.fields.legacy_id
    }

    /// `allow` or `deny`; empty when permissions decide.
    pub fn action(&self) -> &'a str {
        &self.fields.action
    }

    /// Whether the intention allows whole connections. No proxy verifies JWTs, so one that requires a JWT does not.
    pub fn allows(&self) -> bool {
        self.action() == "allow" && !self.shared.jwt.is_required()
    }

    /// Whether L7 permissions decide for each request.
    pub fn has_permissions(&self) -> bool {
        !self.fields.permissions.is_empty()
    }

    /// The intention's precedence.
    pub fn precedence(&self) -> i64 {
        precedence(self.source, self.destination)
    }

    /// The intention's own metadata if it has a legacy ID. Otherwise, the metadata of its config entry.
    pub fn meta(&self) -> &'a Map<String> {
        if self.id().is_empty() {
            &self.shared.meta
        } else {
            &self.fields.legacy_meta
        }
    }

    /// The tool that manages the intention; empty if unknown.
    pub fn external_source(&self) -> &'a str {
        self.meta().get(EXTERNAL_SOURCE).map_or("", String::as_str)
    }

    /// Whether the intention applies to connections from this local service.
    pub fn is_from(&self, source: &str) -> bool {
        (self.source == source || self.source == ANY) && self.fields.is_local()
    }

    /// Whether the intention applies to connections to this service.
    pub fn is_to(&self, destination: &str) -> bool {
        is_same_name(self.destination, destination) || self.destination == ANY
    }

    /// Whether the intention has exactly this source and destination. The source is case-sensitive, because proxies compare it
    /// with certificates.
    pub fn is_between(&self, source: &str, destination: &str) -> bool {
        self.fields.is_named(source) && is_same_name(self.destination, destination)
    }

    /// Describes the intention in the format of Consul's `authorize` endpoint.
    pub fn describe(&self) -> String {
        let Self {
            source,
            destination,
            ..
        } = self;
        let id = match self.id() {
            "" => String::new(),
            id => format!("ID: {id}, "),
        };
        let what = match self.fields.permissions.len() {
            _ if self.shared.jwt.is_required() => NEEDS_JWT.to_owned(),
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
            has_permissions: self.has_permissions(),
            intention: self.describe(),
        }
    }
}

impl Serialize for Intention<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let view = View {
            id: self.id(),
            description: &self.fields.description,
            source_ns: "default",
            source_name: self.source,
            destination_ns: "default",
            destination_name: self.destination,
            source_peer: &self.fields.peer,
            source_type: TYPE,
            action: self.action(),
            permissions: &self.fields.permissions,
            meta: self.meta(),
            precedence: self.precedence(),
            created_at: &self.fields.legacy_create_time.0,
            updated_at: &self.fields.legacy_update_time.0,
            create_index: self.entry.create_index,
            modify_index: self.entry.modify_index,
        };
        view.serialize(serializer)
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct View<'a> {
    #[serde(rename = "ID", skip_serializing_if = "str::is_empty")]
    id: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    description: &'a str,
    #[serde(rename = "SourceNS")]
    source_ns: &'a str,
    source_name: &'a str,
    #[serde(rename = "DestinationNS")]
    destination_ns: &'a str,
    destination_name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    source_peer: &'a str,
    source_type: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    action: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    permissions: &'a [Permission],
    #[serde(skip_serializing_if = "Map::is_empty")]
    meta: &'a Map<String>,
    precedence: i64,
    #[serde(skip_serializing_if = "str::is_empty")]
    created_at: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    updated_at: &'a str,
    create_index: u64,
    modify_index: u64,
}

/// The intentions of an entry, in their stored order. None for another kind.
pub fn of(entry: &ConfigEntry) -> impl Iterator<Item = Intention<'_>> {
    let shared = entry.get::<ServiceIntentions>().into_iter();
    shared.flat_map(move |shared| {
        shared.sources.iter().map(move |fields| Intention {
            source: &fields.name,
            destination: &entry.name,
            fields,
            shared,
            entry,
        })
    })
}

/// All intentions of these entries, ordered by descending precedence, then by names.
pub fn all(entries: &[Arc<ConfigEntry>]) -> Vec<Intention<'_>> {
    let mut found: Vec<_> = entries.iter().flat_map(|entry| of(entry)).collect();
    found.sort_by_key(|intention| {
        (
            Reverse(intention.precedence()),
            intention.destination,
            intention.source,
        )
    });
    found
}

/// The intention with the highest precedence for a connection.
pub fn deciding<'a>(
    intentions: impl IntoIterator<Item = Intention<'a>>,
    source: &str,
    destination: &str,
) -> Option<Intention<'a>> {
    intentions
        .into_iter()
        .filter(|intention| intention.is_from(source) && intention.is_to(destination))
        .min_by_key(|intention| Reverse(intention.precedence()))
}

/// Decides on a connection, given the config entries of its destination and of the wildcard destination. `None` if no intention
/// matches, so that the default policy decides.
pub fn decide(entries: &[Arc<ConfigEntry>], source: &str, destination: &str) -> Option<Decision> {
    // An entry with a JWT requirement but no sources applies to all sources.
    let for_all_sources = |name: &str| {
        let entry = entries
            .iter()
            .find(|entry| is_same_name(&entry.name, name))?;
        let fields: &ServiceIntentions = entry.get()?;
        (fields.sources.is_empty() && fields.jwt.is_required()).then(|| Decision {
            allowed: false,
            has_permissions: false,
            intention: format!("default/{ANY} => default/{name} ({NEEDS_JWT})"),
        })
    };
    let intentions = entries.iter().flat_map(|entry| of(entry));
    for_all_sources(destination)
        .or_else(|| Some(deciding(intentions, source, destination)?.decision()))
        .or_else(|| for_all_sources(ANY))
}

/// The entries that have an intention with this ID.
pub fn with_id<'a>(
    entries: &'a EntrySet,
    id: &str,
) -> impl Iterator<Item = &'a Arc<ConfigEntry>> + use<'a> {
    entries.referring(Kind::ServiceIntentions, Relation::IntentionId, id)
}

/// Copies of the entries that have intentions from these services or from the wildcard, each with only those intentions.
pub fn from_sources(entries: &EntrySet, services: &[String]) -> Vec<Arc<ConfigEntry>> {
    let names: BTreeSet<&str> = services.iter().map(String::as_str).chain([ANY]).collect();
    let found = entries.referring_to_any(Kind::ServiceIntentions, &names);
    found
        .filter_map(|entry| with_sources(entry, |name| names.contains(name)))
        .collect()
}

/// A copy of an entry with only the sources that have a wanted name; `None` if there are none.
pub fn with_sources(
    entry: &ConfigEntry,
    is_wanted: impl Fn(&str) -> bool,
) -> Option<Arc<ConfigEntry>> {
    let fields: &ServiceIntentions = entry.get()?;
    let wanted = fields
        .sources
        .iter()
        .filter(|source| is_wanted(&source.name));
    let sources: Vec<Source> = wanted.cloned().collect();
    if sources.is_empty() {
        return None;
    }
    let fields = ServiceIntentions {
        sources: sources.into(),
        jwt: fields.jwt.clone(),
        meta: fields.meta.clone(),
    };
    Some(Arc::new(
        entry.with_fields(Entry::ServiceIntentions(fields)),
    ))
}

/// Computes Consul's precedence of an intention. Of the intentions that match a connection, the one with the highest precedence
/// decides.
pub(crate) fn precedence(source: &str, destination: &str) -> i64 {
    match (destination == ANY, source == ANY) {
        (false, false) => 9,
        (false, true) => 8,
        (true, false) => 6,
        (true, true) => 5,
    }
}

pub(crate) fn is_partial_wildcard(name: &str) -> bool {
    name.contains('*') && name != ANY
}
