//! Rereads the files of an open log, and retires damaged segments.

use std::path::Path;

use super::error::Error;
use super::record::Record;
use super::segment::{HEADER_BYTES, Window};
use super::shared::Urgency;
use super::{LogReader, replay};
use agent_env::Disk;

impl LogReader {
    /// The numbers of the segments, oldest first.
    pub(crate) fn segments(&self) -> Vec<u32> {
        self.shared.file_numbers()
    }

    /// Reads a segment in `directory` from the disk, bypassing the page cache, as a restart would. Returns the number of bytes
    /// read. Blocks.
    pub(crate) fn verify_segment(
        &self,
        disk: &dyn Disk,
        directory: &Path,
        number: u32,
    ) -> Result<u64, Error> {
        let attempt = || {
            let Some(segment) = self.shared.file(number) else {
                return Ok(0);
            };
            let end = segment.durable_end();
            verify_records(disk, directory, number, end).map(|()| end)
        };

        // Retry once, because the writer takes no lock when it recycles a segment or rewrites its header.
        attempt().or_else(|_| attempt())
    }

    /// Records that the entries from `start` on could not be read for replication to a follower.
    pub(super) fn record_failed_read(&self, start: u64) {
        *self.shared.failed_read.lock() = Some(start);
        self.shared.read_failure.notify_one();
    }

    /// Whether reading the entries from `start` on for a follower has just failed. Returns `true` once per failure.
    pub(crate) fn take_failed_read(&self, start: u64) -> bool {
        let mut failed = self.shared.failed_read.lock();
        failed.take_if(|index| *index == start).is_some()
    }

    /// Waits until a read for a follower has failed. Cancel safe.
    pub(crate) async fn read_failure(&self) {
        self.shared.read_failure.notified().await;
    }

    /// Marks this segment as damaged, so that the writer moves on to a new one. This segment and all earlier ones are deleted,
    /// not reused, once their entries are purged.
    pub(crate) fn give_up_segment(&self, number: u32) {
        self.shared.mark_damaged(number);
        // Submit a marker to wake the writer. An error can be ignored: if the log has failed, the server stops anyway.
        let _ = self
            .shared
            .submit(|_| Ok(vec![Record::Mark]), None, Urgency::Now);
    }
}

/// Checks the header, the length, and all records before the offset `end`.
fn verify_records(disk: &dyn Disk, directory: &Path, number: u32, end: u64) -> Result<(), Error> {
    let (segment, header) = replay::open(disk, directory, number)?;
    segment.check_length(&header)?;

    let mut window = Window::new(&segment)?;
    let mut offset = HEADER_BYTES;
    while offset < end {
        let Some((record, _)) = window.record(offset)? else {
            return Err(Error::corrupt(&segment.path, offset, "no valid record"));
        };
        offset += record.record_len() as u64;
    }
    Ok(())
}
