//! Caches tokens of the primary datacenter, on the servers of a secondary datacenter that stores no tokens.
//!
//! Permission checks are synchronous. So each request first calls [`Route::fetch_primary_token`], which fills the cache that the
//! checks read.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _, Shared};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::resolver::REPORT_WAIT_MAX;
use super::{Authorizer, Caller, UNKNOWN_TTL_MAX, allow_all_rules};
use crate::{Error, ReadOptions, Reply, Route};
use agent_acl::{SharedResolvedToken, TokenRules};
use agent_config::{self as config, DownPolicy};
use agent_env::with_jitter;
use agent_rpc::Request;
use agent_rpc::call;
use agent_state::queries::{self, AclRows};
use agent_state::{ANONYMOUS_SECRET, Acl, AclNames, AclToken, Stamped, Store};

/// Maximum number of cached tokens.
const CACHED_MAX: usize = 16 * 1024;

/// Timeout of the request to the primary datacenter. Less than the time for which clients wait for a server.
const FETCH_TIME_MAX: Duration = Duration::from_secs(3);

/// Minimum interval between attempts to fetch a token after a failure. Also the minimum time that a blocking query waits before
/// its token is fetched again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Rules that deny everything. The anonymous token has them while its real rules are unknown, because the real rules may deny
/// something that the default policy allows.
const DENY_ALL: &str = r#"
acl = "deny"
keyring = "deny"
mesh = "deny"
operator = "deny"
peering = "deny"
agent_prefix "" { policy = "deny" }
event_prefix "" { policy = "deny" }
key_prefix "" { policy = "deny" }
node_prefix "" { policy = "deny" }
query_prefix "" { policy = "deny" }
service_prefix "" { policy = "deny" intentions = "deny" }
session_prefix "" { policy = "deny" }
"#;

/// A pending fetch from the primary datacenter, shared by all requests with that token.
type Fetch = Shared<BoxFuture<'static, ()>>;

/// The cache of the primary datacenter's tokens, by secret ID.
pub(super) struct PrimaryTokens {
    ttl: Duration,
    down_policy: DownPolicy,
    entries: Mutex<HashMap<Box<str>, Entry>>,
    fetches: Mutex<HashMap<Box<str>, Fetch>>,
}

struct Entry {
    fresh_until: Instant,
    fetched: Fetched,
    /// The permissions, with the [`Acl::grants_index`] of the policies that they were made from.
    compiled: Option<(u64, SharedResolvedToken)>,
}

#[derive(Clone)]
enum Fetched {
    Found(Arc<AclToken>, Arc<Links>),
    Missing,
    Failed(Error),
}

/// The policies and roles of a token at the time of its fetch.
#[derive(Default)]
struct Links {
    /// The policies and roles that the primary datacenter had.
    all: AclNames,
    /// The subset of `all` that was not replicated yet.
    awaited: AclNames,
    /// The value of [`Store::last_restore`] when the token was fetched.
    last_restore: u64,
}

impl Links {
    /// The policies and roles that must exist locally before the token may be used. Normally these are only the ones that were
    /// not yet replicated when the token was fetched, because any other that is missing has since been deleted. After a snapshot
    /// restore, all of them are required.
    fn required(&self, store: &Store) -> &AclNames {
        if store.last_restore() == self.last_restore {
            &self.awaited
        } else {
            &self.all
        }
    }
}

impl Fetched {
    /// Whether `down_policy` applies. It does not apply to rate limit errors, which any caller can provoke.
    fn is_down(&self) -> bool {
        matches!(self, Self::Failed(error) if !matches!(error, Error::RateExceeded | Error::CallRateExceeded))
    }
}

impl PrimaryTokens {
    pub(super) fn new(settings: &config::Acl) -> Self {
        Self {
            ttl: settings.token_ttl,
            down_policy: settings.down_policy,
            entries: Mutex::default(),
            fetches: Mutex::default(),
        }
    }

    fn is_fresh(&self, secret: &str) -> bool {
        let entries = self.entries.lock();
        (entries.get(secret)).is_some_and(|entry| Instant::now() < entry.fresh_until)
    }

