//! Queries for the topology view of the UI. Each answer includes the instances, so that all of it comes from one version of
//! the state.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::query::Answer;
use super::{Indexes, ServiceHealth, Tables};
use crate::topology::{self, CONNECT_PROXY, Link, TopologyRequest};
use agent_entries::gateways::GatewayService;
use agent_entries::intentions::{self, ANY, Decision, End};
use agent_entries::{ConfigEntry, Kind, central_config};

/// A query for the service topology. Servers forward it over RPC, so its wire format is append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GraphQuery {
    /// Upstreams and downstreams of a service.
    Topology(TopologyRequest),
    /// Services that a gateway exposes.
    Gateway {
        /// The gateway's name; case does not matter.
        gateway: String,
    },
    /// Intentions for the services that a gateway exposes. Answered with [`Answer::Entries`].
    Intentions {
        /// The gateway's name; case does not matter.
        gateway: String,
    },
    /// The decision of the intentions on connections from one service to another.
    Connection {
        /// The name of the source service.
        source: String,
        /// The name of the destination service.
        destination: String,
    },
    /// The intentions that apply to the given services, as config entries that contain only those intentions. Answered with
    /// [`Answer::Entries`].
    Matching {
        /// Whether the services are matched as sources or as destinations.
        end: End,
        /// The service names.
        services: Vec<String>,
    },
    /// The entries that have an intention with this ID. Answered with [`Answer::Entries`].
    Intention {
        /// The ID.
        id: String,
    },
    /// The entry of a destination, with only its intentions from one source. Answered with [`Answer::Entries`].
    Between {
        /// The name of the source service.
        source: String,
        /// The name of the destination service.
        destination: String,
    },
}

/// The answer to a [`GraphQuery`]. Servers forward it over RPC, so its wire format is append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GraphAnswer {
    /// Answers [`GraphQuery::Topology`].
    Topology(Box<ServiceTopology>),
    /// Answers [`GraphQuery::Gateway`], sorted by service.
    Gateway(Vec<GatewayBackend>),
    /// Answers [`GraphQuery::Connection`]; `None` if no intention applies.
    Connection(Option<Decision>),
}

/// Upstreams and downstreams of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceTopology {
    /// Its protocol.
    pub protocol: String,
    /// Whether it has proxies and all are transparent.
    pub transparent: bool,
    /// Services that it connects to.
    pub upstreams: TopologySide,
    /// Services that connect to it.
    pub downstreams: TopologySide,
}

/// The upstreams or the downstreams of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopologySide {
    /// The services, by name.
    pub links: Vec<Link>,
    /// Their instances and sidecar proxies.
    pub instances: Vec<ServiceHealth>,
}

/// A service that a gateway exposes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayBackend {
    /// Its name.
    pub service: String,
    /// Its listeners at the gateway, one per port.
    pub said: Vec<GatewayService>,
    /// Its instances.
    pub instances: Vec<ServiceHealth>,
}

impl Tables {
    pub(super) fn graph_answer(&self, query: &GraphQuery) -> Answer {
        match query {
            GraphQuery::Topology(request) => {
                let service_topology = Box::new(self.service_topology(request));
                Answer::Graph(GraphAnswer::Topology(service_topology))
            }
            GraphQuery::Gateway { gateway } => {
                Answer::Graph(GraphAnswer::Gateway(self.behind(gateway)))
            }
            GraphQuery::Intentions { gateway } => Answer::Entries(self.intentions_behind(gateway)),
            GraphQuery::Connection {
                source,
                destination,
            } => Answer::Graph(GraphAnswer::Connection(self.decision(source, destination))),
            GraphQuery::Intention { id } => Answer::Entries(
                intentions::with_id(&self.entries.rows, id)
                    .cloned()
                    .collect(),
            ),
            GraphQuery::Between {
                source,
                destination,
            } => {
                let entry = self.intentions_to([destination.as_str()]).pop();
                let copy =
                    entry.and_then(|entry| intentions::with_sources(&entry, |name| name == source));
                Answer::Entries(Vec::from_iter(copy))
            }
            GraphQuery::Matching { end, services } => {
                Answer::Entries(self.matching_intentions(*end, services))
            }
        }
    }

