//! Services and checks that are registered on this agent: persists them, runs the checks, and syncs the catalog.
//!
//! `table.rs` holds the desired state: only what was registered with the agent. Three components reconcile against it: the data
//! directory (`persistence.rs`), the check tasks (`run.rs`), and the catalog (`sync.rs`). The agent is authoritative for its own
//! node, so unknown rows are removed from the catalog.
//!
//! May use the group `host` and those below it: `cluster`, `data`, `client`, `base`.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests choose their permissions")
)]

mod alias;
mod anti_entropy;
mod check_ids;
mod definitions;
mod join;
mod load;
mod maintenance;
mod output;
mod persistence;
mod probe;
mod register;
mod run;
mod store;
mod sync;
mod table;
#[cfg(test)]
mod tests;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use agent_acl::{Denied, Permissions};
use agent_config::service_definition;
use agent_env::Env;
use agent_rpc::{self as rpc, ReadOptions, Reply};
use agent_state::{Check, Command, Node, Outcome, Query};
use agent_tls::Tls;
use persistence::Persistence;
use table::{Table, TableSettings};

pub use agent_acl::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
pub use anti_entropy::full_sync_interval;
pub use persistence::consul as consul_files;
pub use sync::{Cause, Refusal, Row, SyncReport, Unsynced};
pub use table::{CatalogToken, LocalCheck, LocalService};
pub use view::{InstanceHealth, LocalView};

/// How long the agent waits for a pending write to the catalog when it leaves.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Settings of an agent's local services and checks.
#[derive(Clone)]
pub struct Settings {
    /// The node's entry in the catalog.
    pub node: Node,
    /// Directory for persisted definitions; `None` persists nothing.
    pub data_dir: Option<PathBuf>,
    /// Maximum length of a check's output, in bytes.
    pub output_max: usize,
    /// Whether outputs of checks are discarded.
    pub discard_output: bool,
    /// How long writing a changed check output may be deferred if the status is unchanged.
    pub update_interval: Duration,
    /// Whether checks from the API may run programs.
    pub scripts_from_api: bool,
    /// Whether checks from configuration files may run programs.
    pub scripts_from_files: bool,
    /// First and last port for sidecars without a configured port; `None` disables the assignment.
    pub sidecar_ports: Option<(u16, u16)>,
    /// First and last port for checks that a proxy exposes; `None` disables exposing checks.
    pub expose_ports: Option<(u16, u16)>,
    /// Whether ACLs apply when the agent starts.
    pub acl_enabled: bool,
    /// The agent's certificates, for checks that use them.
    pub tls: Option<Arc<Tls>>,
}

/// The part of the servers' interface that local services need.
pub trait Servers: Send + Sync + 'static {
    /// Reads from the replicated state with the given token.
    fn read(
        &self,
        token: &CatalogToken,
        query: Query,
        options: ReadOptions,
    ) -> BoxFuture<'_, Result<Reply, rpc::Error>>;
    /// Writes a command with the given token, and waits until it is applied.
    fn write(
        &self,
        token: &CatalogToken,
        command: Command,
    ) -> BoxFuture<'_, Result<Outcome, rpc::Error>>;
    /// The permissions of a token; `None` if it does not exist, or if no server has resolved it.
    fn permissions(&self, token: &CatalogToken) -> BoxFuture<'_, Option<Permissions>>;
    /// Number of nodes in the cluster.
    fn nodes(&self) -> usize;
    /// Whether any server is known, so that a leader may be available soon.
    fn are_known(&self) -> bool;
    /// The current `MemberPeriod` of this node and of each live server.
    fn alive(&self) -> BTreeSet<MemberPeriod>;
    /// Waits until further servers may be available, or [`Servers::alive`] may have changed.
    fn servers_changed(&self) -> BoxFuture<'_, ()>;
}

/// A period in which a gossip member has not restarted, been declared failed or applied a snapshot restore. When a new period
/// begins, the catalog may have lost rows that this agent wrote.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberPeriod {
    /// The node id.
    pub id: Uuid,
    /// Changes after a restart, and after the member was declared failed.
    pub generation: u64,
    /// Changes after a server has applied a snapshot restore.
    pub last_restore: Option<u64>,
}

