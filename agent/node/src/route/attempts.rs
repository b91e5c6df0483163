//! Sends a request to one server after the other, and does not wait for a server that has stopped responding.
//!
//! A repeatable request whose server is [silent](super::silence) goes to the next server as well. The first attempt stays
//! open, because a large reply may only have delayed the ping.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, timeout};

use super::silence::{Liveness, Subscription};
use super::{CALL_TIMEOUT, Failure, is_repeatable};
use crate::{Route, Router};
use agent_rpc::{Request, Response};

/// If a server is silent but not confirmed to be down, the clients move their blocking queries away from it at random times
/// within this period.
const BLOCKING_SPREAD_TIME: Duration = Duration::from_secs(10);

type Attempt<'a> = BoxFuture<'a, (SocketAddr, Result<Response, Failure>)>;

/// The open attempts of one request.
pub(super) struct Attempts<'a> {
    route: Route<'a>,
    deadline: Instant,
    open: FuturesUnordered<Attempt<'a>>,
    /// Silent servers whose connection has ended since. They may respond on a new one.
    pub(super) reconnecting: Vec<SocketAddr>,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(route: Route<'a>, deadline: Instant) -> Self {
        Self {
            route,
            deadline,
            open: FuturesUnordered::new(),
            reconnecting: Vec::new(),
        }
    }

    /// Sends the request to `server`, and returns the first response, which may be a late one from an earlier, silent server.
    /// Returns `None` if the caller should try the next server.
    pub(super) async fn ask(
        &mut self,
        server: SocketAddr,
        request: Cow<'a, Request>,
    ) -> Option<(SocketAddr, Response)> {
        let route = self.route;
        let deadline = self.deadline;
        let may_repeat = is_repeatable(&request);
        let is_blocking = request.unwrapped().1.is_blocking();
        let monitor = route.router.monitor(server, &request);
        self.open.push(Box::pin(async move {
            (server, route.try_ask(server, &request, deadline).await)
        }));

        let mut may_go_on = pin!(route.router.until_silent(&monitor, is_blocking));
        loop {
            tokio::select! {
                biased;
                Some((from, answered)) = self.open.next() => {
                    match answered {
                        Ok(response) => return Some((from, response)),
                        Err(_) if from == server => return None,
                        Err(Failure::ConnectionLost) => self.reconnecting.push(from),
                        Err(Failure::Unreachable) => {}
                    }
                }
                () = &mut may_go_on, if may_repeat => return None,
            }
        }
    }

    /// Waits for a late response from the silent servers, once no other server is left to try.
    pub(super) async fn late_response(&mut self) -> Option<Response> {
        loop {
            if let (_, Ok(response)) = self.open.next().await? {
                return Some(response);
            }
        }
    }
}

impl Router {
    /// Waits until a server has been silent for a random time, so that a busy server does not lose all its clients at once.
    async fn until_silent(&self, monitor: &Subscription, is_blocking: bool) {
        loop {
            monitor.wait_for(|now| now != Liveness::Responding).await;

            let spread = if is_blocking && !self.config.server {
                BLOCKING_SPREAD_TIME
            } else {
                // Leave enough of the timeout for the next server to respond.
                self.spread_time().min(CALL_TIMEOUT / 2)
            };
            let delay = self.env.random.time_below(spread);
            let recovery = monitor.wait_for(|now| now == Liveness::Responding);
            if timeout(delay, recovery).await.is_err() {
                return;
            }
        }
    }
}
