//! Login through auth methods: verifies a bearer token and applies binding rules. Pure.
//!
//! A *bearer token* from an external issuer proves an *identity*. The binding rules of the auth method decide what the ACL
//! token for this identity may do. The agent does the I/O: fetching keys and calling the Kubernetes API.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use agent_state::{AclMethod, AclToken};
use agent_types::Secret;

mod auth_method_config;
mod binding_rules;
mod client_assertion;
mod config_error;
mod error;
mod es512;
mod interpolation;
mod jwks;
mod jwt;
mod jwt_crypto;
mod kubernetes;
mod oidc;
#[cfg(test)]
mod tests;
mod token_name;

pub use auth_method_config::{AuthMethodConfig, HttpsEndpoint, Jwt, Kubernetes, Remote, Source};
pub(super) use binding_rules::check_selector;
pub use binding_rules::{BindError, Bindings, RuleError, apply_binding_rules, check_binding_rule};
pub use client_assertion::SigningKey;
pub use config_error::{ConfigError, EndpointError, PublicKeyError, SigningKeyError};
pub use error::{BearerError, Error, ProviderError};
pub(super) use interpolation::Interpolation;
pub use interpolation::InterpolationError;
pub use jwks::{Key, parse_jwks};
pub use jwt::{Claims, JwtError, JwtHeader, identity_of};
pub use jwt_crypto::Algorithm;
pub use kubernetes::{
    ServiceAccount, parse_token_review, service_account_endpoint, service_name_annotation,
    token_review_request,
};
pub(super) use oidc::without_secrets;
pub use oidc::{
    ClientProof, Oidc, OidcCallback, OidcMethod, OidcRequest, OidcSecrets, OidcStart,
    ProviderMetadata, TokenRequest, TokenResponse, add_userinfo,
};
pub use token_name::token_name;

/// Maximum size of a bearer token in bytes. Tokens with many groups take several kilobytes.
pub const BEARER_BYTES_MAX: usize = 64 * 1024;

/// Maximum size of login metadata in bytes.
const META_BYTES_MAX: usize = 16 * 1024;

/// A login request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// Name of the auth method.
    pub method: String,
    /// The bearer token that proves the identity.
    pub bearer: Secret,
    /// Metadata for the token's description.
    pub meta: BTreeMap<String, String>,
}

/// The response to a [`Login`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginResponse {
    /// The new ACL token.
    pub token: AclToken,
    /// The names of the token, its policies and its roles.
    pub names: BTreeMap<Uuid, String>,
}

impl LoginResponse {
    /// Restores the token's name from `names` after decoding, because the encoded token omits the name.
    #[must_use]
    pub fn decoded(mut self) -> Self {
        self.token.restore_name(&self.names);
        self
    }
}

/// The identity that a bearer token proves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The fields that selectors of binding rules match.
    pub fields: Value,
    /// Variables for the names in binding rules, such as `value.team`.
    pub variables: BTreeMap<String, String>,
}

/// Size of login metadata.
fn meta_bytes(meta: &BTreeMap<String, String>) -> usize {
    meta.iter()
        .map(|(key, value)| key.len() + value.len())
        .sum()
}

impl Login {
    /// The size limit that the request exceeds, if any.
    pub fn invalid(&self) -> Option<String> {
        let meta = meta_bytes(&self.meta);
        if meta > META_BYTES_MAX {
            return Some(format!(
                "Meta has {meta} bytes; the maximum is {META_BYTES_MAX}"
            ));
        }
        let bearer = self.bearer.0.len();
        (bearer > BEARER_BYTES_MAX).then(|| {
            format!("the bearer token has {bearer} bytes; the maximum is {BEARER_BYTES_MAX}")
        })
    }

    /// The token's description, in Consul's format.
    fn description(&self) -> String {
        const MADE: &str = "token created via login";
        match serde_json::to_string(&self.meta) {
            Ok(meta) if !self.meta.is_empty() => format!("{MADE}: {meta}"),
            _ => MADE.to_owned(),
        }
    }

    /// Creates the ACL token for the login.
    pub fn token(
        &self,
        method: &AclMethod,
        bound: Bindings,
        (accessor, secret): (Uuid, Uuid),
        unix_ms: u64,
    ) -> AclToken {
        let life = (method.max_ttl_ms > 0).then_some(method.max_ttl_ms);
        AclToken {
            accessor,
            secret: secret.to_string(),
            description: self.description(),
            grants: bound.grants,
            roles: bound.roles,
            local: method.token_locality != "global",
            auth_method: method.name.clone(),
            created_ms: unix_ms,
            expires_ms: life.map(|life| unix_ms.saturating_add(life)),
            ..AclToken::default()
        }
    }
}
