//! A small in-memory mesh that supplies the facts for proxies in this crate's tests.

mod endpoints;
mod fields;
pub(crate) mod golden;
mod intentions;
mod mistakes;
mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};

use crate::fields::Fields as _;
use crate::*;
use agent_entries as entries;
use agent_entries::chain::{self, Chain};
use agent_entries::gateways::{self, RegisteredService};
use agent_entries::model::ServiceDefaults;
use agent_entries::{ConfigEntry, EntrySet, Kind as EntryKind};
use agent_state::{Check, CheckStatus, Mesh, Node, Service, ServiceGroup, ServiceHealth};

const TRUST_DOMAIN: &str = "td.consul";

/// Config entries and instances, in the datacenter `dc1` and others.
#[derive(Default)]
pub(crate) struct World {
    entries: EntrySet,
    instances: Vec<ServiceHealth>,
    pub(crate) denies_by_default: bool,
    /// Needs that cannot be read.
    pub(crate) unavailable: Vec<Need>,
    pub(crate) recent_subsets: Subsets,
}

/// The resources and warnings that were built for a proxy.
pub(crate) struct Served {
    /// The resources in JSON form, as Envoy decodes them.
    pub(crate) resources: BTreeMap<(Kind, String), Value>,
    pub(crate) encoded: Vec<Arc<Resource>>,
    pub(crate) warnings: BTreeSet<String>,
}

impl Facts for BTreeMap<Need, Fact> {
    fn get(&self, need: &Need) -> Option<&Fact> {
        BTreeMap::get(self, need)
    }
}

/// The sidecar of a service, with these further fields in `Proxy`.
pub(crate) fn sidecar(service: &str, mut proxy: Value) -> Service {
    crate::fields::extend(
        &mut proxy,
        json!({"DestinationServiceName": service, "LocalServicePort": 8080}),
    );
    let mut sidecar = gateway("connect-proxy", &format!("{service}-sidecar-proxy"), proxy);
    sidecar.mesh.as_mut().unwrap().destination = service.to_owned();
    sidecar
}

/// A gateway of this kind, or a plain service if that is empty.
pub(crate) fn gateway(kind: &str, name: &str, proxy: Value) -> Service {
    let mesh = Mesh {
        proxy: proxy.to_string(),
        ..Mesh::default()
    };
    Service {
        kind: kind.to_owned(),
        id: name.to_owned(),
        service: name.to_owned(),
        address: "10.0.0.1".to_owned(),
        port: 21000,
        mesh: Some(Box::new(mesh)),
        ..Service::default()
    }
}

/// An entry that is stored as it is given, without defaults and validation.
pub(crate) fn stored(entry: &Value) -> ConfigEntry {
    let kind: EntryKind = entry.text("Kind").parse().unwrap();
    ConfigEntry {
        kind: kind.into(),
        name: kind.fixed_name().unwrap_or(entry.text("Name")).to_owned(),
        json: entry.to_string().into(),
        ..ConfigEntry::default()
    }
}

impl World {
    /// Writes a config entry, which must be valid.
    pub(crate) fn entry(&mut self, entry: Value) -> &mut Self {
        self.entries.insert(entries::read(entry).unwrap().into());
        self
    }

