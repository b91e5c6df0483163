//! The writer: takes everything that is queued, writes it, syncs once, completes the callers, and repeats.
//!
//! The queue grows while a sync runs, and the next batch takes all of it. So the batch size follows the speed of the
//! disk, without a timer or a setting. The writer is a thread on a real disk and a task on a simulated one.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::IOFlushed;
use tokio::sync::oneshot;

use super::allocator::{Allocation, SegmentAllocator, sync_folder};
use super::error::{Error, shared};
use super::index::EntryLocation;
use super::record::{self, Record};
use super::replay::{RecoveredLog, SegmentUse};
use super::segment::{HEADER_BYTES, Header, LogState, Previous, Segment};
use super::shared::Shared;
use super::{Options, allocator};
use crate::buffer;
use crate::types::{LogId, TypeConfig};
use agent_env::{Disk, Shortage};

/// Maximum bytes in one write, to limit memory. A single longer record is still written.
const BATCH_BYTES: usize = 4 * 1024 * 1024;

/// Minimum capacity that the write buffer keeps between batches.
const KEPT_BUFFER_BYTES: usize = 256 * 1024;

/// Interval between write attempts while a resource is exhausted.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Notifies a caller once the records queued before it are durable.
pub(super) enum Completion {
    /// openraft's callback of an append.
    Flushed(IOFlushed<TypeConfig>),
    /// A caller within this crate.
    Signal(oneshot::Sender<Result<(), Arc<Error>>>),
}

impl Completion {
    pub(super) fn complete(self, result: Result<(), &Arc<Error>>) {
        match self {
            Self::Flushed(callback) => callback.io_completed(result.map_err(shared)),
            // The caller may have been dropped.
            Self::Signal(sender) => drop(sender.send(result.map_err(Arc::clone))),
        }
    }
}

/// An element of the write queue.
pub(super) enum QueueItem {
    Record(Record),
    Completion(Completion),
}

/// Writes the queue of a [`Shared`] to segments.
pub(super) struct Writer {
    shared: Arc<Shared>,
    disk: Arc<dyn Disk>,
    options: Options,
    allocator: SegmentAllocator,
    /// Segments before the current one, oldest first.
    older: VecDeque<SegmentUse>,
    current: SegmentUse,
    /// Header of the current segment.
    header: Header,
    /// Offset of the next record.
    end: u64,
    /// Number of the next batch.
    batch: u64,
    /// Number of batches written to the current segment since the log was opened.
    segment_batches: u64,
    /// Total size of these batches in bytes.
    segment_batch_bytes: u64,
    /// State of the log after the written records.
    state: LogState,
    /// The last entry whose purge record is synced.
    durably_purged: Option<LogId>,
    /// Items taken from the queue that are not written yet.
    work: VecDeque<QueueItem>,
    buffer: Vec<u8>,
    /// The batch in the buffer, if the disk was full: it is written again at the same offset.
    unwritten: Option<Batch>,
    /// Whether the last write attempt failed because a resource was exhausted.
    blocked: bool,
}

/// The contents of one write.
#[derive(Default)]
struct Batch {
    locations: Vec<(u64, EntryLocation)>,
    done: Vec<Completion>,
    purged: Option<LogId>,
    records: u64,
    /// Size of the records as the queue counted it.
    queued_bytes: usize,
}

