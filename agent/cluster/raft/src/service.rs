//! The server side of Raft's network messages.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::AppendError;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::admission::{Message, Pass};
use super::blocking::run_blocking;
use super::codec::{WireLogId, WireVote, decode, encode};
use super::consensus::SILENCE_MAX;
use super::epochs::Incarnation;
use super::gate::Gate;
use super::greeting::Greeter;
use super::identity::Identity;
use super::log::DiskSpace;
use super::network::{Shared as Network, answer, method};
use super::snapshot::{self, Meta, SnapshotStore, SnapshotWriter};
use super::state_machine::{Content, Received, Snapshot, StateMachine};
use super::wire::{
    Admission, Route, SnapshotPart, SnapshotPartError, WireAppendResponse, WireSnapshotHead,
    WireTransfer, WireVoteRequest, WireVoteResponse, decode_append, take_hello,
};
use super::{RaftId, TypeConfig, types};
use crate::transport::{
    self, HANDSHAKE_TIMEOUT, Handler, IncomingCall, Negotiated, put_frame, read_frame, write_frame,
};
use agent_state::{DecodeError, KeyTable, StoreDecoder};

/// Maximum number of append requests queued for openraft; more stay in the socket's buffer.
const APPEND_QUEUE: usize = 16;

/// Maximum wait for Raft's remaining responses after the last request of a connection. While Raft waits for the disk, the leader
/// abandons one connection after another. Without this limit, those connections would use up the connection limit for the
/// leader's address.
const LAST_RESPONSES_WAIT: Duration = Duration::from_millis(500);

/// How long received entries wait for disk space before their connection is closed. The leader then retries. During the wait, it
/// can send little more data than fits into the socket's buffer.
const FULL_DISK_WAIT: Duration = Duration::from_millis(500);

/// Size in bytes of the read buffer for append requests; larger requests bypass it.
const APPEND_BUFFER: usize = 32 << 10;

const DISK_FULL: &str = "no room on the disk";

/// Handles votes, appends and snapshots from servers of the same cluster.
pub struct Service {
    network: Arc<Network>,
    greeter: Arc<Greeter>,
    identity: Arc<Identity>,
    raft: openraft::Raft<TypeConfig, StateMachine>,
    last_append: Mutex<Option<tokio::time::Instant>>,
    /// The last leader that was refused because the disk is full, and when.
    refused_leader: Mutex<Option<(RaftId, tokio::time::Instant)>>,
    /// This server does not vote before this time. Before its restart it may have confirmed a leader, and that leader's lease may
    /// still be valid.
    votes_from: Option<tokio::time::Instant>,
    disk_space: watch::Receiver<DiskSpace>,
    snapshots: Arc<SnapshotStore>,
}

/// The admitted sender of a message.
struct Sender {
    route: Route,
    incarnation: Incarnation,
    /// Cancelled when another process replaces the sender, or its history turns out to differ.
    replaced: CancellationToken,
}

impl Sender {
    /// Whether this leader's append or snapshot may reach Raft.
    fn may_append(&self, gate: &Gate, term: u64, own_term: u64, ids: &[WireLogId]) -> bool {
        let append = Message::Append {
            leader: self.incarnation,
            term,
            own_term,
            ids,
        };
        !self.replaced.is_cancelled() && gate.admit_from(self.route.from, append).is_ok()
    }
}

/// Why a message is rejected.
enum Rejection {
    /// The message is for another server or cluster, its sender is a copy or has another history, or the disk is full.
    Refused(String),
    /// The message cannot be decoded.
    Malformed(transport::Error),
}

impl From<super::codec::Error> for Rejection {
    fn from(error: super::codec::Error) -> Self {
        Rejection::Malformed(decode_error(error))
    }
}

/// The transport error for a message that cannot be decoded.
fn decode_error(error: super::codec::Error) -> transport::Error {
    match error {
        super::codec::Error::Version(_) => {
            transport::Error::Foreign(format!("a raft message: {error}"))
        }
        other => transport::Error::Protocol(other.to_string()),
    }
}

impl Service {
    pub(super) fn new(
        network: Arc<Network>,
        greeter: Arc<Greeter>,
        raft: openraft::Raft<TypeConfig, StateMachine>,
        disk_space: watch::Receiver<DiskSpace>,
        snapshots: Arc<SnapshotStore>,
        vote_delay: Option<Duration>,
    ) -> Self {
        Self {
            identity: network.identity.clone(),
            network,
            greeter,
            raft,
            last_append: Mutex::new(None),
            refused_leader: Mutex::new(None),
            votes_from: vote_delay.map(|vote_delay| tokio::time::Instant::now() + vote_delay),
            disk_space,
            snapshots,
        }
    }

