//! Snapshots for `/v1/snapshot`: one server encodes its state, and the agent that was asked fetches it in pieces.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};
use uuid::Uuid;

use crate::limits::Operation;
use crate::{Error, Route, Server};
use agent_client::archive::About;
use agent_rpc::call::{self, SavedSnapshot};
use agent_rpc::{Answer, Call as _, Request, Response};

/// Timeout for a server to encode its state.
const ENCODE_TIME_MAX: Duration = Duration::from_secs(300);

/// Timeout for one piece.
const PIECE_TIME_MAX: Duration = Duration::from_secs(30);

/// Maximum number of snapshots that a server holds for other nodes. Each takes as much memory as the whole state.
const HELD_MAX: usize = 2;

/// Time without a request after which a snapshot is dropped.
const HOLD_TIME: Duration = Duration::from_secs(60);

/// Maximum wait for one of the [`HELD_MAX`] slots. It is longer than [`HOLD_TIME`], so that an abandoned snapshot frees its slot
/// in time.
const SLOT_WAIT_MAX: Duration = Duration::from_secs(120);

/// A snapshot: the encoded state as of one index.
#[derive(Debug, Clone)]
pub struct Snapshot {
    /// The snapshot's metadata.
    pub about: About,
    /// The encoded state, in order.
    pub pieces: Vec<Bytes>,
}

/// Snapshots that other nodes are fetching.
#[derive(Debug, Clone)]
pub(crate) struct HeldSnapshots {
    by_id: Arc<Mutex<BTreeMap<Uuid, Held>>>,
    slots: Arc<Semaphore>,
}

#[derive(Debug)]
struct Held {
    pieces: Vec<Bytes>,
    expiry: Instant,
    _slot: OwnedSemaphorePermit,
}

impl Default for HeldSnapshots {
    fn default() -> Self {
        Self {
            by_id: Arc::default(),
            slots: Arc::new(Semaphore::new(HELD_MAX)),
        }
    }
}

impl HeldSnapshots {
    /// Waits until there is room for another snapshot.
    async fn slot(&self) -> Result<OwnedSemaphorePermit, Error> {
        let slot = timeout(SLOT_WAIT_MAX, self.slots.clone().acquire_owned()).await;
        slot.ok().and_then(Result::ok).ok_or(Error::Busy)
    }

    /// Holds a snapshot until it is fetched or abandoned.
    fn add(&self, id: Uuid, pieces: Vec<Bytes>, slot: OwnedSemaphorePermit) {
        let expiry = Instant::now() + HOLD_TIME;
        self.by_id.lock().insert(
            id,
            Held {
                pieces,
                expiry,
                _slot: slot,
            },
        );
        let all = self.clone();
        agent_env::spawn(async move {
            while let Some(expiry) = all.expiry(id).filter(|expiry| *expiry > Instant::now()) {
                sleep_until(expiry).await;
            }
            all.by_id.lock().remove(&id);
        });
    }

    fn expiry(&self, id: Uuid) -> Option<Instant> {
        self.by_id.lock().get(&id).map(|held| held.expiry)
    }

    /// Returns one piece. The snapshot is dropped when its last piece is fetched.
    fn piece(&self, id: Uuid, number: u32) -> Option<Bytes> {
        let mut all = self.by_id.lock();
        let held = all.get_mut(&id)?;
        held.expiry = Instant::now() + HOLD_TIME;
        let number = usize::try_from(number).ok()?;
        let piece = held.pieces.get(number)?.clone();
        if number + 1 == held.pieces.len() {
            all.remove(&id);
        }
        Some(piece)
    }
}

