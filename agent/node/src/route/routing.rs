//! Declares which server answers each typed request, and sends requests accordingly.
//!
//! Reads, proposals, snapshots and the Raft configuration are not in the table, because their route depends on their arguments.
//! Neither are the requests that an agent addresses to a specific server or datacenter. [`Route::call_once`] overrides the table
//! for token lookups that have a fallback, and so need their own timeout and no retries.

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use tokio::time::Instant;

use super::CALL_TIMEOUT;
use crate::health::observations;
use crate::limits::Operation;
use crate::{Error, Route, Server, activity, proxies, top};
use agent_rpc::{Answer, Call, Request, Response, call};

/// Timeout of a keyring request. It is long because the server waits for unresponsive members to time out, so that it can list
/// them in the result.
const KEYRING_TIMEOUT: Duration = Duration::from_secs(30);

/// A request for which [`Route::call`] chooses the server.
pub(crate) trait Routed: Call {
    fn routing() -> Routing;
}

/// The route of a request.
pub(crate) enum Routing {
    /// To the leader of the route's datacenter, which may be this server. The request counts against the rate limits.
    Leader,
    /// To any server. The caller applies the rate limits, and answers the request itself if it is a suitable server.
    AnyServer {
        selection: Selection,
        /// Timeout within this agent's datacenter.
        timeout: Duration,
        /// Timeout if the route is for another datacenter; `None` if the request always stays in this one.
        remote_timeout: Option<Duration>,
    },
}

/// How a server of this agent's datacenter is chosen.
pub(crate) enum Selection {
    /// Tries each live server at most once, until one answers.
    Once,
    /// As [`Selection::Once`], and retries while no server can answer.
    Retrying,
    /// As [`Selection::Retrying`], among the servers of the WAN pool.
    RetryingInWan,
    /// Tries each live server until one accepts the request. The timeout applies to each server, so that a slow one does not
    /// use up the time of a short request.
    UntilAccepted,
}

/// Implements [`Routed`] for types of [`call`].
macro_rules! routes {
    ($($($name:ident)|+ => $routing:expr,)+) => {$($(
        impl Routed for call::$name {
            fn routing() -> Routing {
                $routing
            }
        }
    )+)+};
}

routes! {
    RemovePeer | TransferLeader | RenewSession | UpdateCoordinate => Routing::Leader,
    SignLeaf | SignIntermediate | SetCa => Routing::Leader,
    Login | Logout | OidcMethods | OidcStart | OidcCallback => Routing::Leader,
    Health | ReplicationStatus | ReplicationProblems | StateUsage => Routing::Leader,
    VerifyState | VerifyFiles => Routing::Leader,
    Peers => Routing::AnyServer {
        selection: Selection::Once,
        timeout: CALL_TIMEOUT,
        remote_timeout: Some(CALL_TIMEOUT),
    },
    Status => Routing::AnyServer {
        selection: Selection::Retrying,
        timeout: CALL_TIMEOUT,
        remote_timeout: Some(observations::ASK_TIMEOUT),
    },
    // The request contains a secret, which must not leave the datacenter if the token is local.
    TokenRules => Routing::AnyServer {
        selection: Selection::Retrying,
        timeout: CALL_TIMEOUT,
        remote_timeout: None,
    },
    Datacenters => Routing::AnyServer {
        selection: Selection::RetryingInWan,
        timeout: CALL_TIMEOUT,
        remote_timeout: Some(CALL_TIMEOUT),
    },
    Keyring => Routing::AnyServer {
        selection: Selection::RetryingInWan,
        timeout: KEYRING_TIMEOUT,
        remote_timeout: Some(KEYRING_TIMEOUT),
    },
    ReportProxies => Routing::AnyServer {
        selection: Selection::UntilAccepted,
        timeout: proxies::ASK_TIMEOUT,
        remote_timeout: None,
    },
    // The server that receives one of these three requests waits up to `ASK_TIMEOUT` for the other servers, which it asks
    // concurrently. So each timeout is a multiple of that.
    Proxies => Routing::AnyServer {
        selection: Selection::UntilAccepted,
        timeout: proxies::ASK_TIMEOUT * 3,
        remote_timeout: Some(proxies::ASK_TIMEOUT * 5),
    },
    Traffic => Routing::AnyServer {
        selection: Selection::UntilAccepted,
        timeout: top::ASK_TIMEOUT * 2,
        remote_timeout: Some(top::ASK_TIMEOUT * 3),
    },
    Activity => Routing::AnyServer {
        selection: Selection::UntilAccepted,
        timeout: activity::ASK_TIMEOUT * 2,
        remote_timeout: Some(activity::ASK_TIMEOUT * 3),
    },
}

impl<'a> Route<'a> {
    /// Sends a request on its declared route.
    pub(crate) fn call<C: Routed>(
        self,
        call: C,
    ) -> impl Future<Output = Result<C::Output, Error>> + Send {
        let answer = match C::routing() {
            Routing::Leader => self.call_leader(call.into()),
            Routing::AnyServer {
                selection,
                timeout,
                remote_timeout,
            } => self.send_to_any(call.into(), selection, timeout, remote_timeout),
        };
        answer.map(C::result)
    }

