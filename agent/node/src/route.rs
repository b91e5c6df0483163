//! Routes a request to the server that can answer it: this one, the leader, or any other.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use futures::future::Either;
use tokio::time::Instant;

use super::{Caller, Error, LimitedBy, Limiter, Membership, RaftServer, Scope, Server};
use crate::limits::{Operation, memory_limit};
use crate::list_watch::Copies;
use crate::write::{Origin, Unanswered};
use agent_config::Config;
use agent_env::Env;
use agent_leader::peers::server_addr;
use agent_raft as raft;
use agent_raft::transport;
use agent_raft::transport::Pool;
use agent_rpc::{Answer, Call, Mark, Request, Response, UnknownCause, call};
use agent_state::Command;
use agent_types::Secret;

mod attempts;
mod cache;
mod cut_off;
mod forwarded;
pub(super) mod found;
mod leader_hint;
mod local_shortage;
mod new_token;
mod prepared_search;
mod read;
mod read_index;
mod remote_datacenter;
mod routing;
mod server;
pub(super) mod server_addresses;
mod silence;
pub(super) mod snapshot;
mod stale;

use attempts::Attempts;
pub use cache::CacheControl;
pub(super) use cut_off::{
    LEADERLESS_TIME_MAX, LeaderlessSince, leaderless_time_max, watch_leader_contact,
};
use forwarded::ForwardedReads;
use leader_hint::LeaderHint;
pub(super) use new_token::UnknownTokens;
pub(super) use read::read_answer;
pub(super) use read_index::ReadIndexes;
pub(super) use routing::Routed;
use routing::{is_repeatable, moves_to_new_leader};
use silence::{Liveness, Monitors};

/// Timeout of a proposal.
pub(super) const PROPOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout of a request that does not wait for a change.
const CALL_TIMEOUT: Duration = Duration::from_secs(7);

/// Retry interval while there is no leader. On clients it grows with the number of agents, so that all of them together
/// retry at most 10,000 times a second.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);
const LEADER_POLL_PER_AGENT: Duration = Duration::from_micros(100);

/// How much each agent adds to [`Router::spread_time`]. This value limits all agents together to 2,000 requests a second.
const SPREAD_TIME_PER_AGENT: Duration = Duration::from_micros(500);

/// Interval of the check for a leader change during a request.
const LEADER_CHANGE_INTERVAL: Duration = Duration::from_millis(100);

/// Number of agents above which a client always asks the same server, and closes idle connections.
const LARGE_DATACENTER: usize = 1024;

/// A connection is closed after it has been idle for one to two times this duration.
const IDLE_TIME: Duration = Duration::from_secs(10);

/// How often a request gets the hold timeout.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Hold {
    Once,
    /// Not for requests to another datacenter, whose servers hold each attempt themselves while they have no leader.
    EachOutage,
}

impl Hold {
    /// A dead server is detected in 3 s, so a retry that lasts longer than this has been waiting at a leader.
    const FAILED_RETRY_TIME_MAX: Duration = Duration::from_secs(4);

    /// Whether the hold timeout starts again after a retry that has failed after `time`.
    fn restarts_after(self, time: Duration) -> bool {
        self == Self::EachOutage && time > Self::FAILED_RETRY_TIME_MAX
    }
}

/// Why an attempt has got no response, so that the request may be sent again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Failure {
    /// The server cannot be reached.
    Unreachable,
    /// The connection was lost. A new one may work.
    ConnectionLost,
}

/// Chooses servers for requests, and owns the connections, the known leader and the agent cache.
pub(crate) struct Router {
    pub(crate) env: Env,
    pub(crate) config: Arc<Config>,
    pub(crate) membership: Arc<Membership>,
    server: Option<Arc<Server>>,
    pub(crate) limiter: Arc<Limiter>,
    pub(crate) origin: Origin,
    rpc_pool: Arc<Pool>,
    leader_hint: LeaderHint,
    monitors: Monitors,
    /// Shared blocking queries and the agent cache.
    forwarded: ForwardedReads,
    copies: Copies,
    /// For each remote datacenter, the number of times that its watches have moved on to the next server. The array is indexed by
    /// a hash of the datacenter's name, so that its size is fixed: callers may name any number of datacenters.
    remote_watch_moves: [AtomicUsize; 32],
}

