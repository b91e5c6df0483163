//! TLS of the listeners of an API gateway.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Listener;
use crate::config::Builder;
use crate::encode::Kind;
use crate::facts::{Fact, Need};
use crate::model::{ApiGateway, Certificate, Read as _, Sds, Tls};
use crate::parts::Protocol;
use crate::parts::tls::{self, OWN_CERTIFICATE};
use agent_state::entries::binding::FILE_CERTIFICATE;

/// The TLS of a listener.
pub(super) struct ListenerTls {
    /// Versions, cipher suites and `SDS`, with the gateway's as defaults.
    settings: Tls,
    /// The listener's certificates, among which Envoy chooses by server name. Empty without TLS.
    secrets: Vec<Value>,
}

impl ListenerTls {
    /// Adds the certificates of a listener as secrets.
    pub(super) fn of(
        builder: &mut Builder<'_>,
        gateway: &ApiGateway,
        listener: &Listener<'_>,
    ) -> Self {
        let settings = gateway.tls_of(listener.settings);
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
            secrets.extend(tls::external_secret(&settings.sds, &settings.sds));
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
        if sds.cluster_name.is_none() && self.settings.sds.cluster_name.is_none() {
            builder.view.warn(format!(
                "the routes with the certificate {:?} are not served: set TLS.SDS.ClusterName",
                sds.cert_resource.as_ref()?
            ));
            return None;
        }
        let secret = tls::external_secret(sds, &self.settings.sds)?;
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
    for listener in
        listeners.filter(|listener| shows_leaf(&gateway.tls_of(listener.settings), listener))
    {
        for domain in &builder.agent.domains {
            hosts.insert(format!("*.api-gateway.{domain}"));
            hosts.insert(format!("*.api-gateway.{}.{domain}", builder.datacenter()));
        }
        let named = listener.routes.iter().flat_map(|(_, hostnames)| hostnames);
        hosts.extend(named.filter(|name| builder.can_certify(name)).cloned());
    }
    hosts.into_iter().collect()
}

/// Whether a listener has TLS and no certificate of its own, and therefore presents the one from the mesh's CA.
fn shows_leaf(settings: &Tls, listener: &Listener<'_>) -> bool {
    settings.enabled
        && listener.certificates.as_ref().is_some_and(Vec::is_empty)
        && settings.sds.cert_resource.is_none()
}

/// Adds the secret of a certificate's entry, and returns its name.
fn add_secret(builder: &mut Builder<'_>, kind: &'static str, name: &str) -> String {
    let entry = Certificate::from_json(builder.view.stored(kind, name));
    let secret = format!("{kind}~{}", name.to_lowercase());
    let source = if kind == FILE_CERTIFICATE {
        "filename"
    } else {
        "inline_string"
    };
    let own = tls::certificate(&secret, source, &entry.certificate, &entry.private_key);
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
