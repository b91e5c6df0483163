//! Every configuration key of Consul is known, and has the effect that the table says.

use serde_json::{Value, json};

use super::*;
use crate::keys::{self as table, Effect};
use agent_types::live_keys::{LIVE_KEYS, is_applied_on_reload};

/// The expected treatment of a key.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Expected {
    /// The key has an effect.
    Read,
    /// The key acts like its replacement, and causes a deprecation warning.
    Deprecated,
    /// The key has no effect and causes no warning.
    Silent,
    /// The key has no effect and causes one warning.
    Warned,
    /// The agent does not start, because ignoring the key would be less safe than requested.
    Refused,
    /// The key has an effect, but the agent does not start without related settings.
    Incomplete,
}
use Expected::{Deprecated, Incomplete, Read, Refused, Silent, Warned};

/// All keys, each with a value that switches it on. Source: Consul's documentation, "Agent configuration file
/// reference".
fn keys() -> Vec<(&'static str, Value, Expected)> {
    let mut keys = general();
    keys.extend(blocks());
    keys.extend(security());
    keys.extend(telemetry());
    keys.extend(unused());
    keys
}

#[rustfmt::skip]
fn general() -> Vec<(&'static str, Value, Expected)> {
    vec![
        ("advertise_addr", json!("10.0.0.9"), Read),
        ("advertise_addr_ipv4", json!("10.0.0.9"), Warned),
        ("advertise_addr_ipv6", json!("::1"), Warned),
        ("advertise_addr_wan", json!("10.0.0.9"), Read),
        ("advertise_addr_wan_ipv4", json!("10.0.0.9"), Warned),
        ("advertise_addr_wan_ipv6", json!("::1"), Warned),
        ("advertise_reconnect_timeout", json!("10h"), Warned),
        ("alt_domain", json!("alt"), Read),
        ("auto_reload_config", json!(true), Read),
        ("bind_addr", json!("127.0.0.1"), Read),
        ("bootstrap", json!(false), Read),
        ("bootstrap_expect", json!(0), Read),
        ("build_date", json!("2024-01-01T00:00:00Z"), Read),
        ("check_output_max_size", json!(100), Read),
        ("check_update_interval", json!("1m"), Read),
        ("client_addr", json!("127.0.0.1"), Read),
        ("datacenter", json!("dc2"), Read),
        ("default_intention_policy", json!("deny"), Read),
        ("default_query_time", json!("1m"), Read),
        ("disable_anonymous_signature", json!(false), Warned),
        ("disable_coordinates", json!(true), Read),
        ("disable_host_node_id", json!(false), Warned),
        ("disable_http_unprintable_char_filter", json!(true), Warned),
        ("disable_keyring_file", json!(true), Read),
        ("disable_kv_key_validation", json!(false), Read),
        ("disable_remote_exec", json!(false), Read),
        ("disable_update_check", json!(false), Warned),
        ("discard_check_output", json!(true), Read),
        ("discovery_max_stale", json!("5s"), Read),
        ("domain", json!("x."), Read),
        ("enable_agent_tls_for_checks", json!(true), Read),
        ("enable_central_service_config", json!(false), Read),
        ("enable_debug", json!(true), Read),
        ("enable_local_script_checks", json!(true), Read),
        ("enable_script_checks", json!(true), Read),
        ("enable_syslog", json!(true), Read),
        ("experiments", json!(["x"]), Warned),
        ("join_before_bootstrap", json!(true), Read),
        ("leave_on_terminate", json!(true), Read),
        ("license_path", json!("/l"), Warned),
        ("log_file", json!("/l"), Read),
        ("log_json", json!(true), Read),
        ("log_level", json!("WARN"), Read),
        ("log_rotate_bytes", json!(1000), Read),
        ("log_rotate_duration", json!("1h"), Read),
        ("log_rotate_max_files", json!(3), Read),
        ("log_sublevels", json!({"agent": "TRACE"}), Warned),
        ("max_query_time", json!("20m"), Read),
        ("node_id", json!("3e1ab0e5-2ed7-4d10-b2b6-d9cbb0a2ab31"), Read),
        ("node_meta", json!({"a": "b"}), Read),
        ("node_name", json!("x"), Read),
        ("non_voting_server", json!(true), Warned),
        ("partition", json!("x"), Warned),
        ("pid_file", json!("/p"), Read),
        ("primary_datacenter", json!("dc1"), Read),
        ("primary_gateways", json!(["x"]), Warned),
        ("primary_gateways_interval", json!("1m"), Warned),
        ("federation_state_anti_entropy_sync_interval", json!("5s"), Warned),
        ("protocol", json!(1), Warned),
        ("raft_protocol", json!(2), Refused),
        ("raft_snapshot_interval", json!("10s"), Warned),
        ("raft_snapshot_threshold", json!(1000), Read),
        ("raft_trailing_logs", json!(1000), Read),
        ("read_replica", json!(true), Warned),
        ("reconnect_timeout", json!("10h"), Read),
        ("reconnect_timeout_wan", json!("10h"), Read),
        ("recursor", json!("9.9.9.9"), Deprecated),
        ("recursors", json!(["9.9.9.9"]), Read),
        ("rejoin_after_leave", json!(true), Read),
        ("retry_interval", json!("1s"), Read),
        ("retry_interval_wan", json!("1s"), Read),
        ("retry_join", json!(["x"]), Read),
        ("retry_join_wan", json!(["x"]), Warned),
        ("retry_max", json!(3), Read),
        ("retry_max_wan", json!(3), Read),
        ("segment", json!("x"), Warned),
        ("segments", json!([{"name": "x"}]), Warned),
        ("serf_lan", json!("127.0.0.1"), Read),
        ("serf_lan_allowed_cidrs", json!(["10.0.0.0/8"]), Read),
        ("serf_wan", json!("127.0.0.1"), Read),
        ("serf_wan_allowed_cidrs", json!(["10.0.0.0/8"]), Read),
        ("server", json!(true), Read),
        ("server_name", json!("x"), Warned),
        ("server_rejoin_age_max", json!("100h"), Warned),
        ("session_ttl_min", json!("5s"), Read),
        ("skip_leave_on_interrupt", json!(true), Read),
        ("snapshot_agent", json!({"x": 1}), Warned),
        ("start_join", json!(["x"]), Deprecated),
        ("start_join_wan", json!(["x"]), Deprecated),
        ("syslog_facility", json!("LOCAL1"), Read),
        ("tagged_addresses", json!({"lan": "10.0.0.9"}), Read),
        ("translate_wan_addrs", json!(true), Read),
        ("ui", json!(true), Deprecated),
        ("ui_content_path", json!("/x/"), Deprecated),
        ("ui_dir", json!("/x"), Deprecated),
        ("use_streaming_backend", json!(true), Warned),
        ("watches", json!([{"type": "nodes", "args": ["x"]}]), Read),
    ]
}

