//! TLS of the listeners of an API gateway.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::config::Builder;
use crate::encode::Kind;
use crate::facts::{Fact, Need};
use crate::parts::Protocol;
use crate::parts::tls::{self, OWN_CERTIFICATE};
use crate::parts::tls_settings::Tls;
use agent_entries::binding::Listener;
use agent_entries::model::{ApiGateway, Sds};
use agent_entries::{ConfigEntry, Entry, Kind as EntryKind};

/// The TLS of a listener.
pub(super) struct ListenerTls<'a> {
    /// Versions, cipher suites and `SDS`, with the gateway's as defaults.
    settings: Tls<'a>,
    /// The listener's certificates, among which Envoy chooses by server name. Empty without TLS.
    secrets: Vec<Value>,
}

impl<'a> ListenerTls<'a> {
    /// Adds the certificates of a listener as secrets.
    pub(super) fn of(
        builder: &mut Builder<'_>,
        gateway: &'a ApiGateway,
        listener: &Listener<'a>,
    ) -> Self {
        let settings = Tls::of_api_gateway(gateway, listener.settings);
        builder.check_tls(&settings);
        let mut secrets = Vec::new();
        if shows_leaf(&settings, listener) {
            secrets.push(tls::secret(OWN_CERTIFICATE));
        }
        for (kind, name) in listener.certificates.iter().flatten() {
            let secret = tls::secret(&add_secret(builder, *kind, name));
            if !secrets.contains(&secret) {
                secrets.push(secret);
            }
        }
        if secrets.is_empty() {
            secrets.extend(tls::listener_secret(&settings));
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
        sds: &Sds,
        protocol: Protocol,
    ) -> Option<Value> {
        if sds.cluster_name.is_empty() && self.settings.sds_cluster.is_none() {
            builder.view.warn(format!(
                "the routes with the certificate {:?} are not served: set TLS.SDS.ClusterName",
                sds.cert_resource
            ));
            return None;
        }
        let secret = tls::service_secret(sds, &self.settings)?;
        Some(tls::public_tls(&self.settings, &[secret], protocol))
    }
}

/// The host names that the gateway's mesh certificate must cover, for the listeners that present it to clients.
pub(super) fn certified_hosts(
    builder: &Builder<'_>,
    gateway: &ApiGateway,
    listeners: &[Listener<'_>],
) -> Vec<String> {
    let mut hosts = BTreeSet::new();
    let listeners = listeners.iter();
    for listener in listeners
        .filter(|listener| shows_leaf(&Tls::of_api_gateway(gateway, listener.settings), listener))
    {
        for domain in &builder.agent.domains {
            hosts.insert(format!("*.api-gateway.{domain}"));
            hosts.insert(format!("*.api-gateway.{}.{domain}", builder.datacenter()));
        }
        let named = listener.routes.iter().flat_map(|bound| &bound.hostnames);
        hosts.extend(named.filter(|name| builder.can_certify(name)).cloned());
    }
    hosts.into_iter().collect()
}

/// Whether a listener has TLS and no certificate of its own, and therefore presents the one from the mesh's CA.
fn shows_leaf(settings: &Tls<'_>, listener: &Listener<'_>) -> bool {
    settings.enabled
        && listener.certificates.as_ref().is_ok_and(Vec::is_empty)
        && settings.sds_certificate.is_none()
}

/// Adds the secret of a certificate's entry, and returns its name.
fn add_secret(builder: &mut Builder<'_>, kind: EntryKind, name: &str) -> String {
    let secret = format!("{kind}~{}", name.to_lowercase());
    let own = match builder
        .view
        .stored(kind, name)
        .and_then(ConfigEntry::fields)
    {
        Some(Entry::InlineCertificate(pem)) => {
            tls::certificate(&secret, "inline_string", &pem.certificate, &pem.private_key)
        }
        Some(Entry::FileSystemCertificate(paths)) => {
            tls::certificate(&secret, "filename", &paths.certificate, &paths.private_key)
        }
        // A listener has only certificates that exist.
        _ => return secret,
    };
    // Use the gateway's leaf certificate as a fallback. Envoy keeps a rejected secret, which breaks every listener that uses it
    // until a valid secret replaces it.
    let leaf = Need::Leaf {
        service: builder.identity().to_owned(),
        hosts: Vec::new(),
    };
    match builder.view.get(leaf) {
        Some(Fact::Leaf {
            certificate,
            private_key,
        }) => {
            let fallback = tls::certificate(&secret, "inline_string", certificate, private_key);
            builder.add_with_fallback(Kind::Secret, own, fallback);
        }
        _ => builder.add(Kind::Secret, own),
    }
    secret
}
