//! Merges a proxy's registration with central configuration. Pure.
//!
//! The registration has the highest precedence, followed by the `service-defaults` of the proxy's service, and then by
//! `proxy-defaults`. Source: Consul's merge of central configuration.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::chain::EntryLookup;
use super::intentions::ANY;
use super::validation::{list, text};
use agent_types::document::normalize_key;

type Fields = Map<String, Value>;

/// Fields of `service-defaults`, with their keys in a proxy's `Config`.
const SETTINGS: [(&str, &str); 6] = [
    ("Protocol", "protocol"),
    ("BalanceInboundConnections", "balance_inbound_connections"),
    ("MaxInboundConnections", "max_inbound_connections"),
    ("LocalConnectTimeoutMs", "local_connect_timeout_ms"),
    ("LocalRequestTimeoutMs", "local_request_timeout_ms"),
    ("MaxRequestHeadersKB", "max_request_headers_kb"),
];
/// Upstream fields of `service-defaults`, with their keys in an upstream's `Config`.
const UPSTREAM: [(&str, &str); 8] = [
    ("EnvoyListenerJSON", "envoy_listener_json"),
    ("EnvoyClusterJSON", "envoy_cluster_json"),
    ("Protocol", "protocol"),
    ("ConnectTimeoutMs", "connect_timeout_ms"),
    ("MeshGateway", "mesh_gateway"),
    ("Limits", "limits"),
    ("PassiveHealthCheck", "passive_health_check"),
    ("BalanceOutboundConnections", "balance_outbound_connections"),
];

/// Merges central configuration into a `Proxy` object. `service` is the service that the proxy belongs to, or the name of the
/// gateway.
pub fn merged(service: &str, proxy: &Value, found: &dyn EntryLookup) -> Value {
    let global = found.find("proxy-defaults", "global").unwrap_or_default();
    let own = found.find("service-defaults", service).unwrap_or_default();
    let mut merged = proxy.as_object().cloned().unwrap_or_default();
    // Ignore permissive mode in a registration. Only config entries may enable it, because the `mesh` entry can forbid such
    // entries.
    if text(proxy, "MutualTLSMode") == "permissive" {
        merged.shift_remove("MutualTLSMode");
    }

    settings(&mut merged, &global, &own);
    for name in ["Mode", "MutualTLSMode"] {
        let modes = [text(&own, name), text(&global, name)];
        set_if_empty(
            &mut merged,
            name,
            modes.into_iter().find(|text| !text.is_empty()),
        );
    }

    fill_nested(&mut merged, "MeshGateway", &["Mode"], [&own, &global]);
    let transparent = ["OutboundListenerPort", "DialedDirectly"];
    fill_nested(
        &mut merged,
        "TransparentProxy",
        &transparent,
        [&own, &global],
    );
    fill_nested(&mut merged, "Expose", &["Checks", "Paths"], [&own, &global]);

    let extensions = [&global, &own]
        .map(|entry| list(entry, "EnvoyExtensions"))
        .concat();
    if !extensions.is_empty() {
        merged.insert("EnvoyExtensions".to_owned(), extensions.into());
    }
    if merged.get("AccessLogs").is_none_or(is_empty)
        && let Some(logs) = global.get("AccessLogs")
    {
        merged.insert("AccessLogs".to_owned(), logs.clone());
    }
    upstreams(&mut merged, &global, &own, found);
    Value::Object(merged)
}

/// Whether a sidecar of `service` is transparent after the merge. Cheaper than [`merged`].
pub(crate) fn is_transparent(service: &str, proxy: &Value, found: &dyn EntryLookup) -> bool {
    mode(proxy)
        .or_else(|| mode(&found.find("service-defaults", service)?))
        .or_else(|| mode(&found.find("proxy-defaults", "global")?))
        .unwrap_or(false)
}

/// Whether `Mode` is transparent; `None` if it is not set.
fn mode(fields: &Value) -> Option<bool> {
    match text(fields, "Mode") {
        "" => None,
        mode => Some(mode == "transparent"),
    }
}

/// The `Mode` of `proxy-defaults` and of `service-defaults`, for lookups of many services.
#[derive(Default)]
pub struct Modes {
    global: Option<bool>,
    /// By folded name.
    services: BTreeMap<String, bool>,
}

