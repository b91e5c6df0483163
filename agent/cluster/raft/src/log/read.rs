//! Reads entries from the cache or from disk.

use std::sync::Arc;

use super::error::Error;
use super::index::{EntryLocation, ReadPlan};
use super::record::{Header, Record};
use super::segment::Segment;
use super::shared::Shared;
use crate::codec::WireLogId;
use crate::types::Entry;

/// Maximum number of bytes per disk read.
const SPAN_BYTES: u64 = 1024 * 1024;

/// Reads the entries of `start..end`: at least one, then up to about `max_bytes`.
pub(super) fn entries(
    shared: &Shared,
    start: u64,
    end: u64,
    max_bytes: usize,
) -> Result<Vec<Entry>, Error> {
    loop {
        let ReadPlan { on_disk, cached } = shared.index().plan(start, end, max_bytes);
        if on_disk.is_empty() {
            return Ok(cached);
        }
        match fetch(|number| shared.file(number), &on_disk) {
            Ok(mut entries) => {
                entries.extend(cached);
                return Ok(entries);
            }
            Err(error) => {
                // Files are read without a lock, so an entry may have been purged and its file reused meanwhile. In
                // that case, read again.
                let index = shared.index();
                if on_disk
                    .iter()
                    .all(|(at, location)| index.location(*at) == Some(*location))
                {
                    return Err(error);
                }
            }
        }
    }
}

/// Reads entries from disk; adjacent ones in one read. `file` finds a segment by its number.
pub(super) fn fetch(
    file: impl Fn(u32) -> Option<Arc<Segment>>,
    mut locations: &[(u64, EntryLocation)],
) -> Result<Vec<Entry>, Error> {
    let mut entries = Vec::with_capacity(locations.len());
    while let [(_, first), ..] = locations {
        let segment = first.segment;
        let start = u64::from(first.offset);
        let near = |location: &EntryLocation| {
            location.segment == segment && end(location).wrapping_sub(start) <= SPAN_BYTES
        };
        // A single entry may be longer than a span.
        let count = locations
            .iter()
            .take_while(|(_, location)| near(location))
            .count()
            .max(1);
        let (span, rest) = locations.split_at(count);
        let segment = file(segment).ok_or(Error::Closed)?;
        fetch_span(&segment, span, &mut entries)?;
        locations = rest;
    }
    Ok(entries)
}

fn fetch_span(
    segment: &Segment,
    locations: &[(u64, EntryLocation)],
    entries: &mut Vec<Entry>,
) -> Result<(), Error> {
    let (Some((_, first)), Some((_, last))) = (locations.first(), locations.last()) else {
        return Ok(());
    };
    let start = u64::from(first.offset);
    let mut bytes = vec![0; usize::try_from(end(last) - start).unwrap_or(usize::MAX)];
    let read = segment.read(&mut bytes, start)?;
    for (index, location) in locations {
        let offset = u64::from(location.offset);
        let bad = |reason: &str| Error::corrupt(&segment.path, offset, reason);
        let record = usize::try_from(offset - start)
            .ok()
            .and_then(|at| bytes[..read].get(at..at + location.len as usize))
            .ok_or_else(|| bad("the file is too short"))?;
        let (header, body) = Header::verify(record, segment.position(offset))
            .ok_or_else(|| bad("no valid record"))?;
        let entry = match Record::decode(&header, body) {
            Ok(Record::Entry(entry)) => entry,
            Ok(_) => return Err(bad("not an entry")),
            Err(error) => return Err(Error::undecodable(&segment.path, offset, error)),
        };
        let expected = WireLogId {
            term: location.term,
            index: *index,
        };
        if WireLogId::from(entry.log_id) != expected {
            return Err(bad("the entry has an unexpected log id"));
        }
        entries.push(entry);
    }
    Ok(())
}

fn end(location: &EntryLocation) -> u64 {
    u64::from(location.offset) + u64::from(location.len)
}
