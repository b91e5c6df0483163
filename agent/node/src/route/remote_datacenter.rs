//! Requests to another datacenter. A client sends them to a server of its own datacenter, which forwards them to a
//! server of the other one, which forwards them to its leader if necessary.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::cut_off::leaderless_time_max;
use super::stale::{is_current, only_current};
use super::{CALL_TIMEOUT, PROPOSE_TIMEOUT};
use crate::membership::wan::WAN_JOIN_PORT;
use crate::{Consistency, Datacenter, Error, Node, ReadOptions, Reply};
use agent_gossip::Status;
use agent_leader::peers::server_addr;
use agent_rpc::{Answer, Request, Response};
use agent_state::{Answer as Found, NodeCoordinate, Query};

/// Extra time for a request to another datacenter, which may have to wait for a leader there too.
const REMOTE_LEADER_TIMEOUT: Duration = Duration::from_secs(7);

impl Node {
    /// A handle whose requests go to a datacenter.
    #[must_use]
    pub fn for_datacenter(&self, datacenter: &str) -> Self {
        let is_own = datacenter == self.inner.config.datacenter;
        Self {
            remote_datacenter: (!is_own).then(|| datacenter.into()),
            ..self.clone()
        }
    }

    /// Sends a request to a server of another datacenter, and returns its answer. `request` creates the request for
    /// each attempt.
    pub(crate) async fn ask_datacenter(
        &self,
        datacenter: &str,
        request: impl Fn() -> Request + Sync,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        let request = &request;
        self.retry_while_leaderless(deadline, || async move {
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
        let (servers, forwarded) = self.next_servers(datacenter)?;
        let sender = self.without_local_token();
        let mut lacks_path = false;
        for (at, &server) in servers.iter().enumerate() {
            let request = Request::InDatacenter {
                datacenter: datacenter.to_owned(),
                forwarded,
                request: Box::new(request()),
            };
            let answered = sender.try_ask(server, &request, deadline).await;
            if let Some(wan) = &self.inner.wan {
                let stays = answered.as_ref().is_some_and(has_leader);
                let next = servers[(at + 1) % servers.len()];
                wan.prefer_server(datacenter, if stays { server } else { next });
            }
            match answered {
                // That server may not have joined the WAN pool yet.
                Some(Response(Err(Error::NoPath))) if !forwarded => lacks_path = true,
                Some(answered) => return answered.0,
                None => {}
            }
        }
        Err(match forwarded {
            true => Error::Unreachable,
            false if lacks_path => Error::NoPath,
            false => self.no_server_error(),
        })
    }

    /// The servers to which requests for a datacenter are sent next, and whether these belong to it.
    pub(crate) fn next_servers(&self, datacenter: &str) -> Result<(Vec<SocketAddr>, bool), Error> {
        match (&self.inner.wan, &self.inner.server) {
            (Some(wan), _) => {
                let last = wan.preferred_server(datacenter);
                let route = wan
                    .routing_table()
                    .route(datacenter, last, &*self.inner.env.random)?;
                Ok((route, true))
            }
            (None, Some(_)) => Err(Error::NoPath),
            (None, None) => {
                let mut servers = self.wan_servers();
                if servers.is_empty() {
                    return Err(self.no_server_error());
                }
                let first = self.inner.env.random.below(servers.len() as u64) as usize;
                servers.rotate_left(first);
                Ok((servers, false))
            }
        }
    }

    /// Server addresses of this datacenter's servers that are alive.
    pub(crate) fn alive_servers(&self) -> Vec<SocketAddr> {
        self.servers()
            .iter()
            .filter(|m| m.status == Status::Alive)
            .filter_map(|m| server_addr(m))
            .collect()
    }

    /// Those of [`Node::alive_servers`] that have a WAN pool, or all if none has.
    pub(super) fn wan_servers(&self) -> Vec<SocketAddr> {
        let servers = self.servers();
        let with_wan = servers
            .iter()
            .filter(|m| m.status == Status::Alive && m.tags.contains_key(WAN_JOIN_PORT));
        let found: Vec<_> = with_wan.filter_map(|m| server_addr(m)).collect();
        if found.is_empty() {
            self.alive_servers()
        } else {
            found
        }
    }

    pub(super) async fn read_in_datacenter(
        &self,
        datacenter: &str,
        query: &Query,
        options: &ReadOptions,
        until: Instant,
    ) -> Result<Reply, Error> {
        let request = |options: &ReadOptions| {
            let wait = until.saturating_duration_since(Instant::now());
            let options = ReadOptions {
                wait,
                ..options.clone()
            };
            Request::Read(query.clone(), options)
        };
        let deadline = until + CALL_TIMEOUT + REMOTE_LEADER_TIMEOUT;
        let accepts_any_age =
            options.consistency == Consistency::Stale && options.max_stale.is_none();
        if self.is_server() && options.min_index > 0 && accepts_any_age {
            // A server that is cut off from its leader would report no change for the whole wait.
            let current = || request(&only_current(options));
            for _ in self.next_servers(datacenter)?.0 {
                match self
                    .try_ask_datacenter(datacenter, &current, deadline)
                    .await
                {
                    Err(Error::NoLeader) => {}
                    answer => return super::read::into_reply(answer?),
                }
            }
        }
        let answer = self
            .ask_datacenter(datacenter, || request(options), deadline)
            .await?;
        super::read::into_reply(answer)
    }

    /// The datacenters that another datacenter knows.
    pub(crate) async fn datacenters_known_in(
        &self,
        datacenter: &str,
    ) -> Result<Vec<Datacenter>, Error> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        let answer = self.ask_datacenter(datacenter, || Request::Datacenters, deadline);
        match answer.await? {
            Answer::Datacenters(found) => Ok(found),
            _ => Err(Error::Unknown),
        }
    }

    /// Sends a request to any server of this datacenter, for clients.
    pub(crate) async fn ask_servers(&self, request: &Request) -> Result<Answer, Error> {
        let timeout = match request {
            // The server waits for silent members, so that it can name them.
            Request::Keyring { .. } => PROPOSE_TIMEOUT,
            _ => CALL_TIMEOUT,
        };
        let deadline = Instant::now() + timeout;
        self.retry_while_leaderless(deadline, || self.ask_any(request, deadline))
            .await
    }

    /// As [`Node::ask_servers`], without waiting for a server that can answer.
    pub(crate) async fn ask_servers_once(
        &self,
        request: &Request,
        limit: Duration,
    ) -> Result<Answer, Error> {
        self.ask_any(request, Instant::now() + limit).await.0
    }

    /// Network coordinates of the nodes, from this server's own state.
    pub(crate) fn stale_coordinates(&self) -> Vec<std::sync::Arc<NodeCoordinate>> {
        let Some(server) = &self.inner.server else {
            return Vec::new();
        };
        match server.shared.load().query(&Query::Coordinates) {
            Found::Coordinates(rows) => rows,
            _ => Vec::new(),
        }
    }

    /// Answers [`Request::InDatacenter`]. It is forwarded to the leader or the other datacenter if necessary, unlike
    /// other requests, whose senders find the leader themselves.
    pub(crate) async fn answer_in(
        &self,
        datacenter: &str,
        forwarded: bool,
        request: Request,
    ) -> Response {
        let own = &self.inner.config.datacenter;
        if forwarded && datacenter != own {
            let text = format!("this server is in datacenter '{own}', not in '{datacenter}'");
            return Response(Err(Error::Refused(text)));
        }
        let node = self.for_datacenter(datacenter);
        Response(match request {
            Request::Propose(command) => {
                let deadline = Instant::now() + PROPOSE_TIMEOUT;
                let proposed = node.propose_encoded(command, deadline).await;
                proposed.map(Answer::Applied)
            }
            Request::Read(query, options) => {
                let limit = leaderless_time_max(&options);
                let read = node.read(query, options);
                let reply = match self.inner.server.as_ref().filter(|_| datacenter == own) {
                    Some(server) => server.unless_cut_off(limit, read).await,
                    None => read.await,
                };
                reply.map(super::read::read_answer)
            }
            Request::Peers => node.peers().await,
            Request::RaftConfiguration(led) => {
                let found = node.raft_configuration(!led).await;
                found.map(|(servers, index)| Answer::RaftConfiguration(servers, index))
            }
            Request::Datacenters => node.datacenters().await.map(Answer::Datacenters),
            Request::Keyring { op, own_only } => {
                node.keyring(op, own_only).await.map(Answer::Keyring)
            }
            Request::Status { catalog } => node.answer_status(catalog).await,
            Request::Proxies { .. } => node.proxy_status().await.map(Answer::Proxies),
            Request::Traffic { .. } => node.traffic(true).await.map(Box::new).map(Answer::Traffic),
            Request::Fire(event) => node.fire(event).await.map(|()| Answer::Done),
            // Fetched before it gets a slot, so that a silent datacenter blocks no backup of this one.
            Request::Save { stale } => match node.save(stale).await {
                Ok(saved) => self.hold_snapshot(std::future::ready(Ok(saved))).await,
                Err(error) => Err(error),
            },
            request @ (Request::RemovePeer(_)
            | Request::TransferLeader(_)
            | Request::RenewSession(_)
            | Request::Health
            | Request::UpdateCoordinate(..)
            | Request::SignIntermediate(_)
            | Request::SetCa(_)
            | Request::Login(_)
            | Request::Oidc(_)
            | Request::Logout
            | Request::VerifyState
            | Request::StateUsage { .. }
            | Request::ReplicationProblems
            | Request::ReplicationStatus) => node.call_leader(request).await,
            // From a client that cannot reach its leader.
            request @ Request::SignLeaf(_) if datacenter == own && !forwarded => {
                node.call_leader(request).await
            }
            // Requests with which servers form a cluster or replicate the log stay within a datacenter.
            _ => Err(Error::Refused(
                "this request is not allowed from another datacenter".to_owned(),
            )),
        })
    }

    /// The leader and the voters of this handle's datacenter.
    async fn peers(&self) -> Result<Answer, Error> {
        Ok(Answer::Peers {
            leader: self.leader_address().await?,
            voters: self.peer_addresses().await?,
        })
    }
}

/// False if a response suggests that its server is cut off from its leader.
fn has_leader(response: &Response) -> bool {
    match &response.0 {
        Ok(Answer::Read(reply) | Answer::Filtered(reply)) => is_current(reply),
        Ok(Answer::Peers { leader, .. }) => leader.is_some(),
        Err(Error::NoLeader | Error::Unknown) => false,
        _ => true,
    }
}

/// Whether a request can be repeated although it may have been executed. That is safe for reads, not for writes with an
/// unknown outcome.
pub(super) fn is_repeatable(request: &Request) -> bool {
    match request {
        Request::Read(..)
        | Request::Peers
        | Request::RaftConfiguration(_)
        | Request::RenewSession(_)
        | Request::Health
        | Request::ReadIndex { .. }
        | Request::UpdateCoordinate(..)
        | Request::Save { .. }
        | Request::SnapshotPiece { .. }
        | Request::SignLeaf(_)
        | Request::SignIntermediate(_)
        | Request::TokenRules(_)
        | Request::ReplicationProblems
        | Request::ReplicationStatus
        | Request::VerifyState
        | Request::Status { .. }
        | Request::Proxies { .. }
        | Request::ReportProxies { .. }
        | Request::Traffic { .. }
        | Request::StateUsage { .. }
        | Request::ServerLimits
        | Request::Datacenters => true,
        Request::InDatacenter { request, .. } | Request::WithToken { request, .. } => {
            is_repeatable(request)
        }
        _ => false,
    }
}
