//! Defaults and validation of single config entries.

pub(super) mod error;
mod gateways;
mod proxies;

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::intentions::{self, precedence};
use super::kinds::Kind;
use super::rate_limit;
use crate::filter::{Filter, schema};
use error::ValidationError;

type Fields = Map<String, Value>;

/// Limits for metadata. Source: Consul.
const META_MAX: usize = 64;
const META_KEY_MAX: usize = 128;
const META_VALUE_MAX: usize = 512;
/// Default clock skew for JWT providers in seconds.
const CLOCK_SKEW: i64 = 30;
/// The ways to match a header or a query parameter.
const MATCH_TYPES: [&str; 6] = ["Present", "Exact", "Prefix", "Suffix", "Contains", "Regex"];
const METHODS: [&str; 9] = [
    "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "CONNECT", "OPTIONS", "TRACE",
];

/// A string field of an object; empty if missing.
pub(crate) fn text<'a>(fields: &'a Value, name: &str) -> &'a str {
    fields.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// A list field of an object; empty if missing.
pub(crate) fn list<'a>(fields: &'a Value, name: &str) -> &'a [Value] {
    fields
        .get(name)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

fn number(fields: &Value, name: &str) -> i64 {
    fields.get(name).and_then(Value::as_i64).unwrap_or_default()
}

/// Sets Consul's defaults.
pub(super) fn fill_in(kind: &str, fields: &mut Fields) {
    let set = |fields: &mut Fields, name: &str, value: Value| {
        if fields.get(name).is_none_or(|old| old.as_str() == Some("")) {
            fields.insert(name.to_owned(), value);
        }
    };
    match kind {
        "service-defaults" => {
            if let Some(Value::String(protocol)) = fields.get_mut("Protocol") {
                *protocol = protocol.to_lowercase();
            }
        }
        "ingress-gateway" => each(fields, "Listeners", |listener| {
            let protocol = match listener.get("Protocol").and_then(Value::as_str) {
                None | Some("") => "tcp".to_owned(),
                Some(protocol) => protocol.to_lowercase(),
            };
            listener.insert("Protocol".to_owned(), protocol.into());
        }),
        "service-router" => each(fields, "Routes", |route| {
            capitalize_methods(
                route
                    .get_mut("Match")
                    .and_then(|matches| matches.get_mut("HTTP")),
            );
        }),
        "http-route" | "tcp-route" => {
            each(fields, "Parents", |parent| {
                set(parent, "Kind", "api-gateway".into());
            });
            each(fields, "Rules", |rule| {
                each(rule, "Matches", complete_match);
                set_weights(rule);
            });
        }
        "api-gateway" => {
            // API clients that know this field always send it, so treat the zero value as unset.
            if fields.get("TLS") == Some(&json!({"Enabled": false})) {
                fields.shift_remove("TLS");
            }
            each(fields, "Listeners", |listener| {
                if let Some(Value::String(protocol)) = listener.get_mut("Protocol") {
                    *protocol = protocol.to_lowercase();
                }
            });
        }
        "jwt-provider" if !fields.contains_key("ClockSkewSeconds") => {
            fields.insert("ClockSkewSeconds".to_owned(), CLOCK_SKEW.into());
        }
        "service-intentions" => each(fields, "Sources", |source| {
            set(source, "Type", intentions::TYPE.into());
            each(source, "Permissions", |permission| {
                capitalize_methods(permission.get_mut("HTTP"))
            });
        }),
        _ => {}
    }
}

fn capitalize_methods(http: Option<&mut Value>) {
    let methods = http.and_then(|http| http.get_mut("Methods")?.as_array_mut());
    for method in methods.into_iter().flatten() {
        *method = method.as_str().unwrap_or_default().to_uppercase().into();
    }
}

/// Normalizes a route's match condition. Without a path, it matches all paths.
fn complete_match(condition: &mut Fields) {
    if let Some(Value::String(method)) = condition.get_mut("Method") {
        *method = method.to_uppercase();
    }
    if let Some(Value::Object(path)) = condition.get_mut("Path")
        && path.get("Match").and_then(Value::as_str) == Some("")
    {
        path.insert("Match".to_owned(), "prefix".into());
        path.insert("Value".to_owned(), "/".into());
    }
}

/// Defaults the weights of a rule's services to 1. A weight of 0 is replaced only if all weights are 0: Go clients send 0 for an
/// unset weight, so 0 excludes a service only if another service has a different weight.
fn set_weights(rule: &mut Fields) {
    let weight = |service: &Fields| service.get("Weight").and_then(Value::as_i64);
    let mut are_all_zero = true;
    each(rule, "Services", |service| {
        are_all_zero &= weight(service) == Some(0)
    });
    each(rule, "Services", |service| {
        if are_all_zero || weight(service).is_none_or(|weight| weight < 0) {
            service.insert("Weight".to_owned(), 1.into());
        }
    });
}

