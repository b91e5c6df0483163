//! An API gateway: the listeners of its `api-gateway` entry, with the routes that are bound to them.

mod certificates;
mod router;
mod rules;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::config::Builder;
use crate::encode::{Kind, chain_name};
use crate::facts::Need;
use crate::fields::{Fields as _, extend};
use crate::parts::listener::{self, Direction};
use crate::parts::tls::OWN_CERTIFICATE;
use crate::parts::{Protocol, limits, route};
use crate::registration::Upstream;
use crate::values::{or_zero, positive};
use agent_entries::Kind as EntryKind;
use agent_entries::binding::{self, BoundRoute, Listener, References, Route};
use agent_entries::chain::{self, Chain};
use agent_entries::model::{ApiGateway, ApiListener, Limits, Sds};
use certificates::ListenerTls;

/// The discovery chains of the services behind a gateway, by name.
type Chains<'a> = BTreeMap<&'a str, &'a Chain>;

pub(super) fn build(builder: &mut Builder<'_>) -> Option<()> {
    let view = builder.view;
    let name = builder.identity();
    let unset = ApiGateway::default();
    let gateway = view.entry(name).unwrap_or(&unset);
    let listeners = bind(builder, gateway);

    // Request the certificate only once all facts are known, because its host names depend on which routes are bound.
    let leaf = view.is_complete().then(|| {
        let hosts = certificates::certified_hosts(builder, gateway, &listeners);
        builder.add_leaf(OWN_CERTIFICATE, name, hosts)
    });

    let chains = add_clusters(builder, gateway, &listeners);
    let lacks_extension = !builder.can_skip(name, &builder.proxy.envoy_extensions);
    for listener in listeners
        .iter()
        .filter(|listener| !listener.routes.is_empty())
    {
        let settings = listener.settings;
        let needs_jwt = settings.default.jwt.is_required() || settings.r#override.jwt.is_required();
        if needs_jwt {
            view.warn(format!(
                "JWT providers are not supported, so the listener {:?} denies everything: remove JWT from it",
                settings.name
            ));
        }
        let served = Served {
            listener,
            port: or_zero(settings.port),
            tls: ListenerTls::of(builder, gateway, listener),
            chains: &chains,
            denies: lacks_extension || needs_jwt,
        };
        served.add(builder);
    }
    leaf.flatten()
}

/// Binds routes to listeners with the same logic that the servers use for the route status, and warns about unbound routes.
fn bind<'a>(builder: &Builder<'a>, gateway: &'a ApiGateway) -> Vec<Listener<'a>> {
    let view = builder.view;
    let entries =
        [EntryKind::HttpRoute, EntryKind::TcpRoute].map(|kind| view.entries(Need::Entries(kind)));
    let name = builder.identity();
    // Without an entry, there is no gateway that a route could fail to bind to.
    if view.stored(EntryKind::ApiGateway, name).is_none() {
        return Vec::new();
    }

    let routes = entries
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(Route::of);
    let binding = binding::bind(name, gateway, routes, builder);
    for attachment in &binding.attachments {
        if let Err(why) = &attachment.result {
            let route = attachment.route.entry;
            view.warn(format!(
                "the {} {:?} is not bound: {why}",
                route.kind, route.name
            ));
        }
    }
    binding.listeners
}

impl References for Builder<'_> {
    fn has_certificate(&self, kind: EntryKind, name: &str) -> bool {
        self.view.stored(kind, name).is_some()
    }

    fn protocol(&self, service: &str) -> Result<Option<String>, chain::Error> {
        let chain = self.chain_of(&Upstream::to(service));
        Ok(chain.map(|chain| chain.protocol.clone()))
    }
}

/// Adds the clusters of all bound routes.
fn add_clusters<'a: 'b, 'b>(
    builder: &mut Builder<'a>,
    gateway: &ApiGateway,
    listeners: &'b [Listener<'_>],
) -> Chains<'b> {
    let mut by_service: BTreeMap<&str, Vec<&Limits>> = BTreeMap::new();
    let routes = listeners.iter().flat_map(|listener| &listener.routes);
    for service in routes.flat_map(|bound| bound.route.services()) {
        by_service
            .entry(service.name)
            .or_default()
            .push(service.limits);
    }
    let mut chains = Chains::new();
    for (service, of_routes) in by_service {
        let Some(chain) = builder.chain_of(&Upstream::to(service)) else {
            continue;
        };
        // A service has only one set of clusters, so the limits of its routes are combined.
        warn_of_different_checks(builder, service, &of_routes);
        builder.add_clusters(chain, &limits::of_gateway(&of_routes, &gateway.defaults));
        chains.insert(service, chain);
    }
    chains
}

fn warn_of_different_checks(builder: &Builder<'_>, service: &str, of_routes: &[&Limits]) {
    let mut checks = limits::health_checks(of_routes);
    if let Some(first) = checks.next()
        && checks.any(|check| check != first)
    {
        builder.view.warn(format!(
            "routes give the service {service:?} different values of PassiveHealthCheck, and only the first applies: make them equal"
        ));
    }
}

/// The SDS certificate of a route's services, if they specify one.
fn certificate_of(route: Route<'_>) -> Option<&Sds> {
    let mut blocks = route.services().map(|service| service.sds);
    blocks.find(|sds| !sds.cert_resource.is_empty())
}

/// A listener that has routes.
struct Served<'a> {
    listener: &'a Listener<'a>,
    port: u32,
    tls: ListenerTls<'a>,
    chains: &'a Chains<'a>,
    /// Whether the listener denies all traffic, because it has a policy that cannot be enforced.
    denies: bool,
}

