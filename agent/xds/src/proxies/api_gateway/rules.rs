//! The rules of `http-route` entries as routes of Envoy.

use std::cmp::Reverse;

use serde_json::{Value, json};

use super::{Chains, needs_jwt};
use crate::chain::Chain;
use crate::facts::View;
use crate::fields::{Fields as _, extend};
use crate::parts::route;

/// What the weights of a rule's clusters add up to, apart from rounding.
const WEIGHTS_TOTAL: f64 = 1e6;
/// What the weights of a splitter add up to.
const SPLITS_TOTAL: u32 = 10_000;

/// The routes of a virtual host, from its entries, oldest first.
pub(super) fn routes(view: &View<'_>, entries: &[&Value], chains: &Chains<'_>) -> Vec<Value> {
    let mut routes = Vec::new();
    for entry in entries {
        for rule in entry.list("Rules") {
            let conditions = match rule.list("Matches") {
                [] => std::slice::from_ref(&Value::Null),
                conditions => conditions,
            };
            let mut filtered = rule.list("Services").iter().chain([rule]);
            let denies = filtered.any(|one| needs_jwt(one.field("Filters")));
            if denies {
                view.warn(format!(
                    "JWT providers are not supported, so rules of the http-route {:?} that need a JWT deny: remove JWT from their Filters",
                    entry.text("Name")
                ));
            }
            for condition in conditions {
                let mut route = match denies {
                    true => respond(403),
                    false => forward(rule, condition, chains).unwrap_or_else(|| respond(500)),
                };
                route["match"] = matcher(condition);
                routes.push((Reverse(precedence(condition)), route));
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
    route["match"] = matcher(&Value::Null);
    route
}

fn respond(status: u32) -> Value {
    json!({"direct_response": {"status": status}})
}

/// The order of the Gateway API; the greatest wins. It leaves the rank of regular expressions open.
fn precedence(condition: &Value) -> (u8, usize, bool, usize, usize) {
    let path = condition.field("Path");
    let (rank, length) = match path.text("Match") {
        "exact" => (2, 0),
        "regex" => (1, 0),
        _ => (0, prefix(condition).len()),
    };
    let (headers, query) = (condition.list("Headers"), condition.list("Query"));
    let has_method = condition.given("Method").is_some();
    (rank, length, has_method, headers.len(), query.len())
}

fn prefix(condition: &Value) -> &str {
    let path = condition.field("Path");
    match path.text("Match") {
        "prefix" => path.text("Value"),
        _ => "/",
    }
}

fn matcher(condition: &Value) -> Value {
    let comparisons = |of: &str| -> Vec<Value> {
        let one = |comparison: &Value| {
            let (name, value) = (comparison.text("Name"), comparison.text("Value"));
            match comparison.text("Match") {
                "present" => json!({"name": name, "present_match": true}),
                "regex" => {
                    json!({"name": name, "string_match": {"safe_regex": route::regex(value)}})
                }
                how => json!({"name": name, "string_match": {how: value}}),
            }
        };
        condition.list(of).iter().map(one).collect()
    };
    let path = condition.field("Path");
    let mut matcher = match path.text("Match") {
        "exact" => json!({"path": path.text("Value")}),
        "regex" => json!({"safe_regex": route::regex(path.text("Value"))}),
        _ => json!({"prefix": prefix(condition)}),
    };
    let mut headers = comparisons("Headers");
    let method = condition.given("Method").map(str::to_uppercase);
    headers.extend(method.map(|one| json!({"name": ":method", "string_match": {"exact": one}})));
    let more = json!({"headers": headers, "query_parameters": comparisons("Query")});
    extend(&mut matcher, more);
    matcher
}

/// The route to the services of a rule; `None` if it has none, or the chain of one cannot be read.
fn forward(rule: &Value, condition: &Value, chains: &Chains<'_>) -> Option<Value> {
    let services = Some(rule.list("Services")).filter(|all| !all.is_empty())?;
    let weight = |service: &Value| f64::from(service.positive("Weight").unwrap_or(1));
    let total: f64 = services.iter().map(weight).sum();
    let (mut action, mut clusters) = (json!({}), Vec::new());
    // An action has one timeout and one hash policy: those of the first service that has them.
    for service in services.iter().rev() {
        let mut own = chain_action(chains.get(service.text("Name"))?);
        let fields = own.as_object_mut()?;
        let splits = match fields.shift_remove("weighted_clusters") {
            Some(weighted) => weighted.list("clusters").to_vec(),
            None => vec![json!({"name": fields.shift_remove("cluster"), "weight": SPLITS_TOTAL})],
        };
        extend(&mut action, own);
        for mut cluster in splits.into_iter().rev() {
            let split = f64::from(cluster.number("weight")?) / f64::from(SPLITS_TOTAL);
            let share = split * weight(service) / total;
            cluster["weight"] = ((share * WEIGHTS_TOTAL).ceil() as u32).into();
            // On the route, the filters of the rule would override those of the service.
            change_headers(&mut cluster, rule);
            change_headers(&mut cluster, service);
            clusters.push(cluster);
        }
    }
    clusters.reverse();
    action["weighted_clusters"] = json!({"clusters": clusters});

    // Envoy has these filters for a route, and not for each of its clusters.
    let filter = |name: &str| match services {
        [only] if only.field("Filters").field(name).is_object() => {
            only.field("Filters").field(name)
        }
        _ => rule.field("Filters").field(name),
    };
    for name in ["RetryFilter", "TimeoutFilter"] {
        extend(&mut action, route::timeouts_and_retries(filter(name)));
    }
    if let Some(path) = filter("URLRewrite").given("Path") {
        extend(&mut action, rewrite(condition, path));
    }
    Some(json!({"route": action}))
}

/// The action that leads into a chain. As in Consul, the rule takes the place of the service's router.
fn chain_action(chain: &Chain) -> Value {
    let default_route = chain.start().list("Routes").last();
    let node = default_route.map_or(chain.start(), |route| chain.next(route));
    route::action(chain, node)
}

/// Replaces what a condition has matched of the path.
fn rewrite(condition: &Value, path: &str) -> Value {
    let prefix = prefix(condition);
    if prefix.ends_with('/') || !path.ends_with('/') {
        return json!({"prefix_rewrite": path});
    }
    // Replacing `/api` by `/` must not make `//users` of `/api/users`.
    let pattern = route::regex(&format!("^{}/?", regex_lite::escape(prefix)));
    json!({"regex_rewrite": {"pattern": pattern, "substitution": path.replace('\\', "\\\\")}})
}

/// Applies the header filters of a rule or a service.
fn change_headers(target: &mut Value, of: &Value) {
    for (direction, filters) in [("request", "Filters"), ("response", "ResponseFilters")] {
        for changes in of.field(filters).list("Headers") {
            route::add_header_changes(target, direction, changes);
        }
    }
}
