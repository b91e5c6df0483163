//! Computes the upstreams and downstreams of a service from the catalog and the config entries, without side effects.
//!
//! A connection between two services follows from an upstream of a sidecar proxy, an ingress gateway's entry, a discovery
//! chain from one service to another, or, for transparent proxies, from intentions. Source: the topology view of Consul's
//! UI.

mod downstreams;
mod upstreams;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{ProxyMode, ProxyOutline, Service, Tables};
use agent_entries::chain::{self, is_http};
use agent_entries::gateways::SERVERS;
use agent_entries::intentions::{ANY, Intention};
use agent_entries::model::IngressGateway;
use agent_entries::name::{fold, is_same_name};
use agent_entries::{EntrySet, central_config};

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
pub(super) struct Topology {
    /// Its protocol.
    pub(super) protocol: String,
    /// Whether it has proxies and all are transparent.
    pub(super) transparent: bool,
    /// Services that it connects to, by name.
    pub(super) upstreams: Vec<Link>,
    /// Services that connect to it, by name.
    pub(super) downstreams: Vec<Link>,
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

/// The `Proxy` object of a registration; null for none.
pub fn proxy(service: &Service) -> Value {
    let given = service.mesh.as_deref().map_or("", |mesh| &mesh.proxy);
    serde_json::from_str(given).unwrap_or_default()
}

/// The upstreams and downstreams of a service.
pub(super) fn topology(request: &TopologyRequest, tables: &Tables) -> Topology {
    let graph = Graph {
        tables,
        entries: &tables.entries.rows,
        request,
        service: tables
            .catalog
            .spelling(&request.service)
            .unwrap_or(&request.service),
    };
    let mut drawn = Topology {
        upstreams: graph.upstreams(),
        downstreams: graph.downstreams(),
        ..Topology::default()
    };
    if request.ingress {
        drawn.protocol = graph
            .entries
            .get(graph.service)
            .map_or("", protocol_of_ingress)
            .to_owned();
    } else {
        let chain = chain::of_service(graph.service, graph.entries);
        drawn.protocol = chain.map_or_else(|_| "tcp".to_owned(), |chain| chain.protocol);
        drawn.transparent = graph.is_transparent();
    }
    drawn
}

/// The protocol for a gateway's metrics: `http` only if all its listeners use HTTP.
fn protocol_of_ingress(gateway: &IngressGateway) -> &'static str {
    let listeners = &gateway.listeners;
    if !listeners.is_empty() && listeners.iter().all(|listener| is_http(&listener.protocol)) {
        "http"
    } else {
        "tcp"
    }
}

/// The state, as seen from one service.
struct Graph<'a> {
    tables: &'a Tables,
    entries: &'a EntrySet,
    request: &'a TopologyRequest,
    /// The name as the catalog spells it. Intentions are compared with this spelling.
    service: &'a str,
}

impl Graph<'_> {
    /// Whether the service has mesh endpoints, and all of them are transparent proxies.
    fn is_transparent(&self) -> bool {
        let is_transparent = |endpoint: &Service| {
            let mode = match ProxyOutline::of(endpoint).mode() {
                ProxyMode::Unset => self.central_mode(self.service),
                own => own,
            };
            endpoint.kind == CONNECT_PROXY && mode == ProxyMode::Transparent
        };
        let mut endpoints = self.tables.catalog.mesh_endpoints(self.service).peekable();
        endpoints.peek().is_some() && endpoints.all(is_transparent)
    }

    fn central_mode(&self, service: &str) -> ProxyMode {
        ProxyMode::parse(central_config::mode(service, self.entries))
    }

    /// Whether a service has a transparent proxy or a native instance, which can connect to any service that intentions allow.
    fn connects_by_intentions(&self, service: &str) -> bool {
        let links = &self.tables.catalog.lookups.links;
        links.has_mode(service, ProxyMode::Transparent)
            || self.central_mode(service) == ProxyMode::Transparent
                && links.has_mode(service, ProxyMode::Unset)
    }

    /// Whether the catalog has an instance or a mesh endpoint of a service.
    fn exists(&self, service: &str) -> bool {
        let catalog = &self.tables.catalog;
        catalog.instance_count(service) > 0 || catalog.mesh_count(service) > 0
    }

    fn decision(&self, deciding: Option<&Intention<'_>>) -> Decision {
        let default_allow = self.request.default_allow;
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
            has_permissions: intention.has_permissions(),
            external_source: intention.external_source().to_owned(),
            has_exact: intention.source != ANY && intention.destination != ANY,
        }
    }

    fn links(&self, connections: Connections, decide: impl Fn(&str) -> Decision) -> Vec<Link> {
        let links = connections.0.into_values().map(|(name, source)| {
            let name = self.tables.catalog.spelling(&name).unwrap_or(&name);
            Link {
                name: name.to_owned(),
                source,
                decision: decide(name),
            }
        });
        links.collect()
    }
}

impl Decision {
    /// Whether the connection is allowed, or some of its requests.
    fn allows_some(&self) -> bool {
        self.allowed || self.has_permissions
    }
}

/// The connected services, keyed by lower-case name, each with the reason for the connection. If several reasons are added, the
/// first is kept.
#[derive(Default)]
struct Connections(BTreeMap<String, (String, Source)>);

impl Connections {
    fn add(&mut self, name: &str, source: Source) {
        let slot = self.0.entry(fold(name).into_owned());
        slot.or_insert_with(|| (name.to_owned(), source));
    }

    /// Adds a service if intentions allow the connection, or some of its requests.
    fn by_intention(&mut self, service: &str, other: &str, decision: &Decision) {
        if !decision.allows_some() || is_same_name(other, SERVERS) || is_same_name(other, service) {
            return;
        }
        let source = if decision.has_exact {
            Source::SpecificIntention
        } else if decision.default_allow {
            Source::DefaultAllow
        } else {
            Source::WildcardIntention
        };
        self.add(other, source);
    }
}
