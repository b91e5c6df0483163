//! Errors of a login.

use super::{Algorithm, BEARER_BYTES_MAX, EndpointError};

/// A login error, classified by the party that caused it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bearer token does not prove an identity.
    #[error(transparent)]
    Bearer(#[from] BearerError),
    /// A response of the issuer is invalid.
    #[error(transparent)]
    Provider(#[from] ProviderError),
}

/// Why a bearer token does not prove an identity.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BearerError {
    /// The token exceeds the size limit.
    #[error("the token is longer than {BEARER_BYTES_MAX} bytes")]
    TooLong,
    /// The token does not have the structure of a JWT.
    #[error("the token is not a JWT: expected three parts separated by dots")]
    NotThreeParts,
    /// The header is not JSON in base64.
    #[error("the token is not a JWT: its header cannot be parsed")]
    InvalidHeader,
    /// The header lists extensions that a verifier must understand.
    #[error("the token requires an unsupported extension (crit)")]
    CriticalExtension,
    /// The auth method does not accept the signature algorithm.
    #[error(
        "the token is signed with {found:?}, but the auth method only accepts {}",
        list(accepted)
    )]
    WrongAlgorithm {
        /// The algorithm in the header.
        found: String,
        /// The algorithms of the auth method.
        accepted: Vec<Algorithm>,
    },
    /// The signature or the claims cannot be parsed. The text is the parser's.
    #[error("it cannot be parsed: {0}")]
    Malformed(String),
    /// The auth method does not accept the issuer.
    #[error("the token's issuer is {found:?}, but the auth method only accepts {accepted:?}")]
    WrongIssuer {
        /// The claim `iss`.
        found: String,
        /// The required issuer.
        accepted: String,
    },
    /// The token has these audiences, but the auth method accepts only tokens without one.
    #[error(
        "the token has the audience {0:?}, but the auth method has no BoundAudiences: add the audience there if it is meant for this cluster"
    )]
    UnexpectedAudience(Vec<String>),
    /// The auth method accepts none of the audiences.
    #[error("the token's audience is {found:?}, but the auth method only accepts {accepted:?}")]
    WrongAudience {
        /// The claim `aud`.
        found: Vec<String>,
        /// The audiences of the auth method.
        accepted: Vec<String>,
    },
    /// This time claim is not a number.
    #[error("the token's claim {0:?} is not a timestamp")]
    NotTimestamp(&'static str),
    /// The token has no validity period.
    #[error("the token has no time claim (iat, nbf, exp)")]
    NoTimeClaim,
    /// The validity period is over.
    #[error("it expired {seconds} s ago")]
    Expired {
        /// Time since the expiry.
        seconds: i64,
    },
    /// The validity period has not begun.
    #[error("the token is not valid until {seconds} s from now")]
    NotYetValid {
        /// Time until the token becomes valid.
        seconds: i64,
    },
    /// The claim `iat` is in the future.
    #[error("the token's issue time (iat) is {seconds} s in the future")]
    IssuedInFuture {
        /// Time until `iat`.
        seconds: i64,
    },
    /// This claim is in `ClaimMappings`, but is a list or an object.
    #[error(
        "the token's claim {0:?} is not a single value: values must be strings, numbers or booleans"
    )]
    ClaimNotScalar(String),
    /// This claim is in `ListClaimMappings`, but has a value that is not a scalar.
    #[error(
        "the token's claim {0:?} is not a list of single values: values must be strings, numbers or booleans"
    )]
    ClaimNotList(String),
    /// Kubernetes did not authenticate the token, and gave no reason.
    #[error("Kubernetes did not authenticate the token")]
    NotAuthenticated,
    /// Kubernetes rejected the token with this error.
    #[error("Kubernetes rejected the token: {0}")]
    RejectedByKubernetes(String),
    /// This Kubernetes user is not a service account.
    #[error("the token belongs to {0:?}, which is not a service account")]
    NotServiceAccount(String),
    /// The ID token was issued for another login.
    #[error("the ID token's nonce does not match this login")]
    WrongNonce,
    /// The ID token was issued for another client.
    #[error("the ID token's audience {audiences:?} does not include OIDCClientID {client_id:?}")]
    WrongClient {
        /// The claim `aud`.
        audiences: Vec<String>,
        /// The client ID of the auth method.
        client_id: String,
    },
    /// The ID token lacks the claim `exp`.
    #[error("the ID token has no expiration time (exp)")]
    NoExpiration,
}

/// Why a response of an issuer or of the Kubernetes API is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProviderError {
    /// The key set is not JSON. The text is the parser's.
    #[error("the key set cannot be parsed: {0}")]
    InvalidKeySet(String),
    /// The JSON value is not a key set.
    #[error("the key set has no \"keys\" list")]
    NoKeyList,
    /// No key of the key set can verify signatures.
    #[error("the key set contains no RSA, P-256, P-384, P-521 or Ed25519 public key")]
    NoUsableKey,
    /// The TokenReview cannot be parsed. The text is the parser's.
    #[error("cannot parse the TokenReview response: {0}")]
    InvalidTokenReview(String),
    /// The service account cannot be parsed. The text is the parser's.
    #[error("cannot parse the token's service account: {0}")]
    InvalidServiceAccount(String),
    /// The provider's metadata lacks an endpoint.
    #[error("{provider} has no {name}")]
    MissingEndpoint {
        /// The URL of the provider.
        provider: String,
        /// The field of the metadata.
        name: &'static str,
    },
    /// An endpoint in the provider's metadata cannot be used.
    #[error("the provider's {name}: {error}")]
    InvalidEndpoint {
        /// The field of the metadata.
        name: &'static str,
        /// The cause.
        error: EndpointError,
    },
    /// The URL of the login page cannot be parsed.
    #[error("{0}")]
    InvalidLoginPage(url::ParseError),
    /// The response of the token endpoint cannot be parsed. The text is the parser's.
    #[error("cannot parse the provider's response: {0}")]
    InvalidTokenResponse(String),
    /// The response of the token endpoint has no ID token.
    #[error("the provider sent no id_token")]
    NoIdToken,
    /// The response of the userinfo endpoint cannot be parsed. The text is the parser's.
    #[error("{0}")]
    InvalidUserinfo(String),
    /// The userinfo describes another user than the ID token.
    #[error("the userinfo subject does not match the ID token (sub)")]
    WrongUserinfoSubject,
}

fn list(algorithms: &[Algorithm]) -> String {
    let names: Vec<_> = algorithms.iter().map(Algorithm::to_string).collect();
    names.join(", ")
}
