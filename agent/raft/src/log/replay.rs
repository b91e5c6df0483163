//! Reads the log when it is opened and finds its end.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use super::error::Error;
use super::index::{EntryLocation, Index};
use super::record::{ALIGN, Record};
use super::segment::{self, HEADER_BYTES, Header, Previous, Segment, Window};
use agent_env::Disk;

/// A segment with its highest entry index, which decides when it can be removed.
pub(super) struct SegmentUse {
    pub(super) segment: Arc<Segment>,
    /// Highest index of an entry in it, including truncated entries.
    pub(super) max_index: Option<u64>,
}

/// The log as it was read from disk.
pub(super) struct RecoveredLog {
    pub(super) index: Index,
    /// Oldest first; the writer continues in the last one.
    pub(super) segments: VecDeque<SegmentUse>,
    /// Header of the last segment.
    pub(super) header: Header,
    /// Offset after the last valid record of the last segment.
    pub(super) end: u64,
    /// Highest batch number found, including that of a torn write at the end of the log.
    pub(super) batch: u64,
}

/// Reads the segments in `folder`; `None` if there are none. Changes nothing.
pub(super) fn read(
    disk: &dyn Disk,
    folder: &Path,
    cache_bytes: usize,
) -> Result<Option<RecoveredLog>, Error> {
    let names = disk.read_dir(folder).map_err(|source| Error::ListFolder {
        path: folder.to_owned(),
        source,
    })?;
    let numbers: Vec<u32> = names
        .iter()
        .filter_map(|name| segment::number(name))
        .collect();
    if let Some(gap) = numbers.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
        return Err(Error::MissingSegment {
            path: segment::path(folder, gap[0] + 1),
        });
    }

    let Some((first, later)) = numbers.split_first() else {
        return Ok(None);
    };
    let mut replay = Replay::start(open(disk, folder, *first)?, cache_bytes);
    for number in later {
        replay.next(open(disk, folder, *number)?)?;
    }
    replay.finish(folder).map(Some)
}

/// Opens a segment, and verifies its header.
///
/// The segment is evicted from the page cache. After a failed sync, the cache holds records that the disk lacks and never gets.
pub(super) fn open(
    disk: &dyn Disk,
    folder: &Path,
    number: u32,
) -> Result<(Segment, Header), Error> {
    let path = segment::path(folder, number);
    let file = disk.open(&path).map_err(|source| Error::OpenSegment {
        path: path.clone(),
        source,
    })?;
    file.evict_cache();

    let mut segment = Segment::new(path, file, 0, number);
    let mut bytes = vec![0; HEADER_BYTES as usize];
    let read = segment.read(&mut bytes, 0)?;
    let header = Header::decode(&bytes[..read], &segment.path)?;
    if header.number != number {
        let reason = format!("segment header: belongs to segment {}", header.number);
        return Err(Error::corrupt(&segment.path, 0, reason));
    }
    segment.nonce = header.nonce;
    Ok((segment, header))
}

/// Offset after the valid records of a segment.
struct End {
    offset: u64,
    /// Batch of the last valid record.
    batch: u64,
    /// Whether the last valid record ends its batch.
    complete: bool,
}

struct Replay {
    index: Index,
    segments: VecDeque<SegmentUse>,
    current: Segment,
    header: Header,
}

impl Replay {
    fn start((current, header): (Segment, Header), cache_bytes: usize) -> Self {
        Self {
            index: Index::new(header.state.clone(), cache_bytes),
            segments: VecDeque::new(),
            current,
            header,
        }
    }

    /// Replays the current segment and moves on to the next. Checks that the current segment ends at the offset that the next
    /// segment's header records.
    fn next(&mut self, (segment, header): (Segment, Header)) -> Result<(), Error> {
        let (end, used) = self.replay_current()?;
        let expected = header.previous.map(|previous| previous.end);
        if expected != Some(end.offset) {
            let expected = expected.unwrap_or(HEADER_BYTES);
            return Err(Error::corrupt(
                &self.current.path,
                end.offset.min(expected),
                format!(
                    "no valid record, but this segment's records should end at offset {expected}"
                ),
            ));
        }
        if header.state != *self.index.state() {
            let reason = "segment header: does not continue the segment before";
            return Err(Error::corrupt(&segment.path, 0, reason));
        }
        let done = std::mem::replace(&mut self.current, segment);
        self.header = header;
        self.segments.push_back(SegmentUse {
            segment: Arc::new(done),
            max_index: used,
        });
        Ok(())
    }

