//! Reads small files in order to verify them.

use std::io;
use std::path::Path;

use agent_env::Disk;

/// Reads a small file from the disk, bypassing the page cache.
pub(crate) fn read_uncached(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    // Opening needs write permission, which reading does not. The read reports every other error.
    if let Ok(file) = disk.open(path) {
        file.evict_cache();
    }
    disk.read(path)
}

/// Returns the `version` field of a JSON file if it is higher than `supported`. Ignores all other fields, because their format in
/// a newer version is unknown.
pub(crate) fn newer_json_version(bytes: &[u8], supported: u32) -> Option<u64> {
    let content: serde_json::Value = serde_json::from_slice(bytes).ok()?;
    let version = content.get("version")?.as_u64()?;
    (version > u64::from(supported)).then_some(version)
}
