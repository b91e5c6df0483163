//! Whether this agent and its cluster work, and what a server does when it cannot lead.

pub(super) mod alarms;
pub(super) mod disk_full;
pub(super) mod leadership;
pub(super) mod liveness;
pub(super) mod observations;
pub(super) mod ready;
pub(super) mod server_status;
pub(super) mod state_check;
