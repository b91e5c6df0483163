//! TLS settings. Pure: the certificate files are read and validated elsewhere, in `tls`.

use std::path::PathBuf;
use std::time::Duration;

use super::build::{at_least, invalid};
use super::layer::{Layer, Number, TlsInterfaceLayer};
use super::{AutoEncrypt, Error};

/// TLS settings. Block `tls`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls {
    /// TLS settings of the HTTPS API. Block `tls.https`, falling back to `tls.defaults`.
    pub https: TlsInterface,
    /// TLS settings of gRPC; `None` without `ports.grpc_tls`, or if the settings are invalid. Block `tls.grpc`, falling back to
    /// `tls.defaults`.
    pub grpc: Option<TlsInterface>,
    /// TLS settings of the servers' RPC: Raft and forwarded requests. Block `tls.internal_rpc`, falling back to `tls.defaults`.
    pub rpc: TlsInterface,
    /// Whether servers must have a certificate with the name `server.DATACENTER.DOMAIN`, both when they accept and when
    /// they open a connection. Key `tls.internal_rpc.verify_server_hostname`. Implies `verify_outgoing`. Default false.
    pub verify_server_hostname: bool,
    /// Time limit for the TLS handshake of an HTTPS or gRPC client. Key `limits.https_handshake_timeout`. At least 1ms.
    /// Default 5s.
    pub https_handshake_timeout: Duration,
    /// The server name that health checks expect in a certificate, unless the check sets its own. It applies only with
    /// `enable_agent_tls_for_checks`, which also makes checks use the CAs and the certificate of `rpc`. Key `server_name`.
    /// Default: the node's name.
    pub name_for_checks: Option<String>,
}

/// TLS settings of one kind of connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsInterface {
    /// PEM file with the trusted CA certificates. Default none.
    pub ca_file: Option<PathBuf>,
    /// Directory with CA certificate files (`.pem`, `.crt`, `.cer`), used if `ca_file` is not set. Default none.
    pub ca_path: Option<PathBuf>,
    /// PEM file with this agent's certificate and the intermediate certificates. Default none.
    pub cert_file: Option<PathBuf>,
    /// PEM file with the private key of the certificate. Default none.
    pub key_file: Option<PathBuf>,
    /// Minimum TLS version. Key `tls_min_version`: `TLSv1_2` or `TLSv1_3`. Default `TLSv1_2`.
    pub min_version: TlsVersion,
    /// Names of the accepted cipher suites of TLS 1.2. Key `tls_cipher_suites`, separated by commas. Default: all
    /// secure ones.
    pub cipher_suites: Vec<String>,
    /// Whether incoming connections need a certificate of a trusted CA. Default false.
    pub verify_incoming: bool,
    /// Whether outgoing connections use TLS and verify the certificate of the other side. Default false.
    pub verify_outgoing: bool,
}

/// A TLS version. Older ones are not supported.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TlsVersion {
    /// 1.2.
    #[default]
    V12,
    /// 1.3.
    V13,
}

impl Tls {
    /// The settings of each interface, starting with RPC between agents.
    pub fn interfaces(&self) -> impl Iterator<Item = &TlsInterface> {
        [&self.rpc, &self.https].into_iter().chain(&self.grpc)
    }
}

impl TlsInterface {
    /// Whether a certificate is configured.
    pub fn has_certificate(&self) -> bool {
        self.cert_file.is_some()
    }

    /// Whether trusted CAs are configured.
    pub fn has_ca(&self) -> bool {
        self.ca_file.is_some() || self.ca_path.is_some()
    }
}

