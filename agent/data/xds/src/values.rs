//! Converts the values of config entries and registrations to those of Envoy's fields.

use std::num::NonZeroU32;
use std::time::Duration;

use agent_entries::model::Timeout;

/// A string, unless it is empty, which counts as unset.
pub(crate) fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// A number, unless it is negative. Larger numbers saturate, because Envoy's fields have 32 bits.
pub(crate) fn unsigned(number: i64) -> Option<u32> {
    (number >= 0).then(|| u32::try_from(number).unwrap_or(u32::MAX))
}

/// As [`unsigned`], for a field in which 0 counts as unset.
pub(crate) fn positive(number: i64) -> Option<NonZeroU32> {
    NonZeroU32::new(unsigned(number)?)
}

/// As [`unsigned`], for a field that is 0 if unset, such as a port.
pub(crate) fn or_zero(number: i64) -> u32 {
    unsigned(number).unwrap_or_default()
}

/// A timeout, if it is set. A negative one becomes zero, which for Envoy means no limit.
pub(crate) fn timeout(Timeout(nanos): Timeout) -> Option<Duration> {
    (nanos != 0).then(|| Duration::from_nanos_u128(nanos.max(0).unsigned_abs()))
}
