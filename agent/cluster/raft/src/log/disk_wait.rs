//! Records when openraft waits for the disk. openraft handles no messages during such a wait.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A period in which openraft waited for the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DiskWait {
    /// Duration of the wait so far.
    pub(crate) time: Duration,
    /// Time since the wait ended; zero while it lasts.
    pub(crate) ago: Duration,
    pub(crate) has_ended: bool,
}

/// Start and end of the last wait.
#[derive(Default)]
pub(super) struct DiskWaits(Mutex<Option<(Instant, Option<Instant>)>>);

impl DiskWaits {
    /// Runs `wait`, and records its time.
    pub(super) async fn record<T>(&self, wait: impl Future<Output = T>) -> T {
        let start = Instant::now();
        *self.0.lock() = Some((start, None));
        let result = wait.await;
        *self.0.lock() = Some((start, Some(Instant::now())));
        result
    }

    pub(super) fn last(&self) -> Option<DiskWait> {
        let (start, end) = (*self.0.lock())?;
        let now = Instant::now();
        Some(DiskWait {
            time: end.unwrap_or(now) - start,
            ago: now - end.unwrap_or(now),
            has_ended: end.is_some(),
        })
    }
}
