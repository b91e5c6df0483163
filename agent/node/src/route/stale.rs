//! Stale reads on a client. Any server may answer them, but the client prefers a *current* server, meaning one that has a leader.
//!
//! The client requests a current server by setting `max_stale`. A server that is cut off refuses such a read, even one that is
//! already blocking.

use std::borrow::Cow;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::CALL_TIMEOUT;
use super::cut_off::LEADERLESS_TIME_MAX;
use crate::{Caller, Consistency, Error, ReadOptions, Reply, Route};
use agent_acl::TokenRules;
use agent_rpc::{Call as _, Request, call};
use agent_state::Query;
use agent_types::Secret;

/// Timeout of the retry after a reply from a server without a leader. Far below the timeout of DNS clients.
const SECOND_ATTEMPT_TIME: Duration = Duration::from_millis(250);

/// How long a token lookup insists on a current server. Long enough to pass over one silent server.
const CURRENT_RULES_TIME: Duration = Duration::from_secs(2);

/// Interval and timeout of the search for a current server.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// When a search last found a server that has a leader. The read that holds this lock searches on behalf of all reads, so that
/// during an outage each client sends only one small request a second.
#[derive(Default)]
pub(super) struct LastFound(Mutex<Option<Instant>>);

/// Whether a reply is from a current server, meaning one that has a leader.
pub(super) fn is_current(reply: &Reply) -> bool {
    reply.known_leader && reply.last_contact <= LEADERLESS_TIME_MAX
}

/// The same read options, restricted to current servers.
pub(super) fn only_current(options: &ReadOptions) -> ReadOptions {
    ReadOptions {
        consistency: Consistency::Stale,
        max_stale: Some(LEADERLESS_TIME_MAX),
        ..options.clone()
    }
}

impl Route<'_> {
    /// Reads from a server that has a leader. While no server has one, reads from any server.
    pub(super) async fn read_preferring_current(
        &self,
        query: &Query,
        options: &ReadOptions,
        until: Instant,
    ) -> Result<Reply, Error> {
        let current = only_current(options);
        let deadline = until + CALL_TIMEOUT;
        if options.min_index == 0 {
            let reply = self.read_from_any(query, options, until, deadline).await?;
            if is_current(&reply) {
                return Ok(reply);
            }
            let deadline = Instant::now() + SECOND_ATTEMPT_TIME;
            let second = self.read_from_any(query, &current, until, deadline).await;
            return Ok(second.ok().filter(is_current).unwrap_or(reply));
        }

        loop {
            match self.read_from_any(query, &current, until, deadline).await {
                Err(Error::NoLeader) => {}
                result => return result,
            }
            tokio::select! {
                biased;
                result = self.read_from_any(query, options, until, deadline) => return result,
                () = Box::pin(self.wait_for_current_server()) => {}
            }
        }
    }

    /// The rules of a token or its denial, from a server that has a leader; `None` if no such server answers. A server that is cut
    /// off would confirm permissions that the others have revoked.
    pub(crate) async fn token_rules_of_current_server(
        &self,
        secret: &str,
    ) -> Option<Result<TokenRules, Error>> {
        // Only a current server answers this form of the request. It resolves the caller's token.
        let request = Request::InDatacenter {
            datacenter: self.router.config.datacenter.clone(),
            forwarded: false,
            request: Box::new(Request::TokenRules(Secret::default())),
        };
        let scope = self.scope.with_secret(secret);
        let route = self.with(&scope);
        let servers = self.router.membership.alive_servers();
        let asked = route.ask_any(servers, &request, Instant::now() + CURRENT_RULES_TIME);

        let rules = call::TokenRules::result(Box::pin(asked).await);
        matches!(rules, Ok(_) | Err(Error::Denied(_))).then_some(rules)
    }

    /// Tries the servers in turn, each with the remaining wait time.
    pub(super) async fn read_from_any(
        &self,
        query: &Query,
        options: &ReadOptions,
        until: Instant,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        let request = || Cow::Owned(self.read_request(query, options, until));
        call::Read::result(
            Box::pin(self.ask_any_with(self.router.membership.alive_servers(), request, deadline))
                .await,
        )
    }

    /// Waits until a search finds a server of this datacenter that has a leader. Results from before this call do not count.
    pub(crate) async fn wait_for_current_server(&self) {
        let began = Instant::now();
        // Send the query without the caller's token, which the servers may not know. This query needs no token.
        let agent = self.scope.with_caller(Caller::Agent);
        let route = self.with(&agent);
        let options = only_current(&ReadOptions::default());
        let mut found = self.router.forwarded.last_found.0.lock().await;
        while found.is_none_or(|found| found <= began) {
            sleep(SEARCH_INTERVAL).await;
            let now = Instant::now();
            let asked = route.read_from_any(&Query::Noop, &options, now, now + SEARCH_INTERVAL);
            match asked.await {
                Ok(reply) if !is_current(&reply) => {}
                Err(Error::NoLeader | Error::NoServers | Error::Unknown(_)) => {}
                // Any other error shows that the server is current, because it got past the staleness check.
                Ok(_) | Err(_) => *found = Some(Instant::now()),
            }
        }
    }
}
