//! Renews the session of a lock, and signals when renewal has failed for too long.
//!
//! The leader invalidates a session two TTLs after its last renewal. The lock holder gives up after one TTL without a renewal, so
//! it has one more TTL in which to stop its command.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::SESSION_TTL;
use agent_client::{Client, api};

/// Timeout of one renewal attempt. It is short, so that several attempts fit into one TTL.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(3);

/// Pause after a failed attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Renews a session until it is dropped.
pub(super) struct Renewal {
    /// When the last successful renewal was sent.
    renewed: watch::Receiver<Instant>,
    _task: AbortOnDropHandle<()>,
}

impl Renewal {
    /// Starts renewing a session. `created` is the time at which the request to create the session was sent.
    pub(super) fn start(client: Client, session: &str, created: Instant) -> Self {
        let request = api::session::renew(session);
        Self::with(created, move || {
            let client = client.clone();
            let request = request.clone();
            async move { client.execute(&request).await.is_ok() }
        })
    }

    fn with<F>(created: Instant, renew: impl Fn() -> F + Send + 'static) -> Self
    where
        F: Future<Output = bool> + Send,
    {
        let (sender, renewed) = watch::channel(created);
        let task = tokio::spawn(async move {
            let mut last = created;
            loop {
                sleep_until(last + SESSION_TTL / 3).await;
                let sent = Instant::now();
                let attempt = timeout(ATTEMPT_TIME_MAX, renew());
                if attempt.await == Ok(true) {
                    last = sent;
                    sender.send_replace(last);
                } else {
                    sleep(RETRY_PAUSE).await;
                }
            }
        });
        Self {
            renewed,
            _task: AbortOnDropHandle::new(task),
        }
    }

    /// Waits until no renewal has succeeded for one TTL.
    pub(super) async fn lapsed(&self) {
        let end = || *self.renewed.borrow() + SESSION_TTL;
        while Instant::now() < end() {
            sleep_until(end()).await;
        }
    }

    /// Waits until the last renewal is less than half a TTL old.
    pub(super) async fn current(&self) {
        let mut renewed = self.renewed.clone();
        // Waiting cannot fail, because the sender lives as long as `self`.
        drop(renewed.wait_for(|at| at.elapsed() < SESSION_TTL / 2).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Seconds until the renewal lapses if the agent is frozen during the seconds in `frozen`; `None` if it never lapses.
    async fn lapse(frozen: std::ops::Range<u64>) -> Option<u64> {
        let began = Instant::now();
        let renewal = Renewal::with(began, move || {
            let is_frozen = frozen.contains(&began.elapsed().as_secs());
            async move { !is_frozen || std::future::pending().await }
        });
        let lapsed = timeout(SESSION_TTL * 10, renewal.lapsed()).await;
        lapsed.ok().map(|()| began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn lock_holder_gives_up_one_ttl_after_the_last_session_renewal() {
        assert_eq!(lapse(21..1000).await, Some(35));
        assert_eq!(lapse(21..31).await, None);
    }
}