/// Why a registration or another operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The definition is invalid.
    #[error(transparent)]
    Definition(#[from] service_definition::Error),
    /// The caller lacks a permission.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// A check from the API would run a program, which is disabled.
    #[error(
        "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true"
    )]
    NoScripts,
    /// A check from a configuration file would run a program, which is disabled.
    #[error(
        "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or 'enable_local_script_checks' to true"
    )]
    NoScriptsInFiles,
    /// The check's service is not registered here.
    #[error("ServiceID {0:?} does not exist")]
    NoService(String),
    /// The service to deregister or to put into maintenance mode is not registered here.
    #[error(
        "Unknown service ID {0:?}. Ensure that the service ID is passed, not the service name."
    )]
    UnknownService(String),
    /// The check is not registered here.
    #[error("Unknown check ID {0:?}. Ensure that the check ID is passed, not the check name.")]
    UnknownCheck(String),
    /// The check has no TTL, so its status cannot be reported through the API.
    #[error("CheckID {0:?} does not have associated TTL")]
    NoTtl(String),
    /// Persisted services or checks cannot be read at the moment.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file or directory.
        path: std::path::PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// Writing to the data directory failed.
    #[error("failed to persist {what}: {source}")]
    Disk {
        /// A description of the data that could not be written.
        what: String,
        /// The system's error.
        source: std::io::Error,
    },
}

/// The local services and checks. Cloning is cheap.
#[derive(Clone)]
pub struct Local {
    inner: Arc<Inner>,
}

struct Inner {
    env: Env,
    settings: Settings,
    /// Lock order: after `sync` and `runners`. Never held across disk I/O once the agent is running.
    table: Mutex<Table>,
    sync: Mutex<sync::SyncState>,
    /// The version of the local state, which is incremented on each change.
    version: watch::Sender<u64>,
    /// The latest version of the local state whose changes the anti-entropy task has tried to write to the catalog.
    attempted: watch::Sender<u64>,
    wants_full_sync: AtomicBool,
    /// `None` without a data directory.
    persistence: Arc<tokio::sync::Mutex<Option<Persistence>>>,
    store_error: watch::Sender<Option<String>>,
    /// The definition files that could not be loaded at startup.
    damaged: Mutex<Vec<PathBuf>>,
    /// One channel for each registration that is waiting for the disk, to notify it of concurrent deregistrations.
    registrations: Mutex<Vec<mpsc::UnboundedSender<(Row, Permissions)>>>,
    runners: Mutex<BTreeMap<String, run::Runner>>,
    servers: watch::Sender<Option<Arc<dyn Servers>>>,
    stop: CancellationToken,
    tasks: Mutex<Vec<AbortOnDropHandle<()>>>,
}

impl Local {
    /// Creates an empty registry.
    pub fn new(env: Env, settings: Settings) -> Self {
        let table_settings = TableSettings {
            sidecar_ports: settings.sidecar_ports,
            output_max: settings.output_max,
            discard_output: settings.discard_output,
            update_interval: settings.update_interval,
            acl_enabled: settings.acl_enabled,
            expose_ports: settings.expose_ports,
        };
        let persistence = settings.data_dir.as_ref();
        let persistence = persistence
            .map(|directory| Persistence::new(&env, &consul_files::own_directory(&env, directory)));
        Self {
            inner: Arc::new(Inner {
                table: Mutex::new(Table::new(table_settings, settings.node.clone())),
                sync: Mutex::default(),
                version: watch::Sender::new(0),
                attempted: watch::Sender::new(0),
                wants_full_sync: AtomicBool::new(false),
                persistence: Arc::new(persistence.into()),
                store_error: watch::Sender::new(None),
                damaged: Mutex::default(),
                registrations: Mutex::default(),
                runners: Mutex::default(),
                servers: watch::Sender::new(None),
                stop: CancellationToken::new(),
                tasks: Mutex::default(),
                env,
                settings,
            }),
        }
    }

