//! Sets the defaults of an entry, and gives its values their usual form.

use std::borrow::Cow;
use std::cmp::Reverse;

use serde_json::{Map, Value};

use crate::central_config::is_empty;
use crate::lenient::merge_blocks;
use crate::model::{
    ApiGateway, Block, IngressGateway, ProxyDefaults, Reference, Rule, ServiceIntentions,
    ServiceRouter, Status, is_default,
};
use crate::{Entry, Kind, intentions};

/// Default clock skew for JWT providers. Source: Consul.
const CLOCK_SKEW_SECONDS: i64 = 30;

/// Normalizes an entry that is about to be stored.
pub(crate) fn input(name: &str, entry: &mut Entry) {
    set_defaults(entry);
    match entry {
        Entry::ProxyDefaults(defaults) => proxy_config(&mut defaults.config),
        Entry::ServiceIntentions(intentions) => rank(name, intentions),
        _ => {}
    }
    // Clients send a status because they write back the entry that they have read.
    if let Some(status) = status_of(entry) {
        *status = Status::default();
    }
}

/// The status of a gateway or route.
pub(crate) fn status_of(entry: &mut Entry) -> Option<&mut Status> {
    match entry {
        Entry::ApiGateway(gateway) => Some(&mut gateway.status),
        Entry::HttpRoute(route) => Some(&mut route.status),
        Entry::TcpRoute(route) => Some(&mut route.status),
        _ => None,
    }
}

/// Sets Consul's defaults. A second call changes nothing.
pub(crate) fn set_defaults(entry: &mut Entry) {
    match entry {
        Entry::ServiceDefaults(defaults) => defaults.protocol = defaults.protocol.to_lowercase(),
        Entry::ServiceRouter(router) => service_router(router),
        Entry::ServiceIntentions(intentions) => service_intentions(intentions),
        Entry::IngressGateway(gateway) => ingress_gateway(gateway),
        Entry::ApiGateway(gateway) => api_gateway(gateway),
        Entry::HttpRoute(route) => {
            parents(&mut route.parents);
            route.rules.iter_mut().for_each(rule);
        }
        Entry::TcpRoute(route) => parents(&mut route.parents),
        Entry::JwtProvider(provider) if provider.clock_skew_seconds == 0 => {
            provider.clock_skew_seconds = CLOCK_SKEW_SECONDS;
        }
        _ => {}
    }
}

/// Undoes the copy that [`proxy_config`] makes, so that clients read back exactly what they wrote.
pub(crate) fn without_protocol_copy(entry: &Entry) -> Cow<'_, Entry> {
    let Entry::ProxyDefaults(defaults) = entry else {
        return Cow::Borrowed(entry);
    };
    let mut defaults = ProxyDefaults::clone(defaults);
    if let Value::Object(config) = &mut defaults.config
        && protocol_in_other_case(config) == config.get("protocol")
    {
        config.shift_remove("protocol");
    }
    Cow::Owned(Entry::ProxyDefaults(defaults))
}

/// If the key of the protocol is spelled differently, as in `Config.Protocol`, its value is copied to `protocol`. Discovery chains
/// read only `protocol`, and that cannot change, because servers of all releases must compile the same chains.
fn proxy_config(config: &mut Value) {
    let given = config.take();
    if !is_empty(&given) {
        *config = merge_blocks(given);
    }
    if let Value::Object(config) = config
        && let Some(protocol) = protocol_in_other_case(config).cloned()
    {
        config.entry("protocol").or_insert(protocol);
    }
}

fn protocol_in_other_case(config: &Map<String, Value>) -> Option<&Value> {
    let is_other = |key: &str| key != "protocol" && key.eq_ignore_ascii_case("protocol");
    config
        .iter()
        .find(|(key, _)| is_other(key))
        .map(|(_, value)| value)
}

fn service_router(router: &mut ServiceRouter) {
    for route in router.routes.iter_mut() {
        if let Some(http) = route.r#match.get_mut().and_then(|all| all.http.get_mut()) {
            capitalize(&mut http.methods);
        }
    }
}

fn service_intentions(intentions: &mut ServiceIntentions) {
    for source in intentions.sources.iter_mut() {
        set_if_empty(&mut source.r#type, intentions::TYPE);
        for permission in &mut source.permissions {
            if let Some(http) = permission.http.get_mut() {
                capitalize(&mut http.methods);
            }
        }
    }
}

/// Orders the sources by their precedence, which depends on the entry's name.
fn rank(name: &str, intentions: &mut ServiceIntentions) {
    for source in intentions.sources.iter_mut() {
        source.precedence = intentions::precedence(&source.name, name);
    }
    intentions
        .sources
        .sort_by_key(|source| Reverse(source.precedence));
}

fn ingress_gateway(gateway: &mut IngressGateway) {
    for listener in gateway.listeners.iter_mut() {
        listener.protocol = listener.protocol.to_lowercase();
        set_if_empty(&mut listener.protocol, "tcp");
    }
}

fn api_gateway(gateway: &mut ApiGateway) {
    // API clients that know this field always send it, so treat the zero value as unset.
    if is_default(&*gateway.tls) {
        gateway.tls = Block::default();
    }
    for listener in gateway.listeners.iter_mut() {
        listener.protocol = listener.protocol.to_lowercase();
    }
}

fn parents(parents: &mut [Reference]) {
    for parent in parents {
        set_if_empty(&mut parent.kind, Kind::ApiGateway.as_str());
    }
}

fn rule(rule: &mut Rule) {
    for condition in rule.matches.iter_mut() {
        condition.method = condition.method.to_uppercase();
        // Without a path, a condition matches all paths.
        if condition.path.r#match.is_empty() {
            condition.path.r#match = "prefix".to_owned();
            condition.path.value = "/".to_owned();
        }
    }

    // Go clients send 0 for an unset weight, so 0 excludes a service only if another service has a different weight.
    let are_all_zero = rule
        .services
        .iter()
        .all(|service| service.weight == Some(0));
    for service in rule.services.iter_mut() {
        if are_all_zero || service.weight.is_none_or(|weight| weight < 0) {
            service.weight = Some(1);
        }
    }
}

fn capitalize(methods: &mut [String]) {
    for method in methods {
        *method = method.to_uppercase();
    }
}

fn set_if_empty(text: &mut String, default: &str) {
    if text.is_empty() {
        default.clone_into(text);
    }
}
