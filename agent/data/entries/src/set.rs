//! All config entries of a cluster, with an index of who refers to whom.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::model::{Reference, ServiceResolver};
use crate::name::fold;
use crate::{ConfigEntry, Entry, EntryLookup, Kind, OfKind};

/// The way in which an entry refers to a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relation {
    /// A router, splitter or resolver leads to this service, a gateway lists it, or it is the source of an intention.
    Service,
    /// A route has this parent.
    Gateway,
    /// An intention has this ID.
    IntentionId,
    /// `service-defaults` have a `Destination`. The name is empty.
    Destination,
    /// `service-defaults` make proxies transparent. The name is empty.
    TransparentMode,
}

/// Config entries. A clone is cheap, and shares its memory with the original.
#[derive(Clone, Default, PartialEq)]
pub struct EntrySet {
    /// By kind, then by folded name. No inner map is empty.
    rows: OrdMap<Arc<str>, OrdMap<Arc<str>, Arc<ConfigEntry>>>,
    /// The kind of an entry, what it refers to, and its name. Names are folded.
    references: OrdSet<(Kind, Relation, Arc<str>, Arc<str>)>,
}

impl EntrySet {
    /// The number of entries.
    pub fn count(&self) -> usize {
        self.rows.values().map(OrdMap::len).sum()
    }

    /// The number of entries of a kind.
    pub fn count_of(&self, kind: &str) -> usize {
        self.rows.get(kind).map_or(0, OrdMap::len)
    }

    /// All entries, by kind and then by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        self.rows.values().flat_map(OrdMap::values)
    }

    /// The entries of a kind, by name.
    pub fn of_kind<'a>(
        &'a self,
        kind: &str,
    ) -> impl Iterator<Item = &'a Arc<ConfigEntry>> + use<'a> {
        self.rows.get(kind).into_iter().flat_map(OrdMap::values)
    }

    /// The entry with this name, in any letter case.
    pub fn row(&self, kind: &str, name: &str) -> Option<&Arc<ConfigEntry>> {
        self.rows.get(kind)?.get(&*fold(name))
    }

    /// The fields of an entry.
    pub fn get<T: OfKind>(&self, name: &str) -> Option<&T> {
        self.find(T::KIND, name)?.get()
    }

    /// The fields of the only entry of a kind.
    pub fn only<T: OfKind>(&self) -> Option<&T> {
        self.get(T::KIND.fixed_name()?)
    }

    /// The entries of a kind that refer to `name` in any letter case, ordered by their names.
    pub fn referring<'a>(
        &'a self,
        kind: Kind,
        relation: Relation,
        name: &str,
    ) -> impl Iterator<Item = &'a Arc<ConfigEntry>> + use<'a> {
        let name: Arc<str> = fold(name).into();
        let from_first = self
            .references
            .range((kind, relation, name.clone(), Arc::default())..);
        from_first
            .take_while(move |found| (found.0, found.1, &found.2) == (kind, relation, &name))
            .filter_map(move |(.., referrer)| self.rows.get(kind.as_str())?.get(referrer))
    }

    /// The entries of a kind that refer to one of these services, ordered by their names.
    pub fn referring_to_any(
        &self,
        kind: Kind,
        services: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        let found = services
            .into_iter()
            .flat_map(|service| self.referring(kind, Relation::Service, service.as_ref()));
        let by_name: BTreeMap<_, _> = found.map(|entry| (fold(&entry.name), entry)).collect();
        by_name.into_values()
    }

    /// The routers, splitters and resolvers that name a service.
    pub fn leading_to(&self, service: &str) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        let kinds = Kind::CHAIN.into_iter();
        kinds.flat_map(move |kind| self.referring(kind, Relation::Service, service))
    }

    /// The folded names of `service` and of all services whose chains may lead to it, directly or through others.
    pub fn sources_of(&self, service: &str) -> BTreeSet<String> {
        let mut reached = BTreeSet::new();
        let mut next = vec![service];
        while let Some(service) = next.pop() {
            if reached.insert(fold(service).into_owned()) {
                next.extend(self.leading_to(service).map(|entry| entry.name.as_str()));
            }
        }
        reached
    }

    /// Whether a service has a router, a splitter or a resolver.
    pub fn has_chain(&self, service: &str) -> bool {
        Kind::CHAIN
            .iter()
            .any(|kind| self.find(*kind, service).is_some())
    }

    /// Adds an entry, or replaces the one with its kind and name.
    pub fn insert(&mut self, entry: Arc<ConfigEntry>) {
        let name: Arc<str> = fold(&entry.name).into();
        let of_kind = self.rows.entry(entry.kind.as_str().into()).or_default();
        let old = of_kind.insert(name.clone(), entry.clone());
        self.update_references(&name, old.as_deref(), Some(&entry));
    }

    /// Removes an entry, if it exists.
    pub fn remove(&mut self, kind: &str, name: &str) {
        let name: Arc<str> = fold(name).into();
        let Some(of_kind) = self.rows.get_mut(kind) else {
            return;
        };
        let old = of_kind.remove(&name);
        if of_kind.is_empty() {
            self.rows.remove(kind);
        }
        self.update_references(&name, old.as_deref(), None);
    }

    fn update_references(
        &mut self,
        name: &Arc<str>,
        old: Option<&ConfigEntry>,
        new: Option<&ConfigEntry>,
    ) {
        let [old, new] = [old, new].map(|entry| entry.and_then(ConfigEntry::fields));
        let Some(kind) = old.or(new).map(Entry::kind) else {
            return;
        };
        let [old, new] = [old, new].map(|entry| entry.map(references).unwrap_or_default());
        let key = |(relation, target): &(Relation, Cow<'_, str>)| {
            (kind, *relation, Arc::from(&**target), name.clone())
        };
        for gone in old.difference(&new) {
            self.references.remove(&key(gone));
        }
        for added in new.difference(&old) {
            self.references.insert(key(added));
        }
    }
}

