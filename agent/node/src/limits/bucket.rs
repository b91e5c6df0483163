//! A token bucket. Pure: callers pass the time.

use tokio::time::Instant;

/// A token bucket with a rate per second and a burst.
///
/// It starts full. Each request takes a token, and tokens return at the rate, up to the burst.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Bucket {
    per_second: f64,
    burst: f64,
    tokens: f64,
    /// Time of the last request; `None` before the first one.
    at: Option<Instant>,
}

impl Bucket {
    /// Creates a full bucket. With a rate of 0 it never refills; with a burst of 0 all requests are refused.
    pub(crate) fn new(per_second: f64, burst: f64) -> Self {
        Self {
            per_second,
            burst,
            tokens: burst,
            at: None,
        }
    }

    /// Creates a full bucket with Consul's burst for server requests: ten seconds' worth of requests.
    ///
    /// Consul rounds the rate down first, so that a rate below 1 refuses everything. Here such a rate works, with a
    /// burst of at least 1. A rate of 0 refuses everything in both.
    pub(crate) fn with_ten_second_burst(per_second: f64) -> Self {
        let burst = (per_second * 10.0).floor();
        let least = if per_second > 0.0 { 1.0 } else { 0.0 };
        Self::new(per_second, burst.max(least))
    }

    /// Whether the bucket has refilled completely by `now`, and so is equivalent to a new one.
    pub(crate) fn is_full(&self, now: Instant) -> bool {
        let since = self.at.map(|at| now.saturating_duration_since(at));
        since.is_none_or(|since| self.tokens + since.as_secs_f64() * self.per_second >= self.burst)
    }

    /// Takes a token; false if there is none. A clock that goes back adds no tokens.
    pub(crate) fn take(&mut self, now: Instant) -> bool {
        if let Some(at) = self.at {
            let since = now.saturating_duration_since(at).as_secs_f64();
            self.tokens = (self.tokens + since * self.per_second).min(self.burst);
        }
        self.at = Some(self.at.map_or(now, |at| at.max(now)));
        let is_available = self.tokens >= 1.0;
        if is_available {
            self.tokens -= 1.0;
        }
        is_available
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// How many of 100 simultaneous requests are accepted.
    fn accepted(bucket: &mut Bucket, now: Instant) -> usize {
        (0..100).map(|_| usize::from(bucket.take(now))).sum()
    }

    fn seconds(seconds: f64) -> Duration {
        Duration::from_secs_f64(seconds)
    }

    #[test]
    fn a_bucket_starts_full_and_refills_up_to_the_burst() {
        let mut bucket = Bucket::new(2.0, 10.0);
        let start = Instant::now();
        assert_eq!(accepted(&mut bucket, start), 10);
        assert_eq!(accepted(&mut bucket, start + seconds(0.4)), 0);
        assert_eq!(accepted(&mut bucket, start + seconds(0.6)), 1);
        assert_eq!(accepted(&mut bucket, start + seconds(2.6)), 4);
        assert!(!bucket.is_full(start + seconds(7.4)));
        assert!(bucket.is_full(start + seconds(7.6)));
        assert_eq!(accepted(&mut bucket, start + seconds(1000.0)), 10);
    }

    #[test]
    fn a_clock_that_goes_back_adds_no_tokens() {
        let mut bucket = Bucket::new(1.0, 5.0);
        let start = Instant::now() + seconds(100.0);
        assert_eq!(accepted(&mut bucket, start), 5);
        assert_eq!(accepted(&mut bucket, start - seconds(50.0)), 0);
        assert_eq!(accepted(&mut bucket, start), 0);
        assert_eq!(accepted(&mut bucket, start + seconds(2.0)), 2);
    }

    #[test]
    fn a_rate_of_zero_never_refills() {
        let mut bucket = Bucket::new(0.0, 3.0);
        let start = Instant::now();
        assert_eq!(accepted(&mut bucket, start), 3);
        assert_eq!(accepted(&mut bucket, start + seconds(1e9)), 0);
    }

    #[test]
    fn the_burst_is_ten_seconds_of_requests() {
        for (rate, burst) in [(7.0, 70), (0.25, 2), (0.01, 1), (0.0, 0)] {
            let mut bucket = Bucket::with_ten_second_burst(rate);
            assert_eq!(accepted(&mut bucket, Instant::now()), burst, "{rate}");
        }
    }

    #[test]
    fn an_unlimited_rate_accepts_everything() {
        let mut bucket = Bucket::with_ten_second_burst(f64::MAX);
        let now = Instant::now();
        assert_eq!(accepted(&mut bucket, now), 100);
        assert_eq!(accepted(&mut bucket, now + seconds(1.0)), 100);
    }
}
