//! Consistency checks between config entries: every discovery chain, gateway and intention must stay valid.
//!
//! [`check`] runs while the command is applied, so that all servers decide alike and concurrent changes cannot conflict. Changing
//! it would change the meaning of existing log entries. So additional checks belong in [`check_proposal`], which runs before the
//! leader proposes the change. Source: Consul's validation of the service graph.

mod error;

use std::collections::{BTreeMap, BTreeSet};

use crate::chain::{self, Outline, is_http};
use crate::intentions::ANY;
use crate::model::{IngressGateway, Mesh, ServiceIntentions, ServiceResolver};
use crate::{ConfigEntry, Entry, EntryLookup, EntrySet, Kind, Relation, exports};

pub use error::{Error, UnknownProvider};

/// A proposed change of one entry.
#[derive(Clone, Copy)]
pub struct ProposedChange<'a> {
    /// The entry's kind.
    pub kind: Kind,
    /// The entry's name.
    pub name: &'a str,
    /// All entries before the change.
    pub before: &'a EntrySet,
    /// All entries after the change.
    pub after: &'a EntrySet,
}

/// Checks that a change keeps the config entries consistent.
///
/// # Errors
/// The first inconsistency, with Consul's error message.
pub fn check(change: ProposedChange<'_>) -> Result<(), Error> {
    let after = change.after;
    match change.entry().and_then(ConfigEntry::fields) {
        Some(Entry::ProxyDefaults(_) | Entry::ServiceDefaults(_)) => check_permissive(change)?,
        Some(Entry::IngressGateway(_)) => check_name_conflict(change, Kind::TerminatingGateway)?,
        Some(Entry::TerminatingGateway(_)) => check_name_conflict(change, Kind::IngressGateway)?,
        Some(Entry::ServiceIntentions(intentions)) => check_providers(intentions, after)?,
        Some(Entry::ExportedServices(_)) => return check_exports(after),
        _ => {}
    }
    AffectedEntries::of(change).check(after)
}

/// As [`check`], and also checks the chains that reach the changed service indirectly: their size, and their protocol if they have
/// intentions.
///
/// # Errors
/// As [`check`].
pub fn check_proposal(change: ProposedChange<'_>) -> Result<(), Error> {
    let sources = if change.is_for_service() {
        change.after.sources_of(change.name)
    } else {
        BTreeSet::new()
    };
    // The size comes first, because the other checks compile chains of any size.
    for source in &sources {
        check_size(source, change)?;
    }

    check(change)?;
    if change.kind == Kind::ServiceIntentions {
        let chain = change.entry().map(AffectedEntries::by_intentions);
        return chain.map_or(Ok(()), |chain| chain.check(change.after));
    }

    for source in sources {
        let Some(intentions) = change.after.find(Kind::ServiceIntentions, &source) else {
            continue;
        };
        let chain = AffectedEntries::by_intentions(intentions);
        // Stored entries may already break this chain. That must not block changes to other services.
        if let Err(why) = chain.check(change.after)
            && chain.check(change.before).is_ok()
        {
            return Err(why);
        }
    }
    Ok(())
}

impl<'a> ProposedChange<'a> {
    /// The new entry; `None` if it is deleted.
    fn entry(&self) -> Option<&'a ConfigEntry> {
        self.after.find(self.kind, self.name)
    }

    /// Whether the entry is a part of the chain of the service with its name.
    fn is_for_service(&self) -> bool {
        self.kind == Kind::ServiceDefaults || Kind::CHAIN.contains(&self.kind)
    }
}

/// The entries that a change affects.
#[derive(Default)]
struct AffectedEntries<'a> {
    /// Services whose chains must compile.
    chains: BTreeSet<&'a str>,
    ingress: Vec<(&'a str, &'a IngressGateway)>,
    /// Services with L7 intentions, which need an HTTP protocol.
    with_permissions: Vec<&'a str>,
    /// Whether each listener must have exactly the protocol of its services. If false, a TCP listener may also carry other
    /// protocols.
    is_strict: bool,
}

