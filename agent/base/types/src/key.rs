//! Extra slashes in the names of KV keys: those that make `/a//b` differ from `a/b`. Pure.

use std::borrow::Cow;

/// Whether a key starts with a slash, or has several slashes in a row.
pub fn has_extra_slashes(key: &str) -> bool {
    key.starts_with('/') || key.contains("//")
}

/// Drops the leading slashes of a key, and collapses repeated ones. One trailing slash stays, because it marks a folder.
pub fn without_extra_slashes(key: &str) -> Cow<'_, str> {
    let key = key.trim_start_matches('/');
    if !key.contains("//") {
        return Cow::Borrowed(key);
    }

    let parts = key.split_inclusive('/');
    Cow::Owned(parts.filter(|part| *part != "/").collect())
}

/// The leading slashes of a key with its first folder, such as `/app/` for `/app/db/port`. `None` for a key without a folder.
pub fn top_folder(key: &str) -> Option<&str> {
    let slashes = key.len() - key.trim_start_matches('/').len();
    let end = slashes + key[slashes..].find('/')?;
    Some(&key[..=end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leading_and_repeated_slashes_are_dropped() {
        for (key, wanted) in [
            ("", ""),
            ("//", ""),
            ("a/b/", "a/b/"),
            ("/a", "a"),
            ("//é///b//", "é/b/"),
        ] {
            assert_eq!(without_extra_slashes(key), wanted);
            assert_eq!(has_extra_slashes(key), key != wanted, "{key}");
        }
    }
}
