//! Replaces configuration values that are valid in Consul but that this agent cannot use. Pure.
//!
//! A value is replaced only if the result is no less safe than in Consul. Each replacement causes a warning.

use std::ops::RangeInclusive;

use serde_json::json;

use super::build::{HOUR, MILLISECOND, REQUEST_BYTES_MAX};
use super::layer::{Layer, Number};
use agent_types::duration::GoDuration;

/// Replaces the unusable values of the merged settings.
pub(super) fn apply(layer: &mut Layer, warnings: &mut Vec<String>) {
    // Unset zero values first; otherwise the later steps would raise them to their minimum.
    unset_zero_numbers(layer, warnings);
    unset_zero_durations(layer, warnings);

    clamp_numbers(layer, warnings);
    raise_reconnect_timeouts(layer, warnings);
    raise_tls_versions(layer, warnings);
    remove_empty_checks(layer, warnings);
    remove_invalid_headers(layer, warnings);
}

fn unset_zero_numbers(layer: &mut Layer, warnings: &mut Vec<String>) {
    #[rustfmt::skip]
    let settings = [
        ("dns_config.udp_answer_limit", &mut layer.dns_config.udp_answer_limit),
        ("gossip_lan.suspicion_mult", &mut layer.gossip_lan.suspicion_mult),
        ("gossip_wan.suspicion_mult", &mut layer.gossip_wan.suspicion_mult),
        ("limits.kv_max_value_size", &mut layer.limits.kv_max_value_size),
        ("limits.txn_max_req_len", &mut layer.limits.txn_max_req_len),
        ("raft_snapshot_threshold", &mut layer.raft_snapshot_threshold),
        ("raft_trailing_logs", &mut layer.raft_trailing_logs),
    ];
    for (key, value) in settings {
        if value.take_if(|Number(number)| *number == 0).is_some() {
            warnings.push(format!("{key} cannot be 0, so the default is used"));
        }
    }
}

fn unset_zero_durations(layer: &mut Layer, warnings: &mut Vec<String>) {
    #[rustfmt::skip]
    let settings = [
        ("autopilot.last_contact_threshold", &mut layer.autopilot.last_contact_threshold),
        ("default_query_time", &mut layer.default_query_time),
        ("dns_config.recursor_timeout", &mut layer.dns_config.recursor_timeout),
        ("gossip_lan.gossip_interval", &mut layer.gossip_lan.gossip_interval),
        ("gossip_lan.probe_interval", &mut layer.gossip_lan.probe_interval),
        ("gossip_lan.probe_timeout", &mut layer.gossip_lan.probe_timeout),
        ("gossip_wan.gossip_interval", &mut layer.gossip_wan.gossip_interval),
        ("gossip_wan.probe_interval", &mut layer.gossip_wan.probe_interval),
        ("gossip_wan.probe_timeout", &mut layer.gossip_wan.probe_timeout),
        ("limits.https_handshake_timeout", &mut layer.limits.https_handshake_timeout),
        ("limits.rpc_handshake_timeout", &mut layer.limits.rpc_handshake_timeout),
        ("max_query_time", &mut layer.max_query_time),
        ("reconnect_timeout", &mut layer.reconnect_timeout),
        ("reconnect_timeout_wan", &mut layer.reconnect_timeout_wan),
        ("retry_interval", &mut layer.retry_interval),
        ("retry_interval_wan", &mut layer.retry_interval_wan),
        ("session_ttl_min", &mut layer.session_ttl_min),
    ];
    for (key, value) in settings {
        if value.take_if(|time| time.0 < MILLISECOND).is_some() {
            warnings.push(format!("{key} is below 1ms, so the default is used"));
        }
    }
}

fn clamp_numbers(layer: &mut Layer, warnings: &mut Vec<String>) {
    // For these limits, Consul treats a negative number like 0.
    const NOT_NEGATIVE: RangeInclusive<i64> = 0..=i64::MAX;
    // Only clamp the upper bound. Values that are too low are rejected later by the validation.
    let up_to = |max: i64| i64::MIN..=max;

    #[rustfmt::skip]
    let settings = [
        ("check_output_max_size", &mut layer.check_output_max_size, up_to(REQUEST_BYTES_MAX)),
        ("dns_config.a_record_limit", &mut layer.dns_config.a_record_limit, up_to(u16::MAX.into())),
        ("dns_config.udp_answer_limit", &mut layer.dns_config.udp_answer_limit, up_to(u16::MAX.into())),
        ("http_config.max_header_bytes", &mut layer.http_config.max_header_bytes, NOT_NEGATIVE),
        ("limits.http_max_conns_per_client", &mut layer.limits.http_max_conns_per_client, NOT_NEGATIVE),
        ("limits.kv_max_value_size", &mut layer.limits.kv_max_value_size, up_to(REQUEST_BYTES_MAX)),
        ("limits.rpc_max_conns_per_client", &mut layer.limits.rpc_max_conns_per_client, NOT_NEGATIVE),
        ("limits.txn_max_req_len", &mut layer.limits.txn_max_req_len, up_to(REQUEST_BYTES_MAX)),
        ("log_rotate_bytes", &mut layer.log_rotate_bytes, NOT_NEGATIVE),
        ("retry_max", &mut layer.retry_max, NOT_NEGATIVE),
        ("retry_max_wan", &mut layer.retry_max_wan, NOT_NEGATIVE),
    ];
    for (key, value, range) in settings {
        if let Some(Number(number)) = value
            && !range.contains(number)
        {
            let nearest = (*number).clamp(*range.start(), *range.end());
            warnings.push(format!("{key} cannot be {number}, so {nearest} is used"));
            *number = nearest;
        }
    }
}

