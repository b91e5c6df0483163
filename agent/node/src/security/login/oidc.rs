//! Browser login (OpenID Connect). The leader redirects the user to the provider, stores the pending login, and exchanges the
//! returned authorization code for the user's claims.

use std::sync::Arc;

use tokio::time::Instant;

use super::error::VerifyError;
use super::pending::PendingLogin;
use super::remote::HttpsClient;
use super::{KeySet, Logins, Wanted, method, refused, settings, within};
use crate::{Error, Server};
use agent_acl::login::{
    AuthMethodConfig, Identity, Login, Oidc, OidcCallback, OidcMethod, OidcRequest, OidcSecrets,
    OidcStart, ProviderMetadata, Remote, add_userinfo, identity_of,
};
use agent_env::Random;
use agent_rpc::Answer;
use agent_state::{AclMethod, WriteId};
use agent_types::Secret;

impl Server {
    /// Answers [`Request::Oidc`], as the leader.
    pub(crate) async fn oidc(
        &self,
        request: &OidcRequest,
        write: Option<WriteId>,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        self.check_logins()?;
        match request {
            OidcRequest::Methods => {
                self.up_to_date(deadline).await?;
                let store = self.shared.load();
                let methods = store.acl().methods().filter(|method| method.kind == "oidc");
                let methods = methods.map(|method| OidcMethod {
                    name: method.name.clone(),
                    display_name: method.display_name.clone(),
                });
                Ok(Answer::OidcMethods(methods.collect()))
            }
            OidcRequest::Start(start) => {
                if let Some(why) = start.invalid() {
                    return Err(Error::Refused(why));
                }
                let _permit = self.leader.logins.permit()?;
                let (method, oidc) = self.oidc_method(&start.method, deadline).await?;
                if !oidc.allows_redirect(&start.redirect_uri) {
                    let uri = &start.redirect_uri;
                    let why = format!(
                        "unauthorized redirect_uri: {uri}: it must be in AllowedRedirectURIs, and known to the provider"
                    );
                    return Err(refused(&method, why));
                }
                let https = HttpsClient::new(self, deadline);
                let url = self
                    .leader
                    .logins
                    .begin(&https, &oidc, start, &*self.env.random);
                let url = within(deadline, url).await;
                let url = url.map_err(|why| refused(&method, why))?;
                Ok(Answer::OidcLoginPage(url))
            }
            OidcRequest::Callback(callback) => {
                if let Some(why) = callback.invalid() {
                    return Err(Error::Refused(why));
                }
                let _permit = self.leader.logins.permit()?;
                let (method, oidc) = self.oidc_method(&callback.method, deadline).await?;
                let pending = self.leader.logins.pending.take(callback, Instant::now());
                let pending = pending.map_err(|why| refused(&method, why))?;
                let found = self
                    .leader
                    .logins
                    .complete(&oidc, callback, &pending, self, deadline);
                let identity = within(deadline, found).await;
                let identity = identity.map_err(|why| refused(&method, why))?;
                let login = Login {
                    method: pending.start.method,
                    bearer: Secret::default(),
                    meta: pending.start.meta,
                };
                self.create_token(&login, &method, &identity, write, deadline)
                    .await
            }
        }
    }

    /// An auth method of type `oidc` with its settings.
    async fn oidc_method(
        &self,
        name: &str,
        deadline: Instant,
    ) -> Result<(Arc<AclMethod>, Box<Oidc>), Error> {
        self.up_to_date(deadline).await?;
        let method = method(&self.shared.load(), name)?;
        match settings(&method)? {
            AuthMethodConfig::Oidc(oidc) => Ok((method, oidc)),
            AuthMethodConfig::Jwt(_) | AuthMethodConfig::Kubernetes(_) => {
                let why = format!(
                    "the auth method is of type {:?}, and requires a bearer token",
                    method.kind
                );
                Err(refused(&method, why))
            }
        }
    }
}

