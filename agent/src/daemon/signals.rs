//! Signals and what they do to a running agent.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::sync::mpsc;

use agent_config::Config;

/// Environment variable that sets how long the agent keeps serving after SIGTERM.
const SHUTDOWN_DELAY: &str = "AGENT_SHUTDOWN_DELAY";

/// The handled signals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Signal {
    /// SIGINT, sent by Ctrl-C.
    Interrupt,
    /// SIGTERM, sent by process managers.
    Terminate,
    /// SIGHUP.
    Hangup,
}

impl Signal {
    /// The name of the signal as Go prints it.
    pub(super) fn name(self) -> &'static str {
        match self {
            Signal::Interrupt => "interrupt",
            Signal::Terminate => "terminated",
            Signal::Hangup => "hangup",
        }
    }
}

/// The reaction to a signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Leave the cluster gracefully, then exit with code 0.
    GracefulLeave,
    /// Stop without leaving the cluster, and exit with code 1.
    Stop,
    /// Reload the configuration.
    Reload,
    /// Exit immediately with code 1.
    ExitNow,
    /// Do nothing.
    Ignore,
}

/// Decides how to react to a signal. `leaving` is whether a graceful leave is already in progress.
pub(super) fn decide(signal: Signal, leaving: bool, config: &Config) -> Action {
    match (signal, leaving) {
        (Signal::Hangup, true) => Action::Ignore,
        (Signal::Hangup, false) => Action::Reload,
        (_, true) => Action::ExitNow,
        (Signal::Interrupt, _) if config.skip_leave_on_interrupt => Action::Stop,
        (Signal::Terminate, _) if !config.leave_on_terminate => Action::Stop,
        _ => Action::GracefulLeave,
    }
}

/// The value of [`SHUTDOWN_DELAY`]: the time that load balancers need to stop sending new connections.
pub(super) fn shutdown_delay(
    variable: &dyn Fn(&str) -> Option<String>,
) -> std::io::Result<Duration> {
    let text = variable(SHUTDOWN_DELAY).unwrap_or_default();
    if text.is_empty() {
        return Ok(Duration::ZERO);
    }
    agent_types::duration::parse(&text).map_err(|_| {
        let why = format!("{SHUTDOWN_DELAY} is {text:?}: set it to a duration, such as 5s");
        std::io::Error::new(std::io::ErrorKind::InvalidInput, why)
    })
}

/// Catches SIGHUP, SIGUSR1 and SIGUSR2, which would end the process by default. Returns the stream of SIGHUP.
pub(super) fn catch_nonfatal(runtime: &Handle) -> std::io::Result<unix::Signal> {
    let _entered = runtime.enter();
    for kind in [SignalKind::user_defined1(), SignalKind::user_defined2()] {
        let mut stream = signal(kind)?;
        agent_env::spawn(async move {
            while stream.recv().await.is_some() {
                // Consul prints its metrics on SIGUSR1.
                tracing::warn!(target: "agent", "SIGUSR1 and SIGUSR2 have no effect: read metrics from /v1/agent/metrics");
            }
        });
    }
    signal(SignalKind::hangup())
}

/// Listens for signals and delivers them in order. SIGTERM is delivered after `shutdown_delay`, or as soon as a second SIGTERM
/// arrives.
pub(super) fn listen(shutdown_delay: Duration) -> std::io::Result<mpsc::Receiver<Signal>> {
    // A small buffer is enough: repeated signals have no further effect.
    let (sender, signals) = mpsc::channel(8);
    for (kind, meaning) in [
        (SignalKind::interrupt(), Signal::Interrupt),
        (SignalKind::terminate(), Signal::Terminate),
        (SignalKind::hangup(), Signal::Hangup),
    ] {
        let mut stream = signal(kind)?;
        let sender = sender.clone();
        agent_env::spawn(async move {
            let is_delayed = meaning == Signal::Terminate && !shutdown_delay.is_zero();
            let mut delay = is_delayed.then_some(shutdown_delay);
            while stream.recv().await.is_some() {
                if let Some(delay) = delay.take() {
                    let _ = tokio::time::timeout(delay, stream.recv()).await;
                }
                if sender.send(meaning).await.is_err() {
                    return;
                }
            }
        });
    }
    Ok(signals)
}
