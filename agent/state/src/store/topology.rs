//! Computes the upstreams and downstreams of a service from the catalog and the config entries, without side effects.
//!
//! A connection between two services follows from an upstream of a sidecar proxy, an ingress gateway's entry, a discovery
//! chain from one service to another, or, for transparent proxies, from intentions. Source: the topology view of Consul's
//! UI.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Service;
use crate::entries::central_config;
use crate::entries::chain::{ChainRequest, EntryLookup, compile, is_http};
use crate::entries::consistency::{self, CHAIN};
use crate::entries::gateways::{self, INGRESS, RegisteredService, SERVERS};
use crate::entries::intentions::{ANY, Intention};
use crate::entries::validation::{list, text};
use crate::name::is_same_name;

/// Service kind of sidecar proxies.
pub const CONNECT_PROXY: &str = "connect-proxy";

/// The reason why two services are connected. Servers forward it over RPC, so its wire format is append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// An upstream of a proxy, or an ingress gateway's entry.
    Registration,
    /// Like `Registration`, but the upstream has only a router, splitter or resolver, and no instances.
    Routing,
    /// An intention for exactly these two services.
    SpecificIntention,
    /// A wildcard intention.
    WildcardIntention,
    /// The default policy, without an intention.
    DefaultAllow,
}

impl Source {
    /// Consul's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Source::Registration => "proxy-registration",
            Source::Routing => "routing-config",
            Source::SpecificIntention => "specific-intention",
            Source::WildcardIntention => "wildcard-intention",
            Source::DefaultAllow => "default-allow",
        }
    }
}

/// The effect of intentions on a connection. Servers forward it over RPC, so its wire format is append only.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// Whether connections without an intention are allowed.
    pub default_allow: bool,
    /// Whether the whole connection is allowed. False if L7 permissions decide.
    pub allowed: bool,
    /// Whether the intention has L7 permissions.
    pub has_permissions: bool,
    /// The program that manages the intention; empty for none.
    pub external_source: String,
    /// Whether the intention names both services, without a wildcard.
    pub has_exact: bool,
}

/// An upstream or downstream of a service. Servers forward it over RPC, so its wire format is append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// Its name.
    pub name: String,
    /// The reason why the two services are connected.
    pub source: Source,
    /// The effect of intentions.
    pub decision: Decision,
}

/// The upstreams and downstreams of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Topology {
    /// Its protocol.
    pub protocol: String,
    /// Whether it has proxies and all are transparent.
    pub transparent: bool,
    /// Services that it connects to, by name.
    pub upstreams: Vec<Link>,
    /// Services that connect to it, by name.
    pub downstreams: Vec<Link>,
}

/// A request for the topology of a service. Servers forward it over RPC, so its wire format is append only.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopologyRequest {
    /// The service's name; case does not matter.
    pub service: String,
    /// Whether it is an ingress gateway.
    pub ingress: bool,
    /// Whether connections without an intention are allowed.
    pub default_allow: bool,
}

/// A mesh endpoint: a sidecar proxy or a native instance.
#[derive(Debug, Clone)]
struct MeshEndpoint {
    /// The service that the endpoint belongs to.
    service: String,
    /// Whether it is a transparent proxy.
    transparent: bool,
    /// Whether the service is Connect native.
    native: bool,
    /// Its registered upstreams.
    upstreams: Vec<String>,
}

impl MeshEndpoint {
    fn of(service: &Service, found: &dyn EntryLookup) -> Option<Self> {
        let mesh = service.mesh.as_deref()?;
        if service.kind == CONNECT_PROXY {
            let given = proxy(service);
            let upstreams = list(&given, "Upstreams").iter();
            // Skip upstreams that are prepared queries, because their services are known only when the query runs.
            let named =
                upstreams.filter(|upstream| text(upstream, "DestinationType") != "prepared_query");
            return Some(Self {
                service: mesh.destination.clone(),
                transparent: central_config::is_transparent(&mesh.destination, &given, found),
                native: mesh.native,
                upstreams: named
                    .map(|upstream| text(upstream, "DestinationName").to_owned())
                    .filter(|name| !name.is_empty())
                    .collect(),
            });
        }
        mesh.native.then(|| Self {
            service: service.service.clone(),
            transparent: false,
            native: true,
            upstreams: Vec::new(),
        })
    }

    /// Whether it can connect to any service that intentions allow.
    fn connects_by_intentions(&self) -> bool {
        self.transparent || self.native
    }
}

/// The `Proxy` object of a registration; null for none.
pub fn proxy(service: &Service) -> Value {
    let given = service.mesh.as_deref().map_or("", |mesh| &mesh.proxy);
    serde_json::from_str(given).unwrap_or_default()
}

