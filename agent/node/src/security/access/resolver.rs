//! Resolves tokens for the permission checks of this agent. A server uses its own state, and a client uses a cache.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::policy::EffectivePolicy;
use super::{
    UNKNOWN_SECRET_BYTES_MAX, UNKNOWN_TTL_MAX, allow_all_rules, new_resolver, resolve_timer,
};
use crate::limits::Operation;
use crate::{AgentTokens, Caller, Error, Membership, Route, Server};
use agent_acl::{DefaultPolicy, Permissions, ResolvedToken, SharedResolvedToken, TokenRules};
use agent_config::{Config, DownPolicy};
use agent_env::Env;
use agent_gossip::affiliation::CLUSTER;
use agent_gossip::{Member, Status};
use agent_metrics::{Metrics, Timer};
use agent_rpc::call;
use agent_types::Secret;

/// Maximum number of tokens in a client's cache.
const CACHED_TOKENS_MAX: usize = 4096;

/// Timeout when a server asks another server to resolve a token.
const RESOLVE_TIME_MAX: Duration = Duration::from_secs(1);

/// How long a check update waits for the refresh of its token. Short enough for a check with a TTL of one second.
pub(super) const REPORT_WAIT_MAX: Duration = Duration::from_millis(300);

/// Timeout of the token refresh that a check update starts. The refresh continues in the background after the update has stopped
/// waiting.
const REFRESH_TIME_MAX: Duration = Duration::from_secs(7);

/// Resolves tokens to their permissions.
pub(crate) struct TokenResolver {
    env: Env,
    config: Arc<Config>,
    membership: Arc<Membership>,
    tokens: Arc<AgentTokens>,
    pub(crate) policy: Arc<EffectivePolicy>,
    /// Cached tokens, compiled with the default policy of this agent's own configuration.
    cache: TokenCache,
    resolve_time: Timer,
}

/// When a background refresh of a token starts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Refresh {
    Now,
    /// When a server has a leader again.
    AfterOutage,
}

