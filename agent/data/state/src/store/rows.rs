//! Looks up single rows by their key, for authorizing writes: the required permission depends on the existing row.

use std::sync::Arc;

use uuid::Uuid;

use super::{Check, Node, PreparedQuery, Service, Store};

impl Store {
    /// The node with this name, in any letter case.
    pub fn node_row(&self, node: &str) -> Option<Arc<Node>> {
        Some(self.tables.catalog.node_row(node)?.node.clone())
    }

    /// The instance with this ID on a node.
    pub fn service_row(&self, node: &str, id: &str) -> Option<Arc<Service>> {
        self.tables
            .catalog
            .node_row(node)?
            .services
            .get(id)
            .cloned()
    }

    /// The check with this ID on a node.
    pub fn check_row(&self, node: &str, id: &str) -> Option<Arc<Check>> {
        self.tables.catalog.node_row(node)?.checks.get(id).cloned()
    }

    /// The prepared query with this ID. Names are not matched.
    pub fn prepared_query(&self, id: Uuid) -> Option<Arc<PreparedQuery>> {
        self.tables.prepared.rows.get(&id).cloned()
    }
}
