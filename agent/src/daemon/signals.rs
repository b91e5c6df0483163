//! Signals and what they do to a running agent.

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::config::Config;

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

/// Starts to listen for signals, and returns them in order.
pub(super) fn listen() -> std::io::Result<mpsc::Receiver<Signal>> {
    // A small buffer is enough: repeated signals have no further effect.
    let (sender, signals) = mpsc::channel(8);
    for (kind, meaning) in [
        (SignalKind::interrupt(), Signal::Interrupt),
        (SignalKind::terminate(), Signal::Terminate),
        (SignalKind::hangup(), Signal::Hangup),
    ] {
        let mut stream = signal(kind)?;
        let sender = sender.clone();
        tokio::spawn(async move {
            while stream.recv().await.is_some() {
                if sender.send(meaning).await.is_err() {
                    return;
                }
            }
        });
    }
    Ok(signals)
}
