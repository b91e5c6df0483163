//! ES512 keys and signatures (RFC 7518, section 3.4), which neither ring nor the JWT library supports.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use p521::ecdsa::signature::Verifier as _;
use p521::ecdsa::{Signature, VerifyingKey};
use serde_json::Value;

/// Length of a coordinate in bytes.
const COORDINATE_BYTES: usize = 66;

/// A public key on the curve P-521.
#[derive(Debug, Clone)]
pub(super) struct Key(Box<[u8]>);

impl Key {
    /// The key with this point in SEC1 form.
    pub(super) fn of_point(point: &[u8]) -> Option<Self> {
        VerifyingKey::from_sec1_bytes(point).ok()?;
        Some(Self(point.into()))
    }

    /// Parses a JSON Web Key. Some issuers omit the leading zeros of coordinates.
    pub(super) fn of_jwk(jwk: &Value) -> Option<Self> {
        let mut point = vec![4];
        for name in ["x", "y"] {
            let coordinate = URL_SAFE_NO_PAD.decode(jwk[name].as_str()?).ok()?;
            let zeros = COORDINATE_BYTES.checked_sub(coordinate.len())?;
            point.extend(std::iter::repeat_n(0, zeros).chain(coordinate));
        }
        Self::of_point(&point)
    }

    /// The payload of a JWT, if this key has signed it.
    pub(super) fn verified_payload(&self, bearer: &str) -> Option<Vec<u8>> {
        let (signed, signature) = bearer.rsplit_once('.')?;
        let signature = Signature::from_slice(&URL_SAFE_NO_PAD.decode(signature).ok()?).ok()?;
        let key = VerifyingKey::from_sec1_bytes(&self.0).ok()?;
        key.verify(signed.as_bytes(), &signature).ok()?;
        URL_SAFE_NO_PAD.decode(signed.split_once('.')?.1).ok()
    }
}
