use std::time::Duration;

use super::Random;

/// Exponential backoff between retries.
///
/// The caller waits with `tokio::time`, so that a simulation controls the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    next: Duration,
}

impl Backoff {
    /// Creates a backoff whose delay starts at `first` and doubles up to `longest`, before [`with_jitter`] is applied.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self {
            first,
            longest,
            next: first,
        }
    }

    /// Returns the delay before the next retry, with jitter.
    pub fn next_pause(&mut self, random: &dyn Random) -> Duration {
        let pause = with_jitter(self.next, random);
        self.next = doubled(self.next, self.longest, 1);
        pause
    }

    /// Resets the delay to its initial value. Call it after a success.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

/// Adds a random duration of up to `pause`, so that nodes that failed at the same time do not all retry at the same time.
pub fn with_jitter(pause: Duration, random: &dyn Random) -> Duration {
    pause.saturating_add(random.time_below(pause))
}

/// Returns the delay of a [`Backoff`] after `times` doublings, without jitter. For callers that count their own attempts.
pub fn doubled(first: Duration, longest: Duration, times: u32) -> Duration {
    first
        .saturating_mul(2_u32.saturating_pow(times))
        .min(longest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SeededRandom;

    #[test]
    fn delay_doubles_up_to_the_maximum_and_resets_after_a_success() {
        let random = SeededRandom::new(1);
        let ms = Duration::from_millis;
        let mut backoff = Backoff::new(ms(100), ms(500));
        for least in [100, 200, 400, 500, 500].map(ms) {
            let pause = backoff.next_pause(&random);
            assert!(least <= pause && pause < least * 2, "{least:?}: {pause:?}");
        }
        backoff.reset();
        assert!(backoff.next_pause(&random) < ms(200));
    }

    #[test]
    fn doubling_does_not_overflow() {
        let seconds =
            |times| doubled(Duration::from_secs(1), Duration::from_secs(9), times).as_secs();
        assert_eq!([0, 3, u32::MAX].map(seconds), [1, 8, 9]);
    }

    #[test]
    fn nodes_that_failed_together_wait_for_different_times() {
        let pause = Duration::from_secs(5);
        let random = SeededRandom::new(1);
        assert_ne!(with_jitter(pause, &random), with_jitter(pause, &random));
        assert_eq!(with_jitter(Duration::ZERO, &random), Duration::ZERO);
    }
}
