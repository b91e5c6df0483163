//! The proxies and gateways of the catalog, for their status.

use super::table::NodeRow;
use super::{CheckStatus, SERF_HEALTH, Service};
use crate::store::Store;

/// A proxy or gateway in the catalog.
pub struct RegisteredProxy<'a> {
    /// The name of the proxy's node.
    pub node: &'a str,
    /// Whether that node runs an agent.
    pub has_agent: bool,
    /// The proxy's registration.
    pub service: &'a Service,
    /// Whether the proxy has its own checks, and none is critical.
    pub is_running: bool,
}

impl Store {
    /// All proxies and gateways. The cost is proportional to the total number of instances.
    pub fn proxies(&self) -> impl Iterator<Item = RegisteredProxy<'_>> {
        self.tables.catalog.nodes.values().flat_map(proxies_of)
    }

    /// The proxies and gateways on nodes that run no agent.
    pub fn agentless_proxies(&self) -> impl Iterator<Item = RegisteredProxy<'_>> {
        let nodes = self.tables.catalog.nodes.values();
        nodes.filter(|row| !has_agent(row)).flat_map(proxies_of)
    }

    /// Whether a node has a service with this ID.
    pub fn has_instance(&self, node: &str, id: &str) -> bool {
        let row = self.tables.catalog.node_row(node);
        row.is_some_and(|row| row.services.contains_key(id))
    }
}

fn has_agent(row: &NodeRow) -> bool {
    row.checks.get(SERF_HEALTH).is_some()
}

fn proxies_of(row: &NodeRow) -> impl Iterator<Item = RegisteredProxy<'_>> {
    let proxies = row
        .services
        .values()
        .filter(|service| !service.kind.is_empty());
    proxies.map(move |service| {
        let checks = row.checks.of(&service.id).iter();
        let worst = checks.map(|check| check.status).max();
        RegisteredProxy {
            node: &row.node.node,
            has_agent: has_agent(row),
            service,
            is_running: worst.is_some_and(|worst| worst != CheckStatus::Critical),
        }
    })
}
