//! Parses long lists from agents.

use std::fmt;

use serde::Deserializer as _;
use serde::de::{SeqAccess, Visitor};
use serde_json::Value;

/// Parses a JSON array, and keeps only the wanted items.
///
/// A cluster can have a token for each login. A parsed token takes several kilobytes, so all of them together could exceed the
/// operator's memory limit.
///
/// # Errors
/// The text is not a JSON array.
pub fn parse_wanted(
    text: &str,
    is_wanted: impl Fn(&Value) -> bool,
) -> serde_json::Result<Vec<Value>> {
    serde_json::Deserializer::from_str(text).deserialize_seq(Filter(is_wanted))
}

struct Filter<F>(F);

impl<'de, F: Fn(&Value) -> bool> Visitor<'de> for Filter<F> {
    type Value = Vec<Value>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<Value>, A::Error> {
        let mut wanted = Vec::new();
        while let Some(item) = items.next_element()? {
            if self.0(&item) {
                wanted.push(item);
            }
        }
        Ok(wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wanted_items_are_kept_and_a_damaged_list_is_not_taken_for_an_empty_one() {
        let parse = |text| parse_wanted(text, Value::is_string);
        assert_eq!(parse(r#"[1, "a", {}, "b"]"#).unwrap(), ["a", "b"]);
        for text in ["", "null", "{}", r#"["a", 1"#] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
