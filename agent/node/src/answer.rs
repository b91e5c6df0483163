//! Answers requests of other nodes.

#![deny(clippy::wildcard_enum_match_arm)]

use std::future::ready;

use futures::future::{BoxFuture, FutureExt as _};
use tokio::time::Instant;

use super::route::{PROPOSE_TIMEOUT, leaderless_time_max, read_answer};
use super::{Caller, Error, Found, Node, Server};
use crate::limits::ReplyShare;
use crate::list_watch::Watcher;
use agent_config::Config;
use agent_rpc::{self as rpc, Answer, Request, Response};
use agent_state::{Command, Query, SMALL_ROWS_MAX, Stamped};

/// Context for building the reply to a read, in addition to the request itself.
#[derive(Default)]
pub(crate) struct ReplyContext {
    /// Holds the memory reservation of a large reply.
    pub(crate) share: ReplyShare,
    /// Set if the request came in a [`Request::Watch`].
    pub(crate) watcher: Option<Watcher>,
}

/// Expands to a pattern for the requests that only the leader answers, and that other datacenters may also send. It is a macro
/// rather than a function so that the compiler can check that the match over all requests is exhaustive.
macro_rules! for_the_leader {
    () => {
        Request::RemovePeer(_)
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
            | Request::VerifyFiles
            | Request::StateUsage { .. }
            | Request::ReplicationProblems
            | Request::ReplicationStatus
    };
}

/// Matches the requests that an origin sends for a write.
macro_rules! part_of_write {
    () => {
        Request::Propose(_)
            | Request::Identified { .. }
            | Request::WriteEra
            | Request::Settle { .. }
    };
}

/// Matches the requests that are never forwarded, such as the bootstrap requests between servers.
macro_rules! never_forwarded {
    () => {
        Request::Promise(_)
            | Request::Release(_)
            | Request::Confirm(_)
            | Request::HasRoom
            | Request::SnapshotPiece { .. }
            | Request::ReadIndex { .. }
            | Request::StateCheck { .. }
            | Request::ReportProxies { .. }
            | Request::ServerLimits
            | Request::SilentServers
            | Request::Watch { .. }
    };
}

/// Expands to a pattern for the requests that contain neither a command nor another request. They run with the anonymous token's
/// permissions unless they are wrapped with a token.
macro_rules! plain_request {
    () => {
        for_the_leader!()
            | never_forwarded!()
            | Request::Read(..)
            | Request::Peers
            | Request::Save { .. }
            | Request::Datacenters
            | Request::Fire(_)
            | Request::SignLeaf(_)
            | Request::TokenRules(_)
            | Request::Keyring { .. }
            | Request::Status { .. }
            | Request::Proxies { .. }
            | Request::Traffic { .. }
            | Request::Activity { .. }
    };
}

impl Node {
    /// Answers a request that arrived over RPC, until `deadline`. It is never forwarded: the sender finds the leader
    /// itself.
    pub(crate) async fn answer(
        &self,
        request: Request,
        deadline: Instant,
        context: &ReplyContext,
    ) -> Response {
        if self.inner.config.is_secondary()
            && let Some(secret) = request.token_to_resolve()
        {
            let node = self.with_caller(Caller::Token(secret.into()));
            let inner = if let Request::WithToken { request, .. } = &request {
                request
            } else {
                &request
            };
            node.route().fetch_primary_token_for(inner).await;
        }

        // A write needs no such wait, because only the leader checks it.
        if let Some(secret) = request.token_to_resolve()
            && !matches!(request.unwrapped().1, part_of_write!())
            && self
                .server()
                .is_some_and(|server| server.lacks_token(secret))
        {
            let node = self.with_caller(Caller::Token(secret.into()));
            node.route().catch_up_for_token().await;
        }

        let (caller, request) = match request {
            Request::WithToken { token, request } => (Caller::Token(token.0.into()), *request),
            // A leaving server uses this to check whether it was removed. The Raft configuration needs no token, because gossip
            // already reveals the servers.
            request @ Request::RaftConfiguration(_) => (Caller::Agent, request),
            request @ (plain_request!() | part_of_write!() | Request::InDatacenter { .. }) => {
                (Caller::Token("".into()), request)
            }
        };

        let node = self.with_caller(caller).without_rate_limits();
        node.answer_caller(request, deadline, context).await
    }