impl Writer {
    /// Creates the first segment of an empty log, or continues the log that was found.
    pub(super) fn start(
        shared: Arc<Shared>,
        disk: Arc<dyn Disk>,
        folder: PathBuf,
        options: Options,
        found: Option<LogEnd>,
    ) -> Result<Self, Error> {
        // A killed process may have left file names that are not durable. Sync them before anything is written to the files.
        sync_folder(&*disk, &folder)?;
        let mut allocator = SegmentAllocator::open(
            disk.clone(),
            folder,
            options.segment_bytes,
            shared.spares().clone(),
            shared.space().clone(),
        )?;
        let fresh = found.is_none();
        let found = match found {
            Some(found) => found,
            None => LogEnd::first(&mut allocator, &options)?,
        };

        let mut segments = found.segments;
        let current = segments.pop_back().ok_or(Error::Closed)?;
        let mut writer = Self {
            shared,
            disk,
            options,
            allocator,
            older: segments,
            current,
            header: found.header,
            end: found.previous.end,
            batch: found.previous.batch + 1,
            segment_batches: 0,
            segment_batch_bytes: 0,
            durably_purged: found.state.purged,
            state: found.state,
            work: VecDeque::new(),
            buffer: Vec::new(),
            unwritten: None,
            blocked: false,
        };

        writer.publish_files();
        if !fresh {
            // Records that a killed process wrote without a sync are now part of the log, so they must be durable before a new
            // segment refers to the end of this one.
            writer.current.segment.sync()?;
            super::old_formats::upgrade(&writer.current.segment, &mut writer.header)?;
            writer.work.push_back(QueueItem::Record(Record::Mark));
            writer.step()?;
        }
        Ok(writer)
    }

    /// Writes until the log is closed or fails.
    pub(super) async fn run(mut self) {
        loop {
            let closing = self.shared.next_work(&mut self.work).await;
            while !self.work.is_empty() || self.unwritten.is_some() {
                agent_env::simulate_sync_delay(&*self.disk).await;
                if let Err(error) = self.step() {
                    let shortage = match error.shortage() {
                        Some(shortage) if !self.shared.is_closing() => shortage,
                        _ => return self.fail(error),
                    };
                    if let Err(error) = self.recycle_purged(|_| false) {
                        return self.fail(error);
                    }
                    self.wait_out(shortage, &error).await;
                }
            }
            // Pending writes take priority over recycling, because recycling one segment takes as long as a few writes.
            if let Err(error) = self.recycle_purged(Shared::has_work) {
                return self.fail(error);
            }
            if closing {
                return self.close();
            }
            if self.end > self.header.limit / 2 {
                let allocation = Allocation::after(self.segment_batches, self.segment_batch_bytes);
                self.allocator.prepare(allocation);
            }
            // Find out now whether the disk is full, while this segment still has room for the purge record that frees space.
            if self.end > self.header.limit / 4 * 3 {
                self.allocator.wait_for_reservation();
            }
        }
    }

