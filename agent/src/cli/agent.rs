//! `agent agent`: runs an agent until it leaves or is stopped.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::{CommandResult, Failure, Io};
use crate::config::{Config, Machine};
use crate::data_dir;
use crate::log::Log;
use crate::node::{self, Node, Phase};
use agent_env::{Env, text_file};

mod api;
mod banner;
pub(super) mod flags;
mod lifecycle;
mod owner;
mod reload;
mod runtime;
mod service_manager;
mod set_aside;
mod shortage;
mod signals;
#[cfg(test)]
mod tests;
mod watches;

use api::Bound;
use lifecycle::{Ended, Running, run_until_exit};
use reload::{Reloader, load};
use runtime::RaftThread;
use service_manager::ServiceManager;
use signals::Signal;

/// Longest time that a leave after a signal may take, in addition to `leave_drain_time`. Consul's limit is 15 s in
/// total.
const LEAVE_TIME_MAX: Duration = Duration::from_secs(15);

/// Runs the command.
pub(super) fn run(args: &[String], io: &mut Io<'_>) -> CommandResult {
    let flags = flags::parse(args)?;
    agent_env::raise_descriptor_limit();
    let machine = Machine::detect();
    let loaded = load(&flags, &machine).map_err(problem)?;
    let config = loaded.config;
    let _temporary = TemporaryDataDir::create(&config)?;
    let remedy = "stop it, or give this one a data_dir of its own";
    let _lock = lock_data_dir(&config.data_dir, remedy)?;
    let finished = data_dir::finish(&Env::real(), &config.data_dir);
    finished.map_err(|e| problem(format!("cannot complete the clone in data_dir: {e}")))?;
    let log = shortage::retry(|| Log::install(&config.log)).map_err(problem)?;
    let _pid_file = PidFile::write(&config)?;
    let node_id = text_file::read(config.data_dir.join("node-id")).ok();
    let banner = banner::print(&config, node_id.as_deref().map(str::trim));
    io.out.write_all(banner.as_bytes())?;
    io.out.flush()?;
    for warning in &loaded.warnings {
        tracing::warn!(target: "agent", "{warning}");
    }
    if let Some(cluster) = std::env::var(set_aside::VARIABLE)
        .ok()
        .filter(|id| !id.is_empty())
    {
        let now = Env::real().clock.unix_ms();
        let moved = set_aside::of_cluster(&config.data_dir, &cluster, now);
        if let Some(path) = moved.map_err(problem)? {
            tracing::warn!(target: "agent", "raft data of cluster {cluster} moved aside to {}, as asked", path.display());
        }
    }
    if let Some(order) = config
        .raft_set_aside
        .as_ref()
        .filter(|order| order.node_name == config.node_name)
    {
        let now = Env::real().clock.unix_ms();
        let moved = set_aside::for_token(&config.data_dir, &order.token, now);
        if let Some(path) = moved.map_err(problem)? {
            tracing::warn!(target: "agent", "raft data moved aside to {}, as asked by {}", path.display(), order.token);
        }
    }
    let main = shortage::retry(runtime::main).map_err(problem)?;
    if config.server {
        let (env, here) = (Env::real(), owner::of_pod(io.env));
        let bound = main.block_on(async {
            owner::clone_if_ordered(&env, &config, here.as_deref()).await?;
            match &here {
                Some(here) => owner::bind(&env, &config.data_dir, here, &flags.paths).await,
                None => Ok(()),
            }
        });
        bound.map_err(|e| problem(format!("{e:#}")))?;
    }
    let raft = match config.server {
        true => Some(shortage::retry(RaftThread::start).map_err(problem)?),
        false => None,
    };
    let service_manager = ServiceManager::at(std::env::var_os(service_manager::SOCKET));
    let reloader = Reloader::new(flags, machine, log.clone(), service_manager, config);
    main.block_on(serve(reloader, raft.as_ref().map(RaftThread::handle), log))
}

/// A startup error in Consul's format.
fn problem(error: impl std::fmt::Display) -> Failure {
    Failure::Message(format!("==> {error}"))
}

