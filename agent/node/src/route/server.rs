//! Requests that this server executes itself: reads of its own state and, while it is the leader, the leader's requests.

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::Either;
use tokio::time::Instant;
use uuid::Uuid;

use super::CALL_TIMEOUT;
use super::cut_off::leaderless_time_max;
use crate::{
    Caller, Consistency, Error, Found, PeerRef, Phase, RaftServer, ReadOptions, Route, Server,
};
use agent_raft as raft;
use agent_rpc::{Answer, Request, Response};
use agent_state::{Query, WriteId};

/// Maximum wait of a blocking query that arrives while this server leaves or stops. Without any wait, a caller that returns to
/// this server would spin.
const LAST_WAIT_MAX: Duration = Duration::from_secs(1);

impl Server {
    pub(crate) fn leads(&self) -> bool {
        self.consensus.leads()
    }

    /// Address of the leader, if this server knows one.
    pub(crate) fn leader_address(&self) -> Option<SocketAddr> {
        self.consensus.leader_address()
    }

    /// As [`Server::leader_address`], but `None` if the leader has no quorum.
    pub(crate) fn active_leader_address(&self) -> Option<SocketAddr> {
        if self.consensus.has_active_leader() {
            self.leader_address()
        } else {
            None
        }
    }

    pub(crate) fn voter_addresses(&self) -> Vec<SocketAddr> {
        let status = self.consensus.status();
        status
            .voters
            .iter()
            .filter_map(|id| self.consensus.address(*id, &status))
            .collect()
    }

    pub(crate) fn configuration(&self) -> (Vec<RaftServer>, u64) {
        let status = self.consensus.status();
        // Raft remembers the last leader, even across a restart, so report it only while it is active.
        let leader = if self.consensus.has_active_leader() {
            status.leader
        } else {
            None
        };
        let servers = status.peers.iter().map(|(id, peer)| RaftServer {
            id: peer.node_id,
            node: peer.name.clone(),
            address: peer.addr,
            leader: leader == Some(*id),
            voter: status.steady_voters.contains(id),
            // A follower knows only its own last index, and reports it for the leader too, whose log is at least as long. The
            // leader's index is needed because Consul's CLI computes each server's lag from it.
            last_index: if *id == status.id || leader == Some(*id) {
                status.last_index
            } else {
                status.matched.get(id).copied().unwrap_or(0)
            },
        });
        let mut servers: Vec<_> = servers.collect();
        // Sorted by name, because Raft ids are random and the order should not change between calls.
        servers.sort_by(|a, b| a.node.cmp(&b.node).then(a.id.cmp(&b.id)));
        (servers, status.membership_index)
    }

    /// The result of a read that can be answered locally without waiting; `None` for other reads.
    pub(super) fn read_at_once(
        &self,
        caller: &Caller,
        query: &Query,
        options: &ReadOptions,
    ) -> Option<Result<Found, Error>> {
        if options.min_index > 0 {
            return None;
        }
        match options.consistency {
            // The lease shows that the leader has a quorum.
            Consistency::Default => self.consensus.leased(|| {
                let known_leader = self.consensus.leader().is_some();
                self.found_with(caller, query, Duration::ZERO, known_leader)
            }),
            Consistency::Consistent => None,
            Consistency::Stale => {
                let age = self.fresh_contact(options)?;
                Some(self.found(caller, query, age))
            }
        }
    }

    /// Whether [`Server::read_at_once`] would return the same reply as at this index.
    pub(super) fn is_unchanged(
        &self,
        caller: &Caller,
        query: &Query,
        options: &ReadOptions,
        index: u64,
    ) -> bool {
        // A change of permissions does not change the index, so also require that ACLs filter nothing for this caller.
        let same = || self.index(query) == index && self.sees_catalog(caller);
        match options.consistency {
            Consistency::Default => self.consensus.leased(same).unwrap_or(false),
            Consistency::Consistent => false,
            Consistency::Stale => self.fresh_contact(options).is_some() && same(),
        }
    }

