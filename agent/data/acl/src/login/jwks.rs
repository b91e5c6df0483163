//! Public keys for JWTs, from PEM or a JSON Web Key Set (RFC 7517).

use jsonwebtoken::DecodingKey;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use serde_json::Value;
use x509_parser::prelude::{FromDer as _, X509Certificate};
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

use super::{Algorithm, Error, ProviderError, PublicKeyError, es512};
use agent_types::pem;

/// Maximum number of keys read from a key set. Issuers publish two or three, and a login may have to try each key.
const KEYS_MAX: usize = 64;

/// Object identifier of Ed25519: RFC 8410.
const ED25519: &str = "1.3.101.112";

/// A public key.
#[derive(Debug, Clone)]
pub struct Key {
    /// Key id (`kid`).
    id: Option<String>,
    /// The only algorithm that the key may be used with.
    algorithm: Option<Algorithm>,
    key: Material,
}

/// A key in the form that its algorithm needs.
#[derive(Debug, Clone)]
pub(super) enum Material {
    Library(DecodingKey),
    P521(es512::Key),
}

impl Key {
    /// Whether the key matches the algorithm and key id in a JWT's header.
    pub(super) fn fits(&self, algorithm: Algorithm, id: Option<&str>) -> bool {
        let same_id = match (&self.id, id) {
            (Some(own), Some(wanted)) => own == wanted,
            _ => true,
        };
        let same_family = match (&self.key, algorithm) {
            (Material::Library(key), Algorithm::Library(named)) => key.family() == named.family(),
            (Material::P521(_), Algorithm::Es512) => true,
            _ => false,
        };
        same_id && same_family && self.algorithm.is_none_or(|only| only == algorithm)
    }

    pub(super) fn material(&self) -> &Material {
        &self.key
    }
}

/// Parses a public key, or the key of a certificate, in PEM.
pub(super) fn parse_pem(pem: &str) -> Result<Key, PublicKeyError> {
    let pem = pem::normalize(pem);
    let bytes = pem.as_bytes();
    let key = if let Ok(der) = SubjectPublicKeyInfoDer::from_pem_slice(bytes) {
        let info = SubjectPublicKeyInfo::from_der(&der);
        let (_, info) = info.map_err(|_| PublicKeyError::InvalidKey)?;
        of_info(&info)
    } else if let Ok(der) = CertificateDer::from_pem_slice(bytes) {
        let cert = X509Certificate::from_der(&der);
        let (_, cert) = cert.map_err(|_| PublicKeyError::InvalidCertificate)?;
        of_info(cert.public_key())
    } else {
        return Err(PublicKeyError::NotPem);
    };
    let key = key.ok_or(PublicKeyError::UnsupportedType)?;
    Ok(Key {
        id: None,
        algorithm: None,
        key,
    })
}

/// Converts an X.509 public key. `None` if its type is not supported.
fn of_info(info: &SubjectPublicKeyInfo<'_>) -> Option<Material> {
    let raw = info.subject_public_key.data.as_ref();
    let key = match info.parsed().ok()? {
        PublicKey::RSA(key) => Some(DecodingKey::from_rsa_raw_components(
            key.modulus,
            key.exponent,
        )),
        // An uncompressed P-256 or P-384 point: a tag byte and two coordinates of 32 or 48 bytes.
        PublicKey::EC(_) if matches!(raw.len(), 65 | 97) => Some(DecodingKey::from_ec_der(raw)),
        PublicKey::EC(_) => return es512::Key::of_point(raw).map(Material::P521),
        PublicKey::Unknown(_) if info.algorithm.algorithm.to_id_string() == ED25519 => {
            (raw.len() == 32).then(|| DecodingKey::from_ed_der(raw))
        }
        _ => None,
    };
    key.map(Material::Library)
}

/// Parses a key set. Keys that cannot verify signatures are skipped.
///
/// # Errors
/// When the text is not a key set, or has no usable key.
pub fn parse_jwks(bytes: &[u8]) -> Result<Vec<Key>, Error> {
    let set: Value = serde_json::from_slice(bytes)
        .map_err(|error| ProviderError::InvalidKeySet(error.to_string()))?;
    let Some(list) = set.get("keys").and_then(Value::as_array) else {
        return Err(ProviderError::NoKeyList.into());
    };
    let found = list.iter().filter_map(of_jwk).take(KEYS_MAX);
    let found: Vec<_> = found.collect();
    if found.is_empty() {
        Err(ProviderError::NoUsableKey.into())
    } else {
        Ok(found)
    }
}

fn of_jwk(value: &Value) -> Option<Key> {
    let mut fields = value.as_object()?.clone();
    // As in Consul, treat empty fields as absent.
    fields.retain(|_, field| field.as_str() != Some(""));
    // Parse `alg` separately, because the library rejects keys with an algorithm that it does not know.
    let algorithm = match fields.remove("alg") {
        None | Some(Value::Null) => None,
        Some(name) => Some(Algorithm::named(name.as_str()?)?),
    };

    let jwk: Jwk = serde_json::from_value(Value::Object(fields)).ok()?;
    let common = &jwk.common;
    let to_sign = common.public_key_use.as_ref();
    let to_verify = common.key_operations.as_ref();
    if to_sign.is_some_and(|of| *of != PublicKeyUse::Signature)
        || to_verify.is_some_and(|all| !all.contains(&KeyOperations::Verify))
    {
        return None;
    }

    let library = || DecodingKey::from_jwk(&jwk).ok().map(Material::Library);
    let key = match &jwk.algorithm {
        AlgorithmParameters::RSA(_) => library(),
        AlgorithmParameters::EllipticCurve(key) => match key.curve {
            EllipticCurve::P256 | EllipticCurve::P384 => library(),
            EllipticCurve::P521 => es512::Key::of_jwk(value).map(Material::P521),
            _ => None,
        },
        AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => library(),
        // Skip symmetric keys: anyone who can read the key set could sign tokens with them.
        _ => None,
    };
    Some(Key {
        id: common.key_id.clone(),
        algorithm,
        key: key?,
    })
}
