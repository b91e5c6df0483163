//! An ingress gateway: listeners for clients outside the mesh, as its `ingress-gateway` entry defines them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::chain::Chain;
use crate::config::Builder;
use crate::encode::Kind;
use crate::fields::{Fields as _, extend};
use crate::parts::listener::{self, Direction};
use crate::parts::tls::{self, OWN_CERTIFICATE};
use crate::parts::{Protocol, route};
use agent_state::entries::gateways::INGRESS;
use agent_state::entries::intentions::ANY;

/// What becomes of a listener that fails [`has_complete_sds`].
pub(crate) const INCOMPLETE_SDS: &str = "is left out: TLS.SDS needs ClusterName and CertResource, and in a service also Hosts and an HTTP listener";

/// A service behind a listener.
struct Backend<'a> {
    /// Its block in the entry, or that of the wildcard.
    settings: &'a Value,
    chain: &'a Chain,
}

pub(super) fn build(builder: &mut Builder<'_>) -> Option<()> {
    let entry = builder.view.entry(INGRESS, builder.identity());
    let leaf = match builder.view.is_complete() {
        true => builder.add_leaf(
            OWN_CERTIFICATE,
            builder.identity(),
            certified_hosts(builder, entry),
        ),
        false => None,
    };
    for listener in entry.list("Listeners") {
        let port = listener.number("Port").unwrap_or(0);
        let settings = tls_settings(entry, listener);
        builder.check_tls(&settings);
        if !has_complete_sds(&settings, listener) {
            builder
                .view
                .warn(format!("the listener on port {port} {INCOMPLETE_SDS}"));
            continue;
        }
        let backends = backends(builder, entry, listener);
        let (name, chains) = match (Protocol::parse(listener.text("Protocol")), backends.first()) {
            (_, None) => continue,
            (Protocol::Tcp, Some(Backend { chain, .. })) => {
                let filter = builder.chain_filter(&chain.service_name, chain);
                let tls = listener_tls(entry, listener, Protocol::Tcp);
                let chains = vec![json!({"filters": [filter], "transport_socket": tls})];
                (chain.service_name.as_str(), chains)
            }
            (_, Some(_)) => (
                listener.text("Protocol"),
                http_chains(builder, entry, listener, &backends),
            ),
        };
        let reads_sni = chains
            .iter()
            .any(|chain| chain.get("filter_chain_match").is_some());
        let hosts: BTreeSet<&str> = builder
            .bind_addresses()
            .iter()
            .map(|one| one.host)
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

/// Whether the `SDS` blocks of a listener are complete. Otherwise it would serve without TLS what was meant to have it.
pub(crate) fn has_complete_sds(settings: &Value, listener: &Value) -> bool {
    let is_http = Protocol::parse(listener.text("Protocol")).is_http();
    let cluster = settings.field("SDS").given("ClusterName");
    let has_default = settings.field("SDS").given("CertResource").is_some();
    let is_complete = |service: &Value| {
        let own = service.field("TLS").field("SDS");
        match (
            own.given("CertResource"),
            own.given("ClusterName").or(cluster),
        ) {
            (Some(_), cluster) => cluster.is_some() && is_http && !service.list("Hosts").is_empty(),
            (None, Some(_)) => has_default || settings.flag("Enabled"),
            (None, None) => !has_default,
        }
    };
    listener.list("Services").iter().all(is_complete)
}

/// The names that the gateway's certificate needs, if a listener shows it to clients.
fn certified_hosts(builder: &Builder<'_>, entry: &Value) -> Vec<String> {
    let listeners = entry.list("Listeners");
    let is_enabled = |of: &Value| of.field("TLS").flag("Enabled");
    if !is_enabled(entry) && !listeners.iter().any(is_enabled) {
        return Vec::new();
    }
    let mut hosts = BTreeSet::new();
    for domain in &builder.agent.domains {
        hosts.insert(format!("*.ingress.{domain}"));
        hosts.insert(format!("*.ingress.{}.{domain}", builder.datacenter()));
    }
    let services = listeners
        .iter()
        .flat_map(|listener| listener.list("Services"));
    let named = services.flat_map(|service| service.texts("Hosts"));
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
fn backends<'a>(builder: &mut Builder<'a>, entry: &Value, listener: &'a Value) -> Vec<Backend<'a>> {
    let listed = listener.list("Services");
    let mut services: Vec<(&str, &Value)> =
        listed.iter().map(|one| (one.text("Name"), one)).collect();
    if let Some(at) = services.iter().position(|(name, _)| *name == ANY) {
        let (_, wildcard) = services.remove(at);
        let rows = builder.view.gateway_services(builder.identity()).iter();
        let rows = rows.filter(|row| row.kind == INGRESS && row.from_wildcard);
        let rows = rows.filter(|row| Some(row.port.into()) == listener.number("Port"));
        services.extend(rows.map(|row| (row.service.as_str(), wildcard)));
    }
    let mut backends = Vec::new();
    for (name, settings) in services {
        if let Some(chain) = builder.chain_of(&json!({"DestinationName": name})) {
            builder.add_clusters(chain, &limits(entry.field("Defaults"), settings));
            backends.push(Backend { settings, chain });
        }
    }
    backends
}

/// `Limits` and `PassiveHealthCheck` of a service, as an upstream has them.
fn limits(defaults: &Value, service: &Value) -> Value {
    let names = [
        "MaxConnections",
        "MaxPendingRequests",
        "MaxConcurrentRequests",
    ];
    let limits = names.map(|name| (name, service.positive(name).or(defaults.positive(name))));
    let mut check = json!({});
    extend(&mut check, defaults.field("PassiveHealthCheck").clone());
    extend(&mut check, service.field("PassiveHealthCheck").clone());
    json!({"Limits": Value::from_iter(limits), "PassiveHealthCheck": check})
}

/// The `TLS` of a listener, with the gateway's as defaults.
pub(crate) fn tls_settings(entry: &Value, listener: &Value) -> Value {
    let (all, own) = (entry.field("TLS"), listener.field("TLS"));
    let (mut settings, mut sds) = (json!({}), json!({}));
    for of in [all, own] {
        extend(&mut settings, of.clone());
        extend(&mut sds, of.field("SDS").clone());
    }
    extend(
        &mut settings,
        json!({"Enabled": all.flag("Enabled") || own.flag("Enabled"), "SDS": sds}),
    );
    settings
}

/// The transport socket of a listener; `None` without TLS.
fn listener_tls(entry: &Value, listener: &Value, protocol: Protocol) -> Option<Value> {
    let settings = tls_settings(entry, listener);
    let own = settings
        .flag("Enabled")
        .then(|| tls::secret(OWN_CERTIFICATE));
    let secret = tls::external_secret(settings.field("SDS"), "").or(own)?;
    Some(tls::public_tls(&settings, &[secret], protocol))
}

/// A filter chain for each service with a certificate of its own, and one for all others. Adds their routes.
fn http_chains(
    builder: &mut Builder<'_>,
    entry: &Value,
    listener: &Value,
    backends: &[Backend<'_>],
) -> Vec<Value> {
    let (port, settings) = (
        listener.number("Port").unwrap_or(0),
        tls_settings(entry, listener),
    );
    let protocol = Protocol::parse(listener.text("Protocol"));
    let filter = |builder: &mut Builder<'_>, name: String, hosts: Vec<Value>| {
        builder.add(Kind::Route, builder.route_config(&name, hosts));
        builder.http_proxy(&format!("ingress_upstream_{name}"), &name, protocol)
    };
    let (mut chains, mut others, mut taken) = (Vec::new(), Vec::new(), BTreeSet::new());
    for backend in backends {
        let service = &backend.chain.service_name;
        let mut domains = domains(backend, port);
        // Envoy rejects a route configuration that has a domain twice.
        domains.retain(|domain| taken.insert(domain.to_lowercase()));
        if domains.is_empty() {
            continue;
        }
        let mut host = route::virtual_host(service, &domains, route::of_chain(backend.chain));
        route::change_headers(&mut host, backend.settings);
        let sds = backend.settings.field("TLS").field("SDS");
        let Some(secret) = tls::external_secret(sds, settings.field("SDS").text("ClusterName"))
        else {
            others.push(host);
            continue;
        };
        let names: BTreeSet<&str> = backend
            .settings
            .texts("Hosts")
            .into_iter()
            .map(without_port)
            .collect();
        chains.push(json!({
            "filter_chain_match": {"server_names": names},
            "filters": [filter(builder, format!("{port}_{service}"), vec![host])],
            "transport_socket": tls::public_tls(&settings, &[secret], protocol),
        }));
    }
    if !others.is_empty() {
        let filter = filter(builder, port.to_string(), others);
        chains.push(json!({"filters": [filter], "transport_socket": listener_tls(entry, listener, protocol)}));
    }
    chains
}

/// The values of the `Host` header that select a service. Clients add the port unless it is the default one.
fn domains(backend: &Backend<'_>, port: u32) -> Vec<String> {
    let hosts = backend.settings.texts("Hosts");
    if hosts.is_empty() {
        return vec![format!("{}.ingress.*", backend.chain.service_name)];
    }
    let without = hosts
        .iter()
        .filter(|host| !host.contains(':') && **host != ANY);
    let with_port: Vec<String> = without.map(|host| format!("{host}:{port}")).collect();
    hosts
        .into_iter()
        .map(str::to_owned)
        .chain(with_port)
        .collect()
}