    /// Answers a request with the permissions of this handle's caller. The future of each request kind is boxed separately;
    /// otherwise a blocking query would hold the 6 KB of the largest future instead of its own 0.8 KB.
    fn answer_caller<'a>(
        &'a self,
        request: Request,
        deadline: Instant,
        context: &'a ReplyContext,
    ) -> BoxFuture<'a, Response> {
        let Some(server) = &self.inner.server else {
            return at_once(Err(Error::Refused("this node is a client".to_owned())));
        };
        if let Err(error) = server
            .check_request(&self.scope.caller, &request)
            .and_then(|()| check_command(&request, self.config()))
        {
            return at_once(Err(error));
        }

        match request {
            Request::WithToken { .. } => at_once(Err(Error::Refused(
                "a request cannot have two tokens".to_owned(),
            ))),
            Request::TokenRules(secret) => {
                at_once(server.token_rules(&secret.0).map(Answer::TokenRules))
            }
            Request::Keyring { op, own_only } => self
                .keyring(op, own_only)
                .map(|keys| Response(keys.map(Answer::Keyring)))
                .boxed(),
            Request::Read(Query::PreparedSearch(search), options) => Box::pin(async move {
                Response(
                    self.route()
                        .search_prepared(server, &search, &options)
                        .await
                        .map(read_answer),
                )
            }),
            Request::Read(query, options) => Box::pin(async move {
                let found = server.read_for(&self.scope.caller, &query, &options).await;
                Response(self.answer_read(server, &query, found, context).await)
            }),
            Request::Watch { .. } => at_once(Err(Error::Refused(
                "a watch request cannot be nested in another request".to_owned(),
            ))),
            Request::Peers => at_once(Ok(Answer::Peers {
                leader: server.active_leader_address(),
                voters: server.voter_addresses(),
            })),
            Request::RaftConfiguration(true) if !server.leads() => at_once(Err(Error::NoLeader)),
            Request::RaftConfiguration(_) => {
                let (servers, index) = server.configuration();
                at_once(Ok(Answer::RaftConfiguration(servers, index)))
            }
            request @ (for_the_leader!() | part_of_write!() | Request::SignLeaf(_)) => Box::pin(async move {
                server
                    .answer_as_leader(&request, self.route(), deadline)
                    .await
            }),
            Request::StateCheck { to, request } => server
                .answer_state_request(to, request)
                .map(Response)
                .boxed(),
            Request::ReadIndex { quorum } => {
                server.read_index(quorum, deadline).map(Response).boxed()
            }
            request @ (Request::Save { .. } | Request::SnapshotPiece { .. }) => {
                Box::pin(async move { server.answer_save(&request).await })
            }
            Request::InDatacenter {
                datacenter,
                forwarded,
                request,
            } => Box::pin(async move {
                self.answer_in(server, &datacenter, forwarded, *request, context)
                    .await
            }),
            Request::Datacenters => self
                .datacenters()
                .map(|found| Response(found.map(Answer::Datacenters)))
                .boxed(),
            Request::Status { catalog } => self
                .server_status(catalog)
                .map(|status| Response(status.map(Box::new).map(Answer::Status)))
                .boxed(),
            Request::Proxies { all_servers } => self
                .proxies()
                .answer_proxies(self.route(), server, all_servers)
                .map(Response)
                .boxed(),
            Request::Traffic { all_servers } => self
                .traffic(all_servers)
                .map(|report| Response(report.map(Box::new).map(Answer::Traffic)))
                .boxed(),
            Request::Activity { all_servers } => self
                .activity(all_servers)
                .map(|found| Response(found.map(Answer::Activity)))
                .boxed(),
            Request::ServerLimits => at_once(Ok(Answer::ServerLimits(server.server_limits()))),
            Request::SilentServers => server
                .silent_servers(deadline)
                .map(|silent| Response(silent.map(Answer::SilentServers)))
                .boxed(),
            Request::ReportProxies { agent, proxies } => {
                self.proxies().keep_proxy_report(agent, proxies);
                at_once(Ok(Answer::Done))
            }
            Request::Fire(_) => at_once(Err(Error::Refused(
                "servers do not fire events for agents of the same datacenter: the agent must fire the event itself".to_owned(),
            ))),
            Request::HasRoom => at_once(match server.consensus.disk_space().borrow().lacking() {
                None => Ok(Answer::Done),
                Some(why) => Err(Error::NoRoom(why.to_string())),
            }),
            Request::Promise(promise) => {
                Box::pin(async move { Response(server.promise(&promise).await) })
            }
            Request::Release(promise) => server.release(promise).map(Response).boxed(),
            Request::Confirm(promise) => at_once(server.confirm(promise)),
        }
    }

    /// Builds the answer to a read. A large answer first waits for a share of the server's reply memory.
    async fn answer_read(
        &self,
        server: &Server,
        query: &Query,
        found: Result<Found, Error>,
        context: &ReplyContext,
    ) -> Result<Answer, Error> {
        let found = found?;
        let reserve = |rows| Box::pin(server.reply_memory.reserve(rows, &context.share));

        // The futures are boxed, so that they take no memory while a blocking query waits.
        if let Some(watcher) = &context.watcher
            && query.has_patches()
            && let Some(reply) =
                Box::pin(server.reply_to_watcher(watcher, &self.scope, query, &found)).await
        {
            let rows = reply.update.rows();
            if rows > SMALL_ROWS_MAX {
                reserve(rows).await;
                agent_env::move_to_pool().await;
            }
            return Ok(Answer::Watched(Box::new(reply)));
        }

        if found.is_large(query) {
            // Move to the thread pool before counting the rows, because counting keys is also slow.
            agent_env::move_to_pool().await;
            reserve(found.rows(query)).await;
        }
        Ok(read_answer(found.reply(query).await))
    }

    /// Answers [`Request::InDatacenter`], and forwards it to the leader or to the other datacenter if necessary. Other requests
    /// are never forwarded, because their senders find the leader themselves.
    async fn answer_in(
        &self,
        server: &Server,
        datacenter: &str,
        forwarded: bool,
        request: Request,
        context: &ReplyContext,
    ) -> Response {
        let own = &self.inner.config.datacenter;
        if forwarded && datacenter != own {
            let text = format!("this server is in datacenter '{own}', not in '{datacenter}'");
            return Response(Err(Error::Refused(text)));
        }
        let node = self.for_datacenter(datacenter);
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        Response(match request {
            request @ part_of_write!() => {
                node.route().forward_write(server, &request, deadline).await
            }
            Request::Read(query, options) => {
                let limit = leaderless_time_max(&options);
                let read = node.find(&query, &options, None);
                let found = if datacenter == own {
                    server.unless_cut_off(limit, read).await
                } else {
                    read.await
                };
                node.answer_read(server, &query, found, context).await
            }
            Request::Peers => node.peers().await,
            // See `Route::token_rules_of_current_server`.
            Request::TokenRules(_)
                if datacenter == own && !forwarded && !server.keeps_up_with_leader() =>
            {
                Err(Error::NoLeader)
            }
            Request::TokenRules(_) => node.route().token_rules().await.map(Answer::TokenRules),
            Request::RaftConfiguration(led) => {
                let found = node.route().raft_configuration(!led).await;
                found.map(|(servers, index)| Answer::RaftConfiguration(servers, index))
            }
            Request::Datacenters => node.datacenters().await.map(Answer::Datacenters),
            Request::Keyring { op, own_only } => {
                node.keyring(op, own_only).await.map(Answer::Keyring)
            }
            Request::Status { catalog } => node
                .server_status(catalog)
                .await
                .map(Box::new)
                .map(Answer::Status),
            Request::Proxies { .. } => node.proxy_status().await.map(Answer::Proxies),
            Request::Traffic { .. } => node.traffic(true).await.map(Box::new).map(Answer::Traffic),
            Request::Activity { .. } => node.activity(true).await.map(Answer::Activity),
            Request::Fire(event) => node.fire(event).await.map(|()| Answer::Done),
            // Fetch the snapshot before taking one of the slots for held snapshots. Otherwise an unresponsive remote datacenter
            // could occupy the slots and block local backups.
            Request::Save { stale } => match node.route().save(stale).await {
                Ok(saved) => server.hold_snapshot(std::future::ready(Ok(saved))).await,
                Err(error) => Err(error),
            },
            request @ for_the_leader!() => node.route().send_to_leader(&request, deadline).await,
            // Sent by a client that cannot reach the leader.
            request @ Request::SignLeaf(_) if datacenter == own && !forwarded => {
                node.route().send_to_leader(&request, deadline).await
            }
            never_forwarded!()
            | Request::SignLeaf(_)
            | Request::WithToken { .. }
            | Request::InDatacenter { .. } => Err(Error::Refused(
                "this request is not allowed from another datacenter".to_owned(),
            )),
        })
    }

    /// The leader and the voters of this handle's datacenter.
    async fn peers(&self) -> Result<Answer, Error> {
        Ok(Answer::Peers {
            leader: self.route().leader_address().await?,
            voters: self.route().peer_addresses().await?,
        })
    }
}

