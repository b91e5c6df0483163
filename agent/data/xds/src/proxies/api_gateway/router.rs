//! Combines the routes of a service's router with the matches of an `http-route` rule.

use regex_lite::escape;
use serde_json::{Value, json};

use super::Chains;
use crate::fields::Fields as _;
use crate::parts::route;
use crate::values::non_empty;
use agent_entries::chain::RouteEdge;
use agent_entries::model::{Route, Rule};

/// If a rule has a single service, returns the routes of that service's router, except for the final catch-all route.
pub(super) fn routes<'a>(rule: &Rule, chains: &Chains<'a>) -> impl Iterator<Item = &'a RouteEdge> {
    let mut routes = Vec::new();
    if let [only] = &*rule.services
        && let Some(chain) = chains.get(&*only.name)
    {
        routes.extend(route::valid_routes(chain));
        routes.pop();
    }
    routes.into_iter()
}

/// Makes `target` match only requests that satisfy both the rule's matcher and the router's route. A rewrite in the rule takes
/// precedence over one in the router.
pub(super) fn apply(target: &mut Value, of_rule: Value, route: &Route) {
    let of_router = route::matcher(&route.r#match.http);
    let action = &mut target["route"];
    let is_regex = |matcher: &Value| matcher.get("safe_regex").is_some();
    if action.get("prefix_rewrite").is_none()
        && action.get("regex_rewrite").is_none()
        && let Some(text) = non_empty(&route.destination.prefix_rewrite)
    {
        action["regex_rewrite"] = route::regex_rewrite(&format!("^{}", pattern(&of_router)), text);
    }

    // An Envoy route has only one path matcher, so one of the two paths is matched as the `:path` header. That header includes
    // the query string, so if possible use it for the path that is not a regular expression.
    let (mut own, other) = if is_regex(&of_router) && !is_regex(&of_rule) {
        let fields = action.as_object_mut();
        if let Some(Value::String(text)) = fields.and_then(|all| all.shift_remove("prefix_rewrite"))
        {
            action["regex_rewrite"] =
                route::regex_rewrite(&format!("^{}", pattern(&of_rule)), &text);
        }
        (of_router, of_rule)
    } else {
        (of_rule, of_router)
    };

    let path = match other.get("prefix") {
        Some(prefix) => json!({"prefix": prefix, "ignore_case": other["case_sensitive"] == false}),
        None => json!({"safe_regex": route::regex(&format!(r"(?:{})(\?.*)?", pattern(&other)))}),
    };
    route::append(
        &mut own,
        "headers",
        json!({"name": ":path", "string_match": path}),
    );
    for list in ["headers", "query_parameters"] {
        for item in other.list(list) {
            route::append(&mut own, list, item.clone());
        }
    }
    target["match"] = own;
    route::change_headers(
        target,
        &route.destination.request_headers,
        &route.destination.response_headers,
    );
}

/// Converts the path or prefix of a matcher to a regular expression without an end anchor.
fn pattern(matcher: &Value) -> String {
    let Some(literal) = matcher["prefix"].as_str().or(matcher["path"].as_str()) else {
        let whole = matcher["safe_regex"].text("regex");
        let open = whole.strip_suffix('$').filter(|open| !open.ends_with('\\'));
        return open.unwrap_or(whole).to_owned();
    };
    let flags = if matcher["case_sensitive"] == false {
        "(?i)"
    } else {
        ""
    };
    format!("{flags}{}", escape(literal))
}
