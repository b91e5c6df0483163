//! Checks that no field is silently ignored: changing a field in an example of `fields.yaml` must change the proxy's
//! configuration.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};

use super::{World, gateway, sidecar, stored};
use crate::{Encoder, Need, Resource, warnings};
use agent_entries::{self as entries, Kind};
use agent_state::CheckStatus::{Passing, Warning};
use agent_state::ServiceAddress;

/// Kinds and path prefixes of fields that no proxy needs. An empty string matches everything.
const NOT_FOR_PROXIES: &[(&str, &str)] = &[
    ("", "Meta"),
    ("", "Status."),
    ("bound-api-gateway", ""),
    ("control-plane-request-limit", ""),
    ("rate-limit", ""),
    // This field only controls whether other entries may be written.
    ("mesh", "AllowEnablingPermissiveMutualTLS"),
    ("service-intentions", "Sources.*.Description"),
    ("service-intentions", "Sources.*.Legacy"),
    // Each of these fields has only one valid value, or is derived from other fields.
    ("service-defaults", "UpstreamConfig.Defaults.Name"),
    ("service-intentions", "Sources.*.Precedence"),
    ("service-intentions", "Sources.*.Type"),
    (
        "service-intentions",
        "Sources.*.Permissions.*.HTTP.Header.*.Present",
    ),
    ("service-router", "Routes.*.Match.HTTP.Header.*.Present"),
    ("service-router", "Routes.*.Match.HTTP.QueryParam.*.Present"),
    // A certificate has no sections.
    ("api-gateway", "Listeners.*.TLS.Certificates.*.SectionName"),
];

/// The proxy `web`, and config entries.
#[derive(Clone, Deserialize)]
struct Example {
    kind: String,
    proxy: Value,
    entries: Vec<Value>,
}

/// The observable result of a build. The needs are included because they contain the subset filters, which the agent applies.
#[derive(PartialEq)]
struct Effect {
    versions: Vec<u128>,
    needs: BTreeSet<Need>,
    warnings: BTreeSet<String>,
    exposes_checks: bool,
}

fn examples() -> Vec<Example> {
    let documents = serde_yaml::Deserializer::from_str(include_str!("fields.yaml"));
    let example = |document| {
        let mut yaml = serde_yaml::Value::deserialize(document).unwrap();
        yaml.apply_merge().unwrap();
        let mut example: Example = serde_yaml::from_value(yaml).unwrap();
        for entry in &mut example.entries {
            *entry = entries::read(entry.take()).unwrap().body();
        }
        example
    };
    documents.map(example).collect()
}

impl Example {
    /// Builds the example. Also returns the resources, because the encoder reuses them while they are held.
    fn effect(&self, encoder: &Encoder) -> (Effect, Vec<Arc<Resource>>) {
        let mut world = World {
            entries: self.entries.iter().map(stored).collect(),
            ..World::default()
        };
        let plain = |kind, name| gateway(kind, name, json!({}));
        world
            .instance("dc1", "10.0.1.1", sidecar("api", json!({})), Warning)
            .instance("dc1", "10.0.2.1", sidecar("db", json!({})), Passing)
            .instance("dc1", "billing.example", plain("", "billing"), Passing)
            .instance("dc2", "10.1.0.1", plain("mesh-gateway", "border"), Passing);
        let mut service = match self.kind.as_str() {
            "connect-proxy" => sidecar("web", self.proxy.clone()),
            kind => gateway(kind, "web", self.proxy.clone()),
        };
        let address = "192.0.2.1".to_owned();
        let port = 443;
        (service.tagged_addresses).insert("wan".to_owned(), ServiceAddress { address, port });
        let (built, resources) = world.build(&service, encoder);
        let effect = Effect {
            versions: resources.iter().map(|resource| resource.version).collect(),
            needs: built.needs,
            warnings: built.warnings,
            exposes_checks: built.config.is_some_and(|config| config.exposes_checks),
        };
        (effect, resources)
    }
}

/// Changes every value at a path, and returns whether any value was found.
fn change(value: &mut Value, path: &[&str]) -> bool {
    let any = |found: bool, inner: &mut Value| change(inner, &path[1..]) || found;
    match (path.first(), value) {
        (Some(&"*"), Value::Array(items)) => return items.iter_mut().fold(false, any),
        (Some(&"*"), Value::Object(items)) => return items.values_mut().fold(false, any),
        (Some(step), value) => return value.get_mut(step).into_iter().fold(false, any),
        (None, Value::Null) => return false,
        (None, Value::Bool(flag)) => *flag = !*flag,
        (None, Value::Number(number)) => *number = (number.as_u64().unwrap_or(0) + 1).into(),
        (None, Value::String(text)) => text.push('x'),
        (None, several) => *several = Value::Null,
    }
    true
}