impl Server {
    async fn release(&self, promise: rpc::Promise) -> Result<Answer, Error> {
        let identity = self.consensus.identity();
        let released = identity
            .in_background(move |identity| identity.release(promise.cluster, promise.initiator));
        released
            .await
            .map(|()| Answer::Done)
            .map_err(|e| Error::Refused(e.to_string()))
    }

    fn confirm(&self, promise: rpc::Promise) -> Result<Answer, Error> {
        let identity = self.consensus.identity();
        let holds = identity.cluster() == Some(promise.cluster)
            || identity.promise() == Some((promise.cluster, promise.initiator));
        if holds {
            Ok(Answer::Done)
        } else {
            Err(Error::Refused("not forming that cluster".to_owned()))
        }
    }

    async fn promise(&self, promise: &rpc::Promise) -> Result<Answer, Error> {
        self.check_promise(promise.expect).await?;
        let cluster = promise.cluster;
        let initiator = promise.initiator;
        let identity = self.consensus.identity();
        let promised =
            identity.in_background(move |identity| identity.promise_to(cluster, initiator));
        match promised.await {
            Ok(()) => Ok(Answer::Done),
            Err(error) => Err(Error::Refused(error.to_string())),
        }
    }
}

/// Wraps an answer in a future that is immediately ready.
fn at_once<'a>(answer: Result<Answer, Error>) -> BoxFuture<'a, Response> {
    ready(Response(answer)).boxed()
}

