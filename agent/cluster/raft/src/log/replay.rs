//! Reads the log when it is opened and finds its end.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use super::error::Error;
use super::index::{EntryLocation, Index};
use super::record::{ALIGN, Record};
use super::segment::{self, HEADER_BYTES, Header, LogState, Previous, Segment, Window};
use crate::types::Vote;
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
    let numbers = list(disk, folder)?;
    if let Some(gap) = numbers.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
        return Err(match open(disk, folder, gap[0]) {
            Ok((segment, header)) if header.was_last() => Error::Outdated { path: segment.path },
            _ => Error::MissingSegment {
                path: segment::path(folder, gap[0] + 1),
            },
        });
    }

    let Some((first, later)) = numbers.split_first() else {
        return Ok(None);
    };
    let mut replay = Replay::start(open(disk, folder, *first)?, cache_bytes);
    for number in later {
        replay.next(open(disk, folder, *number)?)?;
    }
    let log = replay.finish(folder)?;
    check_complete(&log.index, &log.segments, folder)?;
    Ok(Some(log))
}

/// The numbers of the segments in `folder`, oldest first.
pub(super) fn list(disk: &dyn Disk, folder: &Path) -> Result<Vec<u32>, Error> {
    let names = disk.read_dir(folder).map_err(|source| Error::ListFolder {
        path: folder.to_owned(),
        source,
    })?;
    Ok(names
        .iter()
        .filter_map(|name| segment::number(name))
        .collect())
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
#[derive(Clone, Copy)]
struct End {
    offset: u64,
    /// Batch of the last valid record.
    batch: u64,
    /// Whether the last valid record ends its batch.
    complete: bool,
}

impl End {
    /// The position before the first record of a segment.
    fn of_header(header: &Header) -> Self {
        Self {
            offset: HEADER_BYTES,
            batch: header.previous.map_or(0, |previous| previous.batch),
            complete: true,
        }
    }
}

/// A record from which a replay continues after damage.
pub(super) struct ResumePoint {
    pub(super) offset: u64,
    pub(super) batch: u64,
    /// The last vote that could be read before the record.
    pub(super) vote: Option<Vote>,
}

/// Reads consecutive segments into an index.
pub(super) struct Replay {
    index: Index,
    segments: VecDeque<SegmentUse>,
    current: Segment,
    header: Header,
    /// Where the replay of the current segment begins.
    begin: End,
    /// Whether records were skipped. The replayed state may then lack their vote, commit index or purge.
    has_skipped: bool,
}

impl Replay {
    /// Begins at the first record of a segment.
    pub(super) fn start((current, header): (Segment, Header), cache_bytes: usize) -> Self {
        Self {
            index: Index::new(header.state.clone(), cache_bytes),
            segments: VecDeque::new(),
            current,
            begin: End::of_header(&header),
            header,
            has_skipped: false,
        }
    }

    /// Begins at an entry within a segment.
    pub(super) fn resume(
        (current, header): (Segment, Header),
        point: &ResumePoint,
        cache_bytes: usize,
    ) -> Self {
        let state = LogState {
            vote: point.vote,
            ..LogState::default()
        };
        Self {
            index: Index::new(state, cache_bytes),
            segments: VecDeque::new(),
            current,
            header,
            begin: End {
                offset: point.offset,
                batch: point.batch,
                complete: false,
            },
            has_skipped: true,
        }
    }

    /// Replays the current segment and moves on to the next. Checks that the current segment ends at the offset that the next
    /// segment's header records.
    pub(super) fn next(&mut self, (segment, header): (Segment, Header)) -> Result<(), Error> {
        let (end, used) = self.replay_current()?;
        let expected = header.previous.map(|previous| previous.end);
        if expected != Some(end.offset) {
            let ends_early = expected > Some(end.offset) && self.check_tail(&end).is_ok();
            if ends_early && self.header.was_last() {
                let path = self.current.path.clone();
                return Err(Error::Outdated { path });
            }

            let expected = expected.unwrap_or(HEADER_BYTES);
            return Err(Error::corrupt(
                &self.current.path,
                end.offset.min(expected),
                format!(
                    "no valid record, but this segment's records should end at offset {expected}"
                ),
            ));
        }

        let continues = if self.has_skipped {
            header.state.last == self.index.state().last
        } else {
            header.state == *self.index.state()
        };
        if !continues {
            let reason = "segment header: does not continue the segment before";
            return Err(Error::corrupt(&segment.path, 0, reason));
        }
        if let Some(vote) = header.state.vote {
            self.index.set_vote(vote);
        }

        let done = std::mem::replace(&mut self.current, segment);
        self.begin = End::of_header(&header);
        self.header = header;
        self.segments.push_back(SegmentUse {
            segment: Arc::new(done),
            max_index: used,
        });
        Ok(())
    }

    /// Replays the current segment as the last one.
    pub(super) fn finish(mut self, folder: &Path) -> Result<RecoveredLog, Error> {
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
        let mut end = self.begin;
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
