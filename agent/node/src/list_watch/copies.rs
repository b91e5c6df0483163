//! This agent's copies of the lists that it watches on servers.
//!
//! A copy is stored under the ID that the server gives its list. The server derives that ID from the caller's permissions, so
//! tokens with the same permissions share a copy. This agent never compares permissions: a request gets the rows of a copy only
//! if the server's reply to that request names the copy's version.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::{UNUSED_TIME_MAX, hash};
use crate::bounded_cache::{BoundedCache, MemoryLimit, Reservation};
use crate::route::found::decoded_bytes;
use crate::route::read_answer;
use crate::{Error, Reply};
use agent_raft::transport::{self, Pool};
use agent_rpc::{self as rpc, ListUpdate, ListVersion, Mark, Request, Response, WatchReply};
use agent_state::{Answer, SMALL_ROWS_MAX};

/// Maximum number of hints, and how long an unused one is kept. A missing hint costs at most one transfer of the whole list.
const HINTS_MAX: usize = 16_384;
const HINT_TIME_MAX: Duration = Duration::from_secs(60);

pub(crate) struct Copies {
    /// By [`Watch::query`] and the ID of the list.
    lists: BoundedCache<(Uuid, Uuid), List>,
    /// The ID of the list that each watch has last received.
    hints: BoundedCache<Watch, Uuid>,
}

/// The latest copy of a list. The first request that receives a change applies it, while the others wait for this lock.
type List = Mutex<Option<Arc<ListCopy>>>;

struct ListCopy {
    version: ListVersion,
    answer: Answer,
    rows: usize,
    _memory: Reservation,
}

/// The requests of one token for one query. It only selects the copy to offer, so a collision of checksums does no harm.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Watch {
    /// A hash of the server, the datacenter and the query.
    query: Uuid,
    token_checksum: u32,
}

impl Watch {
    fn of(request: &Request, server: SocketAddr) -> Self {
        let (secret, read) = request.unwrapped();
        let query = match read {
            Request::Read(query, _) => Some(query),
            _ => None,
        };
        Self {
            query: hash(&(server, request.datacenter(), query)),
            token_checksum: crc32c::crc32c(secret.as_bytes()),
        }
    }
}

impl Copies {
    pub(crate) fn new(memory_limit: MemoryLimit) -> Self {
        Self {
            lists: BoundedCache::new(UNUSED_TIME_MAX).with_memory_limit(memory_limit),
            hints: BoundedCache::new(HINT_TIME_MAX).with_entries_max(HINTS_MAX),
        }
    }

    /// Sends a read of a list as a [`Request::Watch`]. The response is the same as that of [`Request::send_as`].
    pub(crate) async fn send(
        &self,
        request: &Request,
        pool: &Pool,
        server: SocketAddr,
        deadline: Instant,
        mark: Option<Mark>,
    ) -> Result<Response, transport::Error> {
        let watch = Watch::of(request, server);
        // Holding the list keeps it cached while the request waits.
        let list = self.likely_list(watch);
        let mut offered = match &list {
            Some(list) => list.lock().await.clone(),
            None => None,
        };

        loop {
            let copy = offered.as_ref().map(|copy| copy.version);
            let has_offered = copy.is_some();
            let request = Request::Watch {
                copy,
                request: Box::new(request.clone()),
            };
            let time_left = deadline.saturating_duration_since(Instant::now());
            let reply = match request.send_as(pool, server, time_left, mark).await? {
                Response(Ok(rpc::Answer::Watched(reply))) => reply,
                // The patches may exceed a frame although the whole list fits.
                Response(Err(Error::Refused(_))) if has_offered => {
                    offered = None;
                    continue;
                }
                response => return Ok(response),
            };

            // Boxed, so that it takes no memory while the request waits.
            match Box::pin(self.receive(watch, offered.take(), *reply)).await {
                Some(reply) => return Ok(Response(Ok(read_answer(reply)))),
                None if has_offered => {}
                None => return Ok(Response(Err(Error::UNEXPECTED_RESPONSE))),
            }
        }
    }

    /// The list that the server most likely has patches for. A token without a hint tries the one that was last used for the
    /// query. If the token has other permissions, the server ignores the offer and sends the whole list.
    fn likely_list(&self, watch: Watch) -> Option<Arc<List>> {
        match self.hints.get(&watch) {
            Some(id) => self.lists.get(&(watch.query, *id)),
            None => self
                .lists
                .peek((watch.query, Uuid::nil())..=(watch.query, Uuid::max())),
        }
    }

    /// Turns a server's reply into the whole list. `None` if the patches do not apply to the offered copy.
    async fn receive(
        &self,
        watch: Watch,
        offered: Option<Arc<ListCopy>>,
        reply: WatchReply,
    ) -> Option<Reply> {
        let id = reply.version.list;
        let hint = self.hints.get_or_insert_with(watch, || id);
        if *hint != id {
            self.hints.remove(&watch, &hint);
            self.hints.get_or_insert_with(watch, || id);
        }

        let key = (watch.query, id);
        let list = self.lists.get_or_insert_with(key, List::default);
        let mut latest = list.lock().await;
        let known = latest.as_ref().or(offered.as_ref());
        if known.is_some_and(|copy| copy.rows > SMALL_ROWS_MAX) {
            agent_env::move_to_pool().await;
        }

        let answer = match &*latest {
            Some(copy) if copy.version == reply.version => copy.answer.clone(),
            _ => {
                // Drop the old copy first. Its rows can then be moved rather than cloned, unless another request still uses it.
                *latest = None;
                let answer = updated(offered.filter(|copy| copy.version.list == id), reply.update);
                *latest = answer
                    .as_ref()
                    .and_then(|answer| self.copy_of(answer, reply.version));
                if latest.is_none() {
                    self.lists.remove(&key, &list);
                }
                answer?
            }
        };
        Some(Reply {
            answer,
            index: reply.index,
            known_leader: reply.known_leader,
            last_contact: reply.last_contact,
            filtered: reply.filtered,
            list: Some(id),
        })
    }

    /// A copy that shares its rows with `answer`. `None` if there is no memory for it.
    fn copy_of(&self, answer: &Answer, version: ListVersion) -> Option<Arc<ListCopy>> {
        let rows = answer.rows();
        let memory = self.lists.reserve(decoded_bytes(rows + 1, answer))?;
        Some(Arc::new(ListCopy {
            version,
            answer: answer.clone(),
            rows,
            _memory: memory,
        }))
    }
}

/// The list after an update. `None` if the patches do not apply to `old`.
fn updated(old: Option<Arc<ListCopy>>, update: ListUpdate) -> Option<Answer> {
    match update {
        ListUpdate::Whole(answer) => Some(Arc::unwrap_or_clone(answer)),
        ListUpdate::Patches(patches) => {
            let old = Arc::try_unwrap(old?).map_or_else(|old| old.answer.clone(), |old| old.answer);
            patches.iter().try_fold(old, |old, patch| patch.apply(old))
        }
    }
}

#[cfg(test)]
mod tests;
