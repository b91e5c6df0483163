//! The services that a service connects to.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::{CONNECT_PROXY, Connections, Graph, Link, Source};
use crate::ProxyOutline;
use agent_entries::gateways::{self, ServiceLookup as _};
use agent_entries::intentions::{self, ANY, Intention};
use agent_entries::name::fold;
use agent_entries::{EntryLookup as _, Kind};

impl Graph<'_> {
    pub(super) fn upstreams(&self) -> Vec<Link> {
        let catalog = &self.tables.catalog;
        let mut connections = Connections::default();
        for sidecar in catalog
            .mesh_endpoints(self.service)
            .filter(|endpoint| endpoint.kind == CONNECT_PROXY)
        {
            for name in ProxyOutline::of(sidecar).upstreams() {
                connections.add(name, Source::Registration);
            }
        }
        if let Some(gateway) = self.entries.find(Kind::IngressGateway, self.service) {
            for row in gateways::behind_ingress(gateway, self.entries, catalog) {
                connections.add(&row.service, Source::Registration);
            }
        }

        let to_any = self.intention_to(ANY);
        let decide = |name: &str| self.decision(self.intention_to(name).or(to_any).as_ref());
        if !self.request.ingress && self.connects_by_intentions(self.service) {
            for name in self
                .possible_destinations(decide(ANY).allows_some())
                .values()
            {
                connections.by_intention(self.service, name, &decide(name));
            }
        }

        let mut links = self.links(connections, decide);
        for link in &mut links {
            if catalog.instance_count(&link.name) == 0 && self.entries.has_chain(&link.name) {
                link.source = Source::Routing;
            }
        }
        links.retain(|link| self.exists(&link.name) || link.source == Source::Routing);
        links
    }

    /// The deciding intention for the service in the entry with this name.
    fn intention_to(&self, destination: &str) -> Option<Intention<'_>> {
        let entry = self.entries.find(Kind::ServiceIntentions, destination)?;
        intentions::deciding(intentions::of(entry), self.service, destination)
    }

    /// By folded name, the services with instances or a virtual IP that intentions may let the service reach. `reaches_any` is
    /// whether it may reach those that no intention names.
    fn possible_destinations(&self, reaches_any: bool) -> BTreeMap<Cow<'_, str>, String> {
        let tables = self.tables;
        let names: Vec<&str> = if reaches_any {
            let all = tables
                .catalog
                .services
                .keys()
                .chain(tables.virtual_ips.rows.keys());
            all.map(|name| &**name).collect()
        } else {
            let entries = self
                .entries
                .referring_to_any(Kind::ServiceIntentions, [self.service, ANY]);
            entries.map(|entry| entry.name.as_str()).collect()
        };
        let existing = names.into_iter().filter_map(|name| {
            let known = tables.catalog.service(name).map(|known| known.name);
            let spelling =
                known.or_else(|| Some(tables.virtual_ips.find(name)?.service.clone()))?;
            Some((fold(name), spelling))
        });
        existing.collect()
    }
}
