//! In-memory index of the log: where each entry is on disk, and a cache of the newest entries. Does no I/O.

use std::collections::VecDeque;

use openraft::EntryPayload;

use super::index_of;
use super::record::Record;
use super::segment::LogState;
use crate::codec::WireLogId;
use crate::types::{Entry, LogId, Vote};

/// Location of an entry's record on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EntryLocation {
    pub(super) term: u64,
    /// Segment number; 0 while the entry is not written yet.
    pub(super) segment: u32,
    pub(super) offset: u32,
    /// Length of the whole record in bytes.
    pub(super) len: u32,
}

impl EntryLocation {
    fn unwritten(term: u64) -> Self {
        Self {
            term,
            segment: 0,
            offset: 0,
            len: 0,
        }
    }
}

/// Maximum number of entries for which a read preallocates memory. openraft requests far more entries than fit into its byte
/// limit.
const RESERVED_ENTRIES_MAX: u64 = 64;

/// How to read a range of entries: first the ones on disk, then the cached ones.
#[derive(Debug, Default)]
pub(super) struct ReadPlan {
    pub(super) on_disk: Vec<(u64, EntryLocation)>,
    pub(super) cached: Vec<Entry>,
}

/// Counts the changes of an [`Index`], so that an observer can tell cheaply that nothing has changed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Version {
    changes: u64,
    /// Number of the changes that were truncations.
    pub(super) truncations: u64,
}

/// A replayed entry does not follow the previous entry.
#[derive(Debug, thiserror::Error)]
#[error("found entry {index}, expected entry {expected}")]
pub(super) struct OutOfOrder {
    index: u64,
    expected: u64,
}

/// The entries after the last purged one.
pub(super) struct Index {
    state: LogState,
    version: Version,
    /// Index of the entry of `locations[0]`, or of the next entry if there is none.
    first: u64,
    locations: VecDeque<EntryLocation>,
    /// The newest entries, including all that are not written yet.
    cache: VecDeque<Entry>,
    cache_bytes: usize,
    cache_limit: usize,
}

impl Index {
    /// An index that starts after `state` and caches about `cache_limit` bytes of entries.
    pub(super) fn new(state: LogState, cache_limit: usize) -> Self {
        Self {
            first: state.next_index().unwrap_or(0),
            state,
            version: Version::default(),
            locations: VecDeque::new(),
            cache: VecDeque::new(),
            cache_bytes: 0,
            cache_limit,
        }
    }

    pub(super) fn state(&self) -> &LogState {
        &self.state
    }

    pub(super) fn version(&self) -> Version {
        self.version
    }

    /// Index of the first entry, or of the next entry if there is none.
    pub(super) fn begin(&self) -> u64 {
        self.first
    }

    /// Index of the first entry at or after `from` that is not on disk yet. If all are on disk, the index after the last entry.
    pub(super) fn written_end(&self, from: u64) -> u64 {
        let from = from.clamp(self.first, self.end());
        let locations = self.locations.range((from - self.first) as usize..);
        from + locations
            .take_while(|location| location.segment != 0)
            .count() as u64
    }

    /// Index of the first entry, if there is any.
    pub(super) fn first(&self) -> Option<u64> {
        (!self.locations.is_empty()).then_some(self.first)
    }

    /// Index after the last entry.
    pub(super) fn end(&self) -> u64 {
        self.first + self.locations.len() as u64
    }

    /// The index that the next entry must have. `None` if there has never been an entry.
    pub(super) fn expected(&self) -> Option<u64> {
        self.state.next_index()
    }

    /// Asserts the invariants that hold between two changes of an open log.
    pub(super) fn debug_assert_valid(&self) {
        let state = &self.state;
        debug_assert!(
            index_of(state.purged) <= index_of(state.last),
            "the log does not end before its last purged entry: {state:?}"
        );
        debug_assert_eq!(
            self.end(),
            state.next_index().unwrap_or(0),
            "the locations end with the last entry"
        );
        debug_assert!(
            self.cache.len() <= self.locations.len(),
            "every cached entry has a location"
        );
        debug_assert!(
            self.cache
                .back()
                .is_none_or(|entry| Some(entry.log_id.index) == index_of(state.last)),
            "the cache ends with the last entry: {state:?}"
        );
    }

