//! Type `oidc`: login in a browser, by the authorization code flow of OpenID Connect.

use std::collections::BTreeMap;
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use url::Url;
use url::form_urlencoded;

use super::auth_method_config::{ConfigReader, HttpsEndpoint, Jwt, Remote, Source, verification};
use super::client_assertion::SigningKey;
use super::jwt::{Claims, audiences};
use super::{BEARER_BYTES_MAX, BearerError, ConfigError, Error, ProviderError, meta_bytes};
use crate::HIDDEN_SECRET;
use agent_types::Secret;

/// Maximum size of an [`OidcStart`] request in bytes. Servers keep the request in memory until the user completes the login.
const START_BYTES_MAX: usize = 4096;

/// Maximum number of metadata keys in an [`OidcStart`] request. Each key has a memory overhead beyond its length.
const START_META_MAX: usize = 64;

/// The scope that marks an OAuth request as an OpenID Connect request.
const OPENID: &str = "openid";

/// Configuration of type `oidc`.
#[derive(Debug, Clone)]
pub struct Oidc {
    /// How ID tokens are verified, with the provider's keys.
    pub id_token: Jwt,
    /// The provider. Keys `OIDCDiscoveryURL` and `OIDCDiscoveryCACert`.
    pub provider: HttpsEndpoint,
    /// The client ID of this cluster at the provider. Key `OIDCClientID`.
    pub client_id: String,
    /// The credential that authenticates the client to the provider.
    pub client_proof: ClientProof,
    /// Whether to use PKCE (RFC 7636). Key `OIDCClientUsePKCE`.
    pub uses_pkce: bool,
    /// Scopes besides `openid`. Key `OIDCScopes`.
    pub scopes: Vec<String>,
    /// Requested authentication context classes. Key `OIDCACRValues`.
    pub acr_values: Vec<String>,
    /// URIs to which the provider may redirect users. Key `AllowedRedirectURIs`.
    pub redirect_uris: Vec<String>,
    /// Whether to log ID tokens and claims at level debug. Key `VerboseOIDCLogging`.
    pub is_verbose: bool,
}

/// The credential that authenticates a client to a provider.
#[derive(Debug, Clone)]
pub enum ClientProof {
    /// A client secret. Key `OIDCClientSecret`.
    Secret(Secret),
    /// A signature: `private_key_jwt`. Key `OIDCClientAssertion`.
    Assertion {
        /// The signing key. Key `PrivateKey.PemKey`.
        key: SigningKey,
        /// The audience of the assertion. Key `Audience`.
        audience: Vec<String>,
    },
}

/// A step of a browser login. Only append variants: they are encoded by index on the wire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OidcRequest {
    /// Lists the auth methods of type `oidc`.
    Methods,
    /// Begins a login.
    Start(OidcStart),
    /// Completes a login.
    Callback(OidcCallback),
}

/// The public information about an auth method of type `oidc`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OidcMethod {
    /// Name of the auth method.
    pub name: String,
    /// Display name of the auth method; may be empty.
    pub display_name: String,
}

/// A request for the URL of a provider's login page.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OidcStart {
    /// Name of the auth method.
    pub method: String,
    /// The URI to which the provider redirects the user after login.
    pub redirect_uri: String,
    /// An arbitrary string that the client must repeat to complete the login.
    pub client_nonce: String,
    /// Metadata for the token's description.
    pub meta: BTreeMap<String, String>,
}

/// The parameters of the provider's redirect, which complete a login.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OidcCallback {
    /// Name of the auth method.
    pub method: String,
    /// The `state` parameter from the URL of the login page.
    pub state: Secret,
    /// The authorization code from the provider.
    pub code: Secret,
    /// Must equal the client nonce of the [`OidcStart`] request.
    pub client_nonce: String,
}

/// The random values that are generated for one login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OidcSecrets {
    /// The `state` parameter, which the provider returns in the redirect.
    pub state: Secret,
    /// The nonce, which the provider returns in the ID token.
    pub nonce: Secret,
    /// The PKCE code verifier. It proves to the provider that the authorization request and the token request come from the same
    /// server.
    pub verifier: Secret,
}

/// A provider's metadata: OpenID Connect Discovery 1.0, section 3.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct ProviderMetadata {
    /// The issuer of the provider's tokens.
    pub issuer: String,
    /// URL of the provider's key set.
    pub jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// The request that exchanges a code for an ID token.