    /// The index in the reply to this query.
    fn index(&self, query: &Query) -> u64 {
        self.shared.load().index_of(query).max(1)
    }

    /// Reads as the leader, and waits for a change until `until`.
    pub(super) async fn read(
        &self,
        caller: &Caller,
        query: &Query,
        options: &ReadOptions,
        until: Instant,
    ) -> Result<Found, Error> {
        let quorum = options.consistency == Consistency::Consistent;
        Box::pin(self.linearize(quorum, until + CALL_TIMEOUT)).await?;
        self.wait(caller, query, options, until).await?;
        self.found(caller, query, Duration::ZERO)
    }

    /// The index up to which this leader's state includes every acknowledged write.
    pub(crate) async fn read_index(
        &self,
        quorum: bool,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        self.linearize(quorum, deadline).await?;
        let store = self.shared.load();
        Ok(Answer::ReadIndex(store.index_of(&Query::Noop)))
    }

    /// Confirms that this server is still the leader. A timeout is reported as [`Error::NoLeader`].
    async fn linearize(&self, quorum: bool, deadline: Instant) -> Result<(), Error> {
        match tokio::time::timeout_at(deadline, self.consensus.linearize(quorum)).await {
            Ok(result) => Ok(result?),
            Err(_) => Err(Error::NoLeader),
        }
    }

    /// Waits until this leader has applied every acknowledged write.
    pub(crate) async fn up_to_date(&self, deadline: Instant) -> Result<(), Error> {
        self.linearize(false, deadline).await
    }

    /// Answers another node's read, which waits at most `options.wait`.
    pub(crate) async fn read_for(
        &self,
        caller: &Caller,
        query: &Query,
        options: &ReadOptions,
    ) -> Result<Found, Error> {
        if options.min_index > 0 && *self.phase.borrow() != Phase::Running {
            // The other node then sends its blocking query to another server.
            return Err(Error::ShuttingDown);
        }

        let until = Instant::now() + options.wait;
        if options.consistency == Consistency::Stale {
            let reply = self.read_stale(caller, query, options, until).await;
            return reply.unwrap_or(Err(Error::NoLeader));
        }
        let read = self.read(caller, query, options, until);
        self.unless_cut_off(leaderless_time_max(options), read)
            .await
    }

    /// The age of this server's state. `None` if the server has not caught up with a leader, or if the age exceeds this read's
    /// staleness limit.
    fn fresh_contact(&self, options: &ReadOptions) -> Option<Duration> {
        let fresh = |age: &Duration| options.max_stale.is_none_or(|max| *age <= max);
        self.consensus.state_age().filter(fresh)
    }

    /// Answers a stale read; `None` if the leader must be asked, because this server has not caught up, or its state is too old.
    pub(super) async fn read_stale(
        &self,
        caller: &Caller,
        query: &Query,
        options: &ReadOptions,
        until: Instant,
    ) -> Option<Result<Found, Error>> {
        self.fresh_contact(options)?;
        let wait = self.wait(caller, query, options, until);
        match self
            .unless_cut_off(leaderless_time_max(options), wait)
            .await
        {
            Ok(()) => {}
            Err(Error::NoLeader) => return None,
            Err(error) => return Some(Err(error)),
        }
        let age = self.fresh_contact(options)?;
        let is_behind = self.is_behind();
        match self.found(caller, query, age) {
            Err(Error::NoLeader) if is_behind => None,
            found => Some(found),
        }
    }

    /// Waits until the query's index is above `min_index`. Also succeeds without a change at `until`, or earlier if this server
    /// leaves or stops.
    ///
    /// # Errors
    /// Immediately, if the caller lacks the permission.
    pub(super) async fn wait(
        &self,
        caller: &Caller,
        query: &Query,
        options: &ReadOptions,
        until: Instant,
    ) -> Result<(), Error> {
        if options.min_index == 0 || self.replaces_cursor(caller, query, options)? {
            return Ok(());
        }
        let changed = if self.authorizer.is_none() || *caller == Caller::Agent {
            Either::Left(self.shared.changed(query, options.min_index))
        } else {
            self.check_query(caller, query)?;
            Either::Right(Box::pin(self.changed(caller, query, options.min_index)))
        };

        let mut phase = self.phase.clone();
        let is_running = *phase.borrow_and_update() == Phase::Running;
        let until = if is_running {
            until
        } else {
            until.min(Instant::now() + LAST_WAIT_MAX)
        };
        tokio::select! {
            biased;
            () = changed => {}
            () = tokio::time::sleep_until(until) => {}
            _ = phase.changed() => {}
        }
        Ok(())
    }

