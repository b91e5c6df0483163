//! The values that a metric has recorded since the last push. Pure.

/// Maximum number of values of one sample in a push. Beyond that, evenly spaced values are sent, with their sample rate.
const VALUES_MAX: usize = 512;

/// The records of one metric since the last push.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Unsent {
    /// Number of records.
    pub(super) count: u64,
    /// Sum of a counter's increments, or the last value of a gauge.
    pub(super) value: f64,
    /// The values of a sample, downsampled to one in every `2^halvings`.
    pub(super) samples: Vec<f32>,
    halvings: u32,
}

impl Unsent {
    pub(super) fn record(&mut self, kind: super::Kind, value: f64) {
        match kind {
            super::Kind::Gauge => self.value = value,
            super::Kind::Counter => self.value += value,
            super::Kind::Sample => self.sample(value as f32),
        }
        self.count += 1;
    }

    fn sample(&mut self, value: f32) {
        if !self.count.is_multiple_of(1 << self.halvings) {
            return;
        }
        if self.samples.len() == VALUES_MAX {
            self.samples = self.samples.iter().copied().step_by(2).collect();
            self.halvings += 1;
        }
        self.samples.push(value);
    }
}

#[cfg(test)]
mod tests {
    use super::super::Kind;
    use super::*;

    #[test]
    fn many_samples_are_thinned_out_evenly() {
        let mut unsent = Unsent::default();
        for value in 0..10_000 {
            unsent.record(Kind::Sample, f64::from(value));
        }
        let wanted: Vec<f32> = (0..10_000_u16).step_by(32).map(f32::from).collect();
        assert_eq!((unsent.count, unsent.samples), (10_000, wanted));
    }
}
