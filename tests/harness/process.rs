use std::io::{BufRead as _, BufReader, Read};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use rustix::process::{Pid, kill_process};

use crate::wait::{DEADLINE, eventually};

/// A signal that a test sends.
pub use rustix::process::Signal;

/// One line that a process printed.
#[derive(Debug, Clone)]
pub struct Line {
    /// Time at which the line was read.
    pub at: Instant,
    /// The line without its line end.
    pub text: String,
    /// Whether the line was printed on stderr.
    pub stderr: bool,
}

/// Time limit for the rest of the output of a process that has exited.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Log {
    lines: Vec<Line>,
    open_streams: u8,
}

/// A running program whose output is collected line by line. It is killed with SIGKILL when dropped.
pub struct Process {
    name: String,
    child: Mutex<Child>,
    log: Arc<SharedLog>,
}

/// The log that the reader threads share with the test.
struct SharedLog {
    state: Mutex<Log>,
    changed: Condvar,
}

impl Process {
    /// Starts `command`. `name` is used in messages.
    ///
    /// # Panics
    /// When it cannot be started.
    pub fn start(name: &str, mut command: Command) -> Self {
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|e| panic!("cannot start {command:?}: {e}"));
        let log = Arc::new(SharedLog {
            state: Mutex::new(Log {
                lines: Vec::new(),
                open_streams: 2,
            }),
            changed: Condvar::new(),
        });
        let stdout = child.stdout.take().expect("stdout is piped");
        let stderr = child.stderr.take().expect("stderr is piped");
        collect(stdout, false, &log);
        collect(stderr, true, &log);
        Self {
            name: name.to_owned(),
            child: Mutex::new(child),
            log,
        }
    }

    /// The process ID.
    pub fn pid(&self) -> u32 {
        self.child.lock().id()
    }

    /// Sends a signal, if the process is still running.
    pub fn signal(&self, signal: Signal) {
        let mut child = self.child.lock();
        // The process id may be reused as soon as the process has been waited for.
        if matches!(child.try_wait(), Ok(None)) {
            let _ = kill_process(Pid::from_child(&child), signal);
        }
    }

    /// Kills the process with SIGKILL and waits until it has exited.
    pub fn kill(mut self) {
        self.kill_and_wait();
    }

    fn kill_and_wait(&mut self) {
        // A binary with coverage instrumentation writes its profile only on a clean exit.
        if std::env::var_os("LLVM_PROFILE_FILE").is_some() {
            self.signal(Signal::TERM);
        } else {
            let _ = self.child.lock().kill();
        }
        let _ = self.child.lock().wait();
    }

    /// Waits until all output of an exiting process is read. The wait is bounded, because a child process may have
    /// inherited the streams and still run.
    pub fn drain(&self) {
        let mut log = self.log.state.lock();
        self.log
            .changed
            .wait_while_for(&mut log, |log| log.open_streams > 0, DRAIN_TIMEOUT);
    }

    /// Waits until the process exits by itself.
    ///
    /// # Panics
    /// If it does not exit in time.
    #[track_caller]
    pub fn wait(&mut self) -> ExitStatus {
        let name = self.name.clone();
        let status = eventually(&format!("{name} exits"), || {
            match self.child.lock().try_wait() {
                Ok(Some(status)) => Ok(status),
                Ok(None) => Err("still running".to_owned()),
                Err(e) => Err(e.to_string()),
            }
        });
        self.drain();
        status
    }

    /// Whether the process is still running.
    pub fn is_running(&self) -> bool {
        matches!(self.child.lock().try_wait(), Ok(None))
    }

    /// All lines printed so far.
    pub fn lines(&self) -> Vec<Line> {
        self.log.state.lock().lines.clone()
    }

    /// Number of lines so far: a position for [`Process::wait_for_line_after`].
    pub fn mark(&self) -> usize {
        self.log.state.lock().lines.len()
    }

    /// Number of lines so far that contain `part`.
    pub fn count(&self, part: &str) -> usize {
        self.log
            .state
            .lock()
            .lines
            .iter()
            .filter(|line| line.text.contains(part))
            .count()
    }

    /// All of stderr so far.
    pub fn stderr(&self) -> String {
        self.text(true)
    }

    /// All of stdout so far.
    pub fn stdout(&self) -> String {
        self.text(false)
    }

    fn text(&self, stderr: bool) -> String {
        self.log
            .state
            .lock()
            .lines
            .iter()
            .filter(|line| line.stderr == stderr)
            .map(|line| format!("{}\n", line.text))
            .collect()
    }

    /// Waits for a line that contains `part`. Lines that were printed earlier count, too.
    ///
    /// # Panics
    /// If the process exits or the time limit passes without such a line. The message contains the end of the log.
    #[track_caller]
    pub fn wait_for_line(&self, part: &str) -> Line {
        self.wait_for_line_after(0, part)
    }

    /// Waits for a line after position `mark` that contains `part`.
    ///
    /// # Panics
    /// As [`Process::wait_for_line`].
    #[track_caller]
    pub fn wait_for_line_after(&self, mark: usize, part: &str) -> Line {
        let start = Instant::now();
        let mut seen = mark;
        let mut log = self.log.state.lock();
        loop {
            if let Some(line) = log
                .lines
                .get(seen..)
                .and_then(|new| new.iter().find(|line| line.text.contains(part)))
            {
                return line.clone();
            }
            seen = seen.max(log.lines.len());
            let left = DEADLINE.saturating_sub(start.elapsed());
            if log.open_streams == 0 || left.is_zero() {
                let why = if left.is_zero() {
                    "is still running"
                } else {
                    "has exited"
                };
                let tail = tail(&log.lines);
                drop(log);
                panic!(
                    "{} {why} without a line that contains {part:?}:\n{tail}",
                    self.name
                );
            }
            self.log.changed.wait_for(&mut log, left);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill_and_wait();
        if std::thread::panicking() {
            // The test has already printed its failure. Add the end of the log as context.
            eprintln!("--- {}\n{}", self.name, tail(&self.log.state.lock().lines));
        }
    }
}

