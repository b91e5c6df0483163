//! Reconnect backoff for servers that are down or do not accept this agent.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use agent_env::{Backoff, Random};

/// Initial and maximum backoff after a failure, without jitter. They allow at most six attempts in the first second, and one or
/// two in each later second.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// Time without an attempt after which a server's backoff is dropped, because its address may be gone permanently.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);

/// The servers to which connecting has failed, and when each may be tried again.
///
/// Servers without a failure may be connected to at any time, and several times at once.
pub(crate) struct Reconnects {
    random: Arc<dyn Random>,
    failing: Mutex<BTreeMap<SocketAddr, Failing>>,
    /// Notified when a server may be tried before its pause is over.
    reset: Notify,
}

struct Failing {
    backoff: Backoff,
    next_attempt: Instant,
}

impl Reconnects {
    pub(crate) fn new(random: Arc<dyn Random>) -> Self {
        Self {
            random,
            failing: Mutex::default(),
            reset: Notify::new(),
        }
    }

    /// Starts an attempt. During the server's backoff, returns the time until the next attempt as an error instead.
    pub(crate) fn start(&self, address: SocketAddr) -> Result<(), Duration> {
        let now = Instant::now();
        match self.failing.lock().get_mut(&address) {
            Some(failing) if now < failing.next_attempt => Err(failing.next_attempt - now),
            Some(failing) => {
                // Make other callers wait while this attempt runs.
                failing.next_attempt = now + FIRST_PAUSE;
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Waits until an attempt may start. `address` is read again after each wait, because a server may come back at
    /// another one.
    pub(crate) async fn start_when_due(&self, address: impl Fn() -> SocketAddr) -> Attempt<'_> {
        loop {
            let reset = self.reset.notified();
            let address = address();
            match self.start(address) {
                Ok(()) => {
                    return Attempt {
                        reconnects: self,
                        address,
                        is_accepted: None,
                    };
                }
                Err(pause) => {
                    // Check again after either a timeout or a reset.
                    let _ = timeout(pause, reset).await;
                }
            }
        }
    }

    /// Records that an attempt has failed, or that the server closed the new connection at once.
    pub(crate) fn failed(&self, address: SocketAddr) {
        let now = Instant::now();
        let mut all = self.failing.lock();
        all.retain(|_, failing| now < failing.next_attempt + FORGOTTEN_AFTER);
        let failing = all.entry(address).or_insert_with(|| Failing {
            backoff: Backoff::new(FIRST_PAUSE, LONGEST_PAUSE),
            next_attempt: now,
        });
        failing.next_attempt = now + failing.backoff.next_pause(&*self.random);
    }

    /// Records that the caller did not wait for the end of an attempt. That proves little about the server, so the pause
    /// does not grow.
    fn abandoned(&self, address: SocketAddr) {
        let now = Instant::now();
        let mut all = self.failing.lock();
        let failing = all.entry(address).or_insert_with(|| Failing {
            backoff: Backoff::new(FIRST_PAUSE, LONGEST_PAUSE),
            next_attempt: now,
        });
        failing.next_attempt = failing.next_attempt.max(now + FIRST_PAUSE);
    }

    /// Forgets the failures of a server, because it has answered, or because gossip says that it is back.
    pub(crate) fn reset(&self, address: SocketAddr) {
        if self.failing.lock().remove(&address).is_some() {
            self.reset.notify_waiters();
        }
    }
}

/// An attempt to connect. Its caller may drop it before it ends.
pub(crate) struct Attempt<'a> {
    reconnects: &'a Reconnects,
    address: SocketAddr,
    is_accepted: Option<bool>,
}

impl Attempt<'_> {
    /// The address to connect to.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Ends the attempt. An accepted connection resets the backoff, and a failure increases it.
    pub(crate) fn end(mut self, is_accepted: bool) {
        self.is_accepted = Some(is_accepted);
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        match self.is_accepted {
            Some(true) => self.reconnects.reset(self.address),
            Some(false) => self.reconnects.failed(self.address),
            None => self.reconnects.abandoned(self.address),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use agent_env::SeededRandom;

    fn server(port: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, port).into()
    }

    fn reconnects() -> Reconnects {
        Reconnects::new(Arc::new(SeededRandom::new(1)))
    }

    #[tokio::test(start_paused = true)]
    async fn dead_server_is_tried_less_than_ten_times_a_second() {
        let reconnects = reconnects();
        let started = Instant::now();
        let mut attempts = Vec::new();
        while started.elapsed() < Duration::from_secs(30) {
            let attempt = reconnects.start_when_due(|| server(1)).await;
            attempt.end(false);
            attempts.push(started.elapsed().as_secs());
        }
        for second in 0..30 {
            let count = attempts.iter().filter(|at| **at == second).count();
            assert!(count < 10, "{count} attempts in second {second}");
        }
        let last = attempts.len();
        assert!((30..=70).contains(&last), "{last} attempts in 30 s");
    }

    #[tokio::test(start_paused = true)]
    async fn server_that_is_back_is_tried_at_once() {
        let reconnects = reconnects();
        for _ in 0..8 {
            reconnects.failed(server(1));
        }
        let started = Instant::now();
        let back = async {
            tokio::task::yield_now().await;
            reconnects.reset(server(1));
        };
        let (attempt, ()) = tokio::join!(reconnects.start_when_due(|| server(1)), back);
        assert_eq!(started.elapsed(), Duration::ZERO);
        attempt.end(true);
        assert_eq!(reconnects.start(server(1)), Ok(()));
        assert_eq!(
            reconnects.start(server(1)),
            Ok(()),
            "no pause without a failure"
        );
    }

    /// A heartbeat is dropped after a fraction of a second, so the next one must not wait longer than that.
    #[tokio::test(start_paused = true)]
    async fn pause_after_abandoned_attempts_does_not_grow() {
        let reconnects = reconnects();
        for _ in 0..10 {
            let started = Instant::now();
            drop(reconnects.start_when_due(|| server(1)).await);
            assert!(started.elapsed() <= FIRST_PAUSE);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn backoff_is_per_server_and_expires() {
        let reconnects = reconnects();
        reconnects.failed(server(1));
        assert!(reconnects.start(server(1)).is_err());
        assert_eq!(reconnects.start(server(2)), Ok(()));
        tokio::time::advance(FORGOTTEN_AFTER * 2).await;
        reconnects.failed(server(2));
        assert_eq!(reconnects.failing.lock().len(), 1);
    }
}
