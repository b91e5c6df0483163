//! Handles operating system errors during process startup.
//!
//! If disk space, descriptors or threads are exhausted, the process waits and retries. If it exited, the service manager would
//! only restart it repeatedly, with growing delays.

use std::error::Error;
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use crate::{Shortage, doubled};

/// Initial and maximum delay between attempts. Attempts can be expensive, because one may load the whole state.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Interval at which ongoing resource exhaustion is reported again.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Retries a startup step while it fails because of resource exhaustion. Blocks, and reports to stderr, because logging may not
/// be set up yet.
pub fn retry<T, E: Error + 'static>(mut step: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let mut attempts = Attempts::default();
    loop {
        let error = match step() {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        let print = |text| drop(writeln!(std::io::stderr(), "==> {text}"));
        match attempts.pause_after(&error, print) {
            Some(pause) => std::thread::sleep(pause),
            None => return Err(error),
        }
    }
}

/// Like [`retry`], but for an async step. Reports to the log.
pub async fn retry_async<T, E: Error + 'static>(
    step: impl AsyncFn() -> Result<T, E>,
) -> Result<T, E> {
    let mut attempts = Attempts::default();
    loop {
        let error = match step().await {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        let log = |text| tracing::error!(target: "agent", "{text}");
        match attempts.pause_after(&error, log) {
            Some(pause) => tokio::time::sleep(pause).await,
            None => return Err(error),
        }
    }
}

/// Returns advice for the operator if `error` was caused by a denied file permission.
pub fn permission_remedy(error: &(dyn Error + 'static)) -> Option<String> {
    let mut causes = std::iter::successors(Some(error), |&cause| cause.source());
    let cause = causes.find_map(|cause| cause.downcast_ref::<io::Error>())?;
    let user = rustix::process::geteuid().as_raw();
    let group = rustix::process::getegid().as_raw();
    (cause.kind() == io::ErrorKind::PermissionDenied).then(|| {
        format!(
            "The agent runs as user {user} and group {group}: give them access, \
             for example with `chown -R {user}:{group}` on the directory."
        )
    })
}

#[derive(Default)]
struct Attempts {
    failures: u32,
    reported: Option<(Shortage, Instant)>,
}

impl Attempts {
    /// Returns the delay before the next attempt, or `None` if the error is not caused by resource exhaustion.
    fn pause_after(
        &mut self,
        error: &(dyn Error + 'static),
        report: impl FnOnce(String),
    ) -> Option<Duration> {
        let shortage = Shortage::of(error)?;
        let is_due =
            |(last, at): (Shortage, Instant)| last != shortage || at.elapsed() >= REPORT_INTERVAL;
        if self.reported.is_none_or(is_due) {
            self.reported = Some((shortage, Instant::now()));
            let remedy = shortage.remedy();
            report(format!("waiting to start, {shortage}: {error}; {remedy}"));
        }
        self.failures += 1;
        Some(doubled(PAUSE_MIN, PAUSE_MAX, self.failures - 1))
    }
}