    fn finish(mut self, folder: &Path) -> Result<RecoveredLog, Error> {
        if self.header.has_successor {
            return Err(Error::MissingSegment {
                path: segment::path(folder, self.header.number + 1),
            });
        }

        // Check the file length, because the remaining records cannot reveal that the last segment was truncated. Earlier
        // segments need no such check: the next segment's header records where they end.
        self.current.check_length(&self.header)?;
        let (end, max_index) = self.replay_current()?;
        let batch = self.check_tail(&end)?;
        self.segments.push_back(SegmentUse {
            segment: Arc::new(self.current),
            max_index,
        });
        check_complete(&self.index, &self.segments, folder)?;
        Ok(RecoveredLog {
            index: self.index,
            segments: self.segments,
            header: self.header,
            end: end.offset,
            batch,
        })
    }

    /// Reads the current segment up to its first invalid record. Also returns the highest index of an entry in it.
    fn replay_current(&mut self) -> Result<(End, Option<u64>), Error> {
        let segment = &self.current;
        let mut window = Window::new(segment)?;
        let mut max_index = None;
        let mut end = End {
            offset: HEADER_BYTES,
            batch: self.header.previous.map_or(0, |previous| previous.batch),
            complete: true,
        };
        while let Some((header, body)) = window.record(end.offset)? {
            // A torn batch can only be followed by the marker that the next start writes.
            let follows = if end.complete {
                header.batch > end.batch
            } else {
                header.batch == end.batch || (header.batch > end.batch && header.is_mark())
            };
            if !follows {
                break;
            }

            let offset = end.offset;
            let bad = |e| Error::undecodable(&segment.path, offset, e);
            let record = Record::decode(&header, body).map_err(bad)?;
            let mut location = EntryLocation {
                term: 0,
                segment: segment.number,
                offset: u32::try_from(offset).unwrap_or(u32::MAX),
                len: u32::try_from(header.record_len()).unwrap_or(u32::MAX),
            };
            if let Record::Entry(entry) = &record {
                location.term = entry.log_id.leader_id.term;
                max_index = max_index.max(Some(entry.log_id.index));
            }

            self.index
                .replay(record, location)
                .map_err(|error| Error::corrupt(&segment.path, offset, error.to_string()))?;
            end = End {
                offset: offset + header.record_len() as u64,
                batch: header.batch,
                complete: header.last_of_batch,
            };
        }
        segment.set_durable_end(end.offset);
        Ok((end, max_index))
    }

    /// Distinguishes a torn write from damage, and returns the highest batch number in use.
    ///
    /// Batch `n + 1` is written only after batch `n` is durable. An invalid record at `end` belongs to the batch of the
    /// record before it, or to the next one if that record ended its batch. A record of a later batch proves that the
    /// invalid one was durable once.
    fn check_tail(&self, end: &End) -> Result<u64, Error> {
        let torn = if end.complete {
            end.batch + 1
        } else {
            end.batch
        };
        let mut greatest = end.batch;
        let mut window = Window::new(&self.current)?;
        // Old contents of a recycled file have lower batch numbers, so nearly all of them are skipped without computing a
        // checksum.
        let mut offset = end.offset;
        while let Some(claim) = window.next_claim(offset, end.batch)? {
            if let Some((header, _)) = window.record(claim)? {
                if header.batch > torn {
                    let reason = format!("no valid record, but one follows at offset {claim}");
                    return Err(Error::corrupt(&self.current.path, end.offset, reason));
                }
                greatest = greatest.max(header.batch);
            }
            offset = claim + ALIGN as u64;
        }
        Ok(greatest)
    }
}

/// Checks that every entry after the last purged one is present.
fn check_complete(
    index: &Index,
    segments: &VecDeque<SegmentUse>,
    folder: &Path,
) -> Result<(), Error> {
    let oldest = segments.front().map_or(1, |used| used.segment.number);
    let state = index.state();
    let complete = match (state.purged, index.first()) {
        (None, _) => oldest == 1,
        (Some(purged), Some(first)) => first <= purged.index + 1,
        (purged, None) => state.last == purged,
    };
    if complete {
        Ok(())
    } else {
        Err(Error::MissingSegment {
            path: segment::path(folder, oldest.saturating_sub(1)),
        })
    }
}

impl RecoveredLog {
    /// The end of the log, for the header of the next segment.
    pub(super) fn previous(&self) -> Previous {
        Previous {
            end: self.end,
            batch: self.batch,
        }
    }
}
