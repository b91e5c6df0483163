//! The tokens, keys and certificates that rows use as variables.

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::json;

use super::template::Variables;
use crate::servers::MANAGER;
use crate::value::VALUE;

/// The agents' default token, which DNS uses. It may read the catalog.
pub(super) const DNS_TOKEN: &str = "00000000-0000-4000-8000-300000000000";

/// A token that may read about a tenth of everything.
const TEAM_TOKEN: &str = "00000000-0000-4000-8000-400000000000";

pub(super) const GOSSIP_KEY: &str = "d2lkdGgtYmVuY2htYXJrLWdvc3NpcC1rZXktMDAwMDA=";

/// Returns the variables that all datacenters share. Keys and certificates are JSON strings.
pub(super) fn variables() -> Variables {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("random numbers");
    let certificate = CertificateParams::new(["gateway.example.com".to_owned()])
        .and_then(|params| params.self_signed(&key))
        .expect("a valid name");
    Variables::from([
        ("manager", MANAGER.to_owned()),
        ("none", String::new()),
        ("dns", DNS_TOKEN.to_owned()),
        ("team", TEAM_TOKEN.to_owned()),
        ("primary-gossip-key", GOSSIP_KEY.to_owned()),
        ("value", BASE64_STANDARD.encode(VALUE)),
        ("certificate", json!(certificate.pem()).to_string()),
        ("private-key", json!(key.serialize_pem()).to_string()),
        ("public-key", json!(key.public_key_pem()).to_string()),
        ("jwt", jwt(&key.serialize_der())),
    ])
}

/// Returns a JWT that the auth methods accept.
fn jwt(private_key: &[u8]) -> String {
    let now = jiff::Timestamp::now().as_second();
    let claims = json!({"sub": "svc-1", "aud": "bench", "iat": now, "exp": now + 86_400});
    let signed = [json!({"alg": "ES256", "typ": "JWT"}), claims]
        .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");

    let random = SystemRandom::new();
    let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, private_key, &random);
    let signature = key.expect("a P-256 key").sign(&random, signed.as_bytes());
    let signature = BASE64_URL_SAFE_NO_PAD.encode(signature.expect("random numbers"));
    format!("{signed}.{signature}")
}
