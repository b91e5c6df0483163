//! Warnings for supported fields that have an unknown value or are overridden by another field. Consul rejects most of these
//! cases.

use serde_json::Value;

use super::places;
use crate::parts::rbac::METHODS;

/// Envoy's retry conditions for HTTP and gRPC.
const RETRY_ON: &str = "\
    5xx gateway-error reset reset-before-request connect-failure envoy-ratelimited retriable-4xx refused-stream \
    retriable-status-codes retriable-headers http3-post-connect-failure cancelled deadline-exceeded internal \
    resource-exhausted unavailable";

/// The fields with a fixed set of values, as (entry kind, path, known values).
#[rustfmt::skip]
const CHOICES: &[(&str, &str, &str)] = &[
    ("service-defaults", "Protocol", "tcp http http2 grpc"),
    ("service-defaults", "UpstreamConfig.Defaults.BalanceOutboundConnections", "exact_balance"),
    ("service-defaults", "UpstreamConfig.Overrides.*.BalanceOutboundConnections", "exact_balance"),
    ("service-defaults", "UpstreamConfig.Defaults.MeshGateway.Mode", "none local remote"),
    ("service-defaults", "UpstreamConfig.Overrides.*.MeshGateway.Mode", "none local remote"),
    ("proxy-defaults", "AccessLogs.Type", "stdout stderr file"),
    ("service-router", "Routes.*.Destination.RetryOn.*", RETRY_ON),
    ("http-route", "Rules.*.Filters.RetryFilter.RetryOn.*", RETRY_ON),
    ("http-route", "Rules.*.Services.*.Filters.RetryFilter.RetryOn.*", RETRY_ON),
    ("service-resolver", "LoadBalancer.HashPolicies.*.Field", "header cookie query_parameter"),
    ("service-intentions", "Sources.*.Permissions.*.HTTP.Methods.*", METHODS),
];

/// Whether the other settings in a block make one of its fields ineffective.
type Condition = fn(&Value) -> bool;

/// The fields that another setting can make ineffective, as (entry kind, path of the block, path of the field, condition,
/// warning).
#[rustfmt::skip]
const OVERRULED: &[(&str, &str, &str, Condition, &str)] = &[
    ("proxy-defaults", "AccessLogs", "Path", |logs| logs["Type"] != "file", "has no effect: set Type to file"),
    ("proxy-defaults", "AccessLogs", "TextFormat", |logs| logs["JSONFormat"].is_string(), "has no effect: remove JSONFormat"),
    ("service-resolver", "Failover.*", "Targets", |failover| failover["Datacenters"].is_array(), "has no effect: remove Datacenters"),
    ("service-resolver", "Failover.*", "Service|ServiceSubset", |failover| failover["Targets"].is_array() && failover["Datacenters"].is_null(), "has no effect: set it in Targets"),
    ("service-resolver", "LoadBalancer", "HashPolicies", |balancer| balancer["Policy"] != "ring_hash" && balancer["Policy"] != "maglev", "has no effect: set Policy to ring_hash or maglev"),
    ("service-resolver", "LoadBalancer", "RingHashConfig", |balancer| balancer["Policy"] != "ring_hash", "has no effect: set Policy to ring_hash"),
    ("service-resolver", "LoadBalancer", "LeastRequestConfig", |balancer| balancer["Policy"] != "least_request", "has no effect: set Policy to least_request"),
    ("service-resolver", "LoadBalancer.HashPolicies.*", "SourceIP", |policy| policy["Field"].is_string(), "has no effect on requests: move it to a hash policy without Field"),
    ("service-resolver", "LoadBalancer.HashPolicies.*", "FieldValue", |policy| policy["Field"].is_null(), "has no effect: set Field"),
    ("service-resolver", "LoadBalancer.HashPolicies.*", "CookieConfig", |policy| policy["Field"] != "cookie", "has no effect: set Field to cookie"),
    ("service-resolver", "LoadBalancer.HashPolicies.*.CookieConfig", "TTL", |cookie| cookie["Session"] == true, "has no effect: remove Session"),
    ("ingress-gateway", "Listeners.*", "Services.*.RequestHeaders|ResponseHeaders", |listener| listener["Protocol"] == "tcp", "has no effect on a tcp listener"),
    ("ingress-gateway", "Listeners.*.Services.*", "Hosts", |service| service["Name"] == "*", "routes to only one of the services that the wildcard matches: name the service"),
];

/// Returns a warning for each field with an unknown value.
pub(super) fn unknown(entry: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    for (_, path, known) in CHOICES.iter().filter(|row| entry["Kind"] == row.0) {
        for (place, value) in places(entry, path) {
            if !known.split(' ').any(|choice| value == choice) {
                // List only the first values, because the length of a warning is limited.
                let known = known.split(' ').take(9).collect::<Vec<_>>().join(", ");
                warnings.push(format!(
                    "{place} has the unknown value {value}: use one such as {known}"
                ));
            }
        }
    }
    if entry
        .get("Config")
        .is_some_and(|config| !config.is_object())
    {
        warnings.push("Config has no effect: make it an object".to_owned());
    }
    warnings
}

/// Returns a warning for each field that has no effect because of another field.
pub(super) fn overruled(entry: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    for (_, outer, inner, applies, effect) in OVERRULED.iter().filter(|row| entry["Kind"] == row.0)
    {
        for (place, block) in places(entry, outer) {
            if applies(block) {
                let fields = places(block, inner).into_iter();
                warnings.extend(fields.map(|(field, _)| format!("{place}.{field} {effect}")));
            }
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::entry_warnings;
    use agent_state::entries;

    #[test]
    fn warnings_name_the_field_and_how_to_fix_it() {
        let warnings = |policy: &str, field: &str| {
            let balancer =
                json!({"Policy": policy, "HashPolicies": [{"Field": field, "FieldValue": "a"}]});
            entry_warnings(&json!({"Kind": "service-resolver", "LoadBalancer": balancer}))
        };
        assert!(warnings("maglev", "header").is_empty());
        let expected = [
            "LoadBalancer.HashPolicies[0].Field has the unknown value \"Header\": use one such as header, cookie, query_parameter",
            "LoadBalancer.HashPolicies has no effect: set Policy to ring_hash or maglev",
        ];
        assert_eq!(warnings("random", "Header"), expected);
    }

    #[test]
    fn every_checked_field_path_exists_in_the_schema_of_its_entry_kind() {
        let schema = entries::field_paths();
        let choices = CHOICES.iter().map(|row| (row.0, row.1.to_owned()));
        let overruled = OVERRULED
            .iter()
            .map(|row| (row.0, format!("{}.{}", row.1, row.2)));
        for (kind, path) in choices.chain(overruled) {
            let first = path.split('|').next().unwrap().trim_end_matches(".*");
            let is_known = schema
                .iter()
                .any(|(of, field)| *of == kind && field.starts_with(first));
            assert!(is_known, "{path}");
        }
    }
}
