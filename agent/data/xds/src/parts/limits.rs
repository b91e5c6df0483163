//! `Limits` and `PassiveHealthCheck` as circuit breakers and outlier detection of a cluster.

use serde_json::{Value, json};

use crate::fields::{extend, seconds};
use crate::registration::UpstreamSettings;
use crate::values::{positive, unsigned};
use agent_entries::model::{Block, BlockFields as _, Limits, Nanos, PassiveHealthCheck};

/// Applies `Limits` and `PassiveHealthCheck` of an upstream to its cluster.
pub(crate) fn apply(cluster: &mut Value, limits: &Limits, check: &Block<PassiveHealthCheck>) {
    let thresholds = thresholds(limits);
    if thresholds != json!({}) {
        cluster["circuit_breakers"] = json!({"thresholds": [thresholds]});
    }
    cluster["outlier_detection"] = match check.get().map(normalized) {
        None => json!({}),
        Some(check) => json!({
            "interval": check.interval.get().map(seconds),
            "consecutive_5xx": positive(check.consecutive_5xx.unwrap_or(check.max_failures)),
            "enforcing_consecutive_5xx": check.enforcing_consecutive_5xx,
            "consecutive_gateway_failure": check.consecutive_gateway_failure,
            "enforcing_consecutive_gateway_failure": check.enforcing_consecutive_gateway_failure,
            "max_ejection_percent": check.max_ejection_percent,
            "base_ejection_time": check.base_ejection_time.and_then(Nanos::get).map(seconds),
        }),
    };
}

/// The thresholds of a circuit breaker, without those that are unset.
fn thresholds(limits: &Limits) -> Value {
    let mut thresholds = json!({});
    let given = json!({
        "max_connections": limits.max_connections.and_then(unsigned),
        "max_pending_requests": limits.max_pending_requests.and_then(unsigned),
        "max_requests": limits.max_concurrent_requests.and_then(unsigned),
    });
    extend(&mut thresholds, given);
    thresholds
}

/// Combines the limits that a gateway has for one service. The lowest of each limit and the first health check apply, and unset
/// fields are taken from `defaults`. A limit of 0 counts as unset.
pub(crate) fn of_gateway(own: &[&Limits], defaults: &Limits) -> UpstreamSettings {
    let lowest = |limit: fn(&Limits) -> Option<i64>| {
        let set = |limits: &Limits| limit(limits).and_then(count);
        let lowest = own.iter().filter_map(|limits| set(limits)).min();
        lowest.or(set(defaults))
    };
    let check = health_checks(own).next().unwrap_or_default();
    UpstreamSettings {
        limits: Limits {
            max_connections: lowest(|of| of.max_connections),
            max_pending_requests: lowest(|of| of.max_pending_requests),
            max_concurrent_requests: lowest(|of| of.max_concurrent_requests),
            passive_health_check: Block::default(),
        },
        passive_health_check: with_defaults(&check, &defaults.passive_health_check).into(),
        ..UpstreamSettings::default()
    }
}

/// Whether two upstreams have the same limits and health check.
pub(crate) fn are_equal(first: &UpstreamSettings, other: &UpstreamSettings) -> bool {
    let check = |settings: &UpstreamSettings| settings.passive_health_check.get().map(normalized);
    thresholds(&first.limits) == thresholds(&other.limits) && check(first) == check(other)
}

/// The health checks among these limits that set any field.
pub(crate) fn health_checks(all: &[&Limits]) -> impl Iterator<Item = PassiveHealthCheck> {
    all.iter()
        .map(|limits| normalized(&limits.passive_health_check))
        .filter(|check| check != PassiveHealthCheck::unset())
}

/// A health check with numbers of 32 bits, and without the values that count as unset.
fn normalized(check: &PassiveHealthCheck) -> PassiveHealthCheck {
    with_defaults(check, PassiveHealthCheck::unset())
}

/// As [`normalized`], with unset fields taken from `defaults`.
fn with_defaults(own: &PassiveHealthCheck, defaults: &PassiveHealthCheck) -> PassiveHealthCheck {
    let first = |field: fn(&PassiveHealthCheck) -> Option<i64>| field(own).or(field(defaults));
    let first_time = |field: fn(&PassiveHealthCheck) -> Option<Nanos>| {
        let set = |check| field(check).filter(|time| time.get().is_some());
        set(own).or(set(defaults))
    };
    PassiveHealthCheck {
        interval: first_time(|of| Some(of.interval)).unwrap_or_default(),
        max_failures: first(|of| count(of.max_failures)).unwrap_or_default(),
        enforcing_consecutive_5xx: first(|of| percent(of.enforcing_consecutive_5xx?)),
        enforcing_consecutive_gateway_failure: first(|of| {
            percent(of.enforcing_consecutive_gateway_failure?)
        }),
        consecutive_5xx: first(|of| count(of.consecutive_5xx?)),
        consecutive_gateway_failure: first(|of| count(of.consecutive_gateway_failure?)),
        max_ejection_percent: first(|of| percent(of.max_ejection_percent?)),
        base_ejection_time: first_time(|of| of.base_ejection_time),
    }
}

/// A count of 0 is unset.
fn count(number: i64) -> Option<i64> {
    positive(number).map(|count| count.get().into())
}

/// A percentage of 0 is set.
fn percent(number: i64) -> Option<i64> {
    unsigned(number).map(i64::from)
}
