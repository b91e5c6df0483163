use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::bounded_file::{self, SIZE_MAX_BYTES, checked_size};
use super::shortage::sync_failed;

mod monitored;

pub use monitored::{DiskActivity, MonitoredDisk, PendingCall};

/// The file system operations that a node needs.
///
/// Calls block. A file name is durable only after [`Disk::sync_dir`] of its directory, and content only after
/// [`File::sync_data`]. A simulated disk loses everything else in a crash.
pub trait Disk: Send + Sync {
    /// Creates the directory `path` and its parents.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Lists the names in the directory `path`, sorted.
    fn read_dir(&self, path: &Path) -> io::Result<Vec<OsString>>;
    /// Whether `path` exists, as a file or a directory.
    fn exists(&self, path: &Path) -> bool;
    /// The target of a symbolic link, or `None` if `path` is not a link.
    fn read_link(&self, _path: &Path) -> Option<PathBuf> {
        None
    }
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Creates a file, or truncates an existing one.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Renames a file or a directory, replacing a file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Makes the names in the directory `path` durable. The call needs a file descriptor. If it fails with a
    /// [`Shortage`](super::Shortage), nothing was synced, and the call can be retried.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Whether blocking work should run on separate threads. True for a real disk. False for a simulated one, where the
    /// order of events must depend on the seed alone.
    fn wants_threads(&self) -> bool;
    /// Simulated duration of a sync. The writer waits this long before each sync. Zero on a real disk.
    fn sync_latency(&self) -> Duration {
        Duration::ZERO
    }
    /// Whether syncs are currently stalled on a simulated disk. Always false on a real disk, where the call itself blocks.
    fn is_sync_suspended(&self) -> bool {
        false
    }

    /// Returns the current disk activity without blocking. Empty unless the disk records its calls, as [`MonitoredDisk`] does.
    fn activity(&self) -> DiskActivity {
        DiskActivity::default()
    }

    /// Reads a whole file of up to [`SIZE_MAX_BYTES`]. Does not require write permission.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.open(path)?;
        let mut bytes = vec![0; checked_size(file.len()?, SIZE_MAX_BYTES)?];
        let read = file.read_at(&mut bytes, 0)?;
        bytes.truncate(read);
        Ok(bytes)
    }
}

/// An open file. It has no current position, so it can be shared.
pub trait File: Send + Sync {
    /// Reads from `offset` until `buffer` is full or the file ends. Returns the number of bytes read.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all of `data` at `offset` and extends the file if needed.
    fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()>;
    /// Makes written data durable, and also the length that is needed to read it.
    fn sync_data(&self) -> io::Result<()>;
    /// Extends the file to `len` bytes (with zeros) and allocates disk space for them, so that no write before `len`
    /// fails on a full disk. Has no effect on a file system that does not support it.
    fn reserve(&self, len: u64) -> io::Result<()>;
    /// Truncates the file to `len` bytes, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Advises the kernel to drop the cached content, so that the next read comes from the medium.
    fn evict_cache(&self) {}
    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// Whether an error in opening or reading an existing file shows that its data is lost. Permission errors and resource exhaustion
/// do not.
pub fn is_data_loss(error: &io::Error) -> bool {
    /// Linux's `EIO`, and `EBADMSG` and `EUCLEAN`, with which file systems report a wrong checksum or structure.
    const MEDIUM_ERRORS: [i32; 3] = [5, 74, 117];
    let is_medium_error = error
        .raw_os_error()
        .is_some_and(|number| MEDIUM_ERRORS.contains(&number));
    is_medium_error || error.kind() == io::ErrorKind::NotFound
}

/// Creates a directory with its parents, so that their names survive a power loss.
///
/// Also syncs existing directories, because a killed process may have created them without a sync.
pub fn create_dir_durably(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    let ancestors = || {
        path.ancestors().map(|ancestor| {
            if ancestor.as_os_str().is_empty() {
                Path::new(".")
            } else {
                ancestor
            }
        })
    };
    let missing = ancestors()
        .take_while(|ancestor| !disk.exists(ancestor))
        .count();
    disk.create_dir_all(path)?;
    for (level, parent) in ancestors().skip(1).enumerate() {
        match disk.sync_dir(parent) {
            // Ignore the error for an existing parent that belongs to another user, or is on a file system such as SquashFS. No
            // agent can have written to it, so it has nothing to sync.
            Err(error)
                if level >= missing
                    && matches!(
                        error.kind(),
                        PermissionDenied | InvalidInput | ReadOnlyFilesystem | Unsupported
                    ) => {}
            result => result?,
        }
    }
    Ok(())
}

/// Replaces the content of a file atomically: after a crash, it has either the old or the new content.
///
/// Writes `NAME.tmp` in the same directory, syncs it, renames it and syncs the directory.
pub fn write_atomic(disk: &dyn Disk, path: &Path, content: &[u8]) -> io::Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(".tmp");
    let temporary = Path::new(&name);
    let file = disk.create(temporary)?;
    file.write_all_at(content, 0)?;
    file.sync_data()?;
    disk.rename(temporary, path)?;
    disk.sync_dir(path.parent().unwrap_or(Path::new(".")))
}

