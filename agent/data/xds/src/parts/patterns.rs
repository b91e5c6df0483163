//! Regular expressions that help to enforce intentions.

use std::collections::{BTreeMap, BTreeSet};

use regex_lite::escape;

/// Maximum number of patterns from [`names_except`]. Envoy tries them one by one in each TLS handshake.
const PATTERNS_MAX: usize = 256;

/// Length of the longest name that [`names_except`] excludes, because the patterns grow with the square of that length.
const NAME_BYTES_MAX: usize = 255;

/// A slash, or an escaped slash or backslash. Envoy does not decode these, but many applications do.
const SLASH: &str = "(?:/|%2[Ff]|%5[Cc])";

/// Matches a path whichever way its slashes are written: repeated, escaped, or both.
pub(super) fn any_slashes(path: &str) -> String {
    let segments: Vec<String> = path.split('/').map(escape).collect();
    segments.join(&format!("{SLASH}+"))
}

/// Matches the paths with a `.` or `..` segment that an escaped slash hides from Envoy's normalisation.
pub(super) fn hidden_dot_segment() -> String {
    let dots = r"(?:\.|%2[Ee]){1,2}";
    let escaped = "%(?:2[Ff]|5[Cc])";
    format!(".*(?:{escaped}{dots}(?:/.*)?|{SLASH}{dots}{escaped}.*)")
}

/// Patterns that together match every name except these, which must be ASCII.
///
/// Envoy's regular expressions have no negation. So there is a pattern for each prefix of an excluded name, which matches the
/// names that continue differently. The patterns stay separate if possible, because Envoy may be set to reject large ones.
pub(super) fn names_except(excluded: &BTreeSet<String>) -> Vec<String> {
    let mut next_letters = BTreeMap::from([("", BTreeSet::new())]);
    for name in excluded.iter().filter(|name| name.len() <= NAME_BYTES_MAX) {
        for (at, letter) in name.char_indices() {
            next_letters.entry(&name[..at]).or_default().insert(letter);
        }
        next_letters.entry(name.as_str()).or_default();
    }

    let mut patterns = Vec::new();
    for (prefix, letters) in next_letters {
        let letters = escape(&String::from_iter(letters));
        let may_end = !prefix.is_empty() && !excluded.contains(prefix);
        let optional = if may_end { "?" } else { "" };
        patterns.push(format!(
            "{}(?:[^/{letters}][^/]*){optional}",
            escape(prefix)
        ));
    }
    let groups = patterns.chunks(patterns.len().div_ceil(PATTERNS_MAX));
    groups
        .map(|group| format!("(?:{})", group.join("|")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_all_names_but_the_excluded_ones() {
        let few = ["a", "a-b", "a.b", "abc", "b%20", "b$"].map(str::to_owned);
        let many = (0..300).map(|number| format!("s{number}"));
        let excluded: BTreeSet<String> = few.iter().cloned().chain(many).collect();
        let patterns = names_except(&excluded);
        assert!(patterns.len() <= PATTERNS_MAX);

        let any = regex_lite::Regex::new(&format!("^(?:{})$", patterns.join("|"))).unwrap();
        for name in few.iter().map(String::as_str).chain(["s0", "s299"]) {
            assert!(!any.is_match(name), "{name}");
        }
        for name in ["A", "a-", "a-bc", "a+b", "ab", "axb", "b", "s", "s300", "z"] {
            assert!(any.is_match(name), "{name}");
        }
    }
}
