//! Decides whether a route is accepted.
//!
//! Envoy gets all routes of a listener as one resource. A route that Envoy would reject is therefore not accepted, so that it
//! cannot block updates of the other routes.

use serde_json::Value;

use super::super::chain::is_http;
use super::super::envoy_syntax::{check_header_change, check_regex};
use super::super::validation::{list, text};
use super::{References, TCP_ROUTE, hostnames, is_local};

/// Why a route is not accepted.
pub(super) struct Refusal {
    /// The `Reason` of the route's `Accepted` condition.
    pub(super) reason: &'static str,
    pub(super) message: String,
}

/// The blocks of all services that a route leads to.
pub fn services(route: &Value) -> impl Iterator<Item = &Value> {
    let rules = list(route, "Rules").iter().chain([route]);
    rules.flat_map(|rule| list(rule, "Services"))
}

pub(super) fn accept(route: &Value, references: &dyn References) -> Result<(), Refusal> {
    let refusal = |reason: &'static str| move |message: String| Refusal { reason, message };
    if services(route).next().is_none() {
        let message = "route must target at least one upstream service".to_owned();
        return Err(refusal("NoUpstreamServicesTargeted")(message));
    }
    check_values(route).map_err(refusal("UnsupportedValue"))?;
    let is_tcp = text(route, "Kind") == TCP_ROUTE;
    let check = |service: &Value| {
        let name = text(service, "Name");
        if !is_local(service) {
            return Err(format!(
                "service {name:?} is in another namespace or partition: remove Namespace and Partition"
            ));
        }
        match references.protocol(name)? {
            Some(protocol) if is_http(&protocol) == is_tcp => Err(format!(
                "service {name:?} has the protocol {protocol:?}: set Protocol = {:?} in its service-defaults",
                if is_tcp { "tcp" } else { "http" }
            )),
            _ => Ok(()),
        }
    };
    let mut services = services(route);
    (services.try_for_each(check)).map_err(refusal("InvalidDiscoveryChain"))
}

fn check_values(route: &Value) -> Result<(), String> {
    let mut names = list(route, "Hostnames").iter().filter_map(Value::as_str);
    if let Some(name) = names.find(|name| !hostnames::is_valid(name)) {
        return Err(format!(
            "Hostnames: {name:?} must be a host name, with `*` only as its first label"
        ));
    }
    for (at, rule) in list(route, "Rules").iter().enumerate() {
        let mut filtered = list(rule, "Services").iter().chain([rule]);
        (list(rule, "Matches").iter().try_for_each(check_match))
            .and_then(|()| filtered.try_for_each(check_filters))
            .map_err(|why| format!("Rules[{at}]: {why}"))?;
    }
    Ok(())
}

fn check_match(condition: &Value) -> Result<(), String> {
    let path = &condition["Path"];
    // Older versions stored a missing path without the default.
    check_comparison("Path", path, &["exact", "prefix", "regex", ""])?;
    if matches!(text(path, "Match"), "exact" | "prefix") && !text(path, "Value").starts_with('/') {
        return Err("Path.Value must start with `/`".to_owned());
    }
    for header in list(condition, "Headers") {
        let name = text(header, "Name");
        check_header_name(name.strip_prefix(':').unwrap_or(name))?;
        let known = ["exact", "prefix", "suffix", "present", "regex"];
        check_comparison("Headers", header, &known)?;
    }
    for parameter in list(condition, "Query") {
        if !(1..=1024).contains(&text(parameter, "Name").len()) {
            return Err("Query.Name must have 1 to 1024 bytes".to_owned());
        }
        check_comparison("Query", parameter, &["exact", "present", "regex"])?;
    }
    Ok(())
}

fn check_comparison(what: &str, comparison: &Value, known: &[&str]) -> Result<(), String> {
    match (text(comparison, "Match"), text(comparison, "Value")) {
        (how, _) if !known.contains(&how) => Err(format!(
            "{what}.Match must be one of {}, not {how:?}",
            known.join(" ").trim_end()
        )),
        ("prefix" | "suffix" | "regex", "") => Err(format!("{what}.Value is required")),
        ("regex", pattern) => check_regex(pattern)
            .map_err(|why| format!("{what}.Value is no regular expression: {why}")),
        _ => Ok(()),
    }
}

/// Checks the filters of a rule or of one of its services.
fn check_filters(of: &Value) -> Result<(), String> {
    if text(&of["Filters"]["URLRewrite"], "Path").contains(char::is_control) {
        return Err("URLRewrite.Path must have no control characters".to_owned());
    }
    let changes = ["Filters", "ResponseFilters"].map(|filters| list(&of[filters], "Headers"));
    for change in changes.into_iter().flatten() {
        let written = ["Add", "Set"].map(|how| change[how].as_object());
        let written = written.into_iter().flatten().flatten();
        let written = written.map(|(name, value)| (&**name, value.as_str().unwrap_or_default()));
        let removed = list(change, "Remove").iter().filter_map(Value::as_str);
        for (name, value) in written.chain(removed.map(|name| (name, ""))) {
            check_header_name(name)?;
            check_header_change(name, value)?;
        }
    }
    Ok(())
}

fn check_header_name(name: &str) -> Result<(), String> {
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    if !name.is_empty() && name.bytes().all(is_token) {
        Ok(())
    } else {
        Err(format!("{name:?} is not the name of a header"))
    }
}