impl Router {
    pub(crate) fn new(
        env: &Env,
        config: &Arc<Config>,
        membership: &Arc<Membership>,
        server: Option<&Arc<Server>>,
        limiter: &Arc<Limiter>,
        rpc_pool: &Arc<Pool>,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: env.clone(),
            config: config.clone(),
            membership: membership.clone(),
            server: server.cloned(),
            limiter: limiter.clone(),
            origin: Origin::new(env.random.uuid()),
            rpc_pool: rpc_pool.clone(),
            leader_hint: LeaderHint::default(),
            monitors: Monitors::default(),
            forwarded: ForwardedReads::new(memory_limit(env)),
            copies: Copies::new(memory_limit(env)),
            remote_watch_moves: Default::default(),
        })
    }

    pub(crate) fn route<'a>(self: &'a Arc<Self>, scope: &'a Scope) -> Route<'a> {
        Route {
            router: self,
            scope,
            unanswered: None,
        }
    }

    /// Drops the entries of the agent cache, and ends their tasks.
    pub(super) fn clear_cache(&self) {
        self.forwarded.cache.clear();
    }

    /// Repeats `attempt` while there is no leader, until `rpc_hold_timeout` or the request's deadline.
    ///
    /// The hold timeout starts at the first failure rather than at the call, because a blocking query may wait a long time before
    /// it fails.
    pub(super) fn retry_while_leaderless<T, F>(
        &self,
        deadline: Instant,
        attempt: impl Fn() -> F,
    ) -> impl Future<Output = Result<T, Error>>
    where
        F: Future<Output: Into<Result<T, Error>>>,
    {
        self.retry(Hold::Once, deadline, attempt)
    }

    /// As [`Self::retry_while_leaderless`], for a read in this datacenter. A blocking query may outlast several leaders.
    fn retry_local_read<T, F>(
        &self,
        deadline: Instant,
        attempt: impl Fn() -> F,
    ) -> impl Future<Output = Result<T, Error>>
    where
        F: Future<Output: Into<Result<T, Error>>>,
    {
        self.retry(Hold::EachOutage, deadline, attempt)
    }

    async fn retry<T, F>(
        &self,
        hold: Hold,
        deadline: Instant,
        attempt: impl Fn() -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output: Into<Result<T, Error>>>,
    {
        let mut hold_end = deadline;
        let mut last_retry: Option<Instant> = None;
        loop {
            match attempt().await.into() {
                Err(error @ (Error::NoLeader | Error::NoServers | Error::NoRoom(_))) => {
                    let now = Instant::now();
                    if last_retry.is_none_or(|at| hold.restarts_after(now - at)) {
                        hold_end = deadline.min(now + self.config.rpc_hold_timeout);
                    }
                    if now >= hold_end {
                        return Err(self.count_failure(error));
                    }
                }
                result => return result.map_err(|error| self.count_failure(error)),
            }
            Box::pin(self.wait_for_leader(hold_end)).await;
            last_retry = Some(Instant::now());
        }
    }

    /// Counts a request that has finally failed. As in Consul, only clients count failures.
    #[cold]
    fn count_failure(&self, error: Error) -> Error {
        if self.server.is_none() {
            self.limiter.rates.failed_calls.count();
        }
        error
    }

    /// Waits for the retry interval, or until a leader is elected.
    pub(crate) async fn wait_for_leader(&self, deadline: Instant) {
        let interval = LEADER_POLL_INTERVAL.max(LEADER_POLL_PER_AGENT * self.competing_agents());
        let jitter = self.env.random.time_below(interval);
        let pause =
            tokio::time::sleep_until((Instant::now() + interval / 2 + jitter).min(deadline));
        match &self.server {
            Some(server) => {
                // Wake up only for a new leader, not for every change of the Raft status. Attempts also change the status, so two
                // waiting requests would otherwise wake each other forever.
                let now = server.consensus.status();
                let new_leader = |status: &raft::Status| {
                    let has_leader = status.leader.is_some();
                    (has_leader && (status.leader, status.term) != (now.leader, now.term))
                        .then_some(())
                };
                tokio::select! {
                    () = pause => {}
                    () = server.consensus.wait_until(new_leader) => {}
                }
            }
            None => {
                let new_leader = async {
                    tokio::time::sleep(LEADER_POLL_INTERVAL).await;
                    self.leader_hint.until_just_replaced().await;
                };
                tokio::select! {
                    biased;
                    () = pause => {}
                    () = new_leader => {}
                }
            }
        }
    }

    /// The number of agents that may send the same request at the same moment. Returns 0 on a server, because there are too few
    /// servers to matter.
    fn competing_agents(&self) -> u32 {
        if self.config.server {
            0
        } else {
            self.membership.alive_count() as u32
        }
    }

    /// The period over which clients spread out their requests. Without it, a slow server would make all clients send a request
    /// at the same moment.
    fn spread_time(&self) -> Duration {
        SPREAD_TIME_PER_AGENT * self.competing_agents()
    }

    /// Closes the idle connections of a client in a large datacenter. Each uses a file descriptor and memory on the server.
    pub(super) async fn close_idle_connections(self: Arc<Self>) {
        loop {
            tokio::time::sleep(IDLE_TIME).await;
            if self.membership.alive_count() > LARGE_DATACENTER {
                self.rpc_pool.close_idle();
            }
        }
    }

    /// The error to return when no server is available.
    fn no_server_error(&self) -> Error {
        let knows_server = self.server.is_some()
            || self
                .membership
                .servers()
                .iter()
                .any(|m| server_addr(m).is_some());
        if knows_server {
            Error::NoLeader
        } else {
            Error::NoServers
        }
    }

    /// Replaces the connections to servers, because the settings or the certificate for them have changed.
    pub(super) fn replace_connections(&self) {
        self.rpc_pool.replace_connections();
        if let Some(server) = &self.server {
            server.consensus.replace_connections();
        }
    }

    /// Waits until the known leader is replaced by another one.
    pub(super) async fn until_leader_changes(&self) {
        let mut first = None;
        loop {
            let leader = match &self.server {
                Some(server) => server.leader_address(),
                None => self.leader_hint.address(),
            };
            if leader.is_some_and(|leader| *first.get_or_insert(leader) != leader) {
                return;
            }
            tokio::time::sleep(LEADER_CHANGE_INTERVAL).await;
        }
    }
}

