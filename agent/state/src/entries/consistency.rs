//! Consistency checks between config entries: every discovery chain, gateway and intention must stay valid. Pure.
//!
//! [`check`] runs while the command is applied, so that all servers decide alike and concurrent changes cannot conflict. Changing
//! it would change the meaning of existing log entries. So additional checks belong in [`check_proposal`], which runs before the
//! leader proposes the change. Source: Consul's validation of the service graph.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::chain::{ChainRequest, EntryLookup, compile, is_http};
use super::intentions::ANY;
use super::validation::{list, text};
use crate::name::is_same_name;

mod error;

pub use error::{Error, UnknownProvider};

/// Kinds of entries that form a discovery chain.
pub(crate) const CHAIN: [&str; 3] = ["service-router", "service-splitter", "service-resolver"];

/// A proposed change of one entry.
#[derive(Debug, Clone, Copy)]
pub struct ProposedChange<'a> {
    /// The entry's kind.
    pub kind: &'a str,
    /// The entry's name.
    pub name: &'a str,
    /// The current entry; `None` if it is created.
    pub old: Option<&'a Value>,
    /// The new entry; `None` if it is deleted.
    pub new: Option<&'a Value>,
}

/// Checks that a change keeps the config entries consistent. `found` provides the entries as they would be after the change.
///
/// # Errors
/// The first inconsistency, with Consul's error message.
pub fn check(change: ProposedChange<'_>, found: &dyn EntryLookup) -> Result<(), Error> {
    let ProposedChange {
        kind,
        name,
        old,
        new,
    } = change;
    match (kind, new) {
        ("proxy-defaults" | "service-defaults", Some(new)) => permissive(old, new, found)?,
        ("ingress-gateway", Some(_)) => {
            check_name_conflict(kind, name, "terminating-gateway", found)?
        }
        ("terminating-gateway", Some(_)) => {
            check_name_conflict(kind, name, "ingress-gateway", found)?
        }
        ("service-intentions", Some(new)) => providers(new, found)?,
        ("exported-services", Some(new)) => {
            return exported(new, found)
                .iter()
                .try_for_each(|service| may_be_exported(service, found));
        }
        _ => {}
    }
    affected(change, found).check(found)
}

/// As [`check`], and also checks services with intentions whose chains reach the changed service indirectly. `before` and `after`
/// are the entries before and after the change.
///
/// # Errors
/// As [`check`].
pub fn check_proposal(
    change: ProposedChange<'_>,
    before: &dyn EntryLookup,
    after: &dyn EntryLookup,
) -> Result<(), Error> {
    check(change, after)?;
    let is_intention = change.kind == "service-intentions";
    let entries = match (change.kind, change.new) {
        ("service-intentions", Some(new)) => vec![new.clone()],
        ("service-defaults" | "service-router" | "service-splitter" | "service-resolver", _) => {
            let sources = sources_of(change.name, after);
            let found = sources
                .iter()
                .filter_map(|name| after.find("service-intentions", name));
            found.collect()
        }
        _ => return Ok(()),
    };
    for entry in entries {
        let chain = AffectedEntries {
            chains: BTreeSet::from([text(&entry, "Name").to_owned()]),
            intentions: Some(entry).filter(has_l7_permissions).into_iter().collect(),
            ..AffectedEntries::default()
        };
        // An older release may have allowed this chain to break. A chain that was already broken must not block changes to other
        // services.
        if let Err(why) = chain.check(after)
            && (is_intention || chain.check(before).is_ok())
        {
            return Err(why);
        }
    }
    Ok(())
}

/// The lower-case names of `service` and of all services whose chains lead to it, directly or indirectly.
fn sources_of(service: &str, found: &dyn EntryLookup) -> BTreeSet<String> {
    let mut sources: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for kind in CHAIN {
        for entry in found.of_kind(kind) {
            for to in destinations(kind, &entry) {
                let of = sources.entry(text(to, "Service").to_lowercase());
                of.or_default().push(text(&entry, "Name").to_lowercase());
            }
        }
    }
    let mut reached = BTreeSet::new();
    let mut next = vec![service.to_lowercase()];
    while let Some(service) = next.pop() {
        if let Some(direct) = sources.remove(&service) {
            next.extend(direct);
        }
        reached.insert(service);
    }
    reached
}

/// The entries that a change affects.
#[derive(Default)]
struct AffectedEntries {
    /// Services whose chains must compile.
    chains: BTreeSet<String>,
    ingress: Vec<Value>,
    intentions: Vec<Value>,
    /// Whether each listener must have exactly the protocol of its services. If false, a TCP listener may also carry other
    /// protocols.
    strictly: bool,
}

