//! The Raft log: a segmented write-ahead log on disk.
//!
//! `DATA/raft/wal/` holds segment files of checksummed records (see `log/record.rs` and `log/segment.rs`). A record is
//! an entry, a vote, a commit index, a truncation, a purge or a marker. Records are only ever appended, so their order
//! on disk is the order of the calls:
//! - A truncation is a record. The truncated entries stay on disk and are ignored.
//! - A purge is a record too. Segments are removed only after it is durable, oldest first. Each segment header repeats
//!   vote, commit index, last purged and last entry, so nothing is lost with earlier segments.
//! - Saving a vote waits for its sync, and an append's callback runs after its sync. Commits, truncations and purges are written
//!   with the next batch.
//!
//! After a crash, some sectors of the last batch may be missing. The batch was not acknowledged, so the log is cut off
//! at its first invalid record; valid records before it are kept. Batch numbers distinguish such a torn write from
//! damage (`log/replay.rs`). A crash never shortens a segment, so a short one is damaged too. A flag in the header of a
//! complete segment shows that the next one must exist. Damage is an error that names the file, unless a snapshot covers it
//! (`log/salvage.rs`).
//!
//! A failed sync is fatal: every later call fails, because the kernel may have dropped the data that it could not write, and a
//! second sync would then wrongly succeed. A failed write is fatal too, unless disk space, file descriptors or memory ran out. In
//! that case nothing has been synced, and the same bytes are written at the same offset once the resource is available again
//! (`log/space.rs`).

use std::io;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use futures::stream::{self, Stream, StreamExt as _};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use self::index::Index;
use self::record::Record;
use self::shared::{Shared, Urgency};
use self::writer::Completion;
use super::progress::Sample;
use super::types::{Entry, LogId, TypeConfig, Vote};
use agent_env::Disk;

mod allocator;
mod changes;
mod disk_wait;
mod error;
mod found;
mod index;
mod old_formats;
mod read;
mod record;
mod replay;
mod salvage;
mod segment;
mod shared;
mod space;
mod spares;
mod verify;
mod writer;

pub(super) use changes::LogCursor;
pub(crate) use disk_wait::DiskWait;
pub use error::Error;
pub(crate) use found::FoundLog;
pub(crate) use salvage::{SalvagedLog, entries_before_damage};
pub(crate) use segment::VERSION;
pub use space::DiskSpace;
pub(crate) use spares::Spares;

/// Largest entry in bytes. Keeps the offsets of records below 4 GiB.
const ENTRY_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Approximate size in bytes of the chunks in which entries are read.
const READ_BYTES: usize = 1024 * 1024;

/// Sizes of the log.
#[derive(Debug, Clone)]
pub struct Options {
    /// Size of a segment file in bytes, from 1 KiB to 1 GiB. Default 16 MiB.
    ///
    /// Space is freed one segment at a time, once all entries of that segment are purged.
    pub segment_bytes: u64,
    /// Maximum number of purged segment files that are kept for reuse. Default 16.
    pub spare_segments: usize,
    /// Approximate size in bytes of the newest entries that are kept in memory. Default 2 MiB. Older entries are read
    /// from disk.
    ///
    /// Entries that are not written yet are kept in any case.
    pub cache_bytes: usize,
    /// A random number that is part of the checksums in new segments, so that data copied from elsewhere is not
    /// mistaken for a record.
    pub nonce: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            segment_bytes: 16 * 1024 * 1024,
            spare_segments: 16,
            cache_bytes: 2 * 1024 * 1024,
            nonce: 0,
        }
    }
}

/// Statistics since the log was opened.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metrics {
    /// Bytes written as records, headers and padding included.
    pub appended_bytes: u64,
    /// Records written.
    pub appended_records: u64,
    /// Batches written, each with one sync.
    pub syncs: u64,
    /// Total time that writing and syncing took.
    pub sync_time: Duration,
    /// Longest time that one write with its sync took.
    pub slowest_sync: Duration,
    /// Segment files in use.
    pub segments: usize,
    /// Why the log has failed, if it has.
    pub failure: Option<String>,
}

/// The log of one server. Clones share the same log.
///
/// When the last clone is dropped, queued records are written and the writer stops; [`LogStore::close`] waits for that.
#[derive(Clone)]
pub struct LogStore {
    handle: Arc<Handle>,
}

/// Reads entries and the vote. Clones are cheap; a reader does not keep the log open.
#[derive(Clone)]
pub struct LogReader {
    shared: Arc<Shared>,
}

/// The last index and the size of a log file. Compaction uses them to decide when to remove the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogFile {
    /// Index of the last entry in this file and earlier ones.
    pub(crate) last: Option<u64>,
    /// Size in bytes.
    pub(crate) bytes: u64,
}

struct Handle {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.close();
        let mut thread = self.thread.lock();
        // The directory may be opened again at once, so the writer must have stopped.
        if let Some(thread) = thread.take()
            && thread.join().is_err()
        {
            tracing::error!(target: "raft", "the log writer panicked");
        }
    }
}

