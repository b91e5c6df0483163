//! Retries operations that fail for lack of disk space, file descriptors or memory. Returning such an error would stop Raft.

use std::io;
use std::time::Duration;

use super::blocking::run_blocking;
use super::snapshot::{SnapshotFile, SnapshotStore, Staged};
use agent_env::Shortage;

/// Interval between attempts.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Paces the retries of one operation.
pub(super) struct Retries {
    operation: &'static str,
    has_warned: bool,
}

impl Retries {
    /// Starts pacing the retries of an operation. `operation` completes the log message "cannot ...".
    pub(super) fn of(operation: &'static str) -> Self {
        Self {
            operation,
            has_warned: false,
        }
    }

    /// Logs the first shortage, and waits until the next attempt is due.
    pub(super) async fn pause(&mut self, shortage: Shortage, error: impl std::fmt::Display) {
        if !std::mem::replace(&mut self.has_warned, true) {
            let operation = self.operation;
            let remedy = shortage.remedy();
            tracing::warn!(target: "raft", "cannot {operation}, retrying: {shortage}: {error}; {remedy}");
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// The exhausted resource that kept a temporary file from being written. A sync that runs out of space counts too, as happens on
/// file systems with delayed allocation. Retrying is safe, because the next attempt writes a new file.
pub(super) fn of_temporary_file(error: &io::Error) -> Option<Shortage> {
    Shortage::of(error).or_else(|| is_disk_full(error).then_some(Shortage::DiskSpace))
}

/// The exhausted resource that kept a directory from being opened for a sync. Opening needs no disk space, so an out-of-space
/// error comes from the sync itself and must not be retried.
pub(super) fn of_directory_sync(error: &io::Error) -> Option<Shortage> {
    Shortage::of(error).filter(|shortage| *shortage != Shortage::DiskSpace)
}

/// Whether an operation failed for lack of disk space.
pub(super) fn is_disk_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Like [`Staged::publish`], but retries while a resource is exhausted.
pub(super) async fn publish(mut staged: Staged, threads: bool) -> io::Result<SnapshotFile> {
    let mut retries = Retries::of("complete a snapshot");
    loop {
        let result;
        (result, staged) = run_blocking(threads, move || (staged.try_publish(), staged)).await?;
        match result {
            Ok(file) => return Ok(file),
            Err(error) => match error.shortage() {
                Some(shortage) => retries.pause(shortage, error).await,
                None => return Err(error.into()),
            },
        }
    }
}

/// Like [`SnapshotStore::latest`], but retries while a resource is exhausted.
pub(super) async fn latest(snapshots: &SnapshotStore) -> io::Result<Option<SnapshotFile>> {
    let mut retries = Retries::of("open the newest snapshot");
    loop {
        match snapshots.latest() {
            Ok(found) => return Ok(found),
            Err(error) => match error.shortage() {
                Some(shortage) => retries.pause(shortage, error).await,
                None => return Err(error.into()),
            },
        }
    }
}

#[cfg(test)]
pub(super) mod tests;
