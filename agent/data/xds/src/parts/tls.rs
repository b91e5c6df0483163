//! TLS of listeners and clusters.
//!
//! Certificates and roots are resources of their own (SDS). So their rotation changes no listener and no cluster, and
//! drains no connection.

use serde_json::{Value, json};

use super::tls_settings::Tls;
use super::{Protocol, extension, mistakes};
use crate::config::Builder;
use crate::encode::Kind;
use crate::facts::{Fact, Need};
use crate::fields::extend;
use crate::values::non_empty;
use agent_entries::model::Sds;
use agent_types::spiffe;

/// Maximum length of a server name (SNI) that Envoy accepts.
const SERVER_NAME_BYTES_MAX: usize = 255;

/// The name of the secret with the proxy's own certificate. All proxies use the same name, so that their clusters are identical
/// and can be shared.
pub(crate) const OWN_CERTIFICATE: &str = "connect_leaf";
const ROOTS: &str = "connect_roots";

/// The warning for invalid TLS settings.
const INVALID: &str = "only TLS 1.3 is used, because TLSMinVersion, TLSMaxVersion or CipherSuites is not valid: use TLSv1_0 to TLSv1_3, and IANA names";

/// The TLS versions, oldest first. Envoy uses the same names.
const VERSIONS: [&str; 4] = ["TLSv1_0", "TLSv1_1", "TLSv1_2", NEWEST];
const NEWEST: &str = "TLSv1_3";

/// Maximum number of host names that the CA puts into one certificate.
const HOSTS_MAX: usize = 1024;

impl Builder<'_> {
    /// Adds the certificate of a service and the roots as secrets. `None` if there is no such certificate.
    pub(crate) fn add_leaf(
        &mut self,
        secret: &str,
        service: &str,
        mut hosts: Vec<String>,
    ) -> Option<()> {
        if hosts.len() > HOSTS_MAX {
            self.view.warn(format!(
                "the certificate from the mesh's CA has only the first {HOSTS_MAX} host names: use wildcards"
            ));
            hosts.truncate(HOSTS_MAX);
        }

        let service = service.to_owned();
        let Fact::Leaf {
            certificate,
            private_key,
        } = self.view.get(Need::Leaf { service, hosts })?
        else {
            return None;
        };
        let own = self::certificate(secret, "inline_string", certificate, private_key);
        self.add(Kind::Secret, own);
        let trusted = json!({"trusted_ca": {"inline_string": self.roots}});
        self.add(
            Kind::Secret,
            json!({"name": ROOTS, "validation_context": trusted}),
        );
        Some(())
    }

    /// Whether the CA would sign a host name. Requesting a name that it refuses would leave the gateway without any certificate.
    pub(crate) fn can_certify(&self, name: &str) -> bool {
        let name = name.trim_end_matches('.');
        let mut domains = self.agent.domains.iter();
        let is_in_domain =
            domains.any(|domain| name.ends_with(&format!(".{}", domain.to_lowercase())));
        let is_of_server = is_in_domain && (name.contains('*') || name.starts_with("server."));
        name != "*" && mistakes::is_host(name) && !is_of_server
    }

    /// Warns of TLS settings that are not valid.
    pub(crate) fn check_tls(&self, settings: &Tls<'_>) {
        if valid_parameters(settings).is_none() {
            self.view.warn(INVALID);
        }
    }

    /// The transport socket of a listener that accepts members of the mesh only, and of these only `identities`, if given.
    pub(crate) fn incoming_tls(
        &self,
        certificate: &str,
        protocol: Protocol,
        identities: Option<Vec<Value>>,
    ) -> Value {
        let settings = &Tls::of_mesh(&self.mesh.tls.incoming);
        let mut common = common_context(settings, &[secret(certificate)], protocol);
        match identities {
            Some(identities) => common["combined_validation_context"] = roots_and(&identities),
            None => common["validation_context_sds_secret_config"] = secret(ROOTS),
        }
        downstream(json!({"common_tls_context": common, "require_client_certificate": true}))
    }

    /// The transport socket of a cluster whose endpoints must have the identity of this service.
    pub(crate) fn outgoing_tls(&self, sni: &str, service: &str, datacenter: &str) -> Value {
        let settings = &Tls::of_mesh(&self.mesh.tls.outgoing);
        let mut common = common_context(settings, &[secret(OWN_CERTIFICATE)], Protocol::Tcp);
        let id = spiffe::of_service(self.trust_domain, datacenter, service);
        common["combined_validation_context"] =
            roots_and(&[json!({"san_type": "URI", "matcher": {"exact": id}})]);

        // Envoy rejects a cluster whose server name is too long. Only gateways need the server name, so omit it.
        let excess = sni.len().saturating_sub(SERVER_NAME_BYTES_MAX);
        if excess > 0 {
            self.view.warn(format!(
                "the service {service:?} cannot be reached through gateways, because its server name is too long for TLS: shorten the name of the service or subset by {excess} bytes"
            ));
            return upstream(json!({"common_tls_context": common}));
        }
        upstream(json!({"common_tls_context": common, "sni": sni}))
    }
}

