//! Snapshot files.
//!
//! A snapshot is `DATA/raft/snapshots/TERM-INDEX-SEQUENCE.snap`, where TERM and INDEX are those of the last entry that
//! it includes. The sequence number distinguishes snapshots at the same entry. Layout, with little-endian numbers:
//!
//! ```text
//! magic, u16 version, 2 zeros, u32 length, u32 CRC32C, postcard of Meta
//! u32 length (not 0), u32 CRC32C, bytes         one section; repeated
//! u32 0, u64 number of sections, u32 CRC32C     trailer, with the checksum of everything before it
//! ```
//! A file is written under a temporary name, synced and renamed, and then the directory is synced. So a file with the name of a
//! snapshot is complete, and a crash cannot damage it. An older snapshot can replace a damaged one only if the log still has the
//! entries between the two.
//!
//! All functions here block.

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::codec::{self, WireLogId, WireStoredMembership};
use super::log::Spares;
use super::types::{LogId, SnapshotMeta, StoredMembership};
use agent_env::{Disk, File};

mod error;
mod reader;
mod writer;

pub use error::Error;
pub use reader::SnapshotReader;
pub use writer::{SnapshotWriter, Staged};

/// Format version of the files.
pub const VERSION: u8 = 1;

/// The first bytes of a file.
pub const MAGIC: [u8; 8] = *b"ccRaftSN";

/// Bytes of the header before its body.
const PREFIX_BYTES: usize = 20;

/// Bytes of a section before its content.
const SECTION_PREFIX_BYTES: u64 = 8;

/// Bytes of the trailer.
const TRAILER_BYTES: usize = 16;

/// Maximum size of a section in bytes. A reader holds one section in memory.
pub const SECTION_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Metadata of a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    /// Last entry that the snapshot includes.
    pub last_log_id: Option<WireLogId>,
    /// Configuration as of that entry.
    pub last_membership: WireStoredMembership,
    /// Name of the snapshot: `TERM-INDEX-SEQUENCE`. Set when it is saved.
    pub id: String,
    /// Opaque data of the caller, such as the cluster id.
    pub extra: Vec<u8>,
}

impl Meta {
    /// Metadata of a snapshot that is to be saved.
    pub fn new(meta: &SnapshotMeta, extra: Vec<u8>) -> Self {
        Self {
            last_log_id: meta.last_log_id.as_ref().map(WireLogId::from),
            last_membership: WireStoredMembership::from(&meta.last_membership),
            id: String::new(),
            extra,
        }
    }

    /// The metadata as openraft's type.
    pub fn to_raft(&self) -> Result<SnapshotMeta, codec::Error> {
        Ok(SnapshotMeta {
            last_log_id: self.last_log_id.map(LogId::from),
            last_membership: StoredMembership::try_from(self.last_membership.clone())?,
        })
    }
}

/// The name of a snapshot. The newest snapshot has the latest last entry; at the same entry, the one saved last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    term: u64,
    index: u64,
    sequence: u64,
}

impl Name {
    fn parse(name: &OsStr) -> Option<Self> {
        let mut parts = name.to_str()?.strip_suffix(".snap")?.split('-');
        let mut number = || parts.next()?.parse().ok();
        let name = Self {
            term: number()?,
            index: number()?,
            sequence: number()?,
        };
        parts.next().is_none().then_some(name)
    }

    /// The last entry that the snapshot includes.
    pub(crate) fn last_entry(self) -> LogId {
        LogId::new_term_index(self.term, self.index)
    }

    fn id(self) -> String {
        format!("{}-{}-{}", self.term, self.index, self.sequence)
    }

    fn file_name(self) -> String {
        format!("{}.snap", self.id())
    }
}

/// The snapshots of one server. Clones share the same directory.
#[derive(Clone)]
pub struct SnapshotStore {
    inner: Arc<Inner>,
}