    /// The time at which a blocking query must end so that its token is fetched again. Otherwise the token's deletion would go
    /// unnoticed.
    pub(super) fn recheck_time(&self, secret: &str) -> Instant {
        let earliest = Instant::now() + RETRY_PAUSE;
        let entries = self.entries.lock();
        (entries.get(secret)).map_or(earliest, |entry| entry.fresh_until.max(earliest))
    }

    /// Whether a request may use an expired cache entry while it is refreshed. Usually it may not, because the token may have
    /// been deleted long ago.
    fn may_use_old(&self, secret: &str) -> bool {
        match (
            self.entries.lock().get(secret).map(|entry| &entry.fetched),
            self.down_policy,
        ) {
            (None, _) => false,
            (Some(_), DownPolicy::AsyncCache) => !self.ttl.is_zero(),
            // An entry for a failed fetch grants nothing, so it is safe to use. That avoids waiting for a primary that may be
            // down for a long time.
            (Some(fetched), policy) => {
                matches!(fetched, Fetched::Failed(_)) && policy != DownPolicy::Allow
            }
        }
    }

    /// Whether the secret is cached, and `down_policy` lets requests proceed without the primary datacenter.
    fn outlasts_outage(&self, secret: &str) -> bool {
        self.down_policy != DownPolicy::Deny && self.entries.lock().contains_key(secret)
    }

    /// Stores the result of a fetch. Returns whether it has extended the old entry instead, as `down_policy` allows.
    fn keep(&self, secret: &str, fetched: Fetched) -> bool {
        let now = Instant::now();
        let mut entries = self.entries.lock();
        let extends = matches!(
            self.down_policy,
            DownPolicy::ExtendCache | DownPolicy::AsyncCache
        );
        let ttl = match &fetched {
            Fetched::Failed(_) => RETRY_PAUSE,
            Fetched::Found(_, links) if links.awaited.is_empty() => self.ttl,
            Fetched::Found(..) | Fetched::Missing => self.ttl.min(UNKNOWN_TTL_MAX),
        };
        let fresh_until = now + ttl;

        if let Some(old) = entries.get_mut(secret)
            && fetched.is_down()
            && extends
            && !matches!(old.fetched, Fetched::Failed(_))
        {
            old.fresh_until = now + self.ttl;
            return true;
        }

        let is_oversized = |secret: &str, fetched: &Fetched| {
            secret.len() > super::UNKNOWN_SECRET_BYTES_MAX && !matches!(fetched, Fetched::Found(..))
        };
        // Of the oversized unknown secrets, cache only the latest. That one must be stored, because the request that fetched it
        // reads the result from this cache.
        if is_oversized(secret, &fetched) {
            entries.retain(|secret, entry| !is_oversized(secret, &entry.fetched));
        }
        if entries.len() >= CACHED_MAX {
            // Evict unknown secrets first: any caller can send them, and they must not displace valid tokens.
            entries.retain(|_, entry| matches!(entry.fetched, Fetched::Found(..)));
            if entries.len() >= CACHED_MAX * 3 / 4 {
                entries.clear();
            }
        }

        let entry = Entry {
            fresh_until,
            fetched,
            compiled: None,
        };
        entries.insert(secret.into(), entry);
        false
    }
}

impl Authorizer {
    /// Whether this secret is resolved from the cache of the primary's tokens. If token replication is enabled but has not
    /// completed yet, the cache is used only if it has a usable entry for the secret.
    pub(super) fn uses_fetched_token(&self, store: &Store, secret: &str) -> bool {
        let acl = store.acl();
        let is_usable = |entry: &Entry| match &entry.fetched {
            Fetched::Found(token, links) => {
                not_replicated(acl, token, links.required(store)).is_none()
            }
            Fetched::Missing | Fetched::Failed(_) => false,
        };
        self.resolves_in_primary(acl)
            || (self.asks_primary(acl)
                && self
                    .primary_tokens
                    .entries
                    .lock()
                    .get(secret)
                    .is_some_and(is_usable))
    }

