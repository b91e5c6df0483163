//! Main loop of a running agent: handles signals, graceful leave and failures, and determines the exit code.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::reload::Reloader;
use super::signals::{Action, Signal, decide};
use agent_node as node;

/// How a node ended without a signal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Ended {
    /// The node left gracefully after an HTTP request.
    Left,
    /// The node failed and has already logged the cause.
    Failed,
}

/// Lifecycle operations of a running node. Tests use a fake.
pub(super) trait Running {
    /// Leaves gracefully, and returns when the leave is complete.
    fn leave(&self) -> impl Future<Output = Result<(), node::Error>>;
    /// Prepares to stop without leaving the cluster. The node still answers requests afterwards.
    fn prepare_to_stop(&self) -> impl Future<Output = ()>;
    /// Waits until the node has ended by itself.
    fn ended(&self) -> impl Future<Output = Ended>;
}

/// Handles signals until the node has ended, and returns the exit code. A leave may take `leave_time_max` in addition to
/// `leave_drain_time`.
pub(super) async fn run_until_exit(
    node: &impl Running,
    signals: &mut mpsc::Receiver<Signal>,
    reloader: &Reloader,
    leave_time_max: Duration,
) -> u8 {
    let service_manager = reloader.service_manager();
    loop {
        let signal = tokio::select! {
            ended = node.ended() => {
                service_manager.stopping();
                match ended {
                    Ended::Left => break 0,
                    Ended::Failed => {
                        node.prepare_to_stop().await;
                        break 1;
                    }
                }
            }
            // `recv` never returns `None`, because the channel stays open for as long as the runtime runs.
            Some(signal) = signals.recv() => signal,
        };
        tracing::info!(target: "agent", signal = signal.name(), "Caught");
        match decide(signal, false, &reloader.current()) {
            Action::GracefulLeave => {
                service_manager.stopping();
                // Leave this loop, which would treat the node's exit during the leave as a failure.
                break leave(node, signals, reloader, leave_time_max).await;
            }
            Action::Reload => reloader.reload_in_background().await,
            Action::Stop => {
                service_manager.stopping();
                node.prepare_to_stop().await;
                break 1;
            }
            Action::ExitNow => break 1,
            Action::Ignore => {}
        }
    }
}

async fn leave(
    node: &impl Running,
    signals: &mut mpsc::Receiver<Signal>,
    reloader: &Reloader,
    leave_time_max: Duration,
) -> u8 {
    tracing::info!(target: "agent", "Gracefully shutting down agent...");
    let config = reloader.current();
    let deadline = Instant::now() + leave_time_max + config.leave_drain_time;
    let leave = timeout_at(deadline, node.leave());
    tokio::pin!(leave);
    loop {
        tokio::select! {
            left = &mut leave => return match left {
                Ok(Ok(())) => 0,
                Ok(Err(error)) => {
                    tracing::error!(target: "agent", error = error.to_string(), "Error on leave");
                    1
                }
                Err(_) => {
                    tracing::error!(target: "agent", "The leave timed out");
                    1
                }
            },
            Some(signal) = signals.recv() => {
                if decide(signal, true, &config) == Action::ExitNow {
                    tracing::info!(target: "agent", signal = signal.name(), "Caught a second signal, exiting");
                    return 1;
                }
            }
        }
    }
}