#[rustfmt::skip]
fn blocks() -> Vec<(&'static str, Value, Expected)> {
    vec![
        ("addresses.dns", json!("127.0.0.1"), Read),
        ("addresses.grpc", json!("127.0.0.1"), Read),
        ("addresses.grpc_tls", json!("127.0.0.1"), Read),
        ("addresses.http", json!("127.0.0.1"), Read),
        ("addresses.https", json!("127.0.0.1"), Read),
        ("autopilot.cleanup_dead_servers", json!(false), Read),
        ("autopilot.disable_upgrade_migration", json!(true), Warned),
        ("autopilot.last_contact_threshold", json!("1s"), Read),
        ("autopilot.max_trailing_logs", json!(100), Read),
        ("autopilot.min_quorum", json!(3), Read),
        ("autopilot.redundancy_zone_tag", json!("x"), Warned),
        ("autopilot.server_stabilization_time", json!("1s"), Read),
        ("autopilot.upgrade_version_tag", json!("x"), Warned),
        ("cache", json!({"entry_fetch_rate": 1}), Warned),
        ("check", json!({"name": "c", "ttl": "1m"}), Read),
        ("checks", json!([{"name": "c", "ttl": "1m"}]), Read),
        ("cloud", json!({"resource_id": "x"}), Warned),
        ("config_entries", json!({"bootstrap": [{"kind": "mesh"}]}), Read),
        ("connect", json!({"enabled": true}), Read),
        ("connect.enable_mesh_gateway_wan_federation", json!(true), Warned),
        ("connect.enable_serverless_plugin", json!(true), Warned),
        ("connect.proxy", json!({"x": 1}), Warned),
        ("connect.proxy_defaults", json!({"x": 1}), Warned),
        ("connect.sidecar_port_max", json!(1), Warned),
        ("connect.sidecar_port_min", json!(1), Warned),
        ("dns_config.a_record_limit", json!(1), Read),
        ("dns_config.allow_stale", json!(false), Read),
        ("dns_config.cache_max_age", json!("1s"), Read),
        ("dns_config.disable_compression", json!(true), Read),
        ("dns_config.enable_additional_node_meta_txt", json!(false), Read),
        ("dns_config.enable_truncate", json!(true), Read),
        ("dns_config.max_stale", json!("1s"), Read),
        ("dns_config.node_ttl", json!("1s"), Read),
        ("dns_config.only_passing", json!(true), Read),
        ("dns_config.prefer_namespace", json!(true), Warned),
        ("dns_config.recursor_strategy", json!("random"), Read),
        ("dns_config.recursor_timeout", json!("1s"), Read),
        ("dns_config.service_ttl", json!({"*": "1s"}), Read),
        ("dns_config.soa", json!({"refresh": 1, "retry": 2, "expire": 3, "min_ttl": 4}), Read),
        ("dns_config.udp_answer_limit", json!(2), Read),
        ("dns_config.use_cache", json!(true), Read),
        ("gossip_lan.gossip_interval", json!("100ms"), Read),
        ("gossip_lan.gossip_nodes", json!(2), Warned),
        ("gossip_lan.probe_interval", json!("2s"), Read),
        ("gossip_lan.probe_timeout", json!("100ms"), Read),
        ("gossip_lan.retransmit_mult", json!(2), Warned),
        ("gossip_lan.suspicion_mult", json!(2), Read),
        ("gossip_wan", json!({"probe_interval": "1s"}), Read),
        ("gossip_wan.gossip_nodes", json!(4), Warned),
        ("gossip_wan.retransmit_mult", json!(5), Warned),
        ("http_config.allow_write_http_from", json!(["10.0.0.0/8"]), Read),
        ("http_config.allowed_hosts", json!(["ui.example.com"]), Read),
        ("http_config.block_endpoints", json!(["/v1/kv"]), Read),
        ("http_config.idle_timeout", json!("15m"), Warned),
        ("http_config.max_header_bytes", json!(10000), Read),
        ("http_config.read_header_timeout", json!("15m"), Warned),
        ("http_config.read_timeout", json!("15m"), Warned),
        ("http_config.response_headers", json!({"A": "b"}), Read),
        ("http_config.use_cache", json!(false), Read),
        ("http_config.write_timeout", json!("15m"), Warned),
        ("limits.http_max_conns_per_client", json!(5), Read),
        ("limits.http_max_request_body_size", json!(1000), Read),
        ("limits.https_handshake_timeout", json!("1s"), Read),
        ("limits.kv_max_value_size", json!(1000), Read),
        ("limits.request_limits.mode", json!("enforcing"), Read),
        ("limits.request_limits.read_rate", json!(500.5), Read),
        ("limits.request_limits.write_rate", json!(200), Read),
        ("limits.rpc_client_timeout", json!("1s"), Warned),
        ("limits.rpc_handshake_timeout", json!("1s"), Read),
        ("limits.rpc_max_burst", json!(1), Read),
        ("limits.rpc_max_conns_per_client", json!(1), Read),
        ("limits.rpc_rate", json!(1), Read),
        ("limits.txn_max_req_len", json!(1000), Read),
        ("locality", json!({"region": "x"}), Warned),
        ("peering", json!({"enabled": true}), Warned),
        ("performance.enable_xds_load_balancing", json!(true), Warned),
        ("performance.grpc_keepalive_interval", json!("1s"), Read),
        ("performance.grpc_keepalive_timeout", json!("1s"), Read),
        ("performance.leave_drain_time", json!("1s"), Read),
        ("performance.raft_multiplier", json!(1), Read),
        ("performance.rpc_hold_timeout", json!("1s"), Read),
        ("ports.dns", json!(1), Read),
        ("ports.expose_max_port", json!(21600), Read),
        ("ports.expose_min_port", json!(21600), Read),
        ("ports.grpc", json!(1), Read),
        ("ports.grpc_tls", json!(1), Read),
        ("ports.http", json!(1), Read),
        ("ports.https", json!(1), Read),
        ("ports.proxy_max_port", json!(1), Warned),
        ("ports.proxy_min_port", json!(1), Warned),
        ("ports.serf_lan", json!(1), Read),
        ("ports.serf_wan", json!(1), Read),
        ("ports.server", json!(1), Read),
        ("ports.sidecar_max_port", json!(21001), Read),
        ("ports.sidecar_min_port", json!(21001), Read),
        ("raft_logstore", json!({"backend": "wal"}), Warned),
        ("reporting", json!({"license": {"enabled": true}}), Warned),
        ("rpc", json!({"enable_streaming": true}), Warned),
        ("service", json!({"name": "s"}), Read),
        ("services", json!([{"name": "s"}]), Read),
        ("ui_config.content_path", json!("/x/"), Read),
        ("ui_config.dashboard_url_templates", json!({"service": "https://a/{{Service.Name}}"}), Read),
        ("ui_config.dir", json!("/x"), Read),
        ("ui_config.enabled", json!(true), Read),
        ("ui_config.metrics_provider", json!("prometheus"), Warned),
        ("ui_config.metrics_provider_files", json!(["/x.js"]), Warned),
        ("ui_config.metrics_provider_options_json", json!("{}"), Warned),
        ("ui_config.metrics_proxy", json!({"base_url": "http://a"}), Warned),
        ("xds", json!({"update_max_per_second": 1}), Warned),
    ]
}

