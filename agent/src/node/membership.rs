//! Who belongs to the cluster: forming it, joining and leaving, and what gossip says about the other agents.

pub(super) mod affiliation;
pub(super) mod coordinate;
pub(super) mod formation;
pub(super) mod join;
pub(super) mod join_again;
pub(super) mod leave;
pub(super) mod server_addresses;
pub(super) mod versions;
