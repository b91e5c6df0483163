//! Reads private keys that sign certificates, in each PEM format that OpenSSL and Consul write.

use rcgen::KeyPair;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use super::pem;

/// Reads a private key in PKCS #8, SEC 1 (EC) or PKCS #1 (RSA) format. `None` if the text has no key of a type that can sign.
pub fn read(text: &str) -> Option<KeyPair> {
    let pkcs8 = match PrivateKeyDer::from_pem_slice(pem::normalize(text).as_bytes()).ok()? {
        PrivateKeyDer::Pkcs8(key) => return KeyPair::try_from(&key).ok(),
        PrivateKeyDer::Sec1(key) => vec![
            to_pkcs8(&EC_P256, key.secret_sec1_der()),
            to_pkcs8(&EC_P384, key.secret_sec1_der()),
        ],
        PrivateKeyDer::Pkcs1(key) => vec![to_pkcs8(&RSA, key.secret_pkcs1_der())],
        _ => return None,
    };
    pkcs8
        .into_iter()
        .find_map(|der| KeyPair::try_from(&PrivatePkcs8KeyDer::from(der)).ok())
}

/// DER-encoded algorithm identifiers: `ecPublicKey` with its curve, and `rsaEncryption`.
const EC_P256: [u8; 21] = [
    0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a, 0x86, 0x48,
    0xce, 0x3d, 0x03, 0x01, 0x07,
];
const EC_P384: [u8; 18] = [
    0x30, 0x10, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x05, 0x2b, 0x81, 0x04,
    0x00, 0x22,
];
const RSA: [u8; 15] = [
    0x30, 0x0d, 0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01, 0x05, 0x00,
];

/// Wraps a key in PKCS #8 (RFC 5958), the only format that ring reads.
fn to_pkcs8(kind: &[u8], key: &[u8]) -> Vec<u8> {
    const VERSION: [u8; 3] = [0x02, 0x01, 0x00];
    der_element(
        0x30,
        &[&VERSION[..], kind, &der_element(0x04, key)].concat(),
    )
}

/// Encodes a DER element.
pub(super) fn der_element(tag: u8, value: &[u8]) -> Vec<u8> {
    let length = value.len().to_be_bytes();
    let significant = length.iter().position(|byte| *byte != 0).unwrap_or(7);
    let length = &length[significant..];
    let mut der = vec![tag];
    if value.len() >= 128 {
        der.push(0x80 | length.len() as u8);
    }
    der.extend_from_slice(length);
    der.extend_from_slice(value);
    der
}