/// Sets the precedence of intentions, which depends on the entry's name.
pub(super) fn rank(name: &str, fields: &mut Fields) {
    each(fields, "Sources", |source| {
        let from = source
            .get("Name")
            .and_then(Value::as_str)
            .unwrap_or_default();
        let rank = precedence(from, name);
        source.insert("Precedence".to_owned(), rank.into());
    });
    if let Some(Value::Array(sources)) = fields.get_mut("Sources") {
        sources.sort_by_key(|source| -number(source, "Precedence"));
    }
}

fn each(fields: &mut Fields, name: &str, mut change: impl FnMut(&mut Fields)) {
    let items = fields.get_mut(name).and_then(Value::as_array_mut);
    for item in items.into_iter().flatten() {
        if let Value::Object(item) = item {
            change(item);
        }
    }
}

/// Validates an entry.
pub(super) fn check(kind: &Kind, name: &str, fields: &Fields) -> Result<(), ValidationError> {
    check_name(kind, name)?;
    let fields = &Value::Object(fields.clone());
    check_meta(fields)?;
    match kind.name {
        "service-defaults" => service_defaults(fields),
        "proxy-defaults" => mesh_gateway(fields),
        "service-router" => service_router(fields),
        "service-splitter" => service_splitter(name, fields),
        "service-resolver" => service_resolver(fields),
        "service-intentions" => intentions::check_entry(name, fields),
        "ingress-gateway" => gateways::ingress_gateway(fields),
        "terminating-gateway" => gateways::terminating_gateway(fields),
        "api-gateway" => gateways::api_gateway(fields),
        "tcp-route" => gateways::tcp_route(fields),
        "http-route" => gateways::http_route(fields),
        "inline-certificate" => gateways::inline_certificate(fields),
        "file-system-certificate" => gateways::file_system_certificate(fields),
        "exported-services" => exported_services(fields),
        "jwt-provider" => jwt_provider(fields),
        "mesh" => proxies::mesh(fields),
        rate_limit::KIND => rate_limit::check(fields),
        "control-plane-request-limit" => one_of(
            "Mode",
            text(fields, "Mode"),
            &["permissive", "enforcing", "disabled"],
        ),
        _ => Ok(()),
    }
}

fn check_name(kind: &Kind, name: &str) -> Result<(), ValidationError> {
    match (kind.name, kind.only) {
        ("proxy-defaults", only) if name != only => Err(ValidationError::ProxyDefaultsName {
            name: name.to_owned(),
            only,
        }),
        (_, only) if !only.is_empty() && name != only => Err(ValidationError::FixedName {
            kind: kind.name,
            only,
        }),
        (_, "") if name.is_empty() => Err(ValidationError::NameRequired),
        ("service-defaults" | "service-router" | "service-splitter" | "service-resolver", _)
            if name == "*" =>
        {
            Err(ValidationError::WildcardName)
        }
        _ => Ok(()),
    }
}

fn check_meta(fields: &Value) -> Result<(), ValidationError> {
    let Some(Value::Object(meta)) = fields.get("Meta") else {
        return Ok(());
    };
    if meta.len() > META_MAX {
        return Err(ValidationError::TooManyMetaKeys);
    }
    for (key, value) in meta {
        if key.len() > META_KEY_MAX {
            return Err(ValidationError::MetaKeyTooLong { key: key.clone() });
        }
        if value
            .as_str()
            .is_some_and(|value| value.len() > META_VALUE_MAX)
        {
            return Err(ValidationError::MetaValueTooLong { key: key.clone() });
        }
    }
    Ok(())
}

