//! Queries on the catalog.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use super::node_row::NodeRow;
use super::prefetch;
use super::table::{Catalog, ServiceRow, lower};
use super::{
    Check, CheckStatus, Node, NodeInfo, Service, ServiceHealth, ServiceNode, ServicesOfNode,
};
use crate::store::command::{Outcome, Refusal};
use crate::store::{Indexes, Store};
use agent_entries::gateways::{RegisteredService, ServiceLookup};
use agent_entries::name::is_same_name;

impl Store {
    /// Finds the node with this id, whatever its name.
    pub fn node_with_id(&self, id: &Uuid) -> Option<&Node> {
        self.tables.catalog.node_with_id(id)
    }

    /// Names, in lower case and ascending, of the nodes that have a [`SERF_HEALTH`](super::SERF_HEALTH) check.
    /// Only those after `name` are returned.
    pub fn gossip_nodes_after(&self, name: &str) -> impl Iterator<Item = &str> + use<'_> {
        let after = std::ops::Bound::Excluded(std::sync::Arc::<str>::from(name));
        let nodes = &self.tables.catalog.lookups.gossip_nodes;
        (nodes.range((after, std::ops::Bound::Unbounded))).map(|name| &**name)
    }

    /// Number of nodes that have a [`SERF_HEALTH`](super::SERF_HEALTH) check.
    pub fn gossip_node_count(&self) -> usize {
        self.tables.catalog.lookups.gossip_nodes.len()
    }

    /// As [`Query::Services`](crate::Query::Services) without a metadata filter, but borrows from the store. Yields each name
    /// once without a tag, and then once with each of its tags, in ascending order.
    pub fn service_names(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.tables.catalog.lookups.name_keys()
    }

    /// As [`Query::Instances`](crate::Query::Instances), but borrows from the store.
    pub fn instances<'a>(
        &'a self,
        meta: &'a BTreeMap<String, String>,
    ) -> impl Iterator<Item = (&'a Node, &'a Service)> {
        let rows = self.tables.catalog.rows_with(meta);
        rows.flat_map(|row| {
            row.services
                .values()
                .map(|service| (&*row.node, &**service))
        })
    }

    /// Maps the lower-case name of each service that has instances or mesh endpoints to two indexes. They change whenever the
    /// result of [`Store::instances_and_proxies`] for that service changes.
    pub fn service_versions(&self) -> BTreeMap<Arc<str>, [u64; 2]> {
        let Catalog { services, mesh, .. } = &self.tables.catalog;
        let own = services
            .iter()
            .map(|(name, row)| (name.clone(), [row.index, 0]));
        let mut versions: BTreeMap<_, _> = own.collect();
        for (name, row) in mesh {
            versions.entry(name.clone()).or_default()[1] = row.index;
        }
        versions
    }

    /// The instances of a service, then the sidecar proxies in front of it, with their checks.
    pub fn instances_and_proxies(&self, service: &str) -> Vec<ServiceHealth> {
        let catalog = &self.tables.catalog;
        let mut found = catalog.health(service, &[], false);
        let name = lower(service);
        let mesh = catalog.mesh_health(service, &[], false);
        let is_other = |entry: &ServiceHealth| lower(&entry.service.service) != name;
        found.extend(mesh.into_iter().filter(is_other));
        found
    }
}

impl Catalog {
    pub(in crate::store) fn node_row(&self, name: &str) -> Option<&NodeRow> {
        self.nodes.get(&*lower(name))
    }

    pub(in crate::store) fn node_by_name_or_id(&self, text: &str) -> Option<&NodeRow> {
        let by_id = || self.node_row(&self.node_with_id(&Uuid::try_parse(text).ok()?)?.node);
        self.node_row(text).or_else(by_id)
    }

    pub(in crate::store) fn nodes_with(&self, meta: &BTreeMap<String, String>) -> Vec<Arc<Node>> {
        self.rows_with(meta).map(|row| row.node.clone()).collect()
    }

