//! An API gateway: the listeners of its `api-gateway` entry, with the routes that are bound to them.

mod certificates;
mod rules;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::chain::Chain;
use crate::config::Builder;
use crate::encode::Kind;
use crate::facts::Need;
use crate::fields::{Fields as _, extend};
use crate::parts::listener::{self, Direction};
use crate::parts::tls::OWN_CERTIFICATE;
use crate::parts::{Protocol, route};
use agent_state::entries::binding::{self, Binding, HTTP_ROUTE, Listener, References, TCP_ROUTE};
use agent_state::entries::gateways::API;
use certificates::Tls;
pub(crate) use certificates::settings as tls_settings;

/// The discovery chains of the services behind a gateway, by name.
type Chains<'a> = BTreeMap<&'a str, &'a Chain>;

pub(super) fn build(builder: &mut Builder<'_>) -> Option<()> {
    let (view, name) = (builder.view, builder.identity());
    let gateway = view.entry(API, name);
    let routes = [HTTP_ROUTE, TCP_ROUTE].map(|kind| view.entries(Need::Entries(kind)));
    let binding = binding::bind(gateway, routes.into_iter().flatten().flatten(), builder);
    // The names in the certificate depend on the binding.
    let leaf = view.is_complete().then(|| {
        let hosts = certificates::certified_hosts(builder, gateway, &binding);
        builder.add_leaf(OWN_CERTIFICATE, name, hosts)
    });
    for attachment in &binding.attachments {
        if let Err(why) = &attachment.result {
            let (kind, name) = (attachment.route.text("Kind"), attachment.route.text("Name"));
            view.warn(format!("the {kind} {name:?} is not bound: {why}"));
        }
    }
    let chains = add_clusters(builder, gateway, &binding);
    let lacks_extension = !builder.can_skip(name, builder.proxy.list("EnvoyExtensions"));
    for listener in binding
        .listeners
        .iter()
        .filter(|one| !one.routes.is_empty())
    {
        let settings = listener.settings;
        let needs_jwt = ["Default", "Override"].map(|policy| needs_jwt(settings.field(policy)));
        if needs_jwt.contains(&true) {
            view.warn(format!(
                "JWT providers are not supported, so the listener {:?} denies everything: remove JWT from it",
                settings.text("Name")
            ));
        }
        let served = Served {
            listener,
            port: settings.number("Port").unwrap_or(0),
            tls: Tls::of(builder, gateway, listener),
            chains: &chains,
            denies: lacks_extension || needs_jwt.contains(&true),
        };
        served.add(builder);
    }
    leaf.flatten()
}

impl References for Builder<'_> {
    fn has_certificate(&self, kind: &'static str, name: &str) -> bool {
        self.view.entry(kind, name).is_object()
    }

    fn protocol(&self, service: &str) -> Result<Option<String>, String> {
        let chain = self.chain_of(&json!({"DestinationName": service}));
        Ok(chain.map(|chain| chain.protocol.clone()))
    }
}

/// Whether a policy or a `Filters` block asks for a JWT.
fn needs_jwt(fields: &Value) -> bool {
    !fields.field("JWT").list("Providers").is_empty()
}

/// Adds the clusters of all bound routes. A service has one set of clusters, so the lowest limit of its routes applies.
fn add_clusters<'a: 'b, 'b>(
    builder: &mut Builder<'a>,
    gateway: &Value,
    binding: &Binding<'b>,
) -> Chains<'b> {
    let mut limits: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
    let routes = binding.listeners.iter().flat_map(|one| &one.routes);
    for service in routes.flat_map(|route| binding::services(route.entry)) {
        let all = limits.entry(service.text("Name")).or_default();
        all.push(service.field("Limits"));
    }
    let mut chains = Chains::new();
    for (service, limits) in limits {
        let Some(chain) = builder.chain_of(&json!({"DestinationName": service})) else {
            continue;
        };
        let lowest = [
            "MaxConnections",
            "MaxPendingRequests",
            "MaxConcurrentRequests",
        ]
        .map(|name| {
            let own = limits.iter().filter_map(|one| one.positive(name)).min();
            (name, own.or(gateway.field("Defaults").positive(name)))
        });
        builder.add_clusters(chain, &json!({"Limits": Value::from_iter(lowest)}));
        chains.insert(service, chain);
    }
    chains
}