struct Inner {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    keep: usize,
    next_sequence: AtomicU64,
    /// Size of the newest snapshot opened or saved.
    latest_bytes: AtomicU64,
    /// Index of the last entry in the snapshot before the newest one.
    previous_index: AtomicU64,
    /// Notified when the sections of a snapshot cannot be read.
    read_failure: Arc<Notify>,
    /// The newest snapshot that was found or saved, even if its file has since disappeared.
    newest: Mutex<Option<Name>>,
    /// The log's spare files, which are removed when a snapshot runs out of disk space.
    removable: OnceLock<Arc<Spares>>,
    /// Held while files are renamed or removed, so that two saves do not remove each other's files.
    names: Mutex<()>,
}

impl SnapshotStore {
    /// Opens `folder`, creates it if needed, and removes the remains of an interrupted save. Keeps the newest two
    /// snapshots: the older one may still be being sent to a follower.
    ///
    /// # Errors
    /// A file operation failed.
    pub fn open(disk: Arc<dyn Disk>, folder: &Path) -> Result<Self, Error> {
        Self::open_keeping(disk, folder, 2)
    }

    /// As [`SnapshotStore::open`], but keeps the newest `keep` snapshots, at least one.
    ///
    /// # Errors
    /// A file operation failed.
    pub fn open_keeping(disk: Arc<dyn Disk>, folder: &Path, keep: usize) -> Result<Self, Error> {
        agent_env::create_dir_durably(&*disk, folder).map_err(|source| Error::CreateFolder {
            path: folder.to_owned(),
            source,
        })?;
        let inner = Inner {
            disk,
            folder: folder.to_owned(),
            keep: keep.max(1),
            next_sequence: AtomicU64::new(1),
            latest_bytes: AtomicU64::new(0),
            previous_index: AtomicU64::new(0),
            read_failure: Arc::default(),
            newest: Mutex::default(),
            removable: OnceLock::new(),
            names: Mutex::new(()),
        };
        for name in inner.list()? {
            if Path::new(&name).extension() == Some(OsStr::new("tmp")) {
                inner.remove(&inner.folder.join(name))?;
            }
        }
        let snapshots = inner.snapshots()?;
        *inner.newest.lock() = snapshots.last().copied();
        inner.note_previous(&snapshots);
        let last = snapshots.iter().map(|name| name.sequence).max();
        inner.next_sequence.store(
            last.map_or(1, |last| last.saturating_add(1)),
            Ordering::Relaxed,
        );
        // A killed process may have renamed a file without syncing the directory.
        inner.sync_folder()?;
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    /// Allows the store to remove the log's spare files when a snapshot runs out of disk space.
    pub(crate) fn may_remove(&self, spares: Arc<Spares>) {
        // Set only once, so ignore the error.
        let _ = self.inner.removable.set(spares);
    }

    /// Removes the log's spare files. Returns whether there were any.
    fn make_room(&self) -> io::Result<bool> {
        let removable = self.inner.removable.get();
        removable.map_or(Ok(false), |spares| spares.remove_all())
    }

    /// Saves a snapshot whose sections are the items of `body`, and removes the oldest snapshots beyond the number to
    /// keep.
    ///
    /// Durable on return. It is then the newest snapshot, unless there is one with a later last entry. Empty items are
    /// skipped.
    ///
    /// # Errors
    /// A file operation failed, or a section is longer than [`SECTION_BYTES_MAX`]. No snapshot was added then.
    pub fn save<I>(&self, meta: &Meta, body: I) -> Result<SnapshotFile, Error>
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        let mut writer = self.writer(meta)?;
        for section in body {
            writer.push(section.as_ref())?;
        }
        writer.finish()
    }

    /// Starts a snapshot to which sections are added one by one. It is saved by [`SnapshotWriter::finish`].
    ///
    /// # Errors
    /// A file operation failed.
    pub fn writer(&self, meta: &Meta) -> Result<SnapshotWriter, Error> {
        let sequence = self.inner.next_sequence.fetch_add(1, Ordering::Relaxed);
        let (term, index) = meta.last_log_id.map_or((0, 0), |id| (id.term, id.index));
        let name = Name {
            term,
            index,
            sequence,
        };
        let meta = Meta {
            id: name.id(),
            ..meta.clone()
        };
        SnapshotWriter::create(self.clone(), name, meta)
    }

