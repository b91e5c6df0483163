//! The histogram that openraft uses for its statistics, without large tables.
//!
//! The published crate of this name computes tables for sixteen bucket widths when the first histogram is created. They take 26
//! MB, more than twice the memory limit of a whole idle server. openraft needs only one width, and the agent shows none of the
//! statistics. So this crate has the same interface without tables. Remove it and its `[patch.crates-io]` entry once the
//! published crate builds only the tables that are needed.
//!
//! May use no crate of this workspace, because openraft depends on it.

use std::fmt;
use std::marker::PhantomData;

/// Number of buckets for each power of two. With 8, a bucket's lower bound differs from any value in it by at most an eighth.
const STEPS: usize = 8;

/// Number of buckets: one per value below [`STEPS`], then [`STEPS`] for each remaining power of two.
const BUCKETS: usize = STEPS + (64 - STEPS.trailing_zeros() as usize) * STEPS;

/// Counts of values, in buckets whose width grows with the value. `T` is only needed for the interface.
#[derive(Clone, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    /// Allocated with the first value, because many histograms stay empty.
    counts: Vec<u64>,
    total: u64,
    slot: PhantomData<fn() -> T>,
}

/// Percentiles of the samples. Each is the lower end of its bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[allow(
    missing_docs,
    reason = "the names are clear: p99_9 is the 99.9th percentile"
)]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            samples,
            p50,
            p90,
            p99,
            p99_9,
            ..
        } = self;
        write!(
            f,
            "[samples: {samples}, P50: {p50}, P90: {p90}, P99: {p99}, P99.9: {p99_9}]"
        )
    }
}

impl<T> Histogram<T> {
    /// An empty histogram.
    pub fn new() -> Self {
        Self {
            counts: Vec::new(),
            total: 0,
            slot: PhantomData,
        }
    }

    /// Counts one value.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Counts one value `times` times.
    pub fn record_n(&mut self, value: u64, times: u64) {
        if self.counts.is_empty() {
            self.counts = vec![0; BUCKETS];
        }
        self.counts[bucket(value)] += times;
        self.total += times;
    }

    /// Number of counted values.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// The most common percentiles.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats {
            samples: self.total,
            p0_1: self.percentile(0.001),
            p1: self.percentile(0.01),
            p5: self.percentile(0.05),
            p10: self.percentile(0.1),
            p50: self.percentile(0.5),
            p90: self.percentile(0.9),
            p99: self.percentile(0.99),
            p99_9: self.percentile(0.999),
        }
    }

    /// Lower end of the bucket with the percentile `share` (0 to 1); 0 if there are no samples.
    pub fn percentile(&self, share: f64) -> u64 {
        let rank = (share * self.total as f64).ceil().max(1.0) as u64;
        let mut count_so_far = 0;
        self.counts
            .iter()
            .position(|count| {
                count_so_far += count;
                count_so_far >= rank
            })
            .map_or(0, lower_end)
    }
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> fmt::Debug for Histogram<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.percentile_stats().fmt(f)
    }
}

/// A text chart with one line per histogram.
#[derive(Debug, Clone, Default)]
pub struct AsciiChart {
    series: Vec<(String, Histogram)>,
}

impl AsciiChart {
    /// An empty chart.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a histogram.
    #[allow(
        clippy::should_implement_trait,
        reason = "the interface of the crate that this one replaces"
    )]
    pub fn add(mut self, name: impl Into<String>, histogram: Histogram) -> Self {
        self.series.push((name.into(), histogram));
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.series.iter().try_for_each(|(name, histogram)| {
            writeln!(f, "{name}: {}", histogram.percentile_stats())
        })
    }
}

fn bucket(value: u64) -> usize {
    if value < STEPS as u64 {
        return value as usize;
    }
    let power = value.ilog2() - STEPS.trailing_zeros();
    // `power` is the position of the leading bit; the next three bits select the bucket.
    STEPS + power as usize * STEPS + ((value >> power) as usize & (STEPS - 1))
}

fn lower_end(bucket: usize) -> u64 {
    if bucket < STEPS {
        return bucket as u64;
    }
    let power = (bucket - STEPS) / STEPS;
    let step = (bucket - STEPS) % STEPS;
    ((STEPS + step) as u64) << power
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_within_the_limits_of_their_bucket() {
        for value in (0..10_000)
            .chain((0..64).map(|bit| 1 << bit))
            .chain([u64::MAX])
        {
            let at = bucket(value);
            assert!(at < BUCKETS, "{value}");
            assert!(lower_end(at) <= value, "{value}");
            assert!(at + 1 == BUCKETS || lower_end(at + 1) > value, "{value}");
        }
    }

    #[test]
    fn percentiles_are_within_one_eighth_of_the_exact_value() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats(), PercentileStats::default());
        (1..=1000).for_each(|value| histogram.record(value));
        let stats = histogram.percentile_stats();
        assert_eq!(stats.samples, 1000);
        for (found, exact) in [
            (stats.p1, 10),
            (stats.p50, 500),
            (stats.p99, 990),
            (stats.p99_9, 999),
        ] {
            assert!(
                found <= exact && found * 8 >= exact * 7,
                "{found} for {exact}"
            );
        }
    }
}