/// A listener that has routes.
struct Served<'a> {
    listener: &'a Listener<'a>,
    port: u32,
    tls: Tls,
    chains: &'a Chains<'a>,
    /// Whether it has a policy that cannot be enforced.
    denies: bool,
}

impl Served<'_> {
    fn add(&self, builder: &mut Builder<'_>) {
        let protocol = self.listener.settings.text("Protocol");
        let chains = match Protocol::parse(protocol) {
            Protocol::Tcp => self.tcp_chain(builder).into_iter().collect(),
            _ => self.http_chains(builder),
        };
        let reads_sni = chains
            .iter()
            .any(|chain| chain["filter_chain_match"].is_object());
        let addresses = builder.bind_addresses();
        for host in addresses
            .iter()
            .map(|one| one.host)
            .collect::<BTreeSet<_>>()
        {
            let address = (host, self.port);
            // The name stays when the protocol changes, because the old listener would keep the port from a new one.
            let mut listener = builder.listener(API, address, Direction::Outbound, chains.clone());
            let filters = reads_sni.then(|| [listener::tls_inspector()]);
            extend(&mut listener, json!({"listener_filters": filters}));
            builder.add(Kind::Listener, listener);
        }
    }

    fn tcp_chain(&self, builder: &mut Builder<'_>) -> Option<Value> {
        let route = self.listener.routes.first().filter(|_| !self.denies)?.entry;
        let chain = self
            .chains
            .get(binding::services(route).next()?.text("Name"))?;
        let tls = match certificates::of_route(route) {
            Some(sds) => Some(self.tls.socket_with(builder, sds, Protocol::Tcp)?),
            None => self.tls.socket(Protocol::Tcp),
        };
        let filter = builder.chain_filter(&chain.service_name, chain);
        Some(json!({"filters": [filter], "transport_socket": tls}))
    }

    /// A filter chain for each host name with a certificate of its own, and one for all others.
    fn http_chains(&self, builder: &mut Builder<'_>) -> Vec<Value> {
        let mut by_host: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
        for route in &self.listener.routes {
            for name in &route.hostnames {
                by_host.entry(name).or_default().push(route.entry);
            }
        }
        let (mut chains, mut others) = (Vec::new(), Vec::new());
        let mut default_tls = self.tls.socket(Protocol::Http2);
        for (name, entries) in by_host {
            let routes = match self.denies {
                true => vec![rules::deny_all()],
                false => rules::routes(builder.view, &entries, self.chains),
            };
            let host = route::virtual_host(name, &[name], routes);
            let sds = entries
                .iter()
                .find_map(|entry| certificates::of_route(entry));
            match sds.map(|sds| self.tls.socket_with(builder, sds, Protocol::Http2)) {
                None => others.push(host),
                Some(None) => {}
                Some(tls) if name == "*" => {
                    default_tls = tls;
                    others.push(host);
                }
                Some(tls) => chains.push(json!({
                    "filter_chain_match": {"server_names": [name]},
                    "filters": [self.http_filter(builder, &format!("{}_{name}", self.port), vec![host])],
                    "transport_socket": tls,
                })),
            }
        }
        if !others.is_empty() {
            let filter = self.http_filter(builder, &self.port.to_string(), others);
            chains.push(json!({"filters": [filter], "transport_socket": default_tls}));
        }
        chains
    }

    /// Adds a route configuration with this name, and returns the filter that uses it.
    fn http_filter(&self, builder: &mut Builder<'_>, name: &str, hosts: Vec<Value>) -> Value {
        let mut config = builder.route_config(name, hosts);
        config["ignore_port_in_host_matching"] = true.into();
        builder.add(Kind::Route, config);
        let stat_prefix = format!("ingress_upstream_{}", self.port);
        let mut filter = builder.http_proxy(&stat_prefix, name, Protocol::Http);
        let manager = &mut filter["typed_config"];
        builder.normalize_requests(manager);
        let size = self.listener.settings.positive("MaxRequestHeadersKB");
        extend(manager, json!({"max_request_headers_kb": size}));
        filter
    }
}
