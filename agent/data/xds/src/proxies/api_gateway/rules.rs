//! The rules of `http-route` entries as routes of Envoy.

use std::cmp::Reverse;

use serde_json::{Value, json};

use super::{Chains, router};
use crate::facts::View;
use crate::fields::{Fields as _, extend};
use crate::parts::chain::ChainExt as _;
use crate::parts::route::{self, SPLITS_TOTAL};
use crate::values::{non_empty, or_zero};
use agent_entries::binding::{Route, RouteFields};
use agent_entries::chain::{Chain, Node, RouteEdge};
use agent_entries::model::{
    Filters, HeaderComparison, HttpService, ResponseFilters, Rule, RuleMatch,
};

/// The sum of the weights of a rule's clusters, apart from rounding.
const WEIGHTS_TOTAL: f64 = 1e6;

/// The Envoy routes of a virtual host, built from its `http-route` entries, which are given oldest first.
pub(super) fn routes(view: &View<'_>, entries: &[Route<'_>], chains: &Chains<'_>) -> Vec<Value> {
    let mut routes = Vec::new();
    let all_requests = [RuleMatch::default()];
    for entry in entries {
        let RouteFields::Http(fields) = entry.fields else {
            continue;
        };
        for rule in &fields.rules {
            let conditions = match &*rule.matches {
                [] => &all_requests,
                conditions => conditions,
            };
            let of_services = rule.services.iter().map(|service| &service.filters);
            let denies = of_services
                .chain([&rule.filters])
                .any(|filters| filters.jwt.is_required());
            if denies {
                view.warn(format!(
                    "JWT providers are not supported, so rules of the http-route {:?} that need a JWT deny all requests: remove JWT from their Filters",
                    entry.name()
                ));
            }

            for condition in conditions {
                let rank = Reverse(precedence(condition));
                if !denies {
                    for step in router::routes(rule, chains) {
                        if let Some(mut route) = forward(rule, condition, chains, Some(step)) {
                            router::apply(&mut route, matcher(condition), &step.definition);
                            routes.push((rank, route));
                        }
                    }
                }
                let mut route = if denies {
                    respond(403)
                } else {
                    forward(rule, condition, chains, None).unwrap_or_else(|| respond(500))
                };
                route["match"] = matcher(condition);
                routes.push((rank, route));
            }
        }
    }

    // The sort is stable: among equals, the older route and the earlier rule win.
    routes.sort_by_key(|(precedence, _)| *precedence);
    routes.into_iter().map(|(_, route)| route).collect()
}

/// The route that denies all requests.
pub(super) fn deny_all() -> Value {
    let mut route = respond(403);
    route["match"] = matcher(&RuleMatch::default());
    route
}

/// Whether a route denies its requests.
pub(super) fn denies(route: &Value) -> bool {
    route["direct_response"]["status"] == 403
}

fn respond(status: u32) -> Value {
    json!({"direct_response": {"status": status}})
}

/// The precedence of a match according to the Gateway API; the greatest value wins. The specification leaves the rank of regular
/// expressions undefined.
fn precedence(condition: &RuleMatch) -> (u8, usize, bool, usize, usize) {
    let (rank, length) = match condition.path.r#match.as_str() {
        "exact" => (2, 0),
        "regex" => (1, 0),
        _ => (0, prefix(condition).len()),
    };
    let headers = condition.headers.len();
    let query = condition.query.len();
    (rank, length, !condition.method.is_empty(), headers, query)
}

fn prefix(condition: &RuleMatch) -> &str {
    match condition.path.r#match.as_str() {
        "prefix" => &condition.path.value,
        _ => "/",
    }
}

