//! Preallocates segment files and fills them with zeros, so that a commit only overwrites existing blocks.
//!
//! Syncing a write within an existing file takes about two thirds of the time of syncing a growing file, because the
//! file system has no metadata to write. Files whose entries are purged are reused for the same reason (see `spares`).
//! Filling makes the disk write everything twice, which would slow down large batches. For those, the space of new files is only
//! reserved.
//!
//! Correctness requires only that a file has its full length before it is renamed to a segment, so that a shorter segment proves
//! damage (see `replay`). Everything else here is an optimisation. Old contents are never read as records (see `record`),
//! reserved space reads as zeros even after a crash, and a segment may start in a new file at any time.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use super::error::Error;
use super::segment::{self, Header, Segment};
use super::space::SpaceReporter;
use super::spares::{self, Spares};
use crate::shortage;
use agent_env::{Disk, File, Shortage};

/// Bytes of zeros per write.
const FILL_BYTES: usize = 256 * 1024;

/// Maximum size of a file that is filled with zeros inline. A background thread fills larger files.
pub(super) const INLINE_FILL_BYTES: u64 = 1024 * 1024;

/// Maximum bytes of zeros that are written between syncs. A single sync of a whole segment would delay the log's own syncs.
const UNSYNCED_BYTES_MAX: u64 = 1024 * 1024;

/// Average batch size above which segments are not filled with zeros.
const LARGE_BATCH_BYTES: u64 = 64 * 1024;

/// Interval between attempts to allocate a segment while a resource is exhausted.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// How the space of a segment is preallocated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Allocation {
    /// Zeros are written: best for small batches.
    Filled,
    /// The file system only sets space aside: best for large batches.
    Reserved,
}

impl Allocation {
    /// The best allocation for a log whose last `batches` batches had `bytes` bytes in total.
    pub(super) fn after(batches: u64, bytes: u64) -> Self {
        if bytes > batches * LARGE_BATCH_BYTES {
            Self::Reserved
        } else {
            Self::Filled
        }
    }
}

/// Creates segment files, and has one ready before it is needed.
pub(super) struct SegmentAllocator {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    segment_bytes: u64,
    spares: Arc<Spares>,
    preparing: Option<JoinHandle<io::Result<()>>>,
    /// Disconnects when the background thread has reserved the space for the next file, or has reported a shortage.
    reserving: Option<mpsc::Receiver<()>>,
    /// Whether the allocation failed for a reason other than resource exhaustion. It is then retried only when the file is
    /// needed.
    gave_up: bool,
    /// Whether a file was renamed or removed since the directory was synced.
    has_unsynced_name: bool,
    /// A new segment that waits for the directory sync.
    created: Option<Segment>,
    /// The file of a purged segment that waits for the directory sync.
    recycled: Option<PathBuf>,
    stop: Arc<AtomicBool>,
    space: SpaceReporter,
}

