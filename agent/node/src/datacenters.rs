//! Several datacenters: the WAN pool, and replication from the primary.

pub(super) mod replication;
pub(super) mod wan;
