//! Salvages a log whose damage a snapshot covers, or reads the entries before other damage.
//!
//! Entries are appended in order. So if an entry that the snapshot includes, or the first entry after the snapshot, follows the
//! damage, then the damage has hidden no entry that is still needed. The entries after the snapshot are copied to a new segment,
//! and the old segments are removed. After a crash in between, the next start finds that the new segment does not continue the old
//! ones, and salvages the log again.
//!
//! The damage may hide a vote. But an append followed that vote, so its term had a leader by then. The new segment therefore has a
//! vote in the last term that is known to have had a leader, which keeps the server from voting in that term again.

use std::path::Path;
use std::sync::Arc;

use super::allocator::{next_path, sync_folder};
use super::record::{self, ALIGN, Record};
use super::replay::{self, RecoveredLog, Replay, ResumePoint};
use super::segment::{self, HEADER_BYTES, Header, LogState, Segment, Window};
use super::{Error, FoundLog, Options};
use crate::RaftId;
use crate::types::{Entry, LogId, Vote};
use agent_env::Disk;

/// Number of bytes to skip after a read error: one page.
const UNREADABLE_BYTES: u64 = 4096;

/// Maximum size of the new segment. Keeps the offsets of records below 4 GiB.
const COPIED_BYTES_MAX: u64 = 3 << 30;

/// A damaged log whose entries after a snapshot are intact.
pub(crate) struct SalvagedLog {
    log: FoundLog,
    /// The last entry that the snapshot includes.
    snapshot: LogId,
}

impl SalvagedLog {
    /// Reads the part of the log in `folder` that follows the entry `snapshot`. Returns `None` if that part is damaged too. Changes
    /// nothing.
    pub(crate) fn read(
        disk: Arc<dyn Disk>,
        folder: &Path,
        options: Options,
        snapshot: LogId,
    ) -> Result<Option<Self>, Error> {
        let found = match replay_after(&*disk, folder, options.cache_bytes, snapshot.index) {
            Err(error) if error.is_damage() => None,
            result => result?,
        };
        Ok(found.map(|found| Self {
            log: FoundLog::new(disk, folder, options, Some(found)),
            snapshot,
        }))
    }

    /// The intact part. Its writer must not be started.
    pub(crate) fn intact_part(&self) -> &FoundLog {
        &self.log
    }

    /// Replaces all segments with one that has the intact part. `led_term` is the last term in which this server, whose ID is
    /// `own`, is known to have had a leader.
    pub(crate) fn rewrite(self, own: RaftId, led_term: u64) -> Result<FoundLog, Error> {
        let FoundLog { disk, folder, .. } = &self.log;
        let old = replay::list(&**disk, folder)?;
        let header = Header {
            nonce: self.log.options.nonce,
            number: old.last().map_or(1, |last| last + 1),
            limit: self.log.options.segment_bytes,
            has_full_length: true,
            has_successor: false,
            previous: None,
            state: self.first_state(own, led_term),
        };
        self.write_segment(&header)?;
        sync_folder(&**disk, folder)?;

        for number in old {
            let path = segment::path(folder, number);
            let removed = disk.remove_file(&path);
            removed.map_err(|source| Error::RemoveSegment { path, source })?;
            sync_folder(&**disk, folder)?;
        }
        FoundLog::read(disk.clone(), folder, self.log.options.clone())
    }

    /// The state of the log before the new segment.
    fn first_state(&self, own: RaftId, led_term: u64) -> LogState {
        let found = self.log.index.state();
        let snapshot = Some(self.snapshot);
        let entry_term = found.last.max(snapshot).map_or(0, |id| id.leader_id.term);
        let term = led_term.max(entry_term);
        let vote = found.vote.filter(|vote| vote.leader_id.term >= term);
        LogState {
            vote: Some(vote.unwrap_or_else(|| Vote::new(term, own))),
            committed: found.committed.max(snapshot),
            last: snapshot,
            purged: snapshot,
        }
    }

    /// Whether the entries after the snapshot's index continue the snapshot. Those of a deposed leader do not.
    fn continues_snapshot(&self) -> bool {
        let index = &self.log.index;
        let term = index.term(self.snapshot.index);
        index.state().last > Some(self.snapshot)
            && term.is_none_or(|term| term == self.snapshot.leader_id.term)
    }

    /// Writes the new segment under a temporary name, and renames it.
    fn write_segment(&self, header: &Header) -> Result<(), Error> {
        let FoundLog { disk, folder, .. } = &self.log;
        let path = segment::path(folder, header.number);
        let failed = |source| Error::CreateSegment {
            path: path.clone(),
            source,
        };
        let temporary = next_path(folder);
        let file = disk.create(&temporary).map_err(failed)?;
        file.reserve(header.limit).map_err(failed)?;
        segment::extend(&*file, header.limit).map_err(failed)?;

        let segment = Segment::new(temporary, file, header.nonce, header.number);
        segment.write(&header.encode(), 0)?;
        if self.continues_snapshot() {
            self.copy_entries(&segment)?;
        }
        segment.sync()?;
        disk.rename(&segment.path, &path).map_err(failed)
    }

    fn copy_entries(&self, segment: &Segment) -> Result<(), Error> {
        let mut next = self.snapshot.index + 1;
        let mut offset = HEADER_BYTES;
        while next < self.log.index.end() {
            let mut bytes = Vec::new();
            for entry in self.log.entries_from(next)? {
                let start = bytes.len();
                // Each entry is a batch of its own, so that later damage is not mistaken for an interrupted write.
                Record::Entry(entry).encode(next - self.snapshot.index, &mut bytes);
                let position = segment.position(offset + start as u64);
                record::seal(&mut bytes[start..], position, true);
                next += 1;
            }
            segment.write(&bytes, offset)?;
            offset += bytes.len() as u64;
        }
        Ok(())
    }
}