/// Rejects a command for this datacenter that cannot be decoded, such as one from a newer client. If such a command reached the
/// Raft log, every server would stop. Also rejects a config entry change that replication from the primary datacenter would
/// overwrite.
fn check_command(request: &Request, config: &Config) -> Result<(), Error> {
    match request {
        Request::InDatacenter {
            datacenter,
            request,
            ..
        } if *datacenter == config.datacenter => check_command(request, config),
        Request::Identified { request, .. } if request.write_kind().is_none() => Err(
            Error::Refused("only a write can have a write ID".to_owned()),
        ),
        Request::Identified { request, .. } => check_command(request, config),
        Request::Propose(bytes) => match Stamped::decode_shared(bytes)
            .map(|stamped| stamped.command)
        {
            Ok(Command::CheckedEntry(_)) if config.is_secondary() => Err(Error::Refused(format!(
                "config entries and intentions are replicated from the primary datacenter: set primary_datacenter = {:?} on all agents",
                config.primary_datacenter
            ))),
            Ok(_) => Ok(()),
            Err(error) => Err(Error::Refused(format!(
                "this server cannot decode the command ({error}): upgrade the servers first"
            ))),
        },
        // A remote datacenter validates its own commands, and a nested token is rejected later.
        Request::InDatacenter { .. }
        | Request::WithToken { .. }
        | Request::RaftConfiguration(_)
        | Request::WriteEra
        | Request::Settle { .. }
        | plain_request!() => Ok(()),
    }
}
