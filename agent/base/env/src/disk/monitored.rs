//! Tracks pending disk calls, so that a stall can be detected while it is in progress.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use parking_lot::Mutex;

use super::{Disk, File};
use crate::Shortage;

/// The disk is considered stalled once a call has taken this long. Equal to the time without contact after which a leader is
/// considered lost.
const STALL_TIME_MIN: Duration = Duration::from_secs(3);

/// The current activity of a disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiskActivity {
    /// The oldest pending call.
    pub oldest_call: Option<PendingCall>,
    /// Time since a call last failed because of resource exhaustion ([`Shortage`]).
    pub since_shortage: Option<Duration>,
}

/// A call that has not returned yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingCall {
    /// The name of the operation, such as `sync` or `write`.
    pub operation: &'static str,
    /// The directory in which the call operates. The file name is not recorded, because an open file may have been renamed.
    pub directory: Arc<Path>,
    /// Time since the call started.
    pub age: Duration,
}

impl DiskActivity {
    /// Returns the oldest pending call if the disk is stalled.
    pub fn stall(self) -> Option<PendingCall> {
        self.oldest_call.filter(|call| call.age >= STALL_TIME_MIN)
    }
}

impl fmt::Display for PendingCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operation = self.operation;
        let directory = self.directory.display();
        let seconds = self.age.as_secs();
        write!(
            f,
            "a {operation} in {directory} has not returned for {seconds} s"
        )
    }
}

/// A disk that reports its [`DiskActivity`].
pub struct MonitoredDisk<D> {
    disk: D,
    calls: Arc<Calls>,
}

struct MonitoredFile {
    file: Arc<dyn File>,
    directory: Arc<Path>,
    calls: Arc<Calls>,
}

#[derive(Default)]
struct Calls(Mutex<CallsState>);

#[derive(Default)]
struct CallsState {
    /// Operation, directory and start time, keyed by the sequence number of the call.
    pending: BTreeMap<u64, (&'static str, Arc<Path>, Instant)>,
    count: u64,
    last_shortage: Option<Instant>,
}

impl Calls {
    fn record<T>(
        &self,
        operation: &'static str,
        directory: impl Into<Arc<Path>>,
        call: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let pending = (operation, directory.into(), Instant::now());
        let mut state = self.0.lock();
        state.count += 1;
        let number = state.count;
        state.pending.insert(number, pending);
        drop(state);
        let result = call();
        let mut state = self.0.lock();
        state.pending.remove(&number);
        if result.as_ref().is_err_and(is_shortage) {
            state.last_shortage = Some(Instant::now());
        }
        result
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn is_shortage(error: &io::Error) -> bool {
    Shortage::of(error).is_some()
}

impl<D> MonitoredDisk<D> {
    /// Records the calls to `disk` and to the files that it opens.
    pub fn new(disk: D) -> Self {
        let calls = Arc::default();
        Self { disk, calls }
    }

    fn monitor(&self, file: Arc<dyn File>, path: &Path) -> Arc<dyn File> {
        let directory = parent(path).into();
        let calls = Arc::clone(&self.calls);
        Arc::new(MonitoredFile {
            file,
            directory,
            calls,
        })
    }
}

impl<D: Disk> Disk for MonitoredDisk<D> {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let call = || self.disk.create_dir_all(path);
        self.calls.record("creation", parent(path), call)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<OsString>> {
        self.calls
            .record("listing", path, || self.disk.read_dir(path))
    }

    fn exists(&self, path: &Path) -> bool {
        let call = || Ok(self.disk.exists(path));
        matches!(self.calls.record("lookup", parent(path), call), Ok(true))
    }

    fn read_link(&self, path: &Path) -> Option<PathBuf> {
        let call = || Ok(self.disk.read_link(path));
        self.calls.record("lookup", parent(path), call).ok()?
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let file = self
            .calls
            .record("lookup", parent(path), || self.disk.open(path))?;
        Ok(self.monitor(file, path))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let call = || self.disk.create(path);
        Ok(self.monitor(self.calls.record("creation", parent(path), call)?, path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let call = || self.disk.rename(from, to);
        self.calls.record("rename", parent(from), call)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let call = || self.disk.remove_file(path);
        self.calls.record("removal", parent(path), call)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.calls.record("sync", path, || self.disk.sync_dir(path))
    }

    fn wants_threads(&self) -> bool {
        self.disk.wants_threads()
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.calls
            .record("read", parent(path), || self.disk.read(path))
    }

    fn activity(&self) -> DiskActivity {
        let state = self.calls.0.lock();
        let oldest = state.pending.values().next();
        DiskActivity {
            oldest_call: oldest.map(|(operation, directory, began)| PendingCall {
                operation,
                directory: Arc::clone(directory),
                age: began.elapsed(),
            }),
            since_shortage: state.last_shortage.map(|at| at.elapsed()),
        }
    }
}

impl MonitoredFile {
    fn record<T>(
        &self,
        operation: &'static str,
        call: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        self.calls
            .record(operation, Arc::clone(&self.directory), call)
    }
}

impl File for MonitoredFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.record("read", || self.file.read_at(buffer, offset))
    }

    fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.record("write", || self.file.write_all_at(data, offset))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.record("sync", || self.file.sync_data())
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        self.record("reservation", || self.file.reserve(len))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.record("resize", || self.file.set_len(len))
    }

    fn len(&self) -> io::Result<u64> {
        self.record("lookup", || self.file.len())
    }

    fn evict_cache(&self) {
        self.file.evict_cache();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RealDisk;

    #[test]
    fn oldest_pending_disk_call_is_reported_until_it_returns() {
        let disk = MonitoredDisk::new(RealDisk);
        let oldest = || disk.activity().oldest_call.map(|call| call.operation);
        let calls = &disk.calls;
        let path = Path::new("/data");
        let inner = || calls.record("write", path, || Ok(oldest()));
        assert_eq!(calls.record("sync", path, inner).unwrap(), Some("sync"));
        assert_eq!(oldest(), None);
    }

    #[test]
    fn records_only_resource_exhaustion_errors() {
        let disk = MonitoredDisk::new(RealDisk);
        let fail = |kind: io::ErrorKind| {
            let call = || Err::<(), _>(kind.into());
            assert!(disk.calls.record("write", Path::new("/a"), call).is_err());
            disk.activity().since_shortage
        };
        assert_eq!(fail(io::ErrorKind::NotFound), None);
        assert!(fail(io::ErrorKind::StorageFull).is_some());
    }
}
