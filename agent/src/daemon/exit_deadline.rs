//! Terminates the process when a stop or a leave takes too long, even if other threads are blocked.

use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::LEAVE_TIME_MAX;
use super::signals::Action;
use agent_config::Config;

/// Timeout for stopping the agent. The shutdown steps have their own timeouts, which add up to 8 s. Waits for Raft or the disk
/// have none.
pub(super) const STOP_TIME_MAX: Duration = Duration::from_secs(10);

/// Maximum time from the start of `action` to process exit, or `None` if the action does not end the process.
pub(super) fn time_limit(action: Action, config: &Config) -> Option<Duration> {
    match action {
        Action::GracefulLeave => Some(LEAVE_TIME_MAX + config.leave_drain_time + STOP_TIME_MAX),
        Action::Stop | Action::ExitNow => Some(STOP_TIME_MAX),
        Action::Reload | Action::Ignore => None,
    }
}

/// The deadline for process exit, and the exit code to use when it expires.
pub(super) struct ExitDeadline {
    at: watch::Sender<Option<Instant>>,
    code: AtomicU8,
}

impl Default for ExitDeadline {
    fn default() -> Self {
        Self {
            at: watch::Sender::new(None),
            code: AtomicU8::new(1),
        }
    }
}

impl ExitDeadline {
    /// Sets the deadline, unless there is an earlier one.
    pub(super) fn limit_to(&self, time: Duration) {
        let new = Instant::now() + time;
        self.at
            .send_modify(|at| *at = Some(at.map_or(new, |old| old.min(new))));
    }

    pub(super) fn set_code(&self, code: u8) {
        self.code.store(code, Ordering::Relaxed);
    }

    /// Waits until there is a deadline and it has passed. Returns the exit code.
    pub(super) async fn passed(&self) -> u8 {
        let mut changes = self.at.subscribe();
        loop {
            let deadline = *changes.borrow_and_update();
            match deadline {
                Some(at) if timeout_at(at, changes.changed()).await.is_err() => {
                    return self.code.load(Ordering::Relaxed);
                }
                Some(_) => {}
                // Cannot fail, because `self` holds the sender.
                None => drop(changes.changed().await),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn earliest_of_several_exit_deadlines_applies() {
        let deadline = ExitDeadline::default();
        let start = Instant::now();
        let set = async {
            tokio::time::sleep(Duration::from_secs(100)).await;
            for seconds in [30, 10, 20] {
                deadline.limit_to(Duration::from_secs(seconds));
                tokio::task::yield_now().await;
            }
            deadline.set_code(0);
        };
        assert_eq!(tokio::join!(deadline.passed(), set).0, 0);
        assert_eq!(start.elapsed(), Duration::from_secs(110));
    }
}
