//! Redacted rows of a node, for an agent whose token may deregister them but not read them.

use super::{Check, Service};
use crate::store::virtual_ips::CONSUL_VIRTUAL;

/// Id and name of the service whose instances are the servers.
pub const SERVERS_SERVICE: &str = "consul";

impl Service {
    /// Whether the leader registered this instance for a server. A client may have its own service with the same ID.
    pub fn is_of_server(&self) -> bool {
        self.id == SERVERS_SERVICE
            && self.service == SERVERS_SERVICE
            && self.meta.contains_key("raft_version")
    }

    /// A copy with only the identifying fields and overridable tags. `create_index` holds a checksum of the whole registration.
    #[must_use]
    pub fn redacted(&self) -> Self {
        let mut registered = Self {
            create_index: 0,
            modify_index: 0,
            ..self.clone()
        };
        registered
            .tagged_addresses
            .retain(|name, _| name != CONSUL_VIRTUAL);
        Self {
            create_index: checksum(&registered),
            tags: if self.enable_tag_override {
                self.tags.clone()
            } else {
                Default::default()
            },
            enable_tag_override: self.enable_tag_override,
            address: self.address.clone(),
            port: self.port,
            id: self.id.clone(),
            service: self.service.clone(),
            ..Self::default()
        }
    }

    /// Whether this row came from [`Service::redacted`]. A stored row always has a modify index.
    pub fn is_redacted(&self) -> bool {
        self.modify_index == 0
    }
}

impl Check {
    /// A copy with only the ID, service and status. `create_index` holds a checksum of the whole check.
    #[must_use]
    pub fn redacted(&self) -> Self {
        Self {
            create_index: checksum(&Self {
                node: String::new(),
                create_index: 0,
                modify_index: 0,
                ..self.clone()
            }),
            check_id: self.check_id.clone(),
            service_id: self.service_id.clone(),
            service_name: self.service_name.clone(),
            status: self.status,
            ..Self::default()
        }
    }

    /// Whether this row came from [`Check::redacted`]. A stored row always has a modify index.
    pub fn is_redacted(&self) -> bool {
        self.modify_index == 0
    }
}

fn checksum(row: &impl serde::Serialize) -> u64 {
    let mut bytes = Vec::new();
    crate::encoding::append(row, &mut bytes);
    crc32c::crc32c(&bytes).into()
}