    /// Adds an entry that is not written yet.
    pub(super) fn push(&mut self, entry: Entry) {
        let id = entry.log_id;
        let last = self.state.last;
        debug_assert!(
            last.is_none_or(|last| last.index + 1 == id.index),
            "indexes are contiguous: {id} after {last:?}"
        );
        debug_assert!(
            last.is_none_or(|last| last.leader_id.term <= id.leader_id.term),
            "terms never decrease: {id} after {last:?}"
        );

        let location = EntryLocation::unwritten(entry.log_id.leader_id.term);
        self.push_at(entry, location);
    }

    fn push_at(&mut self, entry: Entry, location: EntryLocation) {
        if self.locations.is_empty() {
            self.first = entry.log_id.index;
        }
        self.version.changes += 1;
        self.state.last = Some(entry.log_id);
        self.locations.push_back(location);
        self.cache_bytes += weight(&entry);
        self.cache.push_back(entry);
        self.evict();
    }

    pub(super) fn set_vote(&mut self, vote: Vote) {
        self.state.vote = Some(vote);
    }

    pub(super) fn set_committed(&mut self, committed: Option<LogId>) {
        self.state.committed = committed;
    }

    /// Removes the entries after `after`. Returns whether there were any.
    pub(super) fn truncate(&mut self, after: Option<LogId>) -> bool {
        let before = self.state.last;
        self.state.apply(&Record::Truncate(after));
        let end = self.state.next_index().unwrap_or(0);
        if self.state.last == before {
            return false;
        }
        self.version.changes += 1;
        self.version.truncations += 1;
        self.locations
            .truncate(usize::try_from(end.saturating_sub(self.first)).unwrap_or(usize::MAX));
        self.first = self.first.min(end);
        while self
            .cache
            .back()
            .is_some_and(|entry| entry.log_id.index >= end)
        {
            let entry = self.cache.pop_back();
            self.cache_bytes -= entry.as_ref().map_or(0, weight);
        }
        true
    }

    /// Removes the entries up to `upto`. Returns whether anything changed.
    pub(super) fn purge(&mut self, upto: LogId) -> bool {
        if self.state.purged >= Some(upto) {
            return false;
        }
        self.state.apply(&Record::Purge(upto));
        self.version.changes += 1;
        let gone = (upto.index + 1).saturating_sub(self.first);
        let gone = usize::try_from(gone).unwrap_or(usize::MAX);
        if gone >= self.locations.len() && self.state.last == self.state.purged {
            self.locations.clear();
            self.cache.clear();
            self.cache_bytes = 0;
            self.first = upto.index + 1;
        } else {
            self.locations.drain(..gone);
            self.first += gone as u64;
            while self.cache.len() > self.locations.len() {
                let entry = self.cache.pop_front();
                self.cache_bytes -= entry.as_ref().map_or(0, weight);
            }
        }
        // Frees memory after a burst.
        self.locations.shrink_to(self.locations.len() * 2);
        self.cache.shrink_to(self.cache.len() * 2);
        true
    }

    /// Adds a record that was read when the log was opened.
    pub(super) fn replay(
        &mut self,
        record: Record,
        location: EntryLocation,
    ) -> Result<(), OutOfOrder> {
        match record {
            Record::Entry(entry) => {
                let index = entry.log_id.index;
                if let Some(expected) = self.expected().filter(|expected| *expected != index) {
                    return Err(OutOfOrder { index, expected });
                }
                self.push_at(entry, location);
            }
            Record::Vote(vote) => self.set_vote(vote),
            Record::Committed(committed) => self.set_committed(committed),
            Record::Truncate(after) => {
                self.truncate(after);
            }
            Record::Purge(upto) => {
                self.purge(upto);
            }
            Record::Mark => {}
        }
        Ok(())
    }

    /// Records where an entry was written, unless it has been truncated meanwhile.
    pub(super) fn written(&mut self, index: u64, location: EntryLocation) {
        let known = index
            .checked_sub(self.first)
            .and_then(|at| self.locations.get_mut(usize::try_from(at).ok()?))
            // An entry that replaced a truncated one has another term, and is written later.
            .filter(|known| known.term == location.term);
        if let Some(known) = known {
            *known = location;
            self.version.changes += 1;
        }
    }

