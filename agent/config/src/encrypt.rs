//! Key `encrypt` and related keys.

use super::Error;
use super::build::invalid;
use super::layer::Layer;
use agent_types::GossipKey;

/// Encryption of gossip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipEncryption {
    /// The initial key: 16, 24 or 32 bytes in base64. Once the keyring exists in the data directory, it is used instead.
    /// Key `encrypt`, flag `-encrypt`. Default none: gossip is not encrypted, unless there is a keyring.
    pub key: Option<GossipKey>,
    /// Whether unencrypted messages are dropped. False only while a running cluster is migrated. Default true.
    pub verify_incoming: bool,
    /// Whether outgoing messages are encrypted. False only while a running cluster is migrated. Default true.
    pub verify_outgoing: bool,
    /// Whether the keys are saved in the data directory. Key and flag `disable_keyring_file` negate it. Default true.
    pub keyring_file: bool,
}

/// # Errors
/// When the key is invalid. The message omits the value, which may be a real key with a typo.
pub(super) fn check(layer: &Layer) -> Result<GossipEncryption, Error> {
    let key = match layer.encrypt.as_deref().map(str::trim).unwrap_or("") {
        "" => None,
        text => match text.parse::<GossipKey>() {
            Ok(key) => Some(key),
            Err(error) => return invalid(format!("encrypt: {error}")),
        },
    };
    Ok(GossipEncryption {
        key,
        verify_incoming: layer.encrypt_verify_incoming.unwrap_or(true),
        verify_outgoing: layer.encrypt_verify_outgoing.unwrap_or(true),
        keyring_file: !layer.disable_keyring_file.unwrap_or(false),
    })
}
