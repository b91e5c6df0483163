//! The client side of Raft's network messages.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, Stream, StreamExt as _};
use openraft::AnyError;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::InstantOf;
use openraft::{Instant as _, LogIdOptionExt as _, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncWriteExt as _, BufReader, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::admission::Message;
use super::blocking::run_blocking;
use super::codec::{WireVote, decode, encode};
use super::contacts::Contacts;
use super::election::ELECTION_TIME_MAX;
use super::gate::Gate;
use super::greeting::Greeting;
use super::identity::Identity;
use super::lease::Lease;
use super::log::LogReader;
use super::progress::Freshness;
use super::state_machine::{Content, Snapshot};
use super::telemetry::Telemetry;
use super::types::Vote;
use super::wire::{
    Admission, Route, SnapshotPart, WireAppendResponse, WireSnapshotHead, WireTransfer,
    WireVoteRequest, WireVoteResponse, put_append, put_hello,
};
use super::{PeerNode, RaftId, TypeConfig, buffer};
use crate::transport::{
    self, Negotiated, Pool, Purpose, Reconnects, Versions, read_frame, write_frame,
};
use agent_env::Env;

/// Method numbers of calls on a connection with [`Purpose::Raft`].
pub(super) mod method {
    pub(crate) const VOTE: u8 = 1;
    pub(crate) const PRE_VOTE: u8 = 2;
    pub(crate) const TRANSFER: u8 = 3;
}

/// Maximum number of append requests in flight to one server.
const PIPELINE: usize = 64;

/// Maximum time that a new commit index is held back, so that it can be sent with the next entries. For comparison, Consul's
/// followers wait 50 ms or more for it.
const COMMIT_DELAY: Duration = Duration::from_millis(2);

/// Size in bytes of the read buffer for append responses: a few dozen of them.
const ANSWER_BUFFER: usize = 1024;

/// Minimum capacity in bytes that the buffer for append requests keeps between requests.
const KEPT_FRAME_BYTES: usize = 64 << 10;

/// Time limit for one section of a snapshot, and for the final response.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

/// Current address of each server, from gossip. Takes precedence over the address in the Raft configuration, which is
/// out of date after a server has restarted on another address.
pub type AddressBook = Arc<ArcSwap<BTreeMap<RaftId, SocketAddr>>>;

/// State shared by the connections to all servers.
pub(super) struct Shared {
    pub(super) env: Env,
    pub(super) identity: Arc<Identity>,
    pub(super) gate: Gate,
    pub(super) addresses: AddressBook,
    pub(super) versions: Arc<Versions>,
    pub(super) votes: Pool,
    /// Reconnect backoff for all connections except those for votes.
    pub(super) reconnects: Reconnects,
    /// Cancelled when all connections except those for votes must be replaced.
    pub(super) replaced: ArcSwap<CancellationToken>,
    pub(super) contacts: Arc<Contacts>,
    pub(super) lease: Arc<Lease>,
    pub(super) freshness: Mutex<Freshness>,
    pub(super) telemetry: Arc<Telemetry>,
    /// Time limit for a response, except for snapshots.
    pub(super) timeout: Duration,
}

impl Shared {
    /// Replaces all connections, because they were opened under other settings.
    pub(super) fn replace_connections(&self) {
        self.votes.replace_connections();
        self.replaced.swap(Arc::default()).cancel();
    }

    /// Greets the server `target` at `address`.
    pub(super) async fn greet(&self, target: RaftId, address: SocketAddr) -> RpcResult<Greeting> {
        let (_, greeting) = self.open(target, address, Purpose::Greeting).await?;
        Ok(greeting)
    }

    /// Opens a connection, and returns it with the other server's response once that server has accepted it.
    async fn open<A: DeserializeOwned>(
        &self,
        target: RaftId,
        address: SocketAddr,
        purpose: Purpose,
    ) -> RpcResult<(Negotiated, A)> {
        let route = self.route(target)?;
        let net = &*self.env.net;
        let timeout = self.timeout;
        let mut connection = transport::open(net, address, purpose, &self.versions, timeout)
            .await
            .map_err(io_error)?;
        let introduction = self.introduction(route);
        let stream = &mut connection.stream;
        let exchange = async {
            write_frame(stream, &[&introduction]).await?;
            stream.flush().await?;
            read_frame(stream).await?.ok_or_else(closed)
        };
        let answer = tokio::time::timeout(timeout, exchange)
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .map_err(unreachable)?;
        Ok((connection, admitted(&answer)?))
    }

    fn route(&self, to: RaftId) -> RpcResult<Route> {
        let cluster = match (self.identity.cluster(), self.identity.promise()) {
            (Some(cluster), _) => cluster,
            // While the cluster is being formed, the server has only promised to join it.
            (None, Some((cluster, _))) => cluster,
            (None, None) => return Err(refused("this server belongs to no cluster yet")),
        };
        let from = self.identity.raft_id();
        Ok(Route { cluster, from, to })
    }

    /// The start of every call and connection: the route and the hello.
    fn introduction(&self, route: Route) -> Vec<u8> {
        let mut bytes = Vec::new();
        route.put(&mut bytes);
        put_hello(&self.gate.hello(), &mut bytes);
        bytes
    }
}

/// Creates the [`Peer`] of each server for openraft.
pub(super) struct Factory(pub(super) Arc<Shared>);

impl RaftNetworkFactory<TypeConfig> for Factory {
    type Network = Peer;

    async fn new_client(&mut self, target: RaftId, node: &PeerNode) -> Peer {
        Peer::new(self.0.clone(), target, node)
    }

    async fn new_heartbeat_client(&mut self, target: RaftId, node: &PeerNode) -> Peer {
        Peer {
            // This timeout is half a lease. The next heartbeat is sent only after this one has ended, and needs the other half of
            // the lease to open a new connection.
            response_timeout: self.0.timeout / 4,
            ..Peer::new(self.0.clone(), target, node)
        }
    }
}

/// Connections to one other server.
pub(super) struct Peer {
    server: OtherServer,
    name: String,
    /// Index up to which the other server has confirmed this leader's log.
    matched: Option<u64>,
    append: Option<AppendConnection>,
    /// Time limit for the response to an append.
    response_timeout: Duration,
}

/// Another server, and how to reach it.
struct OtherServer {
    shared: Arc<Shared>,
    target: RaftId,
    configured: SocketAddr,
}

struct AppendConnection {
    read: BufReader<ReadHalf<agent_env::BoxStream>>,
    write: WriteHalf<agent_env::BoxStream>,
    /// Cancelled when another connection must be used.
    replaced: Arc<CancellationToken>,
}

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

/// An error after which openraft waits before its next request.
fn unreachable(error: impl std::error::Error + 'static) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&error))
}

/// An error after which openraft soon tries again.
fn broken(error: impl std::error::Error + 'static) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(&error))
}

fn refused(why: &str) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&AnyError::error(why)))
}

