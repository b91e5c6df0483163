//! The desired object of a spec, in the format of Consul's API.

use agent_entries::Kind;
use agent_entries::intentions::EXTERNAL_SOURCE;
use agent_types::document::normalize_key;
use serde_json::{Map, Value, json};

use super::ObjectKind;
use super::mark::{self, OWNER};
use operator_api::crd::{
    ConsulACLPolicySpec, ConsulACLRoleSpec, ConsulACLTokenSpec, ConsulConfigEntrySpec,
    DeletionPolicy, ManualChanges, NodeIdentity, ServiceIdentity,
};

/// A spec of any kind.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Content {
    /// Name of the ConsulCluster.
    pub cluster: String,
    /// Name in Consul. Empty for tokens, which have none.
    pub name: String,
    /// Identifies the object within its kind: the name, for config entries `KIND/NAME`.
    pub key: String,
    /// What to do when the object is changed in Consul.
    pub manual_changes: ManualChanges,
    /// Whether to take over an existing object.
    pub adopt: bool,
    /// Whether the object is deleted with its resource.
    pub deletion_policy: DeletionPolicy,
    /// The object in Consul's JSON.
    pub body: Value,
    /// The description in the spec, without the owner mark.
    pub description: String,
    /// Why the spec is invalid and cannot be sent to Consul.
    pub problem: Option<String>,
    /// For tokens: name of the Secret.
    pub secret_name: Option<String>,
    /// For tokens: how long they are valid.
    pub expiration_ttl: Option<String>,
}

/// Why the spec of a config entry cannot be sent to Consul. `key` is spelled as in `spec.entry`, and `value` is its JSON.
#[derive(Debug, thiserror::Error)]
enum EntryError {
    #[error(
        "spec.name is \"{name}\", but the name of a {kind} entry is always \"{only}\": create a new resource without spec.name"
    )]
    SingletonName {
        name: String,
        kind: String,
        only: &'static str,
    },
    #[error("spec.entry.{key} is {value}, but spec.kind is \"{kind}\": remove it from spec.entry")]
    KindConflict {
        key: String,
        value: String,
        kind: String,
    },
    #[error(
        "spec.entry.{key} is {value}, but the name of this config entry is \"{name}\": set spec.name instead"
    )]
    NameConflict {
        key: String,
        value: String,
        name: String,
    },
    #[error("spec.entry.{key} must be an object")]
    MetaNotObject { key: String },
}

impl Content {
    /// Reads the spec of the resource with that namespace and name.
    pub(super) fn read(
        kind: ObjectKind,
        spec: Value,
        namespace: &str,
        resource: &str,
    ) -> Result<Self, serde_json::Error> {
        let owner = format!("{namespace}/{resource}");
        let text = spec["description"].as_str().unwrap_or_default().to_owned();
        let description = mark::description(kind, &text, &owner);
        let content = match kind {
            ObjectKind::ConfigEntry => {
                config_entry(serde_json::from_value(spec)?, resource, &owner)
            }
            ObjectKind::Policy => policy(serde_json::from_value(spec)?, resource, description),
            ObjectKind::Role => role(serde_json::from_value(spec)?, resource, description),
            ObjectKind::AuthMethod => super::auth_method::content(
                serde_json::from_value(spec)?,
                namespace,
                resource,
                &description,
            ),
            ObjectKind::Token => token(serde_json::from_value(spec)?, resource, description),
        };
        Ok(Content {
            description: text,
            ..content
        })
    }
}

/// The fixed name of a singleton config entry kind.
fn only_name(kind: &str) -> Option<&'static str> {
    kind.parse::<Kind>().ok()?.fixed_name()
}

fn config_entry(spec: ConsulConfigEntrySpec, resource: &str, owner: &str) -> Content {
    let name = spec.name.as_deref().or(only_name(&spec.kind));
    let name = name.unwrap_or(resource).to_owned();
    let body = config_entry_body(&spec, &name, owner);
    Content {
        cluster: spec.cluster,
        key: format!("{}/{name}", spec.kind),
        name,
        manual_changes: spec.manual_changes,
        adopt: spec.adopt,
        deletion_policy: spec.deletion_policy,
        problem: body.as_ref().err().map(EntryError::to_string),
        body: body.unwrap_or_default(),
        ..Content::default()
    }
}

