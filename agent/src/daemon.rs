//! Starts and stops an agent: files, threads, listeners, signals, reloads and the service manager.
//!
//! [`run`] defines the startup order. To add a listener, bind and serve it in `api.rs`.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc};

use agent_config::{self as config, Config, Machine, Options};
use agent_data_dir as data_dir;
use agent_dns as dns;
use agent_env::{
    Env, EventLoop, MonitoredDisk, RealDisk, RuntimeThread, Threads, startup, text_file,
};
use agent_http as http;
use agent_log::{self as log, Log};
use agent_node::{self as node, Node, Phase};
use agent_takeover as takeover;

mod api;
mod auto_reload;
mod banner;
mod exit_deadline;
mod files;
mod image_variables;
mod lifecycle;
mod owner;
pub(crate) mod permission;
mod reaper;
mod reload;
mod scratch;
mod service_manager;
mod set_aside;
mod signals;
#[cfg(test)]
mod tests;
mod watchdog;
mod watches;

use api::Bound;
use files::{PidFile, TemporaryDataDir};
use lifecycle::{Ended, Running, run_until_exit};
use reload::{Reloader, load};
use service_manager::ServiceManager;
use signals::Signal;
use watchdog::Watchdog;

/// Timeout for a graceful leave after a signal, in addition to `leave_drain_time`. Consul's limit is 15 s in total.
const LEAVE_TIME_MAX: Duration = Duration::from_secs(15);

/// Divides the open-file limit to get the maximum number of request threads. The number is limited because each thread's runtime
/// uses four of the reserved file descriptors.
const DESCRIPTORS_PER_THREAD: u64 = 64;

