//! Accepts connections on the server port, and dispatches each by the purpose in its preamble.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::Node;
use crate::answer::ReplyContext;
use crate::security::certificates::certify;
use agent_env::connection_limit::{ConnectionLimit, HandshakeSlot, ServerPort};
use agent_env::{BoxStream, Listener};
use agent_leader::peers::server_addr;
use agent_raft::Service;
use agent_raft::transport::{self, Handler, IncomingCall, MAX_FRAME, Purpose, REPLACED_TIME_MAX};
use agent_rpc::{Mark, Request, Response};
use agent_takeover::probe;
use agent_tls::{Peer, Tls};
use agent_types::ReportedErrors;

/// Maximum number of open connections from clients without a certificate. These connections are unauthenticated, so the next
/// constant also limits their duration. Clients over the limit retry after a random pause.
const CERTIFICATE_CONNECTIONS_MAX: usize = 256;
const CERTIFICATE_CONNECTION_TIME_MAX: Duration = Duration::from_secs(30);

/// Maximum delay before a connection that no longer meets the TLS settings is replaced. Each delay is random, so that a server
/// does not perform thousands of handshakes at once. This delay and [`REPLACED_TIME_MAX`] add up to less than a minute.
const REPLACEMENT_DELAY_MAX: Duration = Duration::from_secs(15);

/// Counters of dropped connections, by reason.
#[derive(Debug, Default)]
pub(crate) struct DroppedConnections {
    /// Errors that were already logged, to avoid repeating them while an agent of another version keeps reconnecting.
    reported: ReportedErrors,
    /// Connections without the expected preamble, or with a protocol error later.
    garbage: AtomicU64,
    /// Connections with another protocol version.
    version: AtomicU64,
    /// Connections over a limit.
    too_many: AtomicU64,
    /// Number of open connections of clients without a certificate.
    certificate_connections: AtomicUsize,
}

impl DroppedConnections {
    /// Counts a connection that ended with an error, and logs the error.
    fn note(&self, from: SocketAddr, error: &transport::Error) {
        if error.is_other_version() {
            self.version.fetch_add(1, Ordering::Relaxed);
            if self.reported.is_new(from.ip(), &error.to_string()) {
                tracing::error!(target: "rpc", "dropped a connection from {from}: {error}");
            }
        } else if matches!(
            error,
            transport::Error::Protocol(_) | transport::Error::Timeout(_)
        ) {
            self.garbage.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(target: "rpc", "dropped a connection from {from}: {error}");
        }
    }

    /// Counts a connection over the limit, and logs it once per address.
    fn note_over_limit(&self, from: SocketAddr, max: u32) {
        self.too_many.fetch_add(1, Ordering::Relaxed);
        let why = format!(
            "too many open connections: the limits are {max} from one address (limits.rpc_max_conns_per_client) and {} in total",
            ServerPort::CONNECTIONS_MAX
        );
        if self.reported.is_new(from.ip(), &why) {
            tracing::warn!(target: "rpc", "dropped a connection from {from}: {why}");
        }
    }

    pub(crate) fn counts(&self) -> BTreeMap<String, String> {
        [
            ("rpc_garbage", &self.garbage),
            ("rpc_other_version", &self.version),
            ("rpc_over_limit", &self.too_many),
        ]
        .map(|(name, count)| (name.to_owned(), count.load(Ordering::Relaxed).to_string()))
        .into()
    }
}

/// Increments a counter until it is dropped.
struct CountGuard<'a>(&'a AtomicUsize);

impl<'a> CountGuard<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for CountGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Answers requests on one connection of another node.
#[derive(Clone)]
struct Calls {
    node: Node,
    /// The other node's address.
    from: SocketAddr,
    /// The cluster ID that this server announced when the connection began. The other node has verified only this ID.
    named: Option<Uuid>,
}

