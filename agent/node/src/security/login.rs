//! Login and logout with auth methods. The leader verifies the bearer token outside of the state machine, and writes
//! the ACL token.

use std::fmt::Display;
use std::sync::Arc;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::{Error, Route, Server};
use agent_acl::login::{
    AuthMethodConfig, Claims, Identity, Jwt, JwtError, JwtHeader, Login, LoginResponse, Source,
    apply_binding_rules, identity_of, token_name,
};
use agent_rpc::{Answer, call};
use agent_state::{
    ANONYMOUS_ACCESSOR, AclCommand, AclMethod, AclToken, Command, Outcome, Store, WriteId,
};

mod error;
mod key_sets;
mod oidc;
mod pending;
mod remote;

use error::VerifyError;
use key_sets::{KeySet, KeySets, Wanted};
use pending::PendingLogins;
use remote::HttpsClient;

/// Maximum number of concurrent logins. A limit is needed because a login requires no token, and each attempt may cause requests
/// to external systems.
const LOGINS_MAX: usize = 64;

/// Maximum length of the error message of a refused login, in characters.
const REASON_CHARS_MAX: usize = 500;

/// The leader's state for logins.
pub(crate) struct Logins {
    permits: Semaphore,
    key_sets: KeySets,
    pending: PendingLogins,
}

impl Default for Logins {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(LOGINS_MAX),
            key_sets: KeySets::default(),
            pending: PendingLogins::default(),
        }
    }
}

impl Server {
    /// Answers [`call::Login`], as the leader.
    pub(crate) async fn login(
        &self,
        login: &Login,
        write: Option<WriteId>,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        self.check_logins()?;
        if let Some(why) = login.invalid() {
            return Err(Error::Refused(why));
        }
        let _permit = self.leader.logins.permit()?;
        self.up_to_date(deadline).await?;
        let method = method(&self.shared.load(), &login.method)?;
        let settings = settings(&method)?;
        let found = self.identity(&settings, login.bearer.0.trim(), deadline);
        let identity = within(deadline, found).await;
        let identity = identity.map_err(|why| refused(&method, why))?;
        self.create_token(login, &method, &identity, write, deadline)
            .await
    }

    /// Fails if this server cannot create tokens for logins.
    fn check_logins(&self) -> Result<(), Error> {
        if self.authorizer.is_none() {
            return Err(Error::Refused("ACL support disabled".to_owned()));
        }
        Ok(())
    }

    async fn identity(
        &self,
        settings: &AuthMethodConfig,
        bearer: &str,
        deadline: Instant,
    ) -> Result<Identity, VerifyError> {
        let https = HttpsClient::new(self, deadline);
        match settings {
            AuthMethodConfig::Kubernetes(kubernetes) => {
                let reviewed = remote::review_token(&https, kubernetes, bearer).await;
                reviewed.map(Identity::from)
            }
            AuthMethodConfig::Jwt(jwt) => {
                let unix_s = self.env.clock.unix_ms() / 1000;
                let claims = self
                    .leader
                    .logins
                    .verify(&https, jwt, bearer, unix_s)
                    .await?;
                Ok(identity_of(&claims, jwt)?)
            }
            AuthMethodConfig::Oidc(_) => Err(VerifyError::NeedsBrowser),
        }
    }

    /// Creates the token that the method's binding rules grant to an identity.
    async fn create_token(
        &self,
        login: &Login,
        method: &AclMethod,
        identity: &Identity,
        write: Option<WriteId>,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        let config = &self.config;
        let env = &self.env;
        let store = self.shared.load();
        if method_index(&store, &method.name) != Some(method.modify_index) {
            return Err(Error::Denied(
                format!(
                    "Permission denied: auth method {:?} changed during the login, log in again",
                    method.name
                )
                .into(),
            ));
        }

        let bound = apply_binding_rules(store.acl(), &method.name, identity, &config.datacenter);
        let bound = bound.map_err(|why| refused(method, why))?;
        if bound.is_empty() {
            // Log the reason, because the caller only gets Consul's error message, which does not include it.
            log_refusal(method, "no binding rule grants anything to this identity");
            return Err(Error::Denied("Permission denied".into()));
        }
        drop(store);

        let ids = (env.random.uuid(), env.random.uuid());
        let mut token = login.token(method, bound, ids, env.clock.unix_ms());
        token.name = token_name(method, identity);
        if !token.local && config.copies_tokens() {
            let why = "TokenLocality is global, and global tokens can only be created in the primary datacenter";
            return Err(refused(method, why));
        }
        let step = AclCommand::set_token(Box::new(token.clone()), 0);
        if let Some(why) = agent_acl::invalid_step(&step, token.created_ms) {
            return Err(refused(method, why));
        }
        self.commit_acl(step, write, deadline).await?;
        let stored = self.shared.load().acl().token(&token.accessor);
        Ok(self.login_response(stored.map_or(token, Arc::unwrap_or_clone)))
    }

    /// The answer to the login that has created `token`.
    pub(crate) fn login_response(&self, token: AclToken) -> Answer {
        let names = self.shared.load().acl().names_of(&token);
        Answer::LoginResponse(Box::new(LoginResponse { token, names }))
    }

