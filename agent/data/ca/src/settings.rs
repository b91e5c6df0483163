//! Settings of the CA, from the block `connect.ca_config` and from `/v1/connect/ca/configuration`. Pure.

use std::time::Duration;

use serde_json::{Map, Value};
use uuid::Uuid;

use agent_state::HIDDEN;
use agent_types::document::normalize_key;
use agent_types::duration;
use agent_types::go_bool;
use agent_types::pem;

mod error;

pub use error::{Error, RootCertError};

/// The only supported provider.
pub const PROVIDER: &str = "consul";

const HOUR: Duration = Duration::from_secs(3600);
const LEAF_TTL: Duration = HOUR.saturating_mul(72);
const LEAF_TTL_MIN: Duration = HOUR;
const LEAF_TTL_MAX: Duration = HOUR.saturating_mul(365 * 24);
const INTERMEDIATE_TTL: Duration = HOUR.saturating_mul(8760);
const INTERMEDIATE_TTL_MIN: Duration = HOUR.saturating_mul(3);
const ROOT_TTL: Duration = HOUR.saturating_mul(87_600);

/// Consul's names of the settings. Other spellings such as `leaf_cert_ttl` are accepted as well.
const NAMES: [&str; 13] = [
    "CSRMaxConcurrent",
    "CSRMaxPerSecond",
    "IntermediateCertTTL",
    "LeafCertTTL",
    "PrivateKey",
    "PrivateKeyBits",
    "PrivateKeyType",
    "RootCert",
    "RootCertTTL",
    "RotationPeriod",
    "SkipValidate",
    "cluster_id",
    STATE,
];

/// The setting whose value is reported as the provider's state. Consul's built-in provider supports it for client tests.
const STATE: &str = "test_state";

/// Settings for issuing certificates. Names and defaults are Consul's.
#[derive(Debug, Clone, PartialEq)]
pub struct Settings {
    /// Validity of leaf certificates. `LeafCertTTL`, 1h to 8760h. Default 72h.
    pub leaf_ttl: Duration,
    /// Validity of the intermediate certificates that the primary datacenter issues to secondary ones. The primary's
    /// root signs leaf certificates itself. `IntermediateCertTTL`, at least 3h and three times `LeafCertTTL`. Default
    /// 8760h.
    pub intermediate_ttl: Duration,
    /// Validity of a generated root. `RootCertTTL`, above `IntermediateCertTTL`. Default 87600h.
    pub root_ttl: Duration,
    /// Certificates that a leader signs per second; 0 means unlimited. `CSRMaxPerSecond`. Default 50.
    pub csr_max_per_second: f64,
    /// Certificates that are signed concurrently; 0 means unlimited. `CSRMaxConcurrent`. Default 0. Used only if
    /// `CSRMaxPerSecond` is 0.
    pub csr_max_concurrent: u32,
    /// Type of a generated root key. `PrivateKeyType` and `PrivateKeyBits`. Default P-256.
    pub key: KeyKind,
    /// User-provided private key, in PEM. `PrivateKey`.
    pub private_key: String,
    /// Certificate for that key, in PEM. `RootCert`.
    pub root_cert: String,
}

/// Type of the root's key. The keys that agents generate for services are always P-256.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum KeyKind {
    /// `ec`, 256
    #[default]
    P256,
    /// `ec`, 384
    P384,
}

/// Parsed settings, together with their representation in the API.
#[derive(Debug, Clone, PartialEq)]
pub struct ParsedSettings {
    /// The parsed values.
    pub settings: Settings,
    /// The settings as the API shows them: with Consul's names and with default TTLs, without the private key.
    pub shown: Map<String, Value>,
    /// Names of settings that are stored but have no effect.
    pub without_effect: Vec<String>,
}

/// Consul's name of a setting; an unknown one is returned unchanged.
pub fn name_of(key: &str) -> &str {
    let wanted = normalize_key(key);
    let known = NAMES.iter().find(|name| normalize_key(name) == wanted);
    known.copied().unwrap_or(key)
}

