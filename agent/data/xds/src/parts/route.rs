//! Route configurations: the routers and splitters of a discovery chain.

use serde_json::{Value, json};

use super::chain::ChainExt as _;
use super::mistakes;
use crate::config::Builder;
use crate::fields::{extend, seconds};
use crate::values::{self, non_empty, or_zero, positive};
use agent_entries::chain::{Chain, Node, RouteEdge};
use agent_entries::envoy_syntax::check_header_change;
use agent_entries::model::{
    HashPolicy, HeaderMatch, HeaderModifiers, HttpMatch, LoadBalancer, Map, QueryParamMatch,
    RetryFilter, RouteDestination, Timeout,
};

/// Envoy's actions for `Add` and `Set`.
const ADD: &str = "APPEND_IF_EXISTS_OR_ADD";
pub(super) const SET: &str = "OVERWRITE_IF_EXISTS_OR_ADD";

/// The sum of the weights of a splitter.
pub(crate) const SPLITS_TOTAL: u32 = 10_000;

impl Builder<'_> {
    /// A route configuration with these virtual hosts.
    pub(crate) fn route_config(&self, name: &str, hosts: Vec<Value>) -> Value {
        let validates = self.mesh.validate_clusters.then_some(true);
        let mut config = json!({"name": name, "validate_clusters": validates});
        config["virtual_hosts"] = hosts.into();
        config
    }

    /// Adds a route configuration that several services share. It has a fallback, so that one service's invalid route cannot
    /// leave the others without routes.
    pub(crate) fn add_shared_routes(&mut self, config: Value) {
        let mut fallback = config.clone();
        mistakes::remove_doubtful(&mut fallback);
        self.add_with_fallback(crate::encode::Kind::Route, config, fallback);
    }
}

/// A virtual host with these routes.
pub(crate) fn virtual_host(name: &str, domains: &[impl AsRef<str>], routes: Vec<Value>) -> Value {
    let domains: Vec<&str> = domains.iter().map(AsRef::as_ref).collect();
    let mut host = json!({"name": name, "domains": domains});
    host["routes"] = routes.into();
    host
}

/// A route that sends all requests to one cluster.
pub(crate) fn to_cluster(cluster: &str) -> Value {
    json!({"match": {"prefix": "/"}, "route": {"cluster": cluster}})
}

