//! The HTTP server: accepts connections, routes requests, and gives handlers access to the node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Either, ready};
use hyper::StatusCode;
use serde::Serialize;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::compact_json;
use super::endpoints::kv;
use super::endpoints::ui::services::SummaryCache;
use super::error::{Error, wrong_method};
use super::list::{self, Elements};
use super::request::{Params, Request};
use super::response::{self, Response, Value};
use super::result_filter::ResultFilter;
use super::sharing::{Memory, Questions};
use super::{Process, Settings, near_sort, pages};
use agent_acl::Permissions;
use agent_env::connection_limit::{ConnectionLimit, ConnectionPermit, refuse};
use agent_env::{Env, Listener, Random};
use agent_local::LocalView;
use agent_metrics::{Metrics, Timer};
use agent_node::prepared::AgentGrant;
use agent_node::{self as node, Node};
use agent_state::{Command, Outcome};
use agent_state::{Prefetch, prefetch};
use audit::Auditor;
use authorization::Permission;
use datacenter::{Destination, destination};
use http1::{Http1Stream, RequestHead};
use route::{ENDPOINTS, PathMatch, Route, match_path};
use unchanged::{Cause, Digests, Routed};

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
mod parameters;
pub(super) mod restrictions;
pub(super) mod route;
mod traffic;
mod unchanged;

/// Pause after a failed accept. The process is usually out of file descriptors, and an immediate retry would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of open connections of all clients together. More are refused with 429.
const MAX_CONNECTIONS: u32 = 65_536;

const REFUSAL: &str = "HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain\r\nContent-Length: 80\r\nConnection: close\r\nRetry-After: 1\r\n\r\nYour IP is issuing too many concurrent connections, please rate limit your calls";

/// The future that a handler returns.
pub(super) type ResponseFuture<'a> = BoxFuture<'a, Result<Response, Error>>;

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
pub struct Context {
    node: Node,
    /// The datacenter that `node` reads and writes, if it is not this agent's.
    remote_datacenter: Option<String>,
    /// The permissions of the request's token. They deny everything unless this agent has resolved the token.
    permissions: Permissions,
    shared: Arc<Shared>,
}

/// State shared by all requests, regardless of their datacenter and token.
struct Shared {
    env: Env,
    settings: Settings,
    metrics: Arc<Metrics>,
    process: Arc<dyn Process>,
    shutdown: CancellationToken,
    /// See [`Context::end_keep_alive`].
    keeps_alive: AtomicBool,
    connections: TaskTracker,
    auditor: Option<Arc<Auditor>>,
    seats: ConnectionLimit,
    questions: Questions,
    digests: Digests,
    memory: Memory,
    summaries: SummaryCache,
    /// Request timers by index in [`ENDPOINTS`], then by index in the endpoint's methods.
    timers: Vec<Vec<Timer>>,
    writes: node::WriteTimers,
}

impl Context {
    /// Creates a server that does not listen yet.
    pub fn new(parts: Parts) -> Arc<Self> {
        let timers = ENDPOINTS.iter().map(|endpoint| {
            let path = endpoint.pattern.trim_start_matches('/').replace('/', "_");
            let timer = |method: &&str| {
                parts
                    .metrics
                    .timer("api.http", &[("method", method), ("path", &path)])
            };
            endpoint.methods.iter().map(timer).collect()
        });
        let timers = timers.collect();
        let Parts {
            node,
            env,
            settings,
            metrics,
            process,
            shutdown,
        } = parts;

        pages::check_folder(&settings.ui);
        // Requests use these permissions only while `has_token` is false.
        let permissions = if settings.acl {
            Permissions::Unresolved
        } else {
            node.permissions_without_token()
        };
        Arc::new(Self {
            node,
            remote_datacenter: None,
            permissions,
            shared: Arc::new(Shared {
                auditor: process
                    .audit_log()
                    .map(|log| Auditor::new(log, env.clone())),
                writes: node::WriteTimers::new(&metrics),
                env,
                settings,
                metrics,
                process,
                shutdown,
                keeps_alive: AtomicBool::new(true),
                connections: TaskTracker::new(),
                seats: ConnectionLimit::new(MAX_CONNECTIONS),
                questions: Questions::default(),
                digests: Digests::default(),
                memory: Memory::default(),
                summaries: SummaryCache::default(),
                timers,
            }),
        })
    }

