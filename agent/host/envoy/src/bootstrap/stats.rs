//! Sinks and tags of Envoy's metrics. The tags have the same names as in Consul, because dashboards rely on them.

use std::ops::Range;
use std::time::Duration;

use serde_json::{Value, json};

use super::{EnvoyAddress, Settings, extension};
use crate::proxy_config::{InvalidKey, Problem, ProxyConfig, invalid};

/// The flush intervals that Envoy accepts.
const FLUSH_INTERVALS: Range<Duration> = Duration::from_millis(1)..Duration::from_secs(300);

/// Regular expression for one label of a dot-separated name.
const LABEL: &str = "[^.]+";

/// The labels in the name of an upstream cluster, each with the pattern around it:
/// `[HASH~][SUBSET.]SERVICE.NAMESPACE.[PARTITION.]DATACENTER.internal.TRUST_DOMAIN.consul`.
const CLUSTER_LABELS: [(&str, &str, &str); 8] = [
    ("custom_hash", "(?:", "~)?"),
    ("service_subset", "(?:", r"\.)?"),
    ("service", "", r"\."),
    ("namespace", "", r"\."),
    ("partition", "(?:", r"\.)?"),
    ("datacenter", "", ""),
    ("routing_type", r"\.", ""),
    ("trust_domain", r"\.", ""),
];

/// The labels in the stats prefix of an upstream listener: `upstream.SERVICE[.NAMESPACE][.PARTITION].DATACENTER`.
const LISTENER_LABELS: [(&str, &str, &str); 4] = [
    ("service", "", ""),
    ("namespace", r"(?:\.", ")?"),
    ("partition", r"(?:\.", ")?"),
    ("datacenter", r"\.", ""),
];

/// Builds `stats_sinks`.
pub(super) fn sinks(
    config: ProxyConfig<'_>,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Vec<Value>, InvalidKey> {
    let mut sinks = Vec::new();
    for (key, name, message) in [
        ("envoy_statsd_url", "statsd", "StatsdSink"),
        ("envoy_dogstatsd_url", "dog_statsd", "DogStatsdSink"),
    ] {
        let Some(url) = config.text(key)? else {
            continue;
        };
        let address = sink_address(url, env)
            .ok_or_else(|| invalid(key, Problem::NotSinkUrl(url.to_owned())))?;
        sinks.push(extension(
            &format!("envoy.stat_sinks.{name}"),
            &format!("envoy.config.metrics.v3.{message}"),
            json!({"address": address.to_json()}),
        ));
    }
    sinks.extend(config.objects("envoy_extra_stats_sinks_json")?);
    Ok(sinks)
}

/// Builds `stats_config`.
pub(super) fn config(settings: &Settings, config: ProxyConfig<'_>) -> Result<Value, InvalidKey> {
    if let Some(whole) = config.object("envoy_stats_config_json")? {
        return Ok(whole);
    }
    let mut fixed: Vec<(String, &str)> = Vec::new();
    for tag in config.texts("envoy_stats_tags")? {
        let (name, value) = tag.split_once('=').unwrap_or((tag, "1"));
        if name.is_empty() || value.is_empty() {
            return Err(invalid(
                "envoy_stats_tags",
                Problem::NotStatsTag(tag.to_owned()),
            ));
        }
        fixed.push((name.to_lowercase(), value));
    }
    for (name, value) in [
        ("local_cluster", settings.service.as_str()),
        ("consul.source.service", &settings.service),
        ("consul.source.namespace", "default"),
        ("consul.source.partition", "default"),
        ("consul.source.datacenter", &settings.datacenter),
    ] {
        if !value.is_empty() && fixed.iter().all(|(own, _)| own != name) {
            fixed.push((name.to_owned(), value));
        }
    }

    let mut extracted = cluster_tags("consul.destination", "(?:passthrough~)?");
    extracted.extend(listener_tags());
    if settings.has_deprecated_tags {
        let deprecated = cluster_tags("consul", "").into_iter();
        extracted.extend(deprecated.filter(|(name, _)| name != "consul.partition"));
    }

    let fixed = fixed.into_iter();
    let fixed = fixed.map(|(name, value)| json!({"tag_name": name, "fixed_value": value}));
    let extracted = extracted.into_iter();
    let extracted = extracted.map(|(name, regex)| json!({"tag_name": name, "regex": regex}));
    let tags: Vec<Value> = fixed.chain(extracted).collect();
    Ok(json!({"stats_tags": tags, "use_all_default_tags": true}))
}