/// A secret with a certificate and its key. `source` names the field of Envoy's `DataSource` to put them in, such as
/// `inline_string`.
pub(crate) fn certificate(name: &str, source: &str, chain: &str, private_key: &str) -> Value {
    let pair = json!({"certificate_chain": {source: chain}, "private_key": {source: private_key}});
    json!({"name": name, "tls_certificate": pair})
}

/// A reference to a secret that this stream delivers. Envoy waits for the secret without a timeout, because no connection works
/// without it.
pub(crate) fn secret(name: &str) -> Value {
    let source = json!({"ads": {}, "resource_api_version": "V3", "initial_fetch_timeout": "0s"});
    json!({"name": name, "sds_config": source})
}

/// A reference to the certificate in a listener's `SDS` block; `None` if the block names none.
pub(crate) fn listener_secret(settings: &Tls<'_>) -> Option<Value> {
    Some(external_secret(
        settings.sds_certificate?,
        settings.sds_cluster,
    ))
}

/// As [`listener_secret`], for the `SDS` block of a service. Its server defaults to that of the listener.
pub(crate) fn service_secret(sds: &Sds, listener: &Tls<'_>) -> Option<Value> {
    let cluster = non_empty(&sds.cluster_name).or(listener.sds_cluster);
    Some(external_secret(non_empty(&sds.cert_resource)?, cluster))
}

/// A reference to a secret on an external SDS server.
fn external_secret(name: &str, cluster: Option<&str>) -> Value {
    let server = json!({
        "api_type": "GRPC",
        "transport_api_version": "V3",
        "grpc_services": [{"envoy_grpc": {"cluster_name": cluster}, "timeout": "5s"}],
    });
    let source = json!({"api_config_source": server, "resource_api_version": "V3"});
    json!({"name": name, "sds_config": source})
}

/// The transport socket of a gateway's listener for clients outside the mesh.
pub(crate) fn public_tls(settings: &Tls<'_>, secrets: &[Value], protocol: Protocol) -> Value {
    downstream(json!({"common_tls_context": common_context(settings, secrets, protocol)}))
}

/// The transport socket of a cluster, from the fields of its `UpstreamTlsContext`.
pub(crate) fn upstream(context: Value) -> Value {
    extension(
        "tls",
        "transport_sockets.tls.v3.UpstreamTlsContext",
        context,
    )
}

/// Validates that a certificate is from the mesh's CA, and has one of these identities.
fn roots_and(identities: &[Value]) -> Value {
    json!({
        "default_validation_context": {"match_typed_subject_alt_names": identities},
        "validation_context_sds_secret_config": secret(ROOTS),
    })
}

fn downstream(context: Value) -> Value {
    extension(
        "tls",
        "transport_sockets.tls.v3.DownstreamTlsContext",
        context,
    )
}