impl EntryLookup for EntrySet {
    fn find(&self, kind: Kind, name: &str) -> Option<&ConfigEntry> {
        self.row(kind.as_str(), name).map(Arc::as_ref)
    }
}

impl<T: Into<Arc<ConfigEntry>>> FromIterator<T> for EntrySet {
    fn from_iter<I: IntoIterator<Item = T>>(entries: I) -> Self {
        let mut set = Self::default();
        entries
            .into_iter()
            .for_each(|entry| set.insert(entry.into()));
        set
    }
}

impl ConfigEntry {
    /// The other services of this cluster that a router, splitter or resolver sends requests to. None for other kinds.
    pub fn destinations(&self) -> BTreeSet<&str> {
        let all = self.fields().map(destinations).unwrap_or_default();
        let local = all.into_iter().filter(|(_, peer)| peer.is_empty());
        local
            .map(|(service, _)| service)
            .filter(|service| !service.is_empty() && fold(service) != fold(&self.name))
            .collect()
    }
}

/// The folded names that an entry refers to.
fn references(entry: &Entry) -> BTreeSet<(Relation, Cow<'_, str>)> {
    fn all<'a>(
        relation: Relation,
        names: impl Iterator<Item = &'a str>,
    ) -> impl Iterator<Item = (Relation, Cow<'a, str>)> {
        let names = names.filter(|name| !name.is_empty());
        names.map(move |name| (relation, fold(name)))
    }
    fn gateways(parents: &[Reference]) -> BTreeSet<(Relation, Cow<'_, str>)> {
        all(
            Relation::Gateway,
            parents.iter().map(|parent| &*parent.name),
        )
        .collect()
    }

    match entry {
        Entry::ServiceDefaults(defaults) => {
            let relations = [
                (Relation::Destination, defaults.destination.is_set()),
                (Relation::TransparentMode, defaults.mode == "transparent"),
            ];
            let held = relations.into_iter().filter(|(_, holds)| *holds);
            held.map(|(relation, _)| (relation, Cow::default()))
                .collect()
        }
        Entry::IngressGateway(gateway) => all(
            Relation::Service,
            gateway.services().map(|service| &*service.name),
        )
        .collect(),
        Entry::TerminatingGateway(gateway) => all(
            Relation::Service,
            gateway.services.iter().map(|service| &*service.name),
        )
        .collect(),
        Entry::ServiceIntentions(intentions) => {
            let names = intentions.sources.iter().map(|source| &*source.name);
            let ids = intentions.sources.iter().map(|source| &*source.legacy_id);
            all(Relation::Service, names)
                .chain(all(Relation::IntentionId, ids))
                .collect()
        }
        Entry::HttpRoute(route) => gateways(&route.parents),
        Entry::TcpRoute(route) => gateways(&route.parents),
        other => {
            let services = destinations(other).into_iter().map(|(service, _)| service);
            all(Relation::Service, services).collect()
        }
    }
}

/// The service and peer of each destination of a router, splitter or resolver.
fn destinations(entry: &Entry) -> Vec<(&str, &str)> {
    match entry {
        Entry::ServiceRouter(router) => {
            let routes = router.routes.iter();
            routes
                .map(|route| (&*route.destination.service, ""))
                .collect()
        }
        Entry::ServiceSplitter(splitter) => splitter
            .splits
            .iter()
            .map(|split| (&*split.service, ""))
            .collect(),
        Entry::ServiceResolver(ServiceResolver {
            redirect, failover, ..
        }) => {
            let mut found = vec![(&*redirect.service, &*redirect.peer)];
            for failover in failover.values() {
                found.push((&failover.service, ""));
                found.extend(
                    failover
                        .targets
                        .iter()
                        .map(|target| (&*target.service, &*target.peer)),
                );
            }
            found
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests;
