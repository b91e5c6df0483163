//! Validation of settings that proxies pass to Envoy.

use super::{ValidationError, one_of, port};
use crate::Kind;
use crate::model::{
    Limits, Mesh, MeshGateway, PassiveHealthCheck, ProxyDefaults, ServiceDefaults, Upstream,
};

pub(super) fn proxy_defaults(defaults: &ProxyDefaults) -> Result<(), ValidationError> {
    modes(
        &defaults.mesh_gateway,
        &defaults.mode,
        &defaults.mutual_tls_mode,
    )
}

pub(super) fn service_defaults(defaults: &ServiceDefaults) -> Result<(), ValidationError> {
    modes(
        &defaults.mesh_gateway,
        &defaults.mode,
        &defaults.mutual_tls_mode,
    )?;
    let balance = &defaults.balance_inbound_connections;
    if !matches!(balance.as_str(), "" | "exact_balance") {
        return Err(ValidationError::InvalidInboundBalance {
            balance: balance.clone(),
        });
    }
    if let Some(destination) = defaults.destination.get() {
        if destination.addresses.is_empty() {
            return Err(ValidationError::DestinationWithoutAddress);
        }
        port("Destination", destination.port)?;
    }
    max_request_headers(
        Kind::ServiceDefaults.as_str(),
        defaults.max_request_headers_kb,
    )?;

    let upstreams = &*defaults.upstream_config;
    upstream("UpstreamConfig.Defaults", &upstreams.defaults)?;
    for (index, settings) in upstreams.overrides.iter().enumerate() {
        if settings.name.is_empty() {
            return Err(ValidationError::OverrideWithoutName { index });
        }
        upstream(&format!("UpstreamConfig.Overrides[{index}]"), settings)?;
    }
    if !upstreams.defaults.name.is_empty() {
        return Err(ValidationError::UpstreamDefaultsWithName);
    }
    Ok(())
}

/// Validates the request normalization options of the `mesh` entry against Envoy's values.
pub(super) fn mesh(mesh: &Mesh) -> Result<(), ValidationError> {
    let options = &*mesh.http.incoming.request_normalization;
    one_of(
        "HTTP.Incoming.RequestNormalization.PathWithEscapedSlashesAction",
        &options.path_with_escaped_slashes_action,
        &[
            "",
            "IMPLEMENTATION_SPECIFIC_DEFAULT",
            "KEEP_UNCHANGED",
            "REJECT_REQUEST",
            "UNESCAPE_AND_REDIRECT",
            "UNESCAPE_AND_FORWARD",
        ],
    )?;
    one_of(
        "HTTP.Incoming.RequestNormalization.HeadersWithUnderscoresAction",
        &options.headers_with_underscores_action,
        &["", "ALLOW", "REJECT_REQUEST", "DROP_HEADER"],
    )
}

pub(super) fn passive_health_check(check: &PassiveHealthCheck) -> Result<(), ValidationError> {
    for (key, percent) in [
        ("enforcing_consecutive_5xx", check.enforcing_consecutive_5xx),
        (
            "enforcing_consecutive_gateway_failure",
            check.enforcing_consecutive_gateway_failure,
        ),
        ("max_ejection_percent", check.max_ejection_percent),
    ] {
        if !matches!(percent, None | Some(0..=100)) {
            return Err(ValidationError::HealthCheckPercentage { key });
        }
    }
    for (key, count) in [
        ("max_failures", Some(check.max_failures)),
        ("consecutive_5xx", check.consecutive_5xx),
        (
            "consecutive_gateway_failure",
            check.consecutive_gateway_failure,
        ),
    ] {
        if count.is_some_and(|count| u32::try_from(count).is_err()) {
            return Err(ValidationError::HealthCheckCount { key });
        }
    }
    Ok(())
}

pub(super) fn upstream_limits(path: &str, limits: &Limits) -> Result<(), ValidationError> {
    for (name, limit) in [
        ("MaxConnections", limits.max_connections),
        ("MaxPendingRequests", limits.max_pending_requests),
        ("MaxConcurrentRequests", limits.max_concurrent_requests),
    ] {
        if limit.is_some_and(i64::is_negative) {
            return Err(ValidationError::NegativeLimit {
                path: path.to_owned(),
                name,
            });
        }
    }
    passive_health_check(&limits.passive_health_check)
}

/// Checks the range of `MaxRequestHeadersKB`. Envoy rejects a listener with a value outside it.
pub(super) fn max_request_headers(path: &str, size: Option<i64>) -> Result<(), ValidationError> {
    match size {
        None | Some(1..=8192) => Ok(()),
        Some(size) => Err(ValidationError::RequestHeadersSize {
            path: path.to_owned(),
            size,
        }),
    }
}

fn modes(gateway: &MeshGateway, proxy: &str, mutual_tls: &str) -> Result<(), ValidationError> {
    one_of(
        "MeshGateway.Mode",
        &gateway.mode,
        &["", "none", "local", "remote"],
    )?;
    one_of("Mode", proxy, &["", "direct", "transparent"])?;
    one_of("MutualTLSMode", mutual_tls, &["", "strict", "permissive"])
}

fn upstream(path: &str, upstream: &Upstream) -> Result<(), ValidationError> {
    passive_health_check(&upstream.passive_health_check)?;
    upstream_limits(&format!("{path}.Limits"), &upstream.limits)
}