    /// Reports the exhausted resource and sleeps before a retry. Nothing has been synced or acknowledged, so the same batch can
    /// be written again.
    async fn wait_out(&mut self, shortage: Shortage, error: &Error) {
        self.blocked = true;
        self.shared
            .space()
            .set_current(Some(shortage.caused(error)));
        if self.disk.wants_threads() {
            std::thread::sleep(RETRY_INTERVAL);
        } else {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Writes an end marker, so that damage at the end of the log is not mistaken for an interrupted write.
    fn close(mut self) {
        self.work.push_back(QueueItem::Record(Record::Mark));
        match self.step() {
            Ok(()) => {}
            // The log is complete without the marker.
            Err(error) if error.shortage().is_some() => {}
            Err(error) => return self.fail(error),
        }
        if let Err(error) = self.recycle_purged(|_| false) {
            return self.fail(error);
        }
        // Drop the allocator first: the directory may be opened again as soon as the log is closed.
        drop(self.allocator);
        self.shared.finish();
    }

    fn fail(mut self, error: Error) {
        tracing::error!(target: "raft", %error, "log store failed, stopping");
        if let Some(unwritten) = self.unwritten.take() {
            // The callers of the unwritten batch fail together with the queued ones.
            self.work
                .extend(unwritten.done.into_iter().map(QueueItem::Completion));
        }
        let Self {
            allocator, work, ..
        } = self;
        drop(allocator);
        self.shared.fail(error, work);
    }

    /// Writes and syncs one batch, then completes its callers.
    fn step(&mut self) -> Result<(), Error> {
        let batch = match self.unwritten.take() {
            Some(unwritten) => unwritten,
            None => {
                if self.is_segment_full() || self.shared.is_given_up(self.header.number) {
                    self.roll()?;
                }
                self.encode_batch()
            }
        };

        if batch.records > 0 {
            let started = tokio::time::Instant::now();
            let segment = &self.current.segment;
            let bytes = self.buffer.len() as u64;
            if let Err(error) = segment
                .write(&self.buffer, self.end)
                .and_then(|()| segment.sync())
            {
                self.unwritten = Some(batch);
                return Err(error);
            }
            if self.blocked {
                self.shared.space().set_current(None);
                self.blocked = false;
            }
            self.end += bytes;
            segment.set_durable_end(self.end);
            self.batch += 1;
            self.segment_batches += 1;
            self.segment_batch_bytes += bytes;
            self.shared
                .written(batch.locations, batch.queued_bytes, |metrics| {
                    let took = started.elapsed();
                    metrics.appended_bytes += bytes;
                    metrics.appended_records += batch.records;
                    metrics.syncs += 1;
                    metrics.sync_time += took;
                    metrics.slowest_sync = metrics.slowest_sync.max(took);
                });
        }

        buffer::empty(&mut self.buffer, KEPT_BUFFER_BYTES);
        for done in batch.done {
            done.complete(Ok(()));
        }
        self.durably_purged = self.durably_purged.max(batch.purged);
        Ok(())
    }

    /// Whether the next record needs a new segment.
    fn is_segment_full(&self) -> bool {
        let Some(QueueItem::Record(record)) = self.work.front() else {
            return false;
        };
        self.end > HEADER_BYTES && self.end + record.len_bound() as u64 > self.header.limit
    }

    /// Encodes as many records as fit into one write.
    fn encode_batch(&mut self) -> Batch {
        let mut batch = Batch::default();
        let mut last = 0;
        loop {
            let fits = match self.work.front() {
                None => false,
                Some(QueueItem::Completion(_)) => true,
                Some(QueueItem::Record(record)) => {
                    let len = self.buffer.len() + record.len_bound();
                    batch.records == 0
                        || (len <= BATCH_BYTES && self.end + len as u64 <= self.header.limit)
                }
            };
            let Some(item) = self.work.pop_front_if(|_| fits) else {
                break;
            };
            match item {
                QueueItem::Completion(done) => batch.done.push(done),
                QueueItem::Record(record) => {
                    // Seal the previous record only now that it is known not to be the last of the batch.
                    self.seal(last, false);
                    last = self.buffer.len();
                    self.encode(&record, &mut batch);
                }
            }
        }
        self.seal(last, true);
        batch
    }

    fn seal(&mut self, at: usize, last_of_batch: bool) {
        if at < self.buffer.len() {
            let position = self.current.segment.position(self.end + at as u64);
            record::seal(&mut self.buffer[at..], position, last_of_batch);
        }
    }

    fn encode(&mut self, record: &Record, batch: &mut Batch) {
        let start = self.buffer.len();
        if let Record::Entry(entry) = record {
            debug_assert!(
                self.state
                    .next_index()
                    .is_none_or(|next| next == entry.log_id.index),
                "entries reach the disk in the order of their indexes: {} in {:?}",
                entry.log_id,
                self.state
            );
        }
        record.encode(self.batch, &mut self.buffer);
        self.state.apply(record);
        batch.records += 1;
        batch.queued_bytes += record.len_bound();
        match record {
            Record::Entry(entry) => {
                let index = entry.log_id.index;
                self.current.max_index = self.current.max_index.max(Some(index));
                let location = EntryLocation {
                    term: entry.log_id.leader_id.term,
                    segment: self.current.segment.number,
                    offset: narrow(self.end + start as u64),
                    len: narrow((self.buffer.len() - start) as u64),
                };
                batch.locations.push((index, location));
            }
            Record::Purge(upto) => batch.purged = Some(*upto),
            _ => {}
        }
    }

    /// Starts a new segment.
    fn roll(&mut self) -> Result<(), Error> {
        debug_assert_eq!(
            self.current.segment.durable_end(),
            self.end,
            "a segment is synced to its end before the next one refers to that end"
        );

        let number = self.current.segment.number + 1;
        let header = Header {
            nonce: self.options.nonce,
            number,
            limit: self.options.segment_bytes,
            has_full_length: true,
            has_successor: false,
            previous: Some(Previous {
                end: self.end,
                batch: self.batch - 1,
            }),
            state: self.state.clone(),
        };
        let segment = self.allocator.create(&header)?;
        let next = SegmentUse {
            segment: Arc::new(segment),
            max_index: None,
        };
        let full = std::mem::replace(&mut self.current, next);
        let mut full_header = std::mem::replace(&mut self.header, header);
        full_header.has_successor = true;
        if let Err(error) = full.segment.replace_header(&full_header) {
            // Only warn: all records of the full segment are synced, and the log is valid without its `has_successor` flag.
            tracing::warn!(target: "raft", %error, "cannot mark a log segment as complete");
        }

        self.older.push_back(full);
        self.end = HEADER_BYTES;
        self.segment_batches = 0;
        self.segment_batch_bytes = 0;
        self.publish_files();
        Ok(())
    }

    /// Recycles the segments whose entries are all purged, oldest first. Stops early if `has_to_stop` returns true after a
    /// segment. If a resource is exhausted, the rest is left for the next call.
    fn recycle_purged(&mut self, has_to_stop: impl Fn(&Shared) -> bool) -> Result<(), Error> {
        match self.try_recycle_purged(has_to_stop) {
            Err(error) if error.shortage().is_some() => Ok(()),
            result => result,
        }
    }

    fn try_recycle_purged(&mut self, has_to_stop: impl Fn(&Shared) -> bool) -> Result<(), Error> {
        let Some(purged) = self.durably_purged else {
            return Ok(());
        };
        self.allocator.sync_names()?;
        let is_purged = |used: &&SegmentUse| used.max_index.is_none_or(|max| max <= purged.index);
        while let Some(oldest) = self.older.front().filter(is_purged) {
            self.shared.remove_file(oldest.segment.number);
            if self.shared.is_given_up(oldest.segment.number) {
                self.allocator.discard(&oldest.segment)?;
            } else {
                self.allocator.recycle(&oldest.segment)?;
            }
            // Close the file first, which frees a descriptor for the directory sync.
            self.older.pop_front();
            self.allocator.sync_names()?;
            if has_to_stop(&self.shared) {
                break;
            }
        }
        Ok(())
    }

    /// Makes the open segments available to readers.
    fn publish_files(&self) {
        for used in self.older.iter().chain([&self.current]) {
            self.shared.add_file(&used.segment);
        }
    }
}

/// The position at which the writer starts: the end of the existing log, or the start of a new log's first segment.
pub(super) struct LogEnd {
    segments: VecDeque<SegmentUse>,
    /// Header of the last segment.
    header: Header,
    previous: Previous,
    state: LogState,
}

impl LogEnd {
    /// The end of a log that was read from disk.
    pub(super) fn of(found: &mut RecoveredLog) -> Self {
        Self {
            segments: std::mem::take(&mut found.segments),
            header: found.header.clone(),
            previous: found.previous(),
            state: found.index.state().clone(),
        }
    }

    /// The segment with this number.
    pub(super) fn segment(&self, number: u32) -> Option<Arc<Segment>> {
        let mut segments = self.segments.iter().map(|used| &used.segment);
        segments.find(|segment| segment.number == number).cloned()
    }

    /// Creates the first segment. It is small, so that the first start does not wait for a long fill.
    fn first(allocator: &mut SegmentAllocator, options: &Options) -> Result<Self, Error> {
        let header = Header {
            nonce: options.nonce,
            number: 1,
            limit: options.segment_bytes.min(allocator::INLINE_FILL_BYTES),
            has_full_length: true,
            has_successor: false,
            previous: None,
            state: LogState::default(),
        };
        let segment = Arc::new(allocator.create(&header)?);
        Ok(Self {
            segments: VecDeque::from([SegmentUse {
                segment,
                max_index: None,
            }]),
            header,
            previous: Previous {
                end: HEADER_BYTES,
                batch: 0,
            },
            state: LogState::default(),
        })
    }
}

/// Converts an offset or a length to `u32`. It fits, because segments and entries are well below 4 GiB (see [`Options`]).
fn narrow(number: u64) -> u32 {
    u32::try_from(number).expect("segments end below 4 GiB")
}