/// Replays the log from the latest point that precedes every entry after the index `covered`. Returns `None` if there is no such
/// point.
fn replay_after(
    disk: &dyn Disk,
    folder: &Path,
    cache_bytes: usize,
    covered: u64,
) -> Result<Option<RecoveredLog>, Error> {
    let Some(newest) = replay::list(disk, folder)?.pop() else {
        return Ok(None);
    };
    let mut first = replay::open(disk, folder, newest)?;
    while first.1.state.last.is_some_and(|last| last.index > covered) {
        first = replay::open(disk, folder, first.1.number.saturating_sub(1))?;
    }

    let later = first.1.number + 1..=newest;
    let mut replay = match find_resume_point(&first.0, &first.1, covered)? {
        Some(point) => Replay::resume(first, &point, cache_bytes),
        None => Replay::start(first, cache_bytes),
    };
    for number in later {
        replay.next(replay::open(disk, folder, number)?)?;
    }
    let log = replay.finish(folder)?;

    let sizes = log.segments.iter().map(|used| used.segment.durable_end());
    let is_usable = log.index.begin() <= covered + 1 && sizes.sum::<u64>() <= COPIED_BYTES_MAX;
    Ok(is_usable.then_some(log))
}

/// Finds the first entry after the last damage that precedes the entries after the index `covered`. Returns `None` if no such
/// entry follows any damage.
fn find_resume_point(
    segment: &Segment,
    header: &Header,
    covered: u64,
) -> Result<Option<ResumePoint>, Error> {
    let mut records = ValidRecords::new(segment)?;
    let mut vote = header.state.vote;
    let mut point = None;
    let mut has_skipped = false;
    let mut expected_offset = HEADER_BYTES;
    while let Some((offset, record)) = records.next()? {
        has_skipped |= offset != expected_offset;
        expected_offset = records.offset;
        match record {
            Record::Vote(found) => vote = Some(found),
            Record::Entry(entry) => {
                if std::mem::take(&mut has_skipped) && entry.log_id.index <= covered + 1 {
                    let batch = records.batch;
                    point = Some(ResumePoint {
                        offset,
                        batch,
                        vote,
                    });
                }
                if entry.log_id.index > covered {
                    break;
                }
            }
            _ => {}
        }
    }
    Ok(point)
}

/// Reads the entries that follow the entry `snapshot`, up to the first one that is damaged. Changes nothing.
pub(crate) fn entries_before_damage(
    disk: &dyn Disk,
    folder: &Path,
    snapshot: Option<LogId>,
) -> Result<Vec<Entry>, Error> {
    let first = snapshot.map_or(0, |id| id.index + 1);
    let mut entries: Vec<Entry> = Vec::new();
    let mut has_skipped = false;
    let mut end = None;
    for number in replay::list(disk, folder)? {
        let (segment, header) = match replay::open(disk, folder, number) {
            Err(error) if error.is_damage() => continue,
            opened => opened?,
        };
        has_skipped |= header.previous.map(|previous| (number - 1, previous.end)) != end;

        let mut records = ValidRecords::new(&segment)?;
        let mut expected_offset = HEADER_BYTES;
        while let Some((offset, record)) = records.next()? {
            has_skipped |= offset != expected_offset;
            expected_offset = records.offset;
            match record {
                Record::Truncate(after) => entries.retain(|entry| Some(entry.log_id) <= after),
                Record::Entry(entry) => {
                    let id = entry.log_id;
                    entries.truncate(id.index.saturating_sub(first) as usize);
                    if id.index < first || Some(id) < snapshot {
                        continue;
                    }
                    // Skipped records may have replaced the entries before this one, unless those are of the same leader.
                    let is_same_leader = |last: &Entry| last.log_id.leader_id == id.leader_id;
                    let follows = id.index == first + entries.len() as u64
                        && (!has_skipped || entries.last().is_none_or(is_same_leader));
                    if !follows {
                        return Ok(entries);
                    }
                    entries.push(entry);
                    has_skipped = false;
                }
                _ => {}
            }
        }
        end = Some((number, expected_offset));
    }
    Ok(entries)
}

/// Reads the records of a segment, and skips what is invalid or unreadable.
struct ValidRecords<'a> {
    segment: &'a Segment,
    window: Window<'a>,
    /// Offset after the last record.
    offset: u64,
    /// Batch of the last record. Records of earlier batches are the remains of a torn write.
    batch: u64,
}

impl<'a> ValidRecords<'a> {
    fn new(segment: &'a Segment) -> Result<Self, Error> {
        Ok(Self {
            segment,
            window: Window::new(segment)?,
            offset: HEADER_BYTES,
            batch: 0,
        })
    }

    /// The next valid record and its offset.
    fn next(&mut self) -> Result<Option<(u64, Record)>, Error> {
        loop {
            match self.next_readable() {
                Err(error) if error.is_damage() => self.offset += UNREADABLE_BYTES,
                result => return result,
            }
        }
    }

    fn next_readable(&mut self) -> Result<Option<(u64, Record)>, Error> {
        while let Some(offset) = self.window.next_claim(self.offset, self.batch)? {
            let Some((header, body)) = self.window.record(offset)? else {
                self.offset = offset + ALIGN as u64;
                continue;
            };
            let record = Record::decode(&header, body);
            let record = record.map_err(|e| Error::undecodable(&self.segment.path, offset, e))?;
            self.offset = offset + header.record_len() as u64;
            self.batch = header.batch;
            return Ok(Some((offset, record)));
        }
        Ok(None)
    }
}
