//! Resolves the token of a TTL report without waiting for absent servers, or the TTL would expire meanwhile.

use std::time::Duration;

use super::{Caller, is_response};
use crate::{Error, Node};
use agent_acl::SharedResolvedToken;
use agent_config::DownPolicy;
use agent_rpc::Request;
use agent_types::Secret;

/// How long a report waits for the refresh of its token. Short enough for a TTL of a second.
pub(super) const WAIT_MAX: Duration = Duration::from_millis(300);

/// How long the refresh goes on.
const TIME_MAX: Duration = Duration::from_secs(7);

impl Node {
    /// As [`Node::holder`], but if the servers are slow, a client uses the token that it has cached. Their response then
    /// only updates the cache.
    ///
    /// # Errors
    /// As [`Node::holder`].
    pub async fn holder_of_report(&self) -> Result<Option<SharedResolvedToken>, Error> {
        let Caller::Token(secret) = &self.caller else {
            return Ok(None);
        };
        let (acl, now_ms) = (&self.inner.config.acl, self.inner.env.clock.unix_ms());
        let applies = !self.is_server()
            && matches!(acl.down_policy, DownPolicy::ExtendCache | DownPolicy::Allow);
        let known = self.inner.token_cache.find(secret);
        let stale = known.filter(|known| applies && known.since.elapsed() >= acl.token_ttl);
        let cached = stale.clone().and_then(|known| known.holder);
        if cached
            .as_ref()
            .is_none_or(|holder| holder.is_expired(now_ms))
        {
            return self.holder().await;
        }
        let (node, secret) = (self.with_caller(Caller::Agent), secret.clone());
        let refresh = tokio::spawn(async move {
            let request = Request::TokenRules(Secret(secret.to_string()));
            let response = node.ask_servers_once(&request, TIME_MAX).await;
            node.cache_token_rules(&secret, response)
        });
        match tokio::time::timeout(WAIT_MAX, refresh).await {
            Ok(Ok(Err(error))) if !is_response(&error) => {
                self.without_servers(stale, error).map(Some)
            }
            Ok(Ok(refreshed)) => refreshed.map(Some),
            _ => Ok(cached),
        }
    }
}
