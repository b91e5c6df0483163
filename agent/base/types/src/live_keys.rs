//! The configuration keys that a running agent applies on reload. Pure.
//!
//! `agent/host/config/src/reload.rs` applies these keys, and a test compares that code with this list. The operator does not restart
//! agents when only reloadable keys change.

/// The paths of the keys that the operator treats as reloadable, sorted bytewise. The path of a block covers all keys in that
/// block.
///
/// The operator hashes all other keys into a pod's revision, so a change of this list restarts the pods that set the key.
pub const LIVE_KEYS: &[&str] = &[
    "acl.tokens.agent",
    "acl.tokens.agent_recovery",
    "acl.tokens.config_file_service_registration",
    "acl.tokens.default",
    "acl.tokens.dns",
    "acl.tokens.replication",
    "check",
    "checks",
    "enable_agent_tls_for_checks",
    "history",
    "leave_on_terminate",
    "limits.https_handshake_timeout",
    "limits.request_limits.mode",
    "limits.request_limits.read_rate",
    "limits.request_limits.write_rate",
    "limits.rpc_max_burst",
    "limits.rpc_rate",
    "limits.state_quota",
    "log_level",
    "node_meta",
    "service",
    "services",
    "skip_leave_on_interrupt",
    "tls.defaults.ca_file",
    "tls.defaults.ca_path",
    "tls.defaults.cert_file",
    "tls.defaults.key_file",
    "tls.defaults.tls_cipher_suites",
    "tls.defaults.tls_min_version",
    "tls.defaults.verify_incoming",
    "tls.defaults.verify_outgoing",
    "tls.defaults.verify_server_hostname",
    "tls.grpc.ca_file",
    "tls.grpc.ca_path",
    "tls.grpc.cert_file",
    "tls.grpc.key_file",
    "tls.grpc.tls_cipher_suites",
    "tls.grpc.tls_min_version",
    "tls.grpc.verify_incoming",
    "tls.https.ca_file",
    "tls.https.ca_path",
    "tls.https.cert_file",
    "tls.https.key_file",
    "tls.https.tls_cipher_suites",
    "tls.https.tls_min_version",
    "tls.https.verify_incoming",
    "tls.https.verify_outgoing",
    "tls.internal_rpc.ca_file",
    "tls.internal_rpc.ca_path",
    "tls.internal_rpc.cert_file",
    "tls.internal_rpc.key_file",
    "tls.internal_rpc.tls_cipher_suites",
    "tls.internal_rpc.tls_min_version",
    "tls.internal_rpc.verify_incoming",
    "tls.internal_rpc.verify_outgoing",
    "tls.internal_rpc.verify_server_hostname",
    "ui_config.dashboard_url_templates",
    "watches",
];

/// Whether this key is one of [`LIVE_KEYS`]. `path` must be in lower case.
pub fn is_live(path: &str) -> bool {
    LIVE_KEYS.binary_search(&path).is_ok()
}

/// Whether an agent applies a change of this key on reload. That holds for [`LIVE_KEYS`] and for the DNS settings.
pub fn is_applied_on_reload(path: &str) -> bool {
    is_live(path) || matches!(path.split('.').next(), Some("dns_config" | "recursors"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_live_is_false_for_the_parent_or_child_of_a_listed_path() {
        assert!(LIVE_KEYS.is_sorted());
        assert!(LIVE_KEYS.iter().all(|key| is_live(key)));
        for other in ["limits", "limits.kv_max_value_size", "node_meta.rack", ""] {
            assert!(!is_live(other), "{other}");
        }
    }
}
