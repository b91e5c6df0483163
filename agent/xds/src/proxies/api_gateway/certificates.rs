//! TLS of the listeners of an API gateway.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::config::Builder;
use crate::encode::Kind;
use crate::fields::{Fields as _, extend};
use crate::parts::Protocol;
use crate::parts::tls::{self, OWN_CERTIFICATE};
use agent_state::entries::binding::{self, Binding, FILE_CERTIFICATE, Listener};

/// Most host names that the CA puts into one certificate.
const HOSTS_MAX: usize = 1024;

/// The TLS of a listener.
pub(super) struct Tls {
    /// Versions, cipher suites and `SDS`, with the gateway's as defaults.
    settings: Value,
    /// Envoy chooses among them by the server name. There are none without TLS.
    secrets: Vec<Value>,
}

impl Tls {
    /// Adds the certificates of a listener as secrets.
    pub(super) fn of(builder: &mut Builder<'_>, gateway: &Value, listener: &Listener<'_>) -> Self {
        let settings = settings(gateway, listener.settings);
        builder.check_tls(&settings);
        let mut secrets = Vec::new();
        if shows_leaf(&settings, listener) {
            secrets.push(tls::secret(OWN_CERTIFICATE));
        }
        for (kind, name) in listener.certificates.iter().flatten() {
            let secret = tls::secret(&add_secret(builder, kind, name));
            if !secrets.contains(&secret) {
                secrets.push(secret);
            }
        }
        if secrets.is_empty() {
            secrets.extend(tls::external_secret(settings.field("SDS"), ""));
        }
        Self { settings, secrets }
    }

    /// The transport socket; `None` without TLS.
    pub(super) fn socket(&self, protocol: Protocol) -> Option<Value> {
        (!self.secrets.is_empty()).then(|| tls::public_tls(&self.settings, &self.secrets, protocol))
    }

    /// The transport socket with the certificate of a route; `None`, with a warning, if no SDS server is named.
    pub(super) fn socket_with(
        &self,
        builder: &Builder<'_>,
        sds: &Value,
        protocol: Protocol,
    ) -> Option<Value> {
        let default = self.settings.field("SDS").given("ClusterName");
        let Some(cluster) = sds.given("ClusterName").or(default) else {
            builder.view.warn(format!(
                "the routes with the certificate {:?} are not served: set TLS.SDS.ClusterName",
                sds.text("CertResource")
            ));
            return None;
        };
        let secret = tls::external_secret(sds, cluster)?;
        Some(tls::public_tls(&self.settings, &[secret], protocol))
    }
}

/// The `SDS` block of the services of a route, if they have a certificate of their own.
pub(super) fn of_route(route: &Value) -> Option<&Value> {
    let mut blocks = binding::services(route).map(|service| service.field("TLS").field("SDS"));
    blocks.find(|sds| sds.given("CertResource").is_some())
}

/// The names that the gateway's own certificate needs for the listeners that show it to clients.
pub(super) fn certified_hosts(
    builder: &Builder<'_>,
    gateway: &Value,
    binding: &Binding<'_>,
) -> Vec<String> {
    let mut hosts = BTreeSet::new();
    let listeners = binding.listeners.iter();
    for listener in listeners.filter(|one| shows_leaf(&settings(gateway, one.settings), one)) {
        for domain in &builder.agent.domains {
            hosts.insert(format!("*.api-gateway.{domain}"));
            hosts.insert(format!("*.api-gateway.{}.{domain}", builder.datacenter()));
        }
        let named = listener.routes.iter().flat_map(|route| &route.hostnames);
        hosts.extend(named.filter(|name| builder.can_certify(name)).cloned());
    }
    if hosts.len() > HOSTS_MAX {
        builder.view.warn(format!(
            "the certificate from the mesh's CA has only the first {HOSTS_MAX} host names: use wildcards in Hostnames"
        ));
    }
    hosts.into_iter().take(HOSTS_MAX).collect()
}

/// The `TLS` of a listener, in the form of the gateway's.
pub(crate) fn settings(gateway: &Value, listener: &Value) -> Value {
    let own = listener.field("TLS");
    let parameters = json!({
        "TLSMinVersion": own.given("MinVersion"),
        "TLSMaxVersion": own.given("MaxVersion"),
        "CipherSuites": Some(own.list("CipherSuites")).filter(|suites| !suites.is_empty()),
    });
    let sds = Some(own.field("SDS")).filter(|sds| sds.given("CertResource").is_some());
    let mut settings = json!({"SDS": null});
    extend(&mut settings, gateway.field("TLS").clone());
    // As in Consul, a listener with parameters has TLS even without a certificate.
    let mut values = parameters
        .as_object()
        .into_iter()
        .flat_map(|all| all.values());
    if values.any(|value| !value.is_null()) {
        settings["Enabled"] = true.into();
    }
    extend(&mut settings, parameters);
    extend(&mut settings, json!({"SDS": sds}));
    settings
}

/// Whether a listener has TLS, but no other certificate than the one from the mesh's CA.
fn shows_leaf(settings: &Value, listener: &Listener<'_>) -> bool {
    settings.flag("Enabled")
        && listener.certificates.as_ref().is_ok_and(Vec::is_empty)
        && settings.field("SDS").given("CertResource").is_none()
}

/// Adds the secret of a certificate's entry, and returns its name.
fn add_secret(builder: &mut Builder<'_>, kind: &'static str, name: &str) -> String {
    let entry = builder.view.entry(kind, name);
    let secret = format!("{kind}~{}", name.to_lowercase());
    let (certificate, key) = (entry.text("Certificate"), entry.text("PrivateKey"));
    if kind == FILE_CERTIFICATE {
        let files = json!({"certificate_chain": {"filename": certificate}, "private_key": {"filename": key}});
        builder.add(
            Kind::Secret,
            json!({"name": secret, "tls_certificate": files}),
        );
    } else {
        builder.add_certificate(&secret, certificate, key);
    }
    secret
}
