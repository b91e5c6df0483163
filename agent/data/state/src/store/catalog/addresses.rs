//! Maintains the virtual IP in the tagged addresses of a service's mesh endpoints.

use std::net::Ipv4Addr;
use std::sync::Arc;

use super::table::Catalog;
use super::{Service, ServiceAddress};
use crate::store::Change;
use crate::store::virtual_ips::CONSUL_VIRTUAL;

/// Keeps the virtual IP when a service is registered again. Only the state machine sets it.
pub(super) fn keep_virtual(existing: Option<&Service>, fresh: &mut Service) {
    let target = fresh.mesh_target();
    let known = existing.filter(|old| target.is_some() && old.mesh_target() == target);
    let known = known.and_then(|old| old.tagged_addresses.get(CONSUL_VIRTUAL));
    if let Some(known) = known {
        let known = ServiceAddress {
            address: known.address.clone(),
            port: fresh.port,
        };
        fresh
            .tagged_addresses
            .insert(CONSUL_VIRTUAL.to_owned(), known);
    }
}

impl Catalog {
    /// Writes the virtual IP of a service into the tagged addresses of its mesh endpoints.
    pub(in crate::store) fn show_virtual(
        &mut self,
        change: &mut Change<'_>,
        service: &Arc<str>,
        address: Ipv4Addr,
    ) {
        let Some(row) = self.mesh.get(service) else {
            return;
        };
        for (node, id) in row.instances.clone() {
            let row = self.nodes.get(&node);
            let Some(old) = row.and_then(|row| row.services.get(&id)).cloned() else {
                continue;
            };
            let shown = ServiceAddress {
                address: address.to_string(),
                port: old.port,
            };
            if old.tagged_addresses.get(CONSUL_VIRTUAL) == Some(&shown) {
                continue;
            }
            let mut fresh = Service {
                modify_index: change.index,
                ..Service::clone(&old)
            };
            fresh
                .tagged_addresses
                .insert(CONSUL_VIRTUAL.to_owned(), shown);
            self.touch_instance(change, &fresh);
            self.services_changed(change);
            if let Some(row) = self.nodes.get_mut(&node) {
                row.insert_service(id, Arc::new(fresh));
            }
            self.touch_node(change, &node);
        }
    }
}