    /// Service names with every tag that an instance carries.
    pub(in crate::store) fn services_with(
        &self,
        meta: &BTreeMap<String, String>,
    ) -> BTreeMap<String, BTreeSet<String>> {
        if meta.is_empty() {
            return self.lookups.names();
        }
        let mut names: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for service in self.rows_with(meta).flat_map(|row| row.services.values()) {
            let tags = names.entry(service.service.clone()).or_default();
            tags.extend(service.tags.iter().cloned());
        }
        names
    }

    /// Every instance of every service.
    pub(in crate::store) fn all_instances(
        &self,
        meta: &BTreeMap<String, String>,
    ) -> Vec<ServiceNode> {
        self.rows_with(meta)
            .flat_map(|row| row.services.values().map(move |service| (row, service)))
            .map(|(row, service)| ServiceNode {
                node: row.node.clone(),
                service: service.clone(),
            })
            .collect()
    }

    /// The name of a service as its first instance spells it.
    pub(in crate::store) fn spelling(&self, service: &str) -> Option<&str> {
        let (_, first) = self.instance_rows(service).next()?;
        Some(&first.service)
    }

    /// The proxies and native instances of a service.
    pub(in crate::store) fn mesh_endpoints<'a>(
        &'a self,
        service: &str,
    ) -> impl Iterator<Item = &'a Service> + use<'a> {
        let rows = self.rows_of(self.mesh.get(&*lower(service)));
        rows.map(|(_, endpoint)| &**endpoint)
    }

    /// The checks in `state` on nodes with this metadata. With `service`, only that service's own checks.
    pub(in crate::store) fn checks_with(
        &self,
        service: Option<&str>,
        state: &str,
        meta: &BTreeMap<String, String>,
    ) -> Vec<Arc<Check>> {
        let is_wanted = |row: &NodeRow, check: &Check| {
            // Ask the instance, because a check keeps the former name of a renamed one.
            let is_of = |name| {
                row.services
                    .get(&*check.service_id)
                    .is_some_and(|own| is_same_name(&own.service, name))
            };
            (state == "any" || check.status.as_str() == state) && service.is_none_or(is_of)
        };
        let mut rows: Vec<&NodeRow> = match (service, CheckStatus::parse(state)) {
            (Some(service), _) => self.instance_rows(service).map(|(row, _)| row).collect(),
            (None, Some(CheckStatus::Passing) | None) => self.nodes.values().collect(),
            (None, Some(failing)) => {
                let checks = self.lookups.failing(failing);
                checks
                    .filter_map(|check| self.node_row(&check.node))
                    .collect()
            }
        };
        rows.dedup_by(|a, b| std::ptr::eq(*a, *b));
        rows.retain(|row| has_meta(row, meta));

        rows.into_iter()
            .flat_map(|row| {
                row.checks
                    .values()
                    .filter(move |check| is_wanted(row, check))
            })
            .cloned()
            .collect()
    }

    /// Instances of a service that carry all these tags.
    pub(in crate::store) fn instances(&self, service: &str, tags: &[String]) -> Vec<ServiceNode> {
        self.instance_rows(service)
            .filter(|(_, service)| has_tags(service, tags))
            .map(|(row, service)| ServiceNode {
                node: row.node.clone(),
                service: service.clone(),
            })
            .collect()
    }

    /// Instances of a service that carry all these tags, with their checks. With `passing`, only those whose checks all pass.
    pub(in crate::store) fn health(
        &self,
        service: &str,
        tags: &[String],
        passing: bool,
    ) -> Vec<ServiceHealth> {
        health_of(self.instance_rows(service), tags, passing)
    }

    /// Mesh endpoints of a service with their checks.
    pub(in crate::store) fn mesh_health(
        &self,
        service: &str,
        tags: &[String],
        passing: bool,
    ) -> Vec<ServiceHealth> {
        health_of(self.rows_of(self.mesh.get(&*lower(service))), tags, passing)
    }

    pub(in crate::store) fn services_on(&self, name: &str) -> Option<ServicesOfNode> {
        self.node_by_name_or_id(name).map(|row| ServicesOfNode {
            node: row.node.clone(),
            services: row.services.values().cloned().collect(),
        })
    }

    /// One node or all nodes, with their services and checks.
    pub(in crate::store) fn infos(&self, name: Option<&str>) -> Vec<NodeInfo> {
        let info = |row: &NodeRow| NodeInfo {
            node: row.node.clone(),
            services: row.services.values().cloned().collect(),
            checks: row.checks.values().cloned().collect(),
        };
        match name {
            Some(name) => self.node_row(name).into_iter().map(info).collect(),
            None => self.nodes.values().map(info).collect(),
        }
    }

    pub(in crate::store) fn checks_on(&self, name: &str) -> Vec<Arc<Check>> {
        let row = self.node_row(name).into_iter();
        row.flat_map(|row| row.checks.values()).cloned().collect()
    }

    /// Checks of a service, without node checks.
    pub(in crate::store) fn checks_of(&self, service: &str) -> Vec<Arc<Check>> {
        self.instance_rows(service)
            .flat_map(|(row, service)| row.checks.of(&service.id))
            .cloned()
            .collect()
    }

    /// Nodes and services with this address.
    pub(in crate::store) fn owners_of(&self, address: &str) -> (Vec<Arc<Node>>, Vec<Arc<Service>>) {
        let candidates = self.lookups.addresses.candidates(address);
        let rows = || candidates.iter().filter_map(|name| self.nodes.get(*name));
        // An IPv6 address has several spellings.
        let ipv6 = address.parse::<std::net::Ipv6Addr>().ok();
        let is_match = |own: &str| own == address || (ipv6.is_some() && own.parse().ok() == ipv6);
        let nodes = rows().filter(|row| is_match(&row.node.address));
        let services = rows().flat_map(|row| row.services.values());
        let services = services.filter(|service| is_match(&service.address));
        (
            nodes.map(|row| row.node.clone()).collect(),
            services.cloned().collect(),
        )
    }

    /// Checks with a status, or all for `any`. An unknown status matches none.
    pub(in crate::store) fn checks_in(&self, state: &str) -> Vec<Arc<Check>> {
        let status = match CheckStatus::parse(state) {
            None if state != "any" => return Vec::new(),
            status @ (None | Some(CheckStatus::Passing)) => status,
            Some(failing) => return self.lookups.failing(failing).cloned().collect(),
        };
        let mut found = Vec::with_capacity(self.lookups.checks_len(status));
        let all = self.nodes.values().flat_map(|row| row.checks.values());
        let wanted = all.filter(|check| status.is_none_or(|status| check.status == status));
        prefetch::extend(&mut found, wanted);
        found
    }

    /// Number of services and checks on a node.
    pub(in crate::store) fn rows_on(&self, node: &str) -> usize {
        let row = self.node_row(node);
        row.map_or(0, |row| row.services.len() + row.checks.len())
    }

    pub(in crate::store) fn instance_count(&self, service: &str) -> usize {
        let row = self.services.get(&*lower(service));
        row.map_or(0, |row| row.instances.len())
    }

    /// Number of proxies and native instances of a service.
    pub(in crate::store) fn mesh_count(&self, service: &str) -> usize {
        let row = self.mesh.get(&*lower(service));
        row.map_or(0, |row| row.instances.len())
    }

    pub(in crate::store) fn node_indexes(&self, name: &str) -> Indexes {
        match self.node_row(name) {
            Some(row) => Indexes::same(row.index),
            None => Indexes {
                shown: self.index.any(),
                changed: self.index.nodes_gone,
            },
        }
    }

    /// Whether the first instance of a service is of this kind.
    pub(in crate::store) fn is_of_kind(&self, service: &str, kind: &str) -> bool {
        let first = self.instance_rows(service).next();
        first.is_some_and(|(_, service)| service.kind == kind)
    }

    pub(in crate::store) fn service_indexes(&self, service: &str) -> Indexes {
        self.indexes_of(self.services.get(&*lower(service)))
    }

    pub(in crate::store) fn mesh_indexes(&self, service: &str) -> Indexes {
        self.indexes_of(self.mesh.get(&*lower(service)))
    }

    fn indexes_of(&self, row: Option<&ServiceRow>) -> Indexes {
        match row {
            Some(row) => Indexes::same(row.index),
            None => Indexes {
                shown: self.index.any(),
                changed: self.index.services_gone,
            },
        }
    }

    /// Returns a refusal if a session cannot depend on this check, because it is missing or critical.
    pub(in crate::store) fn refuse_session(&self, node: &str, check: &str) -> Option<Outcome> {
        let found = self.node_row(node).and_then(|row| row.checks.get(check));
        match found.map(|check| check.status) {
            None => Some(Outcome::refuse(
                Refusal::MissingCheck,
                format!("Missing check '{check}' registration"),
            )),
            Some(CheckStatus::Critical) => Some(Outcome::refuse(
                Refusal::CriticalCheck,
                format!("Check '{check}' is in critical state"),
            )),
            Some(CheckStatus::Passing | CheckStatus::Warning) => None,
        }
    }

    fn rows_with<'a>(
        &'a self,
        meta: &'a BTreeMap<String, String>,
    ) -> impl Iterator<Item = &'a NodeRow> {
        self.nodes.values().filter(|row| has_meta(row, meta))
    }

    fn instance_rows(&self, service: &str) -> impl Iterator<Item = (&NodeRow, &Arc<Service>)> {
        self.rows_of(self.services.get(&*lower(service)))
    }

    fn rows_of<'a>(
        &'a self,
        row: Option<&'a ServiceRow>,
    ) -> impl Iterator<Item = (&'a NodeRow, &'a Arc<Service>)> {
        row.into_iter()
            .flat_map(|row| row.instances.iter())
            .filter_map(|(node, id)| {
                let row = self.nodes.get(node)?;
                Some((row, row.services.get(id)?))
            })
    }
}