    /// Sends a request to one server, with the time that remains until `deadline`.
    pub(crate) async fn call_server<C: Call>(
        self,
        server: SocketAddr,
        call: C,
        deadline: Instant,
    ) -> Result<C::Output, Error> {
        let request: Request = call.into();
        C::result(self.ask(server, &request, deadline).await)
    }

    /// Sends a request to any server of this agent's datacenter, as with [`Selection::Once`].
    pub(crate) async fn call_once<C: Call>(
        self,
        call: C,
        timeout: Duration,
    ) -> Result<C::Output, Error> {
        C::result(
            self.send_to_any(call.into(), Selection::Once, timeout, None)
                .await,
        )
    }

    /// Sends a request to any server of another datacenter.
    pub(crate) async fn call_datacenter<C: Call>(
        self,
        datacenter: &str,
        call: C,
        deadline: Instant,
    ) -> Result<C::Output, Error> {
        let request: Request = call.into();
        let answer = self.ask_datacenter(datacenter, || request.clone(), deadline);
        C::result(answer.await)
    }

    /// Implements [`Routing::Leader`]. Boxed, so that the leader's handlers are compiled only in this crate.
    pub(crate) fn call_leader(self, request: Request) -> BoxFuture<'a, Result<Answer, Error>> {
        Box::pin(async move {
            self.check_rate_limit(|| Operation::of_request(&request))?;
            self.send_as_origin(&request).await
        })
    }

    /// Sends a request to the leader of the route's datacenter, and retries while there is none.
    pub(crate) async fn send_to_leader(
        self,
        request: &Request,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        if let Some(datacenter) = &self.scope.remote_datacenter {
            return self
                .ask_datacenter(datacenter, || request.clone(), deadline)
                .await;
        }

        self.fetch_primary_token_for(request).await;
        let attempt = || async move {
            match self.server() {
                Some(server) if server.leads() => {
                    self.ask_own_server(server, request, deadline).await
                }
                _ => self.ask_leader(request, deadline).await,
            }
        };
        self.router.retry_while_leaderless(deadline, attempt).await
    }

    /// Answers a request while this server leads. A write moves on to the next leader, because this server may be unable to
    /// finish it, as with a stalled disk.
    async fn ask_own_server(
        self,
        server: &Server,
        request: &Request,
        deadline: Instant,
    ) -> Response {
        let copy = self.count_copy(request);
        tokio::select! {
            biased;
            response = server.answer_as_leader(request, self, deadline) => {
                copy.answered(&response);
                response
            }
            () = self.router.until_leader_changes(), if request.is_identified() => {
                Response(Err(Error::NoLeader))
            }
        }
    }

    /// Implements [`Routing::AnyServer`]. Boxed, to keep the futures of its callers small.
    fn send_to_any(
        self,
        request: Request,
        selection: Selection,
        timeout: Duration,
        remote_timeout: Option<Duration>,
    ) -> BoxFuture<'a, Result<Answer, Error>> {
        Box::pin(async move {
            let request = &request;
            if let Some(datacenter) = &self.scope.remote_datacenter
                && let Some(timeout) = remote_timeout
            {
                let deadline = Instant::now() + timeout;
                return self
                    .ask_datacenter(datacenter, || request.clone(), deadline)
                    .await;
            }

            let router = self.router;
            let deadline = Instant::now() + timeout;
            let ask_alive = || self.ask_any(router.membership.alive_servers(), request, deadline);
            let ask_wan = || self.ask_any(router.membership.wan_servers(), request, deadline);
            match selection {
                Selection::Once => ask_alive().await.0,
                Selection::Retrying => router.retry_while_leaderless(deadline, ask_alive).await,
                Selection::RetryingInWan => router.retry_while_leaderless(deadline, ask_wan).await,
                Selection::UntilAccepted => self.ask_until_accepted(request, timeout).await,
            }
        })
    }

    /// Implements [`Selection::UntilAccepted`].
    async fn ask_until_accepted(
        self,
        request: &Request,
        timeout: Duration,
    ) -> Result<Answer, Error> {
        let mut servers = self.router.membership.alive_servers();
        let first = self.router.env.random.below(servers.len().max(1) as u64);
        servers.rotate_left(first as usize);

        let mut answer = Err(Error::NoServers);
        for server in servers {
            answer = self.ask(server, request, Instant::now() + timeout).await.0;
            if matches!(answer, Ok(_) | Err(Error::Denied(_))) {
                break;
            }
        }
        answer
    }
}

/// Whether a request can be repeated although it may have been executed. That is safe for reads, and for writes with an ID.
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
        | Request::VerifyFiles
        | Request::Status { .. }
        | Request::Proxies { .. }
        | Request::ReportProxies { .. }
        | Request::Traffic { .. }
        | Request::Activity { .. }
        | Request::StateUsage { .. }
        | Request::ServerLimits
        | Request::SilentServers
        | Request::WriteEra
        | Request::Identified { .. }
        | Request::Settle { .. }
        | Request::Datacenters => true,
        Request::Oidc(_) => request.write_kind().is_none(),
        Request::InDatacenter { request, .. } | Request::WithToken { request, .. } => {
            is_repeatable(request)
        }
        _ => false,
    }
}

/// Whether a pending request is sent again when another server becomes the leader. The old leader ends a blocking query itself.
pub(super) fn moves_to_new_leader(request: &Request) -> bool {
    is_repeatable(request) && !request.is_blocking()
}