    /// Removes the oldest written entries from the cache while it exceeds its limit.
    pub(super) fn evict(&mut self) {
        while self.cache_bytes > self.cache_limit {
            let at = self.locations.len() - self.cache.len();
            if self.locations[at].segment == 0 {
                return;
            }
            let Some(entry) = self.cache.pop_front() else {
                return;
            };
            self.cache_bytes -= weight(&entry);
        }
    }

    /// Locates the entries of `start..end`: at least one, then up to about `max_bytes`.
    pub(super) fn plan(&self, start: u64, end: u64, max_bytes: usize) -> ReadPlan {
        let mut plan = ReadPlan::default();
        let cache_start = self.end() - self.cache.len() as u64;
        let mut bytes = 0_usize;
        let wanted = start.max(self.first)..end.min(self.end());
        let cached = wanted.end.saturating_sub(wanted.start.max(cache_start));
        plan.cached
            .reserve(cached.min(RESERVED_ENTRIES_MAX) as usize);
        for index in wanted {
            if bytes >= max_bytes {
                break;
            }
            if index < cache_start {
                let location = self.locations[(index - self.first) as usize];
                bytes = bytes.saturating_add(location.len as usize);
                plan.on_disk.push((index, location));
            } else {
                let entry = self.cache[(index - cache_start) as usize].clone();
                bytes = bytes.saturating_add(weight(&entry));
                plan.cached.push(entry);
            }
        }
        plan
    }

    /// Location of an entry; `None` if it does not exist or is not written.
    pub(super) fn location(&self, index: u64) -> Option<EntryLocation> {
        self.slot(index).filter(|location| location.segment != 0)
    }

    /// Term of an entry, written or not; `None` if it does not exist.
    pub(super) fn term(&self, index: u64) -> Option<u64> {
        Some(self.slot(index)?.term)
    }

    /// Whether an entry waits to be written.
    pub(super) fn has_unwritten(&self) -> bool {
        self.locations.back().is_some_and(|last| last.segment == 0)
    }

    fn slot(&self, index: u64) -> Option<EntryLocation> {
        let at = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.locations.get(at).copied()
    }

    /// Index of the last entry in segment number `segment` or an earlier segment. If they have no entries, the last purged index.
    pub(super) fn last_in(&self, segment: u32) -> Option<u64> {
        // Entries are written in order, so those without a segment come last.
        let entries = self
            .locations
            .partition_point(|location| (1..=segment).contains(&location.segment));
        (self.first + entries as u64).checked_sub(1)
    }

    /// The last log id of each term within `start..=end`.
    pub(super) fn last_of_terms(&self, start: LogId, end: LogId) -> Vec<LogId> {
        let mut found: Vec<LogId> = Vec::new();
        let known = start.index.max(self.first)..(end.index + 1).min(self.end());
        let inner = known.map(|index| {
            let term = self.locations[(index - self.first) as usize].term;
            LogId::from(WireLogId { term, index })
        });
        for id in std::iter::once(start).chain(inner).chain([end]) {
            match found.last_mut() {
                Some(last) if last.leader_id == id.leader_id => *last = id,
                _ => found.push(id),
            }
        }
        found
    }
}

