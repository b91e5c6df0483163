//! This agent's copies of the lists that it watches on servers.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use uuid::Uuid;

use super::hash;
use super::kept::Kept;
use crate::route::found::decoded_bytes;
use crate::route::read_answer;
use crate::{Error, Reply};
use agent_raft::transport::{self, Pool};
use agent_rpc::{Answer, ListUpdate, ListVersion, Mark, Request, Response, WatchReply};
use agent_state::SMALL_ROWS_MAX;

#[derive(Default)]
pub(crate) struct Copies(Kept<ListCopy>);

struct ListCopy {
    version: ListVersion,
    answer: Arc<agent_state::Answer>,
    rows: usize,
    _memory: OwnedSemaphorePermit,
}

/// Whether this is a blocking query on a list.
pub(crate) fn is_watch(request: &Request) -> bool {
    let request = request.unwrapped().1;
    request.is_blocking() && matches!(request, Request::Read(query, _) if query.has_patches())
}

impl Copies {
    /// Sends a blocking query on a list. The response is the same as that of [`Request::send_as`].
    pub(crate) async fn send(
        &self,
        request: &Request,
        pool: &Pool,
        server: SocketAddr,
        deadline: Instant,
        mark: Option<Mark>,
    ) -> Result<Response, transport::Error> {
        let time_left = || deadline.saturating_duration_since(Instant::now());
        let key = key_of(request, server);
        let copy = self.0.get(key);
        let watch = Request::Watch {
            copy: copy.as_ref().map(|copy| copy.version),
            request: Box::new(request.clone()),
        };

        match watch.send_as(pool, server, time_left(), mark).await? {
            Response(Ok(Answer::Watched(reply))) => {
                if let Some(reply) = self.update(key, copy, *reply).await {
                    return Ok(Response(Ok(read_answer(reply))));
                }
            }
            // Servers before 0.7.0 refuse a watch at once.
            Response(Err(Error::Refused(_))) => {}
            response => return Ok(response),
        }
        request.send_as(pool, server, time_left(), mark).await
    }

    /// Updates a copy of a list from a server's reply, and caches it if there is enough memory. `None` if the patches do not
    /// apply to the copy.
    async fn update(
        &self,
        key: Uuid,
        copy: Option<Arc<ListCopy>>,
        reply: WatchReply,
    ) -> Option<Reply> {
        if copy.as_ref().is_some_and(|copy| copy.rows > SMALL_ROWS_MAX) {
            agent_env::move_to_pool().await;
        }

        // Remove the old copy from the cache first. Its rows can then be moved rather than cloned, unless another request still
        // uses it.
        self.0.remove(key);
        let old = copy.map(|copy| copy.answer.clone());
        let answer = match reply.update {
            ListUpdate::Whole(answer) => Arc::unwrap_or_clone(answer),
            ListUpdate::Patches(patches) => {
                let old = Arc::unwrap_or_clone(old?);
                patches
                    .iter()
                    .try_fold(old, |old, patch| patch.apply(old))?
            }
        };

        let rows = answer.rows();
        if let Some(memory) = self.0.reserve(decoded_bytes(rows + 1, &answer)) {
            let copy = ListCopy {
                version: reply.version,
                answer: Arc::new(answer.clone()),
                rows,
                _memory: memory,
            };
            self.0.insert(key, copy);
        }
        Some(Reply {
            answer,
            index: reply.index,
            known_leader: reply.known_leader,
            last_contact: reply.last_contact,
            filtered: reply.filtered,
        })
    }
}

/// The cache key of the copy that the server most likely has patches for. The server checks the version, so correctness does not
/// depend on this key.
fn key_of(request: &Request, server: SocketAddr) -> Uuid {
    let (secret, read) = request.unwrapped();
    let query = match read {
        Request::Read(query, _) => Some(query),
        _ => None,
    };
    hash(&(server, request.datacenter(), secret, query))
}