/// Whether a proxy is transparent.
pub fn is_transparent(proxy: &Value) -> bool {
    text(proxy, "Mode") == "transparent"
}

/// The part of the catalog that the topology needs.
#[derive(Debug, Clone, Default)]
pub struct MeshCatalog {
    known: Vec<RegisteredService>,
    /// Names of services with a virtual IP, with or without instances.
    addressed: Vec<String>,
    /// Names of all services with instances, by name in lower case.
    names: BTreeMap<String, String>,
    ends: Vec<MeshEndpoint>,
}

impl MeshCatalog {
    /// Creates a catalog from the services that are neither proxies nor gateways, and the names of services with a virtual IP.
    pub fn new(known: Vec<RegisteredService>, addressed: Vec<String>) -> Self {
        Self {
            known,
            addressed,
            ..Self::default()
        }
    }

    /// Adds an instance.
    pub fn add(&mut self, service: &Service, found: &dyn EntryLookup) {
        let slot = self.names.entry(service.service.to_lowercase());
        slot.or_insert_with(|| service.service.clone());
        self.ends.extend(MeshEndpoint::of(service, found));
    }

    fn ends_of(&self, service: &str) -> impl Iterator<Item = &MeshEndpoint> {
        self.ends
            .iter()
            .filter(move |end| is_same_name(&end.service, service))
    }

    fn has(&self, service: &str) -> bool {
        self.names.contains_key(&service.to_lowercase())
    }

    /// The name as the catalog spells it. Intentions are compared with this spelling.
    fn written<'a>(&'a self, service: &'a str) -> &'a str {
        let known = self.names.get(&service.to_lowercase());
        known.map_or(service, String::as_str)
    }
}

/// The upstreams and downstreams of a service.
pub fn topology(
    request: &TopologyRequest,
    catalog: &MeshCatalog,
    intentions: &[Intention],
    found: &dyn EntryLookup,
) -> Topology {
    let service = catalog.written(&request.service);
    let mut drawn = Topology {
        upstreams: upstreams(request, catalog, intentions, found),
        downstreams: downstreams(request, catalog, intentions, found),
        ..Topology::default()
    };
    if request.ingress {
        drawn.protocol = protocol_of_ingress(service, found);
    } else {
        drawn.protocol = gateways::protocol(service, found).unwrap_or_else(|| "tcp".to_owned());
        let mut ends = catalog.ends_of(service).peekable();
        drawn.transparent = ends.peek().is_some() && ends.all(|end| end.transparent);
    }
    drawn
}

/// The protocol for a gateway's metrics: `http` only if all its listeners use HTTP.
fn protocol_of_ingress(gateway: &str, found: &dyn EntryLookup) -> String {
    let Some(entry) = found.find(INGRESS, gateway) else {
        return String::new();
    };
    let listeners = list(&entry, "Listeners");
    let http = |listener: &Value| is_http(text(listener, "Protocol"));
    if !listeners.is_empty() && listeners.iter().all(http) {
        "http"
    } else {
        "tcp"
    }
    .to_owned()
}

/// The connected services, keyed by lower-case name, each with the reason for the connection. If several reasons are added, the
/// first is kept.
#[derive(Default)]
struct Connections(BTreeMap<String, (String, Source)>);

impl Connections {
    fn add(&mut self, name: &str, source: Source) {
        let slot = self.0.entry(name.to_lowercase());
        slot.or_insert_with(|| (name.to_owned(), source));
    }

    /// Adds a service if intentions allow the connection, or some of its requests.
    fn by_intention(&mut self, service: &str, other: &str, decision: &Decision) {
        let may = decision.allowed || decision.has_permissions;
        if !may || is_same_name(other, SERVERS) || is_same_name(other, service) {
            return;
        }
        let source = match decision {
            Decision {
                has_exact: true, ..
            } => Source::SpecificIntention,
            Decision {
                default_allow: true,
                ..
            } => Source::DefaultAllow,
            _ => Source::WildcardIntention,
        };
        self.add(other, source);
    }

    fn links(self, catalog: &MeshCatalog, decide: impl Fn(&str) -> Decision) -> Vec<Link> {
        let links = self.0.into_values().map(|(name, source)| {
            let name = catalog.written(&name);
            Link {
                name: name.to_owned(),
                source,
                decision: decide(name),
            }
        });
        links.collect()
    }
}

