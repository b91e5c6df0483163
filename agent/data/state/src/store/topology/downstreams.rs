//! The services that connect to a service.

use std::collections::{BTreeMap, BTreeSet};

use super::{Connections, Graph, Link, Source};
use crate::ProxyOutline;
use agent_entries::gateways::{self, ServiceLookup as _};
use agent_entries::intentions::{self, ANY, Intention};
use agent_entries::name::{fold, is_same_name};
use agent_entries::{EntryLookup as _, Kind, chain};

impl Graph<'_> {
    pub(super) fn downstreams(&self) -> Vec<Link> {
        let catalog = &self.tables.catalog;
        let mut connections = Connections::default();
        let names = self.names_leading_here();
        let with_upstream = names
            .iter()
            .flat_map(|name| catalog.lookups.links.downstreams_of(name));
        for service in with_upstream {
            connections.add(
                self.downstream_spelling(service, &names),
                Source::Registration,
            );
        }
        for name in &names {
            for gateway in gateways::gateways_for(Kind::IngressGateway, name, self.entries, catalog)
            {
                connections.add(&gateway.name, Source::Registration);
            }
        }

        let by_source = self.intentions_by_source();
        let decide = |name: &str| {
            let matching = [name, ANY]
                .into_iter()
                .filter_map(|source| by_source.get(source));
            self.decision(matching.max_by_key(|intention| intention.precedence()))
        };
        let candidates: Vec<&str> = if decide(ANY).allows_some() {
            catalog.mesh.keys().map(|name| &**name).collect()
        } else {
            by_source.keys().copied().collect()
        };
        let able = candidates
            .into_iter()
            .filter(|name| self.connects_by_intentions(name));
        for known in able.filter_map(|name| catalog.service(name)) {
            connections.by_intention(self.service, &known.name, &decide(&known.name));
        }

        let mut links = self.links(connections, decide);
        links.retain(|link| self.exists(&link.name));
        links
    }

    /// The folded names whose discovery chain leads to the service.
    fn names_leading_here(&self) -> BTreeSet<String> {
        let mut names = self.entries.sources_of(self.service);
        names.retain(|name| match chain::of_service(name, self.entries) {
            Ok(chain) => chain.leads_to(self.service),
            // Entries from old logs may be inconsistent. Assume that such a chain leads only to its own service.
            Err(_) => is_same_name(name, self.service),
        });
        names
    }

    /// The name of a service as its instances spell it or, without any, as the first sidecar with one of these upstreams does.
    fn downstream_spelling<'a>(
        &'a self,
        service: &'a str,
        upstreams: &BTreeSet<String>,
    ) -> &'a str {
        let catalog = &self.tables.catalog;
        let of_sidecar = || {
            let mut sidecars = catalog.mesh_endpoints(service);
            let sidecar = sidecars.find(|sidecar| {
                ProxyOutline::of(sidecar)
                    .upstreams()
                    .any(|name| upstreams.contains(&*fold(name)))
            })?;
            Some(sidecar.mesh.as_ref()?.destination.as_str())
        };
        catalog
            .spelling(service)
            .or_else(of_sidecar)
            .unwrap_or(service)
    }

    /// For each local source, its intention to the service that has the highest precedence.
    fn intentions_by_source(&self) -> BTreeMap<&str, Intention<'_>> {
        // The later of two intentions with one source replaces the earlier.
        let entries = [ANY, self.service]
            .into_iter()
            .filter_map(|name| self.entries.find(Kind::ServiceIntentions, name));
        let local = entries
            .flat_map(intentions::of)
            .filter(|intention| intention.is_from(intention.source));
        local
            .map(|intention| (intention.source, intention))
            .collect()
    }
}
