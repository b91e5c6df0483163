//! Merges `UpstreamConfig` and the protocols of other services into the upstreams of a proxy.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{Fields, add_missing, config_of, is_empty, set_values};
use crate::EntryLookup;
use crate::intentions::ANY;
use crate::model::{ProxyDefaults, ServiceDefaults, Upstream};

pub(super) fn merge(
    proxy: &mut Fields,
    global: &ProxyDefaults,
    own: &ServiceDefaults,
    found: &dyn EntryLookup,
) {
    let overrides = own
        .upstream_config
        .overrides
        .iter()
        .filter(|upstream| upstream.peer.is_empty());
    let defaults = UpstreamDefaults {
        found,
        protocol: global.protocol(),
        gateway: proxy.get("MeshGateway").cloned().unwrap_or_default(),
        of_all: &own.upstream_config.defaults,
        of_one: overrides
            .map(|upstream| (upstream.name.as_str(), upstream))
            .collect(),
    };

    let registered = proxy.get_mut("Upstreams").and_then(Value::as_array_mut);
    let mut all = registered.map(std::mem::take).unwrap_or_default();
    all.iter_mut()
        .for_each(|upstream| fill(upstream, &defaults));
    if proxy.get("Mode").is_some_and(|mode| mode == "transparent") {
        // A transparent proxy also connects to services that are not listed as upstreams.
        let listed: BTreeSet<&str> = all.iter().map(destination).collect();
        let others = defaults
            .of_one
            .keys()
            .filter(|name| !listed.contains(*name));
        let others: Vec<Value> = others
            .map(|name| synthetic(name, defaults.of(name)))
            .collect();
        all.extend(others);

        let any = defaults.of_any();
        if !any.is_empty() {
            all.push(synthetic(ANY, any));
        }
    }
    if !all.is_empty() {
        proxy.insert("Upstreams".to_owned(), all.into());
    }
}

/// The defaults for a proxy's upstreams.
struct UpstreamDefaults<'a> {
    found: &'a dyn EntryLookup,
    /// The protocol from `proxy-defaults`; may be empty.
    protocol: &'a str,
    /// The proxy's own mesh gateway mode.
    gateway: Value,
    of_all: &'a Upstream,
    of_one: BTreeMap<&'a str, &'a Upstream>,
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
        let mut fields = match self.found.get::<ServiceDefaults>(name) {
            Some(defaults) if !defaults.protocol.is_empty() => self.with(&defaults.protocol),
            _ => self.of_any(),
        };
        fields.extend(
            self.of_one
                .get(name)
                .into_iter()
                .flat_map(|upstream| config(upstream)),
        );
        fields
    }

    fn with(&self, protocol: &str) -> Fields {
        let of_proxy = set_values([
            ("protocol", protocol.into()),
            ("mesh_gateway", self.gateway.clone()),
        ]);
        of_proxy.chain(config(self.of_all)).collect()
    }
}

/// The settings of an entry, under their keys in an upstream's `Config`.
fn config(upstream: &Upstream) -> impl Iterator<Item = (String, Value)> {
    set_values([
        ("envoy_listener_json", json!(upstream.envoy_listener_json)),
        ("envoy_cluster_json", json!(upstream.envoy_cluster_json)),
        ("protocol", json!(upstream.protocol)),
        ("connect_timeout_ms", json!(upstream.connect_timeout_ms)),
        ("mesh_gateway", json!(upstream.mesh_gateway)),
        ("limits", json!(upstream.limits)),
        ("passive_health_check", json!(upstream.passive_health_check)),
        (
            "balance_outbound_connections",
            json!(upstream.balance_outbound_connections),
        ),
    ])
}

fn destination(upstream: &Value) -> &str {
    upstream["DestinationName"].as_str().unwrap_or_default()
}

/// Adds the defaults to a registered upstream.
fn fill(upstream: &mut Value, defaults: &UpstreamDefaults<'_>) {
    let mut defaults = match upstream["DestinationType"].as_str() {
        None | Some("" | "service") => defaults.of(destination(upstream)),
        Some(_) => defaults.of_query(),
    };
    let has_mode = !is_empty(&upstream["MeshGateway"]["Mode"]);
    let mode = defaults.shift_remove("mesh_gateway");
    let Value::Object(fields) = upstream else {
        return;
    };
    if !has_mode && let Some(mode) = mode {
        fields.insert("MeshGateway".to_owned(), mode);
    }
    if !defaults.is_empty() {
        add_missing(config_of(fields), &Value::Object(defaults));
    }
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
