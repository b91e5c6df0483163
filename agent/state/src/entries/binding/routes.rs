//! Decides whether a route is accepted.
//!
//! Envoy gets all routes of a listener as one resource. A route that Envoy would reject is therefore not accepted, so that it
//! cannot block updates of the other routes.

use serde_json::Value;

use super::super::chain::is_http;
use super::super::envoy_syntax::{HeaderError, check_header_change, check_regex};
use super::super::validation::{list, text};
use super::{References, Refusal, RuleError, TCP_ROUTE, hostnames, is_local};

/// Returns the JSON objects of all services that a route sends traffic to.
pub fn services(route: &Value) -> impl Iterator<Item = &Value> {
    let rules = list(route, "Rules").iter().chain([route]);
    rules.flat_map(|rule| list(rule, "Services"))
}

pub(super) fn accept(route: &Value, references: &dyn References) -> Result<(), Refusal> {
    if services(route).next().is_none() {
        return Err(Refusal::NoServices);
    }
    check_values(route)?;
    let is_tcp = text(route, "Kind") == TCP_ROUTE;
    let check = |service: &Value| {
        let name = text(service, "Name");
        if !is_local(service) {
            return Err(Refusal::ForeignService {
                service: name.to_owned(),
            });
        }
        match references.protocol(name)? {
            Some(protocol) if is_http(&protocol) == is_tcp => Err(Refusal::WrongProtocol {
                service: name.to_owned(),
                protocol,
                wanted: if is_tcp { "tcp" } else { "http" },
            }),
            _ => Ok(()),
        }
    };
    services(route).try_for_each(check)
}

fn check_values(route: &Value) -> Result<(), Refusal> {
    let mut names = list(route, "Hostnames").iter().filter_map(Value::as_str);
    if let Some(name) = names.find(|name| !hostnames::is_valid(name)) {
        return Err(Refusal::InvalidHostname {
            name: name.to_owned(),
        });
    }
    for (at, rule) in list(route, "Rules").iter().enumerate() {
        let mut filtered = list(rule, "Services").iter().chain([rule]);
        (list(rule, "Matches").iter().try_for_each(check_match))
            .and_then(|()| filtered.try_for_each(check_filters))
            .map_err(|error| Refusal::InvalidRule { index: at, error })?;
    }
    Ok(())
}

fn check_match(condition: &Value) -> Result<(), RuleError> {
    let path = &condition["Path"];
    // Accept an empty match type, because older releases stored a route without a path as it was, without the default.
    check_comparison("Path", path, &["exact", "prefix", "regex", ""])?;
    if matches!(text(path, "Match"), "exact" | "prefix") && !text(path, "Value").starts_with('/') {
        return Err(RuleError::RelativePath);
    }
    for header in list(condition, "Headers") {
        let name = text(header, "Name");
        check_header_name(name.strip_prefix(':').unwrap_or(name))?;
        let known = &["exact", "prefix", "suffix", "present", "regex"];
        check_comparison("Headers", header, known)?;
    }
    for parameter in list(condition, "Query") {
        if !(1..=1024).contains(&text(parameter, "Name").len()) {
            return Err(RuleError::QueryNameLength);
        }
        check_comparison("Query", parameter, &["exact", "present", "regex"])?;
    }
    Ok(())
}

fn check_comparison(
    field: &'static str,
    comparison: &Value,
    known: &'static [&'static str],
) -> Result<(), RuleError> {
    match (text(comparison, "Match"), text(comparison, "Value")) {
        (how, _) if !known.contains(&how) => Err(RuleError::UnknownMatch {
            field,
            known,
            given: how.to_owned(),
        }),
        ("prefix" | "suffix" | "regex", "") => Err(RuleError::ValueRequired { field }),
        ("regex", pattern) => {
            check_regex(pattern).map_err(|reason| RuleError::InvalidRegex { field, reason })
        }
        _ => Ok(()),
    }
}

/// Checks the filters of a rule or of one of its services.
fn check_filters(of: &Value) -> Result<(), RuleError> {
    if text(&of["Filters"]["URLRewrite"], "Path").contains(char::is_control) {
        return Err(RuleError::ControlCharacterInRewrite);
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

fn check_header_name(name: &str) -> Result<(), HeaderError> {
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    if !name.is_empty() && name.bytes().all(is_token) {
        Ok(())
    } else {
        Err(HeaderError::InvalidName {
            name: name.to_owned(),
        })
    }
}
