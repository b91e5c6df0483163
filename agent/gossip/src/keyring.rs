//! The keyring of a pool: key formats, operations, and the keyring file. Pure.

use std::fmt;

use agent_env::text_file;
use agent_types::{GossipKey, KeyError};
use serde::{Deserialize, Serialize};

/// Maximum number of keys of a member. Incoming messages are tried with each key in turn.
const KEYS_MAX: usize = 32;

/// A key as the user wrote it, valid or not. Hidden in `Debug` output.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyText(pub String);

impl fmt::Debug for KeyText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyText(hidden)")
    }
}

/// An operation on the keyring. This type is sent between servers, so only append variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyringOp {
    /// List the keys.
    List,
    /// Add a key for decryption.
    Install(KeyText),
    /// Make a key the primary one, which encrypts.
    Use(KeyText),
    /// Remove a key.
    Remove(KeyText),
}

impl KeyringOp {
    /// The key that the operation is about.
    pub(crate) fn key(&self) -> Option<&str> {
        match self {
            Self::List => None,
            Self::Install(key) | Self::Use(key) | Self::Remove(key) => Some(&key.0),
        }
    }
}

// Error messages. Most are Consul's own, which users know.
const REMOVES_PRIMARY: &str = "Removing the primary key is not allowed";
const NOT_INSTALLED: &str = "Requested key is not in the keyring";
const WRONG_SIZE: &str = "key size must be 16, 24 or 32 bytes";
const NOT_BASE64: &str = "key is not base64";
const TOO_MANY: &str = "the keyring is full: remove keys that are not used any more";

/// The keys of one member; the first one is the primary key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Keyring {
    keys: Vec<GossipKey>,
}

impl Keyring {
    /// A keyring with one key.
    pub(crate) fn new(key: GossipKey) -> Self {
        Self { keys: vec![key] }
    }

    /// All keys, the primary first.
    pub(crate) fn keys(&self) -> &[GossipKey] {
        &self.keys
    }

    /// Whether the keyring contains this key.
    pub(crate) fn has(&self, key: &GossipKey) -> bool {
        self.keys.contains(key)
    }

