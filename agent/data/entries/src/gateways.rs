//! Computes the services that gateways expose, from config entries and the catalog.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::binding::Route;
use crate::intentions::ANY;
use crate::model::{
    ApiGateway, IngressGateway, IngressListener, ServiceDefaults, TerminatingGateway,
};
use crate::name::{fold, is_same_name};
use crate::{ConfigEntry, EntryLookup, EntrySet, Kind, Relation, chain};

/// The name of the service under which the servers are registered. Wildcards do not match it.
pub const SERVERS: &str = "consul";

/// A service that a gateway exposes. Servers forward it over RPC, so its wire format is append only.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayService {
    /// The gateway's name.
    pub gateway: String,
    /// The gateway's kind.
    pub kind: String,
    /// The service's name.
    pub service: String,
    /// Port of the gateway's listener; 0 for terminating gateways.
    pub port: u16,
    /// Protocol of the listener.
    pub protocol: String,
    /// Host names that select the service.
    pub hosts: Vec<String>,
    /// CA file for TLS to the service, on the gateway's machine.
    pub ca_file: String,
    /// Client certificate file for TLS to the service, on the gateway's machine.
    pub cert_file: String,
    /// Private key file for `cert_file`, on the gateway's machine.
    pub key_file: String,
    /// Server name (SNI) for TLS to the service.
    pub sni: String,
    /// Whether the service is exposed only through a wildcard.
    pub from_wildcard: bool,
    /// `service` if it is in the catalog, `destination` if only config entries define it, empty if unknown.
    pub service_kind: String,
    /// The log index that created the gateway's entry.
    pub create_index: u64,
    /// The log index of the last change of the gateway's entry.
    pub modify_index: u64,
}

/// The properties of a catalog service that gateways depend on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RegisteredService {
    /// The service's name.
    pub name: String,
    /// Whether the service has mesh endpoints.
    pub in_mesh: bool,
    /// Whether the service has instances outside the mesh.
    pub outside: bool,
}

/// The services of the catalog that are neither proxies nor gateways.
pub trait ServiceLookup {
    /// The service with this name, in any letter case.
    fn service(&self, name: &str) -> Option<RegisteredService>;
    /// All services, by name.
    fn services(&self) -> Vec<RegisteredService>;
}

impl ServiceLookup for Vec<RegisteredService> {
    fn service(&self, name: &str) -> Option<RegisteredService> {
        self.iter()
            .find(|known| is_same_name(&known.name, name))
            .cloned()
    }

    fn services(&self) -> Vec<RegisteredService> {
        self.clone()
    }
}

/// The services of a gateway, by name and port.
pub fn services_of(
    gateway: &str,
    entries: &EntrySet,
    catalog: &dyn ServiceLookup,
) -> Vec<GatewayService> {
    let mut rows = Vec::new();
    if let Some(entry) = entries.find(Kind::IngressGateway, gateway) {
        rows.extend(behind_ingress(entry, entries, catalog));
    }
    if let Some(entry) = entries.find(Kind::TerminatingGateway, gateway) {
        rows.extend(behind_terminating(entry, entries, catalog));
    }
    if let Some(entry) = entries.find(Kind::ApiGateway, gateway) {
        rows.extend(behind_api_gateway(entry, entries));
        // Two routes may have the same service.
        rows.dedup_by(|a, b| (&a.service, a.port, &a.hosts) == (&b.service, b.port, &b.hosts));
    }

    for row in &mut rows {
        if catalog.service(&row.service).is_some() {
            row.service_kind = "service".to_owned();
        } else if is_destination(&row.service, entries) {
            row.service_kind = "destination".to_owned();
        }
    }
    rows.sort_by(|a, b| (&a.service, a.port).cmp(&(&b.service, b.port)));
    rows
}

/// The ingress gateways or the terminating gateways that expose a service, by name.
pub fn gateways_for<'a>(
    kind: Kind,
    service: &str,
    entries: &'a EntrySet,
    catalog: &dyn ServiceLookup,
) -> Vec<&'a ConfigEntry> {
    let is_matched = |entry: &ConfigEntry| {
        let known = catalog.service(service);
        match entry.get::<IngressGateway>() {
            Some(gateway) => known.is_some_and(|known| {
                let mut listeners = gateway
                    .listeners
                    .iter()
                    .filter(|listener| has_wildcard(listener));
                listeners.any(|listener| matches_ingress(&known, listener, entries))
            }),
            None => {
                known.is_some_and(|known| matches_terminating(&known))
                    || is_destination(service, entries)
            }
        }
    };
    let by_name = entries
        .referring(kind, Relation::Service, service)
        .filter(|_| service != ANY);
    let by_wildcard = entries
        .referring(kind, Relation::Service, ANY)
        .filter(|entry| is_matched(entry));
    let all = by_name
        .chain(by_wildcard)
        .map(|entry| (fold(&entry.name), &**entry));
    BTreeMap::from_iter(all).into_values().collect()
}

/// Services that a terminating gateway lists, without the wildcard. None for another kind.
pub fn named_by_terminating(entry: &ConfigEntry) -> impl Iterator<Item = &str> {
    let services = entry
        .get::<TerminatingGateway>()
        .into_iter()
        .flat_map(|gateway| &gateway.services);
    services
        .map(|service| service.name.as_str())
        .filter(|name| *name != ANY)
}

