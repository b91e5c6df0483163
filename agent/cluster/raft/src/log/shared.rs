//! State shared by the log store, its readers and the writer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use super::Metrics;
use super::disk_wait::DiskWaits;
use super::error::{Error, shared};
use super::index::{EntryLocation, Index};
use super::record::Record;
use super::segment::Segment;
use super::space::SpaceReporter;
use super::spares::Spares;
use super::writer::{Completion, QueueItem};

/// Maximum bytes of queued entries before appends block. Large enough for any working disk; it bounds memory use when the disk is
/// broken.
const QUEUED_BYTES: usize = 64 * 1024 * 1024;

/// The log's shared state. Lock order: `queue`, then `index`, then `files`.
pub(super) struct Shared {
    queue: Mutex<Queue>,
    index: Mutex<Index>,
    files: Mutex<BTreeMap<u32, Arc<Segment>>>,
    /// Highest number of a segment that is known to be damaged; 0 for none.
    damaged: AtomicU32,
    /// Start index of the last failed read for a follower. Cleared when that follower's replication stream notices it.
    pub(super) failed_read: Mutex<Option<u64>>,
    /// Notified on each failed read for a follower.
    pub(super) read_failure: Notify,
    metrics: Mutex<Metrics>,
    /// Wakes the writer.
    wake: Notify,
    /// Wakes appends that wait for the queue to get shorter.
    queue_space: Notify,
    failure: watch::Sender<Option<Arc<Error>>>,
    finished: watch::Sender<bool>,
    space: SpaceReporter,
    spares: Arc<Spares>,
    disk_waits: DiskWaits,
}

#[derive(Default)]
struct Queue {
    items: VecDeque<QueueItem>,
    /// Bytes of records that are queued or being written.
    bytes: usize,
    /// Whether a record must be written at once. Others are written with the next batch.
    urgent: bool,
    closing: bool,
    failed: Option<Arc<Error>>,
}

/// When queued records are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    /// At once.
    Now,
    /// With the next urgent records.
    WithNext,
}

impl Shared {
    pub(super) fn new(index: Index, spares: Spares) -> Self {
        Self {
            queue: Mutex::default(),
            index: Mutex::new(index),
            files: Mutex::default(),
            damaged: AtomicU32::new(0),
            failed_read: Mutex::default(),
            read_failure: Notify::new(),
            metrics: Mutex::default(),
            wake: Notify::new(),
            queue_space: Notify::new(),
            failure: watch::Sender::new(None),
            finished: watch::Sender::new(false),
            space: SpaceReporter::new(),
            spares: Arc::new(spares),
            disk_waits: DiskWaits::default(),
        }
    }

