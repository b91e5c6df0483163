//! Services and checks that are registered on this agent: persists them, runs the checks, and syncs the catalog.
//!
//! The agent is authoritative for its own node: the catalog follows it (`anti_entropy.rs`), and unknown entries are
//! removed. `table.rs` decides what to do, without a clock or a socket. This file and the others carry it out.

mod anti_entropy;
mod load;
mod maintenance;
mod output;
mod persistence;
mod probe;
mod register;
mod run;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::rpc::{self, ReadOptions, Reply};
use crate::service_definition::{self, CheckDefinition, Kind, RawDefinition};
use crate::tls::Tls;
use agent_env::Env;
use agent_state::{Check, CheckStatus, Command, Node, Outcome, Query};
use maintenance::maintenance;
use persistence::Persistence;
use table::{Table, TableSettings};

pub use anti_entropy::full_sync_interval;
pub use table::{
    CatalogToken, LocalCheck, LocalService, NODE_MAINTENANCE, SERVICE_MAINTENANCE, Source,
};

/// How long the agent waits for a pending write to the catalog when it leaves.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Settings of an agent's local services and checks.
#[derive(Clone)]
pub struct Settings {
    /// The node's entry in the catalog.
    pub node: Node,
    /// Folder for persisted definitions; `None` persists nothing.
    pub data_dir: Option<PathBuf>,
    /// Maximum length of a check's output, in bytes.
    pub output_max: usize,
    /// Whether outputs of checks are discarded.
    pub discard_output: bool,
    /// How long a changed output may wait to be written if the status is unchanged.
    pub update_interval: Duration,
    /// Whether checks from the API may run programs.
    pub scripts_from_api: bool,
    /// Whether checks from configuration files may run programs.
    pub scripts_from_files: bool,
    /// First and last port for sidecars without a configured port; `None` disables the assignment.
    pub sidecar_ports: Option<(u16, u16)>,
    /// First and last port for checks that a proxy exposes; `None` disables that.
    pub expose_ports: Option<(u16, u16)>,
    /// Whether writes to the catalog need a token.
    pub acl_enabled: bool,
    /// The agent's certificates, for checks that use them.
    pub tls: Option<Arc<Tls>>,
}

/// The part of the servers' interface that local services need.
pub trait Servers: Send + Sync + 'static {
    /// Reads from the replicated state.
    fn read(&self, query: Query, options: ReadOptions) -> BoxFuture<'_, Result<Reply, rpc::Error>>;
    /// Proposes a command with the given token, and waits until it is applied.
    fn propose(
        &self,
        token: &CatalogToken,
        command: Command,
    ) -> BoxFuture<'_, Result<Outcome, rpc::Error>>;
    /// Number of nodes in the cluster.
    fn nodes(&self) -> usize;
    /// Whether a server is known, which may have a leader soon.
    fn are_known(&self) -> bool;
    /// The periods of this node, and of each server that is alive.
    fn alive(&self) -> BTreeSet<MemberPeriod>;
    /// Waits until further servers may be available, or [`Servers::alive`] may have changed.
    fn servers_changed(&self) -> BoxFuture<'_, ()>;
}

/// A period in the life of a member. When a new one begins, the catalog may no longer have what this agent has written.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberPeriod {
    /// The node id.
    pub id: Uuid,
    /// New after a restart, and after the member was declared failed.
    pub generation: u64,
    /// New after a server has applied a restore.
    pub last_restore: Option<u64>,
}

