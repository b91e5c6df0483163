//! Queries on the catalog together with the config entries: discovery chains, gateways, merged central configuration,
//! virtual IPs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::entries::View;
use super::query::{Answer, Query, ServiceGroup};
use super::{Indexes, Service, ServiceAddress, ServiceHealth, ServiceNode, Tables};
use crate::entries::gateways::{self, INGRESS, TERMINATING};
use crate::entries::{self, central_config, chain, consistency};

/// Consul's prefix for the tagged addresses of terminating gateways. It is followed by the name of the service that has the
/// virtual IP.
const BEHIND_GATEWAY: &str = "consul-virtual:";

impl Tables {
    pub(super) fn mesh_answer(&self, query: &Query) -> Answer {
        match query {
            Query::Chain(request) => {
                Answer::Chain(self.chain(request).map_err(|error| error.to_string()))
            }
            Query::GatewayServices { gateway } => {
                let known = self.catalog.known();
                let view = View::of(&self.entries);
                Answer::GatewayServices(gateways::services_of(gateway, &view, &known))
            }
            Query::IngressHealth {
                service,
                tags,
                passing,
            } => Answer::ServiceHealth(self.gateway_health(INGRESS, service, tags, *passing)),
            Query::Merged(of) => self.merged(self.query(&of.plain())),
            Query::ExportedServices => {
                let names: Vec<_> = self
                    .catalog
                    .known()
                    .into_iter()
                    .map(|known| known.name)
                    .collect();
                let exported = consistency::exported_to(&View::of(&self.entries), &names);
                Answer::ExportedServices(exported.into_iter().collect())
            }
            Query::VirtualIp { service } => {
                Answer::VirtualIp(self.virtual_ips.find(service).cloned())
            }
            Query::ServiceGroup(group) => {
                let names = self.names_in(*group).into_iter();
                Answer::Services(names.map(|name| (name, BTreeSet::new())).collect())
            }
            _ => Answer::Nothing,
        }
    }

    pub(super) fn mesh_indexes(&self, query: &Query) -> Indexes {
        let catalog = &self.catalog.index;
        let index = match query {
            Query::Merged(of) => {
                let plain = self.indexes(&of.plain());
                let entries = self.entries.index;
                return Indexes {
                    shown: plain.shown.max(entries),
                    changed: plain.changed.max(entries),
                };
            }
            Query::Chain(_) => {
                // If the CA comes from another cluster, the trust domain can change when the roots change.
                let own = self.cluster_id.map(|(id, _)| id);
                let foreign = self.ca.cluster_id().filter(|id| Some(*id) != own);
                let domain = foreign.map_or(0, |_| self.ca.roots_index);
                let others = domain.max(self.virtual_ips.counters.index);
                let entries = self.entries.indexes_without_intentions();
                return Indexes {
                    shown: entries.shown.max(others),
                    changed: entries.changed.max(others),
                };
            }
            Query::GatewayServices { .. } | Query::ExportedServices => {
                self.entries.index.max(catalog.services)
            }
            Query::ServiceGroup(ServiceGroup::MeshGateways) => catalog.services,
            Query::ServiceGroup(ServiceGroup::Mesh) => {
                let addresses = self.virtual_ips.counters.index;
                self.entries.index.max(catalog.services).max(addresses)
            }
            Query::IngressHealth { .. } => self.entries.index.max(catalog.any()),
            _ => return self.virtual_ips.indexes(),
        };
        Indexes::same(index)
    }