fn affected(change: ProposedChange<'_>, found: &dyn EntryLookup) -> AffectedEntries {
    let mut affected = AffectedEntries::default();
    let names = |entry: &Value| text(entry, "Name").to_owned();
    match (change.kind, change.new) {
        ("proxy-defaults", _) => {
            for kind in CHAIN {
                affected
                    .chains
                    .extend(found.of_kind(kind).iter().map(names));
            }
            affected.ingress = found.of_kind("ingress-gateway");
            affected.intentions = found.of_kind("service-intentions");
        }
        ("service-intentions", Some(new)) => affected.intentions.push(new.clone()),
        ("ingress-gateway", Some(new)) => {
            affected.ingress.push(new.clone());
            affected.strictly = true;
        }
        ("service-defaults" | "service-router" | "service-splitter" | "service-resolver", _) => {
            affected.chains.insert(change.name.to_owned());
            for kind in CHAIN {
                let of_kind = found.of_kind(kind);
                let linked = of_kind
                    .iter()
                    .filter(|entry| leads_to(kind, entry, change.name));
                affected.chains.extend(linked.map(names));
            }
            affected.ingress = found.of_kind("ingress-gateway");
            affected.ingress.retain(|gateway| {
                services_of(gateway).any(|service| is_same_name(text(service, "Name"), change.name))
            });
            affected
                .intentions
                .extend(found.find("service-intentions", change.name));
        }
        _ => {}
    }

    // Only L7 intentions depend on the protocol.
    affected.intentions.retain(has_l7_permissions);
    for gateway in &affected.ingress {
        let services = services_of(gateway).map(|service| text(service, "Name"));
        let services = services.filter(|name| *name != ANY).map(str::to_owned);
        affected.chains.extend(services);
    }
    affected
        .chains
        .extend(affected.intentions.iter().map(names));
    affected
}

impl AffectedEntries {
    fn check(&self, found: &dyn EntryLookup) -> Result<(), Error> {
        let mut chains = BTreeMap::new();
        let exports = found.find("exported-services", "default");
        let exports = exports.map(|entry| exported(&entry, found));
        let exports = exports.unwrap_or_default();

        for service in &self.chains {
            let request = ChainRequest {
                service: service.clone(),
                // Datacenter and trust domain do not affect whether the chain compiles.
                datacenter: "dc1".to_owned(),
                ..ChainRequest::default()
            };
            let chain = compile(&request, "consul", found)?;
            if exports.contains(service) {
                may_be_exported(service, found)?;
            }
            chains.insert(service.as_str(), chain);
        }

        for gateway in &self.ingress {
            self.listeners(gateway, |service| {
                let chain = chains.get(service)?;
                Some((chain.protocol.as_str(), chain.starts_with_resolver()))
            })?;
        }
        for entry in &self.intentions {
            let name = text(entry, "Name");
            if let Some(chain) = chains.get(name)
                && !is_http(&chain.protocol)
            {
                return Err(Error::PermissionsWithoutHttp {
                    service: name.to_owned(),
                    protocol: chain.protocol.clone(),
                });
            }
        }
        Ok(())
    }

    /// Checks that listeners have the protocol of their services.
    fn listeners<'a>(
        &self,
        gateway: &Value,
        chain: impl Fn(&str) -> Option<(&'a str, bool)>,
    ) -> Result<(), Error> {
        for listener in list(gateway, "Listeners") {
            let wanted = text(listener, "Protocol");
            for service in list(listener, "Services") {
                let name = text(service, "Name");
                let Some((protocol, starts_with_resolver)) = chain(name) else {
                    continue;
                };
                // A TCP listener can carry any protocol, as long as the chain has no routing.
                let passed_on = !self.strictly && wanted == "tcp" && starts_with_resolver;
                if protocol != wanted && !passed_on {
                    let service = name.to_owned();
                    let protocol = protocol.to_owned();
                    let wanted = wanted.to_owned();
                    return Err(if self.strictly {
                        Error::ListenerProtocol {
                            service,
                            protocol,
                            wanted,
                        }
                    } else {
                        Error::ExistingListenerProtocol {
                            service,
                            protocol,
                            wanted,
                            port: listener["Port"].to_string(),
                            gateway: text(gateway, "Name").to_owned(),
                        }
                    });
                }
            }
        }
        Ok(())
    }
}

/// Services of an ingress gateway's listeners.
fn services_of(gateway: &Value) -> impl Iterator<Item = &Value> {
    let listeners = list(gateway, "Listeners").iter();
    listeners.flat_map(|listener| list(listener, "Services"))
}

/// Whether a router, splitter or resolver refers to a service.
pub(crate) fn leads_to(kind: &str, entry: &Value, service: &str) -> bool {
    let destinations = destinations(kind, entry);
    let mut names = destinations.iter().map(|to| text(to, "Service"));
    names.any(|name| is_same_name(name, service))
}

/// Returns the destination objects of a router, splitter or resolver. Each of them has a `Service` field.
pub(super) fn destinations<'a>(kind: &str, entry: &'a Value) -> Vec<&'a Value> {
    match kind {
        "service-router" => {
            let routes = list(entry, "Routes").iter();
            routes
                .filter_map(|route| route.get("Destination"))
                .collect()
        }
        "service-splitter" => list(entry, "Splits").iter().collect(),
        _ => {
            let failover = entry.get("Failover").and_then(Value::as_object);
            let failover = failover.into_iter().flat_map(|all| all.values());
            let failover = failover
                .flat_map(|failover| std::iter::once(failover).chain(list(failover, "Targets")));
            entry.get("Redirect").into_iter().chain(failover).collect()
        }
    }
}