#[rustfmt::skip]
fn security() -> Vec<(&'static str, Value, Expected)> {
    vec![
        ("acl", json!({"enabled": true}), Read),
        ("acl.default_policy", json!("deny"), Incomplete),
        ("acl.down_policy", json!("async-cache"), Read),
        ("acl.enable_insecure_jwks", json!(true), Read),
        ("acl.enable_key_list_policy", json!(true), Read),
        ("acl.enable_token_persistence", json!(true), Read),
        ("acl.enable_token_replication", json!(true), Read),
        ("acl.managed_service_provider", json!([{"x": "y"}]), Warned),
        ("acl.policy_ttl", json!("1s"), Read),
        ("acl.role_ttl", json!("1s"), Read),
        ("acl.token_ttl", json!("1s"), Read),
        ("acl.tokens.agent", json!("x"), Read),
        ("acl.tokens.agent_master", json!("x"), Deprecated),
        ("acl.tokens.agent_recovery", json!("x"), Read),
        ("acl.tokens.config_file_service_registration", json!("x"), Read),
        ("acl.tokens.default", json!("x"), Read),
        ("acl.tokens.dns", json!("x"), Read),
        ("acl.tokens.initial_management", json!("x"), Read),
        ("acl.tokens.managed_service_provider", json!([{"x": "y"}]), Warned),
        ("acl.tokens.master", json!("x"), Deprecated),
        ("acl.tokens.replication", json!("x"), Read),
        ("acl_agent_master_token", json!("x"), Deprecated),
        ("acl_agent_token", json!("x"), Deprecated),
        ("acl_datacenter", json!("x"), Deprecated),
        ("acl_default_policy", json!("deny"), Incomplete),
        ("acl_down_policy", json!("deny"), Deprecated),
        ("acl_enable_key_list_policy", json!(true), Deprecated),
        ("acl_master_token", json!("x"), Deprecated),
        ("acl_replication_token", json!("x"), Deprecated),
        ("acl_token", json!("x"), Deprecated),
        ("acl_ttl", json!("1s"), Deprecated),
        ("audit", json!({"enabled": true, "sink": {"a": {"path": "/a"}}}), Read),
        ("audit.enabled", json!(true), Incomplete),
        ("audit.rpc_enabled", json!(true), Warned),
        ("auto_config", json!({"enabled": true}), Refused),
        ("auto_encrypt.allow_tls", json!(true), Incomplete),
        ("auto_encrypt.dns_san", json!(["web.example"]), Read),
        ("auto_encrypt.ip_san", json!(["10.0.0.9"]), Read),
        ("auto_encrypt.tls", json!(true), Incomplete),
        ("ca_file", json!("x"), Deprecated),
        ("ca_path", json!("x"), Deprecated),
        ("cert_file", json!("x"), Incomplete),
        ("enable_acl_replication", json!(true), Deprecated),
        ("encrypt", json!("pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s="), Read),
        ("encrypt_verify_incoming", json!(true), Read),
        ("encrypt_verify_outgoing", json!(true), Read),
        ("key_file", json!("x"), Incomplete),
        ("tls", json!({"defaults": {"tls_min_version": "TLSv1_3"}}), Read),
        ("tls_cipher_suites", json!("x"), Deprecated),
        ("tls_min_version", json!("tls12"), Deprecated),
        ("tls_prefer_server_cipher_suites", json!(true), Warned),
        ("unix_sockets", json!({"mode": "0660"}), Read),
        ("verify_incoming", json!(true), Incomplete),
        ("verify_incoming_https", json!(true), Incomplete),
        ("verify_incoming_rpc", json!(true), Incomplete),
        ("verify_outgoing", json!(true), Incomplete),
        ("verify_server_hostname", json!(true), Incomplete),
    ]
}

