//! Logs the start and the end of a disk stall.

use std::time::Duration;

use tokio::time::Instant;

use agent_env::PendingCall;

/// Interval at which the log repeats that the disk is stalled.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// The ongoing disk stall that has been logged, if any.
#[derive(Default)]
pub(super) struct StallLog(Option<Reported>);

struct Reported {
    began: Instant,
    at: Instant,
}

impl StallLog {
    pub(super) fn observe(&mut self, stall: Option<&PendingCall>) {
        let now = Instant::now();
        match (stall, &self.0) {
            (Some(_), Some(reported)) if now < reported.at + REPEAT_INTERVAL => {}
            (Some(call), reported) => {
                tracing::error!(
                    target: "agent",
                    "The disk is stalled: {call}. Check the disk or the storage system. The agent continues when the disk does; a restart does not help"
                );
                let began = reported.as_ref().map(|reported| reported.began);
                let began = began.or(now.checked_sub(call.age)).unwrap_or(now);
                self.0 = Some(Reported { began, at: now });
            }
            (None, Some(reported)) => {
                let seconds = (now - reported.began).as_secs();
                tracing::info!(target: "agent", "The disk responds again, after {seconds} s");
                self.0 = None;
            }
            (None, None) => {}
        }
    }
}
