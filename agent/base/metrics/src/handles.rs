//! Handles to frequently recorded metrics. A handle avoids the lookup by name.

use std::sync::Arc;
use std::time::Duration;

use super::{Metric, WINDOW_MS};
use agent_env::Clock;

/// Handle to a sample of durations.
#[derive(Clone)]
pub struct Timer {
    pub(super) metric: Arc<Metric>,
    pub(super) clock: Arc<dyn Clock>,
}

impl Timer {
    /// Adds a duration, in milliseconds.
    pub fn record(&self, took: Duration) {
        self.record_at(self.clock.unix_ms(), took, 1);
    }

    /// Adds the duration of `times` operations, for a caller who has read the clock already.
    pub fn record_at(&self, unix_ms: u64, took: Duration, times: usize) {
        let value = took.as_secs_f64() * 1000.0;
        self.metric.record_times(unix_ms / WINDOW_MS, value, times);
    }
}

/// Handle to a counter.
#[derive(Clone)]
pub struct Counter {
    pub(super) metric: Arc<Metric>,
    pub(super) clock: Arc<dyn Clock>,
}

impl Counter {
    /// Increments the counter by one.
    pub fn count(&self) {
        self.metric.record(self.clock.unix_ms() / WINDOW_MS, 1.0);
    }

    /// Counts `times` events, for a caller who has read the clock already.
    pub fn count_at(&self, unix_ms: u64, times: usize) {
        self.metric.record_times(unix_ms / WINDOW_MS, 1.0, times);
    }
}