pub(super) fn check(
    layer: &Layer,
    node_name: &str,
    auto: &AutoEncrypt,
    warnings: &mut Vec<String>,
) -> Result<Tls, Error> {
    let blocks = &layer.tls;
    let rpc = [&blocks.internal_rpc, &blocks.defaults];
    let https = [&blocks.https, &blocks.defaults];
    let verify_server_hostname = first_set(&rpc, |l| l.verify_server_hostname).unwrap_or(false);
    let for_checks = layer.enable_agent_tls_for_checks.unwrap_or(false);
    let server_name = layer.server_name.as_deref().filter(|name| !name.is_empty());
    if server_name.is_some() && !for_checks {
        warnings.push("server_name has no effect without enable_agent_tls_for_checks".to_owned());
    }
    let mut tls = Tls {
        name_for_checks: for_checks.then(|| server_name.unwrap_or(node_name).to_owned()),
        rpc: interface("internal_rpc", &rpc, auto.tls)?,
        https: interface("https", &https, auto.tls)?,
        grpc: grpc(layer, auto, warnings),
        verify_server_hostname,
        https_handshake_timeout: at_least(
            "limits.https_handshake_timeout",
            layer.limits.https_handshake_timeout,
            Duration::from_secs(5),
            Duration::from_millis(1),
        )?,
    };
    super::auto_encrypt::apply_to_tls(auto, &mut tls, warnings)?;
    if verify_server_hostname && !tls.rpc.has_ca() {
        return invalid(
            "tls.internal_rpc: verify_server_hostname set, but no ca_file or ca_path provided: set it there or in tls.defaults",
        );
    }
    // As in Consul, `verify_server_hostname` implies `verify_outgoing`: without TLS there is no name to verify.
    tls.rpc.verify_outgoing |= verify_server_hostname;
    Ok(tls)
}

/// Whether a certificate is configured for gRPC: a file, or `use_auto_cert`.
pub(super) fn grpc_has_certificate(layer: &Layer, auto: &AutoEncrypt) -> bool {
    let blocks = [&layer.tls.grpc, &layer.tls.defaults];
    let file = first_set(&blocks, |l| l.cert_file.clone());
    file.is_some_and(|file| !file.is_empty())
        || (auto.tls && layer.tls.grpc.use_auto_cert == Some(true))
}

/// The TLS settings for `ports.grpc_tls`. Invalid settings are only a warning, because the agent's other ports work without them.
fn grpc(layer: &Layer, auto: &AutoEncrypt, warnings: &mut Vec<String>) -> Option<TlsInterface> {
    layer.ports.grpc_tls.filter(|Number(port)| *port > 0)?;
    // As in Consul, this port falls back to the certificate of `auto_encrypt`, whatever `use_auto_cert` says.
    if !auto.tls && !grpc_has_certificate(layer, auto) {
        warnings.push(
            "ports.grpc_tls is set, but there is no certificate, so every connection to it fails: set cert_file and key_file in tls.grpc or tls.defaults, or auto_encrypt.tls on a client"
                .to_owned(),
        );
        return None;
    }
    // Turn `verify_outgoing` off, because the agent opens no outgoing gRPC connections.
    let incoming_only = TlsInterfaceLayer {
        verify_outgoing: Some(false),
        ..layer.tls.grpc.clone()
    };
    let blocks = [&incoming_only, &layer.tls.defaults];
    interface("grpc", &blocks, auto.tls)
        .inspect_err(|error| {
            warnings.push(format!("every connection to ports.grpc_tls fails: {error}"));
        })
        .ok()
}

/// The value from the first layer that sets it.
fn first_set<T>(
    layers: &[&TlsInterfaceLayer],
    get: impl Fn(&TlsInterfaceLayer) -> Option<T>,
) -> Option<T> {
    layers.iter().find_map(|layer| get(layer))
}

fn interface(
    name: &str,
    layers: &[&TlsInterfaceLayer],
    has_automatic_certificate: bool,
) -> Result<TlsInterface, Error> {
    let text = |get: fn(&TlsInterfaceLayer) -> &Option<String>| {
        first_set(layers, |l| get(l).clone()).filter(|text| !text.is_empty())
    };
    let path = |get: fn(&TlsInterfaceLayer) -> &Option<String>| text(get).map(PathBuf::from);
    let suites = text(|l| &l.tls_cipher_suites).unwrap_or_default();
    let suites = suites.split(',').map(|s| s.trim().to_owned());
    let tls = TlsInterface {
        ca_file: path(|l| &l.ca_file),
        ca_path: path(|l| &l.ca_path),
        cert_file: path(|l| &l.cert_file),
        key_file: path(|l| &l.key_file),
        min_version: version(name, text(|l| &l.tls_min_version).as_deref())?,
        cipher_suites: suites.filter(|s| !s.is_empty()).collect(),
        verify_incoming: first_set(layers, |l| l.verify_incoming).unwrap_or(false),
        verify_outgoing: first_set(layers, |l| l.verify_outgoing).unwrap_or(false),
    };

    let has_ca = tls.has_ca();
    let missing = |setting: &str, what: &str| {
        invalid(format!(
            "tls.{name}: {setting} set, but no {what} provided: set it there or in tls.defaults"
        ))
    };

    match (&tls.cert_file, &tls.key_file) {
        (Some(_), None) => return missing("cert_file", "key_file"),
        (None, Some(_)) => return missing("key_file", "cert_file"),
        _ => {}
    }
    if tls.verify_incoming && !has_ca {
        return missing("verify_incoming", "ca_file or ca_path");
    }
    if tls.verify_incoming && !tls.has_certificate() && !has_automatic_certificate {
        return missing("verify_incoming", "cert_file and key_file");
    }
    if tls.verify_outgoing && !has_ca {
        return missing("verify_outgoing", "ca_file or ca_path");
    }
    Ok(tls)
}

