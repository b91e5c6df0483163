use std::time::{SystemTime, UNIX_EPOCH};

/// Wall-clock time, for time stamps only. Durations are measured with `tokio::time`.
pub trait Clock: Send + Sync {
    /// Milliseconds since the Unix epoch. May jump forwards and backwards, so the difference of two readings is not a
    /// duration.
    fn unix_ms(&self) -> u64;
}

/// The machine's clock.
pub struct SystemClock;

impl Clock for SystemClock {
    fn unix_ms(&self) -> u64 {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX))
    }
}
