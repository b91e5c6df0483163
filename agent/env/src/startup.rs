//! Errors of the operating system while a process starts.
//!
//! A shortage of disk space, descriptors or threads is waited out. An exit would only make the
//! service manager start it again and again, with longer pauses each time.

use std::error::Error;
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use crate::{Shortage, doubled};

/// First and longest pause between attempts. An attempt may load the whole state.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Interval at which a shortage is reported again.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Repeats a step of the start while it fails for a shortage. Blocks, and reports to stderr, because there may be no log
/// yet.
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

/// As [`retry`] for a step that runs in the runtime, and reports to the log.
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

/// What to do if the cause of `error` is a denied permission on a file.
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
    /// The pause before the next attempt; `None` if the error is no shortage.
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
