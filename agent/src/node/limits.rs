//! Limits of requests: how many at once, and how many a second. Those of connections are in `crate::connection_limit`.

mod bucket;
mod names;
mod operations;
mod rate_limit_entries;
pub(super) mod rates;
mod reply_memory;
pub(super) mod request_limit;
mod source_rates;

use bucket::Bucket;
use names::operation_name;
use operations::Kind;
pub(super) use operations::Operation;
pub(super) use rate_limit_entries::follow_rate_limit_entries;
pub(crate) use reply_memory::{ReplyMemory, ReplyShare};
