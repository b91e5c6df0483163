//! Snapshots for `/v1/snapshot`: one server encodes its state, and the agent that was asked fetches it in pieces.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use uuid::Uuid;

use crate::leader::peers::server_addr;
use crate::node::limits::Operation;
use crate::node::{Error, Node, Server};
use crate::rpc::{Answer, Request, Response};
use agent_client::archive::About;
use agent_gossip::Status;

/// Timeout for a server to encode its state.
const ENCODE_TIME_MAX: Duration = Duration::from_secs(300);

/// Timeout for one piece.
const PIECE_TIME_MAX: Duration = Duration::from_secs(30);

/// Most snapshots that a server holds for other nodes: each takes as much memory as the whole state.
const HELD_MAX: usize = 2;

/// Time without a request after which a snapshot is dropped.
const HOLD_TIME: Duration = Duration::from_secs(60);

/// A snapshot: the encoded state as of one index.
#[derive(Debug, Clone)]
pub struct Snapshot {
    /// Its metadata.
    pub about: About,
    /// Its bytes, in order.
    pub pieces: Vec<Bytes>,
}

/// Snapshots that other nodes are fetching, by id.
#[derive(Debug, Default)]
pub(in crate::node) struct HeldSnapshots(Mutex<BTreeMap<Uuid, (Instant, Vec<Bytes>)>>);

impl HeldSnapshots {
    /// Adds a snapshot; false when there are too many.
    fn add(&self, id: Uuid, pieces: Vec<Bytes>) -> bool {
        let now = Instant::now();
        let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        held.retain(|_, (used, _)| now.duration_since(*used) < HOLD_TIME);
        if held.len() >= HELD_MAX {
            return false;
        }
        held.insert(id, (now, pieces));
        true
    }

    /// One piece; the last one ends it.
    fn piece(&self, id: Uuid, number: u32) -> Option<Bytes> {
        let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (used, pieces) = held.get_mut(&id)?;
        *used = Instant::now();
        let number = usize::try_from(number).ok()?;
        let piece = pieces.get(number)?.clone();
        if number + 1 == pieces.len() {
            held.remove(&id);
        }
        Some(piece)
    }
}

