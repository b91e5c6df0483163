//! Detects a server that has stopped responding.
//!
//! A machine that loses power closes no connection, and gossip needs 7 to 40 s to declare it failed. So a server with pending
//! requests is pinged when nothing has arrived from it for a while. It is *silent* while it does not respond. A silent server may
//! only be busy, so it counts as *down* only if it also misses the leader's Raft heartbeats, which have their own thread and
//! connection.
//!
//! Repeatable requests fail over from a server that is down, and no request is sent to it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::CALL_TIMEOUT;
use crate::{Caller, Error, LimitedBy, Route, Router, Scope, Server};
use agent_env::for_all_requests;
use agent_raft::transport::Pool;
use agent_rpc::{Request, call};

/// A server on which only blocking queries wait is pinged after this long without a response. This is the longest interval that,
/// added to [`SILENCE_TIME`], lets those queries fail over within 3 s.
const PING_INTERVAL: Duration = Duration::from_millis(1500);

/// How long a non-blocking request waits before its server is pinged.
const PING_DELAY: Duration = Duration::from_millis(250);

/// Time without a response to a ping after which a server is silent. Several round trips between continents.
const SILENCE_TIME: Duration = Duration::from_secs(1);

/// Minimum interval at which the leader is asked about a silent server.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(400);

/// Whether a server responds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Liveness {
    Responding,
    /// The server does not respond to this agent.
    Silent,
    /// The server does not respond to the leader either.
    Down,
}

/// The monitors of the servers that have had a request recently.
#[derive(Clone, Default)]
pub(super) struct Monitors(Arc<Mutex<BTreeMap<SocketAddr, Arc<Monitor>>>>);

/// The liveness of one server, which all requests to it share.
struct Monitor {
    /// Each waiting request has a receiver.
    liveness: watch::Sender<Liveness>,
    times: Mutex<Times>,
    /// Notified when the next ping has been moved forward.
    rescheduled: Notify,
    responded: Notify,
}

struct Times {
    last_request: Instant,
    next_ping: Instant,
    /// Whether a non-blocking request was sent since the last response.
    has_unanswered_call: bool,
}

/// A request's handle on a monitor. The server is pinged for as long as one exists.
pub(super) struct Subscription {
    monitor: Arc<Monitor>,
    liveness: watch::Receiver<Liveness>,
}

/// The task that pings one server.
struct Pinger {
    server: SocketAddr,
    monitor: Arc<Monitor>,
    monitors: Monitors,
    pool: Arc<Pool>,
    /// Weak, so that the task does not keep a stopped agent alive.
    router: Weak<Router>,
}

impl Router {
    /// Monitors `server` for a request that is about to be sent to it.
    pub(super) fn monitor(self: &Arc<Self>, server: SocketAddr, request: &Request) -> Subscription {
        let now = Instant::now();
        let mut monitors = self.monitors.0.lock();
        let monitor = monitors.entry(server).or_insert_with(|| {
            let monitor = Arc::new(Monitor::new(now));
            let pinger = Pinger {
                server,
                monitor: monitor.clone(),
                monitors: self.monitors.clone(),
                pool: self.rpc_pool.clone(),
                router: Arc::downgrade(self),
            };
            for_all_requests(|| agent_env::spawn(pinger.run()));
            monitor
        });

        monitor.record_request(request, now);
        Subscription {
            monitor: monitor.clone(),
            liveness: monitor.liveness.subscribe(),
        }
    }

    /// Whether a leader with a quorum gets no response from `server`. A client also learns of a new leader this way.
    ///
    /// The future is boxed to break a recursion: this function sends requests, and those start monitors that call this function.
    fn is_silent_to_leader(self: Arc<Self>, server: SocketAddr) -> BoxFuture<'static, bool> {
        Box::pin(async move {
            // The leader knows nothing about servers of other datacenters.
            if !self.membership.alive_servers().contains(&server) {
                return false;
            }
            let scope = Scope {
                limited_by: LimitedBy::Nobody,
                ..Scope::of(Caller::Agent)
            };
            let route = self.route(&scope);
            let deadline = Instant::now() + CALL_TIMEOUT;

            let leader = match route.server() {
                Some(own) => own.leader_address().filter(|leader| *leader != server),
                None => route.find_leader_other_than(server).await,
            };
            let silent = match (route.server(), leader) {
                (Some(own), _) if own.leads() => own.silent_servers(deadline).await,
                (_, Some(leader)) => {
                    route
                        .call_server(leader, call::SilentServers, deadline)
                        .await
                }
                (_, None) => return false,
            };
            silent.is_ok_and(|silent| silent.contains(&server))
        })
    }
}

impl Route<'_> {
    /// Whether this agent is a client that gets no response from any server that gossip lists as alive.
    pub fn are_all_servers_silent(self) -> bool {
        let is_silent = |server| self.router.monitors.liveness(server) != Liveness::Responding;
        let servers = self.router.membership.alive_servers();
        self.server().is_none() && servers.into_iter().all(is_silent)
    }
}

impl Server {
    /// Answers [`Request::SilentServers`].
    pub(crate) async fn silent_servers(&self, deadline: Instant) -> Result<Vec<SocketAddr>, Error> {
        // Confirm leadership first, because a partitioned leader would report the healthy servers as silent.
        self.up_to_date(deadline).await?;

        let status = self.consensus.status();
        Ok(status.silent_addresses(|id| self.consensus.address(id, &status)))
    }
}

impl Monitors {
    pub(super) fn liveness(&self, server: SocketAddr) -> Liveness {
        let monitors = self.0.lock();
        let monitor = monitors.get(&server);
        monitor.map_or(Liveness::Responding, |monitor| *monitor.liveness.borrow())
    }

