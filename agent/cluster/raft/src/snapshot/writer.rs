use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{
    Error, MAGIC, Meta, Name, PREFIX_BYTES, SECTION_BYTES_MAX, SnapshotFile, SnapshotStore,
    TRAILER_BYTES, VERSION,
};
use crate::shortage::is_disk_full;
use agent_env::File;

/// Number of bytes that are buffered before they are written.
const BUFFER_BYTES: usize = 256 * 1024;

/// Maximum bytes that are written between syncs. A single sync of a large snapshot would keep the disk busy for so long that
/// syncs of the log, and so all writes, would stall.
const UNSYNCED_BYTES_MAX: u64 = 1024 * 1024;

/// A snapshot that is being saved. If it is dropped unfinished, its file is removed.
pub struct SnapshotWriter {
    store: SnapshotStore,
    name: Name,
    meta: Meta,
    path: PathBuf,
    file: Arc<dyn File>,
    buffer: Vec<u8>,
    /// Number of bytes written, and so the file offset of the buffer.
    written: u64,
    /// Number of bytes synced.
    synced: u64,
    /// CRC32C of all bytes so far, including the buffer.
    crc: u32,
    sections: u64,
    body_start: u64,
    finished: bool,
}

impl SnapshotWriter {
    pub(super) fn create(store: SnapshotStore, name: Name, meta: Meta) -> Result<Self, Error> {
        let path = store.inner.folder.join(format!("{}.tmp", name.id()));
        let file = store
            .inner
            .disk
            .create(&path)
            .map_err(|source| Error::Write {
                path: path.clone(),
                offset: 0,
                source,
            })?;
        let header = header(&meta);
        let mut writer = Self {
            store,
            name,
            meta,
            path,
            file,
            buffer: Vec::new(),
            written: 0,
            synced: 0,
            crc: 0,
            sections: 0,
            body_start: header.len() as u64,
            finished: false,
        };
        writer.put(&header)?;
        Ok(writer)
    }

    /// Metadata of the snapshot, including its id.
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Adds a section. An empty one is skipped.
    ///
    /// # Errors
    /// A file operation failed, or the section is longer than [`SECTION_BYTES_MAX`].
    pub fn push(&mut self, section: &[u8]) -> Result<(), Error> {
        if section.is_empty() {
            return Ok(());
        }
        let len = u32::try_from(section.len())
            .ok()
            .filter(|len| *len as usize <= SECTION_BYTES_MAX)
            .ok_or(Error::SectionTooLong {
                bytes: section.len(),
            })?;
        self.sections += 1;
        self.put(&len.to_le_bytes())?;
        self.put(&crc32c::crc32c(section).to_le_bytes())?;
        self.put(section)
    }

    /// Completes the snapshot and adds it to the store, durably.
    ///
    /// # Errors
    /// A file operation failed. The snapshot may have been added all the same, but is not known to be durable.
    pub fn finish(self) -> Result<SnapshotFile, Error> {
        self.stage()?.publish()
    }

    /// Completes the snapshot and makes it durable, but does not add it to the store yet.
    ///
    /// # Errors
    /// A file operation failed. The file is removed then.
    pub fn stage(mut self) -> Result<Staged, Error> {
        let mut trailer = [0; TRAILER_BYTES];
        trailer[4..12].copy_from_slice(&self.sections.to_le_bytes());
        self.put(&trailer[..TRAILER_BYTES - 4])?;
        let crc = self.crc.to_le_bytes();
        self.put(&crc)?;
        self.flush()?;
        self.sync()?;
        Ok(Staged(self))
    }

    fn sync(&mut self) -> Result<(), Error> {
        self.file.sync_data().map_err(|source| Error::Sync {
            path: self.path.clone(),
            source,
        })?;
        self.synced = self.written;
        Ok(())
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Error> {
        let write = || self.file.write_all_at(&self.buffer, self.written);
        write()
            .or_else(|error| {
                if is_disk_full(&error) && self.store.make_room()? {
                    write()
                } else {
                    Err(error)
                }
            })
            .map_err(|source| Error::Write {
                path: self.path.clone(),
                offset: self.written,
                source,
            })?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        if self.written - self.synced >= UNSYNCED_BYTES_MAX {
            self.sync()?;
        }
        Ok(())
    }
}

/// A complete snapshot on disk that is not part of the store yet. If it is dropped, its file is removed.
pub struct Staged(SnapshotWriter);

impl Staged {
    /// Adds the snapshot to the store, durably, and removes the oldest ones beyond the number to keep.
    ///
    /// # Errors
    /// A file operation failed. The snapshot may have been added all the same, but is not known to be durable.
    pub fn publish(mut self) -> Result<SnapshotFile, Error> {
        self.try_publish()
    }

    /// Like [`Staged::publish`], but can be retried after a resource exhaustion error. The retry continues where this call
    /// stopped.
    pub(crate) fn try_publish(&mut self) -> Result<SnapshotFile, Error> {
        let writer = &mut self.0;
        let store = &writer.store.inner;
        let _names = store.names.lock();
        if !writer.finished {
            writer.path = store.rename(&writer.path, writer.name)?;
            writer.finished = true;
        }
        store.sync_folder()?;
        store.remove_old()?;
        let latest = &writer.store.inner.latest_bytes;
        latest.store(writer.written, Ordering::Relaxed);
        let mut newest = store.newest.lock();
        *newest = (*newest).max(Some(writer.name));
        Ok(SnapshotFile {
            path: writer.path.clone(),
            file: writer.file.clone(),
            meta: Arc::new(writer.meta.clone()),
            body_start: writer.body_start,
            len: writer.written,
            read_failure: store.read_failure.clone(),
        })
    }
}

impl Drop for SnapshotWriter {
    fn drop(&mut self) {
        if !self.finished {
            // If this fails, the next start removes the file.
            let _ = self.store.inner.disk.remove_file(&self.path);
        }
    }
}

fn header(meta: &Meta) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&u16::from(VERSION).to_le_bytes());
    bytes.resize(PREFIX_BYTES, 0);
    agent_state::encoding::append(meta, &mut bytes);
    let body = u32::try_from(bytes.len() - PREFIX_BYTES).expect("a few servers, and some ids");
    bytes[12..16].copy_from_slice(&body.to_le_bytes());
    let crc = super::reader::header_checksum(&bytes);
    bytes[16..20].copy_from_slice(&crc.to_le_bytes());
    bytes
}