    /// Size in bytes of the newest snapshot that was opened or saved here; 0 if there is none.
    pub fn latest_bytes(&self) -> u64 {
        self.inner.latest_bytes.load(Ordering::Relaxed)
    }

    /// Index of the last entry in the snapshot before the newest one; 0 if there is none.
    pub(crate) fn previous_index(&self) -> u64 {
        self.inner.previous_index.load(Ordering::Relaxed)
    }

    /// Wakes [`Self::read_failure`].
    pub(crate) fn record_read_failure(&self) {
        self.inner.read_failure.notify_one();
    }

    /// Waits until a snapshot could not be read. Cancel safe.
    pub(crate) async fn read_failure(&self) {
        self.inner.read_failure.notified().await;
    }

    /// The name of the newest snapshot. Saving a snapshot of the current state always changes it, even if no entry was applied
    /// since the previous snapshot.
    pub(crate) fn newest_name(&self) -> Option<Name> {
        *self.inner.newest.lock()
    }

    /// Opens the newest snapshot and evicts it from the page cache, so that it is read from the disk. Unlike with
    /// [`Self::latest`], read errors do not wake [`Self::read_failure`].
    pub(crate) fn reopen_newest(&self) -> Result<Option<SnapshotFile>, Error> {
        let (path, file) = {
            let _names = self.inner.names.lock();
            match self.newest_name() {
                Some(newest) => self.inner.open_file(newest)?,
                None => return Ok(None),
            }
        };
        file.evict_cache();
        SnapshotFile::new(path, file).map(Some)
    }

    /// The names of all snapshots, oldest first.
    pub(crate) fn names(&self) -> Result<Vec<Name>, Error> {
        self.inner.snapshots()
    }

    /// Reads a whole snapshot from the disk, bypassing the page cache.
    pub(crate) fn verify(&self, name: Name) -> Result<SnapshotFile, Error> {
        let (path, file) = self.inner.open_file(name)?;
        file.evict_cache();
        let snapshot = SnapshotFile::new(path, file)?;
        snapshot.read().try_for_each(|section| section.map(drop))?;
        Ok(snapshot)
    }

    /// Removes a snapshot, so that the one before it may become the newest.
    pub(crate) fn remove(&self, name: Name) -> Result<(), Error> {
        let inner = &self.inner;
        let _names = inner.names.lock();
        inner.remove(&inner.folder.join(name.file_name()))?;
        *inner.newest.lock() = inner.snapshots()?.pop();
        inner.sync_folder()
    }

    /// Whether file operations should run on threads of their own.
    pub fn wants_threads(&self) -> bool {
        self.inner.disk.wants_threads()
    }

    /// See [`agent_env::simulate_sync_delay`].
    pub(crate) async fn simulate_sync_delay(&self) {
        agent_env::simulate_sync_delay(&*self.inner.disk).await;
    }

    /// The newest snapshot. Its header is verified here, and its sections while they are read.
    ///
    /// # Errors
    /// A file operation failed, or the newest snapshot is missing, is damaged or was written by a newer release.
    pub fn latest(&self) -> Result<Option<SnapshotFile>, Error> {
        let newest = {
            // The file must not be removed before it is open.
            let _names = self.inner.names.lock();
            match self.newest_name() {
                None => return Ok(None),
                Some(newest) => self.inner.open_file(newest)?,
            }
        };
        reader::check(&newest.0, &*newest.1).map(|(meta, body_start, len)| {
            self.inner.latest_bytes.store(len, Ordering::Relaxed);
            Some(SnapshotFile {
                path: newest.0,
                file: newest.1,
                meta: Arc::new(meta),
                body_start,
                len,
                read_failure: self.inner.read_failure.clone(),
            })
        })
    }
}

impl Inner {
    fn list(&self) -> Result<Vec<std::ffi::OsString>, Error> {
        self.disk
            .read_dir(&self.folder)
            .map_err(|source| Error::ListFolder {
                path: self.folder.clone(),
                source,
            })
    }

