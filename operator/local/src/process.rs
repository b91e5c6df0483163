//! Finds, starts and signals agent processes. A process is identified by PID and start time, so a
//! reused PID is never signalled.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// Environment variable with the hash of an agent's configuration. The operator reads it back from `/proc`.
pub const REVISION: &str = "CONSULCLUSTER_REVISION";

/// Environment variable with the socket on which systemd awaits messages of a unit with
/// `Type=notify`.
const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

/// Unit of times in `/proc/PID/stat`. It is 100 on all architectures that Rust's standard library
/// supports on Linux.
const TICKS_PER_SECOND: f64 = 100.0;

/// Identifies a process even if its PID is reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Identity {
    /// Process ID.
    pub pid: i32,
    /// Start time in ticks since boot.
    pub started: u64,
}

/// A running agent, as described by its arguments and environment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The process.
    pub identity: Identity,
    /// Whether it runs with `-bootstrap`.
    pub bootstrap: bool,
    /// Hash of the configuration that the agent was started with. Empty if the operator did not start it.
    pub revision: String,
    /// Address that it binds.
    pub bind: Option<String>,
}

/// Finds the running agents whose data directory is in `dir`, keyed by the name of the data directory. `program` is the file name
/// of the agent binary. It is compared so that a shell or tracer with the same arguments is not mistaken for an agent.
pub fn find(dir: &Path, program: &OsStr) -> BTreeMap<String, Found> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter_map(|pid| agent(pid, dir, program)).collect()
}

fn agent(pid: i32, dir: &Path, program: &OsStr) -> Option<(String, Found)> {
    let proc = PathBuf::from(format!("/proc/{pid}"));
    let cmdline = fs::read(proc.join("cmdline")).ok()?;
    let args: Vec<&OsStr> = cmdline
        .split(|byte| *byte == 0)
        .map(OsStr::from_bytes)
        .collect();
    let data_dir = value(&args, "data-dir")?;
    let cwd = fs::read_link(proc.join("cwd")).ok()?;
    let data_dir = cwd.join(data_dir);
    let name = data_dir.file_name()?.to_str()?.to_owned();
    let parent = fs::canonicalize(data_dir.parent()?).ok()?;
    // The kernel appends " (deleted)" if the binary was replaced.
    let exe = fs::read_link(proc.join("exe")).ok()?;
    let exe = exe.file_name()?.to_str()?.trim_end_matches(" (deleted)");
    if parent != dir || exe != program {
        return None;
    }
    let found = Found {
        identity: Identity {
            pid,
            started: started(pid)?,
        },
        bootstrap: switch(&args, "bootstrap"),
        revision: environment(&proc, REVISION).unwrap_or_default(),
        bind: value(&args, "bind").and_then(|bind| bind.to_str().map(str::to_owned)),
    };
    Some((name, found))
}

/// Name of a flag without dashes, and its value after `=`.
fn flag(arg: &OsStr) -> Option<(&[u8], Option<&OsStr>)> {
    let word = arg.as_bytes().strip_prefix(b"-")?;
    let word = word.strip_prefix(b"-").unwrap_or(word);
    let mut parts = word.splitn(2, |byte| *byte == b'=');
    Some((parts.next()?, parts.next().map(OsStr::from_bytes)))
}

fn value<'a>(args: &[&'a OsStr], name: &str) -> Option<&'a OsStr> {
    let at = args
        .iter()
        .position(|arg| flag(arg).is_some_and(|(word, _)| word == name.as_bytes()))?;
    let (_, value) = flag(args[at])?;
    value.or_else(|| args.get(at + 1).copied())
}

fn switch(args: &[&OsStr], name: &str) -> bool {
    let given = args
        .iter()
        .filter_map(|arg| flag(arg))
        .rfind(|(word, _)| *word == name.as_bytes());
    given.is_some_and(|(_, value)| {
        value.is_none_or(|value| !matches!(value.as_bytes(), b"false" | b"0" | b"f"))
    })
}

