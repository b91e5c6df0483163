//! Validation of settings that proxies pass to Envoy.

use serde_json::Value;

use super::{ValidationError, number, one_of, text};

pub(super) fn upstream(what: &str, upstream: &Value) -> Result<(), ValidationError> {
    passive_health_check(upstream.get("PassiveHealthCheck"))?;
    upstream_limits(&format!("{what}.Limits"), upstream.get("Limits"))
}

pub(super) fn passive_health_check(check: Option<&Value>) -> Result<(), ValidationError> {
    const PERCENTAGES: [(&str, &str); 3] = [
        ("EnforcingConsecutive5xx", "enforcing_consecutive_5xx"),
        (
            "EnforcingConsecutiveGatewayFailure",
            "enforcing_consecutive_gateway_failure",
        ),
        ("MaxEjectionPercent", "max_ejection_percent"),
    ];
    const COUNTS: [(&str, &str); 3] = [
        ("MaxFailures", "max_failures"),
        ("Consecutive5xx", "consecutive_5xx"),
        ("ConsecutiveGatewayFailure", "consecutive_gateway_failure"),
    ];
    let Some(check) = check else {
        return Ok(());
    };
    for (name, key) in PERCENTAGES {
        if !(0..=100).contains(&number(check, name)) {
            return Err(ValidationError::HealthCheckPercentage { key });
        }
    }
    for (name, key) in COUNTS {
        if u32::try_from(number(check, name)).is_err() {
            return Err(ValidationError::HealthCheckCount { key });
        }
    }
    Ok(())
}

pub(super) fn upstream_limits(what: &str, limits: Option<&Value>) -> Result<(), ValidationError> {
    for name in [
        "MaxConnections",
        "MaxPendingRequests",
        "MaxConcurrentRequests",
    ] {
        if limits.is_some_and(|limits| number(limits, name) < 0) {
            return Err(ValidationError::NegativeLimit {
                path: what.to_owned(),
                name,
            });
        }
    }
    passive_health_check(limits.and_then(|limits| limits.get("PassiveHealthCheck")))
}

/// Checks the range of `MaxRequestHeadersKB`. Envoy rejects a listener with a value outside it.
pub(super) fn max_request_headers(what: &str, fields: &Value) -> Result<(), ValidationError> {
    let size = fields.get("MaxRequestHeadersKB").and_then(Value::as_i64);
    match size {
        None | Some(1..=8192) => Ok(()),
        Some(size) => Err(ValidationError::RequestHeadersSize {
            path: what.to_owned(),
            size,
        }),
    }
}

/// Validates the request normalization options of the `mesh` entry against Envoy's values.
pub(super) fn mesh(fields: &Value) -> Result<(), ValidationError> {
    let Some(options) = fields.pointer("/HTTP/Incoming/RequestNormalization") else {
        return Ok(());
    };
    let check = |name: &str, allowed: &[&'static str]| {
        let what = format!("HTTP.Incoming.RequestNormalization.{name}");
        one_of(&what, text(options, name), allowed)
    };
    check(
        "PathWithEscapedSlashesAction",
        &[
            "",
            "IMPLEMENTATION_SPECIFIC_DEFAULT",
            "KEEP_UNCHANGED",
            "REJECT_REQUEST",
            "UNESCAPE_AND_REDIRECT",
            "UNESCAPE_AND_FORWARD",
        ],
    )?;
    check(
        "HeadersWithUnderscoresAction",
        &["", "ALLOW", "REJECT_REQUEST", "DROP_HEADER"],
    )
}