async fn serve(reloader: Reloader, raft: Option<Handle>, log: Log) -> CommandResult {
    // Before anything is started, so that a signal during the start cannot kill the process without cleaning up.
    let mut signals = signals::listen().map_err(problem)?;
    let env = Env::real();
    let starting = shortage::retry_async(async || start(&env, &reloader, raft.clone()).await);
    let (node, bound) = tokio::select! {
        started = starting => started.map_err(|e| problem(format!("Error starting agent: {e}")))?,
        Some(signal) = interrupted(&mut signals) => {
            tracing::info!(target: "agent", signal = signal.name(), "Caught while starting, exiting");
            return Ok(1);
        }
    };
    reloader.attach(node.clone());
    let api = bound.serve(&node, env, log, reloader.clone());
    tracing::info!(target: "agent", "Consul agent running!");
    // Without waiting for other servers: a unit that joins only later would be killed and started again and again.
    reloader.service_manager().ready();
    let code = run_until_exit(&node, &mut signals, &reloader, LEAVE_TIME_MAX).await;
    api.close().await;
    tracing::info!(target: "agent", code, "Exit code");
    Ok(code)
}

/// Binds the addresses of the API and starts the node. A client has no Raft, and uses the main runtime for all of it.
async fn start(
    env: &Env,
    reloader: &Reloader,
    raft: Option<Handle>,
) -> anyhow::Result<(Node, Bound)> {
    let config = Config::clone(&reloader.current());
    let bound = api::bind(env, &config).await?;
    let raft = raft.unwrap_or_else(Handle::current);
    let node = node::start(env.clone(), config, raft).await?;
    Ok((node, bound))
}

/// Waits for a signal that ends the process. SIGHUP is ignored, because the configuration has just been read.
async fn interrupted(signals: &mut mpsc::Receiver<Signal>) -> Option<Signal> {
    loop {
        match signals.recv().await {
            Some(Signal::Hangup) => {}
            other => return other,
        }
    }
}

impl Running for Node {
    async fn leave(&self) -> Result<(), String> {
        Node::leave(self).await.map_err(|e| e.to_string())
    }

    async fn stop(&self) {
        Node::stop(self).await;
    }

    async fn ended(&self) -> Ended {
        let mut phase = self.phase();
        loop {
            match &*phase.borrow_and_update() {
                Phase::Left => return Ended::Left,
                Phase::Failed(_) => return Ended::Failed,
                Phase::Running | Phase::Leaving => {}
            }
            if phase.changed().await.is_err() {
                tracing::error!(target: "agent", "stopping: the node task has ended");
                return Ended::Failed;
            }
        }
    }
}

/// Creates the data folder if necessary and locks it until the returned file is closed. Two agents that write to the
/// same Raft log would corrupt it. `remedy` is what to do if it is in use.
pub(super) fn lock_data_dir(path: &Path, remedy: &str) -> Result<fs::File, Failure> {
    let shown = path.display();
    match fs::metadata(path) {
        Ok(found) if !found.is_dir() => {
            return Err(problem(format!("data_dir \"{shown}\" is not a directory")));
        }
        _ => {}
    }
    let failed = |e| problem(format!("cannot use data_dir \"{shown}\": {e}"));
    shortage::retry(|| fs::create_dir_all(path)).map_err(failed)?;
    let file = path.join("agent.lock");
    let mut options = fs::File::options();
    options.create(true).truncate(false).write(true);
    let lock = shortage::retry(|| options.open(&file)).map_err(failed)?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(fs::TryLockError::WouldBlock) => Err(problem(format!(
            "data_dir \"{shown}\" is in use by another agent: {remedy}"
        ))),
        Err(fs::TryLockError::Error(e)) => Err(failed(e)),
    }
}

/// The temporary data folder of an agent in development mode, deleted on drop.
struct TemporaryDataDir(Option<PathBuf>);

impl TemporaryDataDir {
    fn create(config: &Config) -> Result<Self, Failure> {
        use std::os::unix::fs::DirBuilderExt as _;
        if !config.data_dir_is_temporary {
            return Ok(Self(None));
        }
        let path = config.data_dir.clone();
        // Fails if it exists: another user may have created it in the shared temporary folder.
        let created = fs::DirBuilder::new().mode(0o700).create(&path);
        created
            .map_err(|e| problem(format!("cannot create the folder {}: {e}", path.display())))?;
        Ok(Self(Some(path)))
    }
}

impl Drop for TemporaryDataDir {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            // Anything left is in the system's temporary folder.
            let _ = fs::remove_dir_all(path);
        }
    }
}

/// The file with the process ID, deleted on drop.
struct PidFile(Option<PathBuf>);

impl PidFile {
    fn write(config: &Config) -> Result<Self, Failure> {
        if let Some(path) = &config.pid_file {
            shortage::retry(|| fs::write(path, format!("{}\n", std::process::id()))).map_err(
                |e| problem(format!("Could not write pid file {}: {e}", path.display())),
            )?;
        }
        Ok(Self(config.pid_file.clone()))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            let _ = fs::remove_file(path);
        }
    }
}