    /// The permissions of a cached token of the primary datacenter.
    pub(super) fn primary_holder(
        &self,
        store: &Store,
        secret: &str,
    ) -> Result<SharedResolvedToken, Error> {
        let index = store.acl().grants_index();
        let now_ms = self.env.clock.unix_ms();
        let mut entries = self.primary_tokens.entries.lock();
        let entry = entries.get_mut(secret);
        if let Some((at, holder)) = entry.as_ref().and_then(|entry| entry.compiled.as_ref())
            && *at == index
            && !holder.is_expired(now_ms)
        {
            return Ok(holder.clone());
        }
        let rules = self.rules_of(store, secret, entry.as_ref().map(|entry| &entry.fetched))?;
        let holder = Arc::new(self.resolver.compile(&rules)?);
        if let Some(entry) = entry {
            entry.compiled = Some((index, holder.clone()));
        }
        Ok(holder)
    }

    /// The rules of a cached token of the primary datacenter.
    pub(super) fn primary_rules(&self, store: &Store, secret: &str) -> Result<TokenRules, Error> {
        let entries = self.primary_tokens.entries.lock();
        self.rules_of(
            store,
            secret,
            entries.get(secret).map(|entry| &entry.fetched),
        )
    }

    fn rules_of(
        &self,
        store: &Store,
        secret: &str,
        fetched: Option<&Fetched>,
    ) -> Result<TokenRules, Error> {
        let acl = store.acl();
        let is_anonymous = matches!(secret, "" | ANONYMOUS_SECRET);
        let anonymous = || TokenRules::of(acl, &AclToken::anonymous(), "");
        let unresolved = |why: &str| {
            if is_anonymous {
                // Deny everything rather than return an error, because servers use the anonymous token among themselves,
                // including for the bootstrap.
                Ok(TokenRules {
                    rules: vec![DENY_ALL.to_owned()],
                    ..anonymous()
                })
            } else {
                Err(Error::Refused(format!(
                    "cannot resolve the token in the primary datacenter {:?}: {why}",
                    self.primary_datacenter
                )))
            }
        };
        match fetched {
            Some(Fetched::Found(token, _)) if token.is_expired(self.env.clock.unix_ms()) => {
                Err(Error::Denied("ACL not found".into()))
            }
            Some(Fetched::Found(token, links)) => {
                match not_replicated(acl, token, links.required(store)) {
                    // Refuse the token, because the missing policy or role may contain a deny rule.
                    Some(name) => unresolved(&format!(
                        "the token's policy or role {name:?} is not replicated yet; see /v1/acl/replication, and check acl.tokens.replication"
                    )),
                    None => Ok(TokenRules::of(acl, token, &self.datacenter)),
                }
            }
            Some(Fetched::Missing) if is_anonymous => Ok(anonymous()),
            Some(Fetched::Missing) => Err(Error::Denied("ACL not found".into())),
            Some(failed)
                if failed.is_down() && self.primary_tokens.down_policy == DownPolicy::Allow =>
            {
                Ok(allow_all_rules())
            }
            Some(Fetched::Failed(error)) => unresolved(&error.to_string()),
            None => unresolved("try again"),
        }
    }
}

/// The name of a policy or role of the token that only the primary datacenter has.
fn not_replicated<'a>(acl: &Acl, token: &AclToken, names: &'a AclNames) -> Option<&'a str> {
    missing_links(acl, token)
        .find_map(|id| names.get(&id))
        .map(String::as_str)
}

/// The IDs of the token's policies and roles that this datacenter does not have.
fn missing_links(acl: &Acl, token: &AclToken) -> impl Iterator<Item = uuid::Uuid> {
    let policies = token.grants.policies.iter();
    let policies = policies.filter(|id| acl.policy(id).is_none());
    let roles = token.roles.iter().filter(|id| acl.role(id).is_none());
    policies.chain(roles).copied()
}