/// Deletes the spare files of the log in a `raft/` directory that is not open. They only reserve space.
///
/// # Errors
/// A file operation failed.
pub fn remove_spares(disk: Arc<dyn Disk>, raft_directory: &Path) -> io::Result<()> {
    let folder = raft_directory.join(crate::storage::LOG);
    Spares::find(disk, &folder, 0, 0).map(drop)
}

impl LogStore {
    /// Opens the log in `folder` and creates it if there is none.
    ///
    /// Reads all segments. Blocks. On a disk without threads, it must be called within a tokio runtime.
    pub fn open(disk: Arc<dyn Disk>, folder: &Path, options: Options) -> Result<Self, Error> {
        FoundLog::read(disk, folder, options)?.start()
    }

    /// A reader of this log.
    pub fn reader(&self) -> LogReader {
        LogReader {
            shared: self.shared().clone(),
        }
    }

    /// Statistics since the log was opened.
    pub fn metrics(&self) -> Metrics {
        self.shared().metrics()
    }

    /// Becomes `Some` when a write or a sync has failed. The log then accepts nothing more, and the server must stop.
    pub fn failed(&self) -> watch::Receiver<Option<Arc<Error>>> {
        self.shared().failed()
    }

    /// Watches the disk space.
    pub fn disk_space(&self) -> watch::Receiver<DiskSpace> {
        self.shared().space().watch()
    }

    /// Waits until everything submitted before is durable.
    pub async fn flush(&self) -> io::Result<()> {
        self.submit_and_wait(|_| Ok(Vec::new())).await
    }

    /// Writes queued records and an end marker, and stops the writer. Every later call fails.
    ///
    /// On return, the directory can be opened again.
    pub async fn close(&self) {
        let mut finished = self.shared().finished();
        self.shared().close();
        // The sender is part of `self`, so this cannot fail.
        let _ = finished.wait_for(|finished| *finished).await;
    }

    /// The spare segment files, which are kept only to make writes faster.
    pub(crate) fn spares(&self) -> Arc<Spares> {
        self.shared().spares().clone()
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.handle.shared
    }