#[rustfmt::skip]
fn telemetry() -> Vec<(&'static str, Value, Expected)> {
    vec![
        ("telemetry.certificate", json!({"enabled": true}), Warned),
        ("telemetry.circonus_api_app", json!("x"), Warned),
        ("telemetry.circonus_api_token", json!("x"), Warned),
        ("telemetry.circonus_api_url", json!("x"), Warned),
        ("telemetry.circonus_broker_id", json!("x"), Warned),
        ("telemetry.circonus_broker_select_tag", json!("x"), Warned),
        ("telemetry.circonus_check_display_name", json!("x"), Warned),
        ("telemetry.circonus_check_force_metric_activation", json!("x"), Warned),
        ("telemetry.circonus_check_id", json!("x"), Warned),
        ("telemetry.circonus_check_instance_id", json!("x"), Warned),
        ("telemetry.circonus_check_search_tag", json!("x"), Warned),
        ("telemetry.circonus_check_tags", json!("x"), Warned),
        ("telemetry.circonus_submission_interval", json!("x"), Warned),
        ("telemetry.circonus_submission_url", json!("x"), Warned),
        ("telemetry.disable_hostname", json!(true), Read),
        ("telemetry.disable_per_tenancy_usage_metrics", json!(true), Warned),
        ("telemetry.dogstatsd_addr", json!("x:1"), Read),
        ("telemetry.dogstatsd_tags", json!(["x"]), Warned),
        ("telemetry.enable_host_metrics", json!(true), Warned),
        ("telemetry.filter_default", json!(true), Read),
        ("telemetry.metrics_prefix", json!("x"), Read),
        ("telemetry.prefix_filter", json!(["+x"]), Read),
        ("telemetry.prometheus_retention_time", json!("1m"), Read),
        ("telemetry.retry_failed_connection", json!(false), Warned),
        ("telemetry.statsd_address", json!("x:1"), Read),
        ("telemetry.statsite_address", json!("x:1"), Read),
    ]
}