/// Builds `stats_flush_interval` as a protobuf duration, in seconds.
pub(super) fn flush_interval(config: ProxyConfig<'_>) -> Result<Option<String>, InvalidKey> {
    const KEY: &str = "envoy_stats_flush_interval";
    let Some(text) = config.text(KEY)? else {
        return Ok(None);
    };
    match agent_types::duration::parse(text) {
        Ok(interval) if FLUSH_INTERVALS.contains(&interval) => {
            Ok(Some(format!("{}s", interval.as_secs_f64())))
        }
        _ => Err(invalid(KEY, Problem::NotFlushInterval(text.to_owned()))),
    }
}

/// Parses the address in a sink's URL. `$NAME` expands to a whole URL; inside a URL, only `HOST_IP` is expanded.
fn sink_address(url: &str, env: &dyn Fn(&str) -> Option<String>) -> Option<EnvoyAddress> {
    let url = match url.strip_prefix('$') {
        Some(name) => env(name.trim_start_matches('{').trim_end_matches('}'))?,
        None => {
            let ip = env("HOST_IP").unwrap_or_default();
            url.replace("${HOST_IP}", &ip).replace("$HOST_IP", &ip)
        }
    };
    match url.split_once("://")? {
        ("udp", address) => {
            let address = address.trim_end_matches('/').parse().ok()?;
            Some(EnvoyAddress::Socket(address))
        }
        ("unix", path) if !path.is_empty() => Some(EnvoyAddress::Pipe(path.to_owned())),
        _ => None,
    }
}

/// Names and regular expressions of the tags that are extracted from a cluster's name. Envoy removes the first capture group from
/// the metric name, and uses the second as the tag's value.
fn cluster_tags(prefix: &str, skipped: &str) -> Vec<(String, String)> {
    let tag = |name: &str, cluster: String| {
        let regex = format!(r"^cluster\.{skipped}({cluster}\.consul\.)");
        (format!("{prefix}.{name}"), regex)
    };
    let (target, rest) = CLUSTER_LABELS.split_at(6);
    let mut tags = Vec::new();
    for (name, ..) in CLUSTER_LABELS {
        let cluster = match name {
            // A cluster name has the partition and datacenter at these positions only if its routing type is `internal`, so
            // require that type.
            "partition" | "datacenter" => {
                format!(r"{}\.internal[^.]*\.{LABEL}", pattern(target, name))
            }
            _ => pattern(&CLUSTER_LABELS, name),
        };
        tags.push(tag(name, cluster));
    }
    let target = pattern(target, "");
    let rest = pattern(rest, "");
    tags.push(tag("target", format!("({target}){rest}")));
    tags.push(tag("full_target", format!("({target}{rest})")));
    tags
}

fn listener_tags() -> impl Iterator<Item = (String, String)> {
    LISTENER_LABELS.into_iter().map(|(name, ..)| {
        let listener = pattern(&LISTENER_LABELS, name);
        let regex = format!(r"^(?:tcp|http)\.upstream\.({listener}\.)");
        (format!("consul.upstream.{name}"), regex)
    })
}

/// Builds the regular expression for these labels, with a capture group around the label named `captured`.
fn pattern(labels: &[(&str, &str, &str)], captured: &str) -> String {
    let label_pattern = |(name, before, after): &(&str, &str, &str)| {
        if *name == captured {
            format!("{before}({LABEL}){after}")
        } else {
            format!("{before}{LABEL}{after}")
        }
    };
    labels.iter().map(label_pattern).collect()
}