    /// When a leader's append or snapshot was last accepted.
    pub(super) fn last_append(&self) -> Option<tokio::time::Instant> {
        *self.last_append.lock()
    }

    /// The leader that keeps contacting this server while the log cannot store anything. openraft learns of a leader only by
    /// storing a vote, and a full copy-on-write file system refuses even that.
    pub(super) fn refused_leader(&self) -> Option<RaftId> {
        let (leader, at) = (*self.refused_leader.lock())?;
        let is_blocked = self.disk_space.borrow().is_blocked();
        (is_blocked && at.elapsed() <= SILENCE_MAX).then_some(leader)
    }

    /// Records that the leader has just sent something.
    fn record_leader_contact(&self) {
        let now = tokio::time::Instant::now();
        *self.last_append.lock() = Some(now);
    }

    /// Removes the introduction from the front of a message, and checks it: the route, the sender's process and its
    /// history.
    async fn admit(&self, message: &mut Bytes, adopts: bool) -> Result<Sender, Rejection> {
        let route = Route::take(message)?;
        let hello = take_hello(message)?;
        self.check_route(route, adopts)?;
        let verified = self.greeter.verify(route.from, &hello).await;
        let replaced = verified.map_err(|error| Rejection::Refused(error.to_string()))?;
        self.greeter.wait_for_roll_call().await;

        // openraft waits for the disk; further messages would only queue up.
        if self.disk_space.borrow().is_blocked() {
            let epochs = &self.network.gate.epochs;
            let leader = epochs.read(|epochs| epochs.leader_of(epochs.last_term()));
            if adopts && leader == Some(hello.incarnation) {
                *self.refused_leader.lock() = Some((route.from, tokio::time::Instant::now()));
            }
            return Err(Rejection::Refused(DISK_FULL.to_owned()));
        }
        Ok(Sender {
            route,
            replaced,
            incarnation: hello.incarnation,
        })
    }

    /// Checks that a message is addressed to this server and comes from its cluster. If `adopts` is true and this server has no
    /// cluster, it joins the sender's cluster. That is safe because only a leader sends such messages, and only to servers that
    /// it has added.
    fn check_route(&self, route: Route, adopts: bool) -> Result<(), Rejection> {
        if route.to != self.identity.raft_id() {
            return Err(Rejection::Refused(format!(
                "this is raft server {}, not {}: the address was reused, or its raft directory is new",
                self.identity.raft_id(),
                route.to
            )));
        }
        let own = self.identity.cluster();
        if own == Some(route.cluster) {
            return Ok(());
        }
        let promised = self
            .identity
            .promise()
            .is_some_and(|(cluster, _)| cluster == route.cluster);
        if promised && !adopts {
            return Ok(());
        }
        if own.is_none() && !adopts {
            return Err(Rejection::Refused(
                "this server belongs to no cluster yet".to_owned(),
            ));
        }
        self.adopt(route)
    }

    /// Permanently joins the cluster that a message names.
    fn adopt(&self, route: Route) -> Result<(), Rejection> {
        self.identity.adopt(route.cluster).map_err(|error| {
            tracing::error!(target: "raft", "refused a raft message of server {}: {error}", route.from);
            Rejection::Refused(error.to_string())
        })
    }