/// Keys that Consul has removed, or reads without using them.
#[rustfmt::skip]
fn unused() -> Vec<(&'static str, Value, Expected)> {
    vec![
        ("acl.disabled_ttl", json!("1s"), Warned),
        ("acl.msp_disable_bootstrap", json!(true), Warned),
        ("acl_disabled_ttl", json!("1s"), Warned),
        ("acl_enforce_version_8", json!(false), Warned),
        ("ae_interval", json!("x"), Silent),
        ("build_date", json!("x"), Silent),
        ("check_deregister_interval_min", json!("x"), Silent),
        ("check_reap_interval", json!("x"), Silent),
        ("connect.test_ca_leaf_root_change_spread", json!("x"), Silent),
        ("consul", json!("x"), Silent),
        ("license_poll_base_time", json!("x"), Silent),
        ("license_poll_max_time", json!("x"), Silent),
        ("license_update_base_time", json!("x"), Silent),
        ("license_update_max_time", json!("x"), Silent),
        ("raft_boltdb", json!({"NoFreelistSync": true}), Warned),
        ("raft_prevote_disabled", json!(true), Warned),
        ("reap", json!(true), Warned),
        ("retry_join_azure", json!({"tag_name": "x"}), Refused),
        ("retry_join_ec2", json!({"tag_key": "x"}), Refused),
        ("retry_join_gce", json!({"tag_value": "x"}), Refused),
        ("revision", json!("x"), Silent),
        ("segment_limit", json!("x"), Silent),
        ("segment_name_limit", json!("x"), Silent),
        ("sync_coordinate_interval_min", json!("x"), Silent),
        ("sync_coordinate_rate_target", json!("x"), Silent),
        ("telemetry.enable_deprecated_names", json!(false), Warned),
        ("telemetry.statsite_prefix", json!("x"), Deprecated),
        ("tls.defaults.use_auto_cert", json!(true), Warned),
        ("tls.grpc.verify_outgoing", json!(true), Warned),
        ("tls.grpc.verify_server_hostname", json!(true), Warned),
        ("tls.https.use_auto_cert", json!(true), Warned),
        ("tls.https.verify_server_hostname", json!(true), Warned),
        ("tls.internal_rpc.use_auto_cert", json!(true), Warned),
        ("version", json!("x"), Silent),
        ("version_metadata", json!("x"), Silent),
        ("version_prerelease", json!("x"), Silent),
        ("telemetry", json!({"disable_compat_1.9": false}), Warned),
    ]
}

