//! Queries on the catalog together with the config entries: discovery chains, gateways, merged central configuration,
//! virtual IPs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::query::{Answer, Query, ServiceGroup};
use super::{Indexes, Service, ServiceAddress, ServiceHealth, ServiceNode, Tables, topology};
use agent_entries::gateways::{self, GatewayService, ServiceLookup as _};
use agent_entries::{ConfigEntry, EntryLookup as _, Kind, central_config, chain, exports};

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
                Answer::GatewayServices(self.gateway_services(gateway))
            }
            Query::IngressHealth {
                service,
                tags,
                passing,
            } => Answer::ServiceHealth(self.gateway_health(
                Kind::IngressGateway,
                service,
                tags,
                *passing,
            )),
            Query::Merged(of) => self.merged(self.query(&of.plain())),
            Query::ExportedServices => Answer::ExportedServices(self.exported_services()),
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

    pub(super) fn gateway_services(&self, gateway: &str) -> Vec<GatewayService> {
        gateways::services_of(gateway, &self.entries.rows, &self.catalog)
    }

    /// The exported services with their peers.
    fn exported_services(&self) -> Vec<(String, Vec<String>)> {
        let known = self.catalog.services();
        let names: Vec<&str> = known.iter().map(|known| known.name.as_str()).collect();
        let exported = exports::with_peers(&self.entries.rows, &names).into_iter();
        exported
            .map(|(service, peers)| {
                (
                    service.to_owned(),
                    peers.into_iter().map(str::to_owned).collect(),
                )
            })
            .collect()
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
            let known = catalog.service(name).map(|known| known.name);
            names.insert(name.to_owned(), known.unwrap_or_else(|| name.to_owned()));
        }
        for gateway in self.entries.rows.of_kind(Kind::TerminatingGateway.as_str()) {
            let rows = self.gateway_services(&gateway.name).into_iter();
            let rows = rows.filter(|row| row.kind == Kind::TerminatingGateway);
            names.extend(rows.map(|row| (row.service.to_lowercase(), row.service)));
        }
        names.into_values().collect()
    }

    fn chain(&self, request: &chain::ChainRequest) -> Result<String, chain::Error> {
        let own = self.cluster_id.map(|(id, _)| id);
        let trust_domain = self.ca.cluster_id().or(own).unwrap_or_default();
        let trust_domain = format!("{trust_domain}.consul");
        let mut chain = chain::compile(request, &trust_domain, &self.entries.rows)?;
        if let Some(ips) = self.virtual_ips.find(&request.service) {
            chain.auto_virtual_ips = vec![ips.address().to_string()];
            chain.manual_virtual_ips.clone_from(&ips.manual);
        }
        Ok(chain.into_json())
    }

    /// Merges a proxy or gateway with central configuration.
    pub(super) fn merge(&self, service: &mut Arc<Service>) {
        let mesh = service.mesh.as_deref();
        let name = match (service.kind.as_str(), mesh) {
            ("connect-proxy", Some(mesh)) => &mesh.destination,
            (kind, _) if kind.ends_with("-gateway") => &service.service,
            _ => return,
        };
        let proxy = central_config::merged(name, topology::proxy(service), &self.entries.rows);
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
        found.extend(self.gateway_health(Kind::TerminatingGateway, service, tags, passing));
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
        if gateways > 0
            && self
                .catalog
                .is_of_kind(service, Kind::TerminatingGateway.as_str())
        {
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
        for service in services.filter(|service| service.kind == Kind::TerminatingGateway) {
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
        let Some(entry) = self.entries.rows.find(Kind::TerminatingGateway, gateway) else {
            return BTreeMap::new();
        };
        let addresses = gateways::named_by_terminating(entry).filter_map(|name| {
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
        if self
            .entries
            .rows
            .count_of(Kind::TerminatingGateway.as_str())
            > 0
        {
            // Include the indexes of the service and of config entries, because a gateway with a wildcard covers services outside
            // the mesh, and the destinations of `service-defaults`.
            let own = self.catalog.service_indexes(service).changed;
            let entries = self.entries.indexes_without_intentions();
            indexes.changed = indexes.changed.max(own).max(entries.changed);
            indexes.shown = indexes.shown.max(entries.shown);
        }
        for gateway in self.gateways(Kind::TerminatingGateway, service) {
            let changed = self.catalog.service_indexes(&gateway.name).changed;
            indexes.changed = indexes.changed.max(changed);
        }
        indexes.shown = indexes.shown.max(indexes.changed);
        indexes
    }

    fn gateways(&self, kind: Kind, service: &str) -> Vec<&ConfigEntry> {
        gateways::gateways_for(kind, service, &self.entries.rows, &self.catalog)
    }

    fn gateway_health(
        &self,
        kind: Kind,
        service: &str,
        tags: &[String],
        passing: bool,
    ) -> Vec<ServiceHealth> {
        let gateways = self.gateways(kind, service);
        let instances = gateways
            .iter()
            .flat_map(|gateway| self.catalog.health(&gateway.name, tags, passing));
        // Filter by kind, because a service of another kind may have the gateway's name.
        instances
            .filter(|instance| instance.service.kind == kind)
            .collect()
    }
}