    /// Handles the append requests of one connection, in order, until it ends.
    pub async fn serve_append(&self, connection: Negotiated) -> Result<(), transport::Error> {
        let (mut read, mut write) = tokio::io::split(connection.stream);
        let Some(leader) = self.handshake(&mut read, &mut write).await? else {
            return Ok(());
        };

        let network = self.network.clone();
        let metrics = self.raft.metrics();
        let (queue, requests) = mpsc::channel(APPEND_QUEUE);
        let mut disk_space = self.disk_space.clone();
        let has_ended = CancellationToken::new();
        let reading = has_ended.clone().drop_guard();
        let reader = AbortOnDropHandle::new(agent_env::spawn(async move {
            let _reading = reading;
            let mut read = BufReader::with_capacity(APPEND_BUFFER, read);
            while let Some(frame) = read_frame(&mut read)
                .await
                .map_err(transport::Error::Lost)?
            {
                let mut request = decode_append(frame).map_err(decode_error)?;
                let (own_term, applied) = {
                    let metrics = metrics.borrow_watched();
                    (
                        metrics.vote.leader_id.term,
                        metrics.last_applied.map(|id| id.index),
                    )
                };
                let term = request.vote.leader_id.term;
                let terms =
                    (request.entries).chunk_by(|a, b| a.log_id.leader_id == b.log_id.leader_id);
                let ends = terms.flat_map(|run| [run[0].log_id, run[run.len() - 1].log_id]);
                let ids = request.prev_log_id.into_iter().chain(ends);
                let ids: Vec<_> = ids.map(Into::into).collect();
                if !leader.may_append(&network.gate, term, own_term, &ids) {
                    break;
                }
                // Drop the commit index of an outdated leader. openraft would adopt it even though it refuses the request, and
                // even if it lies beyond the end of a rolled-back log.
                if term < own_term {
                    request.leader_commit = None;
                }
                // A leader's commit index is current only once an entry of its own term is committed.
                if let Some(commit) = request.leader_commit
                    && commit.leader_id.term == term
                {
                    let now = tokio::time::Instant::now();
                    network
                        .freshness
                        .lock()
                        .record_commit(commit.index, now, applied);
                }
                if !request.entries.is_empty() && !wait_for_space(&mut disk_space).await {
                    break;
                }
                if queue.send(request).await.is_err() {
                    break;
                }
            }
            Ok(())
        }));

        let requests = futures::stream::unfold(requests, |mut requests| async {
            requests.recv().await.map(|request| (request, requests))
        });
        // Requests that were synced together are answered in one write, which wakes the leader once.
        let results = self.raft.stream_append(requests).ready_chunks(APPEND_QUEUE);
        let abandoned = async {
            has_ended.cancelled().await;
            tokio::time::sleep(LAST_RESPONSES_WAIT).await;
        };
        let mut results = std::pin::pin!(results.take_until(abandoned));

        let mut answers = Vec::new();
        while let Some(ready) = results.next().await {
            answers.clear();
            let mut stopped = false;
            for result in ready {
                let Ok(result) = result else {
                    stopped = true;
                    break;
                };
                if !matches!(result, Err(AppendError::HigherVote(_))) {
                    self.record_leader_contact();
                }
                let answer = encode(&WireAppendResponse::from(result));
                put_frame(&mut answers, |out| out.extend_from_slice(&answer))
                    .map_err(transport::Error::Lost)?;
            }
            write
                .write_all(&answers)
                .await
                .map_err(transport::Error::Lost)?;
            write.flush().await.map_err(transport::Error::Lost)?;
            if stopped {
                // Raft has stopped. The sender retries until this process has exited.
                return Ok(());
            }
        }
        match reader.await {
            Ok(result) => result,
            Err(_) => Ok(()),
        }
    }

    /// Receives the snapshot on one connection and installs it.
    pub async fn serve_snapshot(&self, connection: Negotiated) -> Result<(), transport::Error> {
        let (mut read, mut write) = tokio::io::split(connection.stream);
        let Some(leader) = self.handshake(&mut read, &mut write).await? else {
            return Ok(());
        };
        let frame = next_frame(&mut read).await?;
        let head: WireSnapshotHead = decode(&frame).map_err(decode_error)?;
        let started = tokio::time::Instant::now();
        let admission = match self.receive(&mut read, &head).await? {
            Ok(received) => self.install(&leader, head, received).await,
            Err(why) => {
                tracing::warn!(target: "raft", "refused a snapshot: {why}");
                Admission::Refused(why.to_string())
            }
        };
        if matches!(admission, Admission::Admitted(_)) {
            self.network.telemetry.record_install(started.elapsed());
        }
        send(&mut write, &answer(&admission))
            .await
            .map_err(transport::Error::Lost)
    }

    /// Writes a snapshot to disk and decodes it at the same time. A damaged one, or one that does not fit on the disk,
    /// is refused before Raft or the state has changed.
    async fn receive<R: AsyncRead + Unpin>(
        &self,
        read: &mut R,
        head: &WireSnapshotHead,
    ) -> Result<Result<Received, ReceiveError>, transport::Error> {
        if self.disk_space.borrow().lacking().is_some() {
            return Ok(Err(ReceiveError::DiskFull));
        }
        let cluster = self.identity.cluster();
        let meta = Meta {
            last_log_id: head.meta.last_log_id,
            last_membership: head.meta.last_membership.clone(),
            id: String::new(),
            extra: cluster.map_or_else(Vec::new, |id| id.as_bytes().to_vec()),
        };

        let threads = self.snapshots.wants_threads();
        let snapshots = self.snapshots.clone();
        let started =
            run_blocking(threads, move || IncomingSnapshot::begin(&snapshots, &meta)).await;
        let mut incoming = match started.map_err(transport::Error::Lost)? {
            Ok(incoming) => incoming,
            Err(why) => return Ok(Err(why)),
        };

        loop {
            let frame = next_frame(read).await?;
            let step = run_blocking(threads, move || incoming.take(&frame)).await;
            match step.map_err(transport::Error::Lost)? {
                Ok(SnapshotProgress::More(rest)) => incoming = *rest,
                Ok(SnapshotProgress::Complete(received)) => return Ok(Ok(*received)),
                Err(why) => return Ok(Err(why)),
            }
        }
    }

