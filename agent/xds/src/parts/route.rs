//! Route configurations: the routers and splitters of a discovery chain.

use serde_json::{Value, json};

use crate::chain::Chain;
use crate::config::Builder;
use crate::fields::{Fields as _, extend, seconds};

impl Builder<'_> {
    /// A route configuration with these virtual hosts.
    pub(crate) fn route_config(&self, name: &str, hosts: Vec<Value>) -> Value {
        let validates = self.mesh.flag("ValidateClusters").then_some(true);
        let mut config = json!({"name": name, "validate_clusters": validates});
        config["virtual_hosts"] = hosts.into();
        config
    }
}

/// A virtual host with these routes.
pub(crate) fn virtual_host(name: &str, domains: &[impl AsRef<str>], routes: Vec<Value>) -> Value {
    let domains: Vec<&str> = domains.iter().map(AsRef::as_ref).collect();
    let mut host = json!({"name": name, "domains": domains});
    host["routes"] = routes.into();
    host
}

/// The route of all requests to one cluster.
pub(crate) fn to_cluster(cluster: &str) -> Value {
    json!({"match": {"prefix": "/"}, "route": {"cluster": cluster}})
}

/// The routes of a chain.
pub(crate) fn of_chain(chain: &Chain) -> Vec<Value> {
    let start = chain.start();
    if start.text("Type") != "router" {
        return vec![json!({"match": {"prefix": "/"}, "route": action(chain, start)})];
    }
    let route = |step: &Value| {
        let definition = step.field("Definition");
        let destination = definition.field("Destination");
        let mut action = action(chain, chain.next(step));
        extend(&mut action, timeouts_and_retries(destination));
        extend(
            &mut action,
            json!({"prefix_rewrite": destination.given("PrefixRewrite")}),
        );
        let matcher = matcher(definition.field("Match").field("HTTP"));
        let mut route = json!({"match": matcher, "route": action});
        change_headers(&mut route, destination);
        route
    };
    start.list("Routes").iter().map(route).collect()
}

/// The action of a route that leads to a splitter or resolver node.
pub(crate) fn action(chain: &Chain, node: &Value) -> Value {
    let splits = node.list("Splits");
    let weighted = splits.iter().map(|split| {
        // Weights are percentages with two decimals.
        let weight = split.field("Weight").as_f64().unwrap_or_default();
        let name = chain.cluster_of(chain.next(split));
        let mut cluster = json!({"name": name, "weight": (weight * 100.0).round() as u32});
        change_headers(&mut cluster, split.field("Definition"));
        cluster
    });
    let mut action = match splits {
        [] => json!({"cluster": chain.cluster_of(node)}),
        _ => json!({"weighted_clusters": {"clusters": weighted.collect::<Vec<_>>()}}),
    };
    // A route has one timeout for all its clusters.
    let resolvers = splits.iter().map(|split| chain.next(split)).chain([node]);
    let timeout = resolvers.filter_map(|one| one.field("Resolver").duration("RequestTimeout"));
    let hash_policy = hash_policies(node.field("LoadBalancer"));
    let more = json!({"timeout": timeout.max().map(seconds), "hash_policy": hash_policy});
    extend(&mut action, more);
    action
}

/// The fields of a route's action for `RequestTimeout`, `IdleTimeout`, `NumRetries` and `RetryOn...`.
pub(crate) fn timeouts_and_retries(settings: &Value) -> Value {
    let (mut on, codes) = (
        settings.texts("RetryOn"),
        settings.list("RetryOnStatusCodes"),
    );
    for (is_set, condition) in [
        (settings.flag("RetryOnConnectFailure"), "connect-failure"),
        (!codes.is_empty(), "retriable-status-codes"),
    ] {
        if is_set && !on.contains(&condition) {
            on.push(condition);
        }
    }
    let retries = settings.positive("NumRetries");
    let policy = (retries.is_some() || !on.is_empty()).then(
        || json!({"retry_on": on.join(","), "num_retries": retries, "retriable_status_codes": codes}),
    );
    json!({
        "timeout": settings.duration("RequestTimeout").map(seconds),
        "idle_timeout": settings.duration("IdleTimeout").map(seconds),
        "retry_policy": policy,
    })
}