impl Handler for Calls {
    async fn handle(&self, call: IncomingCall) -> Result<Option<Bytes>, transport::Error> {
        let (body, deadline) = unpack(call)?;
        let mut sample = None;
        let mut is_admitted = true;
        let mut unlimited = None;
        let mut write = None;
        let mut context = ReplyContext::default();
        let request = Request::decode_marked(&body).map(|(request, mark)| {
            let request = match (request, self.node.server()) {
                (Request::Watch { copy, request }, Some(server)) => {
                    context.watcher = Some(server.watched_lists.watcher(copy));
                    *request
                }
                (request, _) => request,
            };
            match mark {
                None => is_admitted = self.node.limiter().admits_call(&request, self.from.ip()),
                Some(Mark::Counted) => {}
                Some(Mark::Unlimited | Mark::CountedUnlimited) => {
                    let node = self.node.clone().unlimited();
                    unlimited = Some(Box::new(Self { node, ..*self }));
                }
            }
            if matches!(mark, None | Some(Mark::Unlimited)) {
                sample = self.node.limiter().sample_call(&request, self.from.ip());
                let server = self.node.server();
                let timer = server.and_then(|server| server.write_timer(&request));
                write = timer.map(|timer| (timer, Instant::now()));
            }
            request
        });

        let calls = unlimited.as_deref().unwrap_or(self);
        let mut count = |response: Bytes| {
            if let Some(sample) = &mut sample {
                sample.bytes = (body.len() + response.len()) as u64;
                sample.is_refused = !is_admitted;
            }
            response
        };

        let answered = match request {
            Ok(_) if !is_admitted => Response(Err(crate::Error::RateExceeded)),
            // Refuse the request. The sender retries on a new connection, whose handshake verifies the cluster ID.
            Ok(request) if self.is_unchecked() && request.needs_cluster() => {
                Response(Err(crate::Error::NoLeader))
            }
            Ok(request) if request.is_read_of_many() => {
                let calls = calls.clone();
                let answer = async move {
                    let response = calls.answer(request, deadline, &context).await?;
                    Some(context.share.attach(encode_read(response)))
                };
                return Ok(self.node.env().threads.spread(answer).await.map(count));
            }
            Ok(request) => match calls.answer(request, deadline, &context).await {
                Some(answered) => answered,
                None => return Ok(None),
            },
            Err(error) if error.is_other_version() => return Err(error),
            // The request cannot be decoded because a later version added it. The refusal tells the sender that it was not
            // executed.
            Err(error) => Response(Err(crate::Error::Refused(error.to_string()))),
        };

        if answered.0.is_ok()
            && let Some((timer, started)) = write
        {
            timer.record(started.elapsed());
        }
        Ok(Some(count(answered.encode())))
    }
}

/// Answers requests on a connection without a client certificate.
struct CertificateRequests(Arc<Calls>);

impl Handler for CertificateRequests {
    async fn handle(&self, call: IncomingCall) -> Result<Option<Bytes>, transport::Error> {
        let Self(calls) = self;
        let (body, deadline) = unpack(call)?;
        let answer = |request| certify::answer(&calls.node, request).map(Response);
        let answered = calls.within_limits(Request::decode(&body)?, deadline, answer);
        Ok(answered.await.map(|response| response.encode()))
    }
}

/// The encoded [`Request`] of a call, and its deadline.
fn unpack(call: IncomingCall) -> Result<(Bytes, Instant), transport::Error> {
    if call.method != Request::METHOD {
        let why = format!("unknown method {}", call.method);
        return Err(transport::Error::Protocol(why));
    }
    Ok((call.body, call.deadline))
}

/// Encodes the response to a read. A response that does not fit into a frame is replaced by a refusal, because an oversized frame
/// would end the connection.
fn encode_read(response: Response) -> Bytes {
    let bytes = response.encode();
    if bytes.len() + size_of::<u64>() <= MAX_FRAME {
        return bytes;
    }
    let why = format!(
        "the result has {} MiB, and at most {} MiB can be sent between agents: query a server directly, or request less data",
        bytes.len().div_ceil(1 << 20),
        MAX_FRAME >> 20
    );
    Response(Err(crate::Error::Refused(why))).encode()
}

