//! What processes use, as the kernel counts it.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Sub;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

/// Used by some processes since they started, or between two looks.
#[derive(Debug, Clone, Default)]
pub(crate) struct Usage {
    /// On a processor, by the name of the thread.
    pub(crate) threads: BTreeMap<String, Duration>,
}

impl Usage {
    /// Of one process so far.
    pub(crate) fn of(pid: u32) -> Self {
        let mut usage = Self::default();
        let tasks = fs::read_dir(format!("/proc/{pid}/task")).expect("a running process");
        for task in tasks.flatten() {
            // A thread may have ended since the folder was listed.
            let read = |name: &str| fs::read_to_string(task.path().join(name)).ok();
            if let (Some(name), Some(times)) = (read("comm"), read("schedstat")) {
                let nanos = times.split(' ').next().and_then(|n| n.parse().ok());
                let time = Duration::from_nanos(nanos.expect("nanoseconds come first"));
                *usage.threads.entry(name.trim().to_owned()).or_default() += time;
            }
        }
        usage
    }

    /// On a processor, all threads together.
    pub(crate) fn cpu(&self) -> Duration {
        self.threads.values().sum()
    }
}

impl Sub<&Usage> for Usage {
    type Output = Self;

    fn sub(mut self, earlier: &Self) -> Self {
        for (thread, time) in &mut self.threads {
            *time = time.saturating_sub(earlier.threads.get(thread).copied().unwrap_or_default());
        }
        self
    }
}

/// The CPU time of each thread of a process at one moment. Unlike [`Usage`], a difference is right also if an idle thread ends.
pub(crate) struct CpuMark {
    pid: u32,
    nanos_by_thread: BTreeMap<std::ffi::OsString, u64>,
}

impl CpuMark {
    pub(crate) fn of(pid: u32) -> Self {
        let tasks = fs::read_dir(format!("/proc/{pid}/task")).expect("a running process");
        let times = tasks.flatten().filter_map(|task| {
            let times = fs::read_to_string(task.path().join("schedstat")).ok()?;
            Some((task.file_name(), times.split(' ').next()?.parse().ok()?))
        });
        Self {
            pid,
            nanos_by_thread: times.collect(),
        }
    }

    /// CPU time since the mark, of the threads that run now.
    pub(crate) fn used_since(&self) -> Duration {
        let now = Self::of(self.pid).nanos_by_thread.into_iter();
        let used = now.map(|(thread, nanos)| {
            nanos.saturating_sub(
                self.nanos_by_thread
                    .get(&thread)
                    .copied()
                    .unwrap_or_default(),
            )
        });
        Duration::from_nanos(used.sum())
    }
}

/// Bytes written so far to the disk that temporary files are on, by whomever: the kernel counts for processes only what they
/// make dirty in its cache, a page at a time. `None` where there is no disk of its own behind them.
pub(crate) fn written_to_disk() -> Option<u64> {
    let device = fs::metadata(std::env::temp_dir()).ok()?.dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let text = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
    // Sectors of 512 bytes, whatever the disk's own are.
    let sectors: u64 = text.split_whitespace().nth(6)?.parse().ok()?;
    Some(sectors * 512)
}

/// CPU time of a process so far, also of threads that have ended.
pub(crate) fn cpu_with_ended_threads(pid: u32) -> Duration {
    crate::cores::cpu_time(&read(&format!("/proc/{pid}/stat")), 14)
}

/// Bytes of all files below a directory. Files that are deleted meanwhile count as empty.
pub(crate) fn size_of_directory(path: &std::path::Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => size_of_directory(&entry.path()),
        found => found.map_or(0, |found| found.len()),
    };
    fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .map(size)
        .sum()
}

/// Memory of a process that is in use (RSS), in bytes.
pub(crate) fn memory(pid: u32) -> u64 {
    field(&read(&format!("/proc/{pid}/status")), "VmRSS:") * 1024
}

/// The most that [`memory`] has been.
pub(crate) fn peak_memory(pid: u32) -> u64 {
    field(&read(&format!("/proc/{pid}/status")), "VmHWM:") * 1024
}

/// The part of [`memory`] that the process shares with no other: heap and stacks, but no pages of files.
pub(crate) fn private_memory(pid: u32) -> u64 {
    field(&read(&format!("/proc/{pid}/status")), "RssAnon:") * 1024
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_else(|e| panic!("{path}: {e}"))
}

/// The number behind a name that begins a line.
fn field(text: &str, name: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|rest| rest.split_whitespace().next()?.parse().ok())
        .unwrap_or_else(|| panic!("no number behind {name} in {text:?}"))
}
