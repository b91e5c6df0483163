//! Tracks the leader's address on a client, and sends requests to it.
//!
//! A leader that is cut off from the other servers still accepts requests for a while. So a client whose request is slow asks
//! another server whether there is a new leader. If the other servers keep naming a leader to which the client cannot connect,
//! the client sends its requests through those servers.

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::silence::Liveness;
use super::{CALL_TIMEOUT, Failure, is_repeatable, moves_to_new_leader};
use crate::{Error, Route};
use agent_rpc::{Call as _, Request, Response, call};

/// Minimum interval at which a client with a slow request asks another server for the leader. A fraction of an election.
const SEARCH_INTERVAL: Duration = Duration::from_millis(250);

/// Time limit of such a search, after which another server is asked.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(1);

/// How long connections to a leader must fail before requests are relayed. Longer than the other servers need to detect a dead
/// leader.
const UNREACHABLE_TIME: Duration = Duration::from_secs(2);

/// How long requests are relayed before the client tries the leader directly again. That attempt may delay requests by a second.
const RELAY_TIME: Duration = Duration::from_secs(30);

/// A client's last known leader address, and its failures to reach that leader.
#[derive(Default)]
pub(crate) struct LeaderHint {
    state: Mutex<HintState>,
    /// When another server last named a new leader.
    replaced_at: watch::Sender<Option<Instant>>,
}

#[derive(Default)]
struct HintState {
    address: Option<SocketAddr>,
    /// The address that was forgotten last.
    former: Option<SocketAddr>,
    /// When another server was last asked for a new leader.
    searched_at: Option<Instant>,
    failures: Option<Failures>,
}

/// Consecutive failed attempts to reach one leader.
#[derive(Clone, Copy)]
struct Failures {
    leader: SocketAddr,
    first: Instant,
    last: Instant,
}

impl Failures {
    fn is_unreachable(self) -> bool {
        self.last >= self.first + UNREACHABLE_TIME
    }
}

impl LeaderHint {
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.state.lock().address
    }

    pub(super) fn set(&self, address: SocketAddr) {
        self.state.lock().address = Some(address);
    }

    /// Records the leader that another server has named.
    fn replace(&self, leader: SocketAddr) {
        if self.state.lock().address.replace(leader) != Some(leader) {
            self.replaced_at.send_replace(Some(Instant::now()));
        }
    }

    /// Waits until another server names a new leader. Returns at once if that has just happened.
    pub(super) async fn until_just_replaced(&self) {
        let is_recent = |at: &Option<Instant>| at.is_some_and(|at| at.elapsed() < SEARCH_TIME_MAX);
        // The sender is part of `self`, so this cannot fail.
        let _ = self.replaced_at.subscribe().wait_for(is_recent).await;
    }

    /// Stops sending requests to a leader at `address`.
    pub(crate) fn forget(&self, address: SocketAddr) {
        let mut state = self.state.lock();
        if state.address.take_if(|leader| *leader == address).is_some() {
            state.former = Some(address);
        }
    }

    /// Records a failed connection to `leader`. Returns true when the leader first counts as unreachable.
    fn record_failure(&self, leader: SocketAddr, now: Instant) -> bool {
        let failures = &mut self.state.lock().failures;
        let before = failures.filter(|of| of.leader == leader && now < of.last + RELAY_TIME * 2);
        let first = before.map_or(now, |of| of.first);
        let after = *failures.insert(Failures {
            leader,
            first,
            last: now,
        });
        after.is_unreachable() && !before.is_some_and(Failures::is_unreachable)
    }

    fn record_response(&self, leader: SocketAddr) {
        self.state.lock().failures.take_if(|of| of.leader == leader);
    }

    fn needs_relay(&self, leader: SocketAddr, now: Instant) -> bool {
        let failures = self.state.lock().failures;
        failures.is_some_and(|of| {
            of.leader == leader && of.is_unreachable() && now < of.last + RELAY_TIME
        })
    }

    /// Returns true if the caller should search for a new leader now. Only one caller per interval gets true.
    fn claim_search(&self, now: Instant, interval: Duration) -> bool {
        let mut known = self.state.lock();
        let is_due = known.searched_at.is_none_or(|at| now >= at + interval);
        if is_due {
            known.searched_at = Some(now);
        }
        is_due
    }
}