/// Parses settings. If the private key is `HIDDEN`, `known_key` is used.
///
/// # Errors
/// When a setting is invalid. The message is Consul's where Consul has the same check.
pub fn read(config: &Map<String, Value>, known_key: &str) -> Result<ParsedSettings, Error> {
    let mut shown = Map::new();
    for (key, value) in config.iter().filter(|(_, value)| !value.is_null()) {
        shown.insert(name_of(key).to_owned(), value.clone());
    }
    let mut private_key = text(&shown, "PrivateKey")?;
    if private_key == HIDDEN {
        known_key.clone_into(&mut private_key);
    }
    shown.remove("PrivateKey");

    let settings = Settings {
        leaf_ttl: time(&mut shown, "LeafCertTTL", LEAF_TTL)?,
        intermediate_ttl: time(&mut shown, "IntermediateCertTTL", INTERMEDIATE_TTL)?,
        root_ttl: time(&mut shown, "RootCertTTL", ROOT_TTL)?,
        csr_max_per_second: number(&shown, "CSRMaxPerSecond", 50.0)?,
        csr_max_concurrent: number(&shown, "CSRMaxConcurrent", 0.0)? as u32,
        key: key_kind(&shown)?,
        private_key: normalize_pem(&private_key),
        root_cert: root_cert(&mut shown)?,
    };

    if !is_set(&shown, "SkipValidate")? {
        check(&settings)?;
    } else if settings.leaf_ttl < Duration::from_secs(1) {
        return Err(Error::LeafTtlBelowOneSecond);
    }
    if settings.private_key.is_empty() && !settings.root_cert.is_empty() {
        return Err(Error::RootWithoutKey);
    }

    let has_no_effect = |key: &&String| *key == "RotationPeriod" || !NAMES.contains(&key.as_str());
    Ok(ParsedSettings {
        without_effect: shown.keys().filter(has_no_effect).cloned().collect(),
        settings,
        shown,
    })
}

/// The cluster ID for the trust domain of a new CA, if the settings specify one. Only the first leader of a cluster reads it.
///
/// # Errors
/// When the value is not a UUID. The message is Consul's.
pub fn cluster_id(shown: &Map<String, Value>) -> Result<Option<Uuid>, Error> {
    match shown.get("cluster_id") {
        None => Ok(None),
        Some(Value::String(id)) => Uuid::try_parse(id)
            .map(Some)
            .map_err(|_| Error::ClusterIdNotUuid),
        Some(_) => Err(Error::ClusterIdNotString),
    }
}

/// The provider's state; `None` if it has none.
pub fn state(shown: &Map<String, Value>) -> Option<&Map<String, Value>> {
    shown.get(STATE)?.as_object()
}

/// The settings as the API shows them; a private key appears as `HIDDEN`.
pub fn show(shown: &str, has_key: bool) -> Map<String, Value> {
    let mut shown: Map<String, Value> = serde_json::from_str(shown).unwrap_or_default();
    if has_key {
        shown.insert("PrivateKey".to_owned(), HIDDEN.into());
    } else if shown.get("RootCert").is_some_and(|root| root != "") {
        // Hide `RootCert` too, because a datacenter that has become a secondary no longer uses its own root.
        shown.remove("RootCert");
    }
    // Go prints maps sorted by key.
    shown.sort_keys();
    shown
}

fn check(settings: &Settings) -> Result<(), Error> {
    let Settings {
        leaf_ttl,
        intermediate_ttl,
        root_ttl,
        ..
    } = *settings;
    if leaf_ttl < LEAF_TTL_MIN {
        return Err(Error::LeafTtlTooShort);
    }
    if leaf_ttl > LEAF_TTL_MAX {
        return Err(Error::LeafTtlTooLong);
    }
    if intermediate_ttl < INTERMEDIATE_TTL_MIN {
        return Err(Error::IntermediateTtlTooShort);
    }
    if intermediate_ttl < leaf_ttl * 3 {
        return Err(Error::IntermediateTtlTooShortForLeaves { min: leaf_ttl * 3 });
    }
    if root_ttl <= intermediate_ttl {
        return Err(Error::RootTtlTooShort {
            root_ttl,
            intermediate_ttl,
        });
    }
    Ok(())
}

fn key_kind(shown: &Map<String, Value>) -> Result<KeyKind, Error> {
    let kind = text(shown, "PrivateKeyType")?;
    let bits = number(shown, "PrivateKeyBits", 0.0)? as u32;
    match (kind.as_str(), bits) {
        ("" | "ec", 0 | 256) => Ok(KeyKind::P256),
        ("" | "ec", 384) => Ok(KeyKind::P384),
        ("" | "ec", 224 | 521) => Err(Error::UnsupportedEcKeyBits(bits)),
        ("" | "ec", _) => Err(Error::InvalidEcKeyBits),
        ("rsa", 0 | 2048 | 4096) => Err(Error::CannotGenerateRsa),
        ("rsa", _) => Err(Error::InvalidRsaKeyBits),
        _ => Err(Error::InvalidKeyType),
    }
}