#[derive(Debug, PartialEq, Eq)]
pub struct TokenRequest {
    /// Content of type `application/x-www-form-urlencoded`.
    pub form: String,
    /// `USER:PASSWORD` for basic authentication, if it is used.
    pub basic_auth: Option<String>,
}

/// The answer to a [`TokenRequest`].
#[derive(Debug)]
pub struct TokenResponse {
    /// The ID token, which identifies the user.
    pub id_token: Secret,
    /// The access token for the provider's userinfo endpoint; may be empty.
    pub access_token: Secret,
}

impl OidcStart {
    /// The size limit that the request exceeds, if any.
    pub fn invalid(&self) -> Option<String> {
        let keys = self.meta.len();
        if keys > START_META_MAX {
            return Some(format!(
                "Meta has {keys} keys; the maximum is {START_META_MAX}"
            ));
        }
        let texts = self.method.len() + self.redirect_uri.len() + self.client_nonce.len();
        let len = texts + meta_bytes(&self.meta);
        (len > START_BYTES_MAX)
            .then(|| format!("the request has {len} bytes; the maximum is {START_BYTES_MAX}"))
    }
}

impl OidcCallback {
    /// The size limit that the request exceeds, if any.
    pub fn invalid(&self) -> Option<String> {
        let len = self.state.0.len() + self.code.0.len();
        (len > BEARER_BYTES_MAX)
            .then(|| format!("State and Code have {len} bytes; the maximum is {BEARER_BYTES_MAX}"))
    }
}

/// Reads the configuration of an auth method of type `oidc`.
pub(super) fn read(given: &mut ConfigReader) -> Result<Oidc, ConfigError> {
    let url = given.needed("OIDCDiscoveryURL")?;
    let provider = HttpsEndpoint::read(&url, &given.text("OIDCDiscoveryCACert")?);
    let provider = provider.map_err(|error| ConfigError::Endpoint {
        key: "OIDCDiscoveryURL",
        error,
    })?;
    let client_id = given.needed("OIDCClientID")?;
    let redirect_uris = given.texts("AllowedRedirectURIs")?;
    if redirect_uris.is_empty() {
        return Err(ConfigError::NoRedirectUris);
    }
    if let Some(bad) = redirect_uris.iter().find(|uri| Url::parse(uri).is_err()) {
        return Err(ConfigError::InvalidRedirectUri(bad.clone()));
    }

    let source = Source::Remote(Remote::Discovery(provider.clone()));
    Ok(Oidc {
        id_token: Jwt {
            are_id_tokens: true,
            ..verification(given, source, String::new())?
        },
        client_proof: client_proof(given, &provider.url)?,
        provider,
        client_id,
        uses_pkce: given.switch("OIDCClientUsePKCE", true)?,
        scopes: given.texts("OIDCScopes")?,
        acr_values: given.texts("OIDCACRValues")?,
        redirect_uris,
        is_verbose: given.switch("VerboseOIDCLogging", false)?,
    })
}

/// Redacts the secrets in the configuration of an auth method, for callers without write access.
pub(crate) fn without_secrets(config: &str) -> String {
    fn hide(fields: &mut Map<String, Value>) {
        for (name, value) in fields {
            let is_secret = ["OIDCClientSecret", "PemKey", "ServiceAccountJWT"]
                .iter()
                .any(|secret| name.eq_ignore_ascii_case(secret));
            match value {
                Value::Object(fields) => hide(fields),
                Value::String(text) if is_secret => HIDDEN_SECRET.clone_into(text),
                _ => {}
            }
        }
    }
    let mut config = serde_json::from_str(config).unwrap_or_default();
    hide(&mut config);
    Value::Object(config).to_string()
}

