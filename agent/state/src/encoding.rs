//! Appends postcard-encoded values to a byte vector.

use postcard::ser_flavors::Flavor;
use serde::Serialize;

/// Appends the postcard encoding of `value` to `bytes`. Replaces [`postcard::to_extend`], which copies long values byte by byte
/// when it is compiled for size.
///
/// # Panics
/// When a field is a sequence of unknown length.
pub fn append(value: &impl Serialize, bytes: &mut Vec<u8>) {
    postcard::serialize_with_flavor(value, End(bytes))
        .expect("a vector takes every byte, and no field is a sequence of unknown length");
}

struct End<'a>(&'a mut Vec<u8>);

impl Flavor for End<'_> {
    type Output = ();

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn append_matches_postcard_to_extend() {
        let value = ("text", 300_u64, Some([1_u8, 2]));
        let wanted = postcard::to_extend(&value, vec![9]).unwrap();
        let mut bytes = vec![9];
        append(&value, &mut bytes);
        assert_eq!(bytes, wanted);
    }
}
