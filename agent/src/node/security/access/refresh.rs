//! Refreshes a token that a client has cached, without making its request wait for absent servers.

use std::sync::Arc;
use std::time::Duration;

use super::Caller;
use crate::node::limits::Operation;
use crate::node::{Error, Node};
use crate::rpc::Request;
use agent_acl::SharedResolvedToken;
use agent_types::Secret;

/// How long a request waits for the refresh. Short enough for the reports of a check with a TTL of a second.
const WAIT_MAX: Duration = Duration::from_millis(300);

/// How long the refresh goes on.
const TIME_MAX: Duration = Duration::from_secs(7);

impl Node {
    /// Asks each server once. If they are slow, the request uses `cached`, and their response only updates the cache.
    pub(super) async fn refresh_token_rules(
        &self,
        secret: &Arc<str>,
        cached: SharedResolvedToken,
    ) -> Result<SharedResolvedToken, Error> {
        self.check_rate_limit(|| Operation::GRANT)?;
        let (node, secret) = (self.with_caller(Caller::Agent), secret.clone());
        let refresh = tokio::spawn(async move {
            let request = Request::TokenRules(Secret(secret.to_string()));
            let response = node.ask_servers_once(&request, TIME_MAX).await;
            node.cache_token_rules(&secret, response)
        });
        match tokio::time::timeout(WAIT_MAX, refresh).await {
            Ok(Ok(refreshed)) => refreshed,
            _ => Ok(cached),
        }
    }
}
