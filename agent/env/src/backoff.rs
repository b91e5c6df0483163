use std::time::Duration;

use super::Random;

/// Growing pauses between the attempts of something that keeps failing.
///
/// The caller waits with `tokio::time`, so that a simulation controls the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    next: Duration,
}

impl Backoff {
    /// Pauses that start at `first` and double up to `longest`, not counting what [`with_jitter`] adds.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self {
            first,
            longest,
            next: first,
        }
    }

    /// The pause after another failure, with jitter.
    pub fn next_pause(&mut self, random: &dyn Random) -> Duration {
        let pause = with_jitter(self.next, random);
        self.next = doubled(self.next, self.longest, 1);
        pause
    }

    /// Starts again with the first pause, after a success.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

/// Adds a random time of up to the same length, because many nodes may have failed at the same moment and would
/// otherwise all try again at the same moment.
pub fn with_jitter(pause: Duration, random: &dyn Random) -> Duration {
    pause.saturating_add(random.time_below(pause))
}

/// The pause of a [`Backoff`] after it has doubled so many times, without jitter. For callers that count their attempts.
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
    fn pauses_double_up_to_the_longest_and_start_again_after_a_success() {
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