impl Node {
    /// Takes a snapshot: from the leader, or with `stale` from any server.
    ///
    /// # Errors
    /// As for a read; and [`Error::Busy`] when the server holds too many snapshots.
    pub async fn save(&self, stale: bool) -> Result<Snapshot, Error> {
        self.check_rate_limit(|| Operation::SNAPSHOT)?;
        if let Some(datacenter) = &self.remote_datacenter {
            return self.save_in_datacenter(datacenter, stale).await;
        }
        self.fetch_primary_token().await;
        if let Some(server) = &self.inner.server
            && (server.leads() || stale && server.has_state())
        {
            server.check_request(&self.caller, &Request::Save { stale })?;
            return server.take_snapshot(self, !stale).await;
        }
        let servers: Vec<SocketAddr> = if stale {
            let members = self.servers();
            let alive = members.iter().filter(|m| m.status == Status::Alive);
            alive.filter_map(|member| server_addr(member)).collect()
        } else {
            let leader = self.clone().without_rate_limits().leader_address().await?;
            leader.into_iter().collect()
        };
        let mut last = Error::NoLeader;
        for server in servers {
            match self.fetch(server, Request::Save { stale }).await {
                Ok(saved) => return Ok(saved),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Takes a snapshot of another datacenter. The server that is asked holds it, and this node fetches it in pieces.
    async fn save_in_datacenter(&self, datacenter: &str, stale: bool) -> Result<Snapshot, Error> {
        let (servers, forwarded) = self.next_servers(datacenter)?;
        let mut last = Error::Unreachable;
        for server in servers {
            let request = Request::InDatacenter {
                datacenter: datacenter.to_owned(),
                forwarded,
                request: Box::new(Request::Save { stale }),
            };
            match self.fetch(server, request).await {
                Ok(saved) => return Ok(saved),
                // The server is unreachable, or its datacenter has no leader.
                Err(Error::NoLeader) => {}
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    async fn fetch(&self, server: SocketAddr, request: Request) -> Result<Snapshot, Error> {
        let opened = self
            .ask(server, &request, Instant::now() + ENCODE_TIME_MAX)
            .await
            .0?;
        let Answer::Saved { id, about, pieces } = opened else {
            return Err(Error::Unknown);
        };
        let mut fetched = Vec::new();
        for number in 0..pieces {
            let request = Request::SnapshotPiece { id, number };
            match self
                .ask(server, &request, Instant::now() + PIECE_TIME_MAX)
                .await
                .0?
            {
                Answer::Bytes(piece) => fetched.push(piece),
                _ => return Err(Error::Unknown),
            }
        }
        Ok(Snapshot {
            about,
            pieces: fetched,
        })
    }

    /// Answers [`Request::Save`] and [`Request::SnapshotPiece`].
    pub(in crate::node) async fn answer_save(
        &self,
        server: &Server,
        request: &Request,
    ) -> Response {
        Response(match request {
            Request::Save { stale } if !stale && !server.leads() => Err(Error::NoLeader),
            Request::Save { stale: true } if !server.has_state() => Err(Error::NoLeader),
            Request::Save { stale } => {
                let frozen = server.take_snapshot(self, !stale).await;
                frozen.and_then(|saved| self.hold_snapshot(saved))
            }
            Request::SnapshotPiece { id, number } => {
                match server.held_snapshots.piece(*id, *number) {
                    Some(piece) => Ok(Answer::Bytes(piece)),
                    None => Err(Error::Refused(
                        "the snapshot has expired on the server, start again".to_owned(),
                    )),
                }
            }
            _ => Err(Error::Refused("not a snapshot request".to_owned())),
        })
    }
}

impl Node {
    /// Holds a snapshot until the node that asked for it has fetched it.
    pub(in crate::node) fn hold_snapshot(&self, saved: Snapshot) -> Result<Answer, Error> {
        let id = self.inner.env.random.uuid();
        let Ok(pieces) = u32::try_from(saved.pieces.len()) else {
            return Err(Error::Refused(
                "the snapshot has too many pieces".to_owned(),
            ));
        };
        let server = self.inner.server.as_ref();
        if !server.is_some_and(|server| server.held_snapshots.add(id, saved.pieces)) {
            return Err(Error::Busy);
        }
        let about = saved.about;
        Ok(Answer::Saved { id, about, pieces })
    }
}

impl Server {
    /// Whether the state is one that the cluster has had since this server joined. That of a new server is empty or
    /// partial, and must not become a backup (safety rule 15). A voter has caught up before, also if it was restarted since.
    fn has_state(&self) -> bool {
        let status = self.consensus.status();
        self.shared.load().cluster_id().is_some()
            && (status.voters.contains(&status.id) || self.consensus.state_age().is_some())
    }

    /// Encodes the current state on a blocking thread.
    async fn take_snapshot(&self, node: &Node, as_leader: bool) -> Result<Snapshot, Error> {
        if as_leader {
            self.consensus.linearize(false).await?;
        }
        let store = self.shared.load().without_history();
        let index = store.last_index();
        let encode = move || {
            let mut pieces = Vec::new();
            let Ok(()) = store.encode_pieces(|piece| {
                pieces.push(Bytes::from(piece));
                Ok::<_, std::convert::Infallible>(())
            });
            pieces
        };
        let pieces = agent_raft::run_blocking(node.inner.env.disk.wants_threads(), encode)
            .await
            .map_err(|error| Error::Refused(error.to_string()))?;
        let size = pieces.iter().map(Bytes::len).sum::<usize>() as u64;
        let term = self.consensus.status().term;
        let now = node.inner.env.clock.unix_ms();
        let about = About::new(term, index, now, size);
        Ok(Snapshot { about, pieces })
    }
}