impl Served<'_> {
    fn add(&self, builder: &mut Builder<'_>) {
        if self.protocol().is_http2() {
            self.warn_of_http1_services(builder);
        }
        let chains = match self.protocol() {
            Protocol::Tcp => self.tcp_chain(builder).into_iter().collect(),
            _ => self.http_chains(builder),
        };
        let reads_sni = chains
            .iter()
            .any(|chain| chain["filter_chain_match"].is_object());
        let addresses = builder.bind_addresses();
        for host in addresses
            .iter()
            .map(|address| address.host)
            .collect::<BTreeSet<_>>()
        {
            let address = (host, self.port);
            // The name must not depend on the protocol: a renamed listener could not bind the port while the old listener holds
            // it.
            let name = EntryKind::ApiGateway.as_str();
            let mut listener = builder.listener(name, address, Direction::Outbound, chains.clone());
            let filters = reads_sni.then(|| [listener::tls_inspector()]);
            extend(&mut listener, json!({"listener_filters": filters}));
            builder.add(Kind::Listener, listener);
        }
    }

    fn protocol(&self) -> Protocol {
        Protocol::parse(&self.listener.settings.protocol)
    }

    /// Warns about services that an HTTP/2 listener reaches with HTTP/1.1. All listeners share a service's clusters, so the
    /// service's own protocol applies.
    fn warn_of_http1_services(&self, builder: &Builder<'_>) {
        let routes = self.listener.routes.iter();
        for service in routes.flat_map(|bound| bound.route.services()) {
            let chain = self.chains.get(service.name);
            if chain.is_some_and(|chain| !Protocol::parse(&chain.protocol).is_http2()) {
                let ApiListener { name, protocol, .. } = self.listener.settings;
                builder.view.warn(format!(
                    "the listener {name:?} reaches the service {:?} with HTTP/1.1: set Protocol = {protocol:?} in its service-defaults",
                    service.name
                ));
            }
        }
    }

    fn tcp_chain(&self, builder: &mut Builder<'_>) -> Option<Value> {
        if self.denies {
            return None;
        }
        let route = self.listener.routes.first()?.route;
        let chain = self.chains.get(route.services().next()?.name)?;
        let tls = match certificate_of(route) {
            Some(sds) => Some(self.tls.socket_with(builder, sds, Protocol::Tcp)?),
            None => self.tls.socket(Protocol::Tcp),
        };
        let filter = builder.chain_filter(&chain.service_name, chain);
        Some(json!({"filters": [filter], "transport_socket": tls}))
    }

    /// A filter chain for each host name with a certificate of its own, and one for all others.
    fn http_chains(&self, builder: &mut Builder<'_>) -> Vec<Value> {
        let mut by_host: BTreeMap<&str, Vec<Route<'_>>> = BTreeMap::new();
        for BoundRoute { route, hostnames } in &self.listener.routes {
            for name in hostnames {
                by_host.entry(name).or_default().push(*route);
            }
        }

        let mut chains = Vec::new();
        let mut others = Vec::new();
        let mut default_tls = self.tls.socket(Protocol::Http2);
        for (name, entries) in by_host {
            let routes = if self.denies {
                vec![rules::deny_all()]
            } else {
                rules::routes(builder.view, &entries, self.chains)
            };
            let host = route::virtual_host(name, &[name], routes);
            let sds = entries.iter().copied().find_map(certificate_of);
            match sds.map(|sds| self.tls.socket_with(builder, sds, Protocol::Http2)) {
                None => others.push(host),
                Some(None) => {}
                Some(tls) if name == "*" => {
                    default_tls = tls;
                    others.push(host);
                }
                Some(tls) => chains.push(json!({
                    "name": name_by_denials(std::slice::from_ref(&host)),
                    "filter_chain_match": {"server_names": [name]},
                    "filters": [self.http_filter(builder, &format!("{}_{name}", self.port), vec![host])],
                    "transport_socket": tls,
                })),
            }
        }
        if !others.is_empty() {
            let name = name_by_denials(&others);
            let filter = self.http_filter(builder, &self.port.to_string(), others);
            chains
                .push(json!({"name": name, "filters": [filter], "transport_socket": default_tls}));
        }
        chains
    }

    /// Adds a route configuration with this name, and returns the filter that uses it.
    fn http_filter(&self, builder: &mut Builder<'_>, name: &str, hosts: Vec<Value>) -> Value {
        let mut config = builder.route_config(name, hosts);
        config["ignore_port_in_host_matching"] = true.into();
        builder.add_shared_routes(config);
        let stat_prefix = format!("ingress_upstream_{}", self.port);
        let mut filter = builder.http_proxy(&stat_prefix, name, self.protocol());
        let manager = &mut filter["typed_config"];
        builder.normalize_requests(manager);
        let size = self
            .listener
            .settings
            .max_request_headers_kb
            .and_then(positive);
        extend(manager, json!({"max_request_headers_kb": size}));
        filter
    }
}

/// Names a filter chain after the deny routes of its virtual hosts. A new denial changes the name, so Envoy drains open streams
/// and the denial applies to them too.
fn name_by_denials(hosts: &[Value]) -> Option<String> {
    let denials = hosts.iter().flat_map(|host| {
        let denying = host
            .list("routes")
            .iter()
            .filter(|route| rules::denies(route));
        denying.map(|route| json!([host["name"], route["match"]]))
    });
    let denials: Vec<Value> = denials.collect();
    (!denials.is_empty()).then(|| chain_name("denials", &denials.into()))
}
