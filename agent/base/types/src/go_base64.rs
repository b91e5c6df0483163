//! Go-compatible base64 decoding for commands, requests and keys. Pure.

use base64::engine::general_purpose::STANDARD;
use base64::{DecodeError, Engine as _};

/// Decodes standard base64. Line breaks are ignored, because the `base64` tool wraps lines after 76 characters.
///
/// # Errors
/// The first invalid character. Its offset does not count line breaks.
pub fn decode(text: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let is_line_end = |byte: &u8| matches!(byte, b'\r' | b'\n');
    if !text.iter().any(is_line_end) {
        return STANDARD.decode(text);
    }
    let mut text = text.to_vec();
    text.retain(|byte| !is_line_end(byte));
    STANDARD.decode(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_breaks_are_ignored() {
        for text in ["ZWlucw==", "ZWlucw==\n", "ZWl\r\nucw=\n=\r\n"] {
            assert_eq!(decode(text.as_bytes()).as_deref(), Ok(&b"eins"[..]));
        }
        assert!(decode(b"ZWl ucw==").is_err());
        assert_eq!(decode(b"\n"), Ok(Vec::new()));
    }
}