fn client_proof(given: &mut ConfigReader, provider: &str) -> Result<ClientProof, ConfigError> {
    const ASSERTION: &str = "OIDCClientAssertion";
    const PEM: &str = "OIDCClientAssertion.PrivateKey.PemKey";
    let secret = given.text("OIDCClientSecret")?;
    let is_signed = given.open(ASSERTION)?;
    match (secret.as_str(), is_signed) {
        ("", false) => Err(ConfigError::NoClientProof),
        (_, false) => Ok(ClientProof::Secret(Secret(secret))),
        ("", true) => {
            given.open("OIDCClientAssertion.PrivateKey")?;
            let pem = given.needed(PEM)?;
            let key = SigningKey::read(&pem).map_err(ConfigError::SigningKey)?;
            let algorithm = given.text("OIDCClientAssertion.KeyAlgorithm")?;
            if !matches!(algorithm.as_str(), "" | "RS256") {
                return Err(ConfigError::UnknownAssertionAlgorithm(algorithm));
            }
            let mut audience = given.texts("OIDCClientAssertion.Audience")?;
            if audience.is_empty() {
                audience.push(provider.to_owned());
            }
            Ok(ClientProof::Assertion { key, audience })
        }
        (_, true) => Err(ConfigError::TwoClientProofs),
    }
}

/// Returns a loopback URL without its port, or `None` for other hosts. Native apps listen on any free loopback port (RFC 8252,
/// section 7.3).
fn without_local_port(uri: &str) -> Option<Url> {
    let mut url = Url::parse(uri).ok()?;
    let host = url.host_str()?.trim_matches(['[', ']']);
    let ip = host.parse::<IpAddr>();
    let is_local = host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback());
    (is_local && url.set_port(None).is_ok()).then_some(url)
}

impl Oidc {
    /// Whether the provider may redirect users to this URI.
    pub fn allows_redirect(&self, uri: &str) -> bool {
        let local = without_local_port(uri);
        let matches = |allowed: &String| {
            allowed == uri || (local.is_some() && without_local_port(allowed) == local)
        };
        self.redirect_uris.iter().any(matches)
    }

    /// Builds the URL of the provider's login page for one login.
    ///
    /// # Errors
    /// When the provider has no usable authorization endpoint.
    pub fn login_page(
        &self,
        provider: &ProviderMetadata,
        redirect_uri: &str,
        secrets: &OidcSecrets,
    ) -> Result<String, Error> {
        let page = provider.authorization_endpoint.as_deref();
        let page = self.endpoint("authorization_endpoint", page)?;
        let mut url = Url::parse(&page.url).map_err(ProviderError::InvalidLoginPage)?;
        let scopes = self.scopes.iter().map(String::as_str);
        let scopes: Vec<_> = std::iter::once(OPENID)
            .chain(scopes.filter(|scope| *scope != OPENID))
            .collect();

        let mut query = url.query_pairs_mut();
        query
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.client_id)
            .append_pair("redirect_uri", redirect_uri)
            .append_pair("scope", &scopes.join(" "))
            .append_pair("state", &secrets.state.0)
            .append_pair("nonce", &secrets.nonce.0);
        if self.uses_pkce {
            let hash = digest::digest(&digest::SHA256, secrets.verifier.0.as_bytes());
            query
                .append_pair("code_challenge", &URL_SAFE_NO_PAD.encode(hash))
                .append_pair("code_challenge_method", "S256");
        }
        if !self.acr_values.is_empty() {
            query.append_pair("acr_values", &self.acr_values.join(" "));
        }
        drop(query);
        Ok(url.into())
    }

    /// The endpoint for a [`TokenRequest`].
    ///
    /// # Errors
    /// When the provider has no usable token endpoint.
    pub fn token_endpoint(&self, provider: &ProviderMetadata) -> Result<HttpsEndpoint, Error> {
        self.endpoint("token_endpoint", provider.token_endpoint.as_deref())
    }

    /// The provider's userinfo endpoint, if any, which returns additional claims about a user.
    ///
    /// # Errors
    /// When the endpoint's URL is invalid.
    pub fn userinfo_endpoint(
        &self,
        provider: &ProviderMetadata,
    ) -> Result<Option<HttpsEndpoint>, Error> {
        let url = provider.userinfo_endpoint.as_deref();
        url.map(|url| self.endpoint("userinfo_endpoint", Some(url)))
            .transpose()
    }

    fn endpoint(&self, name: &'static str, url: Option<&str>) -> Result<HttpsEndpoint, Error> {
        let url = url.ok_or_else(|| ProviderError::MissingEndpoint {
            provider: self.provider.url.clone(),
            name,
        })?;
        let endpoint = self.provider.with_url(url);
        endpoint.map_err(|error| ProviderError::InvalidEndpoint { name, error }.into())
    }

    /// The request that exchanges a code for an ID token. `assertion_id` is random.
    pub fn token_request(
        &self,
        provider: &ProviderMetadata,
        (code, redirect_uri, verifier): (&str, &str, &Secret),
        assertion_id: &str,
        unix_s: u64,
    ) -> TokenRequest {
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "authorization_code")
            .append_pair("code", code)
            .append_pair("redirect_uri", redirect_uri);
        if self.uses_pkce {
            form.append_pair("code_verifier", &verifier.0);
        }

        let mut basic_auth = None;
        match &self.client_proof {
            ClientProof::Secret(secret) if provider.takes_basic_auth() => {
                // RFC 6749, section 2.3.1.
                let encode = |text: &str| {
                    form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>()
                };
                basic_auth = Some(format!("{}:{}", encode(&self.client_id), encode(&secret.0)));
            }
            ClientProof::Secret(secret) => {
                form.append_pair("client_id", &self.client_id)
                    .append_pair("client_secret", &secret.0);
            }
            ClientProof::Assertion { key, audience } => {
                const JWT: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
                let signed = key.assertion(&self.client_id, audience, assertion_id, unix_s);
                form.append_pair("client_id", &self.client_id)
                    .append_pair("client_assertion_type", JWT)
                    .append_pair("client_assertion", &signed);
            }
        }

        TokenRequest {
            form: form.finish(),
            basic_auth,
        }
    }

    /// Checks the claims that are specific to ID tokens: OpenID Connect Core 1.0, section 3.1.3.7.
    ///
    /// # Errors
    /// When the ID token was not issued for this client and this login, or has no expiration time.
    pub fn check_id_token(&self, claims: &Claims, nonce: &Secret) -> Result<(), Error> {
        let text = |name: &str| claims.get(name).and_then(Value::as_str);
        if text("nonce") != Some(nonce.0.as_str()) {
            return Err(BearerError::WrongNonce.into());
        }
        let audiences = audiences(claims);
        let client = self.client_id.as_str();
        if !audiences.contains(&client) || text("azp").is_some_and(|party| party != client) {
            return Err(Error::Bearer(BearerError::WrongClient {
                audiences: audiences.into_iter().map(str::to_owned).collect(),
                client_id: client.to_owned(),
            }));
        }
        match claims.get("exp") {
            Some(Value::Number(_)) => Ok(()),
            _ => Err(BearerError::NoExpiration.into()),
        }
    }
}