    fn names_in(&self, group: ServiceGroup) -> Vec<String> {
        let catalog = &self.catalog;
        if group == ServiceGroup::MeshGateways {
            let names = catalog.services.keys();
            let names = names.filter(|name| catalog.is_of_kind(name, "mesh-gateway"));
            return names.map(|name| name.to_string()).collect();
        }
        // Maps each lower-case name to the name as registered. SNI names and certificates use the registered spelling.
        let mut names = BTreeMap::new();
        let addressed = self.virtual_ips.rows.values().map(|row| &*row.service);
        for name in addressed.chain(catalog.mesh.keys().map(|name| &**name)) {
            let known = catalog.known_one(name).map(|known| known.name);
            names.insert(name.to_owned(), known.unwrap_or_else(|| name.to_owned()));
        }
        let terminating = self.entries.of_kind(TERMINATING);
        if !terminating.is_empty() {
            let known = catalog.known();
            let view = View::of(&self.entries);
            let rows = terminating
                .iter()
                .flat_map(|gateway| gateways::services_of(&gateway.name, &view, &known));
            let rows = rows.filter(|row| row.kind == TERMINATING);
            names.extend(rows.map(|row| (row.service.to_lowercase(), row.service)));
        }
        names.into_values().collect()
    }

    fn chain(&self, request: &chain::ChainRequest) -> Result<String, chain::Error> {
        let own = self.cluster_id.map(|(id, _)| id);
        let trust_domain = self.ca.cluster_id().or(own).unwrap_or_default();
        let trust_domain = format!("{trust_domain}.consul");
        let chain = chain::compile(request, &trust_domain, &View::of(&self.entries))?;
        let ips = self.virtual_ips.find(&request.service);
        let own = ips.map(|ips| ips.address().to_string());
        let given = ips.map(|ips| ips.manual.clone());
        let own = own.into_iter().collect();
        Ok(chain.show(own, given.unwrap_or_default()).to_string())
    }

    /// Merges a proxy or gateway with central configuration.
    pub(super) fn merge(&self, service: &mut Arc<Service>) {
        let view = View::of(&self.entries);
        let mesh = service.mesh.as_deref();
        let name = match (service.kind.as_str(), mesh) {
            ("connect-proxy", Some(mesh)) => &mesh.destination,
            (kind, _) if kind.ends_with("-gateway") => &service.service,
            _ => return,
        };
        let given = mesh.and_then(|mesh| serde_json::from_str(&mesh.proxy).ok());
        let proxy = central_config::merged(name, &given.unwrap_or_default(), &view);
        let mut shown = Service::clone(service);
        shown.mesh.get_or_insert_default().proxy = proxy.to_string();
        *service = Arc::new(shown);
    }

    fn merged(&self, answer: Answer) -> Answer {
        let merge = |service: &mut Arc<Service>| self.merge(service);
        match answer {
            Answer::ServiceNodes(mut found) => {
                found.iter_mut().for_each(|row| merge(&mut row.service));
                Answer::ServiceNodes(found)
            }
            Answer::ServiceHealth(mut found) => {
                found.iter_mut().for_each(|row| merge(&mut row.service));
                Answer::ServiceHealth(found)
            }
            Answer::NodeServices(Some(mut found)) => {
                found.services.iter_mut().for_each(merge);
                Answer::NodeServices(Some(found))
            }
            other => other,
        }
    }

    /// Mesh endpoints of a service: its proxies and native instances, and its terminating gateways.
    pub(super) fn mesh_health(
        &self,
        service: &str,
        tags: &[String],
        passing: bool,
    ) -> Vec<ServiceHealth> {
        let mut found = self.catalog.mesh_health(service, tags, passing);
        found.extend(self.gateway_health(TERMINATING, service, tags, passing));
        self.show_gateway_addresses(found.iter_mut().map(|row| &mut row.service));
        found
    }

    /// The instances of a service.
    pub(super) fn instances(&self, service: &str, tags: &[String]) -> Vec<ServiceNode> {
        let mut found = self.catalog.instances(service, tags);
        self.show_gateway_addresses(found.iter_mut().map(|row| &mut row.service));
        found
    }

    /// The instances of a service with their checks. With `passing`, only instances whose checks all pass.
    pub(super) fn health(
        &self,
        service: &str,
        tags: &[String],
        passing: bool,
    ) -> Vec<ServiceHealth> {
        let mut found = self.catalog.health(service, tags, passing);
        self.show_gateway_addresses(found.iter_mut().map(|row| &mut row.service));
        found
    }