impl SegmentAllocator {
    /// Creates the allocator, and removes temporary files that an interrupted allocation left behind.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        folder: PathBuf,
        segment_bytes: u64,
        spares: Arc<Spares>,
        space: SpaceReporter,
    ) -> Result<Self, Error> {
        let allocator = Self {
            disk,
            folder,
            segment_bytes,
            spares,
            preparing: None,
            reserving: None,
            gave_up: false,
            has_unsynced_name: false,
            created: None,
            recycled: None,
            stop: Arc::default(),
            space,
        };
        for path in [allocator.preparing_path(), allocator.next_path()] {
            if allocator.disk.exists(&path) {
                remove(&*allocator.disk, &path)?;
            }
        }
        Ok(allocator)
    }

    /// Ensures that a file is ready or being created. While a resource is exhausted, it keeps retrying and reports to
    /// [`SpaceReporter`]. Other errors are harmless: the file is created again when it is needed.
    pub(super) fn prepare(&mut self, allocation: Allocation) {
        self.collect();
        let needed = self.spares.is_empty() && self.preparing.is_none() && !self.gave_up;
        if !needed || !self.disk.wants_threads() {
            return;
        }
        let (sender, receiver) = mpsc::channel();
        self.reserving = Some(receiver);
        let preparation = Preparation {
            reserving: Some(sender),
            disk: self.disk.clone(),
            temporary: self.preparing_path(),
            spare: spares::prepared(&self.folder),
            bytes: self.segment_bytes,
            allocation,
            stop: self.stop.clone(),
            space: self.space.clone(),
        };
        let task = move || preparation.run();
        let thread = std::thread::Builder::new().name("wal-prepare".to_owned());
        match thread.spawn(task) {
            Ok(handle) => self.preparing = Some(handle),
            Err(error) => {
                self.gave_up = true;
                tracing::warn!(target: "raft", %error, "cannot prepare a log segment");
            }
        }
    }

    /// Blocks until the background thread has reserved the space for the next file, or has reported a shortage.
    pub(super) fn wait_for_reservation(&mut self) {
        if let Some(reserving) = self.reserving.take() {
            // The channel carries no messages: this returns when the sender is dropped.
            let _ = reserving.recv();
        }
    }

    /// If the background thread has finished, adds its file to the spares or logs its error.
    fn collect(&mut self) {
        let Some(handle) = self.preparing.take_if(|handle| handle.is_finished()) else {
            return;
        };
        match handle.join() {
            Ok(Ok(())) => self.spares.add(spares::prepared(&self.folder)),
            Ok(Err(error)) => {
                self.gave_up = true;
                tracing::warn!(target: "raft", %error, "cannot prepare a log segment");
            }
            Err(_) => tracing::error!(target: "raft", "preparing a log segment panicked"),
        }
    }

    /// Creates the segment that `header` describes. Contents and name are durable on return.
    ///
    /// After a resource exhaustion error, the segment may exist already. The next call must pass the same header, and nothing may
    /// be written to the preceding segment in between.
    pub(super) fn create(&mut self, header: &Header) -> Result<Segment, Error> {
        let segment = match self.created.take() {
            Some(created) => created,
            None => {
                self.collect();
                self.gave_up = false;
                self.sync_names()?;
                let spare = self.spares.take();
                let created = self.create_file(header, spare.as_deref());
                if let (Err(_), Some(unused)) = (&created, spare) {
                    self.spares.add(unused);
                }
                let created = created?;
                self.has_unsynced_name = true;
                created
            }
        };
        if let Err(error) = self.sync_names() {
            self.created = Some(segment);
            return Err(error);
        }
        Ok(segment)
    }

    /// Writes the header to a spare or a new file, and renames the file to the segment's name.
    fn create_file(&self, header: &Header, spare: Option<&Path>) -> Result<Segment, Error> {
        let path = segment::path(&self.folder, header.number);
        let failed = |source| Error::CreateSegment {
            path: path.clone(),
            source,
        };
        let (temporary, file) = match spare {
            Some(spare) => (spare.to_owned(), self.disk.open(spare).map_err(failed)?),
            None => {
                let temporary = self.next_path();
                let file = self.disk.create(&temporary).map_err(failed)?;
                // Large files are only filled by the background thread; commits are a little slower until it has prepared one.
                if header.limit <= INLINE_FILL_BYTES || !self.disk.wants_threads() {
                    fill(&*file, header.limit, &self.stop).map_err(failed)?;
                } else {
                    file.reserve(header.limit).map_err(failed)?;
                }
                (temporary, file)
            }
        };
        // A file system that cannot reserve space has left the file empty.
        segment::extend(&*file, header.limit).map_err(failed)?;
        file.write_all_at(&header.encode(), 0).map_err(failed)?;
        // Synced before the rename, so that every segment has a valid header and its full length.
        file.sync_data().map_err(|source| Error::SyncSegment {
            path: path.clone(),
            source,
        })?;
        self.disk.rename(&temporary, &path).map_err(failed)?;
        Ok(Segment::new(path, file, header.nonce, header.number))
    }

    /// Keeps the file of a purged segment as a spare, or removes it. After an error, the file is unchanged.
    ///
    /// [`SegmentAllocator::sync_names`] must succeed before the next one is recycled, or a crash could leave a gap.
    pub(super) fn recycle(&mut self, segment: &Segment) -> Result<(), Error> {
        self.collect();
        let failed = |source| Error::RemoveSegment {
            path: segment.path.clone(),
            source,
        };
        if !self.disk.exists(&segment.path) {
            return self.discard(segment);
        }

        let len = segment.file.len().map_err(failed)?;
        // If the preparation of the next file is waiting for disk space, remove this file to free some.
        let is_wanted = self.preparing.is_some() && self.space.is_lacking();
        if !is_wanted && len == self.segment_bytes && !self.spares.are_enough() {
            let spare = spares::recycled(&segment.path);
            match self.disk.rename(&segment.path, &spare) {
                Ok(()) => self.recycled = Some(spare),
                // A rename can need disk space. Remove the file instead, which frees space.
                Err(error) if Shortage::of(&error).is_some() => remove(&*self.disk, &segment.path)?,
                Err(error) => return Err(failed(error)),
            }
        } else {
            remove(&*self.disk, &segment.path)?;
        }
        self.has_unsynced_name = true;
        Ok(())
    }

    /// Like [`SegmentAllocator::recycle`], but never reuses the file. A missing file is not an error.
    pub(super) fn discard(&mut self, segment: &Segment) -> Result<(), Error> {
        if self.disk.exists(&segment.path) {
            remove(&*self.disk, &segment.path)?;
        }
        self.has_unsynced_name = true;
        Ok(())
    }

    /// Syncs the directory after renames and removals. A recycled file is reused only after this sync, so that it cannot reappear
    /// under its old name after a crash.
    pub(super) fn sync_names(&mut self) -> Result<(), Error> {
        if self.has_unsynced_name {
            sync_folder(&*self.disk, &self.folder)?;
            self.has_unsynced_name = false;
            if let Some(spare) = self.recycled.take() {
                self.spares.add(spare);
            }
        }
        Ok(())
    }

    fn preparing_path(&self) -> PathBuf {
        self.folder.join("preparing.tmp")
    }

    fn next_path(&self) -> PathBuf {
        next_path(&self.folder)
    }
}