    pub(super) fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock()
    }

    /// Changes the index and queues the resulting records in one step, so that both have the same order.
    pub(super) fn submit(
        &self,
        change: impl FnOnce(&mut Index) -> Result<Vec<Record>, Error>,
        done: Option<Completion>,
        urgency: Urgency,
    ) -> Result<(), Arc<Error>> {
        let mut queue = self.queue.lock();
        let checked = queue.check().and_then(|()| {
            let mut index = self.index();
            let records = change(&mut index).map_err(Arc::new);
            index.debug_assert_valid();
            records
        });
        let records = match checked {
            Ok(records) => records,
            Err(error) => {
                drop(queue);
                if let Some(done) = done {
                    done.complete(Err(&error));
                }
                return Err(error);
            }
        };
        for record in records {
            queue.push(record);
        }
        queue.items.extend(done.map(QueueItem::Completion));
        if urgency == Urgency::Now {
            queue.urgent = true;
            drop(queue);
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Whether the queue is short enough for more entries.
    pub(super) fn has_queue_space(&self) -> bool {
        let queue = self.queue.lock();
        queue.bytes <= QUEUED_BYTES || queue.failed.is_some()
    }

    pub(super) fn disk_waits(&self) -> &DiskWaits {
        &self.disk_waits
    }

    /// Waits until the queue is short enough for more entries. Cancel safe.
    pub(super) async fn wait_for_queue_space(&self) {
        loop {
            let notified = self.queue_space.notified();
            tokio::pin!(notified);
            // Registered before the queue is checked, so that no notification is lost in between.
            notified.as_mut().enable();
            if self.has_queue_space() {
                return;
            }
            notified.await;
        }
    }

    /// Waits for queued items and moves them to `work`. Returns whether the log is being closed.
    pub(super) async fn next_work(&self, work: &mut VecDeque<QueueItem>) -> bool {
        loop {
            {
                let mut queue = self.queue.lock();
                if queue.urgent || queue.closing {
                    queue.urgent = false;
                    work.append(&mut queue.items);
                    return queue.closing;
                }
            }
            self.wake.notified().await;
        }
    }

    /// Whether the writer has urgent records or must close the log.
    pub(super) fn has_work(&self) -> bool {
        let queue = self.queue.lock();
        queue.urgent || queue.closing
    }

    /// Records that a batch is durable.
    pub(super) fn written(
        &self,
        locations: Vec<(u64, EntryLocation)>,
        queued_bytes: usize,
        update_metrics: impl FnOnce(&mut Metrics),
    ) {
        {
            let mut index = self.index();
            for (entry, location) in locations {
                index.written(entry, location);
            }
            index.evict();
        }
        {
            let mut queue = self.queue.lock();
            queue.bytes = queue.bytes.saturating_sub(queued_bytes);
        }
        self.queue_space.notify_waiters();
        update_metrics(&mut self.metrics.lock());
    }

    /// Fails all waiting and all later calls.
    pub(super) fn fail(&self, error: Error, work: VecDeque<QueueItem>) {
        let error = Arc::new(error);
        let waiting = {
            let mut queue = self.queue.lock();
            queue.failed = Some(error.clone());
            std::mem::take(&mut queue.items)
        };
        self.failure.send_replace(Some(error.clone()));
        for item in work.into_iter().chain(waiting) {
            if let QueueItem::Completion(done) = item {
                done.complete(Err(&error));
            }
        }
        self.queue_space.notify_waiters();
        self.finished.send_replace(true);
    }

    /// Records that the writer has written everything and stopped.
    pub(super) fn finish(&self) {
        let late = {
            let mut queue = self.queue.lock();
            queue.failed.get_or_insert_with(|| Arc::new(Error::Closed));
            std::mem::take(&mut queue.items)
        };
        for item in late {
            if let QueueItem::Completion(done) = item {
                done.complete(Err(&Arc::new(Error::Closed)));
            }
        }
        self.finished.send_replace(true);
    }

    /// Asks the writer to write queued records and to stop.
    pub(super) fn close(&self) {
        self.queue.lock().closing = true;
        self.wake.notify_one();
    }

    pub(super) fn is_closing(&self) -> bool {
        self.queue.lock().closing
    }

    pub(super) fn space(&self) -> &SpaceReporter {
        &self.space
    }

    pub(super) fn spares(&self) -> &Arc<Spares> {
        &self.spares
    }

    pub(super) fn finished(&self) -> watch::Receiver<bool> {
        self.finished.subscribe()
    }

    pub(super) fn failed(&self) -> watch::Receiver<Option<Arc<Error>>> {
        self.failure.subscribe()
    }

    /// The error, if the log has failed or is closed.
    pub(super) fn check(&self) -> Result<(), std::io::Error> {
        self.queue.lock().check().map_err(|error| shared(&error))
    }

    pub(super) fn metrics(&self) -> Metrics {
        let mut metrics = self.metrics.lock().clone();
        metrics.segments = self.files.lock().len();
        metrics.failure = self.failure.borrow().as_ref().map(ToString::to_string);
        metrics
    }

    pub(super) fn add_file(&self, segment: &Arc<Segment>) {
        self.files.lock().insert(segment.number, segment.clone());
    }

    pub(super) fn remove_file(&self, number: u32) {
        self.files.lock().remove(&number);
    }

    pub(super) fn mark_damaged(&self, number: u32) {
        self.damaged.fetch_max(number, Ordering::Relaxed);
    }

    /// Whether segment `number` is damaged, or precedes a damaged segment.
    pub(super) fn is_given_up(&self, number: u32) -> bool {
        number <= self.damaged.load(Ordering::Relaxed)
    }

    pub(super) fn file_numbers(&self) -> Vec<u32> {
        self.files.lock().keys().copied().collect()
    }

    /// Number and size in bytes of each file, oldest first.
    pub(super) fn file_sizes(&self) -> Vec<(u32, u64)> {
        let files = self.files.lock();
        // A file whose length cannot be read counts as empty; reading it will fail later.
        let size = |segment: &Arc<Segment>| (segment.number, segment.file.len().unwrap_or(0));
        files.values().map(size).collect()
    }

    pub(super) fn file(&self, number: u32) -> Option<Arc<Segment>> {
        self.files.lock().get(&number).cloned()
    }
}

impl Queue {
    fn check(&self) -> Result<(), Arc<Error>> {
        match &self.failed {
            Some(error) => Err(error.clone()),
            None if self.closing => Err(Arc::new(Error::Closed)),
            None => Ok(()),
        }
    }

    fn push(&mut self, record: Record) {
        // If the last queued record is also a commit index, overwrite it.
        if let (Record::Committed(_), Some(QueueItem::Record(last @ Record::Committed(_)))) =
            (&record, self.items.back_mut())
        {
            *last = record;
            return;
        }
        self.bytes += record.len_bound();
        self.items.push_back(QueueItem::Record(record));
    }
}
