//! Suggestions for mistyped names. Pure.

/// Maximum length of a word to compare, in bytes. The time of a comparison grows with the product of both lengths, and no valid
/// name is longer than this.
const WORD_BYTES_MAX: usize = 128;

/// Returns the name that `word` most likely means: a name that differs only in case, in `-` and `_`, or by about one typo per
/// four letters. Otherwise returns the only name that starts with `word`.
pub fn closest<'a>(word: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if word.is_empty() || word.len() > WORD_BYTES_MAX {
        return None;
    }
    let plain = |text: &str| text.to_lowercase().replace(['-', '_'], "");
    let word = plain(word);
    let names: Vec<(&str, String)> = names.into_iter().map(|name| (name, plain(name))).collect();
    let distances = names
        .iter()
        .map(|(name, plain)| (strsim::osa_distance(&word, plain), *name));
    let tolerance = ((word.len() + 1) / 4).min(3);
    let near = distances.min().filter(|(found, _)| *found <= tolerance);
    near.map(|(_, name)| name).or_else(|| {
        let mut longer = names.iter().filter(|(_, name)| name.starts_with(&word));
        let only = longer.next()?;
        let is_unique = longer.next().is_none();
        (is_unique && word.len() >= 3).then_some(only.0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_is_suggested_only_for_a_typo_or_a_unique_prefix() {
        let names = [
            "kv",
            "members",
            "force-leave",
            "keygen",
            "keyring",
            "snapshot",
        ];
        for (word, wanted) in [
            ("memebrs", Some("members")),
            ("Force_Leave", Some("force-leave")),
            ("KV", Some("kv")),
            ("snap", Some("snapshot")),
            ("key", None),
            ("zz", None),
            ("deploy", None),
            ("", None),
        ] {
            assert_eq!(closest(word, names), wanted, "{word}");
        }
        assert_eq!(closest(&"members".repeat(100_000), names), None);
    }
}