    /// Returns a handle for requests to the given datacenter.
    pub(super) fn for_datacenter(&self, datacenter: &str) -> Self {
        let is_own = datacenter == self.shared.settings.datacenter;
        Self {
            node: self.node.for_datacenter(datacenter),
            remote_datacenter: (!is_own).then(|| datacenter.to_owned()),
            permissions: self.permissions.clone(),
            shared: self.shared.clone(),
        }
    }

    /// The primary datacenter. The servers' setting takes precedence, because clients often have none.
    pub(super) fn primary_datacenter(&self) -> String {
        let configured = || self.shared.settings.primary_datacenter.clone();
        self.node
            .membership()
            .announced_primary()
            .unwrap_or_else(configured)
    }

    /// Whether requests go to the primary datacenter.
    pub(super) fn is_of_primary(&self) -> bool {
        self.datacenter() == self.primary_datacenter()
    }

    /// Returns a handle that uses the given token.
    pub(super) fn with_token(&self, secret: &str) -> Self {
        Self {
            node: self.node.with_token(secret),
            remote_datacenter: self.remote_datacenter.clone(),
            permissions: Permissions::Unresolved,
            shared: self.shared.clone(),
        }
    }

    /// Returns a handle with the token's freshly resolved permissions, for requests that have blocked.
    ///
    /// # Errors
    /// 403 if the token no longer exists.
    pub(super) async fn with_current_permissions(&self) -> Result<Self, Error> {
        let permissions = self.node.permissions().await?;
        Ok(Self {
            permissions,
            ..self.for_datacenter(self.datacenter())
        })
    }

    /// Returns a handle with the agent's own permissions, regardless of the request's token.
    pub(super) fn as_agent(&self, grant: AgentGrant) -> Self {
        Self {
            node: self.node.as_agent(grant),
            remote_datacenter: self.remote_datacenter.clone(),
            permissions: Permissions::Unresolved,
            shared: self.shared.clone(),
        }
    }

    /// Serves several listeners until the shutdown; see [`Context::serve`].
    pub async fn run(self: Arc<Self>, listeners: Vec<Box<dyn Listener>>) {
        let served = listeners.into_iter().map(|l| self.clone().serve(l));
        futures::future::join_all(served).await;
    }

    /// Serves a listener until the shutdown, then waits a bounded time for its requests to finish.
    pub async fn serve(self: Arc<Self>, mut listener: Box<dyn Listener>) {
        let shutdown = self.shared.shutdown.clone();
        let connections = &self.shared.connections;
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
                        let threads = &self.shared.env.threads;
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
        self.shared.connections.close();
        self.shared.connections.wait().await;
    }

    /// Sends `Connection: close` with every further response, because the agent will stop soon. A client that has read this
    /// header sends its next request on a new connection, so that the request cannot cross with the end of the old one.
    pub fn end_keep_alive(&self) {
        self.shared.keeps_alive.store(false, Ordering::Relaxed);
    }

    /// Whether a connection may stay open after a response.
    fn keeps_alive(&self) -> bool {
        self.shared.keeps_alive.load(Ordering::Relaxed) && !self.shared.shutdown.is_cancelled()
    }

    /// Counts a new connection; `None` if this client, or all clients together, have reached the limit.
    pub(super) fn connection_permit(&self, from: SocketAddr) -> Option<ConnectionPermit> {
        let max = self.shared.settings.http_max_conns_per_client;
        // Unix sockets have no client address to count by; the file's permissions restrict them.
        let max = if from == agent_env::NO_ADDRESS {
            0
        } else {
            max
        };
        self.shared.seats.take(from.ip(), max)
    }

    /// Whether requests are recorded in an audit log.
    fn is_audited(&self) -> bool {
        self.shared.auditor.is_some()
    }