/// Sends requests through the router, with one target datacenter and token.
///
/// It holds only references, so that a request does not have to update any reference count.
#[derive(Clone, Copy)]
pub struct Route<'a> {
    pub(crate) router: &'a Arc<Router>,
    pub(crate) scope: &'a Scope,
    /// Set while the route carries a write with an ID.
    pub(crate) unanswered: Option<&'a Unanswered>,
}

impl<'a> Route<'a> {
    /// The same router with another scope.
    pub(crate) fn with(self, scope: &'a Scope) -> Self {
        Self { scope, ..self }
    }

    /// This agent's server; `None` on a client.
    pub(crate) fn server(self) -> Option<&'a Server> {
        self.router.server.as_deref()
    }

    /// This agent's server, if it belongs to the route's datacenter.
    pub(crate) fn local_server(self) -> Option<&'a Server> {
        if self.scope.remote_datacenter.is_some() {
            return None;
        }
        self.server()
    }

    pub(crate) fn check_rate_limit(self, operation: impl Fn() -> Operation) -> Result<(), Error> {
        self.router.limiter.check_rate_limit(self.scope, operation)
    }

    /// Server address of the leader, as known to this server or, on a client, to any server.
    ///
    /// # Errors
    /// If no server of the route's datacenter responds.
    pub async fn leader_address(self) -> Result<Option<SocketAddr>, Error> {
        self.check_rate_limit(|| Operation::STATUS)?;
        if let Some(server) = self.local_server() {
            return Ok(server.active_leader_address());
        }
        Ok(self.call(call::Peers).await?.leader)
    }

    /// Server addresses of the voters.
    pub async fn peer_addresses(self) -> Result<Vec<SocketAddr>, Error> {
        self.check_rate_limit(|| Operation::STATUS)?;
        match self.local_server() {
            Some(server) => Ok(server.voter_addresses()),
            None => Ok(self.call(call::Peers).await?.voters),
        }
    }

    /// The Raft configuration, and the log index at which it was set.
    pub async fn raft_configuration(self, stale: bool) -> Result<(Vec<RaftServer>, u64), Error> {
        self.check_rate_limit(|| Operation::RAFT_CONFIGURATION)?;
        self.load_token().await;
        let deadline = Instant::now() + CALL_TIMEOUT;
        let answer = match (&self.scope.remote_datacenter, self.server()) {
            (Some(datacenter), _) => {
                let request = || Request::RaftConfiguration(!stale);
                self.ask_datacenter(datacenter, request, deadline).await
            }
            (None, Some(server)) if stale => {
                server.check_request(&self.scope.caller, &Request::RaftConfiguration(false))?;
                return Ok(server.configuration());
            }
            _ => self.ask_for_configuration(stale, deadline).await,
        };
        call::RaftConfiguration::result(answer)
    }

    async fn ask_for_configuration(&self, stale: bool, deadline: Instant) -> Result<Answer, Error> {
        let request = &Request::RaftConfiguration(!stale);
        self.router
            .retry_while_leaderless(deadline, || async move {
                match self.server() {
                    Some(server) if server.leads() => {
                        let checked = server.check_request(&self.scope.caller, request);
                        let (servers, index) = server.configuration();
                        Response(checked.map(|()| Answer::RaftConfiguration(servers, index)))
                    }
                    None if stale => {
                        let servers = self.router.membership.alive_servers();
                        self.ask_any(servers, request, deadline).await
                    }
                    _ => self.ask_leader(request, deadline).await,
                }
            })
            .await
    }

    async fn ask_leader(&self, request: &Request, deadline: Instant) -> Response {
        let Some(server) = self.server() else {
            return self.ask_leader_as_client(request, deadline).await;
        };
        let Some(leader) = server.leader_address() else {
            return Response(Err(self.router.no_server_error()));
        };
        tokio::select! {
            biased;
            response = self.ask(leader, request, deadline) => response,
            () = self.router.until_leader_changes(), if moves_to_new_leader(request) => {
                Response(Err(Error::NoLeader))
            }
        }
    }

    /// Whether a request reads a list of which this agent keeps a copy.
    fn is_watch(self, request: &Request) -> bool {
        let request = request.unwrapped().1;
        (request.is_blocking() || self.scope.is_cached)
            && matches!(request, Request::Read(query, _) if query.has_patches())
    }

    /// Picks one of `count` servers. In a large datacenter each client always picks the same one, so that no server has
    /// connections to all clients. Watches also stay on one server, because only that server has patches for the client's copy.
    fn pick_server(self, count: usize, request: &Request) -> usize {
        if self.is_watch(request) || self.router.membership.alive_count() > LARGE_DATACENTER {
            crc32c::crc32c(self.router.membership.id.as_bytes()) as usize % count
        } else {
            self.router.env.random.below(count as u64) as usize
        }
    }

    /// Asks `servers` in random order, until one answers.
    async fn ask_any(
        &self,
        servers: Vec<SocketAddr>,
        request: &Request,
        deadline: Instant,
    ) -> Response {
        self.ask_any_with(servers, || Cow::Borrowed(request), deadline)
            .await
    }

    /// As [`Self::ask_any`], but builds the request anew for each server.
    async fn ask_any_with<'r>(
        &self,
        mut servers: Vec<SocketAddr>,
        request: impl Fn() -> Cow<'r, Request>,
        deadline: Instant,
    ) -> Response {
        let mut fallback = None;
        let mut attempts = Attempts::new(*self, deadline);
        while !servers.is_empty() {
            let request = request();
            let pick = self.pick_server(servers.len(), &request);
            let answered = attempts.ask(servers.swap_remove(pick), request).await;
            let answered =
                answered.map_or(Response(Err(Error::NoLeader)), |(_, response)| response);
            match answered.0 {
                Err(Error::NoLeader) => {}
                // A server that has just joined knows no configuration yet.
                Ok(Answer::Peers { ref voters, .. }) if voters.is_empty() => {
                    fallback = Some(answered)
                }
                Ok(Answer::RaftConfiguration(ref peers, _)) if peers.is_empty() => {
                    fallback = Some(answered)
                }
                Err(Error::RateExceeded) => fallback = Some(answered),
                // While ACLs are being turned on or off, another server may resolve the token.
                Err(Error::AclDisabled) => fallback = Some(answered),
                _ => return answered,
            }
            servers.append(&mut attempts.reconnecting);
            // Servers may have failed or moved during the attempt.
            let alive = self.router.membership.alive_servers();
            servers.retain(|server| alive.contains(server));
        }
        let answered = attempts.late_response().await.or(fallback);
        answered.unwrap_or_else(|| Response(Err(self.router.no_server_error())))
    }

    /// Sends a request to one server, with the time that remains until `deadline`.
    pub(crate) async fn ask(
        self,
        server: SocketAddr,
        request: &Request,
        deadline: Instant,
    ) -> Response {
        let answered = self.try_ask(server, request, deadline).await;
        answered.unwrap_or(Response(Err(Error::NoLeader)))
    }

    /// As [`Self::ask`], but fails if the request may be sent again. That is the case if this server has not received the
    /// request, or if the request is safe to repeat.
    async fn try_ask(
        &self,
        server: SocketAddr,
        request: &Request,
        deadline: Instant,
    ) -> Result<Response, Failure> {
        let can_repeat = is_repeatable(request);
        let monitor = self.router.monitor(server, request);
        let timeout = deadline.saturating_duration_since(Instant::now());
        if timeout.is_zero() || monitor.liveness() == Liveness::Down {
            return Err(Failure::Unreachable);
        }

        let signed = self.with_caller_token(request);
        let sent = signed.as_ref().unwrap_or(request);
        let is_counted =
            self.router.config.server && !matches!(request, Request::InDatacenter { .. });
        let mark = match (self.scope.limited_by, is_counted) {
            (LimitedBy::Nobody, true) => Some(Mark::CountedUnlimited),
            (LimitedBy::Nobody, false) => Some(Mark::Unlimited),
            (LimitedBy::Servers | LimitedBy::All, _) => is_counted.then_some(Mark::Counted),
        };

        let pool = &self.router.rpc_pool;
        let copies = &self.router.copies;
        let send = if self.is_watch(sent) {
            // Boxed, to keep the future of every request small.
            Either::Left(Box::pin(copies.send(sent, pool, server, deadline, mark)))
        } else {
            Either::Right(sent.send_as(pool, server, timeout, mark))
        };
        let copy = self.count_copy(request);
        let result = tokio::select! {
            biased;
            result = send => result,
            () = monitor.wait_for(|now| now == Liveness::Down), if can_repeat => {
                return Err(Failure::Unreachable);
            }
        };

        let cause = match result {
            Ok(Response(Err(Error::ShuttingDown))) if can_repeat => {
                return Err(Failure::Unreachable);
            }
            Ok(response) => {
                monitor.record_response();
                copy.answered(&response);
                return Ok(response);
            }
            Err(error) if error.never_sent() => {
                copy.withdraw();
                if matches!(error, transport::Error::Busy(_)) {
                    return Ok(Response(Err(Error::Busy)));
                }
                local_shortage::report(&error);
                return Err(Failure::Unreachable);
            }
            Err(error) => {
                tracing::debug!(target: "rpc", "request to {server} failed: {error}");
                match error {
                    transport::Error::Lost(_) if can_repeat => return Err(Failure::ConnectionLost),
                    transport::Error::Lost(_) => UnknownCause::ConnectionLost,
                    transport::Error::Timeout(_) => UnknownCause::Timeout,
                    _ => UnknownCause::UnexpectedResponse,
                }
            }
        };
        Ok(Response(Err(Error::Unknown(cause))))
    }

    /// Wraps a request with the caller's token before it is sent to a server; `None` if it is sent as it is.
    pub(crate) fn with_caller_token(self, request: &Request) -> Option<Request> {
        match (&self.scope.caller, request) {
            (Caller::Agent, _) | (_, Request::WithToken { .. }) => None,
            // A request without a token needs no wrapper, because servers treat it as anonymous. The exception is a Raft
            // configuration request, which would get the agent's own permissions.
            (Caller::Token(secret), _)
                if secret.is_empty()
                    && !self.router.config.acl.enabled
                    && !matches!(request, Request::RaftConfiguration(_)) =>
            {
                None
            }
            (Caller::Token(secret), request) => Some(Request::WithToken {
                token: Secret(secret.to_string()),
                request: Box::new(request.clone()),
            }),
        }
    }

    /// Sends an anonymous request on a new connection, so that no earlier failure affects the result.
    pub(crate) async fn call_directly<C: Call>(
        self,
        server: SocketAddr,
        call: C,
        timeout: Duration,
    ) -> Result<Result<C::Output, Error>, transport::Error> {
        let pool = self
            .router
            .rpc_pool
            .without_connections(&self.router.env.random);
        call::send(call, &pool, server, timeout).await
    }

    /// Whether this agent is a server of this route's datacenter, and the command would worsen health in its state.
    pub fn is_bad_news(self, command: &Command) -> bool {
        self.local_server()
            .is_some_and(|server| server.shared.load().worsens_health(command))
    }
}
