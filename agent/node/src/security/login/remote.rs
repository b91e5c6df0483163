//! HTTPS requests of a login: to issuers for their keys and ID tokens, and to Kubernetes for token reviews.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use hyper::{Method, StatusCode};
use tokio::time::Instant;

use super::error::{FetchError, KeySetError, VerifyError};
use super::key_sets::KeySet;
use crate::Server;
use agent_acl::login::{
    self, HttpsEndpoint, Kubernetes, ProviderMetadata, Remote, ServiceAccount, TokenRequest,
    TokenResponse,
};
use agent_client::{Client, Response};
use agent_env::Net;
use agent_types::{Secret, hide_query};

/// Timeout of one request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of a response. Key sets and token reviews have a few kilobytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Path of an issuer's metadata: OpenID Connect Discovery 1.0, section 4.
const DISCOVERY: &str = "/.well-known/openid-configuration";

/// HTTPS client with the deadline of one login.
#[derive(Clone)]
pub(super) struct HttpsClient {
    net: Arc<dyn Net>,
    deadline: Instant,
    allows_insecure: bool,
}

impl HttpsClient {
    pub(super) fn new(server: &Server, deadline: Instant) -> Self {
        Self {
            net: server.env.net.clone(),
            deadline,
            allows_insecure: server.config.acl.enable_insecure_jwks,
        }
    }

    /// An HTTP client for an issuer, which uses the proxy in `HTTPS_PROXY`.
    fn client(&self, endpoint: &HttpsEndpoint) -> Result<Client, agent_client::Error> {
        let client = self.direct_client(endpoint)?;
        Ok(client.with_proxy(&|name| std::env::var(name).ok()))
    }

    fn direct_client(&self, endpoint: &HttpsEndpoint) -> Result<Client, agent_client::Error> {
        let client = Client::with_net(&endpoint.address, self.net.clone())?;
        let client = match endpoint.authorities.as_str() {
            "" => client,
            _ if endpoint.is_plain() => client,
            pem => client.with_authorities(pem, &endpoint.host)?,
        };
        let left = self.deadline.saturating_duration_since(Instant::now());
        Ok(client
            .with_timeout(RESPONSE_TIMEOUT.min(left))
            .with_answer_bytes_max(RESPONSE_BYTES_MAX))
    }

    async fn get(&self, endpoint: &HttpsEndpoint) -> Result<Bytes, FetchError> {
        endpoint.check_secure(self.allows_insecure)?;
        let response = self.client(endpoint)?.get(&endpoint.path).await?;
        Ok(response.success()?.body)
    }

    /// Fetches a key set.
    pub(super) async fn key_set(self, remote: Remote) -> Result<KeySet, KeySetError> {
        let (endpoint, provider) = match remote {
            Remote::Set(endpoint) => (endpoint, None),
            Remote::Discovery(issuer) => {
                let provider = self.discover(&issuer).await?;
                let keys = issuer.with_url(&provider.jwks_uri);
                let keys = keys.map_err(KeySetError::KeysUrl)?;
                (keys, Some(provider))
            }
        };
        // Whoever tries to log in gets these errors.
        let hide = |text: &str| hide_query(text, &endpoint.url);
        let body = self.get(&endpoint).await;
        let body = body.map_err(|error| KeySetError::FetchKeys(hide(&error.to_string())))?;
        let keys = login::parse_jwks(&body).map_err(|error| KeySetError::ParseKeys {
            url: hide(&endpoint.url),
            error,
        })?;
        Ok(KeySet { keys, provider })
    }

    /// Fetches the metadata of an issuer.
    async fn discover(&self, issuer: &HttpsEndpoint) -> Result<ProviderMetadata, KeySetError> {
        let endpoint = issuer.below(DISCOVERY);
        let body = self.get(&endpoint).await;
        let body = body.map_err(KeySetError::FetchMetadata)?;
        let found: ProviderMetadata =
            serde_json::from_slice(&body).map_err(|error| KeySetError::ParseMetadata {
                url: format!("{}{DISCOVERY}", issuer.url),
                error,
            })?;
        if found.issuer != issuer.url {
            return Err(KeySetError::IssuerMismatch {
                url: issuer.url.clone(),
                reported: found.issuer,
            });
        }
        Ok(found)
    }

    /// Exchanges the authorization code of a browser login for an ID token.
    pub(super) async fn exchange_code(
        &self,
        endpoint: &HttpsEndpoint,
        request: TokenRequest,
    ) -> Result<TokenResponse, VerifyError> {
        const FORM: &str = "application/x-www-form-urlencoded";
        let TokenRequest { form, basic_auth } = request;
        let asked = async {
            let client = self.client(endpoint)?;
            let client = client.with_header(CONTENT_TYPE.as_str(), FORM)?;
            let client = match &basic_auth {
                Some(user) => client.with_basic_auth(user)?,
                None => client,
            };
            let answer = client.request(Method::POST, &endpoint.path, form.into());
            let answer = answer.await?;
            answer.success()
        };
        let answer: Result<_, agent_client::Error> = asked.await;
        let answer = answer.map_err(VerifyError::CodeRejected)?;
        Ok(TokenResponse::parse(&answer.body)?)
    }

    /// Sends a GET request with an access token as the bearer token.
    pub(super) async fn get_with_token(
        &self,
        endpoint: &HttpsEndpoint,
        token: &Secret,
    ) -> Result<Bytes, VerifyError> {
        let fetched = async {
            let client = self.client(endpoint)?;
            let bearer = format!("Bearer {}", token.0);
            let client = client.with_header(AUTHORIZATION.as_str(), &bearer)?;
            client.get(&endpoint.path).await?.success()
        };
        let answer: Result<_, agent_client::Error> = fetched.await;
        answer
            .map(|answer| answer.body)
            .map_err(VerifyError::Userinfo)
    }
}

/// Asks Kubernetes for the service account of a bearer token (TokenReview).
pub(super) async fn review_token(
    https: &HttpsClient,
    kubernetes: &Kubernetes,
    bearer: &str,
) -> Result<ServiceAccount, VerifyError> {
    let failed = VerifyError::Kubernetes;
    let token = format!("Bearer {}", kubernetes.token.0);
    let client = https.direct_client(&kubernetes.api).map_err(failed)?;
    let client = client.with_header(AUTHORIZATION.as_str(), &token);
    let client = client.map_err(failed)?;
    let json = client.with_header(CONTENT_TYPE.as_str(), "application/json");
    let (endpoint, body) = login::token_review_request(&kubernetes.api, bearer);
    let asked = json.map_err(failed)?;
    let asked = asked.request(Method::POST, &endpoint.path, body.into());
    let answer = asked.await.and_then(Response::success).map_err(failed)?;
    let reviewed = login::parse_token_review(&answer.body)?;

    let endpoint = login::service_account_endpoint(&kubernetes.api, &reviewed);
    let answer = client.get(&endpoint.path).await.map_err(failed)?;
    let name = match answer.status {
        // Without permission to read service accounts, their `service-name` annotation is ignored.
        StatusCode::FORBIDDEN => {
            tracing::warn!(target: "acl", "the ServiceAccountJWT has no permission to read service accounts, ignoring their annotations: {}", endpoint.path);
            None
        }
        _ => login::service_name_annotation(&answer.success().map_err(failed)?.body)?,
    };
    Ok(match name {
        Some(name) => ServiceAccount { name, ..reviewed },
        None => reviewed,
    })
}
