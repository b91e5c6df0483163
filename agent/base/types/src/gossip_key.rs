use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use crate::go_base64;

/// A gossip encryption key: 16, 24 or 32 random bytes, written in base64 (`agent keygen` prints one). `Debug` redacts the key.
#[derive(Clone, PartialEq, Eq)]
pub struct GossipKey(Vec<u8>);

/// Why a string is not a gossip key. The message omits the string, which may be a real key with a typo.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// Not base64.
    #[error(
        "a gossip key is 16, 24 or 32 bytes in base64, and this is not base64: 'agent keygen' prints a key"
    )]
    NotBase64,
    /// Valid base64, but the decoded length is wrong.
    #[error(
        "a gossip key is 16, 24 or 32 bytes in base64, and this is {0} bytes long: 'agent keygen' prints a key"
    )]
    Length(usize),
}

impl GossipKey {
    /// Generates a key of 32 bytes from a source of secure random numbers.
    pub fn random(mut next_u64: impl FnMut() -> u64) -> Self {
        let numbers = [(); 4].map(|()| next_u64().to_le_bytes());
        Self(numbers.concat())
    }

    /// The raw bytes of the key.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl FromStr for GossipKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let bytes = go_base64::decode(text.trim().as_bytes()).map_err(|_| KeyError::NotBase64)?;
        match bytes.len() {
            16 | 24 | 32 => Ok(Self(bytes)),
            other => Err(KeyError::Length(other)),
        }
    }
}

/// The key in base64.
impl fmt::Display for GossipKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&STANDARD.encode(&self.0))
    }
}

impl fmt::Debug for GossipKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GossipKey(hidden)")
    }
}

impl<'de> Deserialize<'de> for GossipKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_must_have_an_aes_key_length_and_are_redacted_in_debug_output() {
        for length in [16, 24, 32] {
            let text = STANDARD.encode(vec![7; length]);
            let key: GossipKey = text.parse().unwrap();
            assert_eq!(key.to_string(), text);
            assert_eq!(format!("{key:?}"), "GossipKey(hidden)");
        }
        assert_eq!("not base64!".parse::<GossipKey>(), Err(KeyError::NotBase64));
        for length in [0, 15, 17, 33] {
            let text = STANDARD.encode(vec![7; length]);
            assert_eq!(text.parse::<GossipKey>(), Err(KeyError::Length(length)));
        }
    }
}
