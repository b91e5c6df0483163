//! Routes a request to the server that can answer it: this one, the leader, or any other.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, ready};
use tokio::time::Instant;
use uuid::Uuid;

use super::{Error, Node, PeerRef, RaftServer};
use crate::limits::Operation;
use crate::limits::rates::LimitedBy;
use agent_leader::autopilot::ClusterHealth;
use agent_leader::peers::server_addr;
use agent_raft as raft;
use agent_raft::transport;
use agent_rpc::{Answer, Mark, Request, Response};
use agent_state::{Command, Outcome, Session, Stamped};

mod cache;
mod cut_off;
mod forwarded;
pub(super) mod found;
mod leader_hint;
mod local_shortage;
mod prepared_search;
mod read;
mod read_index;
mod remote_datacenter;
mod server;
pub(super) mod server_addresses;
pub(super) mod snapshot;
mod stale;

pub use cache::CacheControl;
pub(super) use cut_off::{LeaderlessSince, watch_leader_contact};
pub(super) use forwarded::ForwardedReads;
pub(super) use leader_hint::LeaderHint;
pub(super) use read::read_answer;
pub(super) use read_index::ReadIndexes;

/// Timeout of a proposal.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout of a request that does not wait for a change.
const CALL_TIMEOUT: Duration = Duration::from_secs(7);

/// Interval of attempts while there is no leader. That of clients is at least this long for each agent, so that all
/// together make 10,000 attempts a second.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);
const LEADER_POLL_PER_AGENT: Duration = Duration::from_micros(100);

/// Number of agents above which a client asks one server of its own, and closes idle connections.
const LARGE_DATACENTER: usize = 1024;

/// A connection is closed if it has had no call for this time, or up to twice that.
const IDLE_TIME: Duration = Duration::from_secs(10);

/// Result of one attempt.
enum Try<T> {
    Done(T),
    /// Nothing was done: try again until the deadline.
    Again(Error),
}

impl Node {
    /// Proposes a command through the leader and waits until it is applied.
    ///
    /// # Errors
    /// After [`Error::Unknown`] the command may have been applied; after any other error it was not.
    pub fn propose(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<Outcome, Error>> + Send + '_ {
        let operation = || match (&self.inner.server, &self.remote_datacenter) {
            (Some(server), None) => Operation::of_write(&command, &server.shared.load()),
            _ => Operation::of_command(&command),
        };
        if let Err(refused) = self.check_rate_limit(operation) {
            return Either::Right(ready(Err(refused)));
        }
        let stamped = Stamped {
            unix_ms: self.inner.env.clock.unix_ms(),
            command,
        };
        // Not an `async fn`, which would keep the command in memory while it waits.
        Either::Left(self.propose_encoded(stamped.encode(), Instant::now() + PROPOSE_TIMEOUT))
    }

    /// As [`Node::propose`], for this agent's own services and checks. Only the leader limits changes of health.
    pub(super) async fn propose_for_sync(self, command: Command) -> Result<Outcome, Error> {
        let has_services = matches!(&command, Command::Register(rows) if !rows.services.is_empty());
        let node = if !has_services {
            self.without_rate_limits()
        } else {
            self
        };
        node.propose(command).await
    }

    async fn propose_encoded(&self, bytes: Bytes, deadline: Instant) -> Result<Outcome, Error> {
        let _permit = self
            .inner
            .request_limit
            .proposal(bytes.len())
            .ok_or(Error::Busy)?;
        let bytes = &bytes;
        if let Some(datacenter) = &self.remote_datacenter {
            let request = || Request::Propose(bytes.clone());
            return match Box::pin(self.ask_datacenter(datacenter, request, deadline)).await? {
                Answer::Applied(outcome) => Ok(outcome),
                _ => Err(Error::Unknown),
            };
        }
        self.fetch_primary_token_for(bytes).await;
        let answer = self
            .retry_while_leaderless(deadline, || async move {
                match &self.inner.server {
                    Some(server) if server.leads() => {
                        let proposed = server.propose(&self.caller, bytes.clone(), deadline).await;
                        Response(proposed.map(Answer::Applied))
                    }
                    _ => {
                        // Boxed, to keep the future of a proposal on the leader small.
                        let request = Request::Propose(bytes.clone());
                        Box::pin(self.ask_leader(&request, deadline)).await
                    }
                }
            })
            .await?;
        match answer {
            Answer::Applied(outcome) => Ok(outcome),
            _ => Err(Error::Unknown),
        }
    }

