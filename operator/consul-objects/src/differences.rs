//! Finds the fields in which an object in Consul differs from its resource. Defaults that Consul sets do not count as
//! differences.

use std::collections::BTreeSet;

use agent_entries as entries;
use agent_entries::central_config::is_empty;
use agent_types::document::normalize_key;
use serde_json::{Map, Value, json};

use super::ObjectKind;

/// Names of the fields that differ, for config entries with their path, such as
/// `Sources[0].Action`.
pub(super) fn differences(kind: ObjectKind, wanted: &Value, found: &Value) -> Vec<String> {
    if kind == ObjectKind::AuthMethod {
        return super::auth_method::differences(wanted, found);
    }
    if kind != ObjectKind::ConfigEntry {
        let pairs = acl_content(wanted).into_iter().zip(acl_content(found));
        let differ = pairs.filter(|(wanted, found)| wanted != found);
        return differ.map(|((name, _), _)| name.to_owned()).collect();
    }
    let mut fields = Vec::new();
    match (normalized(wanted), normalized(found)) {
        (Some(wanted), Some(found)) => compare("", &wanted, &found, true, &mut fields),
        // An entry cannot be normalized if the agent has another version with other fields, so compare only the desired fields.
        _ => compare("", wanted, found, false, &mut fields),
    }
    fields
}

/// A config entry in the form in which agents of this version store it, with all defaults.
fn normalized(entry: &Value) -> Option<Value> {
    let mut value = entries::read(entry.clone()).ok()?.body();
    if let Value::Object(fields) = &mut value {
        // Gateways and routes have a `Status`, which the leader computes.
        fields.remove("Status");
    }
    Some(value)
}

/// The comparable fields of a policy, role or token, with lists sorted and deduplicated.
fn acl_content(object: &Value) -> [(&'static str, Value); 9] {
    let text = |of: &Value, name: &str| of[name].as_str().unwrap_or_default().to_owned();
    let list = |of: &Value, name: &str| of[name].as_array().cloned().unwrap_or_default();
    let sorted = |items: BTreeSet<String>| json!(items);
    let datacenters = |of: &Value| {
        let names = list(of, "Datacenters").into_iter();
        let names = names.filter_map(|name| name.as_str().map(str::to_owned));
        sorted(names.collect())
    };
    // References ignore case.
    let names = |name: &str| {
        let links = list(object, name).into_iter();
        let names = links.map(|link| text(&link, "Name").to_ascii_lowercase());
        sorted(names.collect())
    };
    let services = list(object, "ServiceIdentities").into_iter();
    let services = services.map(|identity| {
        format!(
            "{} {}",
            text(&identity, "ServiceName"),
            datacenters(&identity)
        )
    });
    let nodes = list(object, "NodeIdentities").into_iter();
    let nodes = nodes.map(|identity| {
        format!(
            "{} {}",
            text(&identity, "NodeName"),
            text(&identity, "Datacenter")
        )
    });
    [
        ("Name", json!(text(object, "Name"))),
        ("Description", json!(text(object, "Description"))),
        ("Rules", json!(text(object, "Rules"))),
        ("Datacenters", datacenters(object)),
        ("Policies", names("Policies")),
        ("Roles", names("Roles")),
        ("ServiceIdentities", sorted(services.collect())),
        ("NodeIdentities", sorted(nodes.collect())),
        // Resources cannot set templated policies, so any that exist were added in Consul.
        (
            "TemplatedPolicies",
            json!(list(object, "TemplatedPolicies")),
        ),
    ]
}

/// Adds the paths at which two values differ to `fields`. Without `is_whole`, only the desired fields are compared, and an empty
/// value equals a missing one.
fn compare(path: &str, wanted: &Value, found: &Value, is_whole: bool, fields: &mut Vec<String>) {
    let below = |name: &str| match path {
        "" => name.to_owned(),
        path => format!("{path}.{name}"),
    };
    match (wanted, found) {
        (Value::Object(wanted), Value::Object(found)) => {
            for (name, value) in wanted {
                let other = field(found, name).unwrap_or(&Value::Null);
                compare(&below(name), value, other, is_whole, fields);
            }
            if is_whole {
                let others = found.keys().filter(|name| field(wanted, name).is_none());
                fields.extend(others.map(|name| below(name)));
            }
        }
        (Value::Array(wanted), Value::Array(found)) if wanted.len() == found.len() => {
            for (at, (wanted, found)) in wanted.iter().zip(found).enumerate() {
                compare(&format!("{path}[{at}]"), wanted, found, is_whole, fields);
            }
        }
        _ if wanted == found => {}
        _ if !is_whole && is_empty(wanted) && is_empty(found) => {}
        _ => fields.push(path.to_owned()),
    }
}

/// A field of a config entry, whose name is accepted in any case, with or without underscores.
fn field<'a>(fields: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    if let Some(value) = fields.get(name) {
        return Some(value);
    }
    let name = normalize_key(name);
    let mut fields = fields.iter();
    let found = fields.find(|(key, _)| normalize_key(key) == name);
    found.map(|(_, value)| value)
}
