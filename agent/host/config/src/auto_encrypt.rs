//! Block `auto_encrypt`: automatic certificates for client agents. Pure.

use std::net::IpAddr;

use super::build::{invalid, parse_value};
use super::layer::Layer;
use super::{Error, Tls};

/// Whether this agent requests its certificate automatically, or issues certificates to others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AutoEncrypt {
    /// Whether this client requests its certificate from the servers. Needs `ca_file` or `ca_path` to verify them;
    /// implies `verify_outgoing` and `verify_server_hostname`. Key `tls`. Default false.
    pub tls: bool,
    /// Whether this server issues certificates to clients, and accepts those certificates for `verify_incoming`. The server needs
    /// its own certificate. Key `allow_tls`. Default false.
    pub allow_tls: bool,
    /// DNS names in the certificate in addition to `localhost` and `client.DATACENTER.DOMAIN`. Default none.
    pub dns_san: Vec<String>,
    /// Addresses in the certificate in addition to 127.0.0.1 and ::1. Default none.
    pub ip_san: Vec<IpAddr>,
}

/// Validates the block `auto_encrypt`.
///
/// # Errors
/// Contradictory settings, or invalid names.
pub(super) fn check(layer: &Layer, server: bool) -> Result<AutoEncrypt, Error> {
    let block = &layer.auto_encrypt;
    let mut auto = AutoEncrypt {
        tls: block.tls.unwrap_or(false),
        allow_tls: block.allow_tls.unwrap_or(false),
        ..AutoEncrypt::default()
    };
    if auto.tls && auto.allow_tls {
        return invalid(
            "auto_encrypt.tls and auto_encrypt.allow_tls are mutually exclusive: clients set tls, servers set allow_tls",
        );
    }
    if auto.tls && server {
        return invalid(
            "auto_encrypt.tls can only be used on a client: a server needs cert_file and key_file in tls.defaults, and issues certificates to clients with auto_encrypt.allow_tls",
        );
    }
    if auto.allow_tls && !server {
        return invalid(
            "auto_encrypt.allow_tls can only be used on a server: a client requests its certificate with auto_encrypt.tls",
        );
    }
    if auto.allow_tls && layer.connect.enabled == Some(false) {
        return invalid(
            "auto_encrypt.allow_tls needs the Connect CA, which 'connect.enabled = false' disables",
        );
    }

    for name in &block.dns_san {
        if !is_valid_name(name) {
            return invalid(format!("auto_encrypt.dns_san: {name:?} is not a DNS name"));
        }
        auto.dns_san.push(name.clone());
    }
    for text in &block.ip_san {
        auto.ip_san
            .push(parse_value("auto_encrypt.ip_san", text, "an ip address")?);
    }
    Ok(auto)
}

fn is_valid_name(name: &str) -> bool {
    let label = |label: &str| {
        let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        label == "*" || (!label.is_empty() && label.len() < 64 && label.chars().all(plain))
    };
    name.len() < 254 && name.split('.').all(label)
}

/// Applies the TLS settings that `auto_encrypt` implies.
///
/// # Errors
/// When a client has no CA with which to verify the servers.
pub(super) fn apply_to_tls(
    auto: &AutoEncrypt,
    tls: &mut Tls,
    warnings: &mut Vec<String>,
) -> Result<(), Error> {
    if auto.tls {
        if !tls.rpc.has_ca() {
            return invalid(
                "auto_encrypt.tls needs ca_file or ca_path in tls.internal_rpc or tls.defaults, to verify the servers from which it requests a certificate",
            );
        }
        tls.rpc.verify_outgoing = true;
        tls.verify_server_hostname = true;
    }
    if auto.allow_tls {
        if !tls.rpc.has_certificate() {
            warnings.push(
                "auto_encrypt.allow_tls has no effect without cert_file and key_file in tls.internal_rpc or tls.defaults: clients request certificates over TLS only".into(),
            );
        } else if !tls.rpc.verify_incoming {
            warnings.push(
                "if auto_encrypt.allow_tls is turned on, tls.internal_rpc.verify_incoming should be enabled (either explicitly or via tls.defaults.verify_incoming), as soon as every agent has a certificate".into(),
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::tests::load_with;
    use super::*;

    const CERTIFICATE: &str = r#"{"ca_file": "ca", "cert_file": "c", "key_file": "k"}"#;

    #[test]
    fn client_with_auto_encrypt_verifies_the_servers_names() {
        let text = r#", "tls": {"defaults": {"ca_file": "ca", "verify_incoming": true}}, "ports": {"https": 8501},
            "auto_encrypt": {"tls": true, "dns_san": ["web.example"], "ip_san": ["10.0.0.1", "::2"]}"#;
        let loaded = load_with(text).unwrap();
        assert_eq!(loaded.warnings, [""; 0]);
        let config = loaded.config;
        assert!(config.tls.rpc.verify_outgoing && config.tls.verify_server_hostname);
        assert!(config.tls.https.verify_incoming && !config.https.is_empty());
        let wanted = AutoEncrypt {
            tls: true,
            allow_tls: false,
            dns_san: vec!["web.example".into()],
            ip_san: vec!["10.0.0.1".parse().unwrap(), "::2".parse().unwrap()],
        };
        assert_eq!(config.auto_encrypt, wanted);
    }

    #[test]
    fn allow_tls_without_verify_incoming_causes_a_warning() {
        let text = format!(
            r#", "server": true, "tls": {{"defaults": {CERTIFICATE}}}, "auto_encrypt": {{"allow_tls": true}}"#
        );
        let loaded = load_with(&text).unwrap();
        assert!(loaded.config.auto_encrypt.allow_tls);
        let [warning] = &loaded.warnings[..] else {
            panic!("{:?}", loaded.warnings)
        };
        assert!(warning.contains("verify_incoming should be enabled"));
    }

    #[test]
    fn allow_tls_without_a_certificate_causes_a_warning() {
        let loaded = load_with(r#", "server": true, "auto_encrypt": {"allow_tls": true}"#).unwrap();
        assert!(loaded.warnings[0].contains("has no effect without cert_file"));
    }

    #[test]
    fn error_for_contradictory_settings_names_the_key() {
        for (text, wanted) in [
            (
                r#""auto_encrypt": {"tls": true, "allow_tls": true}"#,
                "auto_encrypt.tls and auto_encrypt.allow_tls are mutually exclusive",
            ),
            (
                r#""server": true, "auto_encrypt": {"tls": true}"#,
                "auto_encrypt.tls can only be used on a client",
            ),
            (
                r#""auto_encrypt": {"allow_tls": true}"#,
                "auto_encrypt.allow_tls can only be used on a server",
            ),
            (
                r#""server": true, "auto_encrypt": {"allow_tls": true}, "connect": {"enabled": false}"#,
                "auto_encrypt.allow_tls needs the Connect CA",
            ),
            (
                r#""auto_encrypt": {"tls": true}"#,
                "auto_encrypt.tls needs ca_file or ca_path",
            ),
            (
                r#""auto_encrypt": {"dns_san": ["a b"]}"#,
                "auto_encrypt.dns_san: \"a b\" is not a DNS name",
            ),
            (
                r#""auto_encrypt": {"ip_san": ["web"]}"#,
                "auto_encrypt.ip_san must be an ip address, not \"web\"",
            ),
        ] {
            let error = load_with(&format!(", {text}")).unwrap_err().message();
            assert!(error.starts_with(wanted), "{text}: {error}");
        }
    }
}