fn tail(lines: &[Line]) -> String {
    let from = lines.len().saturating_sub(80);
    lines[from..]
        .iter()
        .map(|line| format!("    {}\n", line.text))
        .collect()
}

fn collect(stream: impl Read + Send + 'static, stderr: bool, log: &Arc<SharedLog>) {
    let log = Arc::clone(log);
    std::thread::spawn(move || {
        let mut stream = BufReader::new(stream);
        let mut bytes = Vec::new();
        while matches!(stream.read_until(b'\n', &mut bytes), Ok(n) if n > 0) {
            let line = Line {
                at: Instant::now(),
                text: String::from_utf8_lossy(&bytes).trim_end().to_owned(),
                stderr,
            };
            bytes.clear();
            log.state.lock().lines.push(line);
            log.changed.notify_all();
        }
        log.state.lock().open_streams -= 1;
        log.changed.notify_all();
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Process {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Process::start("sh", command)
    }

    #[test]
    fn lines_are_found_in_both_stdout_and_stderr() {
        let mut process = shell("echo one; echo two >&2");
        assert!(!process.wait_for_line("one").stderr);
        assert!(process.wait_for_line("two").stderr);
        assert!(process.wait().success());
        assert_eq!(process.stdout(), "one\n");
    }

    #[test]
    #[should_panic(expected = "has exited without a line")]
    fn waiting_for_a_line_fails_when_the_process_exits() {
        shell("echo one").wait_for_line("two");
    }

    #[test]
    fn wait_for_line_after_ignores_earlier_lines() {
        let process = shell("echo a 1; echo a 2");
        process.wait_for_line("a 1");
        assert_eq!(process.wait_for_line_after(1, "a ").text, "a 2");
    }

    #[test]
    fn a_killed_process_is_gone() {
        let process = shell("exec sleep 1000");
        let pid = Pid::from_child(&process.child.lock());
        process.kill();
        assert!(rustix::process::test_kill_process(pid).is_err());
    }
}