    /// Handles one request.
    pub(super) fn respond(
        &self,
        head: RequestHead,
        http1: Http1Stream,
        from: SocketAddr,
    ) -> BoxFuture<'_, Response> {
        match &self.shared.auditor {
            None => self.respond_unaudited(head, http1, from),
            Some(auditor) => self.respond_audited(auditor, head, http1, from),
        }
    }

    /// Handles one request. The boxed future is only as large as its route needs.
    fn respond_unaudited(
        &self,
        head: RequestHead,
        http1: Http1Stream,
        from: SocketAddr,
    ) -> BoxFuture<'_, Response> {
        let started = Instant::now();
        // Allocated only if debug logs are enabled.
        let logged = tracing::enabled!(target: "http", tracing::Level::DEBUG).then(|| {
            let path = head.target.split('?').next().unwrap_or_default();
            Box::new((head.method.clone(), audit::path_for_log(path)))
        });

        let of_api = head.target.starts_with("/v1/");
        let policy = self.default_policy();
        let finish = move |mut response: Response| {
            if of_api {
                response.set("X-Consul-Default-Acl-Policy", Value::Static(policy));
            }
            if let Some((method, url)) = logged.as_deref() {
                tracing::debug!(
                    target: "http",
                    %method,
                    url,
                    %from,
                    latency = ?started.elapsed(),
                    "Request finished"
                );
            }
            response
        };

        let request = restrictions::check_origin(self.settings(), &head, &http1)
            .and_then(|()| Request::new(head, http1));
        match request.map(|request| self.route(request, started, from)) {
            Ok(Either::Left(of_key)) => Box::pin(of_key.map(finish)),
            Ok(Either::Right(other)) => Box::pin(other.map(finish)),
            Err(error) => Box::pin(ready(finish(error.into()))),
        }
    }

    /// Routes and dispatches a request. KV requests are the most common, so they get their own future type, `Either::Left`.
    fn route(
        &self,
        mut request: Request,
        started: Instant,
        from: SocketAddr,
    ) -> Either<
        impl Future<Output = Response> + Send + '_,
        impl Future<Output = Response> + Send + '_,
    > {
        let at_once = |response| Either::Right(Either::Right(response));
        let (at, rest_start) = loop {
            if let Err(error) = restrictions::check_path(self.settings(), &request.path) {
                return at_once(now(error));
            }
            match match_path(&request.path) {
                PathMatch::Endpoint(at, rest) => break (at, request.path.len() - rest.len()),
                PathMatch::MissingSlash => return at_once(now(add_slash(&request))),
                PathMatch::NotFound => match route::with_single_slashes(&request.path) {
                    Some(path) => request.path = path,
                    None => return at_once(pages::respond(self, &request)),
                },
            }
        };

        let endpoint = &ENDPOINTS[at];
        let by_method = endpoint.methods.iter().position(|m| request.method == *m);
        let Some(by_method) = by_method else {
            let response = wrong_method(request.method.as_str(), endpoint.methods);
            return at_once(now(response));
        };

        let ip = (from != agent_env::NO_ADDRESS).then_some(from.ip());
        if let Err(error) = restrictions::check_write(self.settings(), &request.method, ip) {
            return at_once(now(error));
        }

        let arrival = traffic::Arrival {
            route: endpoint.route,
            pattern: endpoint.pattern,
            rest: &request.path[rest_start..],
            address: ip,
            at: started,
        };
        match self.admit(&request, &arrival) {
            Ok(is_over_limit) => request.is_over_limit = is_over_limit,
            Err(error) => return at_once(now(error)),
        }

        let method = endpoint.methods[by_method];
        let warning = match parameters::check(endpoint.route, method, &mut request.params) {
            Ok(warning) => warning,
            Err(error) => return at_once(now(error)),
        };
        if let (Route::Query(route::Query::One), Some(ip)) = (endpoint.route, ip) {
            let address = ip.to_canonical().to_string();
            request.params.put_first(near_sort::CALLER, &address);
        }

        // Keep only the path after the pattern, reusing the allocation of the full path.
        let mut rest = std::mem::take(&mut request.path);
        rest.drain(..rest_start);
        datacenter::apply_alias(endpoint.route, &mut request.params);
        let requested = request.params.non_empty("dc");
        let to = destination(self.settings(), endpoint.route, method, requested);

        let finish = move |answer: Result<Response, Error>| {
            self.shared.timers[at][by_method].record(started.elapsed());
            let mut response = answer.unwrap_or_else(|error| {
                if error.status.is_server_error() {
                    tracing::error!(
                        target: "http",
                        method = endpoint.methods[by_method],
                        url = endpoint.pattern,
                        %from,
                        error = %audit::without_misplaced_tokens(&error.text),
                        "Request error"
                    );
                }
                error.into()
            });
            if let Some(text) = warning {
                response.set(parameters::WARNING, Value::Text(text.into()));
            }
            response
        };

        if let Some(cause) = Cause::of(endpoint.route, &request, self.has_acls()) {
            let routed = Routed {
                endpoint: at,
                route: endpoint.route,
                to,
                request,
                rest,
            };
            let answer = self.dispatch_until_changed(routed, cause);
            return Either::Right(Either::Left(answer.map(finish)));
        }

        // Avoid another box for the most frequent kind of request.
        if endpoint.route == Route::Kv && to.is_none() && !self.has_token(&request) {
            return Either::Left(kv::handle(self, request, rest).map(finish));
        }
        let answer = self.dispatch_routed(endpoint.route, to, method, request, rest);
        Either::Right(Either::Left(answer.map(finish)))
    }
}

