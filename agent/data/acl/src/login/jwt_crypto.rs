//! Signature verification for the JWT library, with ring.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::signature::{Error, Verifier};
use jsonwebtoken::{Algorithm as LibraryAlgorithm, DecodingKey, DecodingKeyKind};
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, VerificationAlgorithm};

/// An asymmetric signature algorithm of JWTs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    /// An algorithm that the JWT library supports.
    Library(LibraryAlgorithm),
    /// ECDSA with P-521.
    Es512,
}

impl Algorithm {
    /// The names of all algorithms.
    pub(super) const NAMES: [&str; 10] = [
        "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA",
    ];

    /// The algorithm with this name.
    pub(super) fn named(name: &str) -> Option<Self> {
        if name == "ES512" {
            return Some(Self::Es512);
        }
        let known = name.parse().ok().filter(|known| verify(*known).is_some());
        known.map(Self::Library)
    }
}

impl std::fmt::Display for Algorithm {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Library(algorithm) => write!(f, "{algorithm:?}"),
            Self::Es512 => f.write_str("ES512"),
        }
    }
}

static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: verifier,
    // The key utilities are only needed to create key sets, which this crate does not do.
    key_utils: KeyUtils::new_unimplemented(),
};

/// Installs ring as the crypto provider of the JWT library. Further calls have no effect.
pub(super) fn install() {
    let _ = RING.install_default();
}

enum Verify {
    Rsa(&'static RsaParameters),
    Point(&'static dyn VerificationAlgorithm),
}

/// Returns ring's verifier for an algorithm, or `None` for symmetric algorithms.
fn verify(algorithm: LibraryAlgorithm) -> Option<Verify> {
    Some(match algorithm {
        LibraryAlgorithm::RS256 => Verify::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
        LibraryAlgorithm::RS384 => Verify::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
        LibraryAlgorithm::RS512 => Verify::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
        LibraryAlgorithm::PS256 => Verify::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
        LibraryAlgorithm::PS384 => Verify::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
        LibraryAlgorithm::PS512 => Verify::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
        LibraryAlgorithm::ES256 => Verify::Point(&signature::ECDSA_P256_SHA256_FIXED),
        LibraryAlgorithm::ES384 => Verify::Point(&signature::ECDSA_P384_SHA384_FIXED),
        LibraryAlgorithm::EdDSA => Verify::Point(&signature::ED25519),
        _ => return None,
    })
}

fn verifier(algorithm: &LibraryAlgorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>> {
    if key.family() != algorithm.family() {
        return Err(ErrorKind::InvalidAlgorithm.into());
    }
    let verify = verify(*algorithm).ok_or(ErrorKind::UnsupportedAlgorithm)?;
    Ok(Box::new(RingVerifier {
        algorithm: *algorithm,
        verify,
        key: key.clone(),
    }))
}

struct RingVerifier {
    algorithm: LibraryAlgorithm,
    verify: Verify,
    key: DecodingKey,
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> LibraryAlgorithm {
        self.algorithm
    }
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signed: &Vec<u8>) -> std::result::Result<(), Error> {
        let verified = match (&self.verify, self.key.kind()) {
            (Verify::Rsa(parameters), DecodingKeyKind::RsaModulusExponent { n, e }) => {
                let n = without_zeros(n);
                let e = without_zeros(e);
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signed)
            }
            (Verify::Point(algorithm), DecodingKeyKind::SecretOrDer(point)) => {
                signature::UnparsedPublicKey::new(*algorithm, point).verify(message, signed)
            }
            _ => return Err(Error::new()),
        };
        verified.map_err(|_| Error::new())
    }
}

/// Removes the leading zeros that DER adds and ring refuses.
fn without_zeros(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    &number[zeros..]
}
