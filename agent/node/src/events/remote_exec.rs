//! Remote execution (`exec`), if the configuration allows it. Any caller that may write keys and fire events can then run any
//! command as the agent's user. Off by default, as in Consul.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Deserialize;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, sleep_until};
use uuid::Uuid;

use crate::{Error, ReadOptions, Route, Router, Scope};
use agent_env::process_group::{ProcessGroup, separate};
use agent_gossip::UserEvent;
use agent_state::{Command as StateCommand, KvCommand, KvOp, KvWrite, Outcome, queries};
use agent_types::remote_exec::{ACK, EXIT, JOB, OUTPUT, Spec};

/// Maximum size of the output in one KV entry. Same as in Consul.
const OUTPUT_ENTRY_BYTES: usize = 4 << 10;
/// Time for which output is buffered before it is written. Consul's value.
const OUTPUT_INTERVAL: Duration = Duration::from_millis(500);
/// How long a failed write is retried, which equals the time after which an unrenewed session expires. The next constant is the
/// pause between attempts.
const RETRY_TIME_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Maximum number of concurrent jobs. More are refused, so that a flood of events cannot start unbounded processes.
pub(crate) const JOBS_MAX: usize = 8;
/// Exit code of a command that could not be started or was killed by a signal. Consul's value.
const EXIT_FAILED: i32 = 255;

/// Payload of the event.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct EventPayload {
    prefix: String,
    session: Uuid,
}

/// Why a job failed.
#[derive(Debug, thiserror::Error)]
enum JobError {
    #[error("the event's payload is invalid: {0}")]
    Payload(serde_json::Error),
    #[error("the key {0} does not hold a job that is locked by the event's session")]
    NoJob(String),
    #[error("the job is invalid: {0}")]
    Job(serde_json::Error),
    #[error("the session of the job is gone: {0} was not written")]
    NoSession(String),
    #[error(transparent)]
    Node(#[from] Error),
    #[error("the script cannot be written: {0}")]
    Script(std::io::Error),
}

/// Runs the job of an event, and logs its failure.
pub(crate) async fn run_remote_exec(router: Arc<Router>, scope: Scope, event: Arc<UserEvent>) {
    let id = event.id;
    tracing::info!(target: "agent", "received remote exec event: id={id}");
    if let Err(error) = run_job(router.route(&scope), &event).await {
        tracing::error!(target: "agent", "remote exec failed: id={id} error={error}");
    }
}

async fn run_job(route: Route<'_>, event: &UserEvent) -> Result<(), JobError> {
    let payload: EventPayload =
        serde_json::from_slice(&event.payload).map_err(JobError::Payload)?;
    let folder = format!("{}/{}", payload.prefix, payload.session);
    let spec = read_job(route, &payload, &folder).await?;
    let job = JobRun {
        route,
        session: payload.session,
        folder: format!("{folder}/{}", route.router.config.node_name),
    };
    job.write(ACK, Bytes::new()).await?;
    let script = if spec.script.is_empty() {
        None
    } else {
        Some(write_script(&spec.script).map_err(JobError::Script)?)
    };
    let code = job.run(&spec, script.as_ref()).await?;
    tracing::debug!(target: "agent", "remote exec finished: id={} exit_code={code}", event.id);
    job.write(EXIT, Bytes::from(code.to_string())).await
}

/// Reads the job from the KV store. The job's key must be locked by the job's session, which proves that the event's sender may
/// write that key.
async fn read_job(
    route: Route<'_>,
    payload: &EventPayload,
    folder: &str,
) -> Result<Spec, JobError> {
    let key = format!("{folder}/{JOB}");
    let query = queries::kv_get(key.clone());
    let reply = route.read(query, ReadOptions::default()).await?;
    match reply.answer {
        Some(entry) if entry.meta().session == Some(payload.session) => {
            serde_json::from_slice(entry.value()).map_err(JobError::Job)
        }
        _ => Err(JobError::NoJob(key)),
    }
}

/// A script in a temporary file that only this user can access; dropping it deletes the file.
struct Script(std::path::PathBuf);

impl Drop for Script {
    fn drop(&mut self) {
        // If this fails, the system's cleanup of temporary files deletes it.
        let _ = std::fs::remove_file(&self.0);
    }
}

fn write_script(text: &[u8]) -> std::io::Result<Script> {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    let path = std::env::temp_dir().join(format!("rexec-{}", Uuid::from_u128(rand::random())));
    let mut file = std::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o700)
        .open(&path)?;
    let script = Script(path);
    file.write_all(text)?;
    Ok(script)
}

/// A job that runs on this node.
struct JobRun<'a> {
    route: Route<'a>,
    session: Uuid,
    folder: String,
}