    async fn install(
        &self,
        leader: &Sender,
        head: WireSnapshotHead,
        received: Received,
    ) -> Admission<WireVote> {
        let vote: types::Vote = head.vote.into();
        let meta = match types::SnapshotMeta::try_from(head.meta.clone()) {
            Ok(meta) => meta,
            Err(error) => return Admission::Refused(error.to_string()),
        };
        // openraft panics in these two cases, which only a forged snapshot causes. A message must not stop the process.
        let committed = self.raft.metrics().borrow_watched().local_committed;
        let beyond_vote = meta
            .last_log_id
            .is_some_and(|last| last.leader_id.term > head.vote.term);
        let conflicts = matches!((meta.last_log_id, committed),
            (Some(last), Some(committed)) if last > committed && last.index <= committed.index);
        if beyond_vote || conflicts {
            tracing::error!(target: "raft", "refused a snapshot that contradicts this server's log");
            return Admission::Refused("the snapshot contradicts this server's log".to_owned());
        }

        let own_term = self.raft.metrics().borrow_watched().vote.leader_id.term;
        let ids = head.meta.last_log_id.as_slice();
        if !leader.may_append(&self.network.gate, head.vote.term, own_term, ids) {
            return Admission::Refused("the sender is not a valid leader for this log".to_owned());
        }

        let snapshot = Snapshot {
            meta: head.meta,
            content: Content::Received(Box::new(received)),
        };
        let snapshot =
            openraft::type_config::alias::SnapshotOf::<TypeConfig, Snapshot> { meta, snapshot };
        match self.raft.install_full_snapshot(vote, snapshot).await {
            Ok(response) => {
                if response.vote == vote {
                    self.record_leader_contact();
                }
                Admission::Admitted(response.vote.into())
            }
            Err(fatal) => Admission::Refused(fatal.to_string()),
        }
    }

    /// Answers the greeting on one connection.
    pub async fn serve_greeting(&self, connection: Negotiated) -> Result<(), transport::Error> {
        let mut stream = connection.stream;
        let mut message = next_frame(&mut stream).await?;
        let route = Route::take(&mut message).map_err(decode_error)?;
        let hello = take_hello(&mut message).map_err(decode_error)?;
        let promised = self.identity.promise().map(|(cluster, _)| cluster);
        let own = (
            self.identity.cluster().or(promised),
            self.identity.raft_id(),
        );
        let space = self.disk_space.borrow().clone();
        let admission = if own == (Some(route.cluster), route.to) {
            Admission::Admitted(self.greeter.answer(route.from, &hello, &space))
        } else {
            Admission::Refused("this is another server".to_owned())
        };
        let sent = send(&mut stream, &answer(&admission)).await;
        sent.map_err(transport::Error::Lost)
    }

