//! The block `telemetry`. Pure.
//!
//! As in Consul, an invalid address or rule is only a warning: a metrics problem must not prevent the agent from starting.

use std::net::Ipv6Addr;

use super::Machine;
use super::layer::TelemetryLayer;
use agent_metrics::{Filter, Format, Settings, Sink, SinkAddress};
use agent_types::duration::GoDuration;

/// Maximum length of a tag, in characters. Source: Datadog.
const TAG_CHARS_MAX: usize = 200;

pub(super) fn check(
    layer: &TelemetryLayer,
    machine: &Machine,
    warnings: &mut Vec<String>,
) -> Settings {
    let retention = layer.prometheus_retention_time;
    let prefix = layer.metrics_prefix.clone();
    let settings = Settings {
        host: (layer.disable_hostname != Some(true)).then(|| machine.hostname.clone()),
        prometheus: retention.is_some_and(|GoDuration(time)| !time.is_zero()),
        prefix: prefix.unwrap_or_else(|| Settings::default().prefix),
        filter: filter(layer, warnings),
        sinks: sinks(layer, warnings),
    };
    let Filter {
        allowed,
        blocked,
        blocks_others,
    } = &settings.filter;
    for (key, is_set) in [
        (
            "metrics_prefix",
            settings.prefix != Settings::default().prefix,
        ),
        ("prefix_filter", !allowed.is_empty() || !blocked.is_empty()),
        ("filter_default", *blocks_others),
    ] {
        if is_set {
            warnings.push(format!(
                "telemetry.{key} applies only to metrics that are pushed to a sink: unlike in Consul, it does not apply to /v1/agent/metrics"
            ));
        }
    }
    settings
}

fn filter(layer: &TelemetryLayer, warnings: &mut Vec<String>) -> Filter {
    let mut filter = Filter {
        blocks_others: layer.filter_default == Some(false),
        ..Filter::default()
    };
    for rule in &layer.prefix_filter {
        match rule.split_at_checked(1) {
            Some(("+", prefix)) => filter.allowed.push(prefix.to_owned()),
            Some(("-", prefix)) => filter.blocked.push(prefix.to_owned()),
            _ => warnings.push(format!(
                "telemetry.prefix_filter: the rule {rule:?} is ignored: it must begin with either '+' or '-'"
            )),
        }
    }
    filter
}

fn sinks(layer: &TelemetryLayer, warnings: &mut Vec<String>) -> Vec<Sink> {
    let tagged = Format::Tagged(tags(layer, warnings));
    let mut sinks = Vec::new();
    for (name, key, text, format) in [
        (
            "statsd",
            "statsd_address",
            &layer.statsd_address,
            Format::Plain,
        ),
        (
            "statsite",
            "statsite_address",
            &layer.statsite_address,
            Format::Plain,
        ),
        ("dogstatsd", "dogstatsd_addr", &layer.dogstatsd_addr, tagged),
    ] {
        let Some(text) = text.as_deref().filter(|text| !text.is_empty()) else {
            continue;
        };
        let address = match (name, text.strip_prefix("unix://")) {
            ("dogstatsd", Some(path)) => Some(SinkAddress::Unix(path.into())),
            ("statsite", _) => host_and_port(text).map(|(host, port)| SinkAddress::Tcp(host, port)),
            _ => host_and_port(text).map(|(host, port)| SinkAddress::Udp(host, port)),
        };
        match address {
            Some(address) => sinks.push(Sink { name, address, format }),
            None => warnings.push(format!(
                "telemetry.{key} is ignored: it must be HOST:PORT, such as \"127.0.0.1:8125\", not {text:?}"
            )),
        }
    }
    sinks
}

fn tags(layer: &TelemetryLayer, warnings: &mut Vec<String>) -> Vec<String> {
    let has_sink = layer
        .dogstatsd_addr
        .as_ref()
        .is_some_and(|text| !text.is_empty());
    if !has_sink && !layer.dogstatsd_tags.is_empty() {
        warnings.push(
            "telemetry.dogstatsd_tags has no effect here: set telemetry.dogstatsd_addr".into(),
        );
    }
    let is_valid = |tag: &String| {
        (1..=TAG_CHARS_MAX).contains(&tag.chars().count())
            && !tag.contains(|c: char| c.is_control() || c == '|')
    };
    let (valid, invalid): (Vec<_>, Vec<_>) =
        layer.dogstatsd_tags.iter().cloned().partition(is_valid);
    warnings.extend(invalid.iter().map(|tag| format!(
        "telemetry.dogstatsd_tags: the tag {tag:?} is ignored: it must have 1 to {TAG_CHARS_MAX} characters, without | and line breaks"
    )));
    valid
}

/// Splits `HOST:PORT`. As in Go, an empty host means localhost.
fn host_and_port(text: &str) -> Option<(String, u16)> {
    let (host, port) = text.trim().rsplit_once(':')?;
    let port: u16 = port.parse().ok().filter(|port| *port != 0)?;
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    let host = match host.strip_prefix('[') {
        Some(ip) => ip.strip_suffix(']')?.parse::<Ipv6Addr>().ok()?.to_string(),
        None if host.is_empty() => "127.0.0.1".to_owned(),
        None => host.chars().all(is_in_name).then(|| host.to_owned())?,
    };
    Some((host, port))
}

#[cfg(test)]
mod tests {
    use super::super::tests::load_with;
    use super::*;

    #[test]
    fn statsd_uses_udp_statsite_uses_tcp_and_dogstatsd_accepts_a_unix_socket() {
        let loaded = load_with(
            r#", "telemetry": {"statsd_address": ":8125", "statsite_address": "[::1]:9", "dogstatsd_addr": "unix:///d.sock"}"#,
        );
        let sinks = loaded.unwrap().config.telemetry.sinks;
        let addresses: Vec<_> = sinks.into_iter().map(|sink| sink.address).collect();
        let wanted = [
            SinkAddress::Udp("127.0.0.1".into(), 8125),
            SinkAddress::Tcp("::1".into(), 9),
            SinkAddress::Unix("/d.sock".into()),
        ];
        assert_eq!(addresses, wanted);
    }

    #[test]
    fn invalid_addresses_rules_and_tags_cause_warnings() {
        for (setting, wanted) in [
            (r#""statsd_address": "host""#, "it must be HOST:PORT"),
            (
                r#""statsd_address": "udp://host:1""#,
                "it must be HOST:PORT",
            ),
            (
                r#""statsite_address": "host:70000""#,
                "it must be HOST:PORT",
            ),
            (r#""metrics_prefix": "a""#, "not apply to /v1/agent/metrics"),
            (
                r#""prefix_filter": ["-a"]"#,
                "not apply to /v1/agent/metrics",
            ),
            (
                r#""filter_default": false"#,
                "not apply to /v1/agent/metrics",
            ),
            (r#""prefix_filter": ["ä"]"#, "must begin with either"),
            (r#""prefix_filter": [""]"#, "must begin with either"),
            (
                r#""dogstatsd_addr": "h:1", "dogstatsd_tags": ["a|b"]"#,
                "without |",
            ),
        ] {
            let loaded = load_with(&format!(r#", "telemetry": {{{setting}}}"#)).unwrap();
            assert_eq!(loaded.warnings.len(), 1, "{setting}");
            assert!(loaded.warnings[0].contains(wanted), "{:?}", loaded.warnings);
        }
    }
}