/// The services that an ingress gateway exposes: first those that it names, then those that a wildcard matches.
pub fn behind_ingress(
    entry: &ConfigEntry,
    entries: &EntrySet,
    catalog: &dyn ServiceLookup,
) -> Vec<GatewayService> {
    let Some(gateway) = entry.get::<IngressGateway>() else {
        return Vec::new();
    };
    let mut rows = Vec::new();
    let mut wildcards = Vec::new();
    for listener in &gateway.listeners {
        for service in &listener.services {
            let exposed = GatewayService {
                port: port(listener.port),
                protocol: listener.protocol.clone(),
                hosts: service.hosts.to_vec(),
                ..row(entry, &service.name)
            };
            match service.name.as_str() {
                ANY => wildcards.push((listener, exposed)),
                _ => rows.push(exposed),
            }
        }
    }
    if wildcards.is_empty() {
        return rows;
    }

    let known = catalog.services();
    let mut taken: BTreeSet<_> = rows
        .iter()
        .map(|row| (row.port, fold(&row.service).into_owned()))
        .collect();
    for (listener, wildcard) in wildcards {
        for service in known
            .iter()
            .filter(|known| matches_ingress(known, listener, entries))
        {
            if taken.insert((wildcard.port, fold(&service.name).into_owned())) {
                rows.push(wildcard.matching(&service.name));
            }
        }
    }
    rows
}

fn has_wildcard(listener: &IngressListener) -> bool {
    listener.services.iter().any(|service| service.name == ANY)
}

/// The wildcard of an ingress listener matches every service of the mesh that has the listener's protocol.
fn matches_ingress(
    service: &RegisteredService,
    listener: &IngressListener,
    entries: &EntrySet,
) -> bool {
    service.in_mesh
        && service.name != SERVERS
        && chain::outline(&service.name, entries)
            .is_ok_and(|chain| chain.protocol == listener.protocol)
}

/// The wildcard of a terminating gateway matches every service with instances outside the mesh.
fn matches_terminating(service: &RegisteredService) -> bool {
    service.outside && service.name != SERVERS
}

fn is_destination(service: &str, entries: &EntrySet) -> bool {
    entries
        .get::<ServiceDefaults>(service)
        .is_some_and(|defaults| defaults.destination.is_set())
}

fn behind_terminating(
    entry: &ConfigEntry,
    entries: &EntrySet,
    catalog: &dyn ServiceLookup,
) -> Vec<GatewayService> {
    let services = entry
        .get::<TerminatingGateway>()
        .into_iter()
        .flat_map(|gateway| &gateway.services);
    let exposed = services.map(|service| GatewayService {
        ca_file: service.ca_file.clone(),
        cert_file: service.cert_file.clone(),
        key_file: service.key_file.clone(),
        sni: service.sni.clone(),
        ..row(entry, &service.name)
    });
    let (wildcards, mut rows): (Vec<_>, Vec<_>) = exposed.partition(|row| row.service == ANY);
    let Some(wildcard) = wildcards.last() else {
        return rows;
    };

    let outside = catalog.services().into_iter().filter(matches_terminating);
    let destinations = entries.referring(Kind::ServiceDefaults, Relation::Destination, "");
    let mut matching: Vec<String> = outside
        .map(|known| known.name)
        .chain(destinations.map(|entry| entry.name.clone()))
        .collect();
    matching.sort();
    matching.dedup_by(|a, b| is_same_name(a, b));

    let named: BTreeSet<Cow<'_, str>> = named_by_terminating(entry).map(fold).collect();
    let others = matching.iter().filter(|name| !named.contains(&fold(name)));
    rows.extend(others.map(|name| wildcard.matching(name)));
    rows
}

/// The services of the routes that attach to an API gateway's listeners.
fn behind_api_gateway(entry: &ConfigEntry, entries: &EntrySet) -> Vec<GatewayService> {
    let mut rows = Vec::new();
    for listener in entry
        .get::<ApiGateway>()
        .into_iter()
        .flat_map(|gateway| &gateway.listeners)
    {
        let kind = if listener.protocol == "tcp" {
            Kind::TcpRoute
        } else {
            Kind::HttpRoute
        };
        let routes = entries.referring(kind, Relation::Gateway, &entry.name);
        for route in routes.filter_map(|route| Route::of(route)) {
            let is_attached = route.parents().iter().any(|parent| {
                parent.kind == Kind::ApiGateway
                    && is_same_name(&parent.name, &entry.name)
                    && (parent.section_name.is_empty() || parent.section_name == listener.name)
            });
            if !is_attached {
                continue;
            }
            let names: BTreeSet<&str> = route.services().map(|service| service.name).collect();
            rows.extend(names.into_iter().map(|service| GatewayService {
                port: port(listener.port),
                protocol: listener.protocol.clone(),
                hosts: route.hostnames().to_vec(),
                ..row(entry, service)
            }));
        }
    }
    rows
}

impl GatewayService {
    /// The row of a service that this wildcard matches.
    fn matching(&self, service: &str) -> Self {
        Self {
            service: service.to_owned(),
            from_wildcard: true,
            ..self.clone()
        }
    }
}

/// Builds a [`GatewayService`] with the fields that all services of a gateway have in common.
fn row(gateway: &ConfigEntry, service: &str) -> GatewayService {
    GatewayService {
        gateway: gateway.name.clone(),
        kind: gateway.kind.clone(),
        service: service.to_owned(),
        create_index: gateway.create_index,
        modify_index: gateway.modify_index,
        ..GatewayService::default()
    }
}

fn port(port: i64) -> u16 {
    port.try_into().unwrap_or_default()
}
