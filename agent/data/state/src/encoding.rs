//! Helpers for postcard, the encoding of stored and sent values.

use std::convert::Infallible;

use postcard::{DecodeError, DeserializerError, UnexpectedEnd};
use serde::Serialize;

/// Why bytes are not the encoding of a value. Print it with `{:?}`, because its `Display` calls a truncation "Pop".
pub type ReadError = DeserializerError<UnexpectedEnd, Infallible>;

/// Whether the bytes ended before the value did.
pub(crate) fn is_truncation(error: &ReadError) -> bool {
    matches!(error, DeserializerError::Decode(DecodeError::Pop(_)))
}

/// Appends the encoding of `value` to `bytes`. Unlike [`postcard::to_extend`], it does not copy long values byte by byte when it
/// is compiled for size.
///
/// # Panics
/// When a field is a sequence of unknown length.
pub fn append(value: &impl Serialize, bytes: &mut Vec<u8>) {
    postcard::serialize_with_flavor(value, bytes)
        .expect("a vector takes every byte, and no field is a sequence of unknown length");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn append_keeps_the_bytes_before_the_value() {
        let mut bytes = vec![9];
        append(&("text", 300_u64, Some([1_u8, 2])), &mut bytes);
        assert_eq!(bytes, b"\x09\x04text\xac\x02\x01\x01\x02");
    }
}
