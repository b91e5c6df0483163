//! Durations. They are read from Go's notation or from nanoseconds, and written as nanoseconds unless a field has `as_text`.

use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};

use agent_types::duration;

/// A duration that is not negative. Zero counts as unset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nanos(pub u64);

/// A timeout in nanoseconds. Zero counts as unset, and a negative one means no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeout(pub i128);

impl Nanos {
    /// The duration, if it is set.
    pub fn get(self) -> Option<Duration> {
        (self.0 > 0).then(|| Duration::from_nanos(self.0))
    }
}

impl From<Duration> for Nanos {
    fn from(duration: Duration) -> Self {
        Self(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX))
    }
}

impl From<Nanos> for Timeout {
    fn from(nanos: Nanos) -> Self {
        Self(nanos.0.into())
    }
}

/// Writes a duration in Go's notation.
pub(crate) fn as_text<S: Serializer>(
    time: &(impl Into<Timeout> + Copy),
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let Timeout(nanos) = (*time).into();
    let sign = if nanos < 0 { "-" } else { "" };
    let length = duration::print(Duration::from_nanos_u128(nanos.unsigned_abs()));
    serializer.collect_str(&format_args!("{sign}{length}"))
}