impl Route<'_> {
    /// Sends a client's request to the leader. After a leader change, a repeatable request fails with [`Error::NoLeader`].
    ///
    /// Boxed, to keep the future of a server's request small.
    pub(super) fn ask_leader_as_client<'r>(
        &'r self,
        request: &'r Request,
        deadline: Instant,
    ) -> BoxFuture<'r, Response> {
        Box::pin(async move {
            let hint = &self.router.leader_hint;
            let leader = match hint.address() {
                Some(leader) => Some(leader),
                None => self.find_leader(deadline).await,
            };
            let Some(leader) = leader else {
                return Response(Err(self.router.no_server_error()));
            };
            hint.state.lock().address.get_or_insert(leader);
            let answered = tokio::select! {
                biased;
                answered = self.ask_or_relay(leader, request, deadline) => answered,
                () = self.until_replaced(leader), if moves_to_new_leader(request) => {
                    return Response(Err(Error::NoLeader));
                }
            };
            match &answered {
                Ok(Response(Err(Error::NoLeader | Error::Unknown(_))))
                | Err(Failure::Unreachable) => {
                    hint.forget(leader);
                }
                Ok(_) => hint.set(leader),
                // A firewall may have dropped the idle connections to the other servers too, so do not start with those.
                Err(Failure::ConnectionLost) => {}
            }
            answered.unwrap_or(Response(Err(Error::NoLeader)))
        })
    }

    /// Asks any server for the leader. That may be the former leader, which may never respond, so the others are asked as well if
    /// the response is slow.
    async fn find_leader(&self, deadline: Instant) -> Option<SocketAddr> {
        let hint = &self.router.leader_hint;
        let former = hint.state.lock().former;
        let replaced = OptionFuture::from(former.map(|former| self.until_replaced(former)));

        let deadline = deadline.min(Instant::now() + CALL_TIMEOUT);
        let servers = self.router.membership.alive_servers();
        tokio::select! {
            biased;
            response = self.ask_any(servers, &Request::Peers, deadline) => {
                call::Peers::result(response).ok()?.leader
            }
            Some(()) = replaced => hint.address(),
        }
    }

    async fn ask_or_relay(
        &self,
        leader: SocketAddr,
        request: &Request,
        deadline: Instant,
    ) -> Result<Response, Failure> {
        let hint = &self.router.leader_hint;
        if hint.needs_relay(leader, Instant::now())
            && let Some(follower) = self.server_other_than(leader)
        {
            // Boxed, because every request would otherwise hold these 1.7 KB.
            return Ok(Box::pin(self.relay(follower, request, deadline)).await);
        }

        let answered = self.try_ask(leader, request, deadline).await;
        if answered.is_ok() {
            hint.record_response(leader);
        } else if hint.record_failure(leader, Instant::now()) {
            tracing::warn!(target: "agent", "cannot reach the leader at {leader}, sending requests through the other servers: allow TCP from this agent to that address");
        }
        answered
    }

    /// Asks `follower` to forward a request to its leader.
    async fn relay(&self, follower: SocketAddr, request: &Request, deadline: Instant) -> Response {
        let request = Request::InDatacenter {
            datacenter: self.router.config.datacenter.clone(),
            forwarded: false,
            request: Box::new(request.clone()),
        };
        match self.ask(follower, &request, deadline).await {
            // The follower waits for a leader itself, and may do so beyond the deadline.
            Response(Err(error)) if error == Error::TIMEOUT && is_repeatable(&request) => {
                Response(Err(Error::NoLeader))
            }
            response => response,
        }
    }

    /// Returns when a leader other than `old` is known.
    async fn until_replaced(&self, old: SocketAddr) {
        let hint = &self.router.leader_hint;
        let interval = SEARCH_INTERVAL.max(self.router.spread_time());
        loop {
            sleep(interval).await;
            // Boxed, because every request would otherwise hold these 1.9 KB.
            if hint.claim_search(Instant::now(), interval) {
                let _ = Box::pin(timeout(SEARCH_TIME_MAX, self.find_leader_other_than(old))).await;
            }
            if hint.address().is_some_and(|leader| leader != old) {
                return;
            }
        }
    }

    /// Asks a server other than `old` for the leader. Records and returns that leader, unless it is `old`.
    pub(super) async fn find_leader_other_than(&self, old: SocketAddr) -> Option<SocketAddr> {
        let other = self.server_other_than(old)?;
        let deadline = Instant::now() + CALL_TIMEOUT;
        let peers = self.call_server(other, call::Peers, deadline).await.ok()?;

        let leader = peers.leader.filter(|leader| *leader != old)?;
        self.router.leader_hint.replace(leader);
        Some(leader)
    }

    /// A random live and responsive server other than `excluded`.
    fn server_other_than(&self, excluded: SocketAddr) -> Option<SocketAddr> {
        let mut others = self.router.membership.alive_servers();
        others.retain(|server| {
            *server != excluded && self.router.monitors.liveness(*server) == Liveness::Responding
        });
        let pick = self.router.env.random.below(others.len().max(1) as u64);
        others.get(pick as usize).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_relayed_only_while_connections_to_the_same_leader_keep_failing() {
        let hint = LeaderHint::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let [a, b] = [1, 2].map(|host| SocketAddr::from(([127, 0, 0, host], 8300)));
        let fail = |leader, time| {
            (
                hint.record_failure(leader, at(time)),
                hint.needs_relay(leader, at(time)),
            )
        };
        assert_eq!([fail(b, 0), fail(a, 2), fail(a, 3)], [(false, false); 3]);
        assert_eq!(fail(a, 4), (true, true));
        assert!(!hint.needs_relay(b, at(4)) && !hint.needs_relay(a, at(34)));
        assert_eq!(fail(a, 35), (false, true));
        hint.record_response(a);
        assert_eq!([fail(a, 36), fail(a, 100)], [(false, false); 2]);
    }
}
