//! Adopts the CA of another cluster when that cluster's state is restored here.

use serde_json::{Map, Value};

use super::cert::validate_user_provided;
use super::settings::{self, PROVIDER, Settings};
use super::{Error, change};
use agent_state::{CaConfig, CaRoot};

/// Key types that this version can generate, with their length in bits.
const GENERATED: [(&str, u32); 2] = [("ec", 256), ("ec", 384)];

/// Checks that this version can sign with a CA's active root, and converts the CA's configuration to this version's format.
///
/// # Errors
/// When the provider is not supported, there is no active root, or the key or settings are unusable.
pub fn adopt(config: &CaConfig, roots: &[CaRoot]) -> Result<CaConfig, Error> {
    if config.provider != PROVIDER {
        return Err(Error::Provider(config.provider.clone()));
    }
    let root = roots.iter().find(|root| root.active);
    let root = root.ok_or(Error::Uninitialized)?;

    let mut given: Map<String, Value> = serde_json::from_str(&config.config).unwrap_or_default();
    given.insert("PrivateKey".into(), config.private_key.as_str().into());
    if !GENERATED.contains(&(root.private_key_type.as_str(), root.private_key_bits)) {
        // This version can sign with a key of this type but cannot generate one, so treat the key as user-provided.
        given.retain(|name, _| !settings::name_of(name).starts_with("PrivateKey"));
        given.insert("PrivateKey".into(), root.signing_key.as_str().into());
        given.insert("RootCert".into(), root.root_cert.as_str().into());
    }

    let parsed = settings::read(&given, "")?;
    validate_user_provided(&Settings {
        private_key: root.signing_key.clone(),
        root_cert: root.root_cert.clone(),
        ..parsed.settings.clone()
    })?;
    Ok(CaConfig {
        create_index: config.create_index,
        modify_index: config.modify_index,
        ..change::row(&parsed, config.cluster_id)?
    })
}
