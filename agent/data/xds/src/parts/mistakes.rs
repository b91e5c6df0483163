//! Detects config entry values that would make Envoy reject a whole resource, including the parts that serve other services.
//!
//! Such values are omitted. The functions that return messages are used both for warnings when an entry is written and for the
//! proxy's log.

use serde_json::{Value, json};

use crate::fields::Fields as _;
use crate::values::{non_empty, positive};
use agent_entries::chain::Chain;
use agent_entries::envoy_syntax::{check_header_change, check_regex, is_one_line, variables};
use agent_entries::model::{
    AccessLogs, HashPolicy, HeaderMatch, HeaderModifiers, HttpPermission, LoadBalancer,
    QueryParamMatch, Route, Split,
};

/// Envoy's limits and defaults.
const PARAMETER_BYTES_MAX: usize = 1024;
const RING_SIZE_MAX: u32 = 8 << 20;
const RING_SIZE_DEFAULT: u32 = 1024;

/// Variables that every supported Envoy has, besides `REQ` and `RESP` with a header.
const COMMON_VARIABLES: [&str; 10] = [
    "DOWNSTREAM_LOCAL_ADDRESS",
    "DOWNSTREAM_LOCAL_PORT",
    "DOWNSTREAM_PEER_URI_SAN",
    "DOWNSTREAM_REMOTE_ADDRESS",
    "DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT",
    "HOSTNAME",
    "PROTOCOL",
    "REQUESTED_SERVER_NAME",
    "START_TIME",
    "UPSTREAM_REMOTE_ADDRESS",
];

/// The reason why Envoy would reject the `HTTP` block of a permission, if there is one.
pub(crate) fn in_permission(http: &HttpPermission) -> Option<String> {
    in_match(&http.path_regex, &http.header, &[])
}

fn in_match(
    path_regex: &str,
    headers: &[HeaderMatch],
    parameters: &[QueryParamMatch],
) -> Option<String> {
    let mut patterns = headers
        .iter()
        .map(|header| header.regex.as_str())
        .chain(parameters.iter().map(|parameter| parameter.regex.as_str()))
        .chain([path_regex])
        .filter_map(non_empty);
    let invalid = patterns.find_map(|pattern| {
        let why = check_regex(pattern).err()?;
        Some(format!(
            "{pattern:?} is not a valid regular expression: {why}"
        ))
    });
    let has_bad_name = headers.iter().any(|header| !is_one_line(&header.name))
        || parameters
            .iter()
            .any(|param| param.name.len() > PARAMETER_BYTES_MAX);
    invalid.or_else(|| {
        has_bad_name.then(|| "the name of a header or query parameter is not valid".to_owned())
    })
}

/// The reason why this route of a router has to be omitted, if there is one.
pub(crate) fn in_route(route: &Route) -> Option<String> {
    let http = &route.r#match.http;
    if is_one_line(&route.destination.prefix_rewrite) {
        in_match(&http.path_regex, &http.header, &http.query_param)
    } else {
        Some("its PrefixRewrite has a line break".to_owned())
    }
}

/// Whether a hash policy lacks a valid header, cookie or parameter name, and is therefore omitted.
pub(crate) fn lacks_name(policy: &HashPolicy) -> bool {
    let needs_name = matches!(&*policy.field, "header" | "cookie" | "query_parameter");
    needs_name && (policy.field_value.is_empty() || !is_one_line(&policy.field_value))
}

/// Whether an address of a `Destination` is an IP address, or a host name without a wildcard or port.
pub(crate) fn is_address(address: &str) -> bool {
    address.parse::<std::net::IpAddr>().is_ok()
        || !address.is_empty() && !address.contains(['*', ':']) && is_one_line(address)
}

/// Whether Envoy would interpret this resource name as a wildcard or a URL, which makes it reject the other resources of that
/// type.
pub(crate) fn is_reserved(name: &str) -> bool {
    name == "*" || name.starts_with("xdstp:")
}

/// Whether Envoy would reject a listener that matches this server name.
pub(crate) fn has_partial_wildcard(name: &str) -> bool {
    name.contains('*') && !name.starts_with("*.")
}

/// Whether a name is valid both in a `Host` header and in a certificate.
pub(crate) fn is_host(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && byte != b'/')
}

pub(crate) fn of_routes<'a>(routes: impl Iterator<Item = &'a Route>) -> Vec<String> {
    let of_route = |(at, route): (usize, &Route)| match in_route(route) {
        Some(why) => vec![format!("Routes[{at}] is left out, because {why}")],
        None => of_headers(
            &format!("Routes[{at}].Destination"),
            &route.destination.request_headers,
            &route.destination.response_headers,
        ),
    };
    routes.enumerate().flat_map(of_route).collect()
}

pub(crate) fn of_splits<'a>(splits: impl Iterator<Item = &'a Split>) -> Vec<String> {
    let of_split = |(at, split): (usize, &Split)| {
        of_headers(
            &format!("Splits[{at}]"),
            &split.request_headers,
            &split.response_headers,
        )
    };
    splits.enumerate().flat_map(of_split).collect()
}