fn version(name: &str, text: Option<&str>) -> Result<TlsVersion, Error> {
    match text.map(str::to_ascii_lowercase).as_deref() {
        None | Some("tlsv1_2" | "tls12") => Ok(TlsVersion::V12),
        Some("tlsv1_3" | "tls13") => Ok(TlsVersion::V13),
        Some("tls_auto") => Ok(TlsVersion::V12),
        Some(_) => invalid(format!(
            "tls.{name}.tls_min_version: TLS version {:?} not supported: use TLSv1_2 or TLSv1_3",
            text.unwrap_or_default()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::load_text;

    fn tls(text: &str) -> Result<Tls, String> {
        let text = format!("data_dir = \"/d\" bind_addr = \"127.0.0.1\" {text}");
        load_text("a.hcl", &text)
            .map(|loaded| loaded.config.tls)
            .map_err(|error| error.message())
    }

    #[test]
    fn interface_block_overrides_defaults_and_defaults_override_legacy_keys() {
        let text = r#"ca_file = "legacy" cert_file = "c" key_file = "k" verify_incoming_rpc = true
            tls { defaults { ca_file = "new" verify_outgoing = true tls_min_version = "TLSv1_3" }
                  https { ca_file = "https" verify_outgoing = false tls_min_version = "TLSv1_2" } }"#;
        let found = tls(text).unwrap();
        let path = |text: &str| Some(PathBuf::from(text));
        assert_eq!(found.rpc.ca_file, path("new"));
        assert_eq!(found.rpc.min_version, TlsVersion::V13);
        assert!(found.rpc.verify_incoming && found.rpc.verify_outgoing);
        assert_eq!(found.https.ca_file, path("https"));
        assert_eq!(found.https.cert_file, path("c"));
        assert_eq!(found.https.min_version, TlsVersion::V12);
        assert!(!found.https.verify_incoming && !found.https.verify_outgoing);
        let found = tls(r#"ca_file = "c" verify_server_hostname = true"#).unwrap();
        assert!(found.verify_server_hostname && found.rpc.verify_outgoing);
    }

    #[test]
    fn incomplete_tls_settings_are_refused() {
        for (text, wanted) in [
            (
                r#"tls { defaults { verify_incoming = true } }"#,
                "tls.internal_rpc: verify_incoming set, but no ca_file or ca_path provided",
            ),
            (
                r#"tls { https { verify_incoming = true ca_file = "c" } }"#,
                "tls.https: verify_incoming set, but no cert_file and key_file provided",
            ),
            (
                r#"tls { defaults { verify_outgoing = true } }"#,
                "tls.internal_rpc: verify_outgoing set, but no ca_file",
            ),
            (
                r#"tls { defaults { cert_file = "c" } }"#,
                "tls.internal_rpc: cert_file set, but no key_file provided",
            ),
            (
                r#"tls { internal_rpc { verify_server_hostname = true } }"#,
                "tls.internal_rpc: verify_server_hostname set, but no ca_file or ca_path provided",
            ),
            (
                r#"tls { https { tls_min_version = "x" } }"#,
                "tls.https.tls_min_version: TLS version \"x\" not supported",
            ),
        ] {
            let error = tls(text).unwrap_err();
            assert!(error.starts_with(wanted), "{text}: {error}");
        }
    }
}