impl Route<'_> {
    /// Whether the caller's token must be fetched from the primary datacenter before its permissions are checked.
    pub(crate) fn lacks_primary_token(self) -> bool {
        self.primary_tokens()
            .is_some_and(|(tokens, secret)| !tokens.is_fresh(secret))
    }

    fn primary_tokens(&self) -> Option<(&PrimaryTokens, &str)> {
        let (Some(server), Caller::Token(secret)) = (self.server(), &self.scope.caller) else {
            return None;
        };
        let authorizer = server.authorizer.as_ref()?;
        let is_used =
            authorizer.is_secondary() && authorizer.asks_primary(server.shared.load().acl());
        is_used.then_some((&authorizer.primary_tokens, secret))
    }

    /// Caches the caller's token, if it belongs to the primary datacenter and is not cached.
    pub(crate) async fn fetch_primary_token(self) {
        if self.lacks_primary_token() {
            self.refresh_primary_token().await;
        }
    }

    /// As [`Self::fetch_primary_token`], for a request. If the request reports a health failure and the primary datacenter is
    /// slow, the cached token is used.
    pub(crate) async fn fetch_primary_token_for(self, request: &Request) {
        if !self.lacks_primary_token() || matches!(request, Request::WriteEra) {
            return;
        }
        let is_urgent = self
            .primary_tokens()
            .is_some_and(|(tokens, secret)| tokens.outlasts_outage(secret))
            && (request.command())
                .and_then(|command| Stamped::decode_shared(command).ok())
                .is_some_and(|stamped| self.is_bad_news(&stamped.command));
        let wait = if is_urgent {
            REPORT_WAIT_MAX
        } else {
            Duration::MAX
        };
        // After a timeout, the fetch continues in its task.
        let _ = Box::pin(tokio::time::timeout(wait, self.refresh_primary_token())).await;
    }

    async fn refresh_primary_token(&self) {
        let Some((tokens, secret)) = self.primary_tokens() else {
            return;
        };
        let start = || {
            // Fetch in a separate task, because the request that starts it may be cancelled.
            let router = self.router.clone();
            let scope = self.scope.clone();
            let task = agent_env::spawn(async move {
                let route = router.route(&scope);
                let fetched = route.unless_primary_is_new(route.ask_primary_for_token().await);
                let Some((tokens, secret)) = route.primary_tokens() else {
                    return;
                };
                let is_extended = tokens.keep(secret, fetched);
                tokens.fetches.lock().remove(secret);
                if is_extended {
                    let ttl = tokens.ttl;
                    let confirm = async move { router.route(&scope).confirm_primary_token().await };
                    agent_env::spawn(tokio::time::timeout(ttl, confirm));
                }
            });
            // The task fails only at shutdown.
            task.map(drop).boxed().shared()
        };
        let fetch = tokens
            .fetches
            .lock()
            .entry(secret.into())
            .or_insert_with(start)
            .clone();
        if !tokens.may_use_old(secret) {
            fetch.await;
        }
    }

    /// Replaces an extended cache entry as soon as the primary datacenter answers, because the token may have been revoked during
    /// the outage.
    async fn confirm_primary_token(self) {
        loop {
            tokio::time::sleep(with_jitter(RETRY_PAUSE, &*self.router.env.random)).await;
            let fetched = self.unless_primary_is_new(self.ask_primary_for_token().await);
            if matches!(fetched, Fetched::Failed(_)) {
                continue;
            }
            if let Some((tokens, secret)) = self.primary_tokens() {
                tokens.keep(secret, fetched);
            }
            return;
        }
    }

    /// Turns the result into a failed fetch if the primary was rebuilt and is not yet restored, as if the primary were down. This
    /// applies only to tokens that the primary does not have, and to the anonymous token.
    fn unless_primary_is_new(&self, fetched: Fetched) -> Fetched {
        let is_lost =
            matches!(fetched, Fetched::Missing) || self.scope.caller.secret() == ANONYMOUS_SECRET;
        let server = self.server();
        if is_lost && server.is_some_and(|server| server.sees_new_primary(&server.shared.load())) {
            let why = "the primary is a new cluster, which has not restored a snapshot of the previous primary";
            return Fetched::Failed(Error::Refused(why.to_owned()));
        }
        fetched
    }

    /// Reads the caller's token with its own permissions: every token may read itself.
    async fn ask_primary_for_token(&self) -> Fetched {
        let query = queries::acl_token_with_secret(self.scope.caller.secret().to_owned());
        let request = call::Read {
            query: query.into(),
            options: ReadOptions::default(),
        };
        let primary = &self.router.config.primary_datacenter;
        let asked = self.call_datacenter(primary, request, Instant::now() + FETCH_TIME_MAX);
        let found: AclRows<AclToken> = match asked.await.and_then(Reply::typed) {
            Ok(reply) => reply.answer,
            Err(Error::Denied(_)) => return Fetched::Missing,
            Err(error) => return Fetched::Failed(error),
        };
        let AclRows {
            rows: tokens,
            names: all,
        } = found;
        let Some(server) = self.server() else {
            return Fetched::Failed(Error::UNEXPECTED_RESPONSE);
        };
        match tokens.into_iter().find(|token| !token.local) {
            Some(token) => {
                let store = server.shared.load();
                let awaited = missing_links(store.acl(), &token)
                    .filter_map(|id| Some((id, all.get(&id)?.clone())))
                    .collect();
                let last_restore = store.last_restore();
                Fetched::Found(
                    token,
                    Arc::new(Links {
                        all,
                        awaited,
                        last_restore,
                    }),
                )
            }
            None => Fetched::Missing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found() -> Fetched {
        Fetched::Found(Arc::default(), Arc::default())
    }

    fn is_found(tokens: &PrimaryTokens, secret: &str) -> bool {
        let entries = tokens.entries.lock();
        matches!(entries.get(secret), Some(entry) if matches!(entry.fetched, Fetched::Found(..)))
    }

    #[test]
    fn down_policy_decides_whether_a_cached_token_is_used_while_the_primary_is_down() {
        for (down_policy, is_kept) in [(DownPolicy::ExtendCache, true), (DownPolicy::Deny, false)] {
            let tokens = PrimaryTokens::new(&config::Acl {
                down_policy,
                ..config::Acl::default()
            });
            tokens.keep("s", found());
            assert_eq!(tokens.keep("s", Fetched::Failed(Error::NoPath)), is_kept);
            assert_eq!(is_found(&tokens, "s"), is_kept, "{down_policy:?}");
        }
    }

    #[test]
    fn rate_limit_error_from_the_primary_does_not_extend_the_life_of_a_cached_token() {
        for (down_policy, uses_old) in [
            (DownPolicy::ExtendCache, false),
            (DownPolicy::AsyncCache, true),
        ] {
            let tokens = PrimaryTokens::new(&config::Acl {
                down_policy,
                ..config::Acl::default()
            });
            tokens.keep("s", found());
            assert_eq!(tokens.may_use_old("s"), uses_old, "{down_policy:?}");
            tokens.keep("s", Fetched::Failed(Error::RateExceeded));
            assert!(!is_found(&tokens, "s"), "{down_policy:?}");
        }
    }

    #[test]
    fn unknown_secrets_do_not_displace_valid_tokens() {
        let tokens = PrimaryTokens::new(&config::Acl::default());
        tokens.keep("valid", found());
        for number in 0..2 * CACHED_MAX {
            tokens.keep(&number.to_string(), Fetched::Missing);
        }
        assert!(is_found(&tokens, "valid"));
        assert!(tokens.entries.lock().len() <= CACHED_MAX);
    }

    #[test]
    fn token_is_refused_while_one_of_its_existing_policies_is_not_replicated() {
        let id = uuid::Uuid::from_u128(7);
        let mut token = AclToken::default();
        token.grants.policies = vec![agent_state::GLOBAL_MANAGEMENT, id];
        let names = AclNames::from([(id, "deny-all".to_owned())]);
        let acl = Acl::default();
        assert_eq!(not_replicated(&acl, &token, &names), Some("deny-all"));
        assert_eq!(not_replicated(&acl, &token, &AclNames::new()), None);
        // A policy that was replicated is awaited again after a restore.
        for (last_restore, required) in [(0, 0), (5, 1)] {
            let links = Links {
                all: names.clone(),
                last_restore,
                ..Links::default()
            };
            assert_eq!(links.required(&Store::default()).len(), required);
        }
    }
}
