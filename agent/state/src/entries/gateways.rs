//! Computes the services that gateways expose, from config entries and the catalog. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::chain::{ChainRequest, EntryLookup, compile};
use super::intentions::ANY;
use super::validation::{list, text};
use crate::name::is_same_name;

/// Kind of ingress gateways.
pub const INGRESS: &str = "ingress-gateway";
/// Kind of terminating gateways.
pub const TERMINATING: &str = "terminating-gateway";
/// Kind of API gateways.
pub const API: &str = "api-gateway";
/// The name of the service under which the servers are registered. Wildcards do not match it.
pub(crate) const SERVERS: &str = "consul";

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

/// The services of a gateway, by name and port.
pub fn services_of(
    gateway: &str,
    found: &dyn EntryLookup,
    known: &[RegisteredService],
) -> Vec<GatewayService> {
    let mut rows = Vec::new();
    if let Some(entry) = found.find(INGRESS, gateway) {
        ingress(&entry, found, known, &mut rows);
    }
    if let Some(entry) = found.find(TERMINATING, gateway) {
        terminating(&entry, found, known, &mut rows);
    }
    if let Some(entry) = found.find(API, gateway) {
        api(&entry, found, &mut rows);
    }

    let services: BTreeMap<String, &RegisteredService> = known
        .iter()
        .map(|known| (known.name.to_lowercase(), known))
        .collect();
    for row in &mut rows {
        let service_kind = if services.contains_key(&row.service.to_lowercase()) {
            "service"
        } else if is_destination(&row.service, found) {
            "destination"
        } else {
            ""
        };
        service_kind.clone_into(&mut row.service_kind);
    }
    rows.sort_by(|a, b| (&a.service, a.port).cmp(&(&b.service, b.port)));
    rows
}

/// Names of the gateways of a kind that expose a service.
pub fn gateways_for(
    kind: &str,
    service: &str,
    found: &dyn EntryLookup,
    known: Option<&RegisteredService>,
) -> Vec<String> {
    let entries = found.of_kind(kind);
    let known: Vec<RegisteredService> = known.into_iter().cloned().collect();
    let exposes = |entry: &&Value| {
        let mut rows = Vec::new();
        match kind {
            INGRESS => ingress(entry, found, &known, &mut rows),
            _ => terminating(entry, found, &known, &mut rows),
        }
        rows.iter().any(|row| is_same_name(&row.service, service))
    };
    let gateways = entries.iter().filter(exposes);
    gateways
        .map(|entry| text(entry, "Name").to_owned())
        .collect()
}

/// Services that a terminating gateway lists, without the wildcard.
pub fn named_by_terminating(entry: &Value) -> impl Iterator<Item = &str> {
    let names = list(entry, "Services").iter();
    names
        .map(|service| text(service, "Name"))
        .filter(|name| *name != ANY)
}

fn is_destination(service: &str, found: &dyn EntryLookup) -> bool {
    let entry = found.find("service-defaults", service);
    entry.is_some_and(|entry| entry.get("Destination").is_some())
}

/// Builds a [`GatewayService`] with the fields that all services of a gateway have in common.
fn row(kind: &str, entry: &Value, service: &str) -> GatewayService {
    let index = |name: &str| entry.get(name).and_then(Value::as_u64).unwrap_or_default();
    GatewayService {
        gateway: text(entry, "Name").to_owned(),
        kind: kind.to_owned(),
        service: service.to_owned(),
        create_index: index("CreateIndex"),
        modify_index: index("ModifyIndex"),
        ..GatewayService::default()
    }
}

fn texts(fields: &Value, name: &str) -> Vec<String> {
    let texts = list(fields, name).iter().filter_map(Value::as_str);
    texts.map(str::to_owned).collect()
}

fn port(listener: &Value) -> u16 {
    let port = listener.get("Port").and_then(Value::as_u64);
    port.and_then(|port| u16::try_from(port).ok())
        .unwrap_or_default()
}

