//! Gossip encryption: the setting `encrypt` and related settings.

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
    /// Whether unencrypted messages are dropped. Set to false only while encryption is being introduced in a running cluster.
    /// Default true.
    pub verify_incoming: bool,
    /// Whether outgoing messages are encrypted. Set to false only while encryption is being introduced in a running cluster.
    /// Default true.
    pub verify_outgoing: bool,
    /// Whether the gossip keys are saved in the data directory. The key or flag `disable_keyring_file` turns this off. Default
    /// true.
    pub keyring_file: bool,
}

/// Validates the settings of gossip encryption.
///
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