impl TokenResolver {
    pub(crate) fn new(
        env: &Env,
        config: &Arc<Config>,
        membership: &Arc<Membership>,
        tokens: &Arc<AgentTokens>,
        policy: &Arc<EffectivePolicy>,
        metrics: &Metrics,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: env.clone(),
            config: config.clone(),
            membership: membership.clone(),
            tokens: tokens.clone(),
            policy: policy.clone(),
            cache: TokenCache::default(),
            resolve_time: resolve_timer(metrics),
        })
    }

    /// See [`Node::permissions`](crate::Node::permissions).
    pub(crate) async fn permissions(
        self: &Arc<Self>,
        route: Route<'_>,
    ) -> Result<Permissions, Error> {
        match self.policy.get() {
            Some(policy) => Ok(self.resolve(route).await?.limited_to(policy)),
            None => Ok(Permissions::unrestricted()),
        }
    }

    /// See [`Node::host_permissions`](crate::Node::host_permissions).
    pub(crate) async fn host_permissions(
        self: &Arc<Self>,
        route: Route<'_>,
    ) -> Result<Permissions, Error> {
        if self.config.acl.enabled {
            self.resolve(route).await
        } else {
            Ok(Permissions::unrestricted())
        }
    }

    /// Resolves the caller's token with the default policy of this agent's configuration.
    async fn resolve(self: &Arc<Self>, route: Route<'_>) -> Result<Permissions, Error> {
        let secret = match &route.scope.caller {
            Caller::Token(secret) => secret,
            Caller::Agent if self.config.server => return Ok(Permissions::unrestricted()),
            // The servers treat a client without a token as anonymous, too.
            Caller::Agent => &Arc::from(""),
        };
        if let Some(token) = self.recovery(secret) {
            return Ok(Permissions::Token(token));
        }
        match route.server() {
            Some(server) => {
                route.fetch_primary_token().await;
                let own = server.timed_permissions(&server.shared.load(), &route.scope.caller);
                if own.is_ok() {
                    return own;
                }
                Box::pin(self.resolve_unknown(route, server, secret)).await
            }
            None => {
                let started = Instant::now();
                let holder = self.resolve_on_servers(route, secret).await;
                self.resolve_time.record(started.elapsed());
                holder.map(Permissions::Token)
            }
        }
    }

    /// As [`Self::permissions`], with the rules that the token has in the route's datacenter.
    pub(crate) async fn permissions_in_datacenter(
        self: &Arc<Self>,
        route: Route<'_>,
    ) -> Result<Permissions, Error> {
        let Some(datacenter) = &route.scope.remote_datacenter else {
            return self.permissions(route).await;
        };
        route.check_rate_limit(|| Operation::GRANT)?;
        match route.token_rules().await {
            Ok(granted) => {
                let resolver = new_resolver(&self.config.acl, datacenter);
                Ok(self.with_effective_policy(Arc::new(resolver.compile(&granted)?)))
            }
            Err(Error::AclDisabled) => Ok(Permissions::unrestricted()),
            Err(error) => Err(error),
        }
    }

    /// Resolves the token of a TTL check update without waiting for unavailable servers, because the TTL would expire meanwhile.
    pub(crate) async fn permissions_of_report(
        self: &Arc<Self>,
        route: Route<'_>,
    ) -> Result<Permissions, Error> {
        let Caller::Token(secret) = &route.scope.caller else {
            return self.permissions(route).await;
        };

        let acl = &self.config.acl;
        let now_ms = self.env.clock.unix_ms();
        let applies = !self.config.server
            && self.policy.get().is_some()
            && matches!(acl.down_policy, DownPolicy::ExtendCache | DownPolicy::Allow);
        let known = self.cache.find(secret);
        let stale = known.filter(|known| applies && known.since.elapsed() >= acl.token_ttl);
        let cached = stale.clone().and_then(|known| known.holder);
        let Some(cached) = cached.filter(|token| !token.is_expired(now_ms)) else {
            return self.permissions(route).await;
        };

        let resolver = self.clone();
        let secret = secret.clone();
        let router = route.router.clone();
        let agent = route.scope.with_caller(Caller::Agent);
        let refresh = agent_env::spawn(async move {
            let route = router.route(&agent);
            let request = call::TokenRules {
                secret: Secret(secret.to_string()),
            };
            let response = match route.token_rules_of_current_server(&secret).await {
                Some(response) => response,
                None => route.call_once(request, REFRESH_TIME_MAX).await,
            };
            resolver.cache_token_rules(&secret, response)
        });

        let token = match tokio::time::timeout(REPORT_WAIT_MAX, refresh).await {
            Ok(Ok(Err(error))) if !is_response(&error) => self.without_servers(stale, error)?,
            Ok(Ok(refreshed)) => refreshed?,
            Ok(Err(_)) | Err(_) => cached,
        };
        Ok(self.with_effective_policy(token))
    }

    fn with_effective_policy(&self, token: SharedResolvedToken) -> Permissions {
        Permissions::Token(token).limited_to(self.policy.get().unwrap_or(DefaultPolicy::Allow))
    }

    /// Marks a token as deleted in the cache.
    pub(crate) fn forget(&self, secret: &str) {
        self.cache.keep(secret, None);
    }

    /// Resolves a token that this server has not found. A server that is behind cannot conclude that the token does not exist, and
    /// asks the other servers.
    async fn resolve_unknown(
        &self,
        route: Route<'_>,
        server: &Server,
        secret: &str,
    ) -> Result<Permissions, Error> {
        route.catch_up_for_token().await;
        let is_behind = server.is_behind();
        let own = server.permissions(&server.shared.load(), &route.scope.caller);
        if own.is_ok() || !is_behind {
            return own;
        }

        let request = call::TokenRules {
            secret: Secret(secret.to_owned()),
        };
        let agent = route.scope.with_caller(Caller::Agent);
        match route.with(&agent).call_once(request, RESOLVE_TIME_MAX).await {
            Ok(granted) => {
                let resolver = new_resolver(&self.config.acl, &self.config.datacenter);
                Ok(Permissions::Token(Arc::new(resolver.compile(&granted)?)))
            }
            Err(denied @ Error::Denied(_)) => Err(denied),
            Err(_) => Err(Error::Denied(
                "cannot resolve the token: this server has not caught up with a leader; use the agent recovery token".into(),
            )),
        }
    }

    /// The permissions of the agent recovery token, which works without servers; `None` for any other secret.
    fn recovery(&self, secret: &str) -> Option<SharedResolvedToken> {
        if !self.tokens.is_recovery(secret) {
            return None;
        }
        let name = &self.config.node_name;
        let mut rules = format!(
            "agent {name:?} {{ policy = \"write\" }}\nnode_prefix \"\" {{ policy = \"read\" }}"
        );
        // If no server with data is alive, no other token can be resolved. Grant `operator:read` in that case, so that `agent
        // status` can explain the outage. A new server that waits for lost servers also needs `agent force-leave`.
        let servers = self.membership.servers();
        let has_data = |member: &&Arc<Member>| member.tags.contains_key(CLUSTER);
        let with_data: Vec<_> = servers.iter().filter(has_data).collect();
        if with_data
            .iter()
            .all(|server| server.status != Status::Alive)
        {
            let is_new_server = self.config.server
                && with_data
                    .iter()
                    .all(|server| server.id != self.membership.id);
            if is_new_server && !with_data.is_empty() {
                rules.push_str("\noperator = \"write\"");
            } else {
                rules.push_str("\noperator = \"read\"");
            }
        }
        let granted = TokenRules {
            accessor: uuid::Uuid::nil(),
            rules: vec![rules],
            expires_ms: None,
        };
        let holder = ResolvedToken::new(&granted, DefaultPolicy::Deny, false);
        holder.ok().map(Arc::new)
    }

    async fn resolve_on_servers(
        self: &Arc<Self>,
        route: Route<'_>,
        secret: &Arc<str>,
    ) -> Result<SharedResolvedToken, Error> {
        let acl = &self.config.acl;
        let now_ms = self.env.clock.unix_ms();
        let known = self.cache.find(secret);
        let known = known.filter(|known| {
            let expired = |holder: &SharedResolvedToken| holder.is_expired(now_ms);
            !known.holder.as_ref().is_some_and(expired)
        });

        let is_fresh = |known: &CachedToken| {
            let age = known.since.elapsed();
            age < acl.token_ttl && (known.holder.is_some() || age < UNKNOWN_TTL_MAX)
        };
        match known {
            Some(known) if is_fresh(&known) => found_or_denied(known.holder),
            // Use the expired entry now, and refresh it in the background.
            Some(known) if acl.down_policy == DownPolicy::AsyncCache => {
                self.cache.extend(secret);
                self.refresh_in_background(route, secret, Refresh::Now);
                found_or_denied(known.holder)
            }
            known => match self.fetch_token_rules(route, secret).await {
                Err(error) if !is_response(&error) => {
                    // Extend the entry. Otherwise every request during an outage would wait for the servers.
                    if acl.down_policy == DownPolicy::ExtendCache
                        && self.cache.extend(secret) >= acl.token_ttl
                    {
                        self.refresh_in_background(route, secret, Refresh::AfterOutage);
                    }
                    self.without_servers(known, error)
                }
                resolved => resolved,
            },
        }
    }

    /// Replaces an extended cache entry as soon as a server answers, because the token may have been revoked during the outage.
    /// Gives up when the entry expires again, as the next request then asks the servers itself.
    fn refresh_in_background(self: &Arc<Self>, route: Route<'_>, secret: &Arc<str>, when: Refresh) {
        let resolver = self.clone();
        let secret = secret.clone();
        let router = route.router.clone();
        let agent = route.scope.with_caller(Caller::Agent);
        let refresh = async move {
            let route = router.route(&agent);
            if when == Refresh::AfterOutage {
                route.wait_for_current_server().await;
            }
            while let Err(error) = resolver.fetch_token_rules(route, &secret).await
                && !is_response(&error)
            {
                route.wait_for_current_server().await;
            }
        };
        let time_max = self.config.acl.token_ttl + REFRESH_TIME_MAX;
        agent_env::spawn(tokio::time::timeout(time_max, refresh));
    }

    async fn fetch_token_rules(
        &self,
        route: Route<'_>,
        secret: &str,
    ) -> Result<SharedResolvedToken, Error> {
        let request = call::TokenRules {
            secret: Secret(secret.to_owned()),
        };
        route.check_rate_limit(|| Operation::GRANT)?;
        let agent = route.scope.with_caller(Caller::Agent);
        let response = match route.token_rules_of_current_server(secret).await {
            Some(response) => response,
            None => route.with(&agent).call(request).await,
        };
        self.cache_token_rules(secret, response)
    }

    fn cache_token_rules(
        &self,
        secret: &str,
        response: Result<TokenRules, Error>,
    ) -> Result<SharedResolvedToken, Error> {
        match response {
            Ok(granted) => {
                let acl = &self.config.acl;
                let resolver = new_resolver(acl, &self.config.datacenter);
                let holder = Arc::new(resolver.compile(&granted)?);
                self.cache.keep(secret, Some(holder.clone()));
                Ok(holder)
            }
            Err(denied @ Error::Denied(_)) => {
                self.cache.keep(secret, None);
                Err(denied)
            }
            Err(error) => Err(error),
        }
    }

    /// Applies `acl.down_policy`, because no server has resolved the token.
    fn without_servers(
        &self,
        known: Option<CachedToken>,
        error: Error,
    ) -> Result<SharedResolvedToken, Error> {
        match (self.config.acl.down_policy, known) {
            (DownPolicy::Allow, _) => {
                let holder = ResolvedToken::new(&allow_all_rules(), DefaultPolicy::Deny, false)?;
                Ok(Arc::new(holder))
            }
            (DownPolicy::ExtendCache | DownPolicy::AsyncCache, Some(known)) => {
                found_or_denied(known.holder)
            }
            (DownPolicy::Deny | DownPolicy::ExtendCache | DownPolicy::AsyncCache, _) => {
                if self.policy.is_inherited() {
                    // This client only inherits its deny policy from the servers, so return an error rather than deny. Callers
                    // retry after an error, but would trust a list that ACLs have filtered to nothing.
                    return Err(if error == Error::AclDisabled {
                        Error::NoLeader
                    } else {
                        error
                    });
                }
                if error == Error::AclDisabled {
                    // ACLs are being turned on, and no token exists yet: the default policy decides.
                    let no_rules = TokenRules {
                        rules: Vec::new(),
                        ..allow_all_rules()
                    };
                    let config = &self.config;
                    return Ok(Arc::new(
                        new_resolver(&config.acl, &config.datacenter).compile(&no_rules)?,
                    ));
                }
                tracing::warn!(target: "acl", "no server could resolve a token, so it has no permissions: {error}");
                Ok(Arc::new(ResolvedToken::during_outage()))
            }
        }
    }
}

