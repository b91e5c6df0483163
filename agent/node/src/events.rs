//! User events, and the remote execution jobs that they trigger.

pub(crate) mod remote_exec;
pub(super) mod user_events;