pub(crate) fn of_headers(
    place: &str,
    request: &HeaderModifiers,
    response: &HeaderModifiers,
) -> Vec<String> {
    let mut found = Vec::new();
    for (field, changes) in [("RequestHeaders", request), ("ResponseHeaders", response)] {
        let written = changes.add.iter().chain(changes.set.iter());
        let written = written.map(|(name, value)| (name, value.as_str()));
        let all = written.chain(changes.remove.iter().map(|name| (name, "")));
        let reasons = all.filter_map(|(name, value)| check_header_change(name, value).err());
        found.extend(reasons.map(|why| {
            format!("{place}.{field} has an invalid header modifier, which is ignored: {why}")
        }));
    }
    found
}

pub(crate) fn of_balancer(balancer: &LoadBalancer) -> Vec<String> {
    let policies = balancer.hash_policies.iter().enumerate();
    let mut found: Vec<String> = policies
        .filter(|(_, policy)| lacks_name(policy))
        .map(|(at, _)| format!("LoadBalancer.HashPolicies[{at}] is left out: set its FieldValue"))
        .collect();
    let ring = &balancer.ring_hash_config;
    let min = positive(ring.minimum_ring_size).map_or(RING_SIZE_DEFAULT, u32::from);
    let max = positive(ring.maximum_ring_size).map_or(RING_SIZE_MAX, u32::from);
    let choices = balancer.least_request_config.choice_count;
    let remedy = match balancer.policy.as_str() {
        "ring_hash" if min > max || max > RING_SIZE_MAX => {
            format!("MaximumRingSize must be between MinimumRingSize ({min}) and {RING_SIZE_MAX}")
        }
        "least_request" if choices == 1 => "ChoiceCount must be at least 2".to_owned(),
        _ => return found,
    };
    found.push(format!(
        "the LoadBalancer settings make Envoy reject the clusters of this service: {remedy}"
    ));
    found
}

/// The mistakes in the entries that a chain was compiled from.
pub(crate) fn of_chain(chain: &Chain) -> impl Iterator<Item = String> {
    let found = chain.nodes.values().flat_map(|node| {
        let routes = of_routes(node.routes.iter().map(|step| &step.definition));
        let splits = of_splits(node.splits.iter().map(|split| &split.definition));
        [routes, splits, of_balancer(&node.load_balancer)].concat()
    });
    found.map(|mistake| {
        format!(
            "in the discovery chain of {:?}, {mistake}",
            chain.service_name
        )
    })
}

/// Why access logs are off, if they are enabled but cannot be written.
pub(crate) fn in_logs(logs: &AccessLogs) -> Option<&'static str> {
    let text = non_empty(&logs.text_format);
    if logs.enabled && logs.r#type == "file" && logs.path.is_empty() {
        return Some("AccessLogs has no effect: set its Path");
    }
    let uses_text = logs.enabled && logs.json_format.is_empty();
    (uses_text && text.is_some_and(|text| variables(text).is_none()))
        .then_some("AccessLogs has no effect: write `%%` for `%` in its TextFormat")
}

/// Removes the parts of a route configuration that only Envoy can validate: routes whose regular expressions use Unicode classes
/// or quoting, and headers with uncommon variables.
pub(crate) fn remove_doubtful(value: &mut Value) {
    if let Some(Value::Array(routes)) = value.get_mut("routes") {
        routes.retain(|route| !has_doubtful_regex(&route["match"]));
    }
    for of in ["request", "response"] {
        let Some(Value::Array(added)) = value.get_mut(format!("{of}_headers_to_add")) else {
            continue;
        };
        let is_doubtful =
            |option: &mut Value| has_uncommon_variable(option["header"].text("value"));
        let doubtful: Vec<Value> = added.extract_if(.., is_doubtful).collect();
        for option in doubtful
            .iter()
            .filter(|option| option["append_action"] == super::route::SET)
        {
            super::route::append(
                value,
                &format!("{of}_headers_to_remove"),
                json!(option["header"]["key"]),
            );
        }
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_doubtful),
        Value::Object(fields) => fields.values_mut().for_each(remove_doubtful),
        _ => {}
    }
}

fn has_doubtful_regex(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_doubtful_regex),
        Value::Object(fields) => {
            [r"\p", r"\P", r"\Q"]
                .iter()
                .any(|escape| value.text("regex").contains(escape))
                || fields.values().any(has_doubtful_regex)
        }
        _ => false,
    }
}

fn has_uncommon_variable(format: &str) -> bool {
    let is_common = |variable: &&str| match variable.split_once('(') {
        Some(("REQ" | "RESP", header)) => header.len() > 1 && header.matches('?').count() < 2,
        _ => COMMON_VARIABLES.contains(variable),
    };
    !variables(format).is_some_and(|all| all.iter().all(is_common))
}
