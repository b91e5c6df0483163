//! Block `connect`: the service mesh. Pure.

use super::Error;
use super::build::invalid;
use super::layer::{ConnectLayer, Layer};
use agent_acl::DefaultPolicy;
use agent_ca as ca;
use agent_ca::settings::{self, PROVIDER, ParsedSettings};

/// Settings of the service mesh.
#[derive(Debug, Clone, PartialEq)]
pub struct Connect {
    /// Whether the service mesh, and with it the CA, is enabled. Default true.
    pub enabled: bool,
    /// Initial settings of the CA, from the block `ca_config`. Its keys may be spelled like `LeafCertTTL` or `leaf_cert_ttl`. The
    /// first leader of a cluster writes the settings into the replicated state; after that, change them with `connect ca
    /// set-config`. Key `ca_provider` must be `consul`.
    pub ca: ParsedSettings,
}

/// Validates the block `connect`.
///
/// # Errors
/// An unsupported provider, or invalid settings.
pub(super) fn check(
    layer: &ConnectLayer,
    is_secondary: bool,
    warnings: &mut Vec<String>,
) -> Result<Connect, Error> {
    let provider = layer.ca_provider.as_deref().unwrap_or("");
    if !matches!(provider, "" | PROVIDER) {
        return invalid(format!(
            "connect.ca_provider cannot be {provider:?}: this version supports the provider \"consul\" only"
        ));
    }
    let error = |text: String| Error::Invalid(format!("connect.ca_config: {text}"));
    let parsed =
        settings::read(&layer.ca_config.0, "").map_err(|source| error(source.to_string()))?;
    settings::cluster_id(&parsed.shown).map_err(|source| error(source.to_string()))?;
    ca::validate_user_provided(&parsed.settings).map_err(|source| error(source.to_string()))?;
    if is_secondary && !parsed.settings.private_key.is_empty() {
        return invalid(
            "connect.ca_config: private_key and root_cert can only be set in primary_datacenter, because a secondary datacenter uses the primary's root CA",
        );
    }
    for name in &parsed.without_effect {
        warnings.push(format!(
            "connect.ca_config.{name} has no effect here: this version does not support it"
        ));
    }
    Ok(Connect {
        enabled: layer.enabled.unwrap_or(true),
        ca: parsed,
    })
}

/// The value of `default_intention_policy`.
pub(super) fn intention_policy(layer: &Layer) -> Result<Option<DefaultPolicy>, Error> {
    match layer.default_intention_policy.as_deref().unwrap_or("") {
        "" => Ok(None),
        "allow" => Ok(Some(DefaultPolicy::Allow)),
        "deny" => Ok(Some(DefaultPolicy::Deny)),
        other => invalid(format!(
            "default_intention_policy cannot be {other:?}: must be \"allow\" or \"deny\""
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::{Loaded, testing::load_text};
    use super::*;

    fn loaded(block: &str) -> Result<Loaded, Error> {
        let text = format!("data_dir = \"/d\"\nbind_addr = \"127.0.0.1\"\n{block}");
        load_text("a.hcl", &text)
    }

    #[test]
    fn mesh_is_enabled_by_default_with_the_same_ca_settings_as_consul() {
        let Loaded { config, warnings } = loaded("").unwrap();
        assert!(config.connect.enabled && warnings.is_empty());
        let settings = &config.connect.ca.settings;
        assert_eq!(settings.leaf_ttl, Duration::from_secs(72 * 3600));
        assert_eq!(settings.csr_max_per_second, 50.0);
        let block = r#"
            connect {
              enabled = false
              ca_provider = "consul"
              enable_serverless_plugin = true
              ca_config {
                leaf_cert_ttl = "24h"
                RootCertTTL = "90000h"
                csr_max_per_second = 7
                rotation_period = "2160h"
              }
            }
            connect { ca_config { LeafCertTTL = "48h" } }"#;
        // A block that occurs twice in one file is an error, as for other blocks.
        assert!(loaded(block).is_err());
        let once = block.rsplit_once("connect {").unwrap().0;
        let Loaded { config, warnings } = loaded(once).unwrap();
        assert!(!config.connect.enabled);
        let settings = &config.connect.ca.settings;
        assert_eq!(settings.leaf_ttl, Duration::from_secs(24 * 3600));
        assert_eq!(settings.root_ttl, Duration::from_secs(90_000 * 3600));
        assert_eq!(settings.csr_max_per_second, 7.0);
        let named = [
            "connect.enable_serverless_plugin",
            "connect.ca_config.RotationPeriod",
        ];
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        for (warning, name) in warnings.iter().zip(named) {
            assert!(warning.contains(name), "{warning}");
        }
    }

    #[test]
    fn user_provided_root_is_refused_in_a_secondary_datacenter() {
        let key = include_str!("../../../data/ca/src/tests/own-ca.key").replace('\n', "\\n");
        let block = format!("connect {{ ca_config {{ private_key = \"{key}\" }} }}");
        assert!(loaded(&block).is_ok());
        let refused = loaded(&format!("{block} primary_datacenter = \"dc9\""));
        let refused = refused.unwrap_err().to_string();
        assert!(
            refused.contains("can only be set in primary_datacenter"),
            "{refused}"
        );
    }

    #[test]
    fn invalid_ca_settings_are_refused_at_start() {
        for (block, wanted) in [
            (
                r#"connect { ca_provider = "vault" }"#,
                "connect.ca_provider cannot be \"vault\": this version supports the provider \"consul\" only",
            ),
            (
                r#"connect { ca_config { leaf_cert_ttl = "5m" } }"#,
                "connect.ca_config: leaf cert TTL must be greater or equal than 1h0m0s",
            ),
            (
                r#"connect { ca_config { cluster_id = "x" } }"#,
                "connect.ca_config: cluster_id was supplied but was not a valid UUID",
            ),
            (
                r#"connect { ca_config { private_key = "x" } }"#,
                "connect.ca_config: PrivateKey: not a PEM-encoded key (PKCS #8, EC or RSA) of a type that this version can sign with",
            ),
        ] {
            assert_eq!(loaded(block).unwrap_err().message(), wanted, "{block}");
        }
    }
}