fn one_of(what: &str, value: &str, allowed: &[&'static str]) -> Result<(), ValidationError> {
    if allowed.contains(&value) {
        return Ok(());
    }
    let allowed = allowed
        .iter()
        .copied()
        .filter(|value| !value.is_empty())
        .collect();
    Err(ValidationError::NotOneOf {
        path: what.to_owned(),
        allowed,
        value: value.to_owned(),
    })
}

fn port(what: &str, port: i64) -> Result<(), ValidationError> {
    match port {
        1..=65535 => Ok(()),
        port => Err(ValidationError::InvalidPort {
            path: what.to_owned(),
            port,
        }),
    }
}

fn mesh_gateway(fields: &Value) -> Result<(), ValidationError> {
    let mode = fields.pointer("/MeshGateway/Mode");
    let mode = mode.and_then(Value::as_str).unwrap_or_default();
    one_of("MeshGateway.Mode", mode, &["", "none", "local", "remote"])?;
    one_of("Mode", text(fields, "Mode"), &["", "direct", "transparent"])?;
    let tls = text(fields, "MutualTLSMode");
    one_of("MutualTLSMode", tls, &["", "strict", "permissive"])
}

fn service_defaults(fields: &Value) -> Result<(), ValidationError> {
    mesh_gateway(fields)?;
    let balance = text(fields, "BalanceInboundConnections");
    if !matches!(balance, "" | "exact_balance") {
        return Err(ValidationError::InvalidInboundBalance {
            balance: balance.to_owned(),
        });
    }
    if let Some(destination) = fields.get("Destination") {
        if list(destination, "Addresses").is_empty() {
            return Err(ValidationError::DestinationWithoutAddress);
        }
        port("Destination", number(destination, "Port"))?;
    }

    proxies::max_request_headers("service-defaults", fields)?;
    if let Some(defaults) = fields.pointer("/UpstreamConfig/Defaults") {
        proxies::upstream("UpstreamConfig.Defaults", defaults)?;
    }

    let overrides = fields.pointer("/UpstreamConfig/Overrides");
    for (at, upstream) in overrides
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .enumerate()
    {
        if text(upstream, "Name").is_empty() {
            return Err(ValidationError::OverrideWithoutName { index: at });
        }
        proxies::upstream(&format!("UpstreamConfig.Overrides[{at}]"), upstream)?;
    }
    match fields.pointer("/UpstreamConfig/Defaults/Name") {
        Some(_) => Err(ValidationError::UpstreamDefaultsWithName),
        None => Ok(()),
    }
}

fn service_router(fields: &Value) -> Result<(), ValidationError> {
    for (at, route) in list(fields, "Routes").iter().enumerate() {
        let http = route.pointer("/Match/HTTP").unwrap_or(&Value::Null);
        let paths = ["PathExact", "PathPrefix", "PathRegex"];
        if paths
            .iter()
            .filter(|name| !text(http, name).is_empty())
            .count()
            > 1
        {
            return Err(ValidationError::RouteWithSeveralPaths { index: at });
        }
        for name in &paths[..2] {
            let path = text(http, name);
            if !path.is_empty() && !path.starts_with('/') {
                return Err(ValidationError::RouteWithRelativePath {
                    index: at,
                    field: name,
                    path: path.to_owned(),
                });
            }
        }

        let rewrite = route.pointer("/Destination/PrefixRewrite");
        let has_path = paths[..2].iter().any(|name| !text(http, name).is_empty());
        if rewrite.is_some() && !has_path {
            return Err(ValidationError::RewriteWithoutPath { index: at });
        }
        matches(&format!("Route[{at}] Header"), list(http, "Header"))?;
        matches(&format!("Route[{at}] QueryParam"), list(http, "QueryParam"))?;

        let mut methods = BTreeSet::new();
        for method in list(http, "Methods").iter().filter_map(Value::as_str) {
            if !METHODS.contains(&method) {
                return Err(ValidationError::InvalidRouteMethod {
                    index: at,
                    method: method.to_owned(),
                });
            }
            if !methods.insert(method) {
                return Err(ValidationError::DuplicateRouteMethod {
                    index: at,
                    method: method.to_owned(),
                });
            }
        }
    }
    Ok(())
}

/// Validates conditions on headers and query parameters: each needs a name and exactly one match type.
pub(super) fn matches(what: &str, conditions: &[Value]) -> Result<(), ValidationError> {
    for (at, condition) in conditions.iter().enumerate() {
        if text(condition, "Name").is_empty() {
            return Err(ValidationError::ConditionWithoutName {
                path: what.to_owned(),
                index: at,
            });
        }
        if MATCH_TYPES
            .iter()
            .filter(|way| condition.get(**way).is_some())
            .count()
            != 1
        {
            return Err(ValidationError::NotOneMatchType {
                path: what.to_owned(),
                index: at,
            });
        }
    }
    Ok(())
}

fn service_splitter(name: &str, fields: &Value) -> Result<(), ValidationError> {
    let splits = list(fields, "Splits");
    if splits.is_empty() {
        return Err(ValidationError::NoSplits);
    }
    let mut found = BTreeSet::new();
    let mut sum = 0;
    for split in splits {
        let weight = split
            .get("Weight")
            .and_then(Value::as_f64)
            .unwrap_or_default();
        if !(0.0..=100.0).contains(&weight) {
            return Err(ValidationError::SplitWeightRange { weight });
        }
        // Sum in hundredths, so that weights such as 33.33 add up without floating-point error.
        sum += (weight * 100.0).round() as i64;
        let service = match text(split, "Service") {
            "" => name,
            service => service,
        };
        let subset = text(split, "ServiceSubset");
        if !found.insert((service, subset)) {
            return Err(ValidationError::DuplicateSplit {
                service: service.to_owned(),
                subset: subset.to_owned(),
            });
        }
    }
    if sum != 100 * 100 {
        return Err(ValidationError::SplitWeightSum {
            sum: sum as f64 / 100.0,
        });
    }
    Ok(())
}

fn service_resolver(fields: &Value) -> Result<(), ValidationError> {
    let none = Map::new();
    let objects = |name| fields.get(name).and_then(Value::as_object).unwrap_or(&none);
    let subsets = objects("Subsets");
    for (name, subset) in subsets {
        if name.is_empty() {
            return Err(ValidationError::SubsetWithoutName);
        }
        let filter = text(subset, "Filter");
        if !filter.is_empty() {
            Filter::new(filter, &schema::SERVICE_HEALTH).map_err(|error| {
                ValidationError::InvalidSubsetFilter {
                    subset: name.clone(),
                    error,
                }
            })?;
        }
    }

    let default = text(fields, "DefaultSubset");
    if !default.is_empty() && !subsets.contains_key(default) {
        return Err(ValidationError::UnknownDefaultSubset {
            subset: default.to_owned(),
        });
    }

    if let Some(redirect) = fields.get("Redirect") {
        if fields.get("Failover").is_some() {
            return Err(ValidationError::RedirectWithFailover);
        }
        if redirect.as_object().is_none_or(Map::is_empty) {
            return Err(ValidationError::EmptyRedirect);
        }
        if text(redirect, "Service").is_empty() && !text(redirect, "ServiceSubset").is_empty() {
            return Err(ValidationError::RedirectSubsetWithoutService);
        }
    }

    for (subset, failover) in objects("Failover") {
        if subset != "*" && !subsets.contains_key(subset) {
            return Err(ValidationError::UnknownFailoverSubset {
                subset: subset.clone(),
            });
        }
        if failover.as_object().is_none_or(Map::is_empty) {
            return Err(ValidationError::EmptyFailover {
                subset: subset.clone(),
            });
        }
    }

    let policy = fields
        .pointer("/LoadBalancer/Policy")
        .and_then(Value::as_str);
    let policies = [
        "",
        "random",
        "round_robin",
        "least_request",
        "ring_hash",
        "maglev",
    ];
    one_of("LoadBalancer.Policy", policy.unwrap_or_default(), &policies)
}

fn exported_services(fields: &Value) -> Result<(), ValidationError> {
    for (at, service) in list(fields, "Services").iter().enumerate() {
        if text(service, "Name").is_empty() {
            return Err(ValidationError::ExportWithoutName { index: at });
        }
        let consumers = list(service, "Consumers");
        if consumers.is_empty() {
            return Err(ValidationError::ExportWithoutConsumers { index: at });
        }
        for (number, consumer) in consumers.iter().enumerate() {
            let what = format!("Services[{at}].Consumers[{number}]");
            if !matches!(text(consumer, "Partition"), "" | "default") {
                return Err(ValidationError::ConsumerPartition { path: what });
            }
            match text(consumer, "Peer") {
                "" if text(consumer, "Partition").is_empty() => {
                    return Err(ValidationError::EmptyConsumer { path: what });
                }
                "*" => {
                    return Err(ValidationError::WildcardPeer { path: what });
                }
                _ => {}
            }
        }
    }
    Ok(())
}

fn jwt_provider(fields: &Value) -> Result<(), ValidationError> {
    let Some(keys) = fields.get("JSONWebKeySet") else {
        return Err(ValidationError::KeySetRequired);
    };
    match (keys.get("Local"), keys.get("Remote")) {
        (Some(local), None) => {
            let keys = text(local, "JWKS");
            let file = text(local, "Filename");
            if keys.is_empty() == file.is_empty() {
                return Err(ValidationError::NotOneLocalKeySource);
            }
        }
        (None, Some(remote)) if text(remote, "URI").is_empty() => {
            return Err(ValidationError::RemoteKeySetWithoutUri);
        }
        (None, Some(_)) => {}
        _ => {
            return Err(ValidationError::NotOneKeySet);
        }
    }
    for location in list(fields, "Locations") {
        if location.as_object().map_or(0, Map::len) != 1 {
            return Err(ValidationError::NotOneJwtLocation);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
