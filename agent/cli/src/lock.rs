//! `agent lock`: runs a command while holding a lock.

use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};

use clap::Args;
use rustix::process::{Signal, getpid, set_child_subreaper};

use super::api::{ApiFlags, IgnoredStale};
use super::help::CONNECTION;
use super::ignored::{self, Rule};
use super::{CommandResult, Failure, Io, Line, flags};
use agent_recipes::child_process::{self, RunningCommand, StopSignals};
use agent_recipes::lock::{self, Contender};
use agent_types::duration::GoDuration;

/// Runs a command while holding the lock PREFIX/.lock. If the lock is lost, and on SIGINT, SIGTERM, SIGHUP and SIGQUIT,
/// the command and all processes that it started are terminated before the lock is released.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    api: ApiFlags,
    /// Datacenter to query [default: the agent's]
    #[arg(long, help_heading = CONNECTION)]
    datacenter: Option<String>,
    #[command(flatten)]
    _stale: IgnoredStale,
    /// Exit with code 2 if the command fails [default: true]
    #[arg(long, default_value = "true", action = clap::ArgAction::Set)]
    child_exit_code: bool,
    /// Number of failed queries in a row after which the lock counts as lost
    #[arg(long, default_value_t = 3)]
    monitor_retry: u32,
    /// Maximum number of holders; more than 1 makes the lock a semaphore
    #[arg(long, default_value_t = 1)]
    n: u32,
    /// Name of the session [default: derived from the command and the key]
    #[arg(long, default_value = "")]
    name: String,
    /// Pass standard input to the command
    #[arg(long)]
    pass_stdin: Option<bool>,
    /// Run the command in a shell; -shell=false runs it directly [default: true]
    #[arg(long, default_value = "true", action = clap::ArgAction::Set)]
    shell: bool,
    /// Maximum time to wait for other holders; 0s waits without a limit
    #[arg(long, default_value = "0s")]
    timeout: GoDuration,
    /// Same as -timeout, and takes precedence
    #[arg(long = "try")]
    try_for: Option<GoDuration>,
    /// Print each step
    #[arg(long)]
    verbose: Option<bool>,
    /// Prefix of the lock's key, and the command to run
    #[arg(value_names = ["PREFIX", "COMMAND..."], trailing_var_arg = true)]
    words: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let rules = [Rule::STALE_WRITE, Rule::with("-timeout", "-try")];
    ignored::check(line, &rules, io)?;

    let (prefix, command) = match &flags.words[..] {
        [prefix, command @ ..] if !command.is_empty() => (prefix.trim_matches('/'), command),
        _ => {
            let text = "Key prefix and child command must be specified";
            return Err(Failure::Usage(text.into()));
        }
    };
    if flags.n == 0 {
        return Err(Failure::Usage("Limit must be greater than 0".into()));
    }

    let verbose = flags.verbose == Some(true);
    let client = flags.api.client(io)?;
    let client = client.in_datacenter(flags.datacenter.as_deref());
    let key = lock::key(prefix);
    let name = match flags.name.as_str() {
        "" => format!("Consul lock for '{}' at '{key}'", command.join(" ")),
        name => name.to_owned(),
    };
    let contender = Contender::new(&client, prefix, flags.n, &name).await;
    let contender = contender.map_err(Failure::because("Lock setup failed"))?;
    let signals =
        StopSignals::listen_as_parent().map_err(Failure::because("Cannot handle signals"))?;

    if verbose {
        match flags.n {
            1 => writeln!(io.out, "Setting up lock at path: {key}")?,
            n => writeln!(
                io.out,
                "Setting up semaphore (limit {n}) at prefix: {prefix}"
            )?,
        }
    }

    let result = hold(&flags, &contender, command, signals, io).await;
    contender.release().await;
    result
}

/// Acquires the lock, and runs the command until it exits, the lock is lost, or a stop signal arrives.
async fn hold(
    flags: &Flags,
    contender: &Contender,
    command: &[String],
    mut signals: StopSignals,
    io: &mut Io<'_>,
) -> CommandResult {
    let wait = flags.try_for.as_ref().unwrap_or(&flags.timeout).0;
    tokio::select! {
        acquired = contender.acquire(wait) => {
            acquired.map_err(Failure::because("Lock acquisition failed"))?;
        }
        _ = signals.next() => {
            let text = "Lock acquisition failed: interrupted by a signal";
            return Err(Failure::Message(text.into()));
        }
    }
    if flags::on(flags.verbose) {
        writeln!(io.out, "Lock acquired, running the command")?;
    }
    let mut running = start(flags, command).map_err(Failure::because("Child process died"))?;
    // From here on, an output error must not prevent the child from being stopped.
    let lost = tokio::select! {
        biased;
        signal = signals.next() => {
            io.warn("Shutdown triggered, killing child");
            stop(&mut running, signal, io).await;
            let has_ended_cleanly = running.status().is_some_and(|status| status.success());
            return Ok(if has_ended_cleanly { 0 } else { 1 });
        }
        why = contender.lost(flags.monitor_retry) => why,
        status = running.wait() => {
            let status = status.map_err(Failure::because("Child process died"))?;
            let code = exit_code(flags, status, io);
            // Stop the descendants only if the command was killed by a signal. If it exited normally, it left them running on
            // purpose, and they do not need the lock.
            if status.signal().is_some() {
                stop(&mut running, Signal::TERM, io).await;
            }
            return Ok(code);
        }
    };
    io.warn(format!("Lock lost, killing child: {lost}"));
    stop(&mut running, Signal::TERM, io).await;
    Ok(1)
}

/// Stops the command and all its descendants.
async fn stop(running: &mut RunningCommand, signal: Signal, io: &mut Io<'_>) {
    if !running.stop(signal).await {
        io.warn("Child processes cannot be killed, keeping the lock until they exit");
        running.all_ended().await;
    }
}

fn start(flags: &Flags, words: &[String]) -> std::io::Result<RunningCommand> {
    // Become a subreaper, so that orphaned descendants are reparented to this process and can still be stopped.
    set_child_subreaper(Some(getpid()))?;
    let mut command = child_process::command(flags.shell, words);
    if flags.pass_stdin != Some(true) {
        command.stdin(Stdio::null());
    }
    command.env("CONSUL_LOCK_HELD", "true");
    RunningCommand::start(&mut command, Vec::new())
}

/// Maps the child's exit status to this command's exit code, and reports a failure of the child.
fn exit_code(flags: &Flags, status: ExitStatus, io: &mut Io<'_>) -> u8 {
    if status.success() {
        return 0;
    }
    io.warn(format!("Child process exited with error: {status}"));
    if flags.child_exit_code { 2 } else { 0 }
}