fn environment(proc: &Path, name: &str) -> Option<String> {
    let text = fs::read(proc.join("environ")).ok()?;
    let own = text
        .split(|byte| *byte == 0)
        .find_map(|entry| entry.strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
    String::from_utf8(own.to_vec()).ok()
}

/// Start time of a running process. A zombie counts as running while it has other threads, because
/// its sockets are still bound.
fn started(pid: i32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // Field 2 is the name in parentheses and can contain anything. After it follow the state (3),
    // the number of threads (20) and the start time (22).
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace();
    let state = fields.next()?;
    let threads: u64 = fields.nth(16)?.parse().ok()?;
    let started = fields.nth(1)?.parse().ok()?;
    let ended = matches!(state, "X" | "x") || (state == "Z" && threads <= 1);
    (!ended).then_some(started)
}

impl Identity {
    /// Identity of a child process. The child must not have been reaped yet, so that its PID cannot have been reused.
    pub fn of(child: &Child) -> Option<Self> {
        let pid = i32::try_from(child.id()).ok()?;
        Some(Identity {
            pid,
            started: started(pid)?,
        })
    }

    /// Whether the process is still running.
    pub fn lives(self) -> bool {
        started(self.pid) == Some(self.started)
    }

    /// Time since its start.
    pub fn uptime(self) -> Duration {
        let now = fs::read_to_string("/proc/uptime").ok();
        let now = now
            .and_then(|text| text.split_ascii_whitespace().next()?.parse::<f64>().ok())
            .unwrap_or(0.0);
        // Exact enough: 2^53 ticks are three million years.
        let since = self.started as f64 / TICKS_PER_SECOND;
        Duration::try_from_secs_f64(now - since).unwrap_or_default()
    }

    /// Sends a signal; false if the process has ended. The pidfd is opened before the start time is
    /// compared, so the signal cannot reach another process with the same PID.
    ///
    /// # Errors
    /// A system call failed.
    pub fn signal(self, signal: Signal) -> std::io::Result<bool> {
        let Some(pid) = Pid::from_raw(self.pid) else {
            return Ok(false);
        };
        let sent = pidfd_open(pid, PidfdFlags::empty()).and_then(|handle| {
            if !self.lives() {
                return Ok(false);
            }
            pidfd_send_signal(&handle, signal).map(|()| true)
        });
        match sent {
            Err(rustix::io::Errno::SRCH) => Ok(false),
            sent => Ok(sent?),
        }
    }
}

/// Starts an agent in its own process group, so that Ctrl-C only reaches the operator. Its output
/// is appended to `log`.
///
/// # Errors
/// The log cannot be opened or the program cannot be started.
pub fn start(
    program: &Path,
    args: &[String],
    revision: &str,
    log: &Path,
) -> std::io::Result<Child> {
    let out = fs::OpenOptions::new().create(true).append(true).open(log)?;
    let err = out.try_clone()?;
    let mut command = agent_command(program, args, revision);
    command.stdout(out).stderr(err).spawn()
}

fn agent_command(program: &Path, args: &[String], revision: &str) -> Command {
    let mut command = Command::new(program);
    command
        .args(args)
        .env(REVISION, revision)
        // The operator is the main process of the systemd unit, so an agent must not report readiness on its behalf.
        .env_remove(NOTIFY_SOCKET)
        .stdin(Stdio::null())
        .process_group(0);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<&OsStr> {
        line.split(' ').map(OsStr::new).collect()
    }

    #[test]
    fn flags_are_parsed_in_all_spellings() {
        let args = words("agent -server --bootstrap -data-dir=/a/b --bind 127.0.0.1");
        assert_eq!(value(&args, "data-dir"), Some(OsStr::new("/a/b")));
        assert_eq!(value(&args, "bind"), Some(OsStr::new("127.0.0.1")));
        assert!(switch(&args, "bootstrap"));
        assert!(!switch(&words("agent -bootstrap=false"), "bootstrap"));
        assert!(!switch(&words("agent -bootstrap-expect=3"), "bootstrap"));
        assert!(!switch(&words("agent bootstrap"), "bootstrap"));
    }

    #[test]
    fn a_process_is_identified_by_pid_and_start_time() {
        let own = i32::try_from(std::process::id()).unwrap();
        let identity = Identity {
            pid: own,
            started: started(own).unwrap(),
        };
        assert!(identity.lives());
        let another = Identity {
            started: identity.started + 1,
            ..identity
        };
        assert!(!another.lives());
        assert!(
            !another.signal(Signal::TERM).unwrap(),
            "a process with another start time must not be signalled"
        );
        assert!(identity.uptime() < Duration::from_secs(86_400));
    }

    #[test]
    fn an_agent_does_not_inherit_the_systemd_notify_socket() {
        let command = agent_command(Path::new("agent"), &[], "r");
        let mut changes = command.get_envs();
        assert!(changes.any(|change| change == (OsStr::new(NOTIFY_SOCKET), None)));
    }

    #[test]
    fn a_zombie_is_not_running() {
        let dir = tempfile::tempdir().unwrap();
        let mut child = start(Path::new("/bin/true"), &[], "r", &dir.path().join("log")).unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        while started(pid).is_some() {
            std::thread::yield_now();
        }
        child.wait().unwrap();
    }

    #[test]
    fn an_agent_is_found_by_its_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        let folder = fs::canonicalize(dir.path()).unwrap();
        let data = folder.join("demo-server-1");
        // Blocks on its standard input, which stays open here.
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", "read line", "-data-dir"])
            .arg(data)
            .arg("-bootstrap")
            .env(REVISION, "abc")
            .stdin(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // The parent continues before the kernel has set up the child's arguments and environment.
        let environ = format!("/proc/{}/environ", child.id());
        while fs::read(&environ).unwrap().is_empty() {
            std::thread::yield_now();
        }
        let shell = fs::read_link(format!("/proc/{}/exe", child.id())).unwrap();
        let found = find(&folder, shell.file_name().unwrap());
        let other = find(&folder, OsStr::new("agent"));
        child.kill().unwrap();
        child.wait().unwrap();
        let agent = found.get("demo-server-1").unwrap();
        assert_eq!((agent.revision.as_str(), agent.bootstrap), ("abc", true));
        assert!(
            other.is_empty(),
            "another binary must not be taken for an agent"
        );
        assert!(!agent.identity.lives());
    }
}
