//! Detects KV key names that Consul rejects since 1.22, because they allow path traversal in programs that use keys as file
//! paths. Pure.

use super::Settings;
use super::error::Error;

/// Why Consul 1.22 and later refuse a key; `None` if they accept it.
pub(super) fn problem(key: &str) -> Option<&'static str> {
    let is_climbing = |key: &str| key.split('/').any(|part| part == "..");
    if key.starts_with(' ') || key.ends_with(' ') {
        return Some("it starts or ends with a space");
    }
    // Also check the percent-decoded name, because a consumer may decode it a second time.
    let decoded = || {
        let lower = key.to_ascii_lowercase();
        lower.replace("%2e", ".").replace("%2f", "/")
    };
    let climbs = is_climbing(key) || (key.contains('%') && is_climbing(&decoded()));
    climbs.then_some("it contains the path segment \"..\"")
}

/// Rejects a write to a problematic key if key validation is enabled. Existing keys can always be read and deleted.
///
/// # Errors
/// 400 with the reason and the setting.
pub(super) fn check(settings: &Settings, key: &str) -> Result<(), Error> {
    match problem(key) {
        Some(problem) if settings.validate_kv_keys => Err(Error::bad_request(format!(
            "invalid key name {key:?}: {problem}, and this agent has disable_kv_key_validation = false"
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_name_is_invalid_only_with_path_traversal_or_a_leading_or_trailing_space() {
        for key in [
            "../a",
            "a/../b",
            "a/..",
            "..",
            "..%2F..%2Fetc%2Fpasswd",
            "%2e%2E/a",
            " a",
            "a ",
        ] {
            assert!(problem(key).is_some(), "{key:?}");
        }
        for key in [
            "a",
            "a/b/",
            "/a//b",
            "con..fig",
            "a/...",
            "..a",
            "acme - host",
            "a:b;c*d%2Fe",
            "ä",
            "",
        ] {
            assert_eq!(problem(key), None, "{key:?}");
        }
    }
}
