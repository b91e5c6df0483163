//! The issuer of Kubernetes' ServiceAccount tokens, in the form that an auth method needs.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::Value;

// DER tags, and the object identifiers of RFC 3279 and RFC 5480.
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const NULL: u8 = 0x05;
const OID: u8 = 0x06;
const SEQUENCE: u8 = 0x30;
const RSA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01";
const EC: &[u8] = b"\x2a\x86\x48\xce\x3d\x02\x01";
const CURVES: [(&str, &[u8]); 3] = [
    ("P-256", b"\x2a\x86\x48\xce\x3d\x03\x01\x07"),
    ("P-384", b"\x2b\x81\x04\x00\x22"),
    ("P-521", b"\x2b\x81\x04\x00\x23"),
];

/// The signer of ServiceAccount tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issuer {
    /// The claim `iss`.
    pub(super) name: String,
    /// Public keys in PEM format.
    pub(super) keys: BTreeSet<String>,
}

impl Issuer {
    /// Reads the API server's OpenID configuration and key set. None without a name or a usable key.
    pub fn read(configuration: &Value, key_set: &Value) -> Option<Self> {
        let name = configuration["issuer"].as_str()?.to_owned();
        let keys: BTreeSet<_> = key_set["keys"]
            .as_array()?
            .iter()
            .filter_map(to_pem)
            .collect();
        (!keys.is_empty()).then_some(Issuer { name, keys })
    }
}

/// Converts a JSON Web Key of a type that Kubernetes signs with.
fn to_pem(key: &Value) -> Option<String> {
    let bytes = |field: &str| URL_SAFE_NO_PAD.decode(key[field].as_str()?).ok();
    let (algorithm, parameters, public_key) = match key["kty"].as_str()? {
        "RSA" => (
            RSA,
            der(NULL, &[]),
            der(
                SEQUENCE,
                &[&unsigned(&bytes("n")?), &unsigned(&bytes("e")?)],
            ),
        ),
        "EC" => {
            let (_, curve) = CURVES.into_iter().find(|(name, _)| key["crv"] == *name)?;
            let uncompressed_point = [vec![4], bytes("x")?, bytes("y")?].concat();
            (EC, der(OID, &[curve]), uncompressed_point)
        }
        _ => return None,
    };
    let algorithm = der(SEQUENCE, &[&der(OID, &[algorithm]), &parameters]);
    let info = der(
        SEQUENCE,
        &[&algorithm, &der(BIT_STRING, &[&[0], &public_key])],
    );

    let lines: Vec<_> = info.chunks(48).map(|line| STANDARD.encode(line)).collect();
    Some(format!(
        "-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----\n",
        lines.join("\n")
    ))
}

fn unsigned(number: &[u8]) -> Vec<u8> {
    let sign: &[u8] = if number.first() >= Some(&0x80) {
        &[0]
    } else {
        &[]
    };
    der(INTEGER, &[sign, number])
}

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    // Two length bytes suffice, because keys are far smaller than 64 KiB.
    let header = match content.len().to_be_bytes() {
        [.., 0, length @ ..0x80] => vec![tag, length],
        [.., 0, length] => vec![tag, 0x81, length],
        [.., high, low] => vec![tag, 0x82, high, low],
    };
    [header, content].concat()
}
