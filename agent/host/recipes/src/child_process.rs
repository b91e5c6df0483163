//! Programs that `agent lock` and `agent watch` run for the user, and the signals that stop them.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, kill_process};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

mod descendants;
mod stop_signals;

pub use stop_signals::StopSignals;

/// How long to wait for processes to exit after a signal before escalating to the next signal.
const GRACE: Duration = Duration::from_secs(10);

/// Interval at which to poll for processes that are still running.
const POLL: Duration = Duration::from_millis(20);

/// Builds the command from `words`: a program with its arguments, or a shell command line if `shell` is set.
pub fn command(shell: bool, words: &[String]) -> Command {
    match (shell, words) {
        (false, [program, args @ ..]) => {
            let mut command = Command::new(program);
            command.args(args);
            command
        }
        (_, words) => {
            let mut command = Command::new("/bin/sh");
            command.arg("-c").arg(words.join(" "));
            command
        }
    }
}

/// A running command.
///
/// The command stays in this process's process group, so that it can read from the terminal and receives Ctrl-C. Its descendants
/// are found through `/proc`.
pub struct RunningCommand {
    id: i32,
    ended: oneshot::Receiver<io::Result<ExitStatus>>,
    has_ended: bool,
    status: Option<ExitStatus>,
}

impl RunningCommand {
    /// Starts the command. `input` is written to its standard input, if that is a pipe.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start(command: &mut Command, input: Vec<u8>) -> io::Result<Self> {
        let child = command.spawn()?;
        let id = i32::try_from(child.id()).map_err(io::Error::other)?;
        let (tell, ended) = oneshot::channel();
        std::thread::spawn(move || {
            // Ignore the error: the receiver may have been dropped.
            let _ = tell.send(feed_and_wait(child, &input));
        });
        Ok(Self {
            id,
            ended,
            has_ended: false,
            status: None,
        })
    }

    /// Waits for the command itself to exit. Must not be called again after it has returned. Cancel safe.
    ///
    /// # Errors
    /// When the exit status is unknown.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        let status = (&mut self.ended).await;
        self.has_ended = true;
        let status = status.map_err(io::Error::other)??;
        self.status = Some(status);
        Ok(status)
    }

    /// The exit status of the command itself, once it is known.
    pub fn status(&self) -> Option<ExitStatus> {
        self.status
    }

    /// Sends `signal` to the command and its descendants, and escalates to SIGTERM and SIGKILL for those that remain. Returns
    /// whether all have exited.
    pub async fn stop(&mut self, signal: Signal) -> bool {
        let mut signals = vec![signal, Signal::TERM, Signal::KILL];
        signals.dedup();
        for signal in signals {
            let mut processes: BTreeSet<i32> = descendants::running().into_iter().collect();
            if !self.has_ended {
                processes.insert(self.id);
            }
            for process in processes.into_iter().filter_map(Pid::from_raw) {
                // Ignore the error: the process may have exited already, or may belong to another user.
                let _ = kill_process(process, signal);
            }
            if timeout(GRACE, self.all_ended()).await.is_ok() {
                return true;
            }
        }
        false
    }

    /// Waits until the command and all its descendants have exited.
    pub async fn all_ended(&mut self) {
        if !self.has_ended {
            // Ignore the error: the command has exited even if its status is unknown.
            let _ = self.wait().await;
        }
        loop {
            // Reap orphans, which may have been reparented to this process.
            while matches!(rustix::process::wait(WaitOptions::NOHANG), Ok(Some(_))) {}
            if descendants::running().is_empty() {
                return;
            }
            sleep(POLL).await;
        }
    }
}

fn feed_and_wait(mut child: Child, input: &[u8]) -> io::Result<ExitStatus> {
    if let Some(mut stdin) = child.stdin.take() {
        // Ignore the error: the command may exit without reading its input.
        let _ = stdin.write_all(input);
    }
    child.wait()
}