fn has_l7_permissions(entry: &Value) -> bool {
    let permits = |source: &Value| !list(source, "Permissions").is_empty();
    text(entry, "Name") != ANY && list(entry, "Sources").iter().any(permits)
}

fn check_name_conflict(
    kind: &str,
    name: &str,
    other: &str,
    found: &dyn EntryLookup,
) -> Result<(), Error> {
    match found.find(other, name) {
        None => Ok(()),
        Some(_) => Err(Error::NameConflict {
            kind: kind.to_owned(),
            name: name.to_owned(),
            other: other.to_owned(),
        }),
    }
}

/// Checks that permissive mTLS is enabled only if the `mesh` entry has `AllowEnablingPermissiveMutualTLS`.
fn permissive(old: Option<&Value>, new: &Value, found: &dyn EntryLookup) -> Result<(), Error> {
    let is_permissive = |entry: &Value| text(entry, "MutualTLSMode") == "permissive";
    if !is_permissive(new) || old.is_some_and(is_permissive) {
        return Ok(());
    }
    let mesh = found.find("mesh", "mesh").unwrap_or_default();
    match mesh.get("AllowEnablingPermissiveMutualTLS") {
        Some(Value::Bool(true)) => Ok(()),
        _ => Err(Error::PermissiveNotAllowed),
    }
}

/// Checks that the JWT providers that intentions refer to exist.
fn providers(entry: &Value, found: &dyn EntryLookup) -> Result<(), Error> {
    let mut named = BTreeSet::new();
    let mut name = |fields: &Value| {
        let providers = fields.pointer("/JWT/Providers").and_then(Value::as_array);
        for provider in providers.into_iter().flatten() {
            named.insert(text(provider, "Name").to_owned());
        }
    };
    name(entry);
    for source in list(entry, "Sources") {
        list(source, "Permissions").iter().for_each(&mut name);
    }
    let unknown: Vec<_> = named
        .into_iter()
        .filter(|name| found.find("jwt-provider", name).is_none())
        .map(UnknownProvider)
        .collect();
    if unknown.is_empty() {
        Ok(())
    } else {
        Err(Error::UnknownProviders(unknown))
    }
}

/// Names of the exported services. A wildcard stands for all services that have discovery chain entries.
fn exported(entry: &Value, found: &dyn EntryLookup) -> BTreeSet<String> {
    let chains = CHAIN.iter().flat_map(|kind| found.of_kind(kind));
    let chains: Vec<String> = chains
        .map(|entry| text(&entry, "Name").to_owned())
        .collect();
    exports(entry, &chains).into_keys().collect()
}

/// Exported services with their peers. A wildcard means the services in `known`.
pub fn exported_to(found: &dyn EntryLookup, known: &[String]) -> BTreeMap<String, Vec<String>> {
    let entry = found.find("exported-services", "default");
    let exports = exports(&entry.unwrap_or_default(), known).into_iter();
    exports
        .map(|(service, peers)| (service, peers.into_iter().collect()))
        .collect()
}

fn exports(entry: &Value, known: &[String]) -> BTreeMap<String, BTreeSet<String>> {
    let mut exports: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for service in list(entry, "Services") {
        let peers = list(service, "Consumers").iter();
        let peers = peers.map(|consumer| text(consumer, "Peer"));
        let peers: Vec<&str> = peers.filter(|peer| !peer.is_empty()).collect();
        let names: Vec<&str> = match text(service, "Name") {
            ANY => known.iter().map(String::as_str).collect(),
            name => vec![name],
        };
        // The servers' own service is never exported.
        for name in names.into_iter().filter(|name| *name != "consul") {
            if !peers.is_empty() {
                let all = exports.entry(name.to_owned()).or_default();
                all.extend(peers.iter().map(|peer| (*peer).to_owned()));
            }
        }
    }
    exports
}

/// Checks that an exported service does not redirect or fail over to another datacenter or peer.
fn may_be_exported(service: &str, found: &dyn EntryLookup) -> Result<(), Error> {
    let Some(entry) = found.find("service-resolver", service) else {
        return Ok(());
    };
    let wrong = |setting: &'static str| {
        Err(Error::NotExportable {
            service: service.to_owned(),
            setting,
        })
    };
    if let Some(redirect) = entry.get("Redirect") {
        if !text(redirect, "Datacenter").is_empty() {
            return wrong("cross-datacenter resolver redirect");
        }
        if !text(redirect, "Peer").is_empty() {
            return wrong("cross-peer resolver redirect");
        }
    }
    let failover = entry.get("Failover").and_then(Value::as_object);
    for failover in failover.into_iter().flat_map(|all| all.values()) {
        let targets = list(failover, "Targets");
        let elsewhere = |target: &Value| !text(target, "Datacenter").is_empty();
        if !list(failover, "Datacenters").is_empty() || targets.iter().any(elsewhere) {
            return wrong("cross-datacenter failover");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
