//! Spare files that are kept for reuse as segments.
//!
//! Overwriting an existing file takes about half the time of writing a new one, because the file system has no metadata to sync.
//! So the files of purged segments are reused. They take no more space than the log took before the purge, and they are removed
//! when a snapshot runs out of disk space.

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use agent_env::Disk;

/// The spare files of one log. The file that was written last is taken first, because it is likely to be in memory.
pub(crate) struct Spares {
    disk: Arc<dyn Disk>,
    limit: usize,
    files: Mutex<Vec<PathBuf>>,
}

impl Spares {
    /// Finds the spare files that an earlier process left in `folder`. Keeps at most `limit` files whose size is `bytes`, and
    /// removes the other spare files.
    pub(super) fn find(
        disk: Arc<dyn Disk>,
        folder: &Path,
        bytes: u64,
        limit: usize,
    ) -> io::Result<Self> {
        let mut files = Vec::new();
        for name in disk.read_dir(folder)? {
            let path = folder.join(name);
            if path.extension() != Some(OsStr::new("spare")) && path != prepared(folder) {
                continue;
            }
            let len = disk.open(&path).and_then(|file| file.len());
            if files.len() < limit && len.is_ok_and(|len| len == bytes) {
                files.push(path);
            } else {
                disk.remove_file(&path)?;
            }
        }
        Ok(Self {
            disk,
            limit,
            files: Mutex::new(files),
        })
    }

    /// Adds a file that has its final name.
    pub(super) fn add(&self, path: PathBuf) {
        self.files.lock().push(path);
    }

    /// Takes a spare file. The caller must rename it.
    pub(super) fn take(&self) -> Option<PathBuf> {
        self.files.lock().pop()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files.lock().is_empty()
    }

    /// Whether no more files should be kept.
    pub(super) fn are_enough(&self) -> bool {
        self.files.lock().len() >= self.limit
    }

    /// Removes all files, to make room for something else. Returns whether there were any.
    pub(crate) fn remove_all(&self) -> io::Result<bool> {
        let mut files = self.files.lock();
        let any = !files.is_empty();
        while let Some(path) = files.pop() {
            self.disk.remove_file(&path)?;
        }
        Ok(any)
    }
}

/// Path of the preallocated spare file.
pub(super) fn prepared(folder: &Path) -> PathBuf {
    folder.join("spare")
}

/// Path under which the file of the purged segment `segment` is kept as a spare.
pub(super) fn recycled(segment: &Path) -> PathBuf {
    segment.with_extension("spare")
}