fn common_context(settings: &Tls<'_>, secrets: &[Value], protocol: Protocol) -> Value {
    let alpn = match protocol {
        Protocol::Tcp => Value::Null,
        Protocol::Http => json!(["http/1.1"]),
        Protocol::Http2 | Protocol::Grpc => json!(["h2", "http/1.1"]),
    };
    let mut common = json!({"tls_certificate_sds_secret_configs": secrets});
    let more = json!({"tls_params": parameters(settings), "alpn_protocols": alpn});
    extend(&mut common, more);
    common
}

/// Envoy's TLS parameters for `TLSMinVersion`, `TLSMaxVersion` and `CipherSuites`; the strictest if they are not valid.
fn parameters(settings: &Tls<'_>) -> Value {
    let strictest =
        || json!({"tls_minimum_protocol_version": NEWEST, "tls_maximum_protocol_version": NEWEST});
    valid_parameters(settings).unwrap_or_else(strictest)
}

/// The reason why the TLS versions or cipher suites in these settings have no effect, if there is one.
pub(crate) fn problem(settings: &Tls<'_>) -> Option<&'static str> {
    if valid_parameters(settings).is_none() {
        return Some(INVALID);
    }
    let allows_newest = matches!(settings.max_version, None | Some("TLS_AUTO" | NEWEST));
    (allows_newest && !settings.cipher_suites.is_empty()).then_some(
        "CipherSuites does not apply to TLS 1.3, which is preferred: to enforce CipherSuites, set the maximum version to TLSv1_2",
    )
}

fn valid_parameters(settings: &Tls<'_>) -> Option<Value> {
    let [min, max] = [settings.min_version, settings.max_version]
        .map(|version| version.filter(|version| *version != "TLS_AUTO"));
    // As a client, Envoy offers TLS 1.3 only if it is told to.
    let max = max.unwrap_or(NEWEST);
    let is_ordered =
        VERSIONS.contains(&max) && min.is_none_or(|min| VERSIONS.contains(&min) && min <= max);
    let suites: Vec<String> = settings
        .cipher_suites
        .iter()
        .map(|suite| suite_name(suite))
        .collect();
    (is_ordered && suites.iter().all(|suite| is_known_suite(suite))).then(|| {
        json!({"tls_minimum_protocol_version": min, "tls_maximum_protocol_version": max, "cipher_suites": suites})
    })
}

/// Whether Envoy has a cipher suite with this name.
fn is_known_suite(name: &str) -> bool {
    let exchanged = name
        .strip_prefix("ECDHE-ECDSA-")
        .or(name.strip_prefix("ECDHE-RSA-"));
    let ciphers = [
        "AES128-GCM-SHA256",
        "AES256-GCM-SHA384",
        "AES128-SHA",
        "AES256-SHA",
    ];
    ciphers.contains(&exchanged.unwrap_or(name)) || exchanged == Some("CHACHA20-POLY1305")
}

/// BoringSSL's name for the IANA name of a cipher suite.
fn suite_name(iana: &str) -> String {
    const WORDS: [(&str, &str); 7] = [
        ("TLS_RSA_WITH_", ""),
        ("TLS_", ""),
        ("WITH_", ""),
        ("AES_", "AES"),
        ("CBC_", ""),
        ("POLY1305_SHA256", "POLY1305"),
        ("_", "-"),
    ];
    (WORDS.iter()).fold(iana.to_owned(), |name, (from, to)| name.replace(from, to))
}

#[cfg(test)]
mod tests {
    #[test]
    fn iana_cipher_suite_names_are_converted_to_boringssl_names() {
        for (iana, name) in [
            (
                "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
                "ECDHE-ECDSA-AES128-GCM-SHA256",
            ),
            (
                "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
                "ECDHE-RSA-CHACHA20-POLY1305",
            ),
            ("TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA", "ECDHE-RSA-AES256-SHA"),
            ("TLS_RSA_WITH_AES_256_GCM_SHA384", "AES256-GCM-SHA384"),
        ] {
            assert_eq!(super::suite_name(iana), name);
        }
    }
}
