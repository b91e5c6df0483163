//! User events, and remote execution, which they start.

pub(crate) mod remote_exec;
pub(super) mod user_events;