/// 256 random bits as text.
fn random_text(random: &dyn Random) -> Secret {
    use base64::Engine as _;
    let bytes: [[u8; 8]; 4] = std::array::from_fn(|_| random.next_u64().to_be_bytes());
    Secret(base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(bytes.as_flattened()))
}

impl Logins {
    /// Begins a login, and returns the address of the provider's login page.
    async fn begin(
        &self,
        https: &HttpsClient,
        oidc: &Oidc,
        start: &OidcStart,
        random: &dyn Random,
    ) -> Result<String, VerifyError> {
        let known = self.provider(https, oidc).await?;
        let secrets = OidcSecrets {
            state: random_text(random),
            nonce: random_text(random),
            verifier: random_text(random),
        };
        let url = oidc.login_page(metadata(&known)?, &start.redirect_uri, &secrets)?;
        let start = start.clone();
        self.pending
            .add(PendingLogin { start, secrets }, Instant::now());
        Ok(url)
    }

    /// Exchanges the authorization code of a callback for the user's identity.
    async fn complete(
        &self,
        oidc: &Oidc,
        callback: &OidcCallback,
        PendingLogin { start, secrets }: &PendingLogin,
        server: &Server,
        deadline: Instant,
    ) -> Result<Identity, VerifyError> {
        let env = &server.env;
        let https = HttpsClient::new(server, deadline);
        let known = self.provider(&https, oidc).await?;
        let provider = metadata(&known)?;
        let unix_s = env.clock.unix_ms() / 1000;

        let request = oidc.token_request(
            provider,
            (&callback.code.0, &start.redirect_uri, &secrets.verifier),
            &env.random.uuid().to_string(),
            unix_s,
        );
        let endpoint = oidc.token_endpoint(provider)?;
        let sent = https.exchange_code(&endpoint, request).await?;
        if oidc.is_verbose {
            // Without its signature, the token is no credential.
            let unsigned = sent.id_token.0.rsplit_once('.').unwrap_or_default().0;
            tracing::debug!(target: "acl", "OIDC provider response: auth_method={} id_token={unsigned}", start.method);
        }

        let unix_s = env.clock.unix_ms() / 1000;
        let verified = self.verify(&https, &oidc.id_token, &sent.id_token.0, unix_s);
        let rejected = |error| VerifyError::IdTokenRejected(Box::new(error));
        let mut claims = verified.await.map_err(rejected)?;
        oidc.check_id_token(&claims, &secrets.nonce)
            .map_err(|error| rejected(error.into()))?;

        if let Some(endpoint) = oidc.userinfo_endpoint(provider)? {
            let more = https.get_with_token(&endpoint, &sent.access_token).await;
            let added = more.and_then(|more| Ok(add_userinfo(&mut claims, &more)?));
            // As in Consul, a failed userinfo request does not fail the login: the ID token alone is enough.
            if let Err(why) = added {
                tracing::warn!(target: "acl", "cannot read the userinfo of an OIDC provider, using the ID token alone: auth_method={} error={why}", start.method);
            }
        }
        if oidc.is_verbose {
            let claims = serde_json::Value::Object(claims.clone());
            tracing::debug!(target: "acl", "OIDC provider response: auth_method={} claims={claims}", start.method);
        }
        Ok(identity_of(&claims, &oidc.id_token)?)
    }

    /// The keys and metadata of a provider.
    async fn provider(&self, https: &HttpsClient, oidc: &Oidc) -> Result<Arc<KeySet>, VerifyError> {
        let remote = Remote::Discovery(oidc.provider.clone());
        let fetch = || https.clone().key_set(remote.clone());
        Ok(self.key_sets.find(&remote, Wanted::Any, fetch).await?)
    }
}

fn metadata(known: &KeySet) -> Result<&ProviderMetadata, VerifyError> {
    known.provider.as_ref().ok_or(VerifyError::NoMetadata)
}