impl JobRun<'_> {
    /// Writes a key under this node's prefix. Errors are retried, because the command is killed if the write fails, and a mere
    /// leader election must not kill it.
    async fn write(&self, name: &str, value: Bytes) -> Result<(), JobError> {
        let key = format!("{}/{name}", self.folder);
        let command = StateCommand::Kv(KvCommand {
            key: key.clone(),
            op: KvOp::Lock {
                write: KvWrite { value, flags: 0 },
                session: self.session,
            },
        });
        let deadline = Instant::now() + RETRY_TIME_MAX;
        loop {
            match self.route.write(command.clone()).await {
                Ok(Outcome::Bool(true)) => return Ok(()),
                Ok(_) => return Err(JobError::NoSession(key)),
                Err(error) if matches!(error, Error::Denied(_)) || Instant::now() >= deadline => {
                    return Err(error.into());
                }
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Runs the command, writes its output, and returns its exit code.
    async fn run(&self, spec: &Spec, script: Option<&Script>) -> Result<i32, JobError> {
        let mut number = 0;
        let (mut child, mut output) = match start(spec, script) {
            Ok(started) => started,
            Err(error) => {
                let text = format!("failed to start the command: {error}");
                self.write_output(&mut number, text.into_bytes()).await?;
                return Ok(EXIT_FAILED);
            }
        };

        // If the session ends before the command does, nobody reads the output any more. Dropping this guard then kills the
        // process group.
        let group = ProcessGroup::led_by(child.id());
        // Send heartbeats at half of the caller's timeout, so that the caller does not mistake one lost write for the end of the
        // job.
        let heartbeat = (spec.wait / 2).max(OUTPUT_INTERVAL);
        let mut buffered = Vec::new();
        let mut due = Instant::now() + heartbeat;
        let mut is_output_open = true;

        let status = loop {
            let was_empty = buffered.is_empty();
            buffered.reserve(OUTPUT_ENTRY_BYTES);
            tokio::select! {
                read = output.read_buf(&mut buffered), if is_output_open => {
                    is_output_open = matches!(read, Ok(1..));
                    if was_empty && is_output_open {
                        due = Instant::now() + OUTPUT_INTERVAL;
                    }
                }
                // Keep looping after the output pipe has closed, because a command that has redirected its output still needs
                // heartbeats.
                status = child.wait(), if !is_output_open => break status,
                () = sleep_until(due) => {
                    // An empty entry shows the caller that the command is still running.
                    self.write_output(&mut number, std::mem::take(&mut buffered)).await?;
                    due = Instant::now() + heartbeat;
                }
            }
            while buffered.len() >= OUTPUT_ENTRY_BYTES {
                let rest = buffered.split_off(OUTPUT_ENTRY_BYTES);
                self.write_output(&mut number, std::mem::replace(&mut buffered, rest))
                    .await?;
                due = Instant::now() + heartbeat;
            }
        };

        group.release();
        if !buffered.is_empty() {
            self.write_output(&mut number, buffered).await?;
        }
        Ok(status
            .ok()
            .and_then(|status| status.code())
            .unwrap_or(EXIT_FAILED))
    }

    async fn write_output(&self, number: &mut u32, text: Vec<u8>) -> Result<(), JobError> {
        let name = format!("{OUTPUT}/{number:05x}");
        *number += 1;
        self.write(&name, text.into()).await
    }
}

/// Starts the command. Its standard output and standard error share one pipe, which keeps their order.
fn start(spec: &Spec, script: Option<&Script>) -> std::io::Result<(Child, pipe::Receiver)> {
    let mut command = match (script, &spec.args[..]) {
        (Some(Script(path)), _) => {
            // Go through the shell, so that a script without a shebang line runs too.
            let mut command = Command::new("/bin/sh");
            command.args(["-c", r#""$0""#]).arg(path);
            command
        }
        (None, [program, args @ ..]) => {
            let mut command = Command::new(program);
            command.args(args);
            command
        }
        (None, []) => {
            let mut command = Command::new("/bin/sh");
            command.arg("-c").arg(&spec.command);
            command
        }
    };
    let (reader, writer) = std::io::pipe()?;
    let output = pipe::Receiver::from_owned_fd(reader.into())?;
    let child = separate(&mut command)
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .kill_on_drop(true)
        .spawn()?;
    Ok((child, output))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_have_consuls_json_format() {
        let text = r#"{"Command":"uptime","Args":null,"Script":null,"Wait":1000000000}"#;
        let spec: Spec = serde_json::from_str(text).unwrap();
        assert_eq!(spec.command, "uptime");
        assert_eq!(spec.wait, Duration::from_secs(1));
        let text = r#"{"Script":"IyEvYmluL3No","Args":["a"]}"#;
        let spec: Spec = serde_json::from_str(text).unwrap();
        assert_eq!(
            (spec.script, spec.args),
            (b"#!/bin/sh".to_vec(), vec!["a".into()])
        );
        let spec = Spec {
            command: "x".into(),
            wait: Duration::from_secs(2),
            ..Spec::default()
        };
        assert_eq!(
            serde_json::to_string(&spec).unwrap(),
            r#"{"Command":"x","Args":[],"Script":null,"Wait":2000000000}"#
        );
    }

    /// Runs the command to completion, and returns its exit code and output.
    async fn finish(spec: &Spec, script: Option<&Script>) -> (Option<i32>, String) {
        let (mut child, mut output) = start(spec, script).unwrap();
        let mut text = String::new();
        output.read_to_string(&mut text).await.unwrap();
        (child.wait().await.unwrap().code(), text)
    }

    #[tokio::test]
    async fn commands_and_scripts_return_output_and_exit_code() {
        let spec = Spec {
            command: "echo out; echo err >&2; exit 3".into(),
            ..Spec::default()
        };
        assert_eq!(finish(&spec, None).await, (Some(3), "out\nerr\n".into()));
        let script = write_script(b"#!/bin/sh\necho script\n").unwrap();
        let path = script.0.clone();
        let (_, output) = finish(&Spec::default(), Some(&script)).await;
        assert_eq!(output, "script\n");
        drop(script);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn child_processes_are_killed_when_the_job_ends() {
        let spec = Spec {
            command: "sleep 1000 & echo; wait".into(),
            ..Spec::default()
        };
        let (child, mut output) = start(&spec, None).unwrap();
        output.read_u8().await.unwrap();
        drop(ProcessGroup::led_by(child.id()));
        // The output ends when the last process that has it open has ended.
        assert_eq!(output.read(&mut [0]).await.unwrap(), 0);
    }
}
