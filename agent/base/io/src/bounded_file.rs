//! Reads whole files, up to a size limit, so that a wrong path or a corrupt file cannot exhaust the memory.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Size limit for all files except snapshots and KV data. The largest such file is the member list of a very large gossip pool.
pub const SIZE_MAX_BYTES: u64 = 64 << 20;

/// Reads a file of up to [`SIZE_MAX_BYTES`].
///
/// # Errors
/// As [`read_up_to`].
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_up_to(path, SIZE_MAX_BYTES)
}

/// Like [`read`], for machine-written UTF-8 text.
///
/// # Errors
/// As [`read`], and also if the content is not UTF-8.
pub fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    io::read_to_string(read(path)?.as_slice())
}

/// Reads a file of up to `max_bytes`.
///
/// # Errors
/// [`io::ErrorKind::FileTooLarge`] if the file is larger.
pub fn read_up_to(path: impl AsRef<Path>, max_bytes: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(checked_size(file.metadata()?.len(), max_bytes)?)?;
    // The size of a device or pipe is unknown.
    fill(bytes, file, max_bytes)
}

/// As [`read_up_to`], for a stream such as standard input.
///
/// # Errors
/// [`io::ErrorKind::FileTooLarge`] if the stream is longer than `max_bytes`.
pub fn read_stream(stream: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    fill(Vec::new(), stream, max_bytes)
}

fn fill(mut bytes: Vec<u8>, stream: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    stream.take(max_bytes + 1).read_to_end(&mut bytes)?;
    checked_size(bytes.len() as u64, max_bytes)?;
    Ok(bytes)
}

/// Checks `bytes` against `max_bytes` and converts it to a buffer size.
///
/// # Errors
/// [`io::ErrorKind::FileTooLarge`] above `max_bytes`.
pub fn checked_size(bytes: u64, max_bytes: u64) -> io::Result<usize> {
    if bytes > max_bytes {
        let text = format!(
            "larger than {} MiB: is this the right file?",
            max_bytes >> 20
        );
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
    }
    usize::try_from(bytes).map_err(io::Error::other)
}