impl<'a> AffectedEntries<'a> {
    fn of(change: ProposedChange<'a>) -> Self {
        let ProposedChange { name, after, .. } = change;
        let mut affected = Self::default();
        match change.kind {
            Kind::ProxyDefaults => {
                let kinds = Kind::CHAIN
                    .into_iter()
                    .chain([Kind::IngressGateway, Kind::ServiceIntentions]);
                let entries = kinds.flat_map(|kind| after.of_kind(kind.as_str()));
                entries.for_each(|entry| affected.add(entry));
            }
            Kind::ServiceIntentions | Kind::IngressGateway => {
                affected.is_strict = true;
                change
                    .entry()
                    .into_iter()
                    .for_each(|entry| affected.add(entry));
            }
            _ if change.is_for_service() => {
                affected.chains.insert(name);
                let gateways = after.referring(Kind::IngressGateway, Relation::Service, name);
                let intentions = after.row(Kind::ServiceIntentions.as_str(), name);
                let entries = after.leading_to(name).chain(gateways).chain(intentions);
                entries.for_each(|entry| affected.add(entry));
            }
            _ => {}
        }
        affected
    }

    /// The chain of the destination of these intentions, even if they are not L7 intentions.
    fn by_intentions(entry: &'a ConfigEntry) -> Self {
        let mut affected = Self::default();
        affected.chains.insert(&entry.name);
        affected.add(entry);
        affected
    }

    fn add(&mut self, entry: &'a ConfigEntry) {
        let name = entry.name.as_str();
        match entry.fields() {
            Some(Entry::IngressGateway(gateway)) => {
                self.ingress.push((name, gateway));
                let services = gateway.services().map(|service| service.name.as_str());
                self.chains
                    .extend(services.filter(|service| *service != ANY));
            }
            Some(Entry::ServiceIntentions(intentions)) => {
                // Only L7 intentions depend on the protocol.
                if name != ANY
                    && intentions
                        .sources
                        .iter()
                        .any(|source| !source.permissions.is_empty())
                {
                    self.with_permissions.push(name);
                    self.chains.insert(name);
                }
            }
            _ => {
                self.chains.insert(name);
            }
        }
    }

    fn check(&self, entries: &EntrySet) -> Result<(), Error> {
        let mut chains = BTreeMap::new();
        for service in &self.chains {
            let chain = chain::outline(service, entries)?;
            // Test the resolver first, because that is cheaper than searching the list of exports.
            if let Err(why) = check_exportable(service, entries)
                && exports::is_exported(service, entries)
            {
                return Err(why);
            }
            chains.insert(*service, chain);
        }

        for (name, gateway) in &self.ingress {
            self.check_listeners(name, gateway, &chains)?;
        }
        for service in &self.with_permissions {
            let protocol = &chains[service].protocol;
            if !is_http(protocol) {
                return Err(Error::PermissionsWithoutHttp {
                    service: (*service).to_owned(),
                    protocol: protocol.clone(),
                });
            }
        }
        Ok(())
    }

    /// Checks that listeners have the protocol of their services.
    fn check_listeners(
        &self,
        name: &str,
        gateway: &IngressGateway,
        chains: &BTreeMap<&str, Outline>,
    ) -> Result<(), Error> {
        for listener in &gateway.listeners {
            for service in &listener.services {
                let Some(chain) = chains.get(&*service.name) else {
                    continue;
                };
                // A TCP listener can carry any protocol, as long as the chain has no routing.
                let is_passed_on =
                    !self.is_strict && listener.protocol == "tcp" && chain.starts_with_resolver;
                if chain.protocol == listener.protocol || is_passed_on {
                    continue;
                }

                let service = service.name.clone();
                let protocol = chain.protocol.clone();
                let wanted = listener.protocol.clone();
                return Err(if self.is_strict {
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
                        port: listener.port,
                        gateway: name.to_owned(),
                    }
                });
            }
        }
        Ok(())
    }
}