/// What a load balancer hashes; `None` if it does not.
pub(crate) fn hash_policies(balancer: &Value) -> Option<Vec<Value>> {
    let policy = |policy: &Value| {
        let (name, cookie) = (policy.text("FieldValue"), policy.field("CookieConfig"));
        let ttl = match cookie.flag("Session") {
            true => Some("0s".to_owned()),
            false => cookie.duration("TTL").map(seconds),
        };
        let mut hash = match policy.text("Field") {
            "header" => json!({"header": {"header_name": name}}),
            "cookie" => json!({"cookie": {"name": name, "ttl": ttl, "path": cookie.text("Path")}}),
            "query_parameter" => json!({"query_parameter": {"name": name}}),
            _ => json!({"connection_properties": {"source_ip": policy.flag("SourceIP")}}),
        };
        hash["terminal"] = policy.flag("Terminal").into();
        hash
    };
    let is_hashed = matches!(balancer.text("Policy"), "ring_hash" | "maglev");
    is_hashed.then(|| balancer.list("HashPolicies").iter().map(policy).collect())
}

/// Applies `RequestHeaders` and `ResponseHeaders` to a virtual host, route or weighted cluster.
pub(crate) fn change_headers(target: &mut Value, settings: &Value) {
    add_header_changes(target, "request", settings.field("RequestHeaders"));
    add_header_changes(target, "response", settings.field("ResponseHeaders"));
}

/// Adds `Add`, `Set` and `Remove` to the changes of the `request` or `response`.
pub(crate) fn add_header_changes(target: &mut Value, of: &str, changes: &Value) {
    let mut append = |field: String, item: Value| match &mut target[field] {
        Value::Array(items) => items.push(item),
        none => *none = json!([item]),
    };
    let actions = [
        ("Add", "APPEND_IF_EXISTS_OR_ADD"),
        ("Set", "OVERWRITE_IF_EXISTS_OR_ADD"),
    ];
    for (name, action) in actions {
        for (key, value) in changes.pairs(name) {
            let header = json!({"header": {"key": key, "value": value}, "append_action": action});
            append(format!("{of}_headers_to_add"), header);
        }
    }
    for key in changes.list("Remove") {
        append(format!("{of}_headers_to_remove"), key.clone());
    }
}

pub(crate) fn regex(pattern: &str) -> Value {
    json!({"regex": pattern})
}

/// Matchers for `Header` and `Methods` of a route or a permission.
pub(crate) fn header_matchers(http: &Value) -> Vec<Value> {
    let headers = http.list("Header").iter().map(|header| {
        let mut matcher = value_matcher(header);
        matcher["invert_match"] = header.flag("Invert").into();
        matcher
    });
    let methods = http.texts("Methods").into_iter().map(regex_lite::escape);
    let methods = methods.collect::<Vec<_>>().join("|");
    let methods = (!methods.is_empty())
        .then(|| json!({"name": ":method", "string_match": {"safe_regex": regex(&methods)}}));
    headers.chain(methods).collect()
}

/// Matches a header or a query parameter by its value, or else by its presence.
fn value_matcher(settings: &Value) -> Value {
    let ignore_case = settings.flag("IgnoreCase");
    let literal = ["exact", "prefix", "suffix", "contains"]
        .into_iter()
        .find_map(|how| Some(json!({how: settings.given(how)?, "ignore_case": ignore_case})));
    let pattern = settings.given("Regex").map(|pattern| match ignore_case {
        true => json!({"safe_regex": regex(&format!("(?i){pattern}"))}),
        false => json!({"safe_regex": regex(pattern)}),
    });
    match literal.or(pattern) {
        Some(value) => json!({"name": settings.text("Name"), "string_match": value}),
        None => json!({"name": settings.text("Name"), "present_match": true}),
    }
}

/// Matches the requests of the `HTTP` block of a route.
pub(crate) fn matcher(http: &Value) -> Value {
    let ignores_case = http.flag("CaseInsensitive");
    let mut matcher = match (http.given("PathExact"), http.given("PathRegex")) {
        (Some(path), _) => json!({"path": path}),
        (_, Some(pattern)) if ignores_case => {
            json!({"safe_regex": regex(&format!("(?i){pattern}"))})
        }
        (_, Some(pattern)) => json!({"safe_regex": regex(pattern)}),
        _ => json!({"prefix": http.given("PathPrefix").unwrap_or("/")}),
    };
    let parameters = http.list("QueryParam").iter().map(value_matcher);
    let more = json!({
        "case_sensitive": ignores_case.then_some(false),
        "headers": header_matchers(http),
        "query_parameters": parameters.collect::<Vec<_>>(),
    });
    extend(&mut matcher, more);
    matcher
}