fn matcher(condition: &RuleMatch) -> Value {
    let path = &condition.path;
    let mut matcher = match path.r#match.as_str() {
        "exact" => json!({"path": path.value}),
        "regex" => json!({"safe_regex": route::regex(&path.value)}),
        _ => json!({"prefix": prefix(condition)}),
    };
    let method = non_empty(&condition.method);
    let method = method.map(|verb| json!({"name": ":method", "string_match": {"exact": verb}}));
    matcher["headers"] = condition
        .headers
        .iter()
        .map(header_matcher)
        .chain(method)
        .collect();
    matcher["query_parameters"] = condition
        .query
        .iter()
        .map(|parameter| comparison(&parameter.name, &parameter.r#match, &parameter.value))
        .collect();
    matcher
}

fn header_matcher(header: &HeaderComparison) -> Value {
    let mut matcher = comparison(&header.name, &header.r#match, &header.value);
    if header.invert {
        matcher["invert_match"] = true.into();
    }
    matcher
}

/// The matcher of a header or a query parameter.
fn comparison(name: &str, how: &str, value: &str) -> Value {
    match how {
        "present" => json!({"name": name, "present_match": true}),
        "regex" => json!({"name": name, "string_match": {"safe_regex": route::regex(value)}}),
        how => json!({"name": name, "string_match": {how: value}}),
    }
}

/// Builds the route to the services of a rule. Returns `None` if the rule has no services, or if a service's chain cannot be
/// read. `step` is a route from the router of the rule's only service.
fn forward(
    rule: &Rule,
    condition: &RuleMatch,
    chains: &Chains<'_>,
    step: Option<&RouteEdge>,
) -> Option<Value> {
    let services = Some(&*rule.services).filter(|all| !all.is_empty())?;
    // The defaults of the entry ensure that some service has a weight above 0.
    let weight = |service: &HttpService| f64::from(service.weight.map_or(0, or_zero));
    let total: f64 = services.iter().map(weight).sum();

    let mut action = json!({});
    let mut clusters = Vec::new();
    // An action has one timeout and one hash policy: those of the first service that has them.
    for service in services
        .iter()
        .rev()
        .filter(|service| weight(service) > 0.0)
    {
        let chain = chains.get(&*service.name)?;
        let node = step.map_or_else(|| behind_router(chain), |step| chain.node(&step.next_node));
        route::set_resolver_options(&mut action, chain, node);
        for mut cluster in route::weighted_clusters(chain, node).into_iter().rev() {
            let split = cluster["weight"].as_f64()? / f64::from(SPLITS_TOTAL);
            let share = split * weight(service) / total;
            cluster["weight"] = ((share * WEIGHTS_TOTAL).ceil() as u32).into();
            // Set the rule's header filters on each cluster, not on the route, where they would override the service's filters.
            change_headers(&mut cluster, &rule.filters, &rule.response_filters);
            change_headers(&mut cluster, &service.filters, &service.response_filters);
            clusters.push(cluster);
        }
    }
    clusters.reverse();
    action["weighted_clusters"] = json!({"clusters": clusters});

    if let Some(destination) = step.map(|step| &step.definition.destination) {
        route::set_destination_options(&mut action, destination);
    }

    // Envoy supports these filters only per route, not per cluster.
    let all = &rule.filters;
    let own = match services {
        [only] => &only.filters,
        _ => all,
    };
    if let Some(retries) = own.retry_filter.get().or(all.retry_filter.get()) {
        route::set_retries(&mut action, retries);
    }
    if let Some(timeouts) = own.timeout_filter.get().or(all.timeout_filter.get()) {
        route::set_timeouts(&mut action, timeouts.request_timeout, timeouts.idle_timeout);
    }
    let url = own.url_rewrite.get().or(all.url_rewrite.get());
    if let Some(path) = url.and_then(|url| non_empty(&url.path)) {
        extend(&mut action, rewrite(condition, path));
    }
    Some(json!({"route": action}))
}

/// The splitter or resolver that receives the requests that match no route of the chain's router.
fn behind_router(chain: &Chain) -> &Node {
    let default_route = chain.start().routes.last();
    default_route.map_or(chain.start(), |route| chain.node(&route.next_node))
}

/// Builds the rewrite that replaces the matched part of the path with `path`.
fn rewrite(condition: &RuleMatch, path: &str) -> Value {
    if matches!(condition.path.r#match.as_str(), "exact" | "regex") {
        return json!({"prefix_rewrite": path});
    }
    let prefix = prefix(condition);
    if prefix.ends_with('/') == path.ends_with('/') {
        return json!({"prefix_rewrite": path});
    }
    if let Some(stem) = prefix.strip_suffix('/') {
        // Replacing `/` with `/api` must turn `/users` into `/api/users`, and `/` into `/api`.
        let pattern = format!("^{}(?:/$|(/))", regex_lite::escape(stem));
        let mut rewrite = route::regex_rewrite(&pattern, path);
        rewrite["substitution"] = format!("{}\\1", rewrite.text("substitution")).into();
        return json!({"regex_rewrite": rewrite});
    }
    // Replacing `/api` with `/` must not turn `/api/users` into `//users`.
    let pattern = format!("^{}/?", regex_lite::escape(prefix));
    json!({"regex_rewrite": route::regex_rewrite(&pattern, path)})
}

/// Applies the header filters of a rule or a service.
fn change_headers(target: &mut Value, request: &Filters, response: &ResponseFilters) {
    for (of, filters) in [
        ("request", &request.headers),
        ("response", &response.headers),
    ] {
        for filter in filters {
            route::add_header_changes(target, of, &filter.add, &filter.set, &filter.remove);
        }
    }
}
