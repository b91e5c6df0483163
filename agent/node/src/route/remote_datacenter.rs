//! Requests to another datacenter. A client sends them to a server of its own datacenter. That server forwards them to a server
//! of the target datacenter, which forwards them to its leader if necessary.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::stale::{is_current, only_current};
use super::{Attempts, CALL_TIMEOUT};
use crate::limits::Operation;
use crate::{Caller, Consistency, Datacenter, Error, ReadOptions, Reply, Route, Scope};
use agent_acl::TokenRules;
use agent_rpc::{Answer, Call as _, Request, Response, call};
use agent_state::Query;
use agent_types::Secret;

/// Extra time for a request to another datacenter, which may have to wait for a leader there too.
const REMOTE_LEADER_TIMEOUT: Duration = Duration::from_secs(7);

impl Route<'_> {
    /// Sends a request to a server of another datacenter, and returns its answer. `request` creates the request for
    /// each attempt.
    pub(super) async fn ask_datacenter(
        self,
        datacenter: &str,
        request: impl Fn() -> Request + Sync,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        let request = &request;
        self.router
            .retry_while_leaderless(deadline, || async move {
                Response(self.try_ask_datacenter(datacenter, request, deadline).await)
            })
            .await
    }

    async fn try_ask_datacenter(
        &self,
        datacenter: &str,
        request: &(impl Fn() -> Request + Sync),
        deadline: Instant,
    ) -> Result<Answer, Error> {
        let (mut servers, forwarded) = self.next_servers(datacenter)?;
        let first = request();
        if forwarded || !self.is_watch(&first) {
            let answer = self.ask_in_turn(&servers, forwarded, datacenter, request, deadline);
            return answer.await;
        }

        // A client keeps its watches on one server, until that server fails to forward one.
        let all_moves = &self.router.remote_watch_moves;
        let moves = &all_moves[crc32c::crc32c(datacenter.as_bytes()) as usize % all_moves.len()];
        let moved = moves.load(Ordering::Relaxed);
        let pick = (self.pick_server(servers.len(), &first) + moved) % servers.len();
        servers.sort_unstable();
        servers.rotate_left(pick);

        let answer = self.ask_in_turn(&servers, forwarded, datacenter, request, deadline);
        let answer = answer.await;
        if !matches!(answer, Ok(_) | Err(Error::Denied(_))) {
            moves.fetch_max(moved + 1, Ordering::Relaxed);
        }
        answer
    }

    async fn ask_in_turn(
        &self,
        servers: &[SocketAddr],
        forwarded: bool,
        datacenter: &str,
        request: &(impl Fn() -> Request + Sync),
        deadline: Instant,
    ) -> Result<Answer, Error> {
        // Only a server that has the token can tell that it is local.
        self.catch_up_for_token().await;
        let sender = self.without_local_token();
        let mut attempts = Attempts::new(self.with(&sender), deadline);
        let mut lacks_path = false;
        for (at, &server) in servers.iter().enumerate() {
            let request = Request::InDatacenter {
                datacenter: datacenter.to_owned(),
                forwarded,
                request: Box::new(request()),
            };
            let answered = attempts.ask(server, Cow::Owned(request)).await;
            if let Some(wan) = &self.router.membership.wan {
                let current = answered
                    .as_ref()
                    .filter(|(_, response)| has_leader(response));
                let next = servers[(at + 1) % servers.len()];
                wan.prefer_server(datacenter, current.map_or(next, |(from, _)| *from));
            }
            match answered {
                // That server may not have joined the WAN pool yet.
                Some((_, Response(Err(Error::NoPath)))) if !forwarded => lacks_path = true,
                Some((_, answered)) => return answered.0,
                None => {}
            }
        }
        if let Some(answered) = attempts.late_response().await {
            return answered.0;
        }

        Err(if forwarded {
            Error::Unreachable
        } else if lacks_path {
            Error::NoPath
        } else {
            self.router.no_server_error()
        })
    }

    /// The next-hop servers for requests to a datacenter, and whether they are in that datacenter.
    pub(super) fn next_servers(&self, datacenter: &str) -> Result<(Vec<SocketAddr>, bool), Error> {
        match (&self.router.membership.wan, self.server()) {
            (Some(wan), _) => {
                let last = wan.preferred_server(datacenter);
                let mut route =
                    wan.routing_table()
                        .route(datacenter, last, &*self.router.env.random)?;
                route.sort_by_cached_key(|server| self.router.monitors.liveness(*server));
                Ok((route, true))
            }
            (None, Some(_)) => Err(Error::NoPath),
            (None, None) => {
                let mut servers = self.router.membership.wan_servers();
                if servers.is_empty() {
                    return Err(self.router.no_server_error());
                }
                let first = self.router.env.random.below(servers.len() as u64) as usize;
                servers.rotate_left(first);
                Ok((servers, false))
            }
        }
    }

    pub(super) async fn read_in_datacenter(
        &self,
        datacenter: &str,
        query: &Query,
        options: &ReadOptions,
        until: Instant,
    ) -> Result<Reply, Error> {
        let request = |options: &ReadOptions| self.read_request(query, options, until);
        let deadline = until + CALL_TIMEOUT + REMOTE_LEADER_TIMEOUT;
        let accepts_any_age =
            options.consistency == Consistency::Stale && options.max_stale.is_none();
        if self.router.config.server && options.min_index > 0 && accepts_any_age {
            // Ask for a server that has a leader. A server that is cut off from its leader would report no change for the whole
            // wait time.
            let current = || request(&only_current(options));
            for _ in self.next_servers(datacenter)?.0 {
                match self
                    .try_ask_datacenter(datacenter, &current, deadline)
                    .await
                {
                    Err(Error::NoLeader) => {}
                    answer => return call::Read::result(answer),
                }
            }
        }

        // The other datacenter waits for a leader too. An attempt that starts after that wait would run into the deadline, and
        // report a timeout instead of the missing leader.
        let last_start = until + self.router.config.rpc_hold_timeout.min(CALL_TIMEOUT);
        let request = &|| request(options);
        let attempt = || self.try_ask_datacenter(datacenter, request, deadline);
        let answer: Result<Answer, Error> = self
            .router
            .retry_while_leaderless(last_start, attempt)
            .await;
        call::Read::result(answer)
    }

    /// The rules of the caller's token in this route's datacenter.
    pub(crate) async fn token_rules(self) -> Result<TokenRules, Error> {
        if let Some(datacenter) = &self.scope.remote_datacenter {
            // Omit the secret, because a local token's secret must not leave this datacenter.
            let request = call::TokenRules {
                secret: Secret::default(),
            };
            let deadline = Instant::now() + CALL_TIMEOUT;
            return self.call_datacenter(datacenter, request, deadline).await;
        }
        match (self.server(), &self.scope.caller) {
            (Some(server), Caller::Token(secret)) => server.token_rules(secret),
            _ => Err(Error::UNEXPECTED_RESPONSE),
        }
    }

    /// The scope for a request to another datacenter. Local tokens are unknown there, so they are replaced by the anonymous
    /// token.
    fn without_local_token(&self) -> Scope {
        let (Some(server), Caller::Token(secret)) = (self.server(), &self.scope.caller) else {
            return self.scope.clone();
        };
        let token = server.shared.load().acl().token_of(secret);
        let now_ms = self.router.env.clock.unix_ms();
        if token.is_some_and(|token| token.local && !token.is_expired(now_ms)) {
            self.scope.with_secret("")
        } else {
            self.scope.clone()
        }
    }

    /// The known datacenters sorted by distance, with the network coordinates of their servers.
    ///
    /// # Errors
    /// If this agent is a client and reaches no server.
    pub async fn datacenters(self) -> Result<Vec<Datacenter>, Error> {
        self.check_rate_limit(|| Operation::DATACENTERS)?;
        let Some(server) = self.local_server() else {
            return self.call(call::Datacenters).await;
        };
        let membership = &self.router.membership;
        Ok(match &membership.wan {
            Some(wan) => wan.datacenters(&self.router.config.datacenter, membership.id),
            None => vec![membership.single_datacenter(&server.shared.load())],
        })
    }
}

/// False if a response suggests that its server is cut off from its leader.
fn has_leader(response: &Response) -> bool {
    match &response.0 {
        Ok(Answer::Read(reply) | Answer::Filtered(reply)) => is_current(reply),
        Ok(Answer::Peers { leader, .. }) => leader.is_some(),
        Err(Error::NoLeader | Error::Unknown(_)) => false,
        _ => true,
    }
}
