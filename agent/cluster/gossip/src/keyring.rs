//! The keyring of a pool: key formats, operations, and the keyring file. Does no I/O.

use std::{fmt, io};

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

/// Why a [`KeyringOp`] is not allowed. Most texts are Consul's own, which users know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyringOpError {
    /// The key to remove is the primary key.
    #[error("Removing the primary key is not allowed")]
    RemovesPrimary,
    /// The key to use has not been installed.
    #[error("Requested key is not in the keyring")]
    NotInstalled,
    /// The key has an unsupported length.
    #[error("key size must be 16, 24 or 32 bytes")]
    WrongSize,
    /// The key cannot be decoded.
    #[error("key is not base64")]
    NotBase64,
    /// The keyring has the maximum number of keys.
    #[error("the keyring is full: remove keys that are not used any more")]
    Full,
}

/// Why the keyring file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum KeyringFileError {
    /// The operating system's error.
    #[error("{0}")]
    Read(io::Error),
    /// The file is not UTF-8 text.
    #[error(transparent)]
    NotText(#[from] text_file::NotText),
    /// The file is not valid JSON.
    #[error("{0}")]
    NotJson(serde_json::Error),
    /// The JSON value is not a list of strings. The parser's message is omitted, because it would quote a key.
    #[error("the file is not a list of keys")]
    NotAList,
    /// A string in the list is not a key.
    #[error(transparent)]
    InvalidKey(#[from] KeyError),
    /// The list is empty.
    #[error("it has no key")]
    Empty,
    /// The list has this number of different keys, which exceeds the maximum.
    #[error("the file has {0} keys, more than {KEYS_MAX}")]
    TooManyKeys(usize),
}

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

    /// Returns the keyring after `op`, if `op` is allowed.
    pub(crate) fn after(&self, op: &KeyringOp) -> Result<Self, KeyringOpError> {
        let Some(text) = op.key() else {
            return Ok(self.clone());
        };
        let key: GossipKey = text.parse().map_err(|error| match error {
            KeyError::NotBase64 => KeyringOpError::NotBase64,
            KeyError::Length(_) => KeyringOpError::WrongSize,
        })?;
        let mut keys = self.keys.clone();
        let at = keys.iter().position(|known| *known == key);
        match (op, at) {
            (KeyringOp::Install(_), None) if keys.len() >= KEYS_MAX => {
                return Err(KeyringOpError::Full);
            }
            (KeyringOp::Install(_), None) => keys.push(key),
            (KeyringOp::Use(_), None) => return Err(KeyringOpError::NotInstalled),
            (KeyringOp::Use(_), Some(at)) => keys[..=at].rotate_right(1),
            (KeyringOp::Remove(_), Some(0)) => return Err(KeyringOpError::RemovesPrimary),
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
        serde_json::to_vec_pretty(&keys).expect("a list of strings is always valid JSON")
    }

    /// Decodes the keyring file. Duplicate keys are ignored.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, KeyringFileError> {
        let text = text_file::decode(bytes)?;
        let keys: Vec<String> = serde_json::from_str(&text).map_err(|error| {
            if error.is_data() {
                KeyringFileError::NotAList
            } else {
                KeyringFileError::NotJson(error)
            }
        })?;
        let mut ring = Self {
            keys: Vec::with_capacity(keys.len()),
        };
        for key in keys {
            let key: GossipKey = key.parse()?;
            if !ring.has(&key) {
                ring.keys.push(key);
            }
        }
        match ring.keys.len() {
            0 => Err(KeyringFileError::Empty),
            1..=KEYS_MAX => Ok(ring),
            many => Err(KeyringFileError::TooManyKeys(many)),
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
            Err(KeyringOpError::RemovesPrimary)
        );
        let ring = ring.after(&KeyringOp::Use(text(2))).unwrap();
        assert_eq!(first_bytes(&ring), [2, 1]);
        let ring = ring.after(&KeyringOp::Remove(text(1))).unwrap();
        assert_eq!(first_bytes(&ring), [2]);
    }

    #[test]
    fn keyring_operations_are_idempotent_unless_they_are_invalid() {
        let ring = Keyring::new(key(1));
        let repeated = KeyringOp::Install(text(1));
        assert_eq!(ring.after(&repeated), Ok(ring.clone()));
        assert_eq!(ring.after(&KeyringOp::Remove(text(9))), Ok(ring.clone()));
        assert_eq!(ring.after(&KeyringOp::List), Ok(ring.clone()));
        assert_eq!(
            ring.after(&KeyringOp::Use(text(9))),
            Err(KeyringOpError::NotInstalled)
        );
        let short = KeyringOp::Install(KeyText("YWJj".to_owned()));
        assert_eq!(ring.after(&short), Err(KeyringOpError::WrongSize));
        let mut full = ring;
        for byte in 2..=KEYS_MAX as u8 {
            full = full.after(&KeyringOp::Install(text(byte))).unwrap();
        }
        assert_eq!(
            full.after(&KeyringOp::Install(text(99))),
            Err(KeyringOpError::Full)
        );
    }

    #[test]
    fn refused_keyring_operations_use_the_error_texts_of_consul() {
        for (error, text) in [
            (
                KeyringOpError::RemovesPrimary,
                "Removing the primary key is not allowed",
            ),
            (
                KeyringOpError::NotInstalled,
                "Requested key is not in the keyring",
            ),
            (
                KeyringOpError::WrongSize,
                "key size must be 16, 24 or 32 bytes",
            ),
        ] {
            assert_eq!(error.to_string(), text);
        }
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
            assert_eq!(Keyring::decode(file.as_bytes()).unwrap(), ring, "{file:?}");
        }
        for (file, expected) in [
            ("[]", "it has no key"),
            ("", "EOF"),
            ("[\"YWJj\"]", "3 bytes long"),
            ("\"YWJj\"", "the file is not a list of keys"),
        ] {
            let error = Keyring::decode(file.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(expected), "{file}: {error}");
        }
    }

    #[test]
    fn decoding_a_mutated_keyring_file_never_panics() {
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
                assert_eq!(Keyring::decode(&ring.encode()).unwrap(), ring);
                format!("{} keys", ring.keys().len().min(3))
            }
            Err(error) => error.to_string(),
        });
    }
}
