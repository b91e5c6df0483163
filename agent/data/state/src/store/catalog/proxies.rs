//! The proxies and gateways of the catalog, for their status.

use super::node_row::NodeRow;
use super::{SERF_HEALTH, Service};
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

    /// The number of running proxies and gateways on nodes that run no agent.
    pub fn agentless_proxies(&self) -> usize {
        let nodes = self.tables.catalog.nodes.values();
        let agentless = nodes.filter(|row| row.running_proxies > 0 && !has_agent(row));
        agentless.map(|row| row.running_proxies).sum()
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
    proxies.map(move |service| RegisteredProxy {
        node: &row.node.node,
        has_agent: has_agent(row),
        service,
        is_running: row.is_running_proxy(service),
    })
}
