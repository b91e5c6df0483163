//! Warnings about values that are not among those that a field allows. Consul rejects most of these cases.

use serde_json::Value;

use super::place::{self, items};
use super::{Warnings, is_special_mode};
use crate::parts::rbac::METHODS;
use agent_entries::Entry;
use agent_entries::model::ServiceDefaults;

/// Envoy's retry conditions for HTTP and gRPC.
const RETRY_ON: &str = "\
    5xx gateway-error reset reset-before-request connect-failure envoy-ratelimited retriable-4xx refused-stream \
    retriable-status-codes retriable-headers http3-post-connect-failure cancelled deadline-exceeded internal \
    resource-exhausted unavailable";

/// Maximum number of known values in a warning, whose length is limited.
const EXAMPLES_MAX: usize = 9;

pub(super) fn check(entry: &Entry, warnings: &mut Warnings) {
    match entry {
        Entry::ServiceDefaults(defaults) => service_defaults(defaults, warnings),
        Entry::ProxyDefaults(defaults) => {
            warnings.choice(
                "AccessLogs.Type",
                &defaults.access_logs.r#type,
                "stdout stderr file",
            );
            let is_misshapen = !matches!(defaults.config, Value::Null | Value::Object(_));
            warnings.field("Config", is_misshapen, "has no effect: make it an object");
        }
        Entry::ServiceRouter(router) => {
            for (place, route) in items("Routes", &router.routes) {
                warnings.choices(
                    &format!("{place}.Destination.RetryOn"),
                    &route.destination.retry_on,
                    RETRY_ON,
                );
            }
        }
        Entry::HttpRoute(route) => {
            for (place, filters) in place::filters(route) {
                warnings.choices(
                    &format!("{place}.RetryFilter.RetryOn"),
                    &filters.retry_filter.retry_on,
                    RETRY_ON,
                );
            }
        }
        Entry::ServiceResolver(resolver) => {
            for (place, policy) in items(
                "LoadBalancer.HashPolicies",
                &resolver.load_balancer.hash_policies,
            ) {
                warnings.choice(
                    &format!("{place}.Field"),
                    &policy.field,
                    "header cookie query_parameter",
                );
            }
        }
        Entry::ServiceIntentions(intentions) => {
            for (place, permission) in place::permissions(intentions) {
                warnings.choices(
                    &format!("{place}.HTTP.Methods"),
                    &permission.http.methods,
                    METHODS,
                );
            }
        }
        _ => {}
    }
}

fn service_defaults(defaults: &ServiceDefaults, warnings: &mut Warnings) {
    warnings.choice("Protocol", &defaults.protocol, "tcp http http2 grpc");

    let upstreams = place::upstreams(&defaults.upstream_config);
    for (place, upstream) in &upstreams {
        let path = format!("{place}.BalanceOutboundConnections");
        warnings.choice(
            &path,
            &upstream.balance_outbound_connections,
            "exact_balance",
        );
    }
    for (place, upstream) in &upstreams {
        let mode = &upstream.mesh_gateway.mode;
        if is_special_mode(mode) {
            warnings.choice(
                &format!("{place}.MeshGateway.Mode"),
                mode,
                "none local remote",
            );
        }
    }
}

impl Warnings {
    /// Warns about a field that is set to none of the `known` values, which are separated by spaces.
    fn choice(&mut self, path: &str, value: &str, known: &str) {
        if value.is_empty() || known.split(' ').any(|choice| choice == value) {
            return;
        }
        let value = Value::from(value);
        let examples = Vec::from_iter(known.split(' ').take(EXAMPLES_MAX)).join(", ");
        self.0.push(format!(
            "{path} has the unknown value {value}: use one such as {examples}"
        ));
    }

    /// As [`Warnings::choice`], for each item of a list.
    fn choices(&mut self, path: &str, values: &[String], known: &str) {
        for (place, value) in items(path, values) {
            self.choice(&place, value, known);
        }
    }
}