impl Context {
    /// Whether a request has a token, including the implicit anonymous token.
    fn has_token(&self, request: &Request) -> bool {
        self.has_acls() || !request.token.0.is_empty()
    }

    /// Whether this agent has ACLs enabled, or its servers deny by default.
    pub(super) fn has_acls(&self) -> bool {
        self.settings().acl || self.node.has_acls()
    }

    /// The name of the effective ACL default policy. A client inherits the servers' policy only if it is `deny`.
    pub(super) fn default_policy(&self) -> &'static str {
        if self.node.inherits_policy() {
            "deny"
        } else {
            self.settings().default_policy
        }
    }

    /// Whether services may connect when no intention matches: `default_intention_policy`, or else the effective ACL default
    /// policy.
    pub(super) fn intentions_allow_by_default(&self) -> bool {
        self.settings().intentions_allow_by_default && !self.node.inherits_intention_policy()
    }

    /// Dispatches a request to its datacenter, with its token's permissions if it has one.
    fn dispatch_routed(
        &self,
        route: Route,
        to: Option<Destination>,
        method: &'static str,
        request: Request,
        rest: String,
    ) -> ResponseFuture<'_> {
        match to {
            to if self.has_token(&request) => {
                self.dispatch_authorized(route, to, method, request, rest)
            }
            Some(to) => self.dispatch_to(to, route, request, rest),
            None => self.dispatch(route, request, rest),
        }
    }

    /// Checks the permission that the route requires, then dispatches the request with its token's permissions.
    pub(super) fn dispatch_authorized(
        &self,
        route: Route,
        to: Option<Destination>,
        method: &'static str,
        request: Request,
        rest: String,
    ) -> ResponseFuture<'_> {
        Box::pin(async move {
            let node = self.node.with_token(&request.token.0);
            let permission = match to {
                Some(Destination::Remote(_)) => authorization::remote_permission(route, method),
                // A secondary datacenter forwards most ACL writes to the primary.
                None if matches!(route, Route::Acl(_))
                    && method != "GET"
                    && !self.is_of_primary() =>
                {
                    authorization::remote_permission(route, method)
                }
                None | Some(Destination::Primary | Destination::Local(_)) => {
                    authorization::required_permission(route, method)
                }
            };

            let permissions = match permission {
                Permission::Public | Permission::CheckedByServer => Permissions::Unresolved,
                Permission::Host(resource, access) => {
                    Box::pin(self.authorize_host(&node, resource, access)).await?;
                    Permissions::Unresolved
                }
                Permission::Diagnosis => Box::pin(self.authorize_diagnosis(&node)).await?,
                Permission::Report => Box::pin(node.permissions_of_report()).await?,
                Permission::Agent(..) | Permission::CheckedByHandler => {
                    Box::pin(node.permissions()).await?
                }
            };

            let server = Self {
                node,
                permissions,
                remote_datacenter: self.remote_datacenter.clone(),
                shared: self.shared.clone(),
            };
            if let Permission::Agent(resource, access) = permission {
                server.authorize(resource, &self.settings().node_name, access)?;
            }

            let may_wait = method == "GET" && request.params.non_empty("index").is_some();
            let response = match to {
                None => server.dispatch(route, request, rest),
                Some(to) => server.dispatch_to(to, route, request, rest),
            };
            if may_wait && let Permission::Agent(resource, access) = permission {
                Box::pin(server.authorize_again(response, resource, access)).await
            } else {
                response.await
            }
        })
    }
}

/// Accessors and helpers for handlers.
impl Context {
    pub(super) fn node(&self) -> &Node {
        &self.node
    }

    /// The permissions of the request's token. They deny everything on a route that leaves the check to a server.
    pub(super) fn permissions(&self) -> &Permissions {
        &self.permissions
    }