    pub(super) fn graph_indexes(&self, query: &GraphQuery) -> Indexes {
        let entries = self.entries.index;
        let catalog = &self.catalog.index;
        Indexes::same(match query {
            // Services with a virtual IP are included even without instances.
            GraphQuery::Topology(_) => {
                let addresses = self.virtual_ips.counters.index;
                entries.max(catalog.any()).max(addresses)
            }
            GraphQuery::Gateway { .. } => entries.max(catalog.any()),
            GraphQuery::Intentions { .. } => entries.max(catalog.services),
            GraphQuery::Connection { .. }
            | GraphQuery::Matching { .. }
            | GraphQuery::Intention { .. }
            | GraphQuery::Between { .. } => {
                return self
                    .entries
                    .indexes_of_kind(Kind::ServiceIntentions.as_str());
            }
        })
    }

    fn service_topology(&self, request: &TopologyRequest) -> ServiceTopology {
        let drawn = topology::topology(request, self);
        ServiceTopology {
            protocol: drawn.protocol,
            transparent: drawn.transparent,
            upstreams: self.side(drawn.upstreams),
            downstreams: self.side(drawn.downstreams),
        }
    }

    fn side(&self, links: Vec<Link>) -> TopologySide {
        let mut instances = Vec::new();
        let mut taken = BTreeSet::new();
        for link in &links {
            // Of the merged configuration, the view shows only the mode.
            let has_central_mode = !central_config::mode(&link.name, &self.entries.rows).is_empty();
            let own = self.catalog.health(&link.name, &[], false);
            let mesh = self.catalog.mesh_health(&link.name, &[], false);
            let sidecars = mesh.into_iter();
            let sidecars = sidecars.filter(|instance| instance.service.kind == CONNECT_PROXY);
            for mut instance in own.into_iter().chain(sidecars) {
                // Skip duplicates, because a proxy may also be listed as a service of its own.
                if taken.insert((instance.node.node.clone(), instance.service.id.clone())) {
                    if has_central_mode {
                        self.merge(&mut instance.service);
                    }
                    instances.push(instance);
                }
            }
        }
        TopologySide { links, instances }
    }

    fn behind(&self, gateway: &str) -> Vec<GatewayBackend> {
        let mut behind: Vec<GatewayBackend> = Vec::new();
        for row in self.gateway_services(gateway) {
            match behind.last_mut() {
                Some(last) if last.service == row.service => last.said.push(row),
                _ => behind.push(GatewayBackend {
                    instances: self.catalog.health(&row.service, &[], false),
                    service: row.service.clone(),
                    said: vec![row],
                }),
            }
        }
        behind
    }

    fn intentions_behind(&self, gateway: &str) -> Vec<Arc<ConfigEntry>> {
        let services = self.gateway_services(gateway);
        let mut names: BTreeSet<&str> = services.iter().map(|row| &*row.service).collect();
        if !names.is_empty() {
            names.insert(ANY);
        }
        self.intentions_to(names)
    }

    fn decision(&self, source: &str, destination: &str) -> Option<Decision> {
        intentions::decide(&self.intentions_to([destination, ANY]), source, destination)
    }

    fn matching_intentions(&self, end: End, services: &[String]) -> Vec<Arc<ConfigEntry>> {
        match end {
            End::Destination => {
                let names = services.iter().map(|name| name.to_lowercase());
                let names: BTreeSet<String> = names.chain([ANY.to_owned()]).collect();
                self.intentions_to(names.iter().map(String::as_str))
            }
            End::Source => intentions::from_sources(&self.entries.rows, services),
        }
    }

    /// The intentions for these destinations.
    fn intentions_to<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> Vec<Arc<ConfigEntry>> {
        let names = names.into_iter();
        let found = names.filter_map(|name| {
            self.entries
                .rows
                .row(Kind::ServiceIntentions.as_str(), name)
        });
        found.cloned().collect()
    }
}