impl Route<'_> {
    /// Takes a snapshot: from the leader, or with `stale` from any server.
    ///
    /// # Errors
    /// As for a read; and [`Error::Busy`] when the server holds too many snapshots.
    pub async fn save(self, stale: bool) -> Result<Snapshot, Error> {
        self.check_rate_limit(|| Operation::SNAPSHOT)?;
        if let Some(datacenter) = &self.scope.remote_datacenter {
            return self.save_in_datacenter(datacenter, stale).await;
        }

        self.load_token().await;
        if let Some(server) = self.server()
            && (server.leads() || stale && server.has_state())
        {
            server.check_request(&self.scope.caller, &Request::Save { stale })?;
            return server.take_snapshot(!stale).await;
        }

        let servers: Vec<SocketAddr> = if stale {
            self.router.membership.alive_servers()
        } else {
            let counted = self.scope.clone().without_rate_limits();
            let leader = self.with(&counted).leader_address().await?;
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
        let deadline = Instant::now() + ENCODE_TIME_MAX;
        let response = self.ask(server, &request, deadline).await;
        let SavedSnapshot { id, about, pieces } = call::Save::result(response)?;

        let mut fetched = Vec::new();
        for number in 0..pieces {
            let request = call::SnapshotPiece { id, number };
            let deadline = Instant::now() + PIECE_TIME_MAX;
            fetched.push(self.call_server(server, request, deadline).await?);
        }
        Ok(Snapshot {
            about,
            pieces: fetched,
        })
    }
}

impl Server {
    /// Whether this server has caught up with the cluster at least once. A new server's state is empty or partial, and must not
    /// become a backup (safety rule 15). A voter has caught up before, even if it was restarted since.
    fn has_state(&self) -> bool {
        let status = self.consensus.status();
        self.shared.load().cluster_id().is_some()
            && (status.voters.contains(&status.id) || self.consensus.state_age().is_some())
    }

    /// Encodes the current state on a blocking thread.
    async fn take_snapshot(&self, as_leader: bool) -> Result<Snapshot, Error> {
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
        let pieces = agent_raft::run_blocking(self.env.disk.wants_threads(), encode)
            .await
            .map_err(|error| Error::Refused(error.to_string()))?;
        let size = pieces.iter().map(Bytes::len).sum::<usize>() as u64;
        let term = self.consensus.status().term;
        let now = self.env.clock.unix_ms();
        let about = About::new(term, index, now, size);
        Ok(Snapshot { about, pieces })
    }

    /// Answers [`Request::Save`] and [`Request::SnapshotPiece`].
    pub(crate) async fn answer_save(&self, request: &Request) -> Response {
        Response(match request {
            Request::Save { stale } if !stale && !self.leads() => Err(Error::NoLeader),
            Request::Save { stale: true } if !self.has_state() => Err(Error::NoLeader),
            Request::Save { stale } => self.hold_snapshot(self.take_snapshot(!stale)).await,
            Request::SnapshotPiece { id, number } => {
                match self.held_snapshots.piece(*id, *number) {
                    Some(piece) => Ok(Answer::Bytes(piece)),
                    None => Err(Error::Refused(
                        "the snapshot has expired on the server, start again".to_owned(),
                    )),
                }
            }
            _ => Err(Error::Refused("not a snapshot request".to_owned())),
        })
    }

    /// Takes a snapshot when there is room for it, and holds it for the node that asked.
    pub(crate) async fn hold_snapshot(
        &self,
        take: impl Future<Output = Result<Snapshot, Error>>,
    ) -> Result<Answer, Error> {
        let held = &self.held_snapshots;
        let slot = held.slot().await?;
        let saved = take.await?;
        let id = self.env.random.uuid();
        let Ok(pieces) = u32::try_from(saved.pieces.len()) else {
            return Err(Error::Refused(
                "the snapshot has too many pieces to be transferred".to_owned(),
            ));
        };
        held.add(id, saved.pieces, slot);
        let about = saved.about;
        Ok(Answer::Saved { id, about, pieces })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn snapshot_save_waits_while_too_many_earlier_snapshots_are_being_downloaded() {
        let held = HeldSnapshots::default();
        let start = Instant::now();
        let [a, b, c] = [1, 2, 3].map(Uuid::from_u128);
        for id in [a, b] {
            held.add(id, vec![Bytes::new(); 2], held.slot().await.unwrap());
        }
        assert!(timeout(HOLD_TIME / 2, held.slot()).await.is_err());
        assert!(held.piece(b, 0).is_some());
        held.add(c, vec![Bytes::new()], held.slot().await.unwrap());
        assert!(held.piece(a, 0).is_none() && held.piece(b, 1).is_some());
        assert!(held.slot().await.is_ok());
        assert_eq!(start.elapsed().as_secs(), HOLD_TIME.as_secs());
    }
}