    /// Makes `http` the protocol of all services.
    pub(crate) fn http(&mut self) -> &mut Self {
        self.entry(
            json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}),
        )
    }

    pub(crate) fn instance(
        &mut self,
        datacenter: &str,
        address: &str,
        service: Service,
        status: CheckStatus,
    ) -> &mut Self {
        self.instances.push(ServiceHealth {
            node: Arc::new(Node {
                datacenter: datacenter.to_owned(),
                ..Node::default()
            }),
            service: Arc::new(Service {
                address: address.to_owned(),
                ..service
            }),
            checks: vec![Arc::new(Check {
                status,
                ..Check::default()
            })],
        });
        self
    }

    /// Builds a proxy's configuration, supplying the requested facts until it is complete.
    pub(crate) fn serve(&self, service: &Service) -> Served {
        self.try_serve(service).expect("a configuration")
    }

    pub(crate) fn try_serve(&self, service: &Service) -> Option<Served> {
        let (built, encoded) = self.build(service, &Encoder::default());
        let resources = encoded.iter().map(|resource| {
            (
                (resource.kind, resource.name.to_string()),
                decoded(resource),
            )
        });
        built.config.is_some().then_some(Served {
            resources: resources.collect(),
            encoded,
            warnings: built.warnings,
        })
    }

    /// Returns the result of the final build, and its resources including the endpoints.
    pub(crate) fn build(
        &self,
        service: &Service,
        encoder: &Encoder,
    ) -> (Built, Vec<Arc<Resource>>) {
        let agent = Agent {
            datacenter: "dc1".to_owned(),
            domains: vec!["consul".to_owned()],
            address: [10, 0, 0, 9].into(),
            allows_by_default: !self.denies_by_default,
            uses_central_config: true,
            exposed_checks: Vec::new(),
        };
        let mut facts = BTreeMap::new();
        let mut logged = BTreeSet::new();
        loop {
            let built = Config::build(service, &agent, &self.recent_subsets, &facts, encoder);
            logged.extend(built.warnings.clone());
            if let Some(config) = &built.config {
                assert_eq!(
                    logged, built.warnings,
                    "an earlier pass logged a spurious warning"
                );
                let endpoints = config.assignments.iter();
                let endpoints =
                    endpoints.map(|(name, assignment)| assignment.resource(name, &facts));
                let encoded = config.resources.iter().cloned().chain(endpoints).collect();
                return (built, encoded);
            }
            let before = facts.len();
            for need in &built.needs {
                facts
                    .entry(need.clone())
                    .or_insert_with(|| self.answer(need));
            }
            if facts.len() == before {
                return (built, Vec::new());
            }
        }
    }

    fn answer(&self, need: &Need) -> Fact {
        let of_kind =
            |kind: EntryKind| Vec::from_iter(self.entries.of_kind(kind.as_str()).cloned());
        match need {
            _ if self.unavailable.contains(need) => Fact::Unavailable("cannot read it".to_owned()),
            Need::Roots => Fact::Roots {
                trust_domain: TRUST_DOMAIN.to_owned(),
                certificates: "roots".to_owned(),
            },
            Need::Leaf { service, hosts } => Fact::Leaf {
                certificate: format!("certificate of {service} for {hosts:?}"),
                private_key: format!("key of {service}"),
            },
            Need::Entry { kind, name } => {
                Fact::entries(self.entries.row(kind.as_str(), name).cloned().as_slice())
            }
            Need::Entries(kind) => Fact::entries(&of_kind(*kind)),
            Need::IntentionsTo(name) => {
                let mut intentions = of_kind(EntryKind::ServiceIntentions);
                intentions.retain(|entry| entry.name == "*" || entry.name == *name);
                Fact::entries(&intentions)
            }
            Need::IntentionsFrom(_) => Fact::entries(&of_kind(EntryKind::ServiceIntentions)),
            Need::Chain(request) => match chain::compile(request, TRUST_DOMAIN, &self.entries) {
                Ok(mut chain) => {
                    let at = self
                        .names(ServiceGroup::Mesh, "dc1")
                        .iter()
                        .position(|name| *name == request.service);
                    chain.auto_virtual_ips = at
                        .map(|at| format!("240.0.0.{}", at + 1))
                        .into_iter()
                        .collect();
                    Fact::Chain(Chain::parse(&chain.into_json()).unwrap().into())
                }
                Err(why) => Fact::Unavailable(why.to_string()),
            },
            Need::Instances(selection) => {
                let name = Some(selection.name.clone());
                let rows = self
                    .in_datacenter(&selection.datacenter)
                    .filter(|row| match selection.source {
                        Source::Mesh | Source::PreparedQuery => row.service.mesh_target() == name,
                        Source::Service | Source::MeshGateway => {
                            row.service.service == selection.name
                        }
                    });
                let rows: Vec<_> = rows.cloned().collect();
                Fact::Instances(Instances::new(
                    selection,
                    &selection.name,
                    &selection.datacenter,
                    &rows,
                ))
            }
            Need::GatewayServices(gateway) => {
                let rows = self.in_datacenter("dc1");
                let names: BTreeSet<_> = rows.filter_map(|row| row.service.mesh_target()).collect();
                let known: Vec<_> = names
                    .into_iter()
                    .map(|name| RegisteredService {
                        name,
                        in_mesh: true,
                        outside: false,
                    })
                    .collect();
                Fact::GatewayServices(gateways::services_of(gateway, &self.entries, &known))
            }
            Need::Services { group, datacenter } => Fact::Names(self.names(*group, datacenter)),
            Need::Datacenters => Fact::Names(vec!["dc1".to_owned(), "dc2".to_owned()]),
        }
    }

    fn in_datacenter(&self, datacenter: &str) -> impl Iterator<Item = &ServiceHealth> {
        self.instances
            .iter()
            .filter(move |row| row.node.datacenter == datacenter)
    }

    fn names(&self, group: ServiceGroup, datacenter: &str) -> Vec<String> {
        let names = self
            .in_datacenter(datacenter)
            .filter_map(|row| match group {
                ServiceGroup::Mesh => row.service.mesh_target(),
                ServiceGroup::MeshGateways => {
                    (row.service.kind == "mesh-gateway").then(|| row.service.service.clone())
                }
            });
        let is_destination = |entry: &ConfigEntry| {
            entry
                .get::<ServiceDefaults>()
                .is_some_and(|defaults| defaults.destination.is_set())
        };
        let destinations = self
            .entries
            .iter()
            .filter(|entry| group == ServiceGroup::Mesh && is_destination(entry));
        let names: BTreeSet<_> = names
            .chain(destinations.map(|entry| entry.name.clone()))
            .collect();
        names.into_iter().collect()
    }
}

impl Served {
    /// Returns the only resource whose name starts with `prefix`.
    pub(crate) fn get(&self, kind: Kind, prefix: &str) -> &Value {
        let names = self.names(kind);
        let found: Vec<_> = names
            .iter()
            .filter(|name| name.starts_with(prefix))
            .collect();
        assert_eq!(
            found.len(),
            1,
            "{prefix} in {names:?}, with {:?}",
            self.warnings
        );
        &self.resources[&(kind, found[0].to_string())]
    }

    pub(crate) fn names(&self, kind: Kind) -> Vec<&str> {
        self.resources
            .keys()
            .filter(|key| key.0 == kind)
            .map(|key| &*key.1)
            .collect()
    }

    #[track_caller]
    pub(crate) fn assert_warns(&self, part: &str) {
        assert!(
            self.warnings.iter().any(|warning| warning.contains(part)),
            "{:?}",
            self.warnings
        );
    }
}

pub(crate) fn decoded(resource: &Resource) -> Value {
    resource.kind.decode(&resource.bytes).unwrap()
}
