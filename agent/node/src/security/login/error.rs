//! Why a login is refused. Each message is printed after the name of the auth method, so "it" and "its" refer to that method.

use std::sync::Arc;

use agent_acl::login::{self, EndpointError, JwtError};

/// Why an identity could not be verified.
#[derive(Debug, thiserror::Error)]
pub(super) enum VerifyError {
    /// The bearer token or a response of the provider is invalid.
    #[error(transparent)]
    Invalid(#[from] login::Error),
    #[error(transparent)]
    Jwt(#[from] JwtError),
    /// Shared, because the cache returns one failed fetch to several logins.
    #[error(transparent)]
    KeySet(#[from] Arc<KeySetError>),
    #[error("cannot query Kubernetes: {0}")]
    Kubernetes(agent_client::Error),
    #[error(
        "the auth method's type is \"oidc\", which requires a browser login: use the web interface, or login -type=oidc"
    )]
    NeedsBrowser,
    #[error("the OIDC provider has no metadata")]
    NoMetadata,
    #[error("the provider rejected the authorization code: {0}")]
    CodeRejected(agent_client::Error),
    #[error("the provider's ID token was rejected: {0}")]
    IdTokenRejected(Box<VerifyError>),
    /// The userinfo request failed. This is only logged.
    #[error(transparent)]
    Userinfo(agent_client::Error),
    #[error("the login could not be verified in time")]
    Timeout,
}

/// Why an issuer's key set could not be fetched.
#[derive(Debug, thiserror::Error)]
pub(super) enum KeySetError {
    #[error("the auth method's issuer cannot be queried: {0}")]
    FetchMetadata(FetchError),
    #[error("{url} cannot be read: {error}")]
    ParseMetadata {
        url: String,
        error: serde_json::Error,
    },
    #[error("{url} reports the issuer {reported:?}: OIDCDiscoveryURL must match it exactly")]
    IssuerMismatch { url: String, reported: String },
    #[error("the issuer's jwks_uri: {0}")]
    KeysUrl(EndpointError),
    #[error("the auth method's keys cannot be fetched: {0}")]
    FetchKeys(String),
    #[error("{url}: {error}")]
    ParseKeys { url: String, error: login::Error },
    #[error("the auth method's issuer does not respond")]
    Timeout,
}

/// Why a GET request to an issuer failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error(transparent)]
    Insecure(#[from] EndpointError),
    #[error(transparent)]
    Request(#[from] agent_client::Error),
}