/// Reads `RootCert`, and strips any private key from it and from `shown`. A combined PEM file contains the key, which must not be
/// published, because anybody can read the roots without a token.
fn root_cert(shown: &mut Map<String, Value>) -> Result<String, Error> {
    let given = normalize_pem(&text(shown, "RootCert")?);
    let mut public = String::new();
    let mut is_in_key = false;
    for line in given.split_inclusive('\n') {
        if line.contains("PRIVATE KEY-----") {
            is_in_key = line.starts_with("-----BEGIN");
        } else if !is_in_key {
            public.push_str(line);
        }
    }
    if public != given {
        pem::certificates(&public)
            .map_err(|why| Error::RootCert(RootCertError::InvalidPem(why)))?;
        shown.insert("RootCert".to_owned(), public.as_str().into());
    }
    Ok(public)
}

/// Trims PEM, and ends it with one newline. Proxies get the certificate in this form.
fn normalize_pem(pem: &str) -> String {
    match pem.trim() {
        "" => String::new(),
        pem => pem::normalize(&format!("{pem}\n")),
    }
}

fn type_error(name: &'static str, value: &Value, wanted: &'static str) -> Error {
    // A list or an object may contain a private key.
    let value = match value {
        Value::Array(_) => "a list".to_owned(),
        Value::Object(_) => "an object".to_owned(),
        _ => value.to_string(),
    };
    Error::WrongType {
        name,
        wanted,
        value,
    }
}

fn text(shown: &Map<String, Value>, name: &'static str) -> Result<String, Error> {
    match shown.get(name) {
        None => Ok(String::new()),
        Some(Value::String(text)) => Ok(text.clone()),
        Some(other) => Err(type_error(name, other, "a string")),
    }
}

fn is_set(shown: &Map<String, Value>, name: &'static str) -> Result<bool, Error> {
    match shown.get(name) {
        None => Ok(false),
        Some(Value::Bool(is)) => Ok(*is),
        Some(Value::String(text)) if go_bool::parse(text).is_some() => {
            Ok(go_bool::parse(text) == Some(true))
        }
        Some(other) => Err(type_error(name, other, "true or false")),
    }
}

/// Reads a non-negative number, which may be given as a string.
fn number(shown: &Map<String, Value>, name: &'static str, default: f64) -> Result<f64, Error> {
    let Some(value) = shown.get(name) else {
        return Ok(default);
    };
    let found = match value {
        Value::Number(number) => number.as_f64(),
        Value::String(text) => text.parse().ok(),
        _ => None,
    };
    found
        .filter(|number| (0.0..=f64::from(u32::MAX)).contains(number))
        .ok_or_else(|| type_error(name, value, "a number from 0 to 4294967295"))
}

