//! Counts services and nodes by health. The cost is proportional to the number of names and failing checks, not of instances.

use std::collections::BTreeMap;

use agent_types::diagnosis::HealthCounts;

use super::table::{Catalog, ServiceRow, lower};
use super::{CheckStatus, Service};
use crate::store::Store;
use crate::topology::CONNECT_PROXY;

impl Store {
    /// Returns the health counts of services and of nodes. A sidecar proxy counts as a part of its service. Only names that
    /// `sees_service` and `sees_node` accept are counted.
    pub fn health_counts(
        &self,
        sees_service: &dyn Fn(&str) -> bool,
        sees_node: &dyn Fn(&str) -> bool,
    ) -> (HealthCounts, HealthCounts) {
        let catalog = &self.tables.catalog;
        let mut services = BTreeMap::new();
        let mut nodes = BTreeMap::new();
        // Process the worse status last, so that it overwrites the other.
        for status in [CheckStatus::Warning, CheckStatus::Critical] {
            for check in catalog.lookups.failing(status) {
                let row = catalog.node_row(&check.node);
                let Some(row) = row.filter(|row| sees_node(&row.node.node)) else {
                    continue;
                };
                let mut mark = |service: &Service| {
                    services.insert(lower(owner(service)), status);
                };
                if !check.service_id.is_empty() {
                    let service = row.services.get(check.service_id.as_str());
                    service.into_iter().for_each(|service| mark(service));
                } else if nodes.insert(&row.node.node, status) != Some(status) {
                    row.services.values().for_each(|service| mark(service));
                }
            }
        }

        let counted = catalog.services.iter().filter(|(_, row)| {
            let first = catalog.first_instance(row, sees_node);
            first.is_some_and(|service| {
                service.kind != CONNECT_PROXY && sees_service(&service.service)
            })
        });
        let rows = catalog.nodes.values().map(|row| &row.node.node);
        (
            count(counted.map(|(name, _)| services.get(&**name))),
            count(
                rows.filter(|name| sees_node(name))
                    .map(|name| nodes.get(name)),
            ),
        )
    }
}

impl Catalog {
    /// The first instance on a node that `sees_node` accepts.
    fn first_instance(
        &self,
        row: &ServiceRow,
        sees_node: &dyn Fn(&str) -> bool,
    ) -> Option<&Service> {
        row.instances.iter().find_map(|(node, id)| {
            let node = self
                .nodes
                .get(node)
                .filter(|row| sees_node(&row.node.node))?;
            Some(&**node.services.get(id)?)
        })
    }
}

/// The name of the service whose health an instance contributes to. For a sidecar, that is its destination.
fn owner(service: &Service) -> &str {
    match &service.mesh {
        Some(mesh) if service.kind == CONNECT_PROXY => &mesh.destination,
        _ => &service.service,
    }
}

fn count<'a>(worst: impl Iterator<Item = Option<&'a CheckStatus>>) -> HealthCounts {
    let mut counts = HealthCounts::default();
    for status in worst {
        counts.total += 1;
        match status {
            None | Some(CheckStatus::Passing) => counts.passing += 1,
            Some(CheckStatus::Warning) => counts.warning += 1,
            Some(CheckStatus::Critical) => counts.critical += 1,
        }
    }
    counts
}