    /// Reads the leader's introduction from the first frame and answers whether it may send.
    async fn handshake<R, W>(
        &self,
        read: &mut R,
        write: &mut W,
    ) -> Result<Option<Sender>, transport::Error>
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let mut introduction = next_frame(read).await?;
        let (admission, sender) = match self.admit(&mut introduction, true).await {
            Ok(sender) => (Admission::Admitted(()), Some(sender)),
            Err(Rejection::Refused(why)) => (Admission::Refused(why), None),
            Err(Rejection::Malformed(error)) => return Err(error),
        };
        send(write, &answer(&admission))
            .await
            .map_err(transport::Error::Lost)?;
        Ok(sender)
    }

    async fn call(&self, call: IncomingCall) -> Result<Bytes, Rejection> {
        let method = call.method;
        let mut body = call.body;
        let sender = self.admit(&mut body, false).await?;
        let refused = |error: &dyn std::fmt::Display| Rejection::Refused(error.to_string());
        match method {
            method::VOTE | method::PRE_VOTE => {
                let mut request = decode::<WireVoteRequest>(&body)?;
                if let Some(from) = self.votes_from {
                    tokio::time::sleep_until(from).await;
                }
                let gate = &self.network.gate;
                // Refuse pre-votes while a vote is being saved. openraft would answer the pre-vote before the pending vote, and
                // the candidate would start another election.
                if method == method::PRE_VOTE && gate.log.is_waiting_for_disk() {
                    return Err(refused(&"this server is saving a vote"));
                }
                let vote = Message::Vote {
                    term: (method == method::VOTE).then_some(request.vote.term),
                    last: request.last_log_id,
                };
                if gate
                    .admit_from(sender.route.from, vote)
                    .map_err(|e| refused(&e))?
                    == Pass::AsUpToDate
                {
                    request.last_log_id = request.last_log_id.max(gate.log.last().map(Into::into));
                }
                let request = request.for_voter(self.raft.metrics().borrow_watched().vote);
                let response = if method == method::VOTE {
                    self.raft.vote(request).await
                } else {
                    self.raft.pre_vote(request).await
                };
                let response = response.map_err(|e| refused(&e))?;
                if method == method::VOTE && response.vote_granted {
                    self.network
                        .lease
                        .waive_before(response.vote.leader_id.term);
                    // Join the promised cluster only now that the vote is stored. A server that has joined but has no Raft data
                    // gets a new Raft id when it restarts, and there may be no leader yet that could replace the old id.
                    self.adopt(sender.route)?;
                }
                Ok(answer(&Admission::Admitted(WireVoteResponse::from(
                    response,
                ))))
            }
            method::TRANSFER if self.disk_space.borrow().lacking().is_some() => Ok(answer(
                &Admission::Admitted(Err::<(), _>(DISK_FULL.to_owned())),
            )),
            method::TRANSFER => {
                let request = decode::<WireTransfer>(&body)?.into();
                let result = self
                    .raft
                    .handle_transfer_leader(request)
                    .await
                    .map_err(|e| refused(&e))?;
                Ok(answer(&Admission::Admitted(
                    result.map_err(|e| e.to_string()),
                )))
            }
            other => Err(Rejection::Malformed(transport::Error::Protocol(format!(
                "unknown raft call {other}"
            )))),
        }
    }
}

/// A snapshot that is being received.
struct IncomingSnapshot {
    writer: SnapshotWriter,
    decoder: StoreDecoder,
    keys: KeyTable,
    sections: u64,
}

/// State of an [`IncomingSnapshot`] after a frame.
enum SnapshotProgress {
    More(Box<IncomingSnapshot>),
    Complete(Box<Received>),
}

