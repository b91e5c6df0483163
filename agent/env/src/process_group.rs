//! Commands that the agent runs, with everything that they start.

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;

/// The variable with the socket of the service manager, which only the agent itself may send messages to.
pub const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

/// The variable with the timeout of the service manager's watchdog, in microseconds.
pub const WATCHDOG_USEC: &str = "WATCHDOG_USEC";

/// The variable with the process that this watchdog is for.
pub const WATCHDOG_PID: &str = "WATCHDOG_PID";

/// Makes a command the leader of a new process group, so that signals to the agent's group do not reach it, and keeps the
/// service manager from taking it for the agent.
pub fn separate(command: &mut Command) -> &mut Command {
    for variable in [NOTIFY_SOCKET, WATCHDOG_USEC, WATCHDOG_PID] {
        command.env_remove(variable);
    }
    command.process_group(0)
}

/// The process group of a command that was started as the leader of a new one. It is killed when this is dropped, unless
/// the command has ended by itself.
pub struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    /// The group of the command with this process id.
    pub fn led_by(id: Option<u32>) -> Self {
        let id = id.and_then(|id| i32::try_from(id).ok());
        Self(id.and_then(Pid::from_raw))
    }

    /// Sends a signal to the command and all that it has started.
    pub fn signal(&self, signal: Signal) {
        if let Some(group) = self.0 {
            // An error means that everything has just ended by itself.
            let _ = kill_process_group(group, signal);
        }
    }

    /// The command has ended: what it has left running on purpose may live on, and its id may soon be another's.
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
    async fn commands_cannot_speak_for_the_agent() {
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg("echo \"<$NOTIFY_SOCKET>\"");
        command.env(NOTIFY_SOCKET, "/run/notify");
        let output = separate(&mut command).output().await.unwrap();
        assert_eq!(output.stdout, b"<>\n");
    }
}