fn io_error(error: transport::Error) -> RPCError<TypeConfig> {
    if error.never_sent() {
        unreachable(error)
    } else {
        broken(error)
    }
}

fn closed() -> io::Error {
    io::Error::new(
        io::ErrorKind::UnexpectedEof,
        "the other server closed the connection",
    )
}

/// Decodes a response that may be a refusal.
fn admitted<T: DeserializeOwned>(bytes: &[u8]) -> RpcResult<T> {
    match decode(bytes).map_err(broken)? {
        Admission::Admitted(answer) => Ok(answer),
        Admission::Refused(why) => Err(refused(&why)),
    }
}

impl OtherServer {
    fn address(&self) -> SocketAddr {
        self.shared
            .addresses
            .load()
            .get(&self.target)
            .copied()
            .unwrap_or(self.configured)
    }

    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        method: u8,
        message: &Q,
        timeout: Duration,
    ) -> RpcResult<A> {
        let route = self.shared.route(self.target)?;
        let request = |_version| {
            let mut body = self.shared.introduction(route);
            body.extend_from_slice(&encode(message));
            Bytes::from(body)
        };
        let called = self
            .shared
            .votes
            .call(self.address(), method, request, timeout);
        admitted(&called.await.map_err(io_error)?)
    }

    /// Opens a connection and waits until the other server accepts it.
    ///
    /// All connections to a server share one reconnect backoff, so heartbeats may take every attempt that it allows. The wait for
    /// an attempt therefore has a timeout. Without one, replication would never fail, and openraft would never purge the entries
    /// that it wants to send.
    async fn open(&self, purpose: Purpose) -> RpcResult<Negotiated> {
        let attempt = self.shared.reconnects.start_when_due(|| self.address());
        let attempt = tokio::time::timeout(self.shared.timeout, attempt).await;
        let attempt = attempt.map_err(|_| {
            refused("timed out in the reconnect backoff after failed connection attempts")
        })?;
        let opened = self.shared.open(self.target, attempt.address(), purpose);
        let opened = opened.await;
        attempt.end(opened.is_ok());
        opened.map(|(connection, ())| connection)
    }

    /// Asks for a vote or a pre-vote, unless this server must not become the leader.
    async fn request_vote(
        &self,
        method: u8,
        request: VoteRequest<TypeConfig>,
        timeout: Duration,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let request = WireVoteRequest::from(request);
        let eligible = self.shared.gate.admit(Message::Campaign);
        eligible.map_err(unreachable)?;
        let answer: WireVoteResponse = self.call(method, &request, timeout).await?;
        Ok(answer.into())
    }

    async fn open_append(&self) -> RpcResult<AppendConnection> {
        // Load the token first: the settings may change while the connection is opened.
        let replaced = self.shared.replaced.load_full();
        let connection = self.open(Purpose::Append).await?;
        let (read, write) = tokio::io::split(connection.stream);
        let read = BufReader::with_capacity(ANSWER_BUFFER, read);
        Ok(AppendConnection {
            read,
            write,
            replaced,
        })
    }

    async fn send_snapshot(&self, vote: &Vote, snapshot: &Snapshot) -> RpcResult<WireVote> {
        let Content::Saved(file) = &snapshot.content else {
            return Err(refused("there is no intact, saved snapshot to send"));
        };
        let mut stream = self.open(Purpose::Snapshot).await?.stream;
        let head = WireSnapshotHead {
            vote: vote.into(),
            meta: snapshot.meta.clone(),
            bytes: file.size_bytes(),
        };
        let threads = self.shared.env.disk.wants_threads();
        let sent = async {
            write_frame(&mut stream, &[&encode(&head)]).await?;
            // One section in memory at a time.
            let mut reader = file.read();
            let mut sections = 0;
            loop {
                let (rest, section) = run_blocking(threads, move || {
                    let section = reader.next();
                    (reader, section)
                })
                .await?;
                reader = rest;
                let Some(section) = section.transpose()? else {
                    break;
                };
                sections += 1;
                let head = SnapshotPart::section_head(&section);
                let part = [head.as_slice(), &section];
                tokio::time::timeout(SNAPSHOT_TIMEOUT, write_frame(&mut stream, &part))
                    .await
                    .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
            }
            write_frame(&mut stream, &[&SnapshotPart::end(sections)]).await?;
            stream.flush().await?;
            tokio::time::timeout(SNAPSHOT_TIMEOUT, read_frame(&mut stream))
                .await
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?
                .ok_or_else(closed)
        };
        admitted(&sent.await.map_err(broken)?)
    }
}