impl ServiceLookup for Catalog {
    fn services(&self) -> Vec<RegisteredService> {
        let names = self.services.keys();
        names.filter_map(|name| self.service(name)).collect()
    }

    fn service(&self, service: &str) -> Option<RegisteredService> {
        let mut instances = self.instance_rows(service);
        let first = instances.find(|(_, service)| service.kind.is_empty())?.1;
        let is_native = |service: &Service| service.mesh.as_ref().is_some_and(|mesh| mesh.native);
        let outside = |service: &Service| service.kind.is_empty() && !is_native(service);
        Some(RegisteredService {
            name: first.service.clone(),
            in_mesh: self.mesh.contains_key(&*lower(service)),
            outside: outside(first) || instances.any(|(_, service)| outside(service)),
        })
    }
}

fn health_of<'a>(
    rows: impl Iterator<Item = (&'a NodeRow, &'a Arc<Service>)>,
    tags: &[String],
    passing: bool,
) -> Vec<ServiceHealth> {
    let passes = |entry: &ServiceHealth| {
        let mut checks = entry.checks.iter();
        !passing || checks.all(|check| check.status == CheckStatus::Passing)
    };
    rows.filter(|(_, service)| has_tags(service, tags))
        .map(|(row, service)| ServiceHealth {
            node: row.node.clone(),
            service: service.clone(),
            checks: row.checks.concerning(&service.id),
        })
        .filter(passes)
        .collect()
}

fn has_meta(row: &NodeRow, meta: &BTreeMap<String, String>) -> bool {
    meta.iter().all(|(k, v)| row.node.meta.get(k) == Some(v))
}

fn has_tags(service: &Service, tags: &[String]) -> bool {
    tags.iter()
        .all(|tag| service.tags.iter().any(|t| t.eq_ignore_ascii_case(tag)))
}
