//! Percent-encodes and decodes the parts of a URL, as strictly as Go does.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Escapes all but the unreserved characters of RFC 3986.
pub const COMPONENT: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
/// Like [`COMPONENT`], but keeps slashes.
pub const PATH: &AsciiSet = &COMPONENT.remove(b'/');
/// Like [`COMPONENT`], but keeps the colons and brackets of an address.
pub const ADDRESS: &AsciiSet = &COMPONENT.remove(b':').remove(b'[').remove(b']');
/// Like [`COMPONENT`], but keeps the delimiters that are allowed in a path segment.
pub const SEGMENT: &AsciiSet = &COMPONENT
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

/// Escapes the characters of `set`, and all that are not ASCII.
pub fn encode<'a>(text: &'a str, set: &'static AsciiSet) -> Cow<'a, str> {
    utf8_percent_encode(text, set).into()
}

/// Decodes `%XX`; `None` if an escape is malformed or the result is not UTF-8.
pub fn decode(text: &str) -> Option<Cow<'_, str>> {
    if !text.contains('%') {
        return Some(Cow::Borrowed(text));
    }
    // The library passes malformed escapes through unchanged, so check them here.
    let is_escape = |rest: &str| matches!(rest.as_bytes(), [a, b, ..] if a.is_ascii_hexdigit() && b.is_ascii_hexdigit());
    let is_valid = text.split('%').skip(1).all(is_escape);
    is_valid.then(|| percent_decode_str(text).decode_utf8().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decode_reverses_encode_and_rejects_malformed_escapes() {
        let text = "a b/ü%+~";
        assert_eq!(encode(text, PATH), "a%20b/%C3%BC%25%2B~");
        assert_eq!(decode(&encode(text, COMPONENT)).as_deref(), Some(text));
        for broken in ["%", "%4", "%zz", "%%41", "%ff", "%ü"] {
            assert_eq!(decode(broken), None, "{broken}");
        }
    }
}