    /// Marks a server as responding again, because gossip reports that it is back.
    pub(super) fn expect_back(&self, server: SocketAddr) {
        if let Some(monitor) = self.0.lock().get(&server) {
            monitor.responded.notify_waiters();
        }
    }
}

impl Subscription {
    /// Waits until the server's liveness satisfies `condition`.
    pub(super) async fn wait_for(&self, condition: impl Fn(Liveness) -> bool) {
        // The monitor has the sender, so this cannot fail.
        let _ = self.liveness.clone().wait_for(|now| condition(*now)).await;
    }

    pub(super) fn liveness(&self) -> Liveness {
        *self.liveness.borrow()
    }

    pub(super) fn record_response(&self) {
        self.monitor.record_response();
    }
}

impl Monitor {
    fn new(now: Instant) -> Self {
        Self {
            liveness: watch::Sender::new(Liveness::Responding),
            times: Mutex::new(Times {
                last_request: now,
                next_ping: now + PING_DELAY,
                has_unanswered_call: false,
            }),
            rescheduled: Notify::new(),
            responded: Notify::new(),
        }
    }

    fn record_request(&self, request: &Request, now: Instant) {
        let mut times = self.times.lock();
        times.last_request = now;
        let is_call = !request.unwrapped().1.is_blocking();
        times.has_unanswered_call |= is_call;
        if is_call && now + PING_DELAY < times.next_ping {
            times.next_ping = now + PING_DELAY;
            self.rescheduled.notify_one();
        }
    }

    fn record_response(&self) {
        let mut times = self.times.lock();
        times.next_ping = Instant::now() + PING_INTERVAL;
        times.has_unanswered_call = false;
        drop(times);
        self.responded.notify_waiters();
    }

    fn set(&self, liveness: Liveness) {
        self.liveness
            .send_if_modified(|old| std::mem::replace(old, liveness) != liveness);
    }

    async fn until_ping_is_due(&self) {
        loop {
            let due = self.times.lock().next_ping;
            let now = Instant::now();
            if due <= now {
                return;
            }
            // Ignore `rescheduled` if the ping is due within `PING_DELAY`, because no request can make it earlier than that.
            tokio::select! {
                biased;
                () = sleep_until(due) => {}
                () = self.rescheduled.notified(), if due > now + PING_DELAY => {}
            }
        }
    }
}

impl Pinger {
    async fn run(self) {
        loop {
            self.monitor.until_ping_is_due().await;
            if self.remove_if_unused_for(Duration::ZERO) {
                return;
            }

            tokio::select! {
                biased;
                () = self.monitor.responded.notified() => self.monitor.set(Liveness::Responding),
                () = self.follow_silence() => return,
            }
        }
    }

    /// Pings the server, and marks it as silent and then as down if it does not respond. Returns when the monitor has been
    /// removed.
    async fn follow_silence(&self) {
        let mut report = pin!(self.report_silence().fuse());
        tokio::select! {
            biased;
            () = self.ping_until_unused() => return,
            () = &mut report => {}
            () = self.until_call_is_stuck() => {}
        }

        // Replace the connection. A firewall may have forgotten it. And after a partition heals, a new connection works sooner than
        // TCP's retransmission on the old one.
        self.pool.retire_connection(self.server);
        let mut ping = pin!(self.ping_until_unused());
        tokio::select! {
            biased;
            () = &mut ping => {}
            () = report => ping.await,
        }
    }

    /// Waits until the server is silent and a non-blocking request waits for it. Blocking queries do not count, so that a busy
    /// server does not get a new connection from every client.
    async fn until_call_is_stuck(&self) {
        sleep(SILENCE_TIME).await;
        while !self.monitor.times.lock().has_unanswered_call {
            sleep(PING_DELAY).await;
        }
    }

    /// Pings the server until the monitor is unused. Continues for a while after the last request, so that later requests need
    /// not detect the silence again.
    async fn ping_until_unused(&self) {
        loop {
            // If the ping times out, the pool replaces the connection.
            if self.pool.ping(self.server, CALL_TIMEOUT).await.is_ok() {
                self.monitor.record_response();
            }
            sleep(SILENCE_TIME).await;
            if self.remove_if_unused_for(CALL_TIMEOUT) {
                return;
            }
        }
    }

    /// Marks the server as silent, and as down once the leader confirms that.
    async fn report_silence(&self) {
        sleep(SILENCE_TIME).await;
        self.monitor.set(Liveness::Silent);

        // In a large gossip pool, the leader is asked less often. The second attempt still follows the first quickly, because an
        // election may have been in progress during the first.
        let mut interval_max = SILENCE_TIME;
        while let Some(router) = self.router.upgrade() {
            let interval = router.spread_time().clamp(CONFIRM_INTERVAL, interval_max);
            let next_attempt = Instant::now() + interval;
            interval_max = interval * 4;
            if timeout(SILENCE_TIME, router.is_silent_to_leader(self.server)).await == Ok(true) {
                tracing::warn!(target: "rpc", "server responds neither to this agent nor to the leader, using the other servers: server={}", self.server);
                self.monitor.set(Liveness::Down);
                return;
            }
            sleep_until(next_attempt).await;
        }
    }

    /// Removes the monitor if no request is pending, and none has started within `time`.
    fn remove_if_unused_for(&self, time: Duration) -> bool {
        let mut monitors = self.monitors.0.lock();
        let is_unused = self.monitor.liveness.receiver_count() == 0
            && self.monitor.times.lock().last_request.elapsed() >= time;
        if is_unused {
            monitors.remove(&self.server);
        }
        is_unused
    }
}
