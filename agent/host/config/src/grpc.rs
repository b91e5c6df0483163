//! The gRPC server: its listen addresses and keepalive. Pure. Its TLS settings are in [`super::tls`].

use std::time::Duration;

use super::build::{SECOND, at_least};
use super::http::addresses;
use super::layer::Layer;
use super::{AutoEncrypt, Error, HttpAddress, Ports};

/// The port that `-dev` opens, as in Consul.
const DEV_PORT: u16 = 8502;

/// Settings of the gRPC server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grpc {
    /// Listen addresses without TLS. Keys `client_addr`, `addresses.grpc`, `ports.grpc`. Default none.
    pub addresses: Vec<HttpAddress>,
    /// Listen addresses with TLS. Keys `client_addr`, `addresses.grpc_tls`, `ports.grpc_tls`. Default none.
    pub tls_addresses: Vec<HttpAddress>,
    /// Whether `addresses` are open only because of `-dev`.
    pub is_dev_default: bool,
    /// How long a connection may be idle before it is pinged. Key `performance.grpc_keepalive_interval`. Less than 1s counts as
    /// 1s. Default 30s.
    pub keepalive_interval: Duration,
    /// How long the reply to a ping may take before the connection is closed. Key `performance.grpc_keepalive_timeout`.
    /// Less than 1s counts as 1s. Default 20s.
    pub keepalive_timeout: Duration,
}

pub(super) fn check(layer: &Layer, ports: &Ports) -> Result<Grpc, Error> {
    let given = &layer.addresses;
    let performance = &layer.performance;
    let time = |key, value, default| {
        at_least(key, value, default, Duration::ZERO).map(|time| time.max(SECOND))
    };
    Ok(Grpc {
        addresses: addresses(layer, "addresses.grpc", &given.grpc, ports.grpc)?,
        tls_addresses: addresses(layer, "addresses.grpc_tls", &given.grpc_tls, ports.grpc_tls)?,
        is_dev_default: ports.grpc.is_some() && layer.ports.grpc.is_none(),
        keepalive_interval: time(
            "performance.grpc_keepalive_interval",
            performance.grpc_keepalive_interval,
            SECOND * 30,
        )?,
        keepalive_timeout: time(
            "performance.grpc_keepalive_timeout",
            performance.grpc_keepalive_timeout,
            SECOND * 20,
        )?,
    })
}

/// Selects the plaintext gRPC port to open, if any, given the configured `ports`.
pub(super) fn plaintext_port(
    layer: &Layer,
    ports: &Ports,
    auto: &AutoEncrypt,
    warnings: &mut Vec<String>,
) -> Option<u16> {
    // Before Consul 1.14, configuring a certificate enabled TLS on `ports.grpc`; now that port is always plaintext. Keep it
    // closed for such an old configuration, so that private keys are not sent unencrypted.
    if layer.ports.grpc_tls.is_none() && super::tls::grpc_has_certificate(layer, auto) {
        if ports.grpc.is_some() {
            warnings.push(
                "ports.grpc stays closed, because it has no TLS and a certificate is configured: use ports.grpc_tls, or set ports.grpc_tls to -1 to confirm gRPC without TLS"
                    .to_owned(),
            );
        }
        return None;
    }
    // With `-dev`, open the default port unless the HTTP port was changed, which suggests several agents on one machine.
    let is_default = layer.dev == Some(true)
        && layer.ports.grpc.is_none()
        && layer.ports.http.is_none()
        && ![ports.https, ports.grpc_tls, ports.dns, ports.serf_wan].contains(&Some(DEV_PORT))
        && ![ports.server, ports.serf_lan].contains(&DEV_PORT);
    ports.grpc.or(is_default.then_some(DEV_PORT))
}

#[cfg(test)]
mod tests {
    use crate::testing::load_text;
    use crate::{FlagSettings, Loaded, load};

    const CERTIFICATE: &str = r#"tls { defaults { cert_file = "c" key_file = "k" } }"#;

    fn loaded(text: &str) -> Loaded {
        load_text("a.hcl", &format!("data_dir = \"/d\" {text}")).unwrap()
    }

    #[test]
    fn grpc_is_off_by_default_except_in_dev_mode_with_default_ports() {
        let server = loaded("server = true").config;
        assert_eq!(
            (server.grpc.addresses, server.grpc.tls_addresses),
            (vec![], vec![])
        );
        for (text, wanted) in [
            ("", Some(8502)),
            ("ports { grpc = -1 }", None),
            ("ports { http = 9500 }", None),
            ("ports { https = 8502 }", None),
            ("ports { http = 9500 grpc = 9502 }", Some(9502)),
            (CERTIFICATE, None),
        ] {
            let mut flags = FlagSettings::default();
            flags.layer.dev = Some(true);
            flags.hcl.push(text.to_owned());
            let config = load(&[], &flags, &crate::testing::machine())
                .unwrap()
                .config;
            assert_eq!(config.ports.grpc, wanted, "{text}");
        }
    }

    #[test]
    fn plaintext_port_stays_closed_when_a_certificate_is_configured() {
        let old = loaded(&format!("ports {{ grpc = 8502 }} {CERTIFICATE}"));
        assert_eq!(old.config.grpc.addresses, []);
        assert!(old.warnings[0].starts_with("ports.grpc stays closed"));
        let confirmed = loaded(&format!(
            "ports {{ grpc = 8502 grpc_tls = -1 }} {CERTIFICATE}"
        ));
        assert_eq!(
            (confirmed.config.ports.grpc, confirmed.warnings),
            (Some(8502), vec![])
        );
    }

    #[test]
    fn invalid_grpc_tls_settings_cause_a_warning_and_reject_all_clients() {
        for (tls, wanted) in [
            ("", "there is no certificate"),
            (r#"cert_file = "c""#, "no key_file provided"),
            (
                r#"cert_file = "c" key_file = "k" verify_incoming = true"#,
                "no ca_file",
            ),
        ] {
            let found = loaded(&format!(
                "ports {{ grpc_tls = 8503 }} tls {{ grpc {{ {tls} }} }}"
            ));
            assert_eq!(found.config.tls.grpc, None);
            assert!(found.warnings[0].contains(wanted), "{:?}", found.warnings);
        }
    }

    #[test]
    fn use_auto_cert_closes_the_plaintext_port_and_does_not_affect_the_tls_port() {
        for (setting, plaintext) in [
            ("", Some(8502)),
            ("use_auto_cert = false", Some(8502)),
            ("use_auto_cert = true", None),
        ] {
            let client = |ports: &str| {
                let tls =
                    format!(r#"tls {{ defaults {{ ca_file = "ca" }} grpc {{ {setting} }} }}"#);
                loaded(&format!(
                    "ports {{ {ports} }} auto_encrypt {{ tls = true }} {tls}"
                ))
                .config
            };
            assert!(client("grpc_tls = 8503").tls.grpc.is_some(), "{setting}");
            assert_eq!(client("grpc = 8502").ports.grpc, plaintext, "{setting}");
        }
    }
}
