//! The services that `exported-services` offers to peers.

use std::collections::{BTreeMap, BTreeSet};

use crate::gateways::SERVERS;
use crate::intentions::ANY;
use crate::model::{ExportedService, ExportedServices};
use crate::{EntryLookup, EntrySet, Kind};

/// The exported services with their peers. A wildcard stands for the services in `known`.
pub fn with_peers<'a>(
    entries: &'a EntrySet,
    known: &[&'a str],
) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
    let mut exports: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for service in listed(entries) {
        let own = [service.name.as_str()];
        let names = if service.name == ANY { known } else { &own };
        for name in names.iter().filter(|name| **name != SERVERS) {
            exports.entry(name).or_default().extend(peers(service));
        }
    }
    exports
}

/// The exported services. A wildcard stands for all services that have a router, a splitter or a resolver.
pub(crate) fn with_chains(entries: &EntrySet) -> Vec<&str> {
    let chains = Kind::CHAIN
        .iter()
        .flat_map(|kind| entries.of_kind(kind.as_str()));
    let known: Vec<&str> = chains.map(|entry| entry.name.as_str()).collect();
    with_peers(entries, &known).into_keys().collect()
}

/// Whether [`with_chains`] lists a service in exactly this spelling.
pub(crate) fn is_exported(service: &str, entries: &EntrySet) -> bool {
    let mut chain = Kind::CHAIN
        .iter()
        .filter_map(|kind| entries.find(*kind, service));
    let has_chain = chain.any(|entry| entry.name == service);
    let covers = |export: &ExportedService| match export.name.as_str() {
        ANY => has_chain,
        name => name == service,
    };
    service != SERVERS && listed(entries).any(covers)
}

/// The exports that have a peer.
fn listed(entries: &EntrySet) -> impl Iterator<Item = &ExportedService> {
    let all = entries
        .only::<ExportedServices>()
        .into_iter()
        .flat_map(|entry| &entry.services);
    all.filter(|service| peers(service).next().is_some())
}

fn peers(service: &ExportedService) -> impl Iterator<Item = &str> {
    let peers = service
        .consumers
        .iter()
        .map(|consumer| consumer.peer.as_str());
    peers.filter(|peer| !peer.is_empty())
}