    /// Whether a read of changes gets another cursor even if no key changes, and so must not wait. The index of a foreign cursor
    /// may be far ahead of this history, and a provisional cursor would be lost in the next election.
    fn replaces_cursor(
        &self,
        caller: &Caller,
        query: &Query,
        options: &ReadOptions,
    ) -> Result<bool, Error> {
        let Query::KvPage(query) = query else {
            return Ok(false);
        };
        let Some(since) = query.since() else {
            return Ok(false);
        };
        if since.is_provisional() && options.consistency != Consistency::Stale {
            return Ok(true);
        }

        let store = self.shared.load();
        let permissions = self.permissions(&store, caller)?;
        Ok(!store.recognizes(since, query, permissions.kv_reader(&query.prefix)))
    }

    /// Answers a request that only the leader can answer.
    pub(crate) async fn answer_as_leader(
        &self,
        request: &Request,
        route: Route<'_>,
        deadline: Instant,
    ) -> Response {
        let (request, write) = match request {
            Request::Identified { id, request } => (&**request, Some(*id)),
            request => (request, None),
        };
        let Request::Propose(command) = request else {
            // Boxed, because these 3.6 KB would almost double the future of every write.
            return Box::pin(self.answer_call(request, write, route, deadline)).await;
        };
        let outcome = self.commit(&route.scope.caller, command.clone(), write, deadline);
        Response(outcome.await.map(Answer::Applied))
    }

    /// As [`Server::answer_as_leader`], for a request that is not a proposal.
    async fn answer_call(
        &self,
        request: &Request,
        write: Option<WriteId>,
        route: Route<'_>,
        deadline: Instant,
    ) -> Response {
        let status = self.consensus.status();
        if !status.is_leader() {
            return Response(Err(Error::NoLeader));
        }
        if let Err(error) = self.check_request(&route.scope.caller, request) {
            return Response(Err(error));
        }
        Response(match request {
            Request::RemovePeer(peer) => {
                // Use a timeout, because the remaining voters may lack a quorum. The leader completes the removal once they have
                // one.
                let removed = tokio::time::timeout_at(deadline, self.remove_peer(peer, &status));
                removed.await.unwrap_or(Err(Error::TIMEOUT))
            }
            Request::TransferLeader(to) => self.transfer_leader(*to, &status, deadline).await,
            Request::RenewSession(id) => {
                self.renew_session(&route.scope.caller, *id, deadline).await
            }
            Request::UpdateCoordinate(name, coordinate) => {
                let queued = self.leader.update_coordinate(name, **coordinate);
                queued.map(|()| Answer::Done)
            }
            Request::Health => Ok(Answer::Health(self.health(&status))),
            Request::SignLeaf(csr) => self.sign_leaf(csr).await,
            Request::SignIntermediate(csr) => self.sign_intermediate(csr).await,
            Request::SetCa(update) => self.set_ca(update, write, deadline).await,
            // Boxed, because a login takes 12 KB, and the next largest request 3.6 KB.
            Request::Login(login) => Box::pin(self.login(login, write, deadline)).await,
            Request::Oidc(request) => Box::pin(self.oidc(request, write, deadline)).await,
            Request::VerifyState => self.compare_states(deadline).await.map(Answer::StateReport),
            Request::VerifyFiles => Ok(Answer::FileReport(self.verify_all_files(deadline).await)),
            Request::StateUsage { is_detailed } => {
                let usage = self.leader.quota.usage(&self.shared.load());
                if *is_detailed || usage.is_near_quota() {
                    self.detailed_usage(&route.scope.caller).await
                } else {
                    Ok(usage)
                }
                .map(|usage| Answer::StateUsage(Box::new(usage)))
            }
            Request::WriteEra => self.write_era(deadline).await,
            Request::Settle { id, kind } => {
                self.settle(&route.scope.caller, *id, *kind, deadline).await
            }
            Request::Logout => self
                .logout(route, write, deadline)
                .await
                .map(|()| Answer::Done),
            Request::ReplicationProblems => Ok(Answer::ReplicationProblems(
                self.leader.replication_problems(),
            )),
            Request::ReplicationStatus => Ok(Answer::ReplicationStatus(Box::new(
                self.acl_replication_status(),
            ))),
            _ => Err(Error::Refused(
                "the leader does not handle this kind of request".to_owned(),
            )),
        })
    }