impl ProviderMetadata {
    /// Whether clients can send their secret by basic authentication, which is the default.
    fn takes_basic_auth(&self) -> bool {
        let ways = self.token_endpoint_auth_methods_supported.as_deref();
        let has =
            |way: &str| ways.is_some_and(|ways| ways.iter().any(|supported| supported == way));
        has("client_secret_basic") || !has("client_secret_post")
    }
}

impl TokenResponse {
    /// Parses the answer to a [`TokenRequest`].
    ///
    /// # Errors
    /// When the response cannot be parsed or has no ID token.
    pub fn parse(answer: &[u8]) -> Result<Self, Error> {
        #[derive(Deserialize)]
        struct Answer {
            id_token: Option<String>,
            access_token: Option<String>,
        }
        let answer: Answer = serde_json::from_slice(answer)
            .map_err(|error| ProviderError::InvalidTokenResponse(error.to_string()))?;
        let id_token = answer.id_token.ok_or(ProviderError::NoIdToken)?;
        Ok(Self {
            id_token: Secret(id_token),
            access_token: Secret(answer.access_token.unwrap_or_default()),
        })
    }
}

/// Adds the claims of the provider's userinfo endpoint to those of an ID token.
///
/// # Errors
/// When the response cannot be parsed or has a different subject. The claims are then left unchanged.
pub fn add_userinfo(claims: &mut Claims, answer: &[u8]) -> Result<(), Error> {
    let more: Claims = serde_json::from_slice(answer)
        .map_err(|error| ProviderError::InvalidUserinfo(error.to_string()))?;
    if more.get("sub") != claims.get("sub") {
        return Err(ProviderError::WrongUserinfoSubject.into());
    }
    claims.extend(more);
    Ok(())
}
