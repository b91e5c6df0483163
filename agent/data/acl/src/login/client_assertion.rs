//! Client assertions: JWTs that authenticate a client to a provider (`private_key_jwt`, RFC 7523).

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::{Value, json};

use super::SigningKeyError;
use agent_types::pem;

/// Lifetime of an assertion in seconds. Assertions are used immediately.
const LIFETIME_S: u64 = 300;

/// An RSA key that signs assertions.
#[derive(Debug, Clone)]
pub struct SigningKey(Arc<RsaKeyPair>);

impl SigningKey {
    /// Reads a private key in PEM.
    pub(super) fn read(text: &str) -> Result<Self, SigningKeyError> {
        let key = PrivateKeyDer::from_pem_slice(pem::normalize(text).as_bytes());
        let key = match key {
            Ok(PrivateKeyDer::Pkcs8(key)) => RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()),
            Ok(PrivateKeyDer::Pkcs1(key)) => RsaKeyPair::from_der(key.secret_pkcs1_der()),
            Ok(_) => return Err(SigningKeyError::NotRsa),
            Err(_) => return Err(SigningKeyError::NotPem),
        };
        let key = key.map_err(|error| SigningKeyError::Rejected(error.to_string()))?;
        Ok(Self(Arc::new(key)))
    }

    /// Creates a signed assertion that authenticates the client `client_id`. `id` must be unique.
    pub(super) fn assertion(
        &self,
        client_id: &str,
        audience: &[String],
        id: &str,
        unix_s: u64,
    ) -> String {
        // Some providers reject a list, so send a single audience as a string.
        let audience = match audience {
            [only] => json!(only),
            several => json!(several),
        };
        let claims = json!({
            "iss": client_id, "sub": client_id, "aud": audience, "jti": id,
            "iat": unix_s, "exp": unix_s.saturating_add(LIFETIME_S),
        });

        let encode = |part: &Value| URL_SAFE_NO_PAD.encode(part.to_string());
        let head = json!({ "alg": "RS256", "typ": "JWT" });
        let message = format!("{}.{}", encode(&head), encode(&claims));
        let mut signature = vec![0; self.0.public().modulus_len()];
        // The RNG only protects the key against timing attacks; it does not affect the signature.
        let random = SystemRandom::new();
        self.0
            .sign(
                &RSA_PKCS1_SHA256,
                &random,
                message.as_bytes(),
                &mut signature,
            )
            .expect("the signature has the length of the key");
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

#[cfg(test)]
mod tests {
    use ring::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};

    use super::*;

    #[test]
    fn a_client_assertion_contains_the_client_id_and_is_signed_with_its_key() {
        let key = SigningKey::read(include_str!("tests/client_key.pem")).unwrap();
        let signed = key.assertion("me", &["https://corp".to_owned()], "1", 1000);
        let (message, signature) = signed.rsplit_once('.').unwrap();
        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).unwrap();
        let public = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key.0.public().as_ref());
        assert!(
            public
                .verify(message.as_bytes(), &decode(signature))
                .is_ok()
        );
        let claims = decode(message.split_once('.').unwrap().1);
        let claims: Value = serde_json::from_slice(&claims).unwrap();
        assert_eq!(
            claims,
            json!({
                "iss": "me", "sub": "me", "aud": "https://corp", "jti": "1", "iat": 1000, "exp": 1300,
            })
        );
    }

    #[test]
    fn text_without_a_pem_private_key_is_refused_as_signing_key() {
        for (text, why) in [
            ("x", "no PEM-encoded PRIVATE KEY"),
            ("", "no PEM-encoded PRIVATE KEY"),
        ] {
            let said = SigningKey::read(text).unwrap_err().to_string();
            assert!(said.contains(why), "{said}");
        }
    }
}
