//! Runs the handler of a watch. Its output is discarded, because it may repeat the watched values.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::http;
use agent_config::{Watch, WatchHandler};
use agent_env::Env;
use agent_env::process_group::{ProcessGroup, separate};
use agent_types::duration::GoDuration;
use agent_types::program_name;

const SHELL: &str = "/bin/sh";

/// Grace period for a handler to exit when the agent stops, before it is killed.
const STOP_TIME_MAX: Duration = Duration::from_secs(3);

/// Why a handler failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandlerError {
    /// The command could not be run, or the request failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{0}")]
    Exit(ExitStatus),
    #[error("HTTP status {0}")]
    Status(hyper::StatusCode),
    #[error("no response within {0}")]
    Timeout(GoDuration),
}

/// Runs the handler with the data and waits for it to finish. `shutdown` terminates the handler and its child processes.
pub(super) async fn run(
    env: &Env,
    watch: &Watch,
    value: &Value,
    index: u64,
    shutdown: &CancellationToken,
) {
    let kind = watch.kind.as_str();
    let input = format!("{value}\n");
    let result = match &watch.handler {
        WatchHandler::Http(request) => tokio::select! {
            result = http::send(env, request, input, index) => result,
            () = shutdown.cancelled() => return,
        },
        WatchHandler::Script(line) => {
            let mut command = Command::new(SHELL);
            command.arg("-c").arg(line);
            execute(command, input, index, shutdown).await
        }
        WatchHandler::Program(args) => {
            let mut command = Command::new(&args[0]);
            command.args(&args[1..]);
            execute(command, input, index, shutdown).await
        }
    };

    let handler = name_of(&watch.handler);
    match result {
        Ok(()) => tracing::debug!(target: "agent", kind, handler, index, "Ran watch handler"),
        Err(error) => {
            tracing::error!(target: "agent", kind, handler, error = error.to_string(), "Failed to run watch handler");
        }
    }
}

/// Identifies a handler in the log by its program or host. Arguments, and the rest of a URL, may contain secrets.
fn name_of(handler: &WatchHandler) -> String {
    match handler {
        WatchHandler::Http(request) => http::host_of(request),
        WatchHandler::Script(_) => SHELL.to_owned(),
        WatchHandler::Program(args) => program_name(args),
    }
}

/// Runs a command as the leader of a process group. An exit code other than 0 is an error.
async fn execute(
    mut command: Command,
    input: String,
    index: u64,
    shutdown: &CancellationToken,
) -> Result<(), HandlerError> {
    separate(&mut command)
        .env("CONSUL_INDEX", index.to_string())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let status = run_command(command, input, shutdown).await?;
    if status.success() {
        Ok(())
    } else {
        Err(HandlerError::Exit(status))
    }
}

/// Runs a command until it exits, or until `shutdown` terminates its process group.
pub(super) async fn run_command(
    mut command: Command,
    input: String,
    shutdown: &CancellationToken,
) -> io::Result<ExitStatus> {
    let mut child = command.kill_on_drop(true).stdin(Stdio::piped()).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // Write from a separate task, because the command may never read.
        agent_env::spawn(async move { drop(stdin.write_all(input.as_bytes()).await) });
    }

    tokio::select! {
        status = child.wait() => status,
        () = shutdown.cancelled() => stop(&mut child).await,
    }
}

/// Terminates a command and its whole process group.
async fn stop(child: &mut Child) -> io::Result<ExitStatus> {
    let group = ProcessGroup::led_by(child.id());
    group.signal(Signal::TERM);
    let ended = timeout(STOP_TIME_MAX, child.wait()).await;
    // Dropping the group kills its remaining processes.
    drop(group);
    match ended {
        Ok(status) => status,
        Err(_) => child.wait().await,
    }
}