    /// Starts the tasks that sync the catalog, store changes and handle timeouts.
    pub fn start(&self, servers: Arc<dyn Servers>) {
        self.inner.servers.send_replace(Some(servers.clone()));
        let aliases = agent_env::spawn(alias::resolve_tokens(self.clone(), servers.clone()));
        let anti_entropy = agent_env::spawn(anti_entropy::run(self.clone(), servers));
        let store = agent_env::spawn(store::run(self.clone()));
        let timers = self
            .inner
            .env
            .threads
            .spawn_timer(run::run_timers(self.clone()));
        let mut tasks = self.inner.tasks.lock();
        tasks.extend([aliases, anti_entropy, store, timers].map(AbortOnDropHandle::new));
    }

    /// Stops all tasks. Waits for a pending write, so that it does not happen after a leave.
    pub async fn stop(&self) {
        self.inner.stop.cancel();
        self.inner.runners.lock().clear();
        let tasks = std::mem::take(&mut *self.inner.tasks.lock());
        let ended = futures::future::join_all(tasks);
        // A task that does not end in time is aborted.
        let _ = tokio::time::timeout(STOP_TIMEOUT, ended).await;
        // Breaks the reference cycle: the node holds this object, too.
        self.inner.servers.send_replace(None);
    }

    /// Changes the node's metadata.
    pub fn set_meta(&self, meta: BTreeMap<String, String>) {
        Arc::make_mut(&mut self.table().node).meta = meta.into();
        self.changed();
    }

    /// The node's entry in the catalog.
    pub fn node(&self) -> Arc<Node> {
        self.table().node.clone()
    }

    /// All services by id.
    pub fn services(&self) -> BTreeMap<String, LocalService> {
        self.table().services.clone()
    }

    /// One service.
    pub fn service(&self, id: &str) -> Option<LocalService> {
        self.table().services.get(id).cloned()
    }

    /// The token with which a service is written to the catalog.
    pub fn token_of_service(&self, id: &str) -> Option<CatalogToken> {
        Some(self.table().services.get(id)?.token.clone())
    }

    /// All checks by id.
    pub fn checks(&self) -> BTreeMap<String, LocalCheck> {
        self.table().checks.clone()
    }

    /// One check.
    pub fn check(&self, id: &str) -> Option<LocalCheck> {
        self.table().checks.get(id).cloned()
    }

    /// The checks that determine a service's health: its own and the node's.
    pub fn checks_for(&self, service: &str) -> Vec<Arc<Check>> {
        self.table().checks_for(service)
    }

    /// The checks that a proxy exposes, in the form of `Expose.Paths`.
    pub fn exposed_checks(&self, proxy_id: &str) -> Vec<agent_xds::ExposedPath> {
        self.table().exposed_checks(proxy_id)
    }

    /// Records a proxy's `Expose.Checks` setting, after merging with central configuration. It applies until the proxy is
    /// deregistered.
    pub fn expose_checks(&self, proxy_id: &str, enabled: bool) {
        let changed = self.table().expose_checks(proxy_id, enabled);
        if changed {
            self.changed();
        }
    }

    /// Subscribes to changes.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.inner.version.subscribe()
    }

    /// Waits until the servers are available; `None` when the agent stops.
    async fn wait_for_servers(&self) -> Option<Arc<dyn Servers>> {
        let mut servers = self.inner.servers.subscribe();
        let found = servers.wait_for(Option::is_some).await.ok()?;
        found.clone()
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.inner.table.lock()
    }

    fn changed(&self) {
        self.inner.version.send_modify(|version| *version += 1);
    }

    fn sync(&self) -> MutexGuard<'_, sync::SyncState> {
        self.inner.sync.lock()
    }

    /// Changes definitions in the table, then notifies watchers and reconciles the check runners.
    fn update<T>(&self, change: impl FnOnce(&mut Table, Instant) -> T) -> T {
        let outcome = change(&mut self.table(), Instant::now());
        self.changed();
        self.reconcile_runners(|_| None);
        outcome
    }
}
