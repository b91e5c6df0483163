use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};

use super::KUBE_DEADLINE;

/// Root directory of the source tree.
fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

/// Absolute path of a file or directory in the source tree.
pub fn source_path(path: &str) -> PathBuf {
    root().join(path)
}

/// Runs `tests/kube/testbed` with these arguments, as [`run_command`] does.
///
/// # Errors
/// The output, if the command fails.
#[track_caller]
pub fn testbed(arguments: &[&str]) -> Result<String, String> {
    run_command(Command::new(source_path("tests/kube/testbed")).args(arguments))
}

/// Runs `kubectl` with these arguments, as [`run_command`] does.
///
/// # Errors
/// The output, if the command fails.
#[track_caller]
pub fn kubectl(arguments: &[&str]) -> Result<String, String> {
    run_command(Command::new("kubectl").args(arguments))
}

/// Name of an image under test: `agent` or `operator`. `tests/kube/testbed images` builds and loads it.
pub fn image(source_path: &str) -> String {
    format!("localhost/{source_path}:test")
}

#[track_caller]
pub(super) fn run_checked(command: &mut Command) -> String {
    run_command(command).unwrap_or_else(|output| panic!("{command:?} failed: {output}"))
}

/// Runs a command with the timeout of [`output_of`], and returns its stdout.
///
/// # Errors
/// The command's stdout and stderr, if it fails.
#[track_caller]
pub fn run_command(command: &mut Command) -> Result<String, String> {
    let output = output_of(command);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(format!("{}{}", text(&output.stdout), text(&output.stderr)))
    }
}

/// [`Command::output`] with a time limit. Commands such as `kubectl delete` wait for days otherwise.
///
/// # Panics
/// If the command does not start, or runs longer than [`KUBE_DEADLINE`]. On timeout, it is killed with its children.
#[track_caller]
pub fn output_of(command: &mut Command) -> Output {
    output_within(KUBE_DEADLINE, command)
}

#[track_caller]
fn output_within(deadline: Duration, command: &mut Command) -> Output {
    command.stdin(Stdio::null()).process_group(0);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = child.spawn();
    let child = child.unwrap_or_else(|e| panic!("{command:?} does not start: {e}"));
    let group = Pid::from_child(&child);
    let (running, ended) = mpsc::channel::<()>();
    let killer = std::thread::spawn(move || {
        let is_late = ended.recv_timeout(deadline) == Err(RecvTimeoutError::Timeout);
        is_late && kill_process_group(group, Signal::KILL).is_ok()
    });
    let output = child.wait_with_output().expect("its output is read");
    drop(running);
    let is_killed = killer.join().expect("the thread does not panic");
    assert!(
        !is_killed,
        "{command:?} did not end within {deadline:?}: {output:?}"
    );
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "did not end within")]
    fn a_command_that_hangs_is_killed_with_its_children() {
        let script = ["-c", "sleep 100000; true"];
        output_within(Duration::from_millis(100), Command::new("sh").args(script));
    }
}