/// Why an incoming snapshot is refused before it is installed.
#[derive(Debug, thiserror::Error)]
enum ReceiveError {
    #[error("{DISK_FULL}")]
    DiskFull,
    #[error(transparent)]
    Frame(#[from] SnapshotPartError),
    #[error("received {received} of {sent} sections")]
    SectionCount { received: u64, sent: u64 },
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Write(#[from] snapshot::Error),
}

impl IncomingSnapshot {
    fn begin(snapshots: &SnapshotStore, meta: &Meta) -> Result<Self, ReceiveError> {
        Ok(Self {
            writer: snapshots.writer(meta)?,
            decoder: StoreDecoder::default(),
            keys: KeyTable::default(),
            sections: 0,
        })
    }

    fn take(mut self, frame: &Bytes) -> Result<SnapshotProgress, ReceiveError> {
        match SnapshotPart::decode(frame)? {
            SnapshotPart::Section(section) => {
                self.sections += 1;
                let keys = self.decoder.decode(&section)?;
                self.keys.add(keys);
                self.writer.push(&section)?;
                Ok(SnapshotProgress::More(Box::new(self)))
            }
            SnapshotPart::End(sections) if sections != self.sections => {
                Err(ReceiveError::SectionCount {
                    received: self.sections,
                    sent: sections,
                })
            }
            SnapshotPart::End(_) => {
                let store = self.decoder.finish(self.keys)?;
                let staged = self.writer.stage()?;
                Ok(SnapshotProgress::Complete(Box::new(Received {
                    staged,
                    store,
                })))
            }
        }
    }
}

/// Waits up to [`FULL_DISK_WAIT`] for disk space and returns whether there is any. Heartbeats have their own
/// connections and continue, so that a follower with a full disk does not start an election.
async fn wait_for_space(disk_space: &mut watch::Receiver<DiskSpace>) -> bool {
    let is_enough = |space: &DiskSpace| space.lacking().is_none();
    let waited = tokio::time::timeout(FULL_DISK_WAIT, disk_space.wait_for(is_enough)).await;
    waited.is_ok()
}

impl Handler for Service {
    async fn handle(&self, call: IncomingCall) -> Result<Option<Bytes>, transport::Error> {
        // A vote may have to wait for `votes_from`; the caller may have timed out by then.
        let answered = tokio::time::timeout_at(call.deadline, self.call(call)).await;
        match answered {
            Ok(Ok(answer)) => Ok(Some(answer)),
            Ok(Err(Rejection::Refused(why))) => Ok(Some(answer::<()>(&Admission::Refused(why)))),
            Ok(Err(Rejection::Malformed(error))) => Err(error),
            Err(_) => Ok(None),
        }
    }
}

async fn next_frame<R: AsyncRead + Unpin>(read: &mut R) -> Result<Bytes, transport::Error> {
    tokio::time::timeout(HANDSHAKE_TIMEOUT, read_frame(read))
        .await
        .map_err(|_| transport::Error::Timeout(HANDSHAKE_TIMEOUT))?
        .map_err(transport::Error::Lost)?
        .ok_or_else(|| transport::Error::Lost(io::ErrorKind::UnexpectedEof.into()))
}

async fn send<W: AsyncWrite + Unpin>(write: &mut W, body: &[u8]) -> io::Result<()> {
    write_frame(write, &[body]).await?;
    write.flush().await
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use agent_env::{Disk as _, MemoryDisk};
    use agent_state::Store;

    const FOLDER: &str = "/data/raft/snapshots";

    fn section(bytes: &[u8]) -> Bytes {
        [&SnapshotPart::section_head(bytes)[..], bytes]
            .concat()
            .into()
    }

    fn end(sections: u64) -> Bytes {
        Bytes::copy_from_slice(&SnapshotPart::end(sections))
    }

    /// Receives a snapshot in these frames. An error also has the number of files that are left on disk.
    fn receive_frames(frames: &[Bytes]) -> Result<(Received, SnapshotStore), (String, usize)> {
        let disk = MemoryDisk::new();
        let store = SnapshotStore::open(Arc::new(disk.clone()), Path::new(FOLDER)).unwrap();
        let left = || disk.read_dir(Path::new(FOLDER)).unwrap().len();
        let mut incoming = IncomingSnapshot::begin(&store, &Meta::default()).unwrap();
        for frame in frames {
            match incoming.take(frame) {
                Ok(SnapshotProgress::More(rest)) => incoming = *rest,
                Ok(SnapshotProgress::Complete(received)) => return Ok((*received, store)),
                Err(why) => return Err((why.to_string(), left())),
            }
        }
        drop(incoming);
        Err(("incomplete".to_owned(), left()))
    }

    #[test]
    fn received_snapshot_becomes_the_latest_snapshot_only_when_it_is_published() {
        let bytes = Store::default().encode();
        let (first, second) = bytes.split_at(10);
        let frames = [section(first), section(second), end(2)];
        let (received, store) = receive_frames(&frames).unwrap();
        assert!(received.store == Store::default());
        assert!(store.latest().unwrap().is_none());
        received.staged.publish().unwrap();
        assert!(store.latest().unwrap().is_some());
    }

    #[test]
    fn damaged_or_incomplete_snapshot_is_refused_and_leaves_no_files() {
        let bytes = Store::default().encode();
        let mut newer = bytes.clone();
        newer[0] = 9;
        let mut changed = section(&bytes).to_vec();
        changed[20] ^= 1;
        let cases: [(&[Bytes], &str); 7] = [
            (&[section(&bytes)], "incomplete"),
            (&[section(&bytes), end(2)], "received 1 of 2 sections"),
            (
                &[section(&bytes[..bytes.len() - 1]), end(1)],
                "a section is truncated",
            ),
            (&[section(&newer), end(1)], "version 9"),
            (&[changed.into(), end(1)], "checksum mismatch"),
            (&[Bytes::from_static(b"\x07")], "unknown frame"),
            (&[Bytes::new()], "unknown frame"),
        ];
        for (frames, expected) in cases {
            let Err((why, left)) = receive_frames(frames) else {
                panic!("accepted, but {expected:?} was expected");
            };
            assert!(why.contains(expected), "{why}");
            assert_eq!(left, 0, "{why}");
        }
    }
}