/// The config entry with its kind, its name and the marks of its owner.
fn config_entry_body(
    spec: &ConsulConfigEntrySpec,
    name: &str,
    owner: &str,
) -> Result<Value, EntryError> {
    // Reject any other name for a singleton kind. Agents ignore the name of a `mesh` entry, for example, so the operator would
    // never find the entry under that name.
    if let Some(only) = only_name(&spec.kind).filter(|only| *only != name) {
        return Err(EntryError::SingletonName {
            name: name.to_owned(),
            kind: spec.kind.clone(),
            only,
        });
    }

    let mut fields = Map::new();
    fields.insert("Kind".to_owned(), json!(spec.kind));
    fields.insert("Name".to_owned(), json!(name));
    let mut meta = Map::new();
    for (key, value) in &spec.entry {
        match normalize_key(key).as_str() {
            // `consul config read` prints these, and `consul config write` accepts them.
            "createindex" | "modifyindex" | "hash" => {}
            "kind" if *value == spec.kind => {}
            "name" if *value == name => {}
            "kind" => {
                return Err(EntryError::KindConflict {
                    key: key.clone(),
                    value: value.to_string(),
                    kind: spec.kind.clone(),
                });
            }
            "name" => {
                return Err(EntryError::NameConflict {
                    key: key.clone(),
                    value: value.to_string(),
                    name: name.to_owned(),
                });
            }
            "meta" => match value {
                Value::Object(own) => meta.extend(own.clone()),
                Value::Null => {}
                _ => return Err(EntryError::MetaNotObject { key: key.clone() }),
            },
            _ => drop(fields.insert(key.clone(), value.clone())),
        }
    }

    // Consul's UI uses this key to show what manages an entry.
    meta.entry(EXTERNAL_SOURCE)
        .or_insert_with(|| json!("kubernetes"));
    meta.insert(OWNER.to_owned(), json!(owner));
    fields.insert("Meta".to_owned(), Value::Object(meta));
    Ok(Value::Object(fields))
}

fn policy(spec: ConsulACLPolicySpec, resource: &str, description: String) -> Content {
    let name = spec.name.unwrap_or_else(|| resource.to_owned());
    Content {
        cluster: spec.cluster,
        key: name.clone(),
        manual_changes: spec.manual_changes,
        adopt: spec.adopt,
        deletion_policy: spec.deletion_policy,
        body: json!({
            "Name": name,
            "Description": description,
            "Rules": spec.rules,
            "Datacenters": spec.datacenters,
        }),
        name,
        ..Content::default()
    }
}

fn role(spec: ConsulACLRoleSpec, resource: &str, description: String) -> Content {
    let name = spec.name.unwrap_or_else(|| resource.to_owned());
    Content {
        cluster: spec.cluster,
        key: name.clone(),
        manual_changes: spec.manual_changes,
        adopt: spec.adopt,
        deletion_policy: spec.deletion_policy,
        body: json!({
            "Name": name,
            "Description": description,
            "Policies": links(&spec.policies),
            "ServiceIdentities": services(&spec.service_identities),
            "NodeIdentities": nodes(&spec.node_identities),
        }),
        name,
        ..Content::default()
    }
}

fn token(spec: ConsulACLTokenSpec, resource: &str, description: String) -> Content {
    Content {
        cluster: spec.cluster,
        manual_changes: spec.manual_changes,
        deletion_policy: spec.deletion_policy,
        body: json!({
            "Description": description,
            "Policies": links(&spec.policies),
            "Roles": links(&spec.roles),
            "ServiceIdentities": services(&spec.service_identities),
            "NodeIdentities": nodes(&spec.node_identities),
        }),
        secret_name: Some(spec.secret_name.unwrap_or_else(|| resource.to_owned())),
        expiration_ttl: spec.expiration_ttl,
        ..Content::default()
    }
}

/// Links to policies or roles by name.
fn links(names: &[String]) -> Value {
    names.iter().map(|name| json!({"Name": name})).collect()
}

fn services(identities: &[ServiceIdentity]) -> Value {
    let all = identities.iter();
    all.map(|identity| json!({"ServiceName": identity.service_name, "Datacenters": identity.datacenters}))
        .collect()
}

fn nodes(identities: &[NodeIdentity]) -> Value {
    let all = identities.iter();
    all.map(|identity| json!({"NodeName": identity.node_name, "Datacenter": identity.datacenter}))
        .collect()
}
