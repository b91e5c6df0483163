//! Process groups for the commands that the agent runs, including their child processes.

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;

/// The environment variable with the service manager's socket. Only the agent itself may send messages to it.
pub const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

/// The environment variable with the timeout of the service manager's watchdog, in microseconds.
pub const WATCHDOG_USEC: &str = "WATCHDOG_USEC";

/// The environment variable with the ID of the process that the watchdog monitors.
pub const WATCHDOG_PID: &str = "WATCHDOG_PID";

/// Makes a command the leader of a new process group, so that signals to the agent's group do not reach it. Also removes the
/// service manager's variables, so that the service manager does not mistake the command for the agent.
pub fn separate(command: &mut Command) -> &mut Command {
    for variable in [NOTIFY_SOCKET, WATCHDOG_USEC, WATCHDOG_PID] {
        command.env_remove(variable);
    }
    command.process_group(0)
}

/// The process group of a command that was started as a group leader. The group is killed on drop, unless the command has already
/// exited.
pub struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    /// The group of the command with this process id.
    pub fn led_by(id: Option<u32>) -> Self {
        let id = id.and_then(|id| i32::try_from(id).ok());
        Self(id.and_then(Pid::from_raw))
    }

    /// Sends a signal to the whole process group: the command, and the processes that it has started directly or indirectly.
    pub fn signal(&self, signal: Signal) {
        if let Some(group) = self.0 {
            // An error means that all processes of the group have already exited.
            let _ = kill_process_group(group, signal);
        }
    }

    /// Gives up the group without killing it, after the command has exited. Background processes of the command are allowed to
    /// keep running, and a later signal could hit an unrelated process that has reused the ID.
    pub fn release(mut self) {
        self.0 = None;
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn commands_do_not_inherit_the_notify_socket() {
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg("echo \"<$NOTIFY_SOCKET>\"");
        command.env(NOTIFY_SOCKET, "/run/notify");
        let output = separate(&mut command).output().await.unwrap();
        assert_eq!(output.stdout, b"<>\n");
    }
}