    /// The services and checks of this agent, with the permissions of the request's token.
    pub(super) fn local(&self) -> LocalView<'_> {
        self.node.view(self.permissions.clone())
    }

    /// The datacenter that the request goes to.
    pub(super) fn datacenter(&self) -> &str {
        let own = &self.shared.settings.datacenter;
        self.remote_datacenter.as_ref().unwrap_or(own)
    }

    /// Whether the request goes to another datacenter than this agent's.
    pub(super) fn is_remote_datacenter(&self) -> bool {
        self.remote_datacenter.is_some()
    }

    pub(super) fn settings(&self) -> &Settings {
        &self.shared.settings
    }

    pub(super) fn random(&self) -> &dyn Random {
        &*self.shared.env.random
    }

    /// Whether long work runs on separate threads. False in a simulation.
    pub(super) fn wants_threads(&self) -> bool {
        self.shared.env.disk.wants_threads()
    }

    pub(super) fn unix_ms(&self) -> u64 {
        self.shared.env.clock.unix_ms()
    }

    pub(super) fn metrics(&self) -> &Metrics {
        &self.shared.metrics
    }

    pub(super) fn shared_metrics(&self) -> Arc<Metrics> {
        self.shared.metrics.clone()
    }

    pub(super) fn process(&self) -> &Arc<dyn Process> {
        &self.shared.process
    }

    /// Runs work that reads or writes files on another thread, so that a stalled disk holds up no other request.
    pub(super) async fn wait_for_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let done = agent_raft::run_blocking(self.shared.env.disk.wants_threads(), work).await;
        done.map_err(|error| Error::internal(error.to_string()))
    }

    pub(super) fn shutdown(&self) -> &CancellationToken {
        &self.shared.shutdown
    }

    /// A JSON response, indented for `?pretty` and in development mode.
    pub(super) fn json<T: Serialize + ?Sized>(&self, params: &Params, value: &T) -> Response {
        response::json(value, self.is_pretty(params))
    }

    /// Whether JSON is indented.
    pub(super) fn is_pretty(&self, params: &Params) -> bool {
        self.shared.settings.pretty || params.has("pretty")
    }

    /// A response with a JSON array, which is streamed if it is long. `show` adds the element of a row.
    pub(super) fn list<T: Send + Sync + 'static>(
        &self,
        params: &Params,
        filter: ResultFilter,
        rows: Vec<T>,
        show: impl Fn(&T, &mut Elements<'_>) + Send + Sync + 'static,
    ) -> Response {
        list::json(
            rows,
            |_| {},
            show,
            filter,
            self.is_pretty(params),
            self.memory(),
        )
    }

    /// As [`Context::list`], for rows of the catalog.
    pub(super) fn catalog_list<T: Prefetch + Send + Sync + 'static>(
        &self,
        params: &Params,
        filter: ResultFilter,
        rows: Vec<T>,
        show: impl Fn(&T, &mut Elements<'_>) + Send + Sync + 'static,
    ) -> Response {
        list::json(
            rows,
            prefetch,
            show,
            filter,
            self.is_pretty(params),
            self.memory(),
        )
    }

    /// Like [`Context::json`], but faster at the cost of more generated code for each type.
    pub(super) fn compact_json<T: Serialize + ?Sized>(
        &self,
        params: &Params,
        value: &T,
    ) -> Response {
        if self.is_pretty(params) {
            return response::json(value, true);
        }
        let mut bytes = Vec::with_capacity(512);
        compact_json::append(&mut bytes, value);
        response::with_json(response::Body::Whole(bytes.into()))
    }

    pub(super) fn questions(&self) -> &Questions {
        &self.shared.questions
    }

    pub(super) fn memory(&self) -> &Memory {
        &self.shared.memory
    }

    pub(super) fn summaries(&self) -> &SummaryCache {
        &self.shared.summaries
    }

    /// Proposes a command to Raft, and records how long it took.
    pub(super) fn propose(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<Outcome, node::Error>> + Send {
        let timer = self.shared.writes.of((&command).into());
        let started = Instant::now();
        self.node.write(command).inspect(move |_| {
            if let Some(timer) = timer {
                timer.record(started.elapsed());
            }
        })
    }

    /// Proposes a command to Raft.
    ///
    /// # Errors
    /// Also if the state machine refuses the command.
    pub(super) async fn apply(&self, command: Command) -> Result<Outcome, Error> {
        match self.propose(command).await? {
            Outcome::Error { text, .. } => Err(Error::internal(text)),
            outcome => Ok(outcome),
        }
    }
}

/// Wraps a response in a ready future.
pub(super) fn now<'a>(response: impl Into<Response>) -> BoxFuture<'a, Response> {
    Box::pin(ready(response.into()))
}

/// A redirect to the same path with a final slash, and the same parameters.
fn add_slash(request: &Request) -> Response {
    let mut response = response::empty(StatusCode::MOVED_PERMANENTLY);
    let path = &request.path;
    let query = request.params.to_query();
    response.set("Location", Value::Text(format!("{path}/{query}")));
    response
}
