//! Errors in the configuration of an auth method.

use super::auth_method_config::KEYS_MAX;
use super::{Algorithm, InterpolationError};
use agent_state::AclMethod;
use agent_types::{duration, pem};

/// Why the configuration of an auth method is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The configuration is not a JSON object. The text is the parser's.
    #[error("Config: {0}")]
    NotJson(String),
    /// The type of the auth method is not supported.
    #[error("Type should be one of: [jwt kubernetes oidc]; {0:?} is not supported")]
    UnknownType(String),
    /// A key does not exist for this type of auth method.
    #[error("Config.{key} is not a valid setting for an auth method of type {kind:?}")]
    UnknownKey {
        /// The key in the configuration.
        key: String,
        /// The type of the auth method.
        kind: String,
    },
    /// This key is missing or empty.
    #[error("Config.{0} is required")]
    Missing(&'static str),
    /// A value has the wrong JSON type.
    #[error("Config.{key} must be {wanted}")]
    WrongType {
        /// The key in the configuration.
        key: &'static str,
        /// A description of the valid values.
        wanted: &'static str,
    },
    /// A key has no effect without another key.
    #[error("Config.{key} requires {other}, which is not set")]
    Requires {
        /// The key in the configuration.
        key: &'static str,
        /// The missing key.
        other: &'static str,
    },
    /// This key needs namespaces.
    #[error("Config.{0}: Namespaces are a Consul Enterprise feature")]
    Namespaces(&'static str),
    /// A URL or its CA certificates cannot be used.
    #[error("Config.{key}: {error}")]
    Endpoint {
        /// The key in the configuration.
        key: &'static str,
        /// The cause.
        error: EndpointError,
    },
    /// There is no source of public keys, or more than one.
    #[error(
        "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\""
    )]
    NotOneKeySource,
    /// The number of static keys exceeds the maximum.
    #[error("Config.JWTValidationPubKeys has {0} keys; the maximum is {KEYS_MAX}")]
    TooManyPublicKeys(usize),
    /// A static key cannot be used.
    #[error("Config.JWTValidationPubKeys contains a key that cannot be used: {0}")]
    PublicKey(PublicKeyError),
    /// This signature algorithm is not supported.
    #[error(
        "Config.JWTSupportedAlgs: {0:?} is not one of {known}", known = Algorithm::NAMES.join(", ")
    )]
    UnknownAlgorithm(String),
    /// The claim mappings under this key are not an object of strings.
    #[error("Config.{0} must map claims to strings")]
    InvalidMappings(&'static str),
    /// A claim is mapped to an invalid field name.
    #[error(
        "Config.{key} maps claim {claim:?} to {field:?}: names may only contain letters, digits, '_' and '-'"
    )]
    InvalidFieldName {
        /// The key in the configuration.
        key: &'static str,
        /// The claim.
        claim: String,
        /// The field name.
        field: String,
    },
    /// Two claims are mapped to the same field.
    #[error("Config.{key} maps two claims to {field:?}")]
    DuplicateField {
        /// The key in the configuration.
        key: &'static str,
        /// The field name.
        field: String,
    },
    /// A string is not a valid duration.
    #[error("Config.{key}: {error}")]
    InvalidDuration {
        /// The key in the configuration.
        key: &'static str,
        /// The parser's error.
        error: duration::ParseError,
    },
    /// A duration is a number without a unit. It would be read as nanoseconds, which is probably not intended.
    #[error(
        "Config.{key}: {number} has no unit and would be read as nanoseconds; add a unit, as in \"30s\""
    )]
    DurationWithoutUnit {
        /// The key in the configuration.
        key: &'static str,
        /// The value.
        number: serde_json::Number,
    },
    /// The token for TokenReview requests is malformed.
    #[error("Config.ServiceAccountJWT is not a JWT: expected three parts separated by dots")]
    InvalidServiceAccountJwt,
    /// No redirect URI is allowed.
    #[error(
        "Config.AllowedRedirectURIs is required: the web interface needs https://HOST:PORT/ui/oidc/callback, and the CLI http://localhost:8550/oidc/callback"
    )]
    NoRedirectUris,
    /// This redirect URI cannot be parsed.
    #[error("Config.AllowedRedirectURIs: {0:?} is not a valid URL")]
    InvalidRedirectUri(String),
    /// The client cannot authenticate to the provider.
    #[error("Config.OIDCClientSecret or Config.OIDCClientAssertion is required")]
    NoClientProof,
    /// The client has both a secret and a key for assertions.
    #[error(
        "Config.OIDCClientSecret and Config.OIDCClientAssertion are mutually exclusive: set only one of them"
    )]
    TwoClientProofs,
    /// The key for client assertions cannot be used.
    #[error("Config.OIDCClientAssertion.PrivateKey.PemKey contains no usable RSA key: {0}")]
    SigningKey(SigningKeyError),
    /// This algorithm is not supported for client assertions.
    #[error("Config.OIDCClientAssertion.KeyAlgorithm: {0:?} is not RS256")]
    UnknownAssertionAlgorithm(String),
    /// The format of token names cannot be parsed.
    #[error("{key}: {0}", key = AclMethod::TOKEN_NAME_FORMAT)]
    InvalidTokenNameFormat(InterpolationError),
    /// The format of token names uses a variable that the auth method does not have.
    #[error(
        "{}: unknown variable {name}; available: {}", AclMethod::TOKEN_NAME_FORMAT, available.join(", ")
    )]
    UnknownTokenNameVariable {
        /// The variable.
        name: String,
        /// The variables of the auth method.
        available: Vec<String>,
    },
}

/// Why an endpoint cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EndpointError {
    /// The URL cannot be parsed.
    #[error("the value is not a valid URL: {0}")]
    InvalidUrl(url::ParseError),
    /// The scheme of this URL is not allowed.
    #[error("{0:?} must be an https URL: without TLS, an attacker could spoof the response")]
    NotHttps(String),
    /// This URL uses plain HTTP to another machine, which the server's configuration does not allow.
    #[error(
        "{0:?} must be an https URL, because an attacker who spoofs the response could log in; to allow http, set acl.enable_insecure_jwks = true on the servers"
    )]
    Insecure(String),
    /// The URL has a user name or a password.
    #[error("the URL must not contain credentials, because they would not be sent")]
    Credentials,
    /// The CA certificates are invalid.
    #[error(transparent)]
    Authorities(#[from] pem::AuthoritiesError),
}

/// Why a PEM text has no public key that can verify JWTs.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PublicKeyError {
    /// The text has neither a public key nor a certificate.
    #[error("no PEM-encoded PUBLIC KEY found")]
    NotPem,
    /// The public key cannot be parsed.
    #[error("invalid public key")]
    InvalidKey,
    /// The certificate cannot be parsed.
    #[error("invalid certificate")]
    InvalidCertificate,
    /// The type of the key is not supported.
    #[error("the key type must be RSA, P-256, P-384, P-521 or Ed25519")]
    UnsupportedType,
}

/// Why a PEM text has no private key that can sign client assertions.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SigningKeyError {
    /// The text has no private key.
    #[error("no PEM-encoded PRIVATE KEY found")]
    NotPem,
    /// The key has another type.
    #[error("the key is not an RSA key")]
    NotRsa,
    /// The cryptography library rejects the key with this text.
    #[error("{0}")]
    Rejected(String),
}