/// Raises reconnect timeouts below 8 hours to 8 hours. Consul documents that minimum, but does not enforce it.
fn raise_reconnect_timeouts(layer: &mut Layer, warnings: &mut Vec<String>) {
    for (key, value) in [
        ("reconnect_timeout", &mut layer.reconnect_timeout),
        ("reconnect_timeout_wan", &mut layer.reconnect_timeout_wan),
    ] {
        if let Some(GoDuration(time)) = value
            && *time < HOUR * 8
        {
            warnings.push(format!("{key} is below the minimum, so 8h is used"));
            *time = HOUR * 8;
        }
    }
}

fn raise_tls_versions(layer: &mut Layer, warnings: &mut Vec<String>) {
    const INSECURE: [&str; 4] = ["tlsv1_0", "tlsv1_1", "tls10", "tls11"];

    for (name, block) in [
        ("defaults", &mut layer.tls.defaults),
        ("grpc", &mut layer.tls.grpc),
        ("https", &mut layer.tls.https),
        ("internal_rpc", &mut layer.tls.internal_rpc),
    ] {
        if let Some(version) = &mut block.tls_min_version
            && INSECURE.contains(&version.to_ascii_lowercase().as_str())
        {
            warnings.push(format!(
                "tls.{name}.tls_min_version: {version} is not supported, because it is not secure: TLSv1_2 is used"
            ));
            *version = "TLSv1_2".to_owned();
        }
    }
}

/// Removes the empty `check {}` that templates generate for a service without a check.
fn remove_empty_checks(layer: &mut Layer, warnings: &mut Vec<String>) {
    for service in layer.service.iter_mut().chain(&mut layer.services) {
        if service.raw.0["check"] == json!({})
            && let Some(fields) = service.raw.0.as_object_mut()
        {
            fields.shift_remove("check");
            let name = &service.raw.0["name"];
            warnings.push(format!(
                "service {name} has an empty check, which is skipped"
            ));
        }
    }
}

/// Removes invalid response headers, which would corrupt every response. As in Consul, line breaks in a value become spaces,
/// so that a content security policy of several lines is still sent.
fn remove_invalid_headers(layer: &mut Layer, warnings: &mut Vec<String>) {
    let is_token = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c);
    layer.http_config.response_headers.retain(|name, value| {
        *value = value.trim_end_matches(['\r', '\n']).replace(['\r', '\n'], " ");
        let has_valid_name = !name.is_empty() && name.chars().all(is_token);
        let has_valid_value = value.chars().all(|c| !c.is_control() || c == '\t');
        let is_valid = has_valid_name && has_valid_value;
        if !is_valid {
            warnings.push(format!(
                "http_config.response_headers: {name:?} is not sent, because its name or value has characters that HTTP forbids"
            ));
        }
        is_valid
    });
}

#[cfg(test)]
mod tests {
    use crate::Loaded;
    use crate::testing::load_text;

    fn load(text: &str) -> Loaded {
        load_text("a.hcl", &format!("data_dir = \"/d\"\n{text}")).expect(text)
    }

    #[test]
    fn null_counts_as_missing_in_maps_and_lists() {
        let json = r#"{"data_dir": "/d", "node_meta": {"a": null}, "retry_join": [null, "a"]}"#;
        let with_nulls = load_text("a.json", json).unwrap();
        assert_eq!(with_nulls.config, load(r#"retry_join = ["a"]"#).config);
    }

    #[test]
    fn unusable_values_are_replaced_with_a_warning() {
        #[rustfmt::skip]
        let cases = [
            ("raft_trailing_logs = 0", ""),
            ("limits { kv_max_value_size = 0 }", ""),
            ("limits { kv_max_value_size = 99000000 }", "limits { kv_max_value_size = 16777216 }"),
            ("limits { http_max_conns_per_client = -1 }", "limits { http_max_conns_per_client = 0 }"),
            (r#"max_query_time = "0s""#, ""),
            (r#"default_query_time = "11m""#, r#"default_query_time = "10m""#),
            (r#"reconnect_timeout = "0s""#, ""),
            (r#"reconnect_timeout = "1h""#, r#"reconnect_timeout = "8h""#),
            (r#"gossip_lan { probe_timeout = "1s" }"#, ""),
            (r#"tls { https { tls_min_version = "TLSv1_1" } }"#, ""),
            (r#"node_name = """#, ""),
            (r#"http_config { response_headers { "a b" = "c" } }"#, ""),
            (r#"http_config { response_headers { A = "b\u0000" E = "f\nG: h\n" } }"#, r#"http_config { response_headers { E = "f G: h" } }"#),
            (r#"retry_join = ["", "a"]"#, r#"retry_join = ["a"]"#),
            (r#"service { name = "a" check {} }"#, r#"service { name = "a" }"#),
            (r#"services = [{ name = "a" }, { name = "a" }]"#, r#"service { name = "a" }"#),
            (r#"checks = [{ name = "a" ttl = "1m" }, { name = "a" ttl = "1m" }]"#, r#"check { name = "a" ttl = "1m" }"#),
        ];
        for (unusable, usable) in cases {
            let replaced = load(unusable);
            assert_eq!(replaced.warnings.len(), 1, "{:?}", replaced.warnings);

            let expected = load(usable);
            assert!(expected.warnings.is_empty(), "{:?}", expected.warnings);
            assert_eq!(replaced.config, expected.config, "{unusable}");
        }
    }
}
