//! Reads whole files, up to a limit. The limit for snapshots depends on the memory of the process.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::OnceLock;

pub use agent_io::bounded_file::*;

/// Size limit for a snapshot, which is verified in memory: a quarter of the memory limit, and at least 1 GiB. The automatic state
/// quota is lower. The value is computed once, so this function is meant for CLI commands.
pub fn snapshot_bytes_max() -> usize {
    static LIMIT: OnceLock<usize> = OnceLock::new();
    *LIMIT.get_or_init(current_snapshot_bytes_max)
}

/// Like [`snapshot_bytes_max`], but computed on each call. Agents use it, because their memory limit may change while they run.
pub fn current_snapshot_bytes_max() -> usize {
    let share = crate::memory_limit().and_then(|bytes| usize::try_from(bytes / 4).ok());
    share.unwrap_or(0).max(1 << 30)
}

/// Reads a snapshot file of up to [`snapshot_bytes_max`] bytes. If the file is larger than [`SIZE_MAX_BYTES`], or is a pipe or a
/// device, which may be endless, its first bytes must pass `check_start` before the rest is read.
///
/// # Errors
/// As [`read_up_to`], or that of `check_start`.
pub fn read_snapshot<E: std::error::Error + Send + Sync + 'static>(
    path: &Path,
    check_start: fn(&[u8]) -> Result<(), E>,
) -> io::Result<Vec<u8>> {
    let max_bytes = snapshot_bytes_max() as u64;
    let metadata = path.metadata()?;
    if metadata.is_file() && metadata.len() <= SIZE_MAX_BYTES {
        return read_up_to(path, max_bytes);
    }

    let file = File::open(path)?;
    let mut first = Vec::new();
    (&file).take(512).read_to_end(&mut first)?;
    check_start(&first).map_err(io::Error::other)?;
    if metadata.is_file() {
        read_up_to(path, max_bytes)
    } else {
        read_stream(first.as_slice().chain(file), max_bytes)
    }
}