/// Loads a configuration with one additional key.
fn with(path: &str, value: Value) -> Result<Loaded, Error> {
    let value = path
        .rsplit('.')
        .fold(value, |value, key| json!({key: value}));
    let mut root = json!({"data_dir": "/d"});
    for (key, value) in value.as_object().expect("an object") {
        root[key] = value.clone();
    }
    load_text("a.json", &root.to_string())
}

#[test]
fn every_consul_key_is_accepted_warned_about_or_refused_as_expected() {
    let plain = load_with("").expect("valid").config;
    for (path, value, expected) in keys() {
        let result = with(path, value.clone());
        match (expected, &result) {
            (Read, Ok(loaded)) => {
                assert_eq!(
                    loaded
                        .warnings
                        .iter()
                        .filter(|w| w.contains("no effect"))
                        .count(),
                    0,
                    "{path}"
                );
            }
            (Deprecated, Ok(loaded)) => {
                let name = format!("{path} is deprecated: use ");
                let named = loaded.warnings.iter().filter(|w| w.contains(&name));
                assert_eq!(named.count(), 1, "{path}: {:?}", loaded.warnings);
            }
            (Silent, Ok(loaded)) => {
                assert_eq!(loaded.warnings, [""; 0], "{path}");
                assert_eq!(loaded.config, plain, "{path}");
            }
            (Warned, Ok(loaded)) => {
                let named = loaded
                    .warnings
                    .iter()
                    .filter(|warning| warning.contains(path) && warning.contains("no effect"));
                assert_eq!(named.count(), 1, "{path}: {:?}", loaded.warnings);
                // Stored although it has no effect: only servers join the WAN pool.
                if path != "retry_join_wan" {
                    assert_eq!(
                        loaded.config, plain,
                        "{path}: has an effect despite the warning"
                    );
                }
            }
            (Refused, Err(error @ Error::Refused { .. })) => {
                assert!(error.to_string().contains(path), "{path}: {error}");
            }
            (Incomplete, Err(error @ (Error::Invalid(_) | Error::File { .. }))) => {
                let text = error.message();
                let key = path.trim_end_matches("_https").trim_end_matches("_rpc");
                let key = key.trim_start_matches("acl_");
                assert!(text.contains(key), "{path}: {text}");
            }
            _ => panic!("{path}: not {expected:?}: {result:?}"),
        }
    }
}

