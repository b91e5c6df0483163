//! The watchdog: an independent thread that terminates the process, or has it restarted, when the agent hangs.
//!
//! It probes the agent's threads and tasks, reports a stalled disk, sends keep-alives to systemd and enforces the shutdown
//! deadline.

use std::io;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use tokio::time::{Instant, sleep};

use super::exit_deadline::{ExitDeadline, STOP_TIME_MAX, time_limit};
use super::reload::Reloader;
use super::service_manager::KeepAlive;
use super::signals::{self, Action, Signal, decide};
use agent_env::{Disk, EventLoop};
use agent_log::Log;
use agent_node::{Node, Phase};

mod probes;
mod stall_log;
mod verdict;

use probes::Probes;
use stall_log::StallLog;
use verdict::{History, INTERVAL, Observation, Part};

/// Handle of the watchdog. Dropping it starts the shutdown deadline; the thread runs until the process exits.
pub(super) struct Watchdog(Arc<Shared>);

/// A running agent.
pub(super) struct Agent {
    pub(super) node: Node,
    /// The Raft thread of a server.
    pub(super) raft: Option<EventLoop>,
    pub(super) reloader: Reloader,
}

struct Shared {
    /// `None` during startup, which has no time limit, and after the handle is dropped.
    agent: ArcSwapOption<Agent>,
    deadline: ExitDeadline,
    disk: Arc<dyn Disk>,
    log: Log,
    keep_alive: Option<KeepAlive>,
    shutdown_delay: Duration,
}

impl Watchdog {
    /// Starts the thread.
    ///
    /// # Errors
    /// If the process is out of threads or file descriptors.
    pub(super) fn start(
        disk: Arc<dyn Disk>,
        log: Log,
        keep_alive: Option<KeepAlive>,
        shutdown_delay: Duration,
    ) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            agent: ArcSwapOption::empty(),
            deadline: ExitDeadline::default(),
            disk,
            log,
            keep_alive,
            shutdown_delay,
        });
        let (started, has_started) = mpsc::channel();
        let own = Arc::clone(&shared);
        let run = move || {
            if let Err(error) = own.run(|| drop(started.send(Ok(())))) {
                drop(started.send(Err(error)));
            }
        };
        let thread = std::thread::Builder::new().name("watchdog".to_owned());
        thread.spawn(run)?;
        has_started.recv().map_err(io::Error::other)??;
        Ok(Self(shared))
    }

    /// Starts probing the agent.
    pub(super) fn supervise(&self, agent: Agent) {
        self.0.agent.store(Some(Arc::new(agent)));
    }

    /// Called after the node has ended. If the rest of the shutdown takes too long, the process exits with `code`.
    pub(super) fn expect_exit(&self, code: u8) {
        self.0.deadline.set_code(code);
        self.0.deadline.limit_to(STOP_TIME_MAX);
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.0.agent.store(None);
        self.0.deadline.limit_to(STOP_TIME_MAX);
    }
}

impl Shared {
    /// Runs the watchdog. Returns only if setup fails.
    fn run(&self, started: impl FnOnce()) -> io::Result<()> {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build()?.block_on(async {
            let signals = signals::listen(self.shutdown_delay)?;
            started();
            let others = async {
                tokio::join!(self.observe(), self.keep_alive(), self.limit_stops(signals));
            };
            let exit = async { self.exit(self.deadline.passed().await) };
            tokio::join!(others, exit);
            Ok(())
        })
    }

    async fn observe(&self) {
        let mut probes = Probes::default();
        let mut history = History::default();
        let mut stalls = StallLog::default();
        loop {
            let before = Instant::now();
            sleep(INTERVAL).await;
            let elapsed = before.elapsed();

            let disk = self.disk.activity();
            // Skip this check after a process freeze, which makes any pending disk call look old.
            if elapsed <= 2 * INTERVAL {
                stalls.observe(disk.clone().stall().as_ref());
            }

            let Some(agent) = self.agent.load_full() else {
                continue;
            };
            self.limit_phase(&agent);

            let silent = probes.silent();
            let threads = (!silent.is_empty()).then(agent_env::thread_states);
            // Send new probes only after reading the thread states, because a thread that a probe has just woken looks busy.
            probes.renew(&agent.node, agent.raft.as_ref());
            let stuck = history.observe(Observation {
                elapsed,
                silent,
                disk,
                threads: threads.and_then(Result::ok).unwrap_or_default(),
            });
            self.report(&agent.node, &stuck);
        }
    }

    fn report(&self, node: &Node, stuck: &[Part]) {
        let names: Vec<String> = stuck.iter().map(Part::to_string).collect();
        let what = (!names.is_empty()).then(|| {
            format!(
                "no progress in {}, although the disk responds",
                names.join(", ")
            )
        });
        if what == node.own_health().not_live() {
            return;
        }
        node.own_health().set_not_live(what.clone());
        let Some(what) = what else {
            return tracing::warn!(target: "agent", "The agent is making progress again");
        };
        tracing::error!(
            target: "agent",
            "The agent is stuck: {what}. Its liveness probe fails. Restart it, and report this bug with its log"
        );
        if let Some(keep_alive) = &self.keep_alive {
            self.log.flush();
            keep_alive.give_up();
        }
    }

    /// Tells systemd that the agent is live, also while it starts, reloads and stops.
    async fn keep_alive(&self) {
        let Some(keep_alive) = &self.keep_alive else {
            return;
        };
        loop {
            let agent = self.agent.load_full();
            if agent.is_none_or(|agent| agent.node.own_health().not_live().is_none()) {
                keep_alive.send();
            }
            sleep(keep_alive.interval()).await;
        }
    }

    /// Sets the exit deadline on each terminating signal. The main thread receives the signals too, but may be blocked.
    async fn limit_stops(&self, mut signals: tokio::sync::mpsc::Receiver<Signal>) {
        let mut is_leaving = false;
        while let Some(signal) = signals.recv().await {
            let limit = match self.agent.load_full() {
                Some(agent) => {
                    let config = agent.reloader.current();
                    let action = decide(signal, is_leaving, &config);
                    is_leaving |= action == Action::GracefulLeave;
                    time_limit(action, &config)
                }
                None => (signal != Signal::Hangup).then_some(STOP_TIME_MAX),
            };
            self.limit_to(limit);
        }
    }

    /// Sets the exit deadline when the shutdown was started by an HTTP leave request or by a failure, rather than by a signal.
    fn limit_phase(&self, agent: &Agent) {
        let action = match *agent.node.phase().borrow() {
            Phase::Running => return,
            Phase::Leaving => Action::GracefulLeave,
            Phase::Stopping | Phase::Left | Phase::Failed(_) => Action::Stop,
        };
        let limit = time_limit(action, &agent.reloader.current());
        self.limit_to(limit.map(|limit| limit + agent.node.linger_time()));
    }

    fn limit_to(&self, limit: Option<Duration>) {
        if let Some(limit) = limit {
            self.deadline.limit_to(limit);
        }
    }

    /// Exits without cleanup, like a crash. No acknowledged write is lost.
    fn exit(&self, code: u8) {
        let stall = self.disk.activity().stall();
        let why = stall.map(|call| format!(", because the disk is stalled: {call}"));
        let why = why.unwrap_or_default();
        tracing::error!(target: "agent", code, "The agent did not stop in time{why}. Exiting now");
        self.log.flush();
        std::process::exit(code.into());
    }
}
