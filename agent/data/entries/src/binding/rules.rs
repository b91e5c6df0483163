//! Decides whether a route is accepted.
//!
//! Envoy gets all routes of a listener as one resource. A route that Envoy would reject is therefore not accepted, so that it
//! cannot block updates of the other routes.

use super::{References, Refusal, Route, RouteFields, RuleError, hostnames, is_local};
use crate::chain::is_http;
use crate::envoy_syntax::{HeaderError, check_header_change, check_regex};
use crate::model::{Filters, HttpRoute, ResponseFilters, Rule, RuleMatch};

pub(super) fn accept(route: Route<'_>, references: &dyn References) -> Result<(), Refusal> {
    if route.services().next().is_none() {
        return Err(Refusal::NoServices);
    }
    if let RouteFields::Http(fields) = route.fields {
        check_values(fields)?;
    }
    for service in route.services() {
        if !is_local(service.namespace, service.partition) {
            return Err(Refusal::ForeignService {
                service: service.name.to_owned(),
            });
        }
        if let Some(protocol) = references.protocol(service.name)?
            && is_http(&protocol) == route.is_tcp()
        {
            return Err(Refusal::WrongProtocol {
                service: service.name.to_owned(),
                protocol,
                wanted: route.protocol(),
            });
        }
    }
    Ok(())
}

fn check_values(route: &HttpRoute) -> Result<(), Refusal> {
    if let Some(name) = route
        .hostnames
        .iter()
        .find(|name| !hostnames::is_valid(name))
    {
        return Err(Refusal::InvalidHostname { name: name.clone() });
    }
    for (index, rule) in route.rules.iter().enumerate() {
        check_rule(rule).map_err(|error| Refusal::InvalidRule { index, error })?;
    }
    Ok(())
}

fn check_rule(rule: &Rule) -> Result<(), RuleError> {
    rule.matches.iter().try_for_each(check_match)?;
    for service in &rule.services {
        check_filters(&service.filters, &service.response_filters)?;
    }
    check_filters(&rule.filters, &rule.response_filters)
}

fn check_match(condition: &RuleMatch) -> Result<(), RuleError> {
    let path = &condition.path;
    check_comparison(
        "Path",
        &path.r#match,
        &path.value,
        &["exact", "prefix", "regex"],
    )?;
    if path.r#match != "regex" && !path.value.starts_with('/') {
        return Err(RuleError::RelativePath);
    }
    for header in &condition.headers {
        check_header_name(header.name.strip_prefix(':').unwrap_or(&header.name))?;
        let known = &["exact", "prefix", "suffix", "present", "regex"];
        check_comparison("Headers", &header.r#match, &header.value, known)?;
    }
    for parameter in &condition.query {
        if !(1..=1024).contains(&parameter.name.len()) {
            return Err(RuleError::QueryNameLength);
        }
        check_comparison(
            "Query",
            &parameter.r#match,
            &parameter.value,
            &["exact", "present", "regex"],
        )?;
    }
    Ok(())
}

fn check_comparison(
    field: &'static str,
    how: &str,
    value: &str,
    known: &'static [&'static str],
) -> Result<(), RuleError> {
    match (how, value) {
        _ if !known.contains(&how) => Err(RuleError::UnknownMatch {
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
fn check_filters(request: &Filters, response: &ResponseFilters) -> Result<(), RuleError> {
    if request.url_rewrite.path.contains(char::is_control) {
        return Err(RuleError::ControlCharacterInRewrite);
    }
    for change in request.headers.iter().chain(&response.headers) {
        let written = change.add.iter().chain(change.set.iter());
        let written = written.map(|(name, value)| (name, value.as_str()));
        for (name, value) in written.chain(change.remove.iter().map(|name| (name, ""))) {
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