impl Peer {
    pub(super) fn new(shared: Arc<Shared>, target: RaftId, node: &PeerNode) -> Self {
        Self {
            response_timeout: shared.timeout,
            server: OtherServer {
                shared,
                target,
                configured: node.addr,
            },
            name: node.name.clone(),
            matched: None,
            append: None,
        }
    }

    /// Sends a heartbeat of the leader with this vote, and waits for the answer. A confirmation is recorded in
    /// [`Contacts`]; failures are left to openraft's own heartbeats.
    pub(super) async fn send_heartbeat(&mut self, vote: Vote) {
        let request = AppendEntriesRequest {
            vote,
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        let option = RPCOption::new(self.server.shared.timeout);
        let sent = self.stream_append(futures::stream::iter([request]), option);
        if let Ok(answers) = sent.await {
            // Drain the stream, or the connection is not reused.
            answers.count().await;
        }
    }

    /// Warns if an answer shows that the server has lost entries which it had confirmed.
    fn notice_rollback(&mut self, answer: &AppendResult<TypeConfig>) {
        match answer {
            Ok(matched) => self.matched = self.matched.max(matched.map(|id| id.index)),
            Err(AppendError::Conflict { log_id, .. }) if Some(log_id.index) <= self.matched => {
                self.matched = None;
                tracing::warn!(
                    target: "raft",
                    "{} has lost log entries that it had stored, so its disk was rolled back: sending the entries again",
                    self.name
                );
            }
            Err(_) => {}
        }
    }

    /// Closes the connection for appends. The next append opens a new one.
    pub(super) fn disconnect(&mut self) {
        self.append = None;
    }

    async fn append_connection(&mut self) -> RpcResult<AppendConnection> {
        if let Some(connection) = self.append.take()
            && !connection.replaced.is_cancelled()
        {
            return Ok(connection);
        }
        self.server.open_append().await
    }
}

/// Delays requests that carry only a new commit index, because the next request carries it too.
///
/// Under load the next request arrives long before [`COMMIT_DELAY`] has passed, which saves a message and a response
/// for each batch. A request that probes the end of a follower's log looks the same. It is sent after the delay, or
/// when the stream ends.
fn coalesce_commits<S>(
    input: S,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin,
{
    // A stream must not be polled again after its end.
    let state = (input.fuse(), None);
    Box::pin(futures::stream::unfold(
        state,
        |(mut input, kept)| async move {
            let mut request: AppendEntriesRequest<TypeConfig> = match kept {
                Some(kept) => kept,
                None => input.next().await?,
            };
            while request.entries.is_empty() {
                match tokio::time::timeout(COMMIT_DELAY, input.next()).await {
                    // The next request starts at the same log position and so replaces this one.
                    Ok(Some(next)) if next.prev_log_id == request.prev_log_id => request = next,
                    Ok(kept @ Some(_)) => return Some((request, (input, kept))),
                    Ok(None) | Err(_) => break,
                }
            }
            Some((request, (input, None)))
        },
    ))
}

/// An append request that waits for its response.
struct SentAppend {
    /// Term of the leader that sent the request.
    term: u64,
    /// The send time, taken just before the request is written.
    at: InstantOf<TypeConfig>,
}

/// Why requests are no longer written to a connection.
enum WriterEnd {
    /// There are no more requests, and the connection can be reused.
    Finished(WriteHalf<agent_env::BoxStream>),
    /// The entries that the follower needs are damaged.
    Unreadable,
}

/// Writes requests as they come.
async fn write_appends<S>(
    input: S,
    mut write: WriteHalf<agent_env::BoxStream>,
    sent: mpsc::Sender<SentAppend>,
    log: LogReader,
) -> io::Result<WriterEnd>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin,
{
    let mut frame = Vec::new();
    let mut input = coalesce_commits(input);
    while let Some(request) = input.next().await {
        if request.entries.is_empty() && log.take_failed_read(request.prev_log_id.next_index()) {
            return Ok(WriterEnd::Unreadable);
        }

        let term = request.vote.leader_id.term;
        let rest = put_append(request, &mut frame)?;
        // Recorded before it is written, so that the reader waits for the response or notices that the connection
        // broke.
        let at = InstantOf::<TypeConfig>::now();
        if sent.send(SentAppend { term, at }).await.is_err() {
            break;
        }
        // Write the frame in one call, so that the receiver wakes only once.
        write.write_all(&frame).await?;
        write.write_all(&rest).await?;
        write.flush().await?;
        buffer::empty(&mut frame, KEPT_FRAME_BYTES);
    }
    Ok(WriterEnd::Finished(write))
}

/// Reads one response for each request that [`write_appends`] has recorded.
struct AppendResponses<'s> {
    peer: &'s mut Peer,
    read: BufReader<ReadHalf<agent_env::BoxStream>>,
    sent: mpsc::Receiver<SentAppend>,
    writer: AbortOnDropHandle<io::Result<WriterEnd>>,
    replaced: Arc<CancellationToken>,
}

impl<'s> AppendResponses<'s> {
    /// Returns the next response and, unless it was the last, the rest of the stream.
    async fn next(mut self) -> Option<(RpcResult<AppendResult<TypeConfig>>, Option<Self>)> {
        let Some(sent) = self.sent.recv().await else {
            // Every request was answered.
            match self.writer.await {
                Ok(Ok(WriterEnd::Finished(write))) => {
                    self.peer.append = Some(AppendConnection {
                        read: self.read,
                        write,
                        replaced: self.replaced,
                    });
                }
                // Report a failure, because openraft does not purge the entries that it wants to send until replication fails.
                Ok(Ok(WriterEnd::Unreadable)) => {
                    return Some((Err(refused("the entries to send are damaged")), None));
                }
                Ok(Err(_)) | Err(_) => {}
            }
            return None;
        };
        let frame = tokio::time::timeout(self.peer.response_timeout, read_frame(&mut self.read))
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .and_then(|frame| frame.ok_or_else(closed));
        let answer = match frame {
            Ok(frame) => decode::<WireAppendResponse>(&frame)
                .map_err(broken)
                .map(AppendResult::from),
            Err(error) => Err(broken(error)),
        };
        if let Ok(answer) = &answer {
            self.peer.notice_rollback(answer);
        }
        let goes_on = matches!(answer, Ok(Ok(_)));
        if goes_on {
            let OtherServer { shared, target, .. } = &self.peer.server;
            shared.contacts.confirmed(*target, sent.term, sent.at);
        }
        Some((answer, goes_on.then_some(self)))
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = Snapshot;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<AppendResult<TypeConfig>> {
        let mut answers = self
            .stream_append(futures::stream::iter([request]), option)
            .await?;
        answers
            .next()
            .await
            .unwrap_or_else(|| Err(broken(closed())))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        async move {
            let AppendConnection {
                read,
                write,
                replaced,
            } = self.append_connection().await?;
            // When the connection is replaced, end this stream. openraft opens the next one at once and sends the remaining
            // entries.
            let must_end = CancellationToken::clone(&replaced).cancelled_owned();
            let input = input.take_until(must_end.boxed());
            let (announce, sent) = mpsc::channel(PIPELINE);
            let log = self.server.shared.gate.log.clone();
            let writer = write_appends(input, write, announce, log);
            let writer = AbortOnDropHandle::new(tokio::spawn(writer));
            let answers = AppendResponses {
                peer: self,
                read,
                sent,
                writer,
                replaced,
            };
            let stream =
                futures::stream::unfold(
                    Some(answers),
                    |answers| async move { answers?.next().await },
                );
            Ok(stream.boxed())
        }
        .boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        // Waive this server's lease: its followers grant it a vote even while the lease is valid.
        self.server
            .shared
            .lease
            .waive_before(request.vote.leader_id.term);
        // Use the long timeout, because the voter syncs its vote before it responds.
        self.server
            .request_vote(method::VOTE, request, ELECTION_TIME_MAX)
            .await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let telemetry = &self.server.shared.telemetry;
        telemetry.record_pre_vote(request.vote.leader_id.term, self.server.target);
        let timeout = self.server.shared.timeout;
        self.server
            .request_vote(method::PRE_VOTE, request, timeout)
            .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::type_config::alias::SnapshotOf<TypeConfig, Snapshot>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let replaced = self.server.shared.replaced.load_full();
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.server.send_snapshot(&vote, &snapshot.snapshot) => Ok(SnapshotResponse::new(sent?.into())),
            // openraft resends the snapshot at once.
            () = replaced.cancelled() => {
                let why = io::Error::other("the connection settings have changed");
                Err(broken(why).into())
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        let term = request.from_leader().leader_id.term;
        self.server.shared.lease.waive(term);
        let answer: Result<(), String> = self
            .server
            .call(
                method::TRANSFER,
                &WireTransfer::from(request),
                self.server.shared.timeout,
            )
            .await?;
        // The other server logs the reason.
        answer.map_err(|why| refused(&why))?;
        Ok(Ok(()))
    }
}

/// Encodes a response.
pub(super) fn answer<T: Serialize>(admission: &Admission<T>) -> Bytes {
    encode(admission).into()
}

#[cfg(test)]
mod tests;
