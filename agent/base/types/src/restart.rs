//! The gossip tag that distinguishes a server's planned restart from a failure.

use std::time::Duration;

/// Gossip tag of a server that has stopped gracefully, without leaving. Its value is the time of the stop, in
/// milliseconds since the Unix epoch.
pub const STOPPED_TAG: &str = "stopped";

/// How long a gracefully stopped server counts as restarting. This is enough for a pod replacement or a quick reboot.
pub const RESTART_TIME_MAX: Duration = Duration::from_secs(120);

/// Whether a server that stopped at `stopped_ms` may still be restarting at `unix_ms`. The two times come from different clocks,
/// so `stopped_ms` may be in the future. The difference must be below [`RESTART_TIME_MAX`] in either direction.
pub fn is_in_time(stopped_ms: u64, unix_ms: u64) -> bool {
    Duration::from_millis(unix_ms.abs_diff(stopped_ms)) < RESTART_TIME_MAX
}

/// Whether a server with this value of [`STOPPED_TAG`] may still be restarting.
pub fn is_tag_in_time(value: &str, unix_ms: u64) -> bool {
    value
        .parse()
        .is_ok_and(|stopped_ms| is_in_time(stopped_ms, unix_ms))
}
