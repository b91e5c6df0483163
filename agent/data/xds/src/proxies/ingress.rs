//! An ingress gateway: listeners for clients outside the mesh, as its `ingress-gateway` entry defines them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::config::Builder;
use crate::encode::Kind;
use crate::fields::extend;
use crate::parts::listener::{self, Direction};
use crate::parts::tls::{self, OWN_CERTIFICATE};
use crate::parts::tls_settings::Tls;
use crate::parts::{Protocol, limits, route};
use crate::registration::{Upstream, UpstreamSettings};
use crate::values::or_zero;
use agent_entries::Kind as EntryKind;
use agent_entries::chain::Chain;
use agent_entries::envoy_syntax::is_one_line;
use agent_entries::intentions::ANY;
use agent_entries::model::{
    IngressDefaults, IngressGateway, IngressListener, IngressService, Limits,
};

/// The warning for a listener that fails [`has_complete_sds`].
pub(crate) const INCOMPLETE_SDS: &str = "is left out: TLS.SDS needs ClusterName and CertResource; a service with TLS.SDS also needs Hosts and an HTTP listener";

/// A service behind a listener.
struct Backend<'a> {
    /// The service's settings in the entry, or the wildcard's settings if the service is matched by `*`.
    settings: &'a IngressService,
    chain: &'a Chain,
}

pub(super) fn build(builder: &mut Builder<'_>) -> Option<()> {
    let unset = IngressGateway::default();
    let entry = builder.view.entry(builder.identity()).unwrap_or(&unset);
    let leaf = if builder.view.is_complete() {
        builder.add_leaf(
            OWN_CERTIFICATE,
            builder.identity(),
            certified_hosts(builder, entry),
        )
    } else {
        None
    };

    for listener in &entry.listeners {
        let port = or_zero(listener.port);
        let settings = Tls::of_ingress(entry, listener);
        builder.check_tls(&settings);
        if !has_complete_sds(&settings, listener) {
            builder
                .view
                .warn(format!("the listener on port {port} {INCOMPLETE_SDS}"));
            continue;
        }

        let backends = backends(builder, entry, listener);
        let (name, chains) = match (Protocol::parse(&listener.protocol), backends.first()) {
            (_, None) => continue,
            (Protocol::Tcp, Some(Backend { chain, .. })) => {
                let filter = builder.chain_filter(&chain.service_name, chain);
                let tls = listener_tls(&settings, Protocol::Tcp);
                let chains = vec![json!({"filters": [filter], "transport_socket": tls})];
                (chain.service_name.as_str(), chains)
            }
            (_, Some(_)) => (
                listener.protocol.as_str(),
                http_chains(builder, listener, &settings, &backends),
            ),
        };

        let reads_sni = chains
            .iter()
            .any(|chain| chain.get("filter_chain_match").is_some());
        let hosts: BTreeSet<&str> = builder
            .bind_addresses()
            .iter()
            .map(|address| address.host)
            .collect();
        for host in hosts {
            let mut listener =
                builder.listener(name, (host, port), Direction::Outbound, chains.clone());
            let filters = reads_sni.then(|| [listener::tls_inspector()]);
            extend(&mut listener, json!({"listener_filters": filters}));
            builder.add(Kind::Listener, listener);
        }
    }
    leaf
}

/// Whether the `SDS` blocks of a listener are complete. With incomplete blocks, it would serve plaintext where TLS was intended.
pub(crate) fn has_complete_sds(settings: &Tls<'_>, listener: &IngressListener) -> bool {
    let is_http = Protocol::parse(&listener.protocol).is_http();
    let has_default = settings.sds_certificate.is_some();
    let is_complete = |service: &IngressService| {
        let own = &service.tls.sds;
        let has_cluster = !own.cluster_name.is_empty() || settings.sds_cluster.is_some();
        match own.cert_resource.as_str() {
            "" if has_cluster => has_default || settings.enabled,
            "" => !has_default,
            _ => has_cluster && is_http && !service.hosts.is_empty(),
        }
    };
    listener.services.iter().all(is_complete)
}

/// The host names that the gateway's mesh certificate must cover, if a listener presents it to clients.
fn certified_hosts(builder: &Builder<'_>, entry: &IngressGateway) -> Vec<String> {
    let listeners = &entry.listeners;
    if !entry.tls.enabled && !listeners.iter().any(|listener| listener.tls.enabled) {
        return Vec::new();
    }
    let mut hosts = BTreeSet::new();
    for domain in &builder.agent.domains {
        hosts.insert(format!("*.ingress.{domain}"));
        hosts.insert(format!("*.ingress.{}.{domain}", builder.datacenter()));
    }
    let named = entry.services().flat_map(|service| &service.hosts);
    hosts.extend(
        named
            .map(|host| without_port(host).to_lowercase())
            .filter(|host| builder.can_certify(host)),
    );
    hosts.into_iter().collect()
}

