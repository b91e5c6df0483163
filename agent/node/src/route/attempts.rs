//! Sends a request to one server after the other, and does not wait for a server that has stopped responding.
//!
//! A frozen or disconnected server closes no connection, and gossip needs 40 s to declare it failed in the WAN pool. So the
//! server of a slow request is probed, and is *silent* while it does not answer the probe. A repeatable request then goes
//! to the next server as well. The first attempt stays open, because a large reply may only have delayed the probe.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::future::pending;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::CALL_TIMEOUT;
use super::remote_datacenter::is_repeatable;
use crate::{Route, Router};
use agent_raft::transport::Pool;
use agent_rpc::{Mark, Request, Response};

/// Age of a request at which its server is first probed, and the pause between two probes.
const PROBE_DELAY: Duration = Duration::from_millis(250);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// On clients both grow with the number of agents, so that a slow server gets at most 2,000 probes a second.
const PROBE_PAUSE_PER_AGENT: Duration = Duration::from_micros(500);

/// Time without an answer to a probe after which a server is silent. Several round trips between continents.
const SILENCE_TIME: Duration = Duration::from_secs(1);

/// The open attempts of one request.
pub(super) struct Attempts<'a> {
    route: Route<'a>,
    deadline: Instant,
    open: FuturesUnordered<BoxFuture<'a, (SocketAddr, Option<Response>)>>,
}

/// Whether each server that is being probed is silent. One task probes a server for all requests.
#[derive(Clone, Default)]
pub(super) struct Probes(Arc<Mutex<BTreeMap<SocketAddr, watch::Sender<bool>>>>);

impl<'a> Attempts<'a> {
    pub(super) fn new(route: Route<'a>, deadline: Instant) -> Self {
        Self {
            route,
            deadline,
            open: FuturesUnordered::new(),
        }
    }

    /// Asks a server, and returns its response or that of an earlier, silent one. `None` if the next server may be asked.
    pub(super) async fn ask(
        &mut self,
        server: SocketAddr,
        request: Cow<'a, Request>,
    ) -> Option<(SocketAddr, Response)> {
        let (route, deadline) = (self.route, self.deadline);
        // Every client has blocking queries at all times, and gossip in the LAN pool is fast.
        let is_probed = route.router.config.server || !request.unwrapped().1.is_blocking();
        let may_repeat = is_probed && is_repeatable(&request);
        self.open.push(Box::pin(async move {
            (server, route.try_ask(server, &request, deadline).await)
        }));
        let mut may_go_on = pin!(async move {
            if is_probed {
                // Also for a write, so that the following ones avoid the server.
                route.router.until_silent(server).await;
            }
            if !may_repeat {
                pending::<()>().await;
            }
        });
        loop {
            tokio::select! {
                biased;
                Some((from, answered)) = self.open.next() => {
                    if answered.is_some() || from == server {
                        return answered.map(|response| (from, response));
                    }
                }
                () = &mut may_go_on => return None,
            }
        }
    }

    /// Waits for the silent servers, when no other is left.
    pub(super) async fn late_response(&mut self) -> Option<Response> {
        loop {
            if let (_, Some(response)) = self.open.next().await? {
                return Some(response);
            }
        }
    }
}

impl Router {
    async fn until_silent(&self, server: SocketAddr) {
        let pause = match self.config.server {
            true => Duration::ZERO,
            false => PROBE_PAUSE_PER_AGENT * self.membership.alive_count() as u32,
        };
        if !self.probes.is_silent(server) {
            sleep(PROBE_DELAY.max(pause)).await;
        }
        let interval = PROBE_INTERVAL.max(pause);
        let mut is_silent = self.probes.subscribe(&self.rpc_pool, server, interval);
        // The sender stays while it has a receiver, so this cannot fail.
        let _ = is_silent.wait_for(|is_silent| *is_silent).await;
    }
}

impl Probes {
    pub(super) fn is_silent(&self, server: SocketAddr) -> bool {
        self.lock().get(&server).is_some_and(|one| *one.borrow())
    }

    /// Probes a server for as long as the result has a receiver.
    fn subscribe(
        &self,
        pool: &Arc<Pool>,
        server: SocketAddr,
        interval: Duration,
    ) -> watch::Receiver<bool> {
        let start = || {
            let result = watch::Sender::new(false);
            let probes = self.clone();
            tokio::spawn(probes.run(pool.clone(), server, interval, result.clone()));
            result
        };
        self.lock().entry(server).or_insert_with(start).subscribe()
    }

    async fn run(
        self,
        pool: Arc<Pool>,
        server: SocketAddr,
        interval: Duration,
        result: watch::Sender<bool>,
    ) {
        let report = |is_silent: bool| {
            result.send_if_modified(|old| std::mem::replace(old, is_silent) != is_silent);
        };
        let request = Request::Peers;
        loop {
            // The mark keeps it out of rate limits and `agent top`.
            let mut probe = pin!(request.send_as(&pool, server, CALL_TIMEOUT, Some(Mark::Counted)));
            let answered = match timeout(SILENCE_TIME, &mut probe).await {
                Ok(answered) => answered,
                Err(_) => {
                    report(true);
                    // Its timeout makes the pool replace the connection.
                    probe.await
                }
            };
            report(answered.is_err());
            sleep(interval).await;
            let mut all = self.lock();
            if result.receiver_count() == 0 {
                all.remove(&server);
                return;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, watch::Sender<bool>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