    /// Every snapshot, oldest first.
    fn snapshots(&self) -> Result<Vec<Name>, Error> {
        let mut names: Vec<Name> = self.list()?.iter().filter_map(|n| Name::parse(n)).collect();
        names.sort_unstable();
        Ok(names)
    }

    fn open_file(&self, name: Name) -> Result<(PathBuf, Arc<dyn File>), Error> {
        let path = self.folder.join(name.file_name());
        let file = self.disk.open(&path).map_err(|source| Error::Open {
            path: path.clone(),
            source,
        })?;
        Ok((path, file))
    }

    /// Renames a finished file to its final name, and returns that.
    fn rename(&self, temporary: &Path, name: Name) -> Result<PathBuf, Error> {
        let path = self.folder.join(name.file_name());
        match self.disk.rename(temporary, &path) {
            Ok(()) => Ok(path),
            Err(source) => Err(Error::Rename { path, source }),
        }
    }

    /// Removes the oldest snapshots beyond the number to keep.
    fn remove_old(&self) -> Result<(), Error> {
        let snapshots = self.snapshots()?;
        for old in &snapshots[..snapshots.len().saturating_sub(self.keep)] {
            self.remove(&self.folder.join(old.file_name()))?;
        }
        self.note_previous(&snapshots);
        Ok(())
    }

    fn note_previous(&self, snapshots: &[Name]) {
        let previous = snapshots.iter().rev().nth(1);
        let index = previous.map_or(0, |name| name.index);
        self.previous_index.store(index, Ordering::Relaxed);
    }

    fn remove(&self, path: &Path) -> Result<(), Error> {
        self.disk.remove_file(path).map_err(|source| Error::Remove {
            path: path.to_owned(),
            source,
        })
    }

    fn sync_folder(&self) -> Result<(), Error> {
        self.disk
            .sync_dir(&self.folder)
            .map_err(|source| Error::SyncFolder {
                path: self.folder.clone(),
                source,
            })
    }
}

/// A saved snapshot. Stays readable while this value exists, even if the file is removed. Cloning is cheap.
#[derive(Clone)]
pub struct SnapshotFile {
    path: PathBuf,
    file: Arc<dyn File>,
    meta: Arc<Meta>,
    body_start: u64,
    len: u64,
    /// Notifies the owning store when a read fails.
    read_failure: Arc<Notify>,
}

impl std::fmt::Debug for SnapshotFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotFile")
            .field("path", &self.path)
            .field("meta", &self.meta)
            .finish_non_exhaustive()
    }
}

impl SnapshotFile {
    /// Wraps an open snapshot file that does not belong to a [`SnapshotStore`], and verifies its header.
    ///
    /// # Errors
    /// As [`SnapshotStore::latest`].
    pub fn new(path: PathBuf, file: Arc<dyn File>) -> Result<Self, Error> {
        let (meta, body_start, len) = reader::check(&path, &*file)?;
        Ok(Self {
            path,
            file,
            meta: Arc::new(meta),
            body_start,
            len,
            read_failure: Arc::default(),
        })
    }

    /// Metadata of the snapshot.
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Length of the file in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.len
    }

    /// Reads the sections in the order in which they were saved.
    ///
    /// Each section is verified before it is returned, and the whole file at the end. Use the sections only if the
    /// iterator has ended without an error.
    pub fn read(&self) -> SnapshotReader {
        SnapshotReader::new(self.clone())
    }
}

fn read_exactly(path: &Path, file: &dyn File, offset: u64, len: usize) -> Result<Vec<u8>, Error> {
    let mut bytes = vec![0; len];
    let read = file
        .read_at(&mut bytes, offset)
        .map_err(|source| Error::Read {
            path: path.to_owned(),
            offset,
            source,
        })?;
    if read == len {
        Ok(bytes)
    } else {
        Err(Error::corrupt(path, offset, "the file is truncated"))
    }
}

fn le_u32(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::new(error.kind(), error)
    }
}

#[cfg(test)]
mod tests;