fn ingress(
    entry: &Value,
    found: &dyn EntryLookup,
    known: &[RegisteredService],
    rows: &mut Vec<GatewayService>,
) {
    let before = rows.len();
    let mut wildcards = Vec::new();
    for listener in list(entry, "Listeners") {
        for service in list(listener, "Services") {
            let exposed = GatewayService {
                port: port(listener),
                protocol: text(listener, "Protocol").to_owned(),
                hosts: texts(service, "Hosts"),
                ..row(INGRESS, entry, text(service, "Name"))
            };
            match exposed.service.as_str() {
                ANY => wildcards.push(exposed),
                _ => rows.push(exposed),
            }
        }
    }

    for exposed in wildcards {
        let named = |known: &RegisteredService| {
            let same = |row: &GatewayService| {
                row.port == exposed.port && is_same_name(&row.service, &known.name)
            };
            rows[before..].iter().any(same)
        };
        let matching = known
            .iter()
            .filter(|known| known.in_mesh && known.name != SERVERS);
        let matching = matching.filter(|known| !named(known));
        // A listener with a wildcard exposes every service that has the listener's protocol.
        let matching: Vec<_> = matching
            .filter(|known| protocol(&known.name, found).as_deref() == Some(&exposed.protocol))
            .map(|known| GatewayService {
                service: known.name.clone(),
                from_wildcard: true,
                ..exposed.clone()
            })
            .collect();
        rows.extend(matching);
    }
}

/// Names of the services that an ingress gateway exposes.
pub(crate) fn behind_ingress(
    entry: &Value,
    found: &dyn EntryLookup,
    known: &[RegisteredService],
) -> Vec<String> {
    let mut rows = Vec::new();
    ingress(entry, found, known, &mut rows);
    rows.into_iter().map(|row| row.service).collect()
}

/// The protocol of a service; `None` if its discovery chain does not compile.
pub(crate) fn protocol(service: &str, found: &dyn EntryLookup) -> Option<String> {
    let request = ChainRequest {
        service: service.to_owned(),
        datacenter: "dc1".to_owned(),
        ..ChainRequest::default()
    };
    let chain = compile(&request, "consul", found).ok()?;
    Some(chain.protocol)
}

fn terminating(
    entry: &Value,
    found: &dyn EntryLookup,
    known: &[RegisteredService],
    rows: &mut Vec<GatewayService>,
) {
    let before = rows.len();
    let mut wildcard = None;
    for service in list(entry, "Services") {
        let field = |name: &str| text(service, name).to_owned();
        let exposed = GatewayService {
            ca_file: field("CAFile"),
            cert_file: field("CertFile"),
            key_file: field("KeyFile"),
            sni: field("SNI"),
            ..row(TERMINATING, entry, text(service, "Name"))
        };
        match exposed.service.as_str() {
            ANY => wildcard = Some(exposed),
            _ => rows.push(exposed),
        }
    }

    let Some(exposed) = wildcard else { return };
    let outside = known
        .iter()
        .filter(|known| known.outside && known.name != SERVERS);
    let mut matching: Vec<String> = outside.map(|known| known.name.clone()).collect();
    let defaults = found.of_kind("service-defaults");
    let destinations = defaults
        .iter()
        .filter(|entry| entry.get("Destination").is_some());
    matching.extend(destinations.map(|entry| text(entry, "Name").to_owned()));
    matching.sort();
    matching.dedup_by(|a, b| is_same_name(a, b));
    matching.retain(|name| {
        !rows[before..]
            .iter()
            .any(|row| is_same_name(&row.service, name))
    });
    rows.extend(matching.into_iter().map(|service| GatewayService {
        service,
        from_wildcard: true,
        ..exposed.clone()
    }));
}

/// Adds the services of the routes that attach to an API gateway's listeners.
fn api(entry: &Value, found: &dyn EntryLookup, rows: &mut Vec<GatewayService>) {
    let name = text(entry, "Name");
    let http = found.of_kind("http-route");
    let tcp = found.of_kind("tcp-route");
    for listener in list(entry, "Listeners") {
        let protocol = text(listener, "Protocol");
        let routes = if protocol == "tcp" { &tcp } else { &http };
        for route in routes {
            let here = |parent: &Value| {
                let section = text(parent, "SectionName");
                text(parent, "Kind") == API
                    && is_same_name(text(parent, "Name"), name)
                    && (section.is_empty() || section == text(listener, "Name"))
            };
            if !list(route, "Parents").iter().any(here) {
                continue;
            }
            let rules = list(route, "Rules").iter();
            let services = rules.flat_map(|rule| list(rule, "Services"));
            let mut names: Vec<&str> = services
                .chain(list(route, "Services"))
                .map(|service| text(service, "Name"))
                .collect();
            names.sort_unstable();
            names.dedup();
            rows.extend(names.into_iter().map(|service| GatewayService {
                port: port(listener),
                protocol: protocol.to_owned(),
                hosts: texts(route, "Hostnames"),
                ..row(API, entry, service)
            }));
        }
    }
    // Two routes may have the same service.
    rows.dedup_by(|a, b| (&a.service, a.port, &a.hosts) == (&b.service, b.port, &b.hosts));
}
