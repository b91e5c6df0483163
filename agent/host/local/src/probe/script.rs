//! Checks that run a program.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;

use super::{Outcome, Output, critical};
use crate::output::truncate;
use agent_env::process_group::{ProcessGroup, separate};
use agent_state::CheckStatus;
use agent_types::program_name;

/// Maximum length of a unit's state, in bytes.
const STATE_MAX: usize = 256;

/// Exit code 0 passes, 1 warns, everything else is critical.
pub(super) async fn run(args: &[String], output_max: usize, timeout: Duration) -> Outcome {
    match execute(args, output_max, timeout).await {
        Err(error) => {
            let program = truncate(&program_name(args), output_max);
            critical(format!("failed to run {program:?}: {error}"))
        }
        Ok((None, output)) => match output.text().as_str() {
            "" => critical("Timed out: the command was killed"),
            text => critical(format!("Timed out: the command was killed\n\n{text}")),
        },
        Ok((Some(status), output)) => {
            let status = match status.code() {
                Some(0) => CheckStatus::Passing,
                Some(1) => CheckStatus::Warning,
                _ => CheckStatus::Critical,
            };
            (status, output.text())
        }
    }
}

/// Queries the state of a unit from the system's service manager.
pub(super) async fn os_service(name: &str) -> Outcome {
    let args = ["systemctl", "is-active", "--", name].map(str::to_owned);
    match execute(&args, STATE_MAX, Duration::MAX).await {
        Err(error) => critical(format!(
            "cannot query service {name:?}, systemctl is not available: {error}"
        )),
        Ok((status, output)) => {
            let state = output.text().trim().to_owned();
            let status = match (status.is_some_and(|s| s.success()), state.as_str()) {
                (true, _) => CheckStatus::Passing,
                (false, "activating" | "deactivating") => CheckStatus::Warning,
                _ => CheckStatus::Critical,
            };
            (status, format!("service {name:?} is {state}"))
        }
    }
}

/// Runs a program, and returns its status and output. The status is `None` if the program timed out.
async fn execute(
    args: &[String],
    output_max: usize,
    timeout: Duration,
) -> io::Result<(Option<ExitStatus>, Output)> {
    let (program, rest) = args
        .split_first()
        .ok_or_else(|| super::other("no command is configured"))?;
    let mut command = Command::new(program);
    let mut child = separate(&mut command)
        .args(rest)
        .kill_on_drop(true)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let group = ProcessGroup::led_by(child.id());

    let stdout = child.stdout.take();
    let stderr = child.stderr.take();
    let mut output = Output::new(output_max);
    let mut errors = Output::new(output_max);
    let end = async {
        tokio::try_join!(
            child.wait(),
            read(stdout, &mut output),
            read(stderr, &mut errors)
        )
    };
    let status = match tokio::time::timeout(timeout, end).await {
        Ok(ended) => {
            // Release the group without killing it: background processes may outlive the program, and the group ID may soon be
            // reused.
            group.release();
            let (status, (), ()) = ended?;
            Some(status)
        }
        Err(_) => None,
    };

    output.append(&errors);
    Ok((status, output))
}

/// Reads `source` to the end, so that the program does not block on a full pipe.
async fn read(source: Option<impl AsyncRead + Unpin>, output: &mut Output) -> io::Result<()> {
    if let Some(mut source) = source {
        let mut buffer = vec![0; 4096];
        loop {
            match source.read(&mut buffer).await? {
                0 => break,
                len => output.push(&buffer[..len]),
            }
        }
    }
    Ok(())
}