fn without_port(host: &str) -> &str {
    host.split_once(':').map_or(host, |(name, _)| name)
}

/// The services of a listener. Adds their clusters.
fn backends<'a: 'b, 'b>(
    builder: &mut Builder<'a>,
    entry: &IngressGateway,
    listener: &'b IngressListener,
) -> Vec<Backend<'b>> {
    let listed = listener.services.iter();
    let mut services: Vec<_> = listed
        .map(|service| (service.name.as_str(), service))
        .collect();
    if let Some(at) = services.iter().position(|(name, _)| *name == ANY) {
        let (_, wildcard) = services.remove(at);
        let rows = builder.view.gateway_services(builder.identity()).iter();
        let rows = rows.filter(|row| row.kind == EntryKind::IngressGateway && row.from_wildcard);
        let rows = rows.filter(|row| i64::from(row.port) == listener.port);
        services.extend(rows.map(|row| (row.service.as_str(), wildcard)));
    }

    let mut backends = Vec::new();
    for (name, settings) in services {
        if let Some(chain) = builder.chain_of(&Upstream::to(name)) {
            builder.add_clusters(chain, &upstream_settings(settings, &entry.defaults));
            backends.push(Backend { settings, chain });
        }
    }
    backends
}

/// Converts the limits of a service to upstream settings.
pub(crate) fn upstream_settings(
    service: &IngressService,
    defaults: &IngressDefaults,
) -> UpstreamSettings {
    let own = Limits {
        max_connections: Some(service.max_connections),
        max_pending_requests: Some(service.max_pending_requests),
        max_concurrent_requests: Some(service.max_concurrent_requests),
        passive_health_check: service.passive_health_check.clone(),
    };
    let defaults = Limits {
        max_connections: Some(defaults.max_connections),
        max_pending_requests: Some(defaults.max_pending_requests),
        max_concurrent_requests: Some(defaults.max_concurrent_requests),
        passive_health_check: defaults.passive_health_check.clone(),
    };
    limits::of_gateway(&[&own], &defaults)
}

/// The transport socket of a listener; `None` without TLS.
fn listener_tls(settings: &Tls<'_>, protocol: Protocol) -> Option<Value> {
    let own = settings.enabled.then(|| tls::secret(OWN_CERTIFICATE));
    let secret = tls::listener_secret(settings).or(own)?;
    Some(tls::public_tls(settings, &[secret], protocol))
}

/// A filter chain for each service with a certificate of its own, and one for all others. Adds their routes.
fn http_chains(
    builder: &mut Builder<'_>,
    listener: &IngressListener,
    settings: &Tls<'_>,
    backends: &[Backend<'_>],
) -> Vec<Value> {
    let port = or_zero(listener.port);
    let protocol = Protocol::parse(&listener.protocol);
    let filter = |builder: &mut Builder<'_>, name: String, hosts: Vec<Value>| {
        builder.add_shared_routes(builder.route_config(&name, hosts));
        builder.http_proxy(&format!("ingress_upstream_{name}"), &name, protocol)
    };

    let mut chains = Vec::new();
    let mut others = Vec::new();
    let mut taken = BTreeSet::new();
    for backend in backends {
        let service = &backend.chain.service_name;
        let mut domains = domains(backend, port);
        // Envoy rejects a route configuration that has a domain twice.
        domains.retain(|domain| is_one_line(domain) && taken.insert(domain.to_lowercase()));
        if domains.is_empty() {
            continue;
        }
        let mut host = route::virtual_host(service, &domains, route::of_chain(backend.chain));
        route::change_headers(
            &mut host,
            &backend.settings.request_headers,
            &backend.settings.response_headers,
        );
        let Some(secret) = tls::service_secret(&backend.settings.tls.sds, settings) else {
            others.push(host);
            continue;
        };
        let hosts = backend.settings.hosts.iter();
        let names: BTreeSet<&str> = hosts.map(|host| without_port(host)).collect();
        chains.push(json!({
            "filter_chain_match": {"server_names": names},
            "filters": [filter(builder, format!("{port}_{service}"), vec![host])],
            "transport_socket": tls::public_tls(settings, &[secret], protocol),
        }));
    }

    if !others.is_empty() {
        let filter = filter(builder, port.to_string(), others);
        chains.push(
            json!({"filters": [filter], "transport_socket": listener_tls(settings, protocol)}),
        );
    }
    chains
}

/// The values of the `Host` header that select a service. Clients add the port unless it is the default one.
fn domains(backend: &Backend<'_>, port: u32) -> Vec<String> {
    let hosts = &backend.settings.hosts;
    if hosts.is_empty() {
        return vec![format!("{}.ingress.*", backend.chain.service_name)];
    }
    let without = hosts
        .iter()
        .filter(|host| !host.contains(':') && **host != ANY);
    let with_port: Vec<String> = without.map(|host| format!("{host}:{port}")).collect();
    hosts.iter().cloned().chain(with_port).collect()
}
