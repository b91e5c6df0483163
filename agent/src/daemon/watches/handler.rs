//! Runs the handler of a watch.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::http;
use crate::config::{Watch, WatchHandler};
use agent_env::Env;
use agent_env::process_group::{ProcessGroup, separate};
use agent_types::duration::GoDuration;

/// Maximum amount of a handler's output that is logged. As in Consul, the last bytes are kept.
const OUTPUT_BYTES: usize = 4 << 10;

/// How long to wait for a handler's output to close after it exits. Its background processes may keep the output open.
const OUTPUT_TIME_MAX: Duration = Duration::from_secs(1);

/// Grace period for a handler to exit when the agent stops, before it is killed.
const STOP_TIME_MAX: Duration = Duration::from_secs(3);

/// Why a handler failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandlerError {
    /// The command could not be run, or the request failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{status}: {output}")]
    Exit { status: ExitStatus, output: String },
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
            let mut command = Command::new("/bin/sh");
            command.arg("-c").arg(line);
            execute(command, input, index, shutdown).await
        }
        WatchHandler::Program(args) => {
            let mut command = Command::new(&args[0]);
            command.args(&args[1..]);
            execute(command, input, index, shutdown).await
        }
    };
    match result {
        Ok(output) => tracing::debug!(target: "agent", kind, output, "watch handler output"),
        Err(error) => {
            tracing::error!(target: "agent", kind, error = error.to_string(), "Failed to run watch handler");
        }
    }
}

/// Runs a command, and returns its output. If the exit code is not 0, that is an error with the output.
async fn execute(
    mut command: Command,
    input: String,
    index: u64,
    shutdown: &CancellationToken,
) -> Result<String, HandlerError> {
    separate(&mut command).env("CONSUL_INDEX", index.to_string());
    let (status, output) = run_command(command, input, shutdown).await?;
    let output = output.unwrap_or_default();
    if status.success() {
        Ok(output)
    } else {
        Err(HandlerError::Exit { status, output })
    }
}

/// Runs a command as the leader of a process group, and returns its status and output. The output is `None` if background
/// processes of the command still hold it open.
pub(super) async fn run_command(
    mut command: Command,
    input: String,
    shutdown: &CancellationToken,
) -> io::Result<(ExitStatus, Option<String>)> {
    let mut child = command
        .kill_on_drop(true)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // Write from a separate task, because the command may write output before it reads, or never read at all.
        tokio::spawn(async move { drop(stdin.write_all(input.as_bytes()).await) });
    }

    let stdout = child.stdout.take();
    let stderr = child.stderr.take();
    // This task keeps reading after the timeout below, so that background processes can keep writing.
    let output = tokio::spawn(async move {
        let (stdout, stderr) = tokio::join!(read_end(stdout), read_end(stderr));
        String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned()
    });

    let status = tokio::select! {
        status = child.wait() => status?,
        () = shutdown.cancelled() => stop(&mut child).await?,
    };
    let output = timeout(OUTPUT_TIME_MAX, output).await;
    Ok((status, output.ok().and_then(Result::ok)))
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

/// Reads to the end, and returns the last bytes.
async fn read_end(stream: Option<impl AsyncRead + Unpin>) -> Vec<u8> {
    let mut end = Vec::new();
    let Some(mut stream) = stream else {
        return end;
    };
    let mut buffer = [0; OUTPUT_BYTES];
    while let Ok(size @ 1..) = stream.read(&mut buffer).await {
        end.extend_from_slice(&buffer[..size]);
        end.drain(..end.len().saturating_sub(OUTPUT_BYTES));
    }
    end
}
