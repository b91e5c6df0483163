//! Reaps orphaned processes when the agent is PID 1 of a container, where scripts that time out would leave zombies.
//!
//! PID 1 runs the agent as a child process. If the agent itself waited for any child, it would consume the exit codes of its
//! script checks.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::process::{self, Pid, WaitOptions};
use tokio::signal::unix::{SignalKind, signal};

use super::Options;
use super::signals::{self, Signal};
use agent_config::Config;

/// Whether this process is PID 1 and the agent may run external commands.
pub(super) fn is_needed(flags: &Options, config: &Config) -> bool {
    let checks = config.check_settings;
    let runs_programs = checks.enable_script_checks
        || checks.enable_local_script_checks
        || !config.disable_remote_exec
        || !config.watches.is_empty();
    // The child re-reads the configuration, which is impossible if it came from a pipe.
    let has_files = || {
        flags
            .paths
            .iter()
            .all(|path| path.is_file() || path.is_dir())
    };
    std::process::id() == 1 && runs_programs && has_files()
}

/// Runs this command line again, forwards signals to it, and returns its exit code.
pub(super) fn run() -> io::Result<u8> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build()?.block_on(supervise())
}

async fn supervise() -> io::Result<u8> {
    // No delay here: the child applies the shutdown delay.
    let mut signals = signals::listen(std::time::Duration::ZERO)?;
    let mut ended = signal(SignalKind::child())?;

    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    let program = std::env::current_exe().unwrap_or_else(|_| name.into());
    // Use a separate process group. Otherwise the child would receive a terminal's Ctrl-C twice, which aborts its leave.
    let agent = Pid::from_child(&Command::new(program).args(args).process_group(0).spawn()?);

    loop {
        tokio::select! {
            Some(received) = signals.recv() => {
                let forwarded = match received {
                    Signal::Interrupt => process::Signal::INT,
                    Signal::Terminate => process::Signal::TERM,
                    Signal::Hangup => process::Signal::HUP,
                };
                process::kill_process(agent, forwarded)?;
            }
            _ = ended.recv() => {
                while let Some((pid, status)) = process::wait(WaitOptions::NOHANG)? {
                    if pid == agent {
                        // 128 plus the signal number, as shells and container runtimes report it.
                        let killed = status.terminating_signal().map(|number| 128 + number);
                        let code = status.exit_status().or(killed);
                        return Ok(code.and_then(|code| code.try_into().ok()).unwrap_or(1));
                    }
                }
            }
        }
    }
}