/// Reads a Go duration or a number of nanoseconds. If the setting is missing, its default is added to `shown`.
fn time(
    shown: &mut Map<String, Value>,
    name: &'static str,
    default: Duration,
) -> Result<Duration, Error> {
    let wanted = "a duration such as \"72h\"";
    let Some(value) = shown.get(name) else {
        let hours = default.as_secs() / HOUR.as_secs();
        shown.insert(name.to_owned(), format!("{hours}h").into());
        return Ok(default);
    };
    match value {
        Value::String(text) => {
            duration::parse(text).map_err(|error| Error::InvalidDuration { name, error })
        }
        Value::Number(number) => number
            .as_u64()
            .filter(|nanos| i64::try_from(*nanos).is_ok())
            .map(Duration::from_nanos)
            .ok_or_else(|| type_error(name, value, wanted)),
        other => Err(type_error(name, other, wanted)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(value: Value) -> Result<ParsedSettings, Error> {
        let Value::Object(map) = value else {
            panic!("expected a JSON object")
        };
        read(&map, "KNOWN")
    }

    #[test]
    fn settings_are_accepted_in_camel_case_and_snake_case_and_shown_with_defaults() {
        let found =
            parse(json!({"leaf_cert_ttl": "2h", "CSRMaxPerSecond": "10", "Vault": 1})).unwrap();
        assert_eq!(found.settings.leaf_ttl, HOUR * 2);
        assert_eq!(found.settings.csr_max_per_second, 10.0);
        assert_eq!(found.settings.root_ttl, HOUR * 87_600);
        assert_eq!(
            Value::Object(found.shown),
            json!({"LeafCertTTL": "2h", "CSRMaxPerSecond": "10", "Vault": 1,
                   "IntermediateCertTTL": "8760h", "RootCertTTL": "87600h"})
        );
        assert_eq!(found.without_effect, ["Vault"]);
        let id = json!({"cluster_id": Uuid::from_u128(7), "test_state": {"a": "b"}});
        let found = parse(id).unwrap();
        assert_eq!(cluster_id(&found.shown), Ok(Some(Uuid::from_u128(7))));
        assert_eq!(state(&found.shown).unwrap()["a"], "b");
        assert!(found.without_effect.is_empty());
        let nanos = parse(json!({"LeafCertTTL": 7_200_000_000_000_u64})).unwrap();
        assert_eq!(nanos.settings.leaf_ttl, HOUR * 2);
    }

    #[test]
    fn private_key_is_shown_as_hidden_and_writing_hidden_back_keeps_the_key() {
        let found = parse(json!({"private_key": " KEY\n\n"})).unwrap();
        assert_eq!(found.settings.private_key, "KEY\n");
        assert_eq!(found.shown.get("PrivateKey"), None);
        let found = parse(json!({"PrivateKey": "hidden"})).unwrap();
        assert_eq!(found.settings.private_key, "KNOWN\n");
        assert_eq!(show("{}", true)["PrivateKey"], "hidden");
        assert!(show("{}", false).is_empty());
    }

    #[test]
    fn invalid_settings_are_rejected_with_the_reason() {
        for (value, wanted) in [
            (
                json!({"LeafCertTTL": "30m"}),
                "leaf cert TTL must be greater or equal than 1h0m0s",
            ),
            (
                json!({"LeafCertTTL": "9000h"}),
                "leaf cert TTL must be less than 8760h0m0s",
            ),
            (
                json!({"IntermediateCertTTL": "2h"}),
                "Intermediate Cert TTL must be greater or equal than 3h",
            ),
            (
                json!({"IntermediateCertTTL": "200h"}),
                "Intermediate Cert TTL must be greater or equal than 3 * LeafCertTTL (>=216h0m0s).",
            ),
            (
                json!({"RootCertTTL": "8760h"}),
                "root cert TTL is set and is not greater than intermediate cert ttl. root cert ttl: 8760h0m0s, intermediate cert ttl: 8760h0m0s",
            ),
            (
                json!({"PrivateKeyType": "dsa"}),
                "private key type must be either 'ec' or 'rsa'",
            ),
            (
                json!({"PrivateKeyBits": 7}),
                "EC key length must be one of (224, 256, 384, 521) bits",
            ),
            (
                json!({"PrivateKeyBits": 521}),
                "this version supports EC keys of 256 or 384 bits, not of 521",
            ),
            (
                json!({"PrivateKeyType": "rsa", "PrivateKeyBits": 3}),
                "RSA key length must be 2048 or 4096 bits",
            ),
            (
                json!({"LeafCertTTL": "x"}),
                "error decoding config: LeafCertTTL: time: invalid duration \"x\"",
            ),
            (
                json!({"LeafCertTTL": []}),
                "error decoding config: LeafCertTTL must be a duration such as \"72h\", not a list",
            ),
            (
                json!({"PrivateKey": 5}),
                "error decoding config: PrivateKey must be a string, not 5",
            ),
            (
                json!({"CSRMaxPerSecond": -1}),
                "error decoding config: CSRMaxPerSecond must be a number from 0 to 4294967295, not -1",
            ),
            (
                json!({"RootCert": "x"}),
                "RootCert needs the matching PrivateKey",
            ),
        ] {
            assert_eq!(
                parse(value.clone()).unwrap_err().to_string(),
                wanted,
                "{value}"
            );
        }
        let short = json!({"LeafCertTTL": "5s", "SkipValidate": true});
        assert_eq!(
            parse(short).unwrap().settings.leaf_ttl,
            Duration::from_secs(5)
        );
    }
}
