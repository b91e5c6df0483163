//! Reads the resource usage of processes from the kernel.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

/// The CPU time of each thread of a process at one point in time. The difference between two marks stays correct if an idle
/// thread exits.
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

    /// Returns the CPU time that the currently existing threads have used since the mark.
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

/// Returns the total CPU time of a process, including threads that have exited.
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

/// Returns the peak value of [`memory`].
pub(crate) fn peak_memory(pid: u32) -> u64 {
    field(&read(&format!("/proc/{pid}/status")), "VmHWM:") * 1024
}

/// Sets [`peak_memory`] back to the memory that is in use now.
pub(crate) fn reset_peak_memory(pid: u32) {
    let path = format!("/proc/{pid}/clear_refs");
    fs::write(&path, "5").unwrap_or_else(|e| panic!("{path}: {e}"));
}

/// Like [`peak_memory`], for a child process that may have exited.
pub(crate) fn peak_memory_while_running(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status
        .contains("VmHWM:")
        .then(|| field(&status, "VmHWM:") * 1024)
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_else(|e| panic!("{path}: {e}"))
}

/// Returns the number that follows `name` at the start of a line.
fn field(text: &str, name: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|rest| rest.split_whitespace().next()?.parse().ok())
        .unwrap_or_else(|| panic!("no number after {name} in {text:?}"))
}