/// An error that prevents the agent from starting.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Config(#[from] config::Error),
    #[error(transparent)]
    Log(#[from] log::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("cannot {action} {path}: {source}")]
    File {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error(transparent)]
    Lock(#[from] data_dir::LockError),
    #[error("Could not write pid file {path}: {source}")]
    PidFile { path: PathBuf, source: io::Error },
    /// The operator parses the owner out of this message.
    #[error(
        "this volume has the data of ConsulCluster {owner}, not of {here}: confirm a clone or a move as described in the ConsulCluster's status, \
         or set spec.recovery.moveAside if the other servers have a leader"
    )]
    ForeignVolume { owner: String, here: String },
    #[error("{}", .0.with_remedy())]
    Takeover(#[from] takeover::Error),
    #[error("Error starting agent: {0}")]
    Start(#[from] StartError),
}

/// An error from starting the listeners or the node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error("{0}")]
    Http(#[from] http::BindError),
    #[error("cannot listen on {} for gRPC: {}", .0.address, .0.source)]
    Grpc(http::BindError),
    #[error("{0}")]
    Dns(#[from] dns::BindError),
    #[error("{0}")]
    Node(#[from] node::StartError),
}

/// Runs an agent until it leaves or is stopped, and returns the exit code. `out` gets the banner, and `variable` reads
/// the environment.
pub(crate) fn run(
    mut flags: Options,
    out: &mut dyn Write,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<u8, Error> {
    agent_env::raise_descriptor_limit();
    let machine = Machine::detect();
    let mut loaded = load(&flags, &machine)?;
    if let Some(address) = api::taken_default_address(&loaded.config) {
        flags.settings.layer.ports.grpc = Some(config::layer::Number(-1));
        loaded = load(&flags, &machine)?;
        let warning =
            format!("gRPC is disabled, because {address} is in use: choose a port with -grpc-port");
        loaded.warnings.push(warning);
    }
    loaded.warnings.extend(image_variables::warnings(variable));
    let config = loaded.config;

    if reaper::is_needed(&flags, &config) {
        return Ok(reaper::run()?);
    }

    let _temporary = TemporaryDataDir::create(&config)?;
    let remedy = "stop it, or use a different data_dir";
    let _lock = data_dir::lock(&config.data_dir, remedy)?;
    let finished = data_dir::clone::finish(&Env::real(), &config.data_dir);
    finished.map_err(failed("complete the clone in", &config.data_dir))?;

    let log = startup::retry(|| Log::install(&config.log))?;
    let _flush = FlushOnDrop(log.clone());
    for sink in &config.audit {
        let checked = log::audit::check(sink, Env::real().clock.unix_ms());
        checked.map_err(failed("open the audit log", &sink.path))?;
    }
    let runtime = startup::retry(agent_env::main_runtime)?;
    // Install the handlers before writing the PID file, which other processes use to send signals.
    let hangups = signals::catch_nonfatal(runtime.handle())?;
    let mut pid_file = PidFile::write(&config)?;

    let node_id = text_file::read(config.data_dir.join("node-id")).ok();
    let is_from_image = node_id.is_some() && node::is_from_image(&Env::real(), &config);
    let node_id = if is_from_image { None } else { node_id };
    let banner = banner::print(&config, node_id.as_deref().map(str::trim));
    out.write_all(banner.as_bytes())?;
    out.flush()?;
    for warning in &loaded.warnings {
        tracing::warn!(target: "agent", "{warning}");
    }

    let here = owner::of_pod(variable);
    set_aside::if_ordered(&config, here.as_deref())?;
    // Move the runtime to a new variable. Variables are dropped in reverse order, so it stops before the PID file is deleted.
    let main = runtime;
    let former_members = main.block_on(takeover::at_start(&Env::real(), &config))?;
    if config.server {
        let env = Env::real();
        main.block_on(async {
            owner::clone_if_ordered(&env, &config, here.as_deref()).await?;
            match &here {
                Some(here) => owner::bind(&env, &config.data_dir, here, &flags.paths).await,
                None => Ok(()),
            }
        })?;
    }

    let raft = if config.server {
        Some(startup::retry(RuntimeThread::for_raft)?)
    } else {
        None
    };
    let limit = request_threads(&config);
    let (threads, _guard) = startup::retry(|| Threads::start(main.handle().clone(), limit))?;
    let env = Env {
        threads,
        disk: Arc::new(MonitoredDisk::new(RealDisk)),
        ..Env::real()
    };

    let service_manager = ServiceManager::at(std::env::var_os(service_manager::SOCKET));
    let reloader = Reloader::new(flags, machine, log.clone(), service_manager, config);
    main.block_on(serve(
        env,
        reloader,
        raft.as_ref().map(RuntimeThread::event_loop),
        &former_members,
        Process {
            variable,
            log,
            pid_file: &mut pid_file,
            hangups,
        },
    ))
}

/// Flushes the log on drop, before the process exits.
struct FlushOnDrop(Log);

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        self.0.flush();
    }
}

/// Maximum number of request threads: the configured number, or else the number of cores that the affinity mask and the cgroup
/// quota allow.
fn request_threads(config: &Config) -> NonZeroUsize {
    let cores = || std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
    let wanted = NonZeroUsize::new(config.request_threads).unwrap_or_else(cores);
    let affordable = Env::real().net.descriptors().limit() / DESCRIPTORS_PER_THREAD;
    let affordable = NonZeroUsize::new(usize::try_from(affordable).unwrap_or(usize::MAX));
    wanted.min(affordable.unwrap_or(NonZeroUsize::MIN))
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::File {
        action,
        path,
        source,
    }
}

/// Process-wide resources that are set up before the node starts.
struct Process<'a> {
    variable: &'a dyn Fn(&str) -> Option<String>,
    log: Log,
    pid_file: &'a mut PidFile,
    hangups: tokio::signal::unix::Signal,
}

async fn serve(
    env: Env,
    reloader: Reloader,
    raft: Option<EventLoop>,
    former_members: &[SocketAddr],
    process: Process<'_>,
) -> Result<u8, Error> {
    let Process {
        variable,
        log,
        pid_file,
        mut hangups,
    } = process;
    let shutdown_delay = signals::shutdown_delay(variable)?;
    // Listen for signals first, so that a signal during startup cannot kill the process without cleanup.
    let mut signals = signals::listen(shutdown_delay)?;
    let mut undelayed_signals = signals::listen(Duration::ZERO)?;
    if scratch::is_scratch(&reloader.current()) {
        scratch::stop_with_parent()?;
    }

    // Start tracking files before the node reads its certificates, so that no change is missed.
    let is_automatic = reloader.current().auto_reload_config;
    let auto_reload = is_automatic.then(|| auto_reload::prepare(reloader.clone()));

    let starting = async {
        let watchdog = startup::retry_async(async || {
            let keep_alive = reloader.service_manager().keep_alive(variable)?;
            Watchdog::start(
                Arc::clone(&env.disk),
                log.clone(),
                keep_alive,
                shutdown_delay,
            )
        });
        let watchdog = watchdog.await?;
        let started = startup::retry_async(async || {
            start(&env, &reloader, raft.as_ref(), former_members).await
        });
        Ok::<_, Error>((watchdog, started.await?))
    };
    let (watchdog, (node, bound)) = tokio::select! {
        started = starting => started?,
        Some(signal) = interrupted(&mut signals) => {
            tracing::info!(target: "agent", signal = signal.name(), "Caught while starting, exiting");
            return Ok(1);
        }
    };

    pid_file.forget_previous();
    reloader.attach(node.clone());
    watchdog.supervise(watchdog::Agent {
        node: node.clone(),
        raft,
        reloader: reloader.clone(),
    });

    let api = bound.serve(&node, env, log, reloader.clone());
    let _auto_reload = auto_reload.map(|start| start());
    let is_reload_pending = hangups.recv().now_or_never().is_some();
    tracing::info!(target: "agent", "Consul agent running!");
    // Report readiness without waiting for other servers. Otherwise the service manager would repeatedly kill and restart an
    // agent that cannot join yet.
    reloader.service_manager().ready();
    if is_reload_pending {
        reloader.reload_in_background().await;
    }

    let end_keep_alive = async {
        until_stop_is_near(&node, &mut undelayed_signals).await;
        api.end_keep_alive();
        std::future::pending().await
    };
    let code = tokio::select! {
        code = run_until_exit(&node, &mut signals, &reloader, LEAVE_TIME_MAX) => code,
        never = end_keep_alive => never,
    };
    watchdog.expect_exit(code);

    // The API closes first, because its last requests need the node. A leave shuts the node down itself.
    api.close(&node).await;
    let is_leave = matches!(*node.phase().borrow(), Phase::Leaving | Phase::Left);
    if !is_leave {
        node.shutdown().await;
    }
    tracing::info!(target: "agent", code, "Exit code");
    Ok(code)
}

/// Binds the API addresses and starts the node. A client has no Raft thread and runs everything on the main runtime. The node
/// also joins `former_members`, the gossip members that Consul recorded in this data directory before a takeover.
async fn start(
    env: &Env,
    reloader: &Reloader,
    raft: Option<&EventLoop>,
    former_members: &[SocketAddr],
) -> Result<(Node, Bound), StartError> {
    let mut config = Config::clone(&reloader.current());
    config
        .retry_join
        .extend(former_members.iter().map(ToString::to_string));
    let mut bound = api::bind(env, &config).await?;
    let raft = raft.map_or_else(Handle::current, |raft| raft.handle.clone());

    let damaged = Arc::new(Notify::new());
    let refuse = async {
        damaged.notified().await;
        bound.refuse_as_damaged().await
    };
    let node = tokio::select! {
        started = node::start_watched(env.clone(), config, raft, damaged.clone()) => started?,
        never = refuse => match never {},
    };
    Ok((node, bound))
}

/// Waits for a signal that ends the process. SIGHUP is handled after the start.
async fn interrupted(signals: &mut mpsc::Receiver<Signal>) -> Option<Signal> {
    loop {
        match signals.recv().await {
            Some(Signal::Hangup) => {}
            other => return other,
        }
    }
}

/// Waits until a signal tells the agent to stop, or until the node leaves or fails.
async fn until_stop_is_near(node: &Node, signals: &mut mpsc::Receiver<Signal>) {
    let mut phase = node.phase();
    tokio::select! {
        _ = interrupted(signals) => {}
        _ = phase.wait_for(|phase| *phase != Phase::Running) => {}
    }
}

impl Running for Node {
    async fn leave(&self) -> Result<(), node::Error> {
        Node::leave(self).await
    }

    async fn prepare_to_stop(&self) {
        Node::prepare_to_stop(self).await;
    }

    async fn ended(&self) -> Ended {
        let mut phase = self.phase();
        loop {
            let current = phase.borrow_and_update().clone();
            match current {
                Phase::Left => {
                    tokio::time::sleep(self.linger_time()).await;
                    return Ended::Left;
                }
                Phase::Failed(_) => return Ended::Failed,
                Phase::Running | Phase::Stopping | Phase::Leaving => {}
            }
            if phase.changed().await.is_err() {
                tracing::error!(target: "agent", "stopping: the agent's main task has ended unexpectedly");
                return Ended::Failed;
            }
        }
    }
}