    async fn submit_and_wait(
        &self,
        change: impl FnOnce(&mut Index) -> Result<Vec<Record>, Error>,
    ) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        // Ignore the error here, because the receiver gets it too.
        let _ = self
            .shared()
            .submit(change, Some(Completion::Signal(sender)), Urgency::Now);
        match receiver.await {
            Ok(result) => result.map_err(|error| error::shared(&error)),
            Err(_) => Err(Error::Closed.into()),
        }
    }

    fn submit(
        &self,
        change: impl FnOnce(&mut Index) -> Result<Vec<Record>, Error>,
        done: Option<Completion>,
        when: Urgency,
    ) -> io::Result<()> {
        self.shared()
            .submit(change, done, when)
            .map_err(|error| error::shared(&error))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.shared().check()?;
        let index = self.shared().index();
        Ok(LogState {
            last_purged_log_id: index.state().purged,
            last_log_id: index.state().last,
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let saved = self.submit_and_wait(|index| {
            let stored = index.state().vote;
            debug_assert!(
                stored.is_none_or(|stored| may_replace(vote, &stored)),
                "a vote never goes back, and a term has one candidate: {vote} after {stored:?}"
            );
            index.set_vote(*vote);
            Ok(vec![Record::Vote(*vote)])
        });
        self.shared().disk_waits().record(saved).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let change = |index: &mut Index| {
            let state = index.state();
            debug_assert!(
                index_of(state.committed) <= index_of(committed),
                "the commit index never goes back: {committed:?} in {state:?}"
            );
            debug_assert!(
                index_of(committed) <= index_of(state.last),
                "a committed entry is in the log: {committed:?} in {state:?}"
            );
            index.set_committed(committed);
            Ok(vec![Record::Committed(committed)])
        };
        self.submit(change, None, Urgency::WithNext)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.shared().check()?;
        Ok(self.shared().index().state().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let shared = self.shared();
        if !shared.has_queue_space() {
            shared
                .disk_waits()
                .record(shared.wait_for_queue_space())
                .await;
        }
        let change = |index: &mut Index| {
            check_entries(index, &entries)?;
            for entry in &entries {
                index.push(entry.clone());
            }
            Ok(entries.into_iter().map(Record::Entry).collect())
        };
        self.submit(change, Some(Completion::Flushed(callback)), Urgency::Now)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let change = |index: &mut Index| {
            let state = index.state();
            debug_assert!(
                index_of(state.committed) <= index_of(last_log_id),
                "a committed entry is never truncated: after {last_log_id:?} in {state:?}"
            );
            let changed = index.truncate(last_log_id);
            Ok(Vec::from_iter(
                changed.then_some(Record::Truncate(last_log_id)),
            ))
        };
        // The truncation needs no sync of its own: openraft appends right after it, and only that append is acknowledged.
        self.submit(change, None, Urgency::WithNext)
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let change = |index: &mut Index| {
            let changed = index.purge(log_id);
            Ok(Vec::from_iter(changed.then_some(Record::Purge(log_id))))
        };
        // Written at once, because it frees disk space.
        self.submit(change, None, Urgency::Now)
    }
}

impl LogReader {
    /// The last entry, committed or not.
    pub fn last(&self) -> Option<LogId> {
        self.shared.index().state().last
    }

    /// The term of the entry at `index`; `None` if that is purged or beyond the end.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        self.shared.index().term(index)
    }

    /// openraft's current or most recent wait for the disk.
    pub(crate) fn last_disk_wait(&self) -> Option<DiskWait> {
        self.shared.disk_waits().last()
    }

    /// Whether openraft waits for the disk now.
    pub(crate) fn is_waiting_for_disk(&self) -> bool {
        self.last_disk_wait().is_some_and(|wait| !wait.has_ended)
    }

    /// The number of completed syncs, and whether an entry or a vote is waiting for a sync.
    pub(crate) fn sync_progress(&self) -> Sample {
        let has_unwritten = self.shared.index().has_unwritten();
        Sample {
            completed: self.shared.metrics().syncs,
            has_work: has_unwritten || self.is_waiting_for_disk(),
        }
    }

    /// The files of the log, oldest first. The last one is being written.
    pub(crate) fn files(&self) -> Vec<LogFile> {
        let sizes = self.shared.file_sizes();
        let index = self.shared.index();
        let file = |(number, bytes)| LogFile {
            last: index.last_in(number),
            bytes,
        };
        sizes.into_iter().map(file).collect()
    }

    fn read(&self, start: u64, end: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        self.shared.check()?;
        Ok(read::entries(&self.shared, start, end, max_bytes)?)
    }
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + std::fmt::Debug + OptionalSend,
    {
        let (start, end) = half_open(&range);
        self.read(start, end, usize::MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.shared.check()?;
        Ok(self.shared.index().state().vote)
    }

    /// Reads in chunks, so that a long range is never in memory as a whole.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + std::fmt::Debug + OptionalSend,
    {
        let (start, end) = half_open(&range);
        let reader = self.clone();
        let chunks = stream::unfold(Some(start), move |start| {
            let chunk = start.map(|start| reader.read(start, end, READ_BYTES));
            let next = match &chunk {
                Some(Ok(entries)) => entries.last().map(|last| last.log_id.index + 1),
                _ => None,
            };
            std::future::ready(chunk.map(|chunk| (chunk, next)))
        });
        chunks.flat_map(|chunk| {
            let (entries, error) = match chunk {
                Ok(entries) => (entries, None),
                Err(error) => (Vec::new(), Some(error)),
            };
            stream::iter(entries.into_iter().map(Ok).chain(error.map(Err)))
        })
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.shared.check()?;
        let entries = match read::entries(&self.shared, start, end, READ_BYTES) {
            // Return no entries, so that the follower gets a snapshot instead. An error would stop this server, although its
            // state in memory is intact.
            Err(error) if error.is_damage() => {
                self.record_failed_read(start);
                Vec::new()
            }
            result => result?,
        };

        // After a follower's log was rolled back, openraft may purge entries that a replication stream still reads. openraft
        // handles an empty result, but would send later entries as if they began at `start`.
        let has_start = entries
            .first()
            .is_some_and(|first| first.log_id.index == start);
        Ok(if has_start { entries } else { Vec::new() })
    }

    /// The last log id of each term in `range`, from memory.
    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        self.shared.check()?;
        let (start, end) = range.into_inner();
        Ok(self.shared.index().last_of_terms(start, end))
    }
}

fn check_entries(index: &Index, entries: &[Entry]) -> Result<(), Error> {
    let mut expected = index.expected();
    for entry in entries {
        let found = entry.log_id.index;
        if let Some(expected) = expected.filter(|expected| *expected != found) {
            return Err(Error::OutOfOrder { expected, found });
        }
        if let openraft::EntryPayload::Normal(payload) = &entry.payload
            && payload.0.len() > ENTRY_BYTES_MAX
        {
            return Err(Error::TooLong {
                bytes: payload.0.len(),
                max: ENTRY_BYTES_MAX,
            });
        }
        expected = Some(found + 1);
    }
    Ok(())
}

/// Whether `vote` may be saved after `stored`. Within a term, a vote can change only to the leader that a quorum has elected.
fn may_replace(vote: &Vote, stored: &Vote) -> bool {
    let is_same_term = vote.leader_id.term == stored.leader_id.term;
    vote.leader_id.term > stored.leader_id.term
        || (is_same_term && vote.committed)
        || vote == stored
}

fn index_of(id: Option<LogId>) -> Option<u64> {
    id.map(|id| id.index)
}

fn half_open(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

#[cfg(test)]
mod tests;
