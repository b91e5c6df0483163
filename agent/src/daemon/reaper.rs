//! Reaps orphans when the agent is process 1 of a container. Scripts that time out would leave zombies there.
//!
//! Process 1 runs the agent as its child: waiting for any child in the agent itself would take exit codes from its checks.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::process::{self, Pid, WaitOptions};
use tokio::signal::unix::{SignalKind, signal};

use super::Options;
use super::signals::{self, Signal};
use crate::config::Config;

/// Whether this is process 1, and the agent may run programs.
pub(super) fn is_needed(flags: &Options, config: &Config) -> bool {
    let checks = config.check_settings;
    let runs_programs = checks.enable_script_checks
        || checks.enable_local_script_checks
        || !config.disable_remote_exec
        || !config.watches.is_empty();
    // The child could not read a pipe again.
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
    // The child delays its shutdown itself.
    let mut signals = signals::listen(std::time::Duration::ZERO)?;
    let mut ended = signal(SignalKind::child())?;
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    let program = std::env::current_exe().unwrap_or_else(|_| name.into());
    // In the same group it would get a terminal's Ctrl-C twice, which ends its leave.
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
                        // As shells and container runtimes report it.
                        let killed = status.terminating_signal().map(|number| 128 + number);
                        let code = status.exit_status().or(killed);
                        return Ok(code.and_then(|code| code.try_into().ok()).unwrap_or(1));
                    }
                }
            }
        }
    }
}
