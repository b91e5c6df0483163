//! A log between its verification and the start of its writer.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::index::{Index, ReadPlan};
use super::replay::{self, RecoveredLog};
use super::shared::Shared;
use super::writer::{LogEnd, Writer};
use super::{Error, Handle, LogStore, Options, READ_BYTES, Spares, read, segment};
use crate::types::{Entry, LogId, Vote};
use agent_env::Disk;

/// A log that has been read from disk and verified, but whose writer has not started yet.
pub(crate) struct FoundLog {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) folder: PathBuf,
    pub(super) options: Options,
    pub(super) index: Index,
    /// `None` if there is no segment.
    end: Option<LogEnd>,
}

impl FoundLog {
    /// Reads all segments in `folder`, and changes none. Blocks.
    pub(crate) fn read(
        disk: Arc<dyn Disk>,
        folder: &Path,
        options: Options,
    ) -> Result<Self, Error> {
        agent_env::create_dir_durably(&*disk, folder).map_err(|source| Error::CreateFolder {
            path: folder.to_owned(),
            source,
        })?;

        let found = replay::read(&*disk, folder, options.cache_bytes)?;
        Ok(Self::new(disk, folder, options, found))
    }

    pub(super) fn new(
        disk: Arc<dyn Disk>,
        folder: &Path,
        options: Options,
        mut found: Option<RecoveredLog>,
    ) -> Self {
        let options = Options {
            segment_bytes: options.segment_bytes.clamp(1024, 1024 * 1024 * 1024),
            ..options
        };
        let end = found.as_mut().map(LogEnd::of);
        let index = found.map_or_else(
            || Index::new(segment::LogState::default(), options.cache_bytes),
            |found| found.index,
        );
        Self {
            disk,
            folder: folder.to_owned(),
            options,
            index,
            end,
        }
    }

    /// Whether there is a segment.
    pub(crate) fn exists(&self) -> bool {
        self.end.is_some()
    }

    pub(crate) fn has_vote_or_entries(&self) -> bool {
        let state = self.index.state();
        state.vote.is_some() || state.last.is_some()
    }

    /// The last purged entry.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.index.state().purged
    }

    pub(crate) fn vote(&self) -> Option<Vote> {
        self.index.state().vote
    }

    /// Whether the log has the entry `id`.
    pub(crate) fn contains(&self, id: LogId) -> bool {
        self.index.term(id.index) == Some(id.leader_id.term)
    }

    /// Reads the next entries from index `start` on. Returns none at the end of the log.
    pub(crate) fn entries_from(&self, start: u64) -> Result<Vec<Entry>, Error> {
        let ReadPlan { on_disk, cached } = self.index.plan(start, u64::MAX, READ_BYTES);
        let mut entries = read::fetch(|number| self.end.as_ref()?.segment(number), &on_disk)?;
        entries.extend(cached);
        Ok(entries)
    }

    /// Starts the writer. On a disk without threads, it must be called within a tokio runtime.
    pub(crate) fn start(self) -> Result<LogStore, Error> {
        let Self {
            disk,
            folder,
            options,
            index,
            end,
        } = self;
        let spares = Spares::find(
            disk.clone(),
            &folder,
            options.segment_bytes,
            options.spare_segments,
        )
        .map_err(|source| Error::ListFolder {
            path: folder.clone(),
            source,
        })?;

        let shared = Arc::new(Shared::new(index, spares));
        let threaded = disk.wants_threads();
        let writer = Writer::start(shared.clone(), disk, folder, options, end)?;
        let thread = if threaded {
            let thread = std::thread::Builder::new().name("wal".to_owned());
            let handle = thread
                .spawn(move || futures::executor::block_on(writer.run()))
                .map_err(|source| Error::StartWriter { source })?;
            Some(handle)
        } else {
            agent_env::spawn(writer.run());
            None
        };
        Ok(LogStore {
            handle: Arc::new(Handle {
                shared,
                thread: Mutex::new(thread),
            }),
        })
    }
}