    /// The indexes of a service's instances.
    pub(super) fn instance_indexes(&self, service: &str) -> Indexes {
        let indexes = self.catalog.service_indexes(service);
        let gateways = self.entries.gateways;
        if gateways > 0 && self.catalog.is_of_kind(service, TERMINATING) {
            Indexes {
                shown: indexes.shown.max(gateways),
                changed: indexes.changed.max(gateways),
            }
        } else {
            indexes
        }
    }

    /// Adds the virtual IPs of the linked services to each terminating gateway instance. This happens at read time: storing them
    /// would change the effect of existing commands, which must stay the same.
    fn show_gateway_addresses<'a>(&self, services: impl Iterator<Item = &'a mut Arc<Service>>) {
        if self.entries.gateways == 0 || !self.virtual_ips.counters.begun {
            return;
        }
        let mut known = BTreeMap::new();
        for service in services.filter(|service| service.kind == TERMINATING) {
            let addresses = known
                .entry(service.service.clone())
                .or_insert_with_key(|gateway| self.addresses_behind(gateway));
            let shown = &mut Arc::make_mut(service).tagged_addresses;
            // Remove stored copies of these addresses. A client may have read the instance and registered it again with them.
            shown.retain(|name, _| !name.starts_with(BEHIND_GATEWAY));
            shown.extend(addresses.clone());
        }
    }

    /// The virtual IPs of the services that a terminating gateway names, under Consul's tagged address keys.
    fn addresses_behind(&self, gateway: &str) -> BTreeMap<String, ServiceAddress> {
        let Some(entry) = self.entries.find(TERMINATING, gateway) else {
            return BTreeMap::new();
        };
        let body = entries::body(entry);
        let addresses = gateways::named_by_terminating(&body).filter_map(|name| {
            let address = self.virtual_ips.find(name)?.address().to_string();
            // Connections to any port of this address go through the gateway.
            let address = ServiceAddress { address, port: 0 };
            Some((format!("{BEHIND_GATEWAY}{name}"), address))
        });
        addresses.collect()
    }

    /// The indexes of a service's mesh endpoints, including its terminating gateways.
    pub(super) fn mesh_health_indexes(&self, service: &str) -> Indexes {
        let mut indexes = self.catalog.mesh_indexes(service);
        indexes.changed = indexes.changed.max(self.entries.gateways);
        if !self.entries.of_kind(TERMINATING).is_empty() {
            // Include the indexes of the service and of config entries, because a gateway with a wildcard covers services outside
            // the mesh, and the destinations of `service-defaults`.
            let own = self.catalog.service_indexes(service).changed;
            let entries = self.entries.indexes_without_intentions();
            indexes.changed = indexes.changed.max(own).max(entries.changed);
            indexes.shown = indexes.shown.max(entries.shown);
        }
        for gateway in self.gateways(TERMINATING, service) {
            let changed = self.catalog.service_indexes(&gateway).changed;
            indexes.changed = indexes.changed.max(changed);
        }
        indexes.shown = indexes.shown.max(indexes.changed);
        indexes
    }

    fn gateways(&self, kind: &str, service: &str) -> Vec<String> {
        if self.entries.of_kind(kind).is_empty() {
            return Vec::new();
        }
        let known = self.catalog.known_one(service);
        gateways::gateways_for(kind, service, &View::of(&self.entries), known.as_ref())
    }

    fn gateway_health(
        &self,
        kind: &str,
        service: &str,
        tags: &[String],
        passing: bool,
    ) -> Vec<ServiceHealth> {
        let gateways = self.gateways(kind, service);
        let instances = gateways
            .iter()
            .flat_map(|gateway| self.catalog.health(gateway, tags, passing));
        // Filter by kind, because a service of another kind may have the gateway's name.
        instances
            .filter(|instance| instance.service.kind == kind)
            .collect()
    }
}
