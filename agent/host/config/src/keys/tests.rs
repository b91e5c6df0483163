use std::collections::BTreeSet;

use super::*;
use crate::Config;
use crate::layer::{Layer, Merge as _};
use crate::testing::load_text;
use crate::tests::load_with;
use agent_types::document;

/// Loads a file with additional JSON keys, and returns the configuration and the warnings.
fn loaded(more: &str) -> (Config, Vec<String>) {
    let loaded = load_with(more).unwrap();
    (loaded.config, loaded.warnings)
}

#[test]
fn key_table_is_sorted_and_every_used_key_is_a_field_of_layer() {
    assert!(KEYS.is_sorted_by(|a, b| a.0 < b.0));
    // `dev` is only a flag. The others are fields of the shared `tls` struct that are unused in these blocks.
    let not_keys = [
        "dev",
        "tls.defaults.use_auto_cert",
        "tls.grpc.verify_outgoing",
        "tls.grpc.verify_server_hostname",
        "tls.https.use_auto_cert",
        "tls.https.verify_server_hostname",
        "tls.internal_rpc.use_auto_cert",
    ];
    let mut read = Vec::new();
    Layer::default().list_keys("", &mut read);
    let read: BTreeSet<String> = read
        .into_iter()
        .map(|(key, _)| match key.as_str() {
            // Config entries are parsed separately from the other keys.
            "config_entries" => "config_entries.bootstrap".to_owned(),
            _ => key,
        })
        .filter(|key| !not_keys.contains(&key.as_str()))
        .collect();
    let used = KEYS.iter().filter(|(_, effect)| *effect == Used);
    let used: BTreeSet<String> = used.map(|(key, _)| (*key).to_owned()).collect();
    assert_eq!(read, used);
    for (old, effect) in KEYS {
        if let Renamed(new) = effect {
            assert!(used.contains(*new), "{old}: {new}");
        }
    }
}

#[test]
fn deprecated_keys_act_like_their_replacements() {
    for (old, new) in [
        (
            r#", "start_join": ["a"]"#,
            r#", "retry_join": ["a"], "join_before_bootstrap": true"#,
        ),
        (
            r#", "retry_join": "a", "start_join": "b""#,
            r#", "retry_join": ["a", "b"], "join_before_bootstrap": true"#,
        ),
        (
            r#", "acl_datacenter": "dc9", "acl_token": "t", "acl_ttl": "1m""#,
            r#", "primary_datacenter": "dc9", "acl": {"enabled": true, "token_ttl": "1m", "tokens": {"default": "t"}}"#,
        ),
        (
            r#", "acl_replication_token": "t""#,
            r#", "acl": {"tokens": {"replication": "t"}}"#,
        ),
        (
            r#", "ca_file": "c", "tls": {"defaults": {"ca_file": "d"}}"#,
            r#", "tls": {"defaults": {"ca_file": "d"}}"#,
        ),
    ] {
        let (config, warnings) = loaded(old);
        let (wanted, none) = loaded(new);
        assert_eq!(config, wanted, "{old}");
        assert!(!warnings.is_empty() && none.is_empty(), "{old}");
    }
    let (_, warnings) = loaded(r#", "start_join": ["a"]"#);
    assert_eq!(
        warnings,
        ["a.json:1:20: start_join is deprecated: use retry_join"]
    );
    let hcl = "data_dir = \"/d\"\nacl { enabled = true }\nacl_default_policy = \"deny\"";
    let config = load_text("a.hcl", hcl).unwrap().config;
    assert_eq!(
        config.acl.default_policy,
        agent_acl::DefaultPolicy::Deny,
        "the value is merged into an existing block"
    );
}

#[test]
fn enterprise_keys_only_cause_a_warning() {
    let (config, warnings) = loaded(
        r#", "autopilot": {"redundancy_zone_tag": "zone", "min_quorum": 3}, "license_path": "/l""#,
    );
    assert_eq!(config.autopilot.min_quorum, 3);
    assert_eq!(
        warnings,
        [
            "a.json:1:34: autopilot.redundancy_zone_tag has no effect here: it is a Consul Enterprise feature",
            "a.json:1:83: license_path has no effect here: it is a Consul Enterprise feature"
        ]
    );
}

#[test]
fn unsupported_key_is_refused_if_security_relevant_and_accepted_silently_if_disabled() {
    let text = r#"{"read_replica": true, "snapshot_agent": {"a": 1}, "server": true,
                   "ports": {"proxy_min_port": 8502, "http": 1}, "Auto_Config": {"enabled": true},
                   "limits": {"rpc_client_timeout": "9s", "kv_max_value_size": 1}}"#;
    let mut root = document::parse_json(text).unwrap();
    let found = apply(&mut root).unwrap().into_iter();
    let found: Vec<_> = found
        .map(|found| (found.name, matches!(found.effect, Refused(_))))
        .collect();
    let wanted = [
        ("read_replica", false),
        ("snapshot_agent", false),
        ("ports.proxy_min_port", false),
        ("auto_config", true),
        ("limits.rpc_client_timeout", false),
    ];
    assert_eq!(
        found,
        wanted.map(|(name, refused)| (name.to_owned(), refused))
    );
    let Value::Object(left) = root.value else {
        panic!("an object");
    };
    let left: Vec<_> = left.iter().map(|entry| entry.key.as_str()).collect();
    assert_eq!(left, ["server", "ports", "limits"]);

    let off = r#"{"read_replica": false, "enable_syslog": false, "ports": {"proxy_min_port": 0}, "raft_protocol": 3,
                  "disable_update_check": true, "watches": [], "version": "1.19.0"}"#;
    let mut root = document::parse_json(off).unwrap();
    assert_eq!(apply(&mut root), Ok(Vec::new()));
}