    /// Returns the keyring after `op`, or Consul's error text if `op` is not allowed.
    pub(crate) fn after(&self, op: &KeyringOp) -> Result<Self, &'static str> {
        let Some(text) = op.key() else {
            return Ok(self.clone());
        };
        let key: GossipKey = text.parse().map_err(|error| match error {
            KeyError::NotBase64 => NOT_BASE64,
            KeyError::Length(_) => WRONG_SIZE,
        })?;
        let mut keys = self.keys.clone();
        let at = keys.iter().position(|known| *known == key);
        match (op, at) {
            (KeyringOp::Install(_), None) if keys.len() >= KEYS_MAX => return Err(TOO_MANY),
            (KeyringOp::Install(_), None) => keys.push(key),
            (KeyringOp::Use(_), None) => return Err(NOT_INSTALLED),
            (KeyringOp::Use(_), Some(at)) => keys[..=at].rotate_right(1),
            (KeyringOp::Remove(_), Some(0)) => return Err(REMOVES_PRIMARY),
            (KeyringOp::Remove(_), Some(at)) => drop(keys.remove(at)),
            // Nothing to do.
            (KeyringOp::Install(_), Some(_)) | (KeyringOp::Remove(_), None) => {}
            (KeyringOp::List, _) => {}
        }
        Ok(Self { keys })
    }

    /// Encodes the keyring file in Consul's format: a JSON list with the primary key first.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let keys: Vec<_> = self.keys.iter().map(ToString::to_string).collect();
        serde_json::to_vec_pretty(&keys).expect("a list of texts is always valid JSON")
    }

    /// Decodes the keyring file. Duplicate keys are ignored.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let text = text_file::decode(bytes.to_vec()).map_err(|e| e.to_string())?;
        let keys: Vec<String> = serde_json::from_str(&text).map_err(|e| {
            if e.is_data() {
                // Do not use serde's message, which would quote a key.
                "it is not a list of keys".to_owned()
            } else {
                e.to_string()
            }
        })?;
        let mut ring = Self {
            keys: Vec::with_capacity(keys.len()),
        };
        for key in keys {
            let key: GossipKey = key.parse().map_err(|e: KeyError| e.to_string())?;
            if !ring.has(&key) {
                ring.keys.push(key);
            }
        }
        match ring.keys.len() {
            0 => Err("it has no key".to_owned()),
            1..=KEYS_MAX => Ok(ring),
            many => Err(format!("it has {many} keys, more than {KEYS_MAX}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    fn key(byte: u8) -> GossipKey {
        STANDARD.encode([byte; 32]).parse().expect("a key")
    }

    fn text(byte: u8) -> KeyText {
        KeyText(key(byte).to_string())
    }

    /// The first byte of each key.
    fn first_bytes(ring: &Keyring) -> Vec<u8> {
        ring.keys().iter().map(|key| key.bytes()[0]).collect()
    }

    #[test]
    fn debug_output_of_an_operation_hides_its_key() {
        let key = text(7);
        let debug = format!("{:?}", KeyringOp::Use(key.clone()));
        assert!(!debug.contains(&key.0), "{debug}");
    }

    #[test]
    fn keys_are_rotated_by_install_use_and_remove() {
        let ring = Keyring::new(key(1));
        let ring = ring.after(&KeyringOp::Install(text(2))).unwrap();
        assert_eq!(first_bytes(&ring), [1, 2]);
        assert_eq!(
            ring.after(&KeyringOp::Remove(text(1))),
            Err("Removing the primary key is not allowed")
        );
        let ring = ring.after(&KeyringOp::Use(text(2))).unwrap();
        assert_eq!(first_bytes(&ring), [2, 1]);
        let ring = ring.after(&KeyringOp::Remove(text(1))).unwrap();
        assert_eq!(first_bytes(&ring), [2]);
    }

    #[test]
    fn keyring_operations_are_idempotent_and_invalid_ones_fail() {
        let ring = Keyring::new(key(1));
        let repeated = KeyringOp::Install(text(1));
        assert_eq!(ring.after(&repeated), Ok(ring.clone()));
        assert_eq!(ring.after(&KeyringOp::Remove(text(9))), Ok(ring.clone()));
        assert_eq!(ring.after(&KeyringOp::List), Ok(ring.clone()));
        assert_eq!(
            ring.after(&KeyringOp::Use(text(9))),
            Err("Requested key is not in the keyring")
        );
        let short = KeyringOp::Install(KeyText("YWJj".to_owned()));
        assert_eq!(
            ring.after(&short),
            Err("key size must be 16, 24 or 32 bytes")
        );
        let mut full = ring;
        for byte in 2..=KEYS_MAX as u8 {
            full = full.after(&KeyringOp::Install(text(byte))).unwrap();
        }
        assert_eq!(full.after(&KeyringOp::Install(text(99))), Err(TOO_MANY));
    }

    #[test]
    fn keyring_file_lists_the_primary_key_first() {
        let ring = Keyring::new(key(1))
            .after(&KeyringOp::Install(text(2)))
            .unwrap();
        let file = String::from_utf8(ring.encode()).unwrap();
        let expected = format!("[\n  \"{}\",\n  \"{}\"\n]", key(1), key(2));
        assert_eq!(file, expected);
        let edited = format!("\u{feff}{}\r\n", file.replace('\n', "\r\n"));
        for file in [file, edited] {
            assert_eq!(
                Keyring::decode(file.as_bytes()),
                Ok(ring.clone()),
                "{file:?}"
            );
        }
        for (file, expected) in [
            ("[]", "it has no key"),
            ("", "EOF"),
            ("[\"YWJj\"]", "3 bytes long"),
            ("\"YWJj\"", "it is not a list of keys"),
        ] {
            let error = Keyring::decode(file.as_bytes()).unwrap_err();
            assert!(error.contains(expected), "{file}: {error}");
        }
    }

    #[test]
    fn no_keyring_file_makes_the_decoder_panic() {
        let seeds: Vec<_> = [
            Keyring::new(key(1)).encode(),
            Keyring::new(key(1))
                .after(&KeyringOp::Install(text(2)))
                .unwrap()
                .encode(),
            b"[]".to_vec(),
        ]
        .into();
        agent_testing::fuzz::run("keyring", &seeds, |bytes| match Keyring::decode(bytes) {
            Ok(ring) => {
                assert_eq!(Keyring::decode(&ring.encode()), Ok(ring.clone()));
                format!("{} keys", ring.keys().len().min(3))
            }
            Err(error) => error,
        });
    }
}
