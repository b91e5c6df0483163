//! Request limits: concurrency, rate, and the state quota. Connection limits are in `agent_env::connection_limit`.

mod bucket;
mod limiter;
mod names;
mod operations;
pub(super) mod quota;
mod rate_limit_entries;
mod rates;
mod reply_memory;
mod request_limit;
mod reserve;
mod source_rates;
mod state_task;

use crate::bounded_cache::MemoryLimit;
use agent_env::Env;
use bucket::Bucket;
pub use limiter::Limiter;
use names::operation_name;
pub(super) use operations::Operation;
use operations::ServerRate;
pub(super) use rate_limit_entries::follow_rate_limit_entries;
pub(crate) use reply_memory::{ReplyMemory, ReplyShare};
pub(crate) use reserve::PendingWrite;
pub(super) use state_task::watch_state_size;

/// The source of the agent's memory limit. A simulation has no limit, because its results must not depend on the machine.
pub(crate) fn memory_limit(env: &Env) -> MemoryLimit {
    if env.disk.wants_threads() {
        agent_env::memory_limit
    } else {
        || None
    }
}