/// The warnings for entries that have only this field, with a string or a number in it.
fn warnings_about(kind: Kind, path: &str) -> Vec<String> {
    const MAPS: [&str; 2] = ["Failover", "Subsets"];

    let with_value = |value: Value| {
        let mut entry = path.rsplit('.').fold(value, |inner, step| match step {
            "*" => json!([inner]),
            name if MAPS.contains(&name) => json!({name: {"x": inner[0]}}),
            name => json!({name: inner}),
        });
        entry["Kind"] = kind.as_str().into();
        if kind == Kind::JwtProvider {
            // The field is required.
            entry["JSONWebKeySet"] = json!({"Local": {}});
        }
        warnings::unsupported(stored(&entry).fields().unwrap())
    };
    [json!("1"), json!(1)].map(with_value).concat()
}

#[test]
fn the_warning_about_an_unsupported_field_starts_with_its_path() {
    for (kind, path) in entries::field_paths() {
        for warning in warnings_about(kind, &path) {
            let (place, _) = warning.split_once(' ').unwrap();
            let place = place.replace("[0]", ".*").replace("[\"x\"]", ".*");
            let is_named = format!("{path}.").starts_with(&format!("{place}."));
            assert!(is_named || place == "JSONWebKeySet", "{path}: {warning}");
        }
    }
}

#[test]
#[ignore = "make test-e2e"]
fn no_config_entry_field_for_proxies_is_silently_ignored() {
    let examples = examples();
    let encoder = Encoder::default();
    let unchanged: Vec<_> = examples
        .iter()
        .map(|example| example.effect(&encoder))
        .collect();
    for (effect, _) in &unchanged {
        assert!(!effect.versions.is_empty(), "{:?}", effect.warnings);
    }
    let is_applied = |kind: &str, path: &str| {
        let path: Vec<&str> = path.split('.').collect();
        examples.iter().zip(&unchanged).any(|(example, before)| {
            let mut example = example.clone();
            let of_kind = example
                .entries
                .iter_mut()
                .filter(|entry| entry["Kind"] == kind);
            let changed: Vec<bool> = of_kind.map(|entry| change(entry, &path)).collect();
            changed.contains(&true) && example.effect(&encoder).0 != before.0
        })
    };
    let mut ignored = entries::field_paths();
    assert!(ignored.contains(&(Kind::ServiceSplitter, "Splits.*.Weight".to_owned())));
    ignored.retain(|(kind, path)| {
        let mut marks = NOT_FOR_PROXIES.iter();
        !marks.any(|(of, start)| ["", kind.as_str()].contains(of) && path.starts_with(start))
            && warnings_about(*kind, path).is_empty()
            && !is_applied(kind.as_str(), path)
    });
    assert!(
        ignored.is_empty(),
        "apply these fields and add them to fields.yaml, or warn about them in warnings/unsupported.rs: {ignored:#?}"
    );
}

/// The JSON pointers of the values that are neither lists nor objects.
fn leaves(value: &Value, at: String) -> Vec<String> {
    let below = |(step, inner): (String, &Value)| leaves(inner, format!("{at}/{step}"));
    match value {
        Value::Array(items) => (0..)
            .map(|n| n.to_string())
            .zip(items)
            .flat_map(below)
            .collect(),
        Value::Object(items) => items
            .keys()
            .cloned()
            .zip(items.values())
            .flat_map(below)
            .collect(),
        _ => vec![at],
    }
}

#[test]
#[ignore = "make test-e2e"]
fn each_setting_of_a_registration_is_applied() {
    let encoder = Encoder::default();
    for example in examples()
        .iter()
        .filter(|example| example.entries.is_empty() || example.proxy["Config"].is_object())
    {
        let before = example.effect(&encoder);
        for pointer in leaves(&example.proxy, String::new()) {
            let mut example = example.clone();
            change(example.proxy.pointer_mut(&pointer).unwrap(), &[]);
            assert!(example.effect(&encoder).0 != before.0, "{pointer}");
        }
    }
}
