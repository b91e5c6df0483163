//! The HTTP server: accepts connections, and counts them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::response::Response;
use super::{Context, Process, Settings, pages};
use agent_env::connection_limit::{ConnectionLimit, ConnectionPermit, refuse};
use agent_env::{Env, Listener};
use agent_metrics::{Metrics, Timer};
use agent_node::Node;
use audit::Auditor;
use http1::{Http1Stream, RequestHead};
use route::{ROUTES, Route};

mod audit;
pub(super) mod authorization;
pub(super) mod connection;
pub(super) mod cross_origin;
pub(super) mod datacenter;
pub(super) mod dispatch;
pub(super) mod gzip;
mod host_names;
pub(super) mod http1;
pub(super) mod listen;
pub(super) mod parameters;
pub(super) mod restrictions;
pub(super) mod route;
mod traffic;
pub(super) mod unchanged;

/// Pause after a failed accept. The process is usually out of file descriptors, and an immediate retry would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of open connections of all clients together. More are refused with 429.
const MAX_CONNECTIONS: u32 = 65_536;

const REFUSAL: &str = "HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain\r\nContent-Length: 80\r\nConnection: close\r\nRetry-After: 1\r\n\r\nYour IP is issuing too many concurrent connections, please rate limit your calls";

/// The dependencies of a [`Server`].
pub struct Parts {
    /// The node.
    pub node: Node,
    /// Random numbers for jitter and session ids; the clock.
    pub env: Env,
    /// Configuration.
    pub settings: Settings,
    /// Receives the metrics of requests, and is shown by `/v1/agent/metrics`.
    pub metrics: Arc<Metrics>,
    /// The process that runs the node.
    pub process: Arc<dyn Process>,
    /// Closes the listeners, answers the blocking queries, and ends each connection after its response.
    pub shutdown: CancellationToken,
}

/// The HTTP API, for any number of listeners.
pub struct Server {
    /// The context of requests to this datacenter without a token.
    context: Context,
    /// See [`Server::end_keep_alive`].
    keeps_alive: AtomicBool,
    connections: TaskTracker,
    seats: ConnectionLimit,
    auditor: Option<Arc<Auditor>>,
    /// Request timers by index in [`ROUTES`], then by index in the route's endpoints.
    timers: Vec<Vec<Timer>>,
}

impl Server {
    /// Creates a server that does not listen yet.
    pub fn new(parts: Parts) -> Arc<Self> {
        pages::check_folder(&parts.settings.ui);
        let audit_log = parts.process.audit_log();
        let timers = ROUTES.iter().map(|route| timers_of(route, &parts.metrics));
        Arc::new(Self {
            keeps_alive: AtomicBool::new(true),
            connections: TaskTracker::new(),
            seats: ConnectionLimit::new(MAX_CONNECTIONS),
            auditor: audit_log.map(|log| Auditor::new(log, parts.env.clone())),
            timers: timers.collect(),
            context: Context::new(parts),
        })
    }

    /// Serves several listeners until the shutdown; see [`Server::serve`].
    pub async fn run(self: Arc<Self>, listeners: Vec<Box<dyn Listener>>) {
        let served = listeners.into_iter().map(|l| self.clone().serve(l));
        futures::future::join_all(served).await;
    }

    /// Serves a listener until the shutdown, then waits a bounded time for its requests to finish.
    pub async fn serve(self: Arc<Self>, mut listener: Box<dyn Listener>) {
        let shutdown = self.context.shutdown().clone();
        let connections = &self.connections;
        loop {
            let accepted = tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, from)) => match self.connection_permit(from) {
                    Some(permit) => {
                        let serving = connection::serve(self.clone(), stream, from, permit);
                        let threads = &self.context.env().threads;
                        threads.spawn_connection(connections.track_future(serving));
                    }
                    None => drop(connections.spawn(refuse(stream, REFUSAL))),
                },
                Err(error) => {
                    tracing::warn!(target: "http", %error, "Failed to accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        drop(listener);
        self.connections_closed().await;
    }

    /// Waits until no connection is open.
    pub async fn connections_closed(&self) {
        self.connections.close();
        self.connections.wait().await;
    }

    /// Sends `Connection: close` with every further response, because the agent will stop soon. A client that has read this
    /// header sends its next request on a new connection, so that the request cannot cross with the end of the old one.
    pub fn end_keep_alive(&self) {
        self.keeps_alive.store(false, Ordering::Relaxed);
    }

    /// Whether a connection may stay open after a response.
    fn keeps_alive(&self) -> bool {
        self.keeps_alive.load(Ordering::Relaxed) && !self.context.shutdown().is_cancelled()
    }

    /// Counts a new connection; `None` if this client, or all clients together, have reached the limit.
    pub(super) fn connection_permit(&self, from: SocketAddr) -> Option<ConnectionPermit> {
        let max = self.context.settings().http_max_conns_per_client;
        // Unix sockets have no client address to count by; the file's permissions restrict them.
        let max = if from == agent_env::NO_ADDRESS {
            0
        } else {
            max
        };
        self.seats.take(from.ip(), max)
    }

    /// Whether requests are recorded in an audit log.
    fn is_audited(&self) -> bool {
        self.auditor.is_some()
    }

    /// Handles one request.
    pub(super) fn respond(
        &self,
        head: RequestHead,
        http1: Http1Stream,
        from: SocketAddr,
    ) -> BoxFuture<'_, Response> {
        match &self.auditor {
            None => self.respond_unaudited(head, http1, from),
            Some(auditor) => self.respond_audited(auditor, head, http1, from),
        }
    }
}

/// The timers of a route's endpoints, with Consul's labels.
fn timers_of(route: &Route, metrics: &Metrics) -> Vec<Timer> {
    let path = route.path.trim_start_matches('/').replace('/', "_");
    let endpoints = route.endpoints.iter();
    endpoints
        .map(|row| metrics.timer("api.http", &[("method", row.method), ("path", &path)]))
        .collect()
}
