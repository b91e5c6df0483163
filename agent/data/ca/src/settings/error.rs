//! Errors in the settings of the CA. The texts are Consul's where Consul has the same check.

use std::time::Duration;

use super::{LEAF_TTL_MAX, LEAF_TTL_MIN};
use agent_types::{duration, pem};

/// Why the settings of the CA are refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The settings are not a JSON object. The text is the parser's.
    #[error("error decoding config: {0}")]
    Decode(String),
    /// The settings cannot be encoded for the state store. The text is the encoder's.
    #[error("{0}")]
    Encode(String),
    /// A setting has the wrong type, or is out of range.
    #[error("error decoding config: {name} must be {wanted}, not {value}")]
    WrongType {
        /// The setting.
        name: &'static str,
        /// A description of the valid values.
        wanted: &'static str,
        /// The rejected value in JSON, or its type.
        value: String,
    },
    /// A setting is not a valid duration.
    #[error("error decoding config: {name}: {error}")]
    InvalidDuration {
        /// The setting.
        name: &'static str,
        /// The parser's error.
        error: duration::ParseError,
    },
    /// `cluster_id` has the wrong type.
    #[error("cluster_id was supplied but was not a string")]
    ClusterIdNotString,
    /// `cluster_id` cannot be parsed.
    #[error("cluster_id was supplied but was not a valid UUID")]
    ClusterIdNotUuid,
    /// `LeafCertTTL` is below the minimum that applies even with `SkipValidate`.
    #[error("leaf cert TTL must be greater or equal than 1s")]
    LeafTtlBelowOneSecond,
    /// `LeafCertTTL` is below the minimum.
    #[error(
        "leaf cert TTL must be greater or equal than {}",
        duration::print(LEAF_TTL_MIN)
    )]
    LeafTtlTooShort,
    /// `LeafCertTTL` is above the maximum.
    #[error("leaf cert TTL must be less than {}", duration::print(LEAF_TTL_MAX))]
    LeafTtlTooLong,
    /// `IntermediateCertTTL` is below the minimum.
    #[error("Intermediate Cert TTL must be greater or equal than 3h")]
    IntermediateTtlTooShort,
    /// `IntermediateCertTTL` is too short for `LeafCertTTL`.
    #[error(
        "Intermediate Cert TTL must be greater or equal than 3 * LeafCertTTL (>={}).", duration::print(*min)
    )]
    IntermediateTtlTooShortForLeaves {
        /// Three times `LeafCertTTL`.
        min: Duration,
    },
    /// The root would not outlive an intermediate certificate.
    #[error(
        "root cert TTL is set and is not greater than intermediate cert ttl. root cert ttl: {}, intermediate cert ttl: {}", duration::print(*root_ttl), duration::print(*intermediate_ttl)
    )]
    RootTtlTooShort {
        /// `RootCertTTL`.
        root_ttl: Duration,
        /// `IntermediateCertTTL`.
        intermediate_ttl: Duration,
    },
    /// `PrivateKeyType` is unknown.
    #[error("private key type must be either 'ec' or 'rsa'")]
    InvalidKeyType,
    /// `PrivateKeyBits` is invalid for an EC key.
    #[error("EC key length must be one of (224, 256, 384, 521) bits")]
    InvalidEcKeyBits,
    /// Consul supports EC keys of this length, but this version does not.
    #[error("this version supports EC keys of 256 or 384 bits, not of {0}")]
    UnsupportedEcKeyBits(u32),
    /// `PrivateKeyBits` is invalid for an RSA key.
    #[error("RSA key length must be 2048 or 4096 bits")]
    InvalidRsaKeyBits,
    /// `PrivateKeyType` asks for an RSA key.
    #[error(
        "this version cannot generate RSA keys: provide PrivateKey and RootCert, without PrivateKeyType"
    )]
    CannotGenerateRsa,
    /// `PrivateKey` cannot be parsed, or has an unsupported type.
    #[error(
        "PrivateKey: not a PEM-encoded key (PKCS #8, EC or RSA) of a type that this version can sign with"
    )]
    InvalidPrivateKey,
    /// `RootCert` is set without `PrivateKey`.
    #[error("RootCert needs the matching PrivateKey")]
    RootWithoutKey,
    /// A secondary datacenter was given its own root.
    #[error("PrivateKey and RootCert: the primary datacenter owns the root, change it there")]
    RootInSecondary,
    /// `RootCert` cannot be used.
    #[error("RootCert: {0}")]
    RootCert(RootCertError),
}

/// Why a certificate cannot be the root of the CA.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RootCertError {
    /// The PEM text is damaged or has no certificate.
    #[error(transparent)]
    InvalidPem(pem::Error),
    /// The first certificate cannot be read from the PEM text.
    #[error("not a PEM-encoded certificate")]
    NotPem,
    /// A PEM section is not an X.509 certificate.
    #[error("not a certificate")]
    NotCertificate,
    /// The basic constraints do not mark the certificate as a CA.
    #[error("not a CA certificate")]
    NotCa,
    /// The certificate's public key does not match the private key.
    #[error("the certificate does not match the PrivateKey")]
    WrongKey,
    /// The validity period has not begun.
    #[error("the certificate is not valid yet: configure it after its start date")]
    NotYetValid,
    /// The validity period is over.
    #[error("the certificate has expired")]
    Expired,
    /// The certificate has no key ID.
    #[error("the certificate has no Subject Key Identifier extension")]
    NoKeyId,
    /// The key usage does not allow signing certificates.
    #[error("the certificate's key usage lacks keyCertSign")]
    CannotSignCertificates,
    /// The name constraints exclude the certificates of the mesh.
    #[error("the certificate's name constraints must permit URIs of {trust_domain}")]
    NameConstraints {
        /// The trust domain of the CA.
        trust_domain: String,
    },
}