impl Modes {
    /// Adds an entry of either kind.
    pub fn add(&mut self, entry: &super::ConfigEntry) {
        let mode = mode(&super::body(entry));
        if entry.kind == "proxy-defaults" {
            self.global = mode;
        } else if let Some(mode) = mode {
            self.services
                .insert(crate::name::fold(&entry.name).into_owned(), mode);
        }
    }

    /// Whether a sidecar of `service` without its own `Mode` is transparent.
    pub fn is_transparent(&self, service: &str) -> bool {
        let own = self.services.get(&*crate::name::fold(service));
        own.copied().or(self.global).unwrap_or(false)
    }
}

/// If `proxy-defaults` spells the protocol key differently, as in `Config.Protocol`, copies the value to `protocol`. Discovery
/// chains read only `protocol`, and that cannot change, because servers of all releases must compile the same chains.
pub(super) fn copy_protocol(entry: &mut Fields) {
    if let Some(Value::Object(config)) = entry.get_mut("Config")
        && let Some(protocol) = protocol_in_other_case(config).cloned()
    {
        config.entry("protocol").or_insert(protocol);
    }
}

/// Undoes [`copy_protocol`], so that clients read back exactly what they wrote.
pub(super) fn hide_protocol_copy(entry: &mut Fields) {
    if let Some(Value::Object(config)) = entry.get_mut("Config")
        && protocol_in_other_case(config) == config.get("protocol")
    {
        config.shift_remove("protocol");
    }
}

fn protocol_in_other_case(config: &Fields) -> Option<&Value> {
    let is_it = |key: &str| key != "protocol" && key.eq_ignore_ascii_case("protocol");
    config
        .iter()
        .find(|(key, _)| is_it(key))
        .map(|(_, value)| value)
}

/// Whether two keys of a `Config` are different spellings of the same key.
fn is_other_spelling(key: &str, other: &str) -> bool {
    key != other && normalize_key(key) == normalize_key(other)
}

/// Sets a string field that is missing or empty.
fn set_if_empty(fields: &mut Fields, name: &str, default: Option<&str>) {
    let is_unset = fields.get(name).is_none_or(|old| old.as_str() == Some(""));
    if let Some(default) = default
        && is_unset
    {
        fields.insert(name.to_owned(), default.into());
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

/// Sets missing fields of a nested object from the first entry that has them.
fn fill_nested(fields: &mut Fields, object: &str, names: &[&str], entries: [&Value; 2]) {
    for name in names {
        let is_unset = fields
            .get(object)
            .and_then(|own| own.get(name))
            .is_none_or(is_empty);
        let found = entries.iter().find_map(|entry| {
            let value = entry.get(object)?.get(name)?;
            (!is_empty(value)).then_some(value)
        });
        if let Some(value) = found
            && is_unset
        {
            let own = fields.entry(object.to_owned()).or_insert_with(|| json!({}));
            if let Value::Object(own) = own {
                own.insert((*name).to_owned(), value.clone());
            }
        }
    }
}

fn settings(merged: &mut Fields, global: &Value, own: &Value) {
    let config = global.get("Config").and_then(Value::as_object);
    let mut defaults = config.cloned().unwrap_or_default();
    for (name, key) in SETTINGS {
        if let Some(value) = own.get(name).filter(|value| !is_empty(value)) {
            defaults.retain(|other, _| !is_other_spelling(other, key));
            defaults.insert(key.to_owned(), value.clone());
        }
    }
    if defaults.is_empty() {
        return;
    }
    let config = merged
        .entry("Config".to_owned())
        .or_insert_with(|| json!({}));
    if config.is_null() {
        *config = json!({});
    }
    for (key, _) in config
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(_, value)| !is_empty(value))
    {
        defaults.retain(|other, _| !is_other_spelling(other, key));
    }
    add_missing(config, &Value::Object(defaults));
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

/// Copies upstream settings of an entry into `fields`.
fn copy_upstream_settings(fields: &mut Fields, settings: &Value) {
    for (name, key) in UPSTREAM {
        if let Some(value) = settings.get(name).filter(|value| !is_empty(value)) {
            fields.insert(key.to_owned(), value.clone());
        }
    }
}

/// The defaults for a proxy's upstreams.
struct UpstreamDefaults<'a> {
    found: &'a dyn EntryLookup,
    /// The protocol from `proxy-defaults`; may be empty.
    protocol: &'a str,
    /// The proxy's own mesh gateway mode.
    gateway: Value,
    of_all: &'a Value,
    of_one: BTreeMap<&'a str, &'a Value>,
}

impl UpstreamDefaults<'_> {
    /// Defaults for upstreams without settings of their own.
    fn of_any(&self) -> Fields {
        self.with(self.protocol)
    }

    /// Defaults for an upstream that is a prepared query. Its service is unknown, so settings that depend on the protocol or the
    /// route are left out.
    fn of_query(&self) -> Fields {
        let mut fields = self.of_any();
        for key in [
            "protocol",
            "mesh_gateway",
            "envoy_listener_json",
            "envoy_cluster_json",
        ] {
            fields.shift_remove(key);
        }
        fields
    }

    fn of(&self, name: &str) -> Fields {
        let defaults = self
            .found
            .find("service-defaults", name)
            .unwrap_or_default();
        let mut fields = self.with(match text(&defaults, "Protocol") {
            "" => self.protocol,
            own => own,
        });
        if let Some(overrides) = self.of_one.get(name) {
            copy_upstream_settings(&mut fields, overrides);
        }
        fields
    }

    fn with(&self, protocol: &str) -> Fields {
        let mut fields = Fields::new();
        if !protocol.is_empty() {
            fields.insert("protocol".to_owned(), protocol.into());
        }
        if !is_empty(&self.gateway) {
            fields.insert("mesh_gateway".to_owned(), self.gateway.clone());
        }
        copy_upstream_settings(&mut fields, self.of_all);
        fields
    }
}

