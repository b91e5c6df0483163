//! Limits how many certificates a leader signs, per second or concurrently.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Error, Settings};

/// How long a request waits for a permit. Consul's value.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// Limit on certificate signing requests.
#[derive(Default)]
pub struct CsrLimit {
    state: Mutex<State>,
    released: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// When the next certificate may be signed.
    next: Option<Instant>,
    /// Number of certificates being signed.
    running: u32,
}

/// A permit to sign one certificate, released on drop.
pub struct SigningPermit<'a>(&'a CsrLimit);

impl State {
    /// How long a request that arrives now must wait; `None` if that is too long.
    fn reserve(&mut self, now: Instant, per_second: f64) -> Option<Duration> {
        let at = self.next.map_or(now, |next| next.max(now));
        let wait = at.duration_since(now);
        if wait > WAIT_MAX {
            return None;
        }
        self.next = Some(at + Duration::from_secs_f64((1.0 / per_second).min(3600.0)));
        Some(wait)
    }
}

impl CsrLimit {
    /// Waits for a permit.
    ///
    /// # Errors
    /// [`Error::RateLimited`] when none is available within half a second.
    pub async fn acquire(&self, settings: &Settings) -> Result<SigningPermit<'_>, Error> {
        if settings.csr_max_per_second > 0.0 {
            let reserved = self
                .state
                .lock()
                .reserve(Instant::now(), settings.csr_max_per_second);
            let wait = reserved.ok_or(Error::RateLimited)?;
            if !wait.is_zero() {
                sleep(wait).await;
            }
            self.state.lock().running += 1;
            return Ok(SigningPermit(self));
        }

        let max = settings.csr_max_concurrent;
        let until = Instant::now() + WAIT_MAX;
        loop {
            let released = self.released.notified();
            tokio::pin!(released);
            // Register for the notification before checking the count. Otherwise a permit that is released in between would be
            // missed.
            released.as_mut().enable();
            {
                let mut state = self.state.lock();
                if max == 0 || state.running < max {
                    state.running += 1;
                    return Ok(SigningPermit(self));
                }
            }
            if timeout_at(until, released).await.is_err() {
                return Err(Error::RateLimited);
            }
        }
    }
}

impl Drop for SigningPermit<'_> {
    fn drop(&mut self) {
        self.0.state.lock().running -= 1;
        self.0.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::settings;

    fn limits(value: serde_json::Value) -> Settings {
        let map = value.as_object().expect("an object");
        settings::read(map, "").unwrap().settings
    }

    #[test]
    fn signing_request_waits_at_most_half_a_second_for_a_permit() {
        let mut state = State::default();
        let now = Instant::now();
        let waits: Vec<_> = (0..7).map(|_| state.reserve(now, 10.0)).collect();
        let ms = |ms| Some(Duration::from_millis(ms));
        assert_eq!(
            waits,
            [ms(0), ms(100), ms(200), ms(300), ms(400), ms(500), None]
        );
        assert_eq!(
            state.reserve(now + Duration::from_millis(150), 10.0),
            ms(450)
        );
        assert_eq!(state.reserve(now + Duration::from_secs(9), 10.0), ms(0));
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_signing_is_limited() {
        let limit = CsrLimit::default();
        let settings = limits(json!({"CSRMaxPerSecond": 0, "CSRMaxConcurrent": 2}));
        let first = limit.acquire(&settings).await.unwrap();
        let _second = limit.acquire(&settings).await.unwrap();
        let third = limit.acquire(&settings).await;
        assert_eq!(third.err(), Some(Error::RateLimited));
        let (third, ()) = tokio::join!(limit.acquire(&settings), async { drop(first) });
        assert!(third.is_ok());
        let unlimited = limits(json!({"CSRMaxPerSecond": 0}));
        assert!(limit.acquire(&unlimited).await.is_ok(), "unlimited");
    }
}