    /// Answers [`call::Logout`], as the leader.
    pub(crate) async fn logout(
        &self,
        route: Route<'_>,
        write: Option<WriteId>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let none = || Error::Denied("ACL not found".into());
        self.up_to_date(deadline).await?;
        let permissions = self.permissions(&self.shared.load(), &route.scope.caller)?;
        let accessor = permissions.accessor().ok_or_else(none)?;
        if accessor == ANONYMOUS_ACCESSOR {
            return Err(none());
        }

        let token = self.shared.load().acl().token(&accessor);
        let is_of_primary = match &token {
            Some(token) => !token.local && self.config.copies_tokens(),
            None => self.config.is_secondary(),
        };
        if is_of_primary {
            let primary = &self.config.primary_datacenter;
            // An ID is valid in one datacenter, and a repeat through another leader would find the token deleted.
            if write.is_some() {
                return Err(Error::BelongsToPrimary(primary.clone()));
            }
            let primary = route.scope.for_datacenter(primary, &self.config);
            return route.with(&primary).call(call::Logout).await;
        }

        if token.ok_or_else(none)?.auth_method.is_empty() {
            return Err(Error::Denied(
                "Permission denied: token wasn't created via login".into(),
            ));
        }
        self.commit_acl(AclCommand::DeleteTokens(vec![accessor]), write, deadline)
            .await
    }

    /// Commits an ACL command with the server's own permissions.
    async fn commit_acl(
        &self,
        step: AclCommand,
        write: Option<WriteId>,
        deadline: Instant,
    ) -> Result<(), Error> {
        match self.commit_own(Command::Acl(step), write, deadline).await? {
            Outcome::Error { text, .. } => Err(Error::Refused(text)),
            Outcome::Done => Ok(()),
            Outcome::Bool(_)
            | Outcome::SessionId(_)
            | Outcome::Txn(_)
            | Outcome::TxnFailed(_)
            | Outcome::Virtual { .. } => Err(Error::UNEXPECTED_RESPONSE),
        }
    }
}

impl Logins {
    /// A concurrency permit for a login that sends requests to external systems.
    fn permit(&self) -> Result<SemaphorePermit<'_>, Error> {
        self.permits.try_acquire().map_err(|_| Error::Busy)
    }

    /// Verifies a signed bearer token, and returns its claims.
    async fn verify(
        &self,
        https: &HttpsClient,
        settings: &Jwt,
        bearer: &str,
        unix_s: u64,
    ) -> Result<Claims, VerifyError> {
        let head = JwtHeader::read(bearer, settings)?;
        let remote = match &settings.source {
            Source::Keys(keys) => {
                return Ok(head.claims(bearer, keys, settings, None, unix_s)?);
            }
            Source::Remote(remote) => remote,
        };
        let verify_with = |set: &KeySet| {
            let issuer = set.provider.as_ref().map(|found| found.issuer.as_str());
            head.claims(bearer, &set.keys, settings, issuer, unix_s)
        };
        let fetch = || https.clone().key_set(remote.clone());
        let known = self.key_sets.find(remote, Wanted::Any, fetch).await?;
        match verify_with(&known) {
            // The issuer may have published a new key.
            Err(JwtError::UnknownKey) => {
                let newer = Wanted::NewerThan(&known);
                let newer = self.key_sets.find(remote, newer, fetch).await?;
                Ok(verify_with(&newer)?)
            }
            found => Ok(found?),
        }
    }
}

fn method(store: &Store, name: &str) -> Result<Arc<AclMethod>, Error> {
    let found = store.acl().method_named(name).cloned();
    found.ok_or_else(|| Error::unknown_auth_method(name))
}

fn method_index(store: &Store, name: &str) -> Option<u64> {
    store.acl().method(name).map(|method| method.modify_index)
}

fn settings(method: &AclMethod) -> Result<AuthMethodConfig, Error> {
    AuthMethodConfig::of(method).map_err(|why| {
        Error::Refused(format!(
            "auth method {:?} is invalid, write it again: {why}",
            method.name
        ))
    })
}

/// Runs an identity verification with the login's deadline.
async fn within<T>(
    deadline: Instant,
    found: impl Future<Output = Result<T, VerifyError>>,
) -> Result<T, VerifyError> {
    match tokio::time::timeout_at(deadline, found).await {
        Ok(found) => found,
        Err(_) => Err(VerifyError::Timeout),
    }
}

/// Logs and returns the refusal of a login.
fn refused(method: &AclMethod, why: impl Display) -> Error {
    let name = &method.name;
    // Truncate the reason, because it may quote input from an unauthenticated client.
    let why: String = why.to_string().chars().take(REASON_CHARS_MAX).collect();
    log_refusal(method, &why);
    match method.kind.as_str() {
        "oidc" => Error::Denied(
            format!("Permission denied: auth method {name:?} rejected the login: {why}").into(),
        ),
        _ => Error::bearer_rejected(name, &why),
    }
}

fn log_refusal(method: &AclMethod, why: &str) {
    tracing::info!(target: "acl", "login refused: auth_method={} error={why}", method.name);
}
