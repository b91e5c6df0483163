//! The values of a service that do not come from its definition: overridden tags, and additional tagged addresses.

use std::net::IpAddr;
use std::sync::Arc;

use super::Table;
use agent_state::{CONSUL_VIRTUAL, Service, ServiceAddress};

impl Table {
    /// Copies the virtual address from the catalog's row. With `enable_tag_override`, also copies the tags, unless the
    /// definition's tags have changed since the service was written.
    pub(crate) fn adopt_catalog_values(
        &mut self,
        theirs: &Service,
        written_tags: Option<&Arc<[String]>>,
    ) {
        let Some(own) = self.services.get_mut(&theirs.id) else {
            return;
        };
        let assigned = theirs.tagged_addresses.get(CONSUL_VIRTUAL);
        if theirs.mesh_target().is_some()
            && own.row.mesh == theirs.mesh
            && own.row.tagged_addresses.get(CONSUL_VIRTUAL) != assigned
        {
            let addresses = &mut Arc::make_mut(&mut own.row).tagged_addresses;
            match assigned {
                Some(assigned) => addresses.insert(CONSUL_VIRTUAL.to_owned(), assigned.clone()),
                None => addresses.retain(|name, _| name != CONSUL_VIRTUAL),
            }
        }

        let shows_tags = theirs.enable_tag_override || !theirs.is_redacted();
        if own.row.enable_tag_override
            && shows_tags
            && written_tags == Some(&own.defined_tags)
            && own.row.tags != theirs.tags
        {
            Arc::make_mut(&mut own.row).tags.clone_from(&theirs.tags);
            let row = own.row.clone();
            self.copy_to_checks(&row);
        }
    }

    /// Returns `row` with the values that the catalog owns: the virtual address that the servers have assigned and, with
    /// `enable_tag_override`, the tags that other clients have set. New tags in the definition replace those tags.
    pub(super) fn with_catalog_values(&self, row: &Service) -> Service {
        let mut row = row.clone();
        add_addresses_by_family(&mut row);
        let Some(old) = self.services.get(&row.id) else {
            return row;
        };
        let keeps_tags = row.enable_tag_override && old.row.enable_tag_override;
        if keeps_tags && old.defined_tags == row.tags {
            row.tags.clone_from(&old.row.tags);
        }
        if row.mesh_target().is_some()
            && old.row.mesh == row.mesh
            && let Some(known) = old.row.tagged_addresses.get(CONSUL_VIRTUAL)
        {
            let address = known.address.clone();
            let port = row.port;
            let known = ServiceAddress { address, port };
            row.tagged_addresses
                .insert(CONSUL_VIRTUAL.to_owned(), known);
        }
        row
    }
}

/// Adds the `lan_*` and `wan_*` tagged addresses for the service's IP family, unless the definition has them, as Consul does.
fn add_addresses_by_family(row: &mut Service) {
    let purposes = match row.address.parse() {
        Ok(IpAddr::V4(_)) => ["lan_ipv4", "wan_ipv4"],
        Ok(IpAddr::V6(_)) => ["lan_ipv6", "wan_ipv6"],
        Err(_) => return,
    };
    for purpose in purposes {
        let own = ServiceAddress {
            address: row.address.clone(),
            port: row.port,
        };
        if !row.tagged_addresses.contains_key(purpose) {
            row.tagged_addresses.insert(purpose.to_owned(), own);
        }
    }
}