/// Cache of resolved tokens on a client, by secret id.
#[derive(Default)]
struct TokenCache(Mutex<HashMap<Box<str>, CachedToken>>);

#[derive(Clone)]
struct CachedToken {
    since: Instant,
    /// `None` if the token does not exist.
    holder: Option<SharedResolvedToken>,
}

impl TokenCache {
    fn find(&self, secret: &str) -> Option<CachedToken> {
        let known = self.0.lock();
        known.get(secret).cloned()
    }

    /// Restarts the TTL of an entry, and returns the age that it had. Zero if there is no entry.
    fn extend(&self, secret: &str) -> Duration {
        let mut known = self.0.lock();
        known.get_mut(secret).map_or(Duration::ZERO, |token| {
            std::mem::replace(&mut token.since, Instant::now()).elapsed()
        })
    }

    fn keep(&self, secret: &str, holder: Option<SharedResolvedToken>) {
        let mut known = self.0.lock();
        if holder.is_none() && secret.len() > UNKNOWN_SECRET_BYTES_MAX {
            known.remove(secret);
            return;
        }
        if known.len() >= CACHED_TOKENS_MAX {
            // Evict unknown secrets first: any caller can send them, and the valid tokens are needed during an outage.
            known.retain(|_, token| token.holder.is_some());
            if known.len() >= CACHED_TOKENS_MAX * 3 / 4 {
                known.clear();
            }
        }
        let since = Instant::now();
        known.insert(secret.into(), CachedToken { since, holder });
    }
}

