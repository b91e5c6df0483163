use std::process::Command;
use std::time::Duration;

use crate::process::Process;

/// The system calls that wait for a slow disk.
const SYNCS: &str = "fsync,fdatasync";

/// Further system calls that block when a disk does not respond at all. A `?` marks a call that some architectures lack.
const WRITES: &str = "pwrite64,fallocate,ftruncate,?rename,?renameat,renameat2,?unlink,unlinkat";

/// Delay for a stalled disk: longer than any test.
const STALL_TIME: Duration = Duration::from_secs(1800);

/// Delays the disk calls of one process until it is dropped. Needs `strace`, and [`crate::as_root`].
///
/// Drop it before the process, because a traced process cannot be waited for.
pub struct SlowDisk {
    _strace: Process,
}

impl SlowDisk {
    /// Adds `delay` to every sync call of the process.
    ///
    /// # Panics
    /// If the process cannot be traced.
    #[track_caller]
    pub fn delay(pid: u32, delay: Duration) -> Self {
        Self::inject(pid, SYNCS, delay)
    }

    /// Blocks all sync calls and file modifications of the process.
    ///
    /// # Panics
    /// If the process cannot be traced.
    #[track_caller]
    pub fn stall(pid: u32) -> Self {
        Self::inject(pid, &format!("{SYNCS},{WRITES}"), STALL_TIME)
    }

    #[track_caller]
    fn inject(pid: u32, calls: &str, delay: Duration) -> Self {
        let mut command = Command::new("strace");
        command.args(["-f", "-o", "/dev/null", "-p", &pid.to_string()]);
        command.args(["-e", &format!("trace={calls}")]);
        let delay_us = delay.as_micros();
        command.args(["-e", &format!("inject={calls}:delay_enter={delay_us}")]);
        let strace = Process::start("strace", command);
        strace.wait_for_line(&format!("Process {pid} attached"));
        Self { _strace: strace }
    }
}