/// The routes of a chain.
pub(crate) fn of_chain(chain: &Chain) -> Vec<Value> {
    let start = chain.start();
    if start.routes.is_empty() {
        return vec![json!({"match": {"prefix": "/"}, "route": action(chain, start)})];
    }
    let routes = valid_routes(chain).map(|step| {
        let destination = &step.definition.destination;
        let mut action = action(chain, chain.node(&step.next_node));
        set_destination_options(&mut action, destination);
        extend(
            &mut action,
            json!({"prefix_rewrite": non_empty(&destination.prefix_rewrite)}),
        );
        let mut route = json!({"match": matcher(&step.definition.r#match.http), "route": action});
        change_headers(
            &mut route,
            &destination.request_headers,
            &destination.response_headers,
        );
        route
    });
    routes.collect()
}

/// The routes of a chain's router that Envoy accepts.
pub(crate) fn valid_routes(chain: &Chain) -> impl Iterator<Item = &RouteEdge> {
    let routes = chain.start().routes.iter();
    routes.filter(|step| mistakes::in_route(&step.definition).is_none())
}

/// The action of a route that leads to a splitter or resolver node.
fn action(chain: &Chain, node: &Node) -> Value {
    let mut action = if node.splits.is_empty() {
        json!({"cluster": chain.cluster_of(node)})
    } else {
        json!({"weighted_clusters": {"clusters": weighted_clusters(chain, node)}})
    };
    set_resolver_options(&mut action, chain, node);
    action
}

/// The clusters of a splitter or resolver node, whose weights add up to [`SPLITS_TOTAL`].
pub(crate) fn weighted_clusters(chain: &Chain, node: &Node) -> Vec<Value> {
    if node.splits.is_empty() {
        return vec![json!({"name": chain.cluster_of(node), "weight": SPLITS_TOTAL})];
    }
    let weighted = node.splits.iter().map(|split| {
        let name = chain.cluster_of(chain.node(&split.next_node));
        let mut cluster =
            json!({"name": name, "weight": (f64::from(split.weight) * 100.0).round() as u32});
        let split = &split.definition;
        change_headers(
            &mut cluster,
            &split.request_headers,
            &split.response_headers,
        );
        cluster
    });
    weighted.collect()
}

/// Sets a route action's timeout and hash policy from the resolvers that `node` leads to.
pub(crate) fn set_resolver_options(action: &mut Value, chain: &Chain, node: &Node) {
    // A route has one timeout for all its clusters: the longest. A negative one means no limit.
    let splits = node.splits.iter().map(|split| chain.node(&split.next_node));
    let timeout = splits
        .chain([node])
        .map(|node| node.resolver.request_timeout)
        .max_by_key(|Timeout(nanos)| (*nanos < 0, *nanos))
        .and_then(values::timeout)
        .map(seconds);
    let hash_policy = hash_policies(&node.load_balancer);
    extend(
        action,
        json!({"timeout": timeout, "hash_policy": hash_policy}),
    );
}

/// Sets a route action's timeouts and retries from the route of a router.
pub(crate) fn set_destination_options(action: &mut Value, destination: &RouteDestination) {
    set_timeouts(
        action,
        destination.request_timeout,
        destination.idle_timeout,
    );
    let retries = RetryFilter {
        num_retries: destination.num_retries,
        retry_on: destination.retry_on.clone().into(),
        retry_on_status_codes: destination.retry_on_status_codes.clone().into(),
        retry_on_connect_failure: destination.retry_on_connect_failure,
    };
    set_retries(action, &retries);
}

pub(crate) fn set_timeouts(action: &mut Value, request: Timeout, idle: Timeout) {
    let fields = json!({
        "timeout": values::timeout(request).map(seconds),
        "idle_timeout": values::timeout(idle).map(seconds),
    });
    extend(action, fields);
}

pub(crate) fn set_retries(action: &mut Value, retries: &RetryFilter) {
    let mut on: Vec<&str> = retries.retry_on.iter().map(String::as_str).collect();
    let count = positive(retries.num_retries);
    let codes: Vec<u32> = retries
        .retry_on_status_codes
        .iter()
        .copied()
        .map(or_zero)
        .collect();
    for (is_set, condition) in [
        (retries.retry_on_connect_failure, "connect-failure"),
        (!codes.is_empty(), "retriable-status-codes"),
    ] {
        if is_set && !on.contains(&condition) {
            on.push(condition);
        }
    }
    if count.is_some() || !on.is_empty() {
        action["retry_policy"] = json!({"retry_on": on.join(","), "num_retries": count, "retriable_status_codes": codes});
    }
}

/// The hash policies of a load balancer; `None` if its policy is not hash-based.
pub(crate) fn hash_policies(balancer: &LoadBalancer) -> Option<Vec<Value>> {
    let policy = |policy: &HashPolicy| {
        let name = &policy.field_value;
        let cookie = &policy.cookie_config;
        let ttl = if cookie.session {
            Some("0s".to_owned())
        } else {
            cookie.ttl.get().map(seconds)
        };
        let mut hash = match policy.field.as_str() {
            "header" => json!({"header": {"header_name": name}}),
            "cookie" => json!({"cookie": {"name": name, "ttl": ttl, "path": cookie.path}}),
            "query_parameter" => json!({"query_parameter": {"name": name}}),
            _ => json!({"connection_properties": {"source_ip": policy.source_ip}}),
        };
        hash["terminal"] = policy.terminal.into();
        hash
    };
    let policies = balancer.hash_policies.iter();
    let policies = policies.filter(|policy| !mistakes::lacks_name(policy));
    balancer
        .is_hashing()
        .then(|| policies.map(policy).collect())
}

/// Applies `RequestHeaders` and `ResponseHeaders` to a virtual host, route or weighted cluster.
pub(crate) fn change_headers(
    target: &mut Value,
    request: &HeaderModifiers,
    response: &HeaderModifiers,
) {
    for (of, changes) in [("request", request), ("response", response)] {
        add_header_changes(target, of, &changes.add, &changes.set, &changes.remove);
    }
}

/// Applies `Add`, `Set` and `Remove` to the headers of the request or the response. `of` is `request` or `response`.
pub(crate) fn add_header_changes(
    target: &mut Value,
    of: &str,
    add: &Map<String>,
    set: &Map<String>,
    remove: &[String],
) {
    let mut removed: Vec<&String> = remove.iter().collect();
    for (headers, action) in [(add, ADD), (set, SET)] {
        for (key, value) in headers.iter() {
            if check_header_change(key, value).is_ok() {
                let header =
                    json!({"header": {"key": key, "value": value}, "append_action": action});
                append(target, &format!("{of}_headers_to_add"), header);
            } else if action == SET {
                // If the header cannot be overwritten, remove it, so that the receiver does not mistake the sender's value for
                // the proxy's.
                removed.push(key);
            }
        }
    }
    for key in removed
        .iter()
        .filter(|key| check_header_change(key, "").is_ok())
    {
        append(target, &format!("{of}_headers_to_remove"), json!(key));
    }
}

/// Appends an item to a list field of a message, creating the list if needed.
pub(crate) fn append(target: &mut Value, list: &str, item: Value) {
    match &mut target[list] {
        Value::Array(items) => items.push(item),
        none => *none = json!([item]),
    }
}

pub(crate) fn regex(pattern: &str) -> Value {
    json!({"regex": pattern})
}

/// A rewrite that replaces the part of the path that matches `pattern` with `text`.
pub(crate) fn regex_rewrite(pattern: &str, text: &str) -> Value {
    json!({"pattern": regex(pattern), "substitution": text.replace('\\', "\\\\")})
}

/// Matchers for `Header` and `Methods` of a route or a permission.
pub(crate) fn header_matchers(headers: &[HeaderMatch], methods: &[String]) -> Vec<Value> {
    let headers = headers.iter().map(|header| {
        let mut matcher = value_matcher(header);
        matcher["invert_match"] = header.invert.into();
        matcher
    });
    let methods = methods.iter().map(|method| regex_lite::escape(method));
    let methods = methods.collect::<Vec<_>>().join("|");
    let methods = (!methods.is_empty())
        .then(|| json!({"name": ":method", "string_match": {"safe_regex": regex(&methods)}}));
    headers.chain(methods).collect()
}

fn parameter_matcher(parameter: &QueryParamMatch) -> Value {
    value_matcher(&HeaderMatch {
        name: parameter.name.clone(),
        exact: parameter.exact.clone(),
        regex: parameter.regex.clone(),
        ..HeaderMatch::default()
    })
}

/// Matches a header or a query parameter by its value. If no value is given, it matches by presence.
fn value_matcher(value: &HeaderMatch) -> Value {
    let literals = [
        ("exact", &value.exact),
        ("prefix", &value.prefix),
        ("suffix", &value.suffix),
        ("contains", &value.contains),
    ];
    let literal = literals.into_iter().find_map(|(how, text)| {
        Some(json!({how: non_empty(text)?, "ignore_case": value.ignore_case}))
    });
    let pattern = non_empty(&value.regex).map(|pattern| {
        if value.ignore_case {
            json!({"safe_regex": regex(&format!("(?i){pattern}"))})
        } else {
            json!({"safe_regex": regex(pattern)})
        }
    });
    match literal.or(pattern) {
        Some(matcher) => json!({"name": value.name, "string_match": matcher}),
        None => json!({"name": value.name, "present_match": true}),
    }
}

/// Matches the requests of the `HTTP` block of a route.
pub(crate) fn matcher(http: &HttpMatch) -> Value {
    let ignores_case = http.case_insensitive;
    let mut matcher = match (non_empty(&http.path_exact), non_empty(&http.path_regex)) {
        (Some(path), _) => json!({"path": path}),
        (_, Some(pattern)) if ignores_case => {
            json!({"safe_regex": regex(&format!("(?i){pattern}"))})
        }
        (_, Some(pattern)) => json!({"safe_regex": regex(pattern)}),
        _ => json!({"prefix": non_empty(&http.path_prefix).unwrap_or("/")}),
    };
    let parameters = http.query_param.iter().map(parameter_matcher);
    let more = json!({
        "case_sensitive": ignores_case.then_some(false),
        "headers": header_matchers(&http.header, &http.methods),
        "query_parameters": parameters.collect::<Vec<_>>(),
    });
    extend(&mut matcher, more);
    matcher
}