fn upstreams(
    request: &TopologyRequest,
    catalog: &MeshCatalog,
    intentions: &[Intention],
    found: &dyn EntryLookup,
) -> Vec<Link> {
    let service = catalog.written(&request.service);
    let from = intentions
        .iter()
        .filter(|intention| intention.is_from(service));
    let from: Vec<&Intention> = from.collect();
    let decide = |name: &str| {
        let deciding = from.iter().find(|intention| intention.is_to(name));
        decision(deciding.copied(), request.default_allow)
    };

    let mut connections = Connections::default();
    for end in catalog.ends_of(service) {
        for name in &end.upstreams {
            connections.add(name, Source::Registration);
        }
    }
    if let Some(entry) = found.find(INGRESS, service) {
        for name in gateways::behind_ingress(&entry, found, &catalog.known) {
            connections.add(&name, Source::Registration);
        }
    }
    if !request.ingress
        && catalog
            .ends_of(service)
            .any(MeshEndpoint::connects_by_intentions)
    {
        let known = catalog.known.iter().map(|known| &known.name);
        for name in known.chain(&catalog.addressed) {
            connections.by_intention(service, name, &decide(name));
        }
    }

    let mut links = connections.links(catalog, decide);
    for link in &mut links {
        let is_routed = || {
            CHAIN
                .iter()
                .any(|kind| found.find(kind, &link.name).is_some())
        };
        if !catalog.has(&link.name) && is_routed() {
            link.source = Source::Routing;
        }
    }
    links.retain(|link| {
        let is_there = catalog.has(&link.name) || catalog.ends_of(&link.name).next().is_some();
        is_there || link.source == Source::Routing
    });
    links
}

fn downstreams(
    request: &TopologyRequest,
    catalog: &MeshCatalog,
    intentions: &[Intention],
    found: &dyn EntryLookup,
) -> Vec<Link> {
    let service = catalog.written(&request.service);
    let to = intentions
        .iter()
        .filter(|intention| intention.is_to(service));
    let to: Vec<&Intention> = to.collect();
    let decide = |name: &str| {
        let deciding = to.iter().find(|intention| intention.is_from(name));
        decision(deciding.copied(), request.default_allow)
    };
    let chain_names = leading_to(service, found);
    let leads = |name: &String| chain_names.contains(&name.to_lowercase());

    let mut connections = Connections::default();
    for end in &catalog.ends {
        if end.upstreams.iter().any(leads) {
            connections.add(&end.service, Source::Registration);
        }
    }
    for entry in found.of_kind(INGRESS) {
        let behind = gateways::behind_ingress(&entry, found, &catalog.known);
        if behind.iter().any(leads) {
            connections.add(text(&entry, "Name"), Source::Registration);
        }
    }
    let by_intentions = catalog
        .ends
        .iter()
        .filter(|end| end.connects_by_intentions());
    let by_intentions: BTreeSet<String> = by_intentions
        .map(|end| end.service.to_lowercase())
        .collect();
    for name in catalog.known.iter().map(|known| &known.name) {
        if by_intentions.contains(&name.to_lowercase()) {
            connections.by_intention(service, name, &decide(name));
        }
    }

    let mut links = connections.links(catalog, decide);
    links.retain(|link| catalog.has(&link.name) || catalog.ends_of(&link.name).next().is_some());
    links
}

fn decision(deciding: Option<&Intention>, default_allow: bool) -> Decision {
    let Some(intention) = deciding else {
        return Decision {
            default_allow,
            allowed: default_allow,
            ..Decision::default()
        };
    };
    Decision {
        default_allow,
        allowed: intention.allows(),
        has_permissions: intention.permissions() > 0,
        external_source: intention.external_source().to_owned(),
        has_exact: intention.source != ANY && intention.destination != ANY,
    }
}

/// Names, in lower case, whose discovery chain may lead to a service.
fn leading_to(service: &str, found: &dyn EntryLookup) -> BTreeSet<String> {
    let kinds = CHAIN.iter().map(|kind| (*kind, found.of_kind(kind)));
    let kinds: Vec<(&str, Vec<Value>)> = kinds.collect();
    let mut names = BTreeSet::new();
    let mut next = vec![service.to_lowercase()];
    // Searches backwards from the service, because few entries refer to it.
    while let Some(name) = next.pop() {
        for (kind, entries) in &kinds {
            let linked = entries
                .iter()
                .filter(|entry| consistency::leads_to(kind, entry, &name));
            next.extend(linked.map(|entry| text(entry, "Name").to_lowercase()));
        }
        names.insert(name);
        next.retain(|name| !names.contains(name));
    }

    names.retain(|name| {
        let request = ChainRequest {
            service: name.clone(),
            datacenter: "dc1".to_owned(),
            ..ChainRequest::default()
        };
        match compile(&request, "consul", found) {
            Ok(chain) => chain.leads_to(service),
            // The chain may not compile, because entries from old logs may be inconsistent. Assume that it leads only to its own
            // service.
            Err(_) => is_same_name(name, service),
        }
    });
    names
}

#[cfg(test)]
mod tests;
