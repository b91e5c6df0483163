//! The records that a conversion had to leave out.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// Maximum number of names that are listed for one reason.
const NAMES_MAX: usize = 5;

/// Maximum length of a name in characters.
const NAME_CHARS_MAX: usize = 200;

/// Once there are this many items, further unknown fields are grouped into one item per type.
const ITEMS_MAX: usize = 200;

/// Records that were left out, by type and reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeftOut(BTreeMap<(String, String), (usize, Vec<String>)>);

/// Records of one type that were left out for the same reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct LeftOutItem {
    /// Consul's name of the type.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Number of records.
    pub count: usize,
    /// The reason.
    pub reason: String,
    /// The names of the first few records; empty if they have no names.
    pub names: Vec<String>,
}

impl LeftOut {
    /// Adds a record. `name` may be empty.
    pub fn add(&mut self, kind: &str, reason: &str, name: &str) {
        let (count, names) = self
            .0
            .entry((kind.to_owned(), reason.to_owned()))
            .or_default();
        *count += 1;
        if !name.is_empty() && names.len() < NAMES_MAX {
            names.push(name.chars().take(NAME_CHARS_MAX).collect());
        }
    }

    /// Adds a field that was left out of the record `name`.
    pub(crate) fn add_field(&mut self, kind: &str, path: &str, name: &str) {
        let reason = "this version does not support the field";
        if self.0.len() < ITEMS_MAX {
            self.add(kind, &format!("{reason} {path:.NAME_CHARS_MAX$}"), name);
        } else {
            self.add(kind, reason, &format!("{name}: {path}"));
        }
    }

    /// One item for each type and reason.
    pub fn items(&self) -> Vec<LeftOutItem> {
        let items = self.0.iter();
        items
            .map(|((kind, reason), (count, names))| LeftOutItem {
                kind: kind.clone(),
                count: *count,
                reason: reason.clone(),
                names: names.clone(),
            })
            .collect()
    }
}

/// The reason given for leaving out Consul's internal records, which contain no user data.
pub(crate) const INTERNAL: &str = "only Consul's servers use it";

impl LeftOutItem {
    /// Whether these records contain user data, so that leaving them out is a loss.
    pub fn is_loss(&self) -> bool {
        self.reason != INTERNAL
    }
}

impl fmt::Display for LeftOutItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.count, self.kind, self.reason)?;
        if self.names.is_empty() {
            return Ok(());
        }
        let more = if self.count > self.names.len() {
            ", ..."
        } else {
            ""
        };
        write!(f, " ({}{more})", self.names.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn left_out_records_are_all_counted_but_only_the_first_few_are_named() {
        let mut left_out = LeftOut::default();
        for number in 0..7 {
            left_out.add("Session", "its node is missing", &format!("s{number}"));
        }
        left_out.add("Peering", "not supported", "");
        let lines: Vec<_> = left_out.items().iter().map(ToString::to_string).collect();
        assert_eq!(
            lines,
            [
                "1 Peering: not supported",
                "7 Session: its node is missing (s0, s1, s2, s3, s4, ...)"
            ]
        );
    }
}