/// Whether the error fails the request instead of triggering `down_policy`. Rate limit errors fail the request, because any
/// caller could otherwise trigger `down_policy` by provoking them.
fn is_response(error: &Error) -> bool {
    matches!(
        error,
        Error::Denied(_) | Error::CallRateExceeded | Error::RateExceeded
    )
}

fn found_or_denied(holder: Option<SharedResolvedToken>) -> Result<SharedResolvedToken, Error> {
    holder.ok_or_else(|| Error::Denied("ACL not found".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_unknown_secret_is_not_cached() {
        let cache = TokenCache::default();
        for (bytes, is_kept) in [(36, true), (UNKNOWN_SECRET_BYTES_MAX + 1, false)] {
            let secret = "s".repeat(bytes);
            cache.keep(&secret, None);
            assert_eq!(cache.find(&secret).is_some(), is_kept);
        }
    }

    #[test]
    fn unknown_secrets_do_not_evict_valid_tokens_from_the_cache() {
        let cache = TokenCache::default();
        let valid = ResolvedToken::new(&allow_all_rules(), DefaultPolicy::Deny, false).unwrap();
        cache.keep("valid", Some(Arc::new(valid)));
        for number in 0..=CACHED_TOKENS_MAX {
            cache.keep(&number.to_string(), None);
        }
        assert!(cache.find("valid").is_some() && cache.find("0").is_none());
    }
}
