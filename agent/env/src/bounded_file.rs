//! Reads whole files, up to a limit. A wrong path or a damaged file must not use up the memory.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::OnceLock;

/// Limit for all files but snapshots and data for the KV store. The largest is the member list of a huge gossip pool.
pub const SIZE_MAX_BYTES: u64 = 64 << 20;

/// Limit for a snapshot, which is checked in memory: a quarter of that, and at least 1 GiB. The automatic quota of the state
/// is lower. For commands, which look up the memory once.
pub fn snapshot_bytes_max() -> usize {
    static LIMIT: OnceLock<usize> = OnceLock::new();
    *LIMIT.get_or_init(current_snapshot_bytes_max)
}

/// As [`snapshot_bytes_max`], for an agent, whose memory may have been resized since its start.
pub fn current_snapshot_bytes_max() -> usize {
    let share = crate::memory_limit().and_then(|bytes| usize::try_from(bytes / 4).ok());
    share.unwrap_or(0).max(1 << 30)
}

/// Reads a file of up to [`SIZE_MAX_BYTES`].
///
/// # Errors
/// As [`read_up_to`].
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_up_to(path, SIZE_MAX_BYTES)
}

/// As [`read`], for UTF-8 that a program has written.
///
/// # Errors
/// Also if it is not UTF-8.
pub fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    io::read_to_string(read(path)?.as_slice())
}

/// Reads a file of up to `max_bytes`.
///
/// # Errors
/// [`io::ErrorKind::FileTooLarge`] for a larger one.
pub fn read_up_to(path: impl AsRef<Path>, max_bytes: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(checked_size(file.metadata()?.len(), max_bytes)?)?;
    // The size of a device or pipe is unknown.
    fill(bytes, file, max_bytes)
}

/// Reads a file of up to [`snapshot_bytes_max`]. Above [`SIZE_MAX_BYTES`], its first bytes must pass `check_start`.
///
/// # Errors
/// As [`read_up_to`], or that of `check_start`.
pub fn read_snapshot<E: std::error::Error + Send + Sync + 'static>(
    path: &Path,
    check_start: fn(&[u8]) -> Result<(), E>,
) -> io::Result<Vec<u8>> {
    // A pipe has no size, so nothing is taken out of it here.
    if path.metadata()?.len() > SIZE_MAX_BYTES {
        let mut first = [0; 512];
        File::open(path)?.read_exact(&mut first)?;
        check_start(&first).map_err(io::Error::other)?;
    }
    read_up_to(path, snapshot_bytes_max() as u64)
}

/// As [`read_up_to`], for a stream such as standard input.
///
/// # Errors
/// [`io::ErrorKind::FileTooLarge`] for a longer one.
pub fn read_stream(stream: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    fill(Vec::new(), stream, max_bytes)
}

fn fill(mut bytes: Vec<u8>, stream: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    stream.take(max_bytes + 1).read_to_end(&mut bytes)?;
    checked_size(bytes.len() as u64, max_bytes)?;
    Ok(bytes)
}

pub(crate) fn checked_size(bytes: u64, max_bytes: u64) -> io::Result<usize> {
    if bytes > max_bytes {
        let text = format!(
            "larger than {} MiB: is this the right file?",
            max_bytes >> 20
        );
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
    }
    usize::try_from(bytes).map_err(io::Error::other)
}
