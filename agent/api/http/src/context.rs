//! What a handler works with: the node as one request sees it, and the state that all requests share.

use std::sync::Arc;

use serde::Serialize;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::endpoints::ui::services::SummaryCache;
use crate::error::Error;
use crate::list::{self, Elements};
use crate::request::Params;
use crate::response::{self, Response};
use crate::result_filter::ResultFilter;
use crate::server::unchanged::Digests;
use crate::sharing::{Memory, Questions};
use crate::{Parts, Process, Settings, compact_json};
use agent_acl::Permissions;
use agent_env::{Env, Random};
use agent_local::LocalView;
use agent_metrics::Metrics;
use agent_node::prepared::AgentGrant;
use agent_node::{self as node, Node};
use agent_state::{Command, Outcome, Prefetch, prefetch};

/// The node, with the token and the datacenter of one request.
pub(crate) struct Context {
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
    questions: Questions,
    digests: Digests,
    memory: Memory,
    summaries: SummaryCache,
    writes: node::WriteTimers,
}

impl Context {
    /// Creates the context of requests to this datacenter without a token, from which all others derive.
    pub(super) fn new(parts: Parts) -> Self {
        let permissions = if parts.settings.acl {
            Permissions::Unresolved
        } else {
            parts.node.permissions_without_token()
        };
        Self {
            node: parts.node,
            remote_datacenter: None,
            permissions,
            shared: Arc::new(Shared {
                writes: node::WriteTimers::new(&parts.metrics),
                env: parts.env,
                settings: parts.settings,
                metrics: parts.metrics,
                process: parts.process,
                shutdown: parts.shutdown,
                questions: Questions::default(),
                digests: Digests::default(),
                memory: Memory::default(),
                summaries: SummaryCache::default(),
            }),
        }
    }

    /// Returns a context for requests to the given datacenter.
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

    /// Returns a context that uses the given token.
    pub(super) fn with_token(&self, secret: &str) -> Self {
        Self {
            node: self.node.with_token(secret),
            remote_datacenter: self.remote_datacenter.clone(),
            permissions: Permissions::Unresolved,
            shared: self.shared.clone(),
        }
    }

    /// Returns a context with the token's freshly resolved permissions, for requests that have blocked.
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

    /// Returns a context with the agent's own permissions, regardless of the request's token.
    pub(super) fn as_agent(&self, grant: AgentGrant) -> Self {
        Self {
            node: self.node.as_agent(grant),
            remote_datacenter: self.remote_datacenter.clone(),
            permissions: Permissions::Unresolved,
            shared: self.shared.clone(),
        }
    }

    /// Records the resolved permissions of the request's token.
    pub(super) fn set_permissions(&mut self, permissions: Permissions) {
        self.permissions = permissions;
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
}

/// Accessors and helpers for handlers.
impl Context {
    pub(super) fn node(&self) -> &Node {
        &self.node
    }

    /// The permissions of the request's token. They deny everything on an endpoint that leaves the check to a server.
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

    pub(super) fn env(&self) -> &Env {
        &self.shared.env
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

    pub(super) fn digests(&self) -> &Digests {
        &self.shared.digests
    }

    pub(super) fn summaries(&self) -> &SummaryCache {
        &self.shared.summaries
    }

    /// Writes a command through Raft, and records how long that took.
    pub(super) async fn write(&self, command: Command) -> Result<Outcome, node::Error> {
        let timer = self.shared.writes.of((&command).into());
        let started = Instant::now();
        let outcome = self.node.write(command).await;
        if let Some(timer) = timer {
            timer.record(started.elapsed());
        }
        outcome
    }

    /// Like [`Context::write`].
    ///
    /// # Errors
    /// Also if the state machine refuses the command.
    pub(super) async fn apply(&self, command: Command) -> Result<Outcome, Error> {
        match self.write(command).await? {
            Outcome::Error { text, .. } => Err(Error::internal(text)),
            outcome => Ok(outcome),
        }
    }
}