/// Temporary path of a segment that is being created.
pub(super) fn next_path(folder: &Path) -> PathBuf {
    folder.join("next.tmp")
}

impl Drop for SegmentAllocator {
    /// Waits for the background thread, which must not touch the directory after the log is reopened.
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(handle) = self.preparing.take()
            && handle.join().is_err()
        {
            tracing::error!(target: "raft", "preparing a log segment panicked");
        }
    }
}

/// Creates the spare file in a thread.
struct Preparation {
    reserving: Option<mpsc::Sender<()>>,
    disk: Arc<dyn Disk>,
    temporary: PathBuf,
    spare: PathBuf,
    bytes: u64,
    allocation: Allocation,
    stop: Arc<AtomicBool>,
    space: SpaceReporter,
}

impl Preparation {
    fn run(mut self) -> io::Result<()> {
        loop {
            let result = self.attempt();
            let lacking = result.as_ref().err().and_then(|error| {
                let why = format!("cannot write {}: {error}", self.temporary.display());
                Some(shortage::of_temporary_file(error)?.caused(&why))
            });
            if lacking.is_none() {
                self.space.set_next(None);
                return result;
            }
            // Remove the incomplete file, which would use up the last free space. It does not exist if inodes or descriptors ran
            // out.
            let _ = self.disk.remove_file(&self.temporary);
            self.space.set_next(lacking);
            self.reserving = None;
            if self.stop.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
    }

    fn attempt(&mut self) -> io::Result<()> {
        let file = self.disk.create(&self.temporary)?;
        // Fails at once if the disk is full.
        file.reserve(self.bytes)?;
        self.reserving = None;
        // A file system that cannot reserve space leaves the file empty.
        if self.allocation == Allocation::Filled || file.len()? < self.bytes {
            fill(&*file, self.bytes, &self.stop)?;
        }
        file.sync_data()?;
        self.disk.rename(&self.temporary, &self.spare)
    }
}

/// Fills a new file with zeros. The caller must do the final sync.
fn fill(file: &dyn File, bytes: u64, stop: &AtomicBool) -> io::Result<()> {
    let zeros = vec![0; FILL_BYTES];
    let mut offset = 0;
    while offset < bytes {
        if stop.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let count = FILL_BYTES.min(usize::try_from(bytes - offset).unwrap_or(FILL_BYTES));
        file.write_all_at(&zeros[..count], offset)?;
        offset += count as u64;
        if offset < bytes && offset.is_multiple_of(UNSYNCED_BYTES_MAX) {
            file.sync_data()?;
        }
    }
    Ok(())
}

fn remove(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    disk.remove_file(path)
        .map_err(|source| Error::RemoveSegment {
            path: path.to_owned(),
            source,
        })
}

/// Syncs the directory `folder`, so that its file names are durable.
pub(super) fn sync_folder(disk: &dyn Disk, folder: &Path) -> Result<(), Error> {
    disk.sync_dir(folder).map_err(|source| Error::SyncFolder {
        path: folder.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_env::MemoryDisk;

    #[test]
    fn segments_are_filled_with_zeros_unless_batches_are_large() {
        for (batches, bytes, allocation) in [
            (0, 0, Allocation::Filled),
            (50_000, 8 << 20, Allocation::Filled),
            (128, 8 << 20, Allocation::Filled),
            (127, 8 << 20, Allocation::Reserved),
            (20, 8 << 20, Allocation::Reserved),
        ] {
            let found = Allocation::after(batches, bytes);
            assert_eq!(found, allocation, "{batches} batches");
        }
    }

    #[test]
    fn zeros_are_written_and_synced_in_chunks_only_for_a_filled_segment() {
        // The file is created, extended, synced and renamed.
        let reserved = 4;
        let writes = 16;
        let syncs = 3;
        for (allocation, operations) in [
            (Allocation::Reserved, reserved),
            (Allocation::Filled, reserved + writes + syncs),
        ] {
            let disk = MemoryDisk::new();
            let preparation = Preparation {
                reserving: None,
                disk: Arc::new(disk.clone()),
                temporary: PathBuf::from("/preparing.tmp"),
                spare: PathBuf::from("/spare"),
                bytes: 4 * UNSYNCED_BYTES_MAX,
                allocation,
                stop: Arc::default(),
                space: SpaceReporter::new(),
            };
            preparation.run().unwrap();
            assert_eq!(disk.operations(), operations, "{allocation:?}");
            let spare = disk.open(Path::new("/spare")).unwrap();
            assert_eq!(spare.len().unwrap(), 4 * UNSYNCED_BYTES_MAX);
        }
    }
}