/// Why a registration or another operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The definition is invalid.
    #[error(transparent)]
    Definition(#[from] service_definition::Error),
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
    /// Persisted services or checks cannot be read for now.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file or directory.
        path: std::path::PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// Writing to the data folder failed.
    #[error("failed to persist {what}: {source}")]
    Disk {
        /// What could not be written.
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
    own: ArcSwap<Node>,
    table: Mutex<Table>,
    /// Incremented at each change.
    version: watch::Sender<u64>,
    /// The version up to which the anti-entropy task has tried to write the changes.
    attempted: watch::Sender<u64>,
    /// Ends the pause of the anti-entropy task after a failure.
    sync_now: Notify,
    /// Serializes changes, so that the files match the table.
    registering: tokio::sync::Mutex<()>,
    persistence: Option<Persistence>,
    runners: Mutex<BTreeMap<String, AbortOnDropHandle<()>>>,
    servers: watch::Sender<Option<Arc<dyn Servers>>>,
    stop: CancellationToken,
    tasks: Mutex<Vec<AbortOnDropHandle<()>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex
        .lock()
        .expect("no code panics while it holds this lock")
}

impl Local {
    /// Creates an empty registry.
    pub fn new(env: Env, settings: Settings) -> Self {
        let table_settings = TableSettings {
            node: settings.node.node.clone(),
            output_max: settings.output_max,
            discard_output: settings.discard_output,
            update_interval: settings.update_interval,
            acl_enabled: settings.acl_enabled,
            expose_ports: settings.expose_ports,
        };
        let persistence = settings.data_dir.as_ref();
        let persistence = persistence.map(|folder| Persistence::new(env.disk.clone(), folder));
        Self {
            inner: Arc::new(Inner {
                own: ArcSwap::from_pointee(settings.node.clone()),
                table: Mutex::new(Table::new(table_settings)),
                version: watch::Sender::new(0),
                attempted: watch::Sender::new(0),
                sync_now: Notify::new(),
                registering: tokio::sync::Mutex::default(),
                persistence,
                runners: Mutex::default(),
                servers: watch::Sender::new(None),
                stop: CancellationToken::new(),
                tasks: Mutex::default(),
                env,
                settings,
            }),
        }
    }

    /// Starts the tasks that sync the catalog and handle timeouts.
    pub fn start(&self, servers: Arc<dyn Servers>) {
        self.inner.servers.send_replace(Some(servers.clone()));
        let anti_entropy = tokio::spawn(anti_entropy::run(self.clone(), servers));
        let timers = self
            .inner
            .env
            .threads
            .spawn_timer(run::run_timers(self.clone()));
        let mut tasks = lock(&self.inner.tasks);
        tasks.extend([anti_entropy, timers].map(AbortOnDropHandle::new));
    }

    /// Stops all tasks. Waits for a pending write, so that it does not happen after a leave.
    pub async fn stop(&self) {
        self.inner.stop.cancel();
        lock(&self.inner.runners).clear();
        let tasks = std::mem::take(&mut *lock(&self.inner.tasks));
        let ended = futures::future::join_all(tasks);
        // A task that does not end in time is aborted.
        let _ = tokio::time::timeout(STOP_TIMEOUT, ended).await;
        // Breaks the reference cycle: the node holds this object, too.
        self.inner.servers.send_replace(None);
    }

    /// Changes the node's metadata.
    pub fn set_meta(&self, meta: BTreeMap<String, String>) {
        let own = Node {
            meta: meta.into(),
            ..(*self.node()).clone()
        };
        if own != *self.node() {
            self.inner.own.store(Arc::new(own));
            self.table().node_in_sync = false;
            self.changed();
        }
    }

    /// The node's entry in the catalog.
    pub fn node(&self) -> Arc<Node> {
        self.inner.own.load_full()
    }

    /// Registers a check from the API.
    ///
    /// # Errors
    /// See [`Error`]; nothing changes then.
    pub async fn register_check(&self, raw: &RawDefinition) -> Result<(), Error> {
        let definition = raw.to_check()?;
        self.allow_scripts(std::slice::from_ref(&definition), Source::Api)?;
        let service = &definition.service_id;
        if !service.is_empty() && !self.table().services.contains_key(service) {
            return Err(Error::NoService(service.clone()));
        }
        let registering = self.inner.registering.lock().await;
        let id = definition.id.clone();
        self.persist(
            move |persistence, raw: RawDefinition| persistence.save_check(&id, &raw),
            raw.clone(),
        )
        .await?;
        self.put_check(definition, Source::Api)?;
        drop(registering);
        self.wait_for_catalog().await;
        Ok(())
    }

    fn put_check(&self, definition: CheckDefinition, source: Source) -> Result<(), Error> {
        let (id, service) = (definition.id.clone(), definition.service_id.clone());
        let mut table = self.table();
        if !service.is_empty() && !table.services.contains_key(&service) {
            return Err(Error::NoService(service));
        }
        table.put_check(Arc::new(definition), source, Instant::now());
        drop(table);
        self.restart([id]);
        self.changed();
        Ok(())
    }

    /// Removes a check.
    ///
    /// # Errors
    /// When it does not exist.
    pub async fn deregister_check(&self, id: &str) -> Result<(), Error> {
        let registering = self.inner.registering.lock().await;
        if !self.table().drop_check(id, Instant::now()) {
            return Err(Error::UnknownCheck(id.to_owned()));
        }
        self.restart([id.to_owned()]);
        self.changed();
        self.delete_persisted_checks(&[id.to_owned()]).await?;
        drop(registering);
        self.wait_for_catalog().await;
        Ok(())
    }

    /// Sets the status of a TTL check, as reported through the API.
    ///
    /// # Errors
    /// When the check does not exist or has no TTL.
    pub async fn heartbeat(
        &self,
        id: &str,
        status: CheckStatus,
        output: &str,
    ) -> Result<(), Error> {
        let (now, random) = (Instant::now(), self.inner.env.random.next_u64());
        let changed = self.table().heartbeat(id, status, output, now, random);
        match changed {
            Ok(true) => self.changed(),
            Ok(false) => {}
            Err(table::NoHeartbeat::NoCheck) => return Err(Error::UnknownCheck(id.to_owned())),
            Err(table::NoHeartbeat::NoTtl) => return Err(Error::NoTtl(id.to_owned())),
        }
        let Some(check) = self.check(id) else {
            return Ok(());
        };
        let Kind::Ttl(ttl) = check.definition.kind else {
            return Ok(());
        };
        let state = persistence::CheckState {
            id: id.to_owned(),
            status: check.row.status,
            output: check.row.output.clone(),
            expires_unix_ms: self.inner.env.clock.unix_ms() + ttl.as_millis() as u64,
        };
        self.persist(|persistence, state| persistence.save_state(&state), state)
            .await?;
        if changed == Ok(true) && !check.in_sync {
            // Without a leader, a client that waits longer would be late with its next report.
            let _ = tokio::time::timeout(ttl / 2, self.wait_for_catalog()).await;
        }
        Ok(())
    }

    /// Enables maintenance mode of the node or a service with a reason, or disables it. The check of the node is
    /// synced with `token`, and that of a service with the token of the service.
    ///
    /// # Errors
    /// When the service does not exist.
    pub async fn set_maintenance(
        &self,
        service: Option<&str>,
        reason: Option<&str>,
        token: &str,
    ) -> Result<(), Error> {
        let (id, service) = match service {
            None => (NODE_MAINTENANCE.to_owned(), ""),
            Some(service) => (format!("{SERVICE_MAINTENANCE}{service}"), service),
        };
        if !service.is_empty() && !self.table().services.contains_key(service) {
            return Err(Error::UnknownService(service.to_owned()));
        }
        let registering = self.inner.registering.lock().await;
        match reason {
            Some(reason) if !self.table().checks.contains_key(&id) => {
                let token = if service.is_empty() { token } else { "" };
                let definition = maintenance(&id, service, reason, token);
                let raw = persistence::raw_maintenance(&definition);
                self.persist(
                    move |persistence, raw: RawDefinition| persistence.save_check(&id, &raw),
                    raw,
                )
                .await?;
                self.put_check(definition, Source::Api)?;
            }
            None if self.table().drop_check(&id, Instant::now()) => {
                self.changed();
                self.delete_persisted_checks(&[id]).await?;
            }
            _ => return Ok(()),
        }
        drop(registering);
        self.wait_for_catalog().await;
        Ok(())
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
        let table = self.table();
        Some(table.token_of_service(table.services.get(id)?))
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

    /// Records `Expose.Checks` of a proxy, merged with central configuration. It holds until the proxy is deregistered.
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
        lock(&self.inner.table)
    }

    fn changed(&self) {
        self.inner.version.send_modify(|version| *version += 1);
    }

    fn allow_scripts(&self, checks: &[CheckDefinition], source: Source) -> Result<(), Error> {
        let settings = &self.inner.settings;
        if !checks.iter().any(CheckDefinition::runs_program) {
            return Ok(());
        }
        match source {
            Source::Api if !settings.scripts_from_api => Err(Error::NoScripts),
            Source::File if !settings.scripts_from_files => Err(Error::NoScriptsInFiles),
            _ => Ok(()),
        }
    }

    /// Restarts the tasks of these checks, and stops those of removed ones.
    fn restart(&self, ids: impl IntoIterator<Item = String>) {
        for id in ids {
            // First, so that of two threads the one with the newer definition starts its task last.
            let mut runners = lock(&self.inner.runners);
            let definition = self.check(&id).map(|check| check.definition);
            runners.remove(&id);
            if let Some(definition) = definition
                && run::needs_task(&definition, &self.inner.settings.node.node)
                && !self.inner.stop.is_cancelled()
            {
                let runner = self
                    .inner
                    .env
                    .threads
                    .spawn_timer(run::check(self.clone(), definition));
                runners.insert(id, AbortOnDropHandle::new(runner));
            }
        }
    }

    /// Records the result of a run.
    fn report(&self, id: &str, status: CheckStatus, output: &str) {
        let (now, random) = (Instant::now(), self.inner.env.random.next_u64());
        let changed = self.table().report(id, status, output, now, random);
        if changed {
            self.changed();
        }
    }

    async fn delete_persisted_checks(&self, ids: &[String]) -> Result<(), Error> {
        if ids.is_empty() {
            return Ok(());
        }
        let delete = |persistence: &Persistence, ids: Vec<String>| {
            ids.iter().try_for_each(|id| persistence.delete_check(id))
        };
        self.persist(delete, ids.to_vec()).await
    }

    /// Runs a disk operation on a separate thread, so that it does not block requests.
    async fn persist<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Persistence, T) -> Result<(), Error> + Send + 'static,
        with: T,
    ) -> Result<(), Error> {
        let Some(persistence) = self.inner.persistence.clone() else {
            return Ok(());
        };
        if !self.inner.env.disk.wants_threads() {
            return work(&persistence, with);
        }
        match tokio::task::spawn_blocking(move || work(&persistence, with)).await {
            Ok(done) => done,
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }
}
