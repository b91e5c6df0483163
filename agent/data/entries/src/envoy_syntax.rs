//! Syntax checks for the values that config entries pass on to Envoy.
//!
//! Values that fail a check are omitted from Envoy's configuration, so a check fails only if Envoy would certainly reject the
//! value. Names of variables and of Unicode classes depend on Envoy's version, and are not checked.

mod re2;

pub use re2::check_regex;

/// Maximum length of the name and of the value of a modified header. Source: Envoy's `HeaderValue`.
const HEADER_BYTES_MAX: usize = 16_384;

/// Why Envoy would reject a change of a header.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum HeaderError {
    #[error("the header {name} cannot be changed")]
    Reserved { name: String },
    #[error("{name:?} is not the name of a header")]
    InvalidName { name: String },
    #[error(
        "the value of the header {name:?} must be one line of at most 16 KiB, with `%%` for `%`"
    )]
    InvalidValue { name: String },
}

/// Whether a text can be a part of a header, a path or a host name.
pub fn is_one_line(text: &str) -> bool {
    !text.contains(['\0', '\r', '\n'])
}

/// Checks that a header can be added, set or removed. For a removal, pass an empty value.
///
/// # Errors
/// If Envoy would reject the name or the value.
pub fn check_header_change(name: &str, value: &str) -> Result<(), HeaderError> {
    if name.eq_ignore_ascii_case("host") || name.starts_with(':') {
        return Err(HeaderError::Reserved {
            name: name.to_owned(),
        });
    }
    let fits = |text: &str| is_one_line(text) && text.len() <= HEADER_BYTES_MAX;
    if name.is_empty() || !fits(name) {
        return Err(HeaderError::InvalidName {
            name: name.to_owned(),
        });
    }
    if fits(value) && variables(value).is_some() {
        Ok(())
    } else {
        Err(HeaderError::InvalidValue {
            name: name.to_owned(),
        })
    }
}

/// The variables of a header value or log format, such as `REQ(:PATH)`; `None` if it has a `%` that does not start a variable.
pub fn variables(format: &str) -> Option<Vec<&str>> {
    let mut found = Vec::new();
    let mut rest = format;
    while let Some((_, after)) = rest.split_once('%') {
        if let Some(after) = after.strip_prefix('%') {
            rest = after;
            continue;
        }
        let is_in_name = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
        rest = Some(after).filter(|after| after.starts_with(|c: char| c.is_ascii_uppercase()))?;
        rest = rest.trim_start_matches(is_in_name);
        // The arguments may have `%`, as those of `START_TIME` do.
        rest = if rest.starts_with('(') {
            (rest.match_indices(')')).find_map(|(at, _)| after_end(&rest[at + 1..]))?
        } else {
            after_end(rest)?
        };
        found.push(&after[..after.len() - rest.len() - 1]);
    }
    Some(found)
}

/// Skips the end of a variable, which is an optional `:LENGTH` followed by `%`, and returns the remaining text.
fn after_end(text: &str) -> Option<&str> {
    let length = text.strip_prefix(':');
    let rest = length.map_or(text, |digits| {
        digits.trim_start_matches(|c: char| c.is_ascii_digit())
    });
    rest.strip_prefix('%')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_sign_must_be_doubled_or_begin_a_variable() {
        let found = variables("5%% %A_1% %REQ(:PATH):9% %START_TIME(%s(a))%");
        assert_eq!(found.unwrap(), ["A_1", "REQ(:PATH):9", "START_TIME(%s(a))"]);
        for format in ["50%", "5% to 6%", "a%20b%20c", "%lower%", "%A(%", "%%%"] {
            assert_eq!(variables(format), None, "{format}");
        }
    }
}
