//! The rows of a node as its agent sees them, if its token may remove them but not read them.

use super::{Check, Service};

/// Id and name of the service whose instances are the servers.
pub const SERVERS_SERVICE: &str = "consul";

impl Service {
    /// Whether the leader has registered it for a server. A client may have a service of its own with the same ID.
    pub fn is_of_server(&self) -> bool {
        self.id == SERVERS_SERVICE
            && self.service == SERVERS_SERVICE
            && self.meta.contains_key("raft_version")
    }

    /// Only its ID and name.
    #[must_use]
    pub fn redacted(&self) -> Self {
        Self {
            id: self.id.clone(),
            service: self.service.clone(),
            ..Self::default()
        }
    }

    /// Whether a row that was read is [`Service::redacted`]. Every stored row has an index.
    pub fn is_redacted(&self) -> bool {
        self.modify_index == 0
    }
}

impl Check {
    /// Only its ID, service and status.
    #[must_use]
    pub fn redacted(&self) -> Self {
        Self {
            check_id: self.check_id.clone(),
            service_id: self.service_id.clone(),
            service_name: self.service_name.clone(),
            status: self.status,
            ..Self::default()
        }
    }

    /// Whether a row that was read is [`Check::redacted`]. Every stored row has an index.
    pub fn is_redacted(&self) -> bool {
        self.modify_index == 0
    }
}