/// Refuses a change that makes a chain too large. A chain that is too large already can be changed, but cannot grow further.
fn check_size(service: &str, change: ProposedChange<'_>) -> Result<(), Error> {
    if chain::count_failovers(service, change.after, chain::FAILOVERS_MAX).is_err() {
        let before = chain::count_failovers(service, change.before, usize::MAX)?;
        chain::count_failovers(service, change.after, before)?;
    }
    Ok(())
}

fn check_name_conflict(change: ProposedChange<'_>, other: Kind) -> Result<(), Error> {
    match change.after.find(other, change.name) {
        None => Ok(()),
        Some(_) => Err(Error::NameConflict {
            kind: change.kind,
            name: change.name.to_owned(),
            other,
        }),
    }
}

/// Checks that permissive mTLS is enabled only if the `mesh` entry has `AllowEnablingPermissiveMutualTLS`.
fn check_permissive(change: ProposedChange<'_>) -> Result<(), Error> {
    let is_permissive = |entries: &EntrySet| match entries
        .find(change.kind, change.name)
        .and_then(ConfigEntry::fields)
    {
        Some(Entry::ProxyDefaults(defaults)) => defaults.mutual_tls_mode == "permissive",
        Some(Entry::ServiceDefaults(defaults)) => defaults.mutual_tls_mode == "permissive",
        _ => false,
    };
    let is_enabled = is_permissive(change.after) && !is_permissive(change.before);
    let is_allowed = |mesh: &Mesh| mesh.allow_enabling_permissive_mutual_tls;
    if is_enabled && !change.after.only().is_some_and(is_allowed) {
        return Err(Error::PermissiveNotAllowed);
    }
    Ok(())
}

/// Checks that the JWT providers that intentions refer to exist.
fn check_providers(intentions: &ServiceIntentions, entries: &EntrySet) -> Result<(), Error> {
    let permissions = intentions
        .sources
        .iter()
        .flat_map(|source| &source.permissions);
    let requirements = permissions
        .map(|permission| &permission.jwt)
        .chain([&intentions.jwt]);
    let providers = requirements.flat_map(|jwt| &jwt.providers);
    let names: BTreeSet<&String> = providers.map(|provider| &provider.name).collect();

    let unknown: Vec<_> = names
        .into_iter()
        .filter(|name| entries.find(Kind::JwtProvider, name).is_none())
        .map(|name| UnknownProvider(name.clone()))
        .collect();
    if unknown.is_empty() {
        Ok(())
    } else {
        Err(Error::UnknownProviders(unknown))
    }
}

fn check_exports(entries: &EntrySet) -> Result<(), Error> {
    let mut services = exports::with_chains(entries).into_iter();
    services.try_for_each(|service| check_exportable(service, entries))
}

/// Checks that a service does not redirect or fail over to another datacenter or peer.
fn check_exportable(service: &str, entries: &EntrySet) -> Result<(), Error> {
    let Some(ServiceResolver {
        redirect, failover, ..
    }) = entries.get(service)
    else {
        return Ok(());
    };
    let fails_over_elsewhere = failover.values().any(|failover| {
        !failover.datacenters.is_empty()
            || failover
                .targets
                .iter()
                .any(|target| !target.datacenter.is_empty())
    });
    let setting = if !redirect.datacenter.is_empty() {
        "cross-datacenter resolver redirect"
    } else if !redirect.peer.is_empty() {
        "cross-peer resolver redirect"
    } else if fails_over_elsewhere {
        "cross-datacenter failover"
    } else {
        return Ok(());
    };
    Err(Error::NotExportable {
        service: service.to_owned(),
        setting,
    })
}

#[cfg(test)]
mod tests;
