//! Where a client sends requests for the leader.
//!
//! A leader that is cut off or frozen closes no connection, and gossip takes seconds to declare it failed. So a client whose
//! request is slow asks another server whether there is a new leader.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::CALL_TIMEOUT;
use super::remote_datacenter::is_repeatable;
use crate::node::{Error, Node};
use crate::rpc::{Answer, Request, Response};

/// Time without a response after which another server is asked, and between two such questions. It is at least this long
/// for each agent, so that a leader that is only slow causes 2,000 of them a second at most.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
const SEARCH_INTERVAL_PER_AGENT: Duration = Duration::from_micros(500);

/// What a client knows about the leader.
#[derive(Default)]
pub(in crate::node) struct LeaderHint(Mutex<Known>);

#[derive(Default)]
struct Known {
    address: Option<SocketAddr>,
    /// When another server was last asked for a new leader.
    searched_at: Option<Instant>,
}

impl LeaderHint {
    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.lock().address
    }

    pub(super) fn set(&self, address: SocketAddr) {
        self.lock().address = Some(address);
    }

    /// Stops sending requests to a leader at `address`.
    pub(in crate::node) fn forget(&self, address: SocketAddr) {
        self.lock().address.take_if(|leader| *leader == address);
    }

    /// Whether the caller is the one request that searches in this interval.
    fn takes_turn(&self, now: Instant, interval: Duration) -> bool {
        let mut known = self.lock();
        let is_due = known.searched_at.is_none_or(|at| now >= at + interval);
        if is_due {
            known.searched_at = Some(now);
        }
        is_due
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        let known = self.0.lock();
        known.expect("no code panics while it holds this lock")
    }
}

impl Node {
    /// Sends a client's request to the leader. If that is replaced meanwhile, a request that can be repeated ends with
    /// [`Error::NoLeader`]. Any other one waits on, because it may have been committed.
    pub(super) async fn ask_leader_as_client(
        &self,
        request: &Request,
        deadline: Instant,
    ) -> Response {
        let hint = &self.inner.leader_hint;
        let leader = match hint.address() {
            Some(leader) => Some(leader),
            None => {
                let by = deadline.min(Instant::now() + CALL_TIMEOUT);
                self.leader_address_by(by).await
            }
        };
        let Some(leader) = leader else {
            return Response(Err(self.no_server_error()));
        };
        let mut asked = pin!(self.ask(leader, request, deadline));
        let answered = tokio::select! {
            biased;
            answered = &mut asked => answered,
            () = self.until_replaced(leader), if !request.is_blocking() => {
                if is_repeatable(request) {
                    return Response(Err(Error::NoLeader));
                }
                return asked.await;
            }
        };
        match answered.0 {
            Err(Error::NoLeader | Error::Unknown) => hint.forget(leader),
            _ => hint.set(leader),
        }
        answered
    }

    /// Returns when another leader than `old` is known.
    async fn until_replaced(&self, old: SocketAddr) {
        let hint = &self.inner.leader_hint;
        let interval = SEARCH_INTERVAL.max(SEARCH_INTERVAL_PER_AGENT * self.alive_count() as u32);
        loop {
            sleep(interval).await;
            // Boxed, to keep the future of every request small.
            if hint.takes_turn(Instant::now(), interval)
                && let Some(new) = Box::pin(self.leader_other_than(old)).await
            {
                hint.set(new);
            }
            if hint.address().is_some_and(|leader| leader != old) {
                return;
            }
        }
    }

    /// The leader that a server other than `old` knows, unless that is `old`.
    async fn leader_other_than(&self, old: SocketAddr) -> Option<SocketAddr> {
        let mut others = self.alive_servers();
        others.retain(|server| *server != old);
        let pick = self.inner.env.random.below(others.len().max(1) as u64);
        let (other, deadline) = (*others.get(pick as usize)?, Instant::now() + CALL_TIMEOUT);
        match self.ask(other, &Request::Peers, deadline).await {
            Response(Ok(Answer::Peers { leader, .. })) => leader.filter(|new| *new != old),
            _ => None,
        }
    }
}