    async fn renew_session(
        &self,
        caller: &Caller,
        id: Uuid,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        self.linearize(false, deadline).await?;
        let timers = &self.leader.session_timers;
        let were_running = timers.are_running();
        let store = self.shared.load();
        let known = store.session(&id);
        if let Some(session) = &known {
            self.permissions(&store, caller)?
                .check(|token| token.check_session(session))?;
        }
        let renewed = known.filter(|session| timers.renew(session, Instant::now()));
        // If the session timers were not running, make the caller retry rather than treat its session as lost.
        if renewed.is_none() && !(were_running && timers.are_running()) {
            return Err(Error::NoLeader);
        }
        Ok(Answer::Session(renewed))
    }

    async fn remove_peer(&self, peer: &PeerRef, status: &raft::Status) -> Result<Answer, Error> {
        let matches = |node: &raft::PeerNode| match peer {
            PeerRef::Address(address) => node.addr.to_string() == *address,
            PeerRef::Id(id) => node.node_id.to_string() == *id,
        };
        let servers = self.membership.servers();
        let is_alive = |node: &raft::PeerNode| {
            servers.iter().any(|server| {
                server.id == node.node_id && server.status == agent_gossip::Status::Alive
            })
        };

        // Several peers may match, because a new server may have the address of the server that it replaces. Choose the stalest.
        let Some((id, node)) = status.stalest_peer(matches, is_alive) else {
            return Err(match peer {
                PeerRef::Address(address) => Error::NoSuchPeer(address.clone()),
                PeerRef::Id(id) => Error::Refused(format!(
                    "id \"{id}\" was not found in the Raft configuration"
                )),
            });
        };
        self.consensus.remove(id).await?;
        tracing::info!(target: "raft", "Removed peer {}", node.addr);
        Ok(Answer::Done)
    }

    async fn transfer_leader(
        &self,
        to: Option<Uuid>,
        status: &raft::Status,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        let is_wanted = |id: &raft::RaftId| status.peers.get(id).map(|peer| peer.node_id) == to;
        let candidates = match to {
            Some(_) if is_wanted(&status.id) => {
                let name = status.name_of(status.id);
                return Err(Error::Refused(format!(
                    "cannot transfer leadership to itself: {name} is already the leader"
                )));
            }
            Some(_) => status.voters.iter().copied().filter(is_wanted).collect(),
            None => status.successors(),
        };
        if candidates.is_empty() {
            return Err(Error::NoTransferTarget);
        }
        let deadline = deadline.min(Instant::now() + CALL_TIMEOUT);
        let left = deadline.saturating_duration_since(Instant::now());
        let target = self.consensus.transfer_leader(&candidates, left).await?;

        let elected = self.consensus.wait_until(|now| {
            if now.term > status.term {
                now.leader
            } else {
                None
            }
        });
        let leader = tokio::time::timeout_at(deadline, elected).await.ok();
        if !leader.is_some_and(|leader| leader == target || (to.is_none() && leader != status.id)) {
            let leader = leader.map_or_else(|| "no server".to_owned(), |id| status.name_of(id));
            let target = status.name_of(target);
            return Err(Error::Refused(format!(
                "{target} did not take over: {leader} is the leader"
            )));
        }
        Ok(Answer::Done)
    }
}