impl Calls {
    /// Whether this server joined a cluster after the handshake, so that the other node has not verified the cluster ID (safety
    /// rule 10).
    fn is_unchecked(&self) -> bool {
        self.named.is_none() && self.node.own_cluster().is_some()
    }

    /// Waits until [`Self::is_unchecked`] becomes true.
    async fn until_unchecked(self: Arc<Self>) {
        if let (None, Some(server)) = (self.named, &self.node.inner.server) {
            let mut cluster = server.consensus.identity().watch_cluster();
            if cluster.wait_for(Option::is_some).await.is_ok() {
                return;
            }
        }
        pending().await
    }

    fn answer(
        &self,
        request: Request,
        deadline: Instant,
        context: &ReplyContext,
    ) -> impl Future<Output = Option<Response>> {
        let answer = move |request| self.node.answer(request, deadline, context);
        self.within_limits(request, deadline, answer)
    }

    /// Runs `answer` unless a rate or concurrency limit refuses the request. Returns `None` if the deadline passes, because the
    /// sender has then given up.
    async fn within_limits<F: Future<Output = Response>>(
        &self,
        request: Request,
        deadline: Instant,
        answer: impl FnOnce(Request) -> F,
    ) -> Option<Response> {
        let inner = &self.node.inner;
        if let Err(refused) =
            self.node
                .limiter()
                .check_rate_limit_of(&self.node.scope, self.from, &request)
        {
            return Some(Response(Err(refused)));
        }
        let server = inner.server.as_ref();
        let _counted = server.map(|server| CountGuard::new(&server.in_flight));
        let permit = match request.command() {
            Some(command) => inner.limiter.concurrency.proposal(command.len()),
            None => inner.limiter.concurrency.request(),
        };
        let Some(_permit) = permit else {
            return Some(Response(Err(crate::Error::Busy)));
        };
        // A command that was proposed before the deadline may still be committed.
        let answer = answer(request);
        tokio::time::timeout_at(deadline, answer).await.ok()
    }
}

/// Serves the server port until the future is dropped. Requests of agents run on the runtime `requests`, Raft messages on the
/// current one.
pub(crate) async fn serve(
    node: Node,
    service: Arc<Service>,
    mut listener: Box<dyn Listener>,
    requests: Handle,
) {
    let dropped = node.inner.dropped.clone();
    let limit = ConnectionLimit::new(ServerPort::CONNECTIONS_MAX);
    let port = ServerPort::new(node.env().net.descriptors());
    let mut connections = tokio::task::JoinSet::new();
    loop {
        let (stream, from) = tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    // Usually "too many open files", so wait for other connections to close.
                    tracing::warn!(target: "rpc", "failed to accept a connection: {error}");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            },
            Some(_) = connections.join_next() => continue,
        };

        let max = node.inner.config.limits.rpc_max_conns_per_client;
        let Some(permit) = limit.take(from.ip(), max) else {
            dropped.note_over_limit(from, max);
            continue;
        };

        let requests = requests.clone();
        let calls = Arc::new(Calls {
            node: node.clone(),
            from,
            named: node.own_cluster(),
        });
        let service = service.clone();
        let dropped = dropped.clone();
        let slot = port.begin_handshake().await;
        let port = port.clone();
        connections.spawn(async move {
            if let Err(error) = connection(stream, slot, &port, &calls, &service, &requests).await {
                dropped.note(from, &error);
            }
            drop(permit);
        });
    }
}