/// Approximate memory that an entry uses, in bytes.
fn weight(entry: &Entry) -> usize {
    size_of::<Entry>()
        + match &entry.payload {
            EntryPayload::Blank => 0,
            EntryPayload::Normal(payload) => payload.0.len(),
            // The names and addresses of a few servers.
            EntryPayload::Membership(_) => 1024,
        }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::types::Payload;

    fn id(term: u64, index: u64) -> LogId {
        WireLogId { term, index }.into()
    }

    fn entry(term: u64, index: u64) -> Entry {
        Entry {
            log_id: id(term, index),
            payload: EntryPayload::Normal(Payload(Bytes::from(vec![0; 100]))),
        }
    }

    fn location(term: u64, offset: u32) -> EntryLocation {
        EntryLocation {
            term,
            segment: 1,
            offset,
            len: 150,
        }
    }

    fn index_of(entries: &[(u64, u64)], cache_limit: usize) -> Index {
        let mut index = Index::new(LogState::default(), cache_limit);
        for (term, at) in entries {
            index.push(entry(*term, *at));
        }
        index
    }

    fn indexes(plan: &ReadPlan) -> (Vec<u64>, Vec<u64>) {
        (
            plan.on_disk.iter().map(|(index, _)| *index).collect(),
            plan.cached.iter().map(|entry| entry.log_id.index).collect(),
        )
    }

    #[test]
    fn cache_evicts_only_entries_that_are_written_to_disk() {
        let mut index = index_of(&[(1, 0), (1, 1), (1, 2), (1, 3)], 2 * weight(&entry(1, 0)));
        assert_eq!(indexes(&index.plan(0, 9, usize::MAX)).1, [0, 1, 2, 3]);
        index.written(0, location(1, 512));
        index.evict();
        assert_eq!(
            indexes(&index.plan(0, 9, usize::MAX)),
            (vec![0], vec![1, 2, 3])
        );
        for at in 1..4 {
            index.written(at, location(1, 512));
        }
        index.evict();
        assert_eq!(
            indexes(&index.plan(0, 9, usize::MAX)),
            (vec![0, 1], vec![2, 3])
        );
    }

    #[test]
    fn location_of_a_truncated_entry_is_not_used_for_its_replacement() {
        let mut index = index_of(&[(1, 0), (1, 1)], 0);
        assert!(index.truncate(Some(id(1, 0))));
        index.push(entry(2, 1));
        index.written(1, location(1, 700));
        assert_eq!(index.location(1), None);
        index.written(1, location(2, 900));
        assert_eq!(index.location(1), Some(location(2, 900)));
    }

    #[test]
    fn last_entry_of_a_segment_ignores_later_and_unwritten_entries() {
        let mut index = index_of(&[(1, 0), (1, 1), (1, 2), (1, 3)], 1 << 20);
        assert_eq!(index.last_in(1), None);
        for (at, segment) in [(0, 1), (1, 1), (2, 3)] {
            let location = location(1, 512);
            index.written(
                at,
                EntryLocation {
                    segment,
                    ..location
                },
            );
        }
        let last: Vec<_> = (1..=4).map(|segment| index.last_in(segment)).collect();
        assert_eq!(last, [Some(1), Some(1), Some(2), Some(2)]);
        index.purge(id(1, 2));
        assert_eq!(index.last_in(1), Some(2), "the last purged one");
    }

    #[test]
    fn truncate_and_purge_accept_indexes_at_and_beyond_the_ends_of_the_log() {
        let mut index = index_of(&[(1, 0), (1, 1), (2, 2)], 1 << 20);
        assert!(!index.truncate(Some(id(2, 2))));
        assert!(!index.truncate(Some(id(2, 5))));
        assert!(index.purge(id(1, 0)));
        assert!(!index.purge(id(1, 0)));
        assert_eq!(index.first(), Some(1));
        assert!(index.truncate(None), "keeps what is purged");
        assert_eq!(index.state().last, Some(id(1, 0)));
        assert_eq!(index.expected(), Some(1));
        assert!(index.purge(id(3, 9)));
        assert_eq!(index.state().last, Some(id(3, 9)));
        index.push(entry(3, 10));
        assert_eq!(indexes(&index.plan(0, 99, usize::MAX)).1, [10]);
    }

    #[test]
    fn read_plan_respects_its_size_limit_after_the_first_entry() {
        let index = index_of(&[(1, 0), (1, 1), (1, 2)], 1 << 20);
        assert_eq!(indexes(&index.plan(1, 3, 1)).1, [1]);
        assert_eq!(
            indexes(&index.plan(0, 3, weight(&entry(1, 0)) + 1)).1,
            [0, 1]
        );
        assert_eq!(indexes(&index.plan(3, 9, usize::MAX)).1, [] as [u64; 0]);
    }

    #[test]
    fn last_of_terms_returns_the_last_log_id_of_each_term() {
        let index = index_of(&[(0, 0), (1, 1), (1, 2), (2, 3)], 0);
        assert_eq!(
            index.last_of_terms(id(0, 0), id(2, 3)),
            [id(0, 0), id(1, 2), id(2, 3)]
        );
        assert_eq!(index.last_of_terms(id(1, 1), id(1, 2)), [id(1, 2)]);
    }

    #[test]
    fn entry_out_of_order_is_not_replayed() {
        let mut index = index_of(&[(1, 0)], 0);
        let error = index.replay(Record::Entry(entry(1, 2)), location(1, 0));
        assert_eq!(
            error.unwrap_err().to_string(),
            "found entry 2, expected entry 1"
        );
    }
}
