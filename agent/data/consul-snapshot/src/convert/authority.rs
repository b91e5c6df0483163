//! The certificate authority of the service mesh.

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;
use uuid::Uuid;

use super::Refused;
use super::fields::{remove, unix_ms};
use crate::left_out::LeftOut;
use crate::record::{CA_CONFIG, type_name};
use agent_state::{CaConfig, CaRoot};

/// The CA records that have been read so far.
#[derive(Default)]
pub(super) struct Authority {
    config: Option<CaConfig>,
    roots: Vec<CaRoot>,
    keys: Vec<Key>,
}

/// A key of Consul's built-in provider.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Key {
    private_key: String,
    root_cert: String,
}

impl Authority {
    pub(super) fn add_key(&mut self, fields: Value) -> Result<(), Refused> {
        self.keys.push(serde_json::from_value(fields)?);
        Ok(())
    }

    pub(super) fn set_config(&mut self, mut fields: Value) -> Result<(), Refused> {
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        struct Fields {
            #[serde(rename = "ClusterID")]
            cluster_id: Uuid,
            provider: String,
            create_index: u64,
            modify_index: u64,
        }
        let mut config = remove(&mut fields, "Config");
        let private_key = remove(&mut config, "PrivateKey");
        let fields: Fields = serde_json::from_value(fields)?;
        self.config = Some(CaConfig {
            cluster_id: fields.cluster_id,
            provider: fields.provider,
            config: config.to_string(),
            private_key: private_key.as_str().unwrap_or_default().to_owned(),
            create_index: fields.create_index,
            modify_index: fields.modify_index,
        });
        Ok(())
    }

    pub(super) fn add_root(&mut self, fields: Value) -> Result<(), Refused> {
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        struct Fields {
            #[serde(rename = "ID")]
            id: String,
            name: String,
            serial_number: u64,
            #[serde(rename = "SigningKeyID")]
            signing_key_id: String,
            external_trust_domain: String,
            not_before: Option<Timestamp>,
            not_after: Option<Timestamp>,
            root_cert: String,
            intermediate_certs: Vec<String>,
            private_key_type: String,
            private_key_bits: u32,
            active: bool,
            rotated_out_at: Option<Timestamp>,
            create_index: u64,
            modify_index: u64,
        }
        let fields: Fields = serde_json::from_value(fields)?;
        self.roots.push(CaRoot {
            id: fields.id,
            name: fields.name,
            serial_number: fields.serial_number,
            signing_key_id: fields.signing_key_id,
            external_trust_domain: fields.external_trust_domain,
            not_before_ms: unix_ms(fields.not_before).unwrap_or_default(),
            not_after_ms: unix_ms(fields.not_after).unwrap_or_default(),
            root_cert: fields.root_cert,
            intermediate_certs: fields.intermediate_certs,
            private_key_type: fields.private_key_type,
            private_key_bits: fields.private_key_bits,
            signing_key: String::new(),
            active: fields.active,
            rotated_out_at_ms: unix_ms(fields.rotated_out_at),
            create_index: fields.create_index,
            modify_index: fields.modify_index,
        });
        Ok(())
    }

    /// The CA's configuration and roots, newest root first. Returns `None` unless the snapshot has the active root's key, which
    /// is needed to issue certificates.
    pub(super) fn into_rows(mut self, left_out: &mut LeftOut) -> Option<(CaConfig, Vec<CaRoot>)> {
        let config = self.config?;
        let active = self.roots.iter_mut().find(|root| root.active)?;
        let is_of_root = |key: &&Key| {
            !key.private_key.is_empty() && key.root_cert.trim() == active.root_cert.trim()
        };
        let Some(key) = self.keys.iter().find(is_of_root) else {
            let reason = "its private key is not in the snapshot: this cluster keeps its own CA";
            left_out.add(&type_name(CA_CONFIG), reason, &config.provider);
            return None;
        };
        active.signing_key.clone_from(&key.private_key);
        self.roots
            .sort_by_key(|root| (!root.active, std::cmp::Reverse(root.create_index)));
        Some((config, self.roots))
    }
}