    /// Server address of the leader, as far as this node or the server that it asks knows.
    ///
    /// # Errors
    /// If this handle is for another datacenter that is not reachable.
    pub async fn leader_address(&self) -> Result<Option<SocketAddr>, Error> {
        self.check_rate_limit(|| Operation::STATUS)?;
        let deadline = Instant::now() + CALL_TIMEOUT;
        if let Some(datacenter) = &self.remote_datacenter {
            return match self
                .ask_datacenter(datacenter, || Request::Peers, deadline)
                .await?
            {
                Answer::Peers { leader, .. } => Ok(leader),
                _ => Err(Error::Unknown),
            };
        }
        Ok(self.leader_address_by(deadline).await)
    }

    async fn leader_address_by(&self, deadline: Instant) -> Option<SocketAddr> {
        match &self.inner.server {
            Some(server) => server.active_leader_address(),
            None => match self.ask_any(&Request::Peers, deadline).await {
                Response(Ok(Answer::Peers { leader, .. })) => leader,
                _ => None,
            },
        }
    }

    /// Server addresses of the voters.
    pub async fn peer_addresses(&self) -> Result<Vec<SocketAddr>, Error> {
        self.check_rate_limit(|| Operation::STATUS)?;
        let deadline = Instant::now() + CALL_TIMEOUT;
        let answer = match (&self.remote_datacenter, &self.inner.server) {
            (Some(datacenter), _) => {
                self.ask_datacenter(datacenter, || Request::Peers, deadline)
                    .await
            }
            (None, Some(server)) => return Ok(server.voter_addresses()),
            (None, None) => self.ask_any(&Request::Peers, deadline).await.0,
        };
        match answer? {
            Answer::Peers { voters, .. } => Ok(voters),
            _ => Err(Error::Unknown),
        }
    }

    /// The Raft configuration, and the log index at which it was set.
    pub async fn raft_configuration(&self, stale: bool) -> Result<(Vec<RaftServer>, u64), Error> {
        self.check_rate_limit(|| Operation::RAFT_CONFIGURATION)?;
        self.fetch_primary_token().await;
        let deadline = Instant::now() + CALL_TIMEOUT;
        let answer = match (&self.remote_datacenter, &self.inner.server) {
            (Some(datacenter), _) => {
                let request = || Request::RaftConfiguration(!stale);
                self.ask_datacenter(datacenter, request, deadline).await
            }
            (None, Some(server)) if stale => {
                server.check_request(&self.caller, &Request::RaftConfiguration(false))?;
                return Ok(server.configuration());
            }
            _ => self.ask_for_configuration(stale, deadline).await,
        };
        match answer? {
            Answer::RaftConfiguration(servers, index) => Ok((servers, index)),
            _ => Err(Error::Unknown),
        }
    }

    async fn ask_for_configuration(&self, stale: bool, deadline: Instant) -> Result<Answer, Error> {
        let request = &Request::RaftConfiguration(!stale);
        self.retry_while_leaderless(deadline, || async move {
            match &self.inner.server {
                Some(server) if server.leads() => {
                    let checked = server.check_request(&self.caller, request);
                    let (servers, index) = server.configuration();
                    Response(checked.map(|()| Answer::RaftConfiguration(servers, index)))
                }
                None if stale => self.ask_any(request, deadline).await,
                _ => self.ask_leader(request, deadline).await,
            }
        })
        .await
    }

