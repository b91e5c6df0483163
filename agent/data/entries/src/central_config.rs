//! Merges a proxy's registration with central configuration.
//!
//! The registration has the highest precedence, followed by the `service-defaults` of the proxy's service, and then by
//! `proxy-defaults`. Source: Consul's merge of central configuration.

mod upstreams;

#[cfg(test)]
mod tests;

use std::collections::HashMap;

use serde_json::{Map, Value, json};

use crate::EntryLookup;
use crate::model::{
    BlockFields as _, Expose, ProxyDefaults, ServiceDefaults, TransparentProxy, is_default,
};
use agent_types::document::normalize_key;

type Fields = Map<String, Value>;

/// Merges central configuration into a `Proxy` object. `service` is the service that the proxy belongs to, or the name of the
/// gateway.
pub fn merged(service: &str, proxy: Value, found: &dyn EntryLookup) -> Value {
    let global = found.only().unwrap_or(ProxyDefaults::unset());
    let own = found.get(service).unwrap_or(ServiceDefaults::unset());
    let mut merged = match proxy {
        Value::Object(fields) => fields,
        _ => Fields::new(),
    };
    // Ignore permissive mode in a registration. Only config entries may enable it, because the `mesh` entry can forbid such
    // entries.
    if merged
        .get("MutualTLSMode")
        .is_some_and(|mode| mode == "permissive")
    {
        merged.shift_remove("MutualTLSMode");
    }

    settings(&mut merged, global, own);
    set_if_empty(&mut merged, "Mode", [&own.mode, &global.mode]);
    set_if_empty(
        &mut merged,
        "MutualTLSMode",
        [&own.mutual_tls_mode, &global.mutual_tls_mode],
    );
    fill_blocks(&mut merged, global, own);

    let extensions: Vec<_> = global
        .envoy_extensions
        .iter()
        .chain(&own.envoy_extensions)
        .collect();
    if !extensions.is_empty() {
        merged.insert("EnvoyExtensions".to_owned(), json!(extensions));
    }
    if merged.get("AccessLogs").is_none_or(is_empty)
        && let Some(logs) = global.access_logs.get()
    {
        merged.insert("AccessLogs".to_owned(), json!(logs));
    }
    upstreams::merge(&mut merged, global, own, found);
    Value::Object(merged)
}

/// The `Mode` of a sidecar of `service` that is registered without one; empty if no entry sets it.
pub fn mode<'a>(service: &str, found: &'a dyn EntryLookup) -> &'a str {
    match found.get::<ServiceDefaults>(service) {
        Some(own) if !own.mode.is_empty() => &own.mode,
        _ => found
            .only::<ProxyDefaults>()
            .map_or("", |global| &global.mode),
    }
}

/// Whether two keys of a `Config` are different spellings of the same key.
fn is_other_spelling(key: &str, other: &str) -> bool {
    key != other && normalize_key(key) == normalize_key(other)
}

/// Sets a string field that is missing or empty to the first default that is not.
fn set_if_empty(fields: &mut Fields, name: &str, defaults: [&String; 2]) {
    if fields.get(name).is_none_or(|old| old == "")
        && let Some(default) = defaults.into_iter().find(|default| !default.is_empty())
    {
        fields.insert(name.to_owned(), default.as_str().into());
    }
}

/// Whether a value counts as unset: null, false, 0, or empty. A zero duration counts as set: it is the string `0s`, which cannot
/// be told from other strings without the field's type.
pub fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(true) => false,
    }
}

/// Merges the blocks that a registration has in common with both kinds of entries.
fn fill_blocks(merged: &mut Fields, global: &ProxyDefaults, own: &ServiceDefaults) {
    fn or<T: Default + PartialEq + Clone>(own: &T, global: &T) -> T {
        if is_default(own) { global } else { own }.clone()
    }

    let gateway = or(&own.mesh_gateway, &global.mesh_gateway);
    fill_block(merged, "MeshGateway", json!(gateway));

    let [own_proxy, global_proxy] = [&own.transparent_proxy, &global.transparent_proxy];
    let transparent = TransparentProxy {
        outbound_listener_port: or(
            &own_proxy.outbound_listener_port,
            &global_proxy.outbound_listener_port,
        ),
        dialed_directly: own_proxy.dialed_directly || global_proxy.dialed_directly,
    };
    fill_block(merged, "TransparentProxy", json!(transparent));

    let expose = Expose {
        checks: own.expose.checks || global.expose.checks,
        paths: or(&own.expose.paths, &global.expose.paths),
    };
    fill_block(merged, "Expose", json!(expose));
}

/// Sets the unset fields of a block.
fn fill_block(fields: &mut Fields, block: &str, defaults: Value) {
    let Value::Object(defaults) = defaults else {
        return;
    };
    for (name, value) in defaults {
        if let Value::Object(own) = fields.entry(block).or_insert_with(|| json!({}))
            && own.get(&name).is_none_or(is_empty)
        {
            own.insert(name, value);
        }
    }
}

/// Merges `Proxy.Config`.
fn settings(merged: &mut Fields, global: &ProxyDefaults, own: &ServiceDefaults) {
    let mut defaults = global.config.as_object().cloned().unwrap_or_default();
    let of_service = set_values([
        ("protocol", json!(own.protocol)),
        (
            "balance_inbound_connections",
            json!(own.balance_inbound_connections),
        ),
        (
            "max_inbound_connections",
            json!(own.max_inbound_connections),
        ),
        (
            "local_connect_timeout_ms",
            json!(own.local_connect_timeout_ms),
        ),
        (
            "local_request_timeout_ms",
            json!(own.local_request_timeout_ms),
        ),
        ("max_request_headers_kb", json!(own.max_request_headers_kb)),
    ]);
    for (key, value) in of_service {
        defaults.retain(|other, _| !is_other_spelling(other, &key));
        defaults.insert(key, value);
    }
    if defaults.is_empty() {
        return;
    }

    // A key of the registration also overrides the defaults that spell it differently.
    let config = config_of(merged);
    let registered = config.as_object().into_iter().flatten();
    let mut spellings: HashMap<String, Vec<&str>> = HashMap::new();
    for (key, _) in registered.filter(|(_, value)| !is_empty(value)) {
        spellings.entry(normalize_key(key)).or_default().push(key);
    }
    defaults.retain(|key, _| {
        let mut registered = spellings.get(&normalize_key(key)).into_iter().flatten();
        registered.all(|spelling| spelling == key)
    });
    add_missing(config, &Value::Object(defaults));
}

/// The keys and values for a `Config`, without those that are unset.
fn set_values<const N: usize>(all: [(&str, Value); N]) -> impl Iterator<Item = (String, Value)> {
    let set = all.into_iter().filter(|(_, value)| !is_empty(value));
    set.map(|(key, value)| (key.to_owned(), value))
}

/// The `Config` of a proxy or an upstream, which is created if it is missing.
fn config_of(fields: &mut Fields) -> &mut Value {
    let config = fields.entry("Config").or_insert(Value::Null);
    if config.is_null() {
        *config = json!({});
    }
    config
}

/// Adds missing fields recursively.
fn add_missing(own: &mut Value, defaults: &Value) {
    let (Value::Object(own), Value::Object(defaults)) = (own, defaults) else {
        return;
    };
    for (key, value) in defaults {
        match own.get_mut(key) {
            Some(old) if old.is_object() => add_missing(old, value),
            Some(old) if !is_empty(old) => {}
            _ => drop(own.insert(key.clone(), value.clone())),
        }
    }
}
