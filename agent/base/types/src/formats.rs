//! Versions of the formats in which agents store and exchange data. The operator uses them to check before an upgrade or
//! downgrade that the new binary is compatible with the cluster.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Version ranges by format name. Features that servers announce in their gossip tags are listed as formats too.
pub type Formats = BTreeMap<String, VersionRange>;

/// A range of versions, written as `2` or `1-2`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct VersionRange {
    /// The lowest version.
    pub min: u8,
    /// The highest version.
    pub max: u8,
}

impl VersionRange {
    /// The versions from `min` to `max`.
    pub const fn new(min: u8, max: u8) -> Self {
        Self { min, max }
    }

    /// A range that contains a single version.
    pub const fn only(version: u8) -> Self {
        Self::new(version, version)
    }

    /// Whether this version is in the range.
    pub fn contains(self, version: u8) -> bool {
        (self.min..=self.max).contains(&version)
    }

    /// The highest version that is in both ranges.
    pub fn highest_common(self, other: Self) -> Option<u8> {
        let highest = self.max.min(other.max);
        (self.contains(highest) && other.contains(highest)).then_some(highest)
    }

    /// Whether the ranges have a version in common.
    pub fn overlaps(self, other: Self) -> bool {
        self.highest_common(other).is_some()
    }

    /// Whether the highest version of this range is lower than that of `other`, which indicates an older binary.
    pub fn is_older_than(self, other: Self) -> bool {
        self.max < other.max
    }
}

impl Display for VersionRange {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self { min, max } if min == max => write!(f, "{min}"),
            Self { min, max } => write!(f, "{min}-{max}"),
        }
    }
}

/// The error for a string that is neither a version nor a range of versions.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid format version")]
pub struct ParseError(String);

impl FromStr for VersionRange {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let (min, max) = text.split_once('-').unwrap_or((text, text));
        match (min.parse::<u8>(), max.parse::<u8>()) {
            (Ok(min), Ok(max)) if min <= max => Ok(Self { min, max }),
            _ => Err(ParseError(text.to_owned())),
        }
    }
}

impl From<VersionRange> for String {
    fn from(versions: VersionRange) -> Self {
        versions.to_string()
    }
}

impl TryFrom<String> for VersionRange {
    type Error = ParseError;

    fn try_from(text: String) -> Result<Self, ParseError> {
        text.parse()
    }
}

/// Returns the name and versions of the first format in `in_use` that `understood` does not support.
pub fn first_unknown<'a>(
    understood: &Formats,
    in_use: &'a Formats,
) -> Option<(&'a str, VersionRange)> {
    let is_unknown = |(name, used): &(&String, &VersionRange)| {
        let own = understood.get(*name);
        !own.is_some_and(|own| own.overlaps(**used))
    };
    let (name, used) = in_use.iter().find(is_unknown)?;
    Some((name.as_str(), *used))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn formats(all: &[(&str, &str)]) -> Formats {
        let formats = all.iter();
        let formats = formats.map(|(name, text)| ((*name).to_owned(), text.parse().unwrap()));
        formats.collect()
    }

    #[test]
    fn version_range_round_trips_as_a_number_or_min_dash_max() {
        for (range, text) in [
            (VersionRange::only(2), "2"),
            (VersionRange::new(1, 3), "1-3"),
            (VersionRange::new(2, 13), "2-13"),
        ] {
            assert_eq!(range.to_string(), text);
            assert_eq!(text.parse(), Ok(range));
            let json = serde_json::to_string(&range).unwrap();
            assert_eq!(json, format!("{text:?}"));
            assert_eq!(serde_json::from_str::<VersionRange>(&json).unwrap(), range);
        }
        for text in [
            "", "-", "x", "two", "1-", "-1", "1,2", "3-2", "2-3-4", "256",
        ] {
            assert!(text.parse::<VersionRange>().is_err(), "{text}");
        }
    }

    #[test]
    fn highest_common_version_is_the_same_for_both_sides() {
        let range = VersionRange::new;
        for (left, right, expected) in [
            (range(2, 2), range(2, 2), Some(2)),
            (range(2, 3), range(2, 2), Some(2)),
            (range(2, 3), range(2, 3), Some(3)),
            (range(2, 3), range(3, 4), Some(3)),
            (range(3, 3), range(2, 2), None),
            (range(4, 5), range(2, 3), None),
        ] {
            assert_eq!(left.highest_common(right), expected, "{left} {right}");
            assert_eq!(right.highest_common(left), expected, "{right} {left}");
        }
    }

    #[test]
    fn a_binary_must_support_every_format_in_use() {
        let in_use = formats(&[("log", "2"), ("rpc", "2-3")]);
        for (understood, unknown) in [
            (&[("log", "1-2"), ("rpc", "3-4"), ("other", "9")][..], None),
            (&[("log", "1"), ("rpc", "3")], Some("log")),
            (&[("log", "2"), ("rpc", "1")], Some("rpc")),
            (&[("log", "2")], Some("rpc")),
        ] {
            let found = first_unknown(&formats(understood), &in_use);
            assert_eq!(found.map(|(name, _)| name), unknown, "{understood:?}");
        }
    }
}