async fn connection(
    stream: BoxStream,
    slot: HandshakeSlot,
    port: &ServerPort,
    calls: &Arc<Calls>,
    service: &Arc<Service>,
    requests: &Handle,
) -> Result<(), transport::Error> {
    let tls = &calls.node.inner.tls;
    let handshake_timeout = calls.node.inner.config.limits.rpc_handshake_timeout;
    let settings = TlsChanges::new(tls);
    let versions = calls.node.membership().versions.own();
    let handshake = async {
        let Some(stream) = Box::pin(unless_takeover_probe(stream, &calls.node)).await else {
            return Ok(None);
        };

        let accepted = if tls.accepts_rpc() && !is_peer(&calls.node, calls.from) {
            // Spread client handshakes over threads: each takes a millisecond, and thousands of clients reconnect at once when a
            // server returns.
            let tls = tls.clone();
            let threads = calls.node.env().threads.clone();
            let accept = async move {
                threads
                    .spread(async move { tls.accept_rpc(stream).await })
                    .await
            };
            let accepted = AbortOnDropHandle::new(requests.spawn(accept)).await;
            accepted.unwrap_or_else(|error| Err(std::io::Error::other(error)))
        } else {
            tls.accept_rpc(stream).await
        };
        let (stream, peer) = accepted.map_err(|e| {
            let from = calls.from.ip();
            tls.report_expired(from, &from.to_string(), &e);
            transport::Error::Protocol(format!("no TLS handshake: {e}"))
        })?;
        let has_certificate = matches!(peer, Peer::Client | Peer::Server);
        if !has_certificate && !admits_address(&calls.node, calls.from) {
            transport::refuse_stranger(stream).await?;
            let refusals = &calls.node.membership().server_port;
            refusals.record_refused(calls.from.ip());
            return Ok(None);
        }
        let (connection, purpose) = transport::accept(stream, versions, calls.named).await?;
        Ok(Some((connection, purpose, peer)))
    };

    // Box the handshake, like the server-only futures below. Otherwise these futures would enlarge the task of every connection,
    // and a server has thousands of client connections.
    let handshake = Box::pin(slot.run(handshake));
    let accepted = tokio::time::timeout(handshake_timeout, handshake)
        .await
        .unwrap_or(None)
        .unwrap_or(Err(transport::Error::Timeout(handshake_timeout)))?;
    let Some((connection, purpose, peer)) = accepted else {
        return Ok(());
    };

    if let Some(why) = refusal(tls, peer, purpose) {
        return Err(transport::Error::Protocol(why.to_owned()));
    }
    let is_server = || {
        let members = calls.node.membership().servers();
        let mut servers = members.iter().filter_map(|member| server_addr(member));
        servers.any(|server| server.ip() == calls.from.ip())
    };
    let is_call = matches!(purpose, Purpose::Call | Purpose::Certify);
    let call_slot = is_call.then(|| port.admit_calls(is_server));
    if matches!(call_slot, Some(None)) {
        let dropped = &calls.node.inner.dropped;
        dropped.too_many.fetch_add(1, Ordering::Relaxed);
        return Ok(());
    }

    let outdated = settings.until_outdated(calls.clone(), peer, purpose);
    let unchecked = calls.clone().until_unchecked();
    match purpose {
        Purpose::Call => {
            let outdated = async {
                tokio::select! {
                    biased;
                    () = unchecked => {}
                    () = outdated => {}
                }
            };
            // Aborted with this connection's task, because the node may shut down while a request waits.
            let serving = transport::serve(connection, calls.clone(), outdated);
            let serving = AbortOnDropHandle::new(requests.spawn(serving));
            serving.await.unwrap_or(Ok(()))
        }
        Purpose::Certify => {
            let dropped = &calls.node.inner.dropped;
            let _counted = CountGuard::new(&dropped.certificate_connections);
            if dropped.certificate_connections.load(Ordering::Relaxed) > CERTIFICATE_CONNECTIONS_MAX
            {
                dropped.too_many.fetch_add(1, Ordering::Relaxed);
                return Ok(());
            }
            let certificate_requests = Arc::new(CertificateRequests(calls.clone()));
            let serving = transport::serve(connection, certificate_requests, pending());
            let serving = AbortOnDropHandle::new(requests.spawn(serving));
            tokio::select! {
                biased;
                () = unchecked => Ok(()),
                served = serving => served.unwrap_or(Ok(())),
                () = tokio::time::sleep(CERTIFICATE_CONNECTION_TIME_MAX) => Ok(()),
            }
        }
        Purpose::Raft => Box::pin(transport::serve(connection, service.clone(), outdated)).await,
        Purpose::Greeting => Box::pin(service.serve_greeting(connection)).await,
        Purpose::Append => {
            Box::pin(unless_replaced(service.serve_append(connection), outdated)).await
        }
        Purpose::Snapshot => {
            Box::pin(unless_replaced(
                service.serve_snapshot(connection),
                outdated,
            ))
            .await
        }
    }
}

