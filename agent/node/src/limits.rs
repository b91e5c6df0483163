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

use bucket::Bucket;
pub use limiter::Limiter;
use names::operation_name;
pub(super) use operations::Operation;
use operations::ServerRate;
pub(super) use rate_limit_entries::follow_rate_limit_entries;
pub(crate) use reply_memory::{ReplyMemory, ReplyShare};
pub(crate) use reserve::PendingWrite;
pub(super) use state_task::watch_state_size;