#[test]
fn every_deprecated_or_unsupported_key_is_tested() {
    let tested = keys();
    for (key, _) in table::all().filter(|(_, effect)| *effect != Effect::Used) {
        let is_tested = tested
            .iter()
            .any(|(path, value, _)| match key.strip_prefix(path) {
                Some("") => true,
                Some(below) => value.get(below.trim_start_matches('.')).is_some(),
                None => false,
            });
        assert!(is_tested, "{key}");
    }
}

/// Sets `key` to `value` in a configuration with certificates, and returns which changes a reload applies and which need a
/// restart.
fn diff_of(key: &str, value: Value) -> Diff {
    let files = json!({"ca_file": "ca", "cert_file": "cert", "key_file": "key"});
    let mut root =
        json!({"data_dir": "/d", "ports": {"grpc_tls": 8503}, "tls": {"defaults": files}});
    let load = |root: &Value| {
        load_text("a.json", &root.to_string())
            .expect("valid")
            .config
    };
    let old = load(&root);
    let mut place = &mut root;
    for part in key.split('.') {
        place = &mut place[part];
    }
    *place = value;
    let new = load(&root);
    assert_eq!(
        Config::reloadable_diff(&old.reloaded(&new), &new).live,
        [""; 0],
        "{key}: not applied"
    );
    Config::reloadable_diff(&old, &new)
}

/// The operator does not restart agents when only these keys change.
#[test]
fn no_reloadable_key_needs_a_restart() {
    let values = keys();
    for key in LIVE_KEYS {
        let known = values.iter().find(|(path, ..)| path == key);
        let value = match (key.rsplit('.').next().unwrap_or(key), known) {
            // Use a value that differs from a client's default.
            ("leave_on_terminate", _) => json!(false),
            ("history", _) => json!({"enabled": true, "max_age": "1h"}),
            ("state_quota", _) => json!("1GiB"),
            (_, Some((_, value, _))) => value.clone(),
            ("tls_min_version", None) => json!("TLSv1_3"),
            (name, None) if name.starts_with("verify_") => json!(true),
            (_, None) => json!("other"),
        };
        let diff = diff_of(key, value);
        assert_eq!(
            (diff.live.len(), diff.restart.len()),
            (1, 0),
            "{key}: {diff:?}"
        );
        let is_own = |name: &str| name == *key || name.starts_with(&format!("{key}."));
        let is_used = |(name, effect)| is_own(name) && effect == Effect::Used;
        assert!(table::all().any(is_used), "{key}");
    }
}

#[test]
fn keys_that_are_not_reloadable_need_a_restart() {
    fn has_live(path: &str, value: &Value) -> bool {
        let below = |(key, value): (&String, &Value)| has_live(&format!("{path}.{key}"), value);
        is_applied_on_reload(path)
            || value
                .as_object()
                .is_some_and(|block| block.iter().any(below))
    }
    let plain = load_with("").expect("valid").config;
    for (path, value, _) in keys()
        .into_iter()
        .filter(|(.., expected)| *expected == Read)
    {
        let new = with(path, value.clone()).expect("valid").config;
        let diff = Config::reloadable_diff(&plain, &new);
        // Some test values equal the default, and so change nothing.
        if new != plain && !has_live(path, &value) {
            assert!(
                !diff.restart.is_empty(),
                "{path} is not in LIVE_KEYS: {diff:?}"
            );
        }
    }
}

#[test]
fn unknown_keys_are_fatal_in_every_block() {
    for block in [
        "",
        "addresses.",
        "auto_encrypt.",
        "autopilot.",
        "dns_config.",
        "dns_config.soa.",
        "gossip_lan.",
        "http_config.",
        "limits.",
        "limits.request_limits.",
        "performance.",
        "ports.",
        "telemetry.",
        "ui_config.",
        "service.",
        "check.",
    ] {
        let text = error(with(&format!("{block}zz"), json!(1)));
        assert!(text.contains("invalid config key"), "{block}: {text}");
        assert!(text.contains("zz"), "{block}: {text}");
    }
}