/// Returns the connection, unless it is a probe from `agent takeover`. Only a server that has replaced a Consul server checks for
/// probes.
async fn unless_takeover_probe(stream: BoxStream, node: &Node) -> Option<BoxStream> {
    let Some(server) = node.server().filter(|server| server.has_replaced_consul) else {
        return Some(stream);
    };
    let own = || server.takeover_responder();
    probe::intercept(stream, &server.config, &node.inner.tls, own)
        .await
        .ok()?
}

/// Whether the address of a connection admits it without a certificate. A gossip key does not protect this port, so the gossip
/// pools vouch for the addresses of the agents that have the key.
fn admits_address(node: &Node, from: SocketAddr) -> bool {
    let membership = node.membership();
    // A starting server contacts its peers before it gossips (safety rules 9 and 27).
    membership.admits(from.ip()) || (membership.lan.settings().has_secret() && is_peer(node, from))
}

/// Whether a connection comes from the address of a server in the Raft configuration.
fn is_peer(node: &Node, from: SocketAddr) -> bool {
    node.inner.server.as_ref().is_some_and(|server| {
        let status = server.consensus.status();
        let mut addresses = status
            .peers
            .keys()
            .filter_map(|id| server.consensus.address(*id, &status));
        addresses.any(|address| address.ip() == from.ip())
    })
}

/// The reason why the TLS settings forbid a connection, if they do.
fn refusal(tls: &Tls, peer: Peer, purpose: Purpose) -> Option<&'static str> {
    if peer == Peer::Applicant && purpose != Purpose::Certify {
        return Some("the client has no certificate, which verify_incoming requires");
    }
    let is_open_to_clients = matches!(purpose, Purpose::Call | Purpose::Certify);
    if !is_open_to_clients && peer != Peer::Server && tls.only_servers_speak_raft() {
        return Some(
            "Raft connections need a server's certificate, because verify_server_hostname is set",
        );
    }
    None
}

/// Tracks changes to the TLS settings since a connection was accepted.
struct TlsChanges {
    changes: watch::Receiver<u64>,
    /// The value of the CA removal counter when the connection was accepted. Used to detect whether a CA has been removed since.
    removals: u64,
}

impl TlsChanges {
    fn new(tls: &Tls) -> Self {
        let mut changes = tls.watch();
        let removals = *changes.borrow_and_update();
        Self { changes, removals }
    }

    /// Waits until the connection must be replaced, because the current TLS settings would no longer accept it.
    async fn until_outdated(mut self, calls: Arc<Calls>, peer: Peer, purpose: Purpose) {
        while self.changes.changed().await.is_ok() {
            let has_removed = *self.changes.borrow_and_update() != self.removals;
            let tls = &calls.node.inner.tls;
            let lacks_certificate = (peer == Peer::Unidentified || has_removed)
                && (tls.requires_certificates() || !admits_address(&calls.node, calls.from));
            if lacks_certificate || refusal(tls, peer, purpose).is_some() {
                break;
            }
        }
        let delay = calls
            .node
            .inner
            .env
            .random
            .time_below(REPLACEMENT_DELAY_MAX);
        tokio::time::sleep(delay).await;
    }
}

/// Serves a connection from the leader. If the TLS settings no longer accept it, closes it after a delay, and the leader
/// reconnects.
async fn unless_replaced(
    serving: impl Future<Output = Result<(), transport::Error>>,
    outdated: impl Future<Output = ()>,
) -> Result<(), transport::Error> {
    let replaced = async {
        outdated.await;
        // Wait before closing, because the leader's TLS settings may be reloaded a little later than this server's.
        tokio::time::sleep(REPLACED_TIME_MAX).await;
    };
    tokio::select! {
        biased;
        served = serving => served,
        () = replaced => Ok(()),
    }
}