/// On a simulated disk, waits for the simulated duration of a sync, because that disk's own calls return at once. Call it before
/// work that, in production, syncs on a separate thread. On a real disk it returns at once, and needs no runtime.
pub async fn simulate_sync_delay(disk: &dyn Disk) {
    /// Interval for checking whether a simulated stall has ended. Much shorter than any Raft timeout.
    const POLL_INTERVAL: Duration = Duration::from_millis(20);
    let latency = disk.sync_latency();
    if !latency.is_zero() {
        tokio::time::sleep(latency).await;
    }
    while disk.is_sync_suspended() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The machine's file systems.
pub struct RealDisk;

impl Disk for RealDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<OsString>> {
        let mut names = fs::read_dir(path)?
            .map(|entry| Ok(entry?.file_name()))
            .collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok(names)
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn read_link(&self, path: &Path) -> Option<PathBuf> {
        fs::read_link(path).ok()
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(
            fs::File::options().read(true).write(true).open(path)?,
        ))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(
            fs::File::options()
                .read(true)
                .write(true)
                .create(true)
                // Allow access only to the owner, because logs and snapshots hold the private key of the certificate authority.
                .mode(0o600)
                .truncate(true)
                .open(path)?,
        ))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        fs::File::open(path)?.sync_all().map_err(sync_failed)
    }

    fn wants_threads(&self) -> bool {
        true
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        bounded_file::read(path)
    }
}

impl File for fs::File {
    fn read_at(&self, mut buffer: &mut [u8], mut offset: u64) -> io::Result<usize> {
        let wanted = buffer.len();
        while !buffer.is_empty() {
            match std::os::unix::fs::FileExt::read_at(self, buffer, offset) {
                Ok(0) => break,
                Ok(n) => {
                    buffer = &mut buffer[n..];
                    offset += n as u64;
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(wanted - buffer.len())
    }

    fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        std::os::unix::fs::FileExt::write_all_at(self, data, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        fs::File::sync_data(self).map_err(sync_failed)
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        use rustix::fs::{FallocateFlags, fallocate};
        use rustix::io::Errno;
        loop {
            return match fallocate(self, FallocateFlags::empty(), 0, len) {
                Err(Errno::INTR) => continue,
                Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
                Err(error) => Err(error.into()),
            };
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        fs::File::set_len(self, len)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn evict_cache(&self) {
        // If the call fails, the only effect is that the page cache may hide corruption from a read.
        let _ = rustix::fs::fadvise(self, 0, None, rustix::fs::Advice::DontNeed);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

    use super::{Disk as _, MonitoredDisk, RealDisk};

    #[test]
    fn a_file_without_write_permission_is_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "content").unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o444)).unwrap();

        let as_ordinary_user = std::thread::spawn(move || {
            // Capabilities belong to a thread. Without them, permissions also apply to root.
            let mut sets = capabilities(None).unwrap();
            sets.effective = CapabilitySet::empty();
            set_capabilities(None, sets).unwrap();

            let disk = MonitoredDisk::new(RealDisk);
            assert!(disk.open(file.path()).is_err());
            assert_eq!(disk.read(file.path()).unwrap(), b"content");
        });
        as_ordinary_user.join().unwrap();
    }
}