    /// Removes a server, given by address or by id, from the Raft configuration.
    pub async fn remove_peer(&self, peer: PeerRef) -> Result<(), Error> {
        self.call_leader(Request::RemovePeer(peer)).await?;
        Ok(())
    }

    /// Transfers leadership to `id`, or to the most up-to-date voter.
    pub async fn transfer_leader(&self, id: Option<Uuid>) -> Result<(), Error> {
        self.call_leader(Request::TransferLeader(id)).await?;
        Ok(())
    }

    /// Renews a session's TTL on the leader; `None` if the session does not exist.
    pub async fn renew_session(&self, id: Uuid) -> Result<Option<Arc<Session>>, Error> {
        match self.call_leader(Request::RenewSession(id)).await? {
            Answer::Session(session) => Ok(session),
            _ => Err(Error::Unknown),
        }
    }

    /// Health of the servers, from the leader.
    pub async fn health(&self) -> Result<ClusterHealth, Error> {
        match self.call_leader(Request::Health).await? {
            Answer::Health(health) => Ok(health),
            _ => Err(Error::Unknown),
        }
    }

    pub(super) async fn call_leader(&self, request: Request) -> Result<Answer, Error> {
        self.check_rate_limit(|| Operation::of_request(&request))?;
        let request = &request;
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        if let Some(datacenter) = &self.remote_datacenter {
            return self
                .ask_datacenter(datacenter, || request.clone(), deadline)
                .await;
        }
        self.fetch_primary_token().await;
        self.retry_while_leaderless(deadline, || async move {
            match &self.inner.server {
                Some(server) if server.leads() => {
                    server.answer_as_leader(request, self, deadline).await
                }
                _ => self.ask_leader(request, deadline).await,
            }
        })
        .await
    }

    /// Repeats `attempt` while there is no leader, until `rpc_hold_timeout` or the request's deadline.
    ///
    /// That time counts from the first failure: a read may have waited for a change before its connection was lost. Each
    /// attempt gets the time that remains. Otherwise servers would work on requests whose client has given up.
    pub(super) async fn retry_while_leaderless<T, F>(
        &self,
        mut deadline: Instant,
        attempt: impl Fn() -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output: Into<Result<T, Error>>>,
    {
        loop {
            let outcome = match attempt().await.into() {
                Ok(answer) => Try::Done(Ok(answer)),
                Err(error @ (Error::NoLeader | Error::NoServers | Error::NoRoom(_))) => {
                    Try::Again(error)
                }
                Err(error) => Try::Done(Err(error)),
            };
            match outcome {
                Try::Done(result) => return result,
                Try::Again(error) => {
                    let now = Instant::now();
                    // Further failures do not move it.
                    deadline = deadline.min(now + self.inner.config.rpc_hold_timeout);
                    if now >= deadline {
                        return Err(error);
                    }
                }
            }
            Box::pin(self.wait_for_leader(deadline)).await;
        }
    }

    /// Waits for the interval, or until a leader is elected.
    async fn wait_for_leader(&self, deadline: Instant) {
        let clients = if self.is_server() {
            0
        } else {
            self.alive_count() as u32
        };
        let interval = LEADER_POLL_INTERVAL.max(LEADER_POLL_PER_AGENT * clients);
        let jitter = self.inner.env.random.time_below(interval);
        let pause =
            tokio::time::sleep_until((Instant::now() + interval / 2 + jitter).min(deadline));
        match &self.inner.server {
            Some(server) => {
                // Only a new leader counts. Attempts change the status too, so that two waiting requests would wake
                // each other forever.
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
            None => pause.await,
        }
    }

    async fn ask_leader(&self, request: &Request, deadline: Instant) -> Response {
        let Some(server) = &self.inner.server else {
            // Boxed, to keep the future of a server's request small.
            return Box::pin(self.ask_leader_as_client(request, deadline)).await;
        };
        match server.leader_address() {
            Some(leader) => self.ask(leader, request, deadline).await,
            None => Response(Err(self.no_server_error())),
        }
    }

    /// Asks the servers that are alive, in random order, until one answers.
    async fn ask_any(&self, request: &Request, deadline: Instant) -> Response {
        let servers = match request {
            Request::Datacenters | Request::Keyring { .. } => self.wan_servers(),
            _ => self.alive_servers(),
        };
        self.ask_any_with(servers, || Cow::Borrowed(request), deadline)
            .await
    }

    /// As [`Node::ask_any`], with a request that is made for each server.
    async fn ask_any_with<'a>(
        &self,
        mut servers: Vec<SocketAddr>,
        request: impl Fn() -> Cow<'a, Request>,
        deadline: Instant,
    ) -> Response {
        let mut fallback = None;
        while !servers.is_empty() {
            let pick = self.pick_server(servers.len());
            let answered = self
                .ask(servers.swap_remove(pick), &request(), deadline)
                .await;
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
                _ => return answered,
            }
            // That may have taken long, and servers may have moved meanwhile.
            let alive = self.alive_servers();
            servers.retain(|server| alive.contains(server));
        }
        fallback.unwrap_or_else(|| Response(Err(self.no_server_error())))
    }

