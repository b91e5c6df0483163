//! Reads the state of this process's threads from the kernel (`man 5 proc_pid_stat`).

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fs, io};

/// Unit of the times in `/proc`: `USER_HZ` is 100 on amd64 and arm64.
const CLOCK_TICK: Duration = Duration::from_millis(10);

/// The kernel's ID of a thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ThreadId(pub i32);

impl ThreadId {
    pub(super) fn current() -> Self {
        Self(rustix::thread::gettid().as_raw_nonzero().get())
    }
}

/// The scheduling state of a thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunState {
    /// Running, or waiting for a core.
    Runnable,
    /// Waiting for a timer, a socket or a lock.
    Sleeping,
    /// Waiting for a device, or stopped by a signal or a debugger.
    Blocked,
}

/// A snapshot of a thread's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ThreadState {
    /// The thread name, truncated to 15 bytes.
    pub name: String,
    /// The scheduling state.
    pub state: RunState,
    /// The CPU time that the thread has used.
    pub cpu_time: Duration,
}

/// The threads of this process.
///
/// # Errors
/// If `/proc` is not mounted, or the process is out of descriptors.
pub fn thread_states() -> io::Result<BTreeMap<ThreadId, ThreadState>> {
    let mut threads = BTreeMap::new();
    for entry in fs::read_dir("/proc/self/task")? {
        match fs::read(entry?.path().join("stat")) {
            Ok(line) => threads.extend(parse(&String::from_utf8_lossy(&line))),
            Err(error) if crate::Shortage::of(&error).is_some() => return Err(error),
            // The thread has just ended.
            Err(_) => {}
        }
    }
    Ok(threads)
}

fn parse(line: &str) -> Option<(ThreadId, ThreadState)> {
    let (id, rest) = line.split_once(" (")?;
    let (name, rest) = rest.rsplit_once(") ")?;
    let mut fields = rest.split(' ');
    let state = match fields.next()? {
        "R" => RunState::Runnable,
        "D" | "T" | "t" => RunState::Blocked,
        _ => RunState::Sleeping,
    };
    let user: u64 = fields.nth(10)?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    let thread = ThreadState {
        name: name.to_owned(),
        state,
        cpu_time: CLOCK_TICK.mul_f64((user + system) as f64),
    };
    Some((ThreadId(id.parse().ok()?), thread))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_name_state_and_cpu_time() {
        let line = "42 (a) (b) D 1 42 42 0 -1 4194368 7 0 0 0 150 50 9 9 10 -10 7 0";
        let thread = ThreadState {
            name: "a) (b".to_owned(),
            state: RunState::Blocked,
            cpu_time: Duration::from_secs(2),
        };
        assert_eq!(parse(line), Some((ThreadId(42), thread)));
    }

    #[test]
    fn the_calling_thread_is_runnable() {
        let threads = thread_states().unwrap();
        assert_eq!(threads[&ThreadId::current()].state, RunState::Runnable);
    }
}
