//! Consistent reads on followers (Raft's ReadIndex, dissertation section 6.4).
//!
//! A follower asks the leader for the read index, which covers every acknowledged write. One call serves many reads. The follower
//! waits until it has applied that index, and then answers from its own state. So the follower builds the large answers and holds
//! the blocking queries, and the leader's memory and load do not grow with the number of queries on followers.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use super::CALL_TIMEOUT;
use crate::{Consistency, Error, Found, ReadOptions, Route, Router, Scope, Server};
use agent_raft::{BatchQueue, Batcher};
use agent_rpc::{Call as _, Request, call};
use agent_state::Query;

/// How long a read waits for this server to apply the read index. That usually takes 2 ms, until the leader's next message brings
/// the commit index. If the server lags more, the read is forwarded to the leader.
const CATCH_UP: Duration = Duration::from_millis(50);

/// Maximum number of concurrent calls to the leader. A read may only share a call that is sent after the read arrived.
const CONCURRENT_CALLS_MAX: usize = 1;

type Caller = oneshot::Sender<Result<u64, Error>>;

/// Reads that wait for an index from the leader.
pub(crate) struct ReadIndexes {
    leased: BatchQueue<Caller>,
    /// Reads that need a confirmation by a quorum.
    confirmed: BatchQueue<Caller>,
}

impl Default for ReadIndexes {
    fn default() -> Self {
        Self {
            leased: BatchQueue::new(CONCURRENT_CALLS_MAX),
            confirmed: BatchQueue::new(CONCURRENT_CALLS_MAX),
        }
    }
}

/// Asks the leader once for all waiting reads.
struct ReadIndexBatcher {
    router: Arc<Router>,
    scope: Scope,
    queues: Arc<ReadIndexes>,
    quorum: bool,
}

impl Batcher for ReadIndexBatcher {
    type Request = Caller;

    fn queue(&self) -> &BatchQueue<Caller> {
        if self.quorum {
            &self.queues.confirmed
        } else {
            &self.queues.leased
        }
    }

    fn is_abandoned(reader: &Caller) -> bool {
        reader.is_closed()
    }

    async fn run_batch(&self, readers: Vec<Caller>) {
        let request = Request::ReadIndex {
            quorum: self.quorum,
        };
        let deadline = Instant::now() + CALL_TIMEOUT;
        let route = self.router.route(&self.scope);
        let index = call::ReadIndex::result(route.ask_leader(&request, deadline).await);
        for reader in readers {
            // The read may have been cancelled.
            let _ = reader.send(index.clone());
        }
    }
}

/// Whether a follower should answer a read itself, using a read index. That pays off for blocking queries and long answers. For a
/// short answer, forwarding the read to the leader costs the same.
pub(super) fn is_worthwhile(query: &Query, options: &ReadOptions) -> bool {
    options.min_index > 0 || query.is_of_many()
}

impl Route<'_> {
    /// Answers a consistent read on a follower.
    pub(super) async fn read_as_follower(
        &self,
        server: &Server,
        query: &Query,
        options: &ReadOptions,
        until: Instant,
    ) -> Result<Found, Error> {
        let quorum = options.consistency == Consistency::Consistent;
        // Boxed, so that these 168 bytes are freed before the long wait below: thousands of reads may be waiting.
        let index = Box::pin(self.leader_read_index(server, quorum, until)).await?;
        let applied = server.shared.changed(&Query::Noop, index.saturating_sub(1));
        let _ = Box::pin(timeout(CATCH_UP, applied)).await;
        // Check the index again, because the wait also ends when a snapshot is installed, and the snapshot may be older than the
        // read index.
        if server.shared.load().last_index() < index {
            return Box::pin(self.find_at_leader(query, options, until)).await;
        }
        server
            .wait(&self.scope.caller, query, options, until)
            .await?;
        server.found(&self.scope.caller, query, Duration::ZERO)
    }

    /// Asks the leader for the read index, which covers every write that was acknowledged before this call.
    async fn leader_read_index(
        &self,
        server: &Server,
        quorum: bool,
        until: Instant,
    ) -> Result<u64, Error> {
        let (sender, receiver) = oneshot::channel();
        let batcher = Arc::new(ReadIndexBatcher {
            router: self.router.clone(),
            scope: self.scope.clone(),
            queues: server.read_indexes.clone(),
            quorum,
        });
        batcher.add(sender, 0);
        match timeout_at(until + CALL_TIMEOUT, receiver).await {
            Ok(Ok(index)) => index,
            _ => Err(Error::NoLeader),
        }
    }
}