    /// The position of the server to ask, among so many. In a large datacenter each client keeps to one, which then holds a
    /// share of the connections and not all.
    fn pick_server(&self, count: usize) -> usize {
        if self.alive_count() > LARGE_DATACENTER {
            crc32c::crc32c(self.id().as_bytes()) as usize % count
        } else {
            self.inner.env.random.below(count as u64) as usize
        }
    }

    /// Closes the idle connections of a client in a large datacenter. Each takes a descriptor and memory of its server.
    pub(super) async fn close_idle_connections(self) {
        loop {
            tokio::time::sleep(IDLE_TIME).await;
            if self.alive_count() > LARGE_DATACENTER {
                self.inner.rpc_pool.close_idle();
            }
        }
    }

    /// The error when no server can be asked.
    fn no_server_error(&self) -> Error {
        let knows_server =
            self.inner.server.is_some() || self.servers().iter().any(|m| server_addr(m).is_some());
        if knows_server {
            Error::NoLeader
        } else {
            Error::NoServers
        }
    }

    /// Sends a request to one server, with the time that remains until `deadline`.
    pub(super) async fn ask(
        &self,
        server: SocketAddr,
        request: &Request,
        deadline: Instant,
    ) -> Response {
        let answered = self.try_ask(server, request, deadline).await;
        answered.unwrap_or(Response(Err(Error::NoLeader)))
    }

    /// As [`Node::ask`], but returns `None` if the request can be sent to another server: this one has not seen it, or
    /// it is safe to repeat.
    async fn try_ask(
        &self,
        server: SocketAddr,
        request: &Request,
        deadline: Instant,
    ) -> Option<Response> {
        let timeout = deadline.saturating_duration_since(Instant::now());
        if timeout.is_zero() {
            return None;
        }
        let signed = self.with_caller_token(request);
        let sent = signed.as_ref().unwrap_or(request);
        let mark = if self.is_server() && !matches!(request, Request::InDatacenter { .. }) {
            Some(Mark::Counted)
        } else {
            (self.limited_by == LimitedBy::Nobody).then_some(Mark::Unlimited)
        };
        match sent
            .send_as(&self.inner.rpc_pool, server, timeout, mark)
            .await
        {
            Ok(answered) => Some(answered),
            Err(transport::Error::Busy(_)) => Some(Response(Err(Error::Busy))),
            // The server has not received the request, so another attempt cannot apply it twice.
            Err(error) if error.never_sent() => {
                local_shortage::report(&error);
                None
            }
            Err(error) => {
                tracing::debug!(target: "rpc", "request to {server} failed: {error}");
                let lost = matches!(error, transport::Error::Lost(_));
                let can_repeat = lost && remote_datacenter::is_repeatable(request);
                (!can_repeat).then_some(Response(Err(Error::Unknown)))
            }
        }
    }
}