fn upstreams(merged: &mut Fields, global: &Value, own: &Value, found: &dyn EntryLookup) {
    let transparent = merged.get("Mode").and_then(Value::as_str) == Some("transparent");
    let all = merged.get("Upstreams").and_then(Value::as_array);
    let mut all = all.cloned().unwrap_or_default();
    let pointer = |entry, path| Value::pointer(entry, path).unwrap_or(&Value::Null);
    let overrides = pointer(own, "/UpstreamConfig/Overrides").as_array();
    let overrides = overrides.into_iter().flatten();
    let overrides = overrides.filter(|upstream| text(upstream, "Peer").is_empty());
    let defaults = UpstreamDefaults {
        found,
        protocol: pointer(global, "/Config/protocol")
            .as_str()
            .unwrap_or_default(),
        gateway: merged.get("MeshGateway").cloned().unwrap_or_default(),
        of_all: pointer(own, "/UpstreamConfig/Defaults"),
        of_one: overrides
            .map(|upstream| (text(upstream, "Name"), upstream))
            .collect(),
    };

    let named: Vec<String> = all
        .iter()
        .map(|upstream| text(upstream, "DestinationName").to_owned())
        .collect();
    all.iter_mut()
        .for_each(|upstream| fill(upstream, &defaults));
    if transparent {
        // A transparent proxy also connects to services that are not listed as upstreams.
        let others = defaults.of_one.keys().copied();
        let others = others.filter(|name| !named.iter().any(|listed| listed == name));
        all.extend(others.map(|name| synthetic(name, defaults.of(name))));
        let any = defaults.of_any();
        if !any.is_empty() {
            all.push(synthetic(ANY, any));
        }
    }
    if !all.is_empty() {
        merged.insert("Upstreams".to_owned(), all.into());
    }
}

/// Adds the defaults to a registered upstream.
fn fill(upstream: &mut Value, defaults: &UpstreamDefaults<'_>) {
    let mut defaults = match text(upstream, "DestinationType") {
        "" | "service" => defaults.of(text(upstream, "DestinationName")),
        _ => defaults.of_query(),
    };
    let has_mode = !text(&upstream["MeshGateway"], "Mode").is_empty();
    let mode = defaults.shift_remove("mesh_gateway");
    let Value::Object(fields) = upstream else {
        return;
    };
    if !has_mode && let Some(mode) = mode {
        fields.insert("MeshGateway".to_owned(), mode);
    }
    if defaults.is_empty() {
        return;
    }
    let config = fields
        .entry("Config".to_owned())
        .or_insert_with(|| json!({}));
    if config.is_null() {
        *config = json!({});
    }
    add_missing(config, &Value::Object(defaults));
}

/// Builds an upstream that is defined only by config entries, and not by the proxy's registration.
fn synthetic(name: &str, defaults: Fields) -> Value {
    let gateway = defaults
        .get("mesh_gateway")
        .cloned()
        .unwrap_or_else(|| json!({}));
    json!({
        "DestinationName": name,
        "Config": defaults,
        "MeshGateway": gateway,
        "CentrallyConfigured": true,
    })
}

#[cfg(test)]
mod tests;
