//! Epochs: a summary of the cluster's history that two servers can compare. Does no I/O.
//!
//! An epoch records which process led a term, and which indexes were committed in it. These facts stay true for as long as the
//! cluster has one history. The lists of two servers can therefore be merged, however incomplete they are, unless the history has
//! forked. `docs/internals/identity.md` has the safety argument.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::codec::WireLogId;
use agent_state::Leadership;

pub(super) mod store;

/// Maximum number of terms in a list of epochs. Older terms are dropped, so a fork in them can only be detected by comparing the
/// servers' states.
const EPOCHS_MAX: usize = 256;

/// The amount by which a quorum recovery raises the term. The former voters cannot have used this many terms without the
/// recovered server, so no log id is used for two different entries.
pub(super) const RECOVERY_TERMS: u64 = 1000;

/// Identifies one run of a server process. It is chosen at random at startup.
pub(super) type Incarnation = u64;

/// The leader and the committed index range of one term, as far as they are known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Epoch {
    /// The process that led the term, if known.
    leader: Option<Incarnation>,
    /// Lowest and highest index that is known to be committed with this term.
    committed: Option<(u64, u64)>,
}

/// What a server knows about the history of its cluster, whether or not its own log has these entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Epochs {
    terms: BTreeMap<u64, Epoch>,
    /// The term in which the latest quorum recovery began; 0 if there was none.
    recovery_term: u64,
    /// The log index at which another cluster's snapshot was last restored, and the ID of that cluster.
    restored_from: Option<(u64, Uuid)>,
}

/// Evidence that two servers have different histories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fork {
    /// Two processes have led this term.
    Leaders(u64),
    /// The entries at this index have different terms.
    Entries(u64),
}

impl fmt::Display for Fork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fork::Leaders(term) => write!(f, "term {term} had two leaders"),
            Fork::Entries(index) => write!(f, "the logs differ at index {index}"),
        }
    }
}

impl Epochs {
    /// The last entry that is known to be committed.
    pub(super) fn last_committed(&self) -> Option<WireLogId> {
        let (term, (_, index)) = ranges(self.terms.iter()).next_back()?;
        Some(WireLogId { term, index })
    }

    /// The highest term with a known leader or commit.
    pub(super) fn last_term(&self) -> u64 {
        self.terms.last_key_value().map_or(0, |(term, _)| *term)
    }

    /// The process that led `term`, if it is known.
    pub(super) fn leader_of(&self, term: u64) -> Option<Incarnation> {
        self.terms.get(&term)?.leader
    }

    /// The term in which the latest quorum recovery began; 0 if there was none.
    pub(super) fn recovery_term(&self) -> u64 {
        self.recovery_term
    }

    /// Whether this server was recovered, and nothing has been committed since.
    pub(super) fn is_recovering(&self) -> bool {
        self.recovery_term > self.last_committed().map_or(0, |id| id.term)
    }

    /// The ID of the other cluster whose snapshot was restored last.
    pub(super) fn restored_from(&self) -> Option<Uuid> {
        self.restored_from.map(|(_, cluster)| cluster)
    }

    /// The leaderships that wrote a log that ends with `last`. The process `own` stands in for unknown leaders: it may lead without
    /// having recorded that yet, and otherwise no other process arrives at the same leadership.
    pub(super) fn leaderships(&self, last: WireLogId, own: Incarnation) -> Vec<Leadership> {
        let mut epochs = self.up_to(last);
        epochs.record_committed(last);
        let leaderships = ranges(epochs.terms.iter()).map(|(term, indexes)| Leadership {
            term,
            leader: epochs.leader_of(term).unwrap_or(own),
            indexes,
        });
        leaderships.collect()
    }

    /// Checks that the entry `id` does not conflict with any known committed entry. The check relies on terms never decreasing
    /// along a log.
    pub(super) fn check_entry(&self, id: WireLogId) -> Result<(), Fork> {
        let earlier = ranges(self.terms.range(..id.term)).next_back();
        let later = ranges(self.terms.range(id.term..)).find(|(term, _)| *term > id.term);
        match (earlier, later) {
            (Some((_, (_, last))), _) if last >= id.index => Err(Fork::Entries(id.index)),
            (_, Some((_, (first, _)))) if first <= id.index => Err(Fork::Entries(first)),
            _ => Ok(()),
        }
    }

    /// Records the leader of `term`. Returns whether this changes the list.
    pub(super) fn record_leader(&mut self, term: u64, leader: Incarnation) -> bool {
        let before = self.terms.entry(term).or_default().leader.replace(leader);
        self.drop_oldest();
        before != Some(leader)
    }

    /// Records an entry that this server has applied. Returns whether it is the first of its term.
    ///
    /// Applied entries are authoritative: recorded epochs that contradict them are dropped.
    pub(super) fn record_committed(&mut self, id: WireLogId) -> bool {
        if self.check_entry(id).is_err() {
            self.forget_after(id);
            // A recovery in a later term is part of the history that was just dropped. Keeping its term would make this server
            // look recovered itself.
            if self.recovery_term > id.term {
                self.recovery_term = 0;
            }
        }
        let committed = &mut self.terms.entry(id.term).or_default().committed;
        let is_first = committed.is_none();
        *committed = union(*committed, Some((id.index, id.index)));
        self.drop_oldest();
        is_first
    }

    /// Records that a snapshot of `cluster` was restored at `index`.
    pub(super) fn record_restore(&mut self, index: u64, cluster: Uuid) {
        self.restored_from = self.restored_from.max(Some((index, cluster)));
    }

    /// Records a recovery that discards all history beyond this server's log and continues in `term`. The log ends with `last`.
    /// `term_at` returns the term of an entry, unless that entry is purged.
    pub(super) fn record_recovery(
        &mut self,
        last: WireLogId,
        term_at: impl Fn(u64) -> Option<u64>,
        term: u64,
    ) {
        self.forget_after(last);
        for (term, epoch) in &mut self.terms {
            let is_kept = |index: &u64| term_at(*index).is_none_or(|own| own == *term);
            let kept = |(first, last)| Some((first, (first..=last).rfind(is_kept)?));
            epoch.committed = epoch.committed.and_then(kept);
        }
        self.recovery_term = term;
    }

    /// Returns the union of the two lists.
    ///
    /// # Errors
    /// The lists contradict each other.
    pub(super) fn merged(&self, other: &Self) -> Result<Self, Fork> {
        let mut all = self.clone();
        // Ignore the other server's recovery, and the leaders since, until an entry has been committed after that recovery.
        let is_pending = other.is_recovering();
        let is_settled = |(term, _): &(&u64, _)| !is_pending || **term < other.recovery_term;
        for (term, theirs) in other.terms.iter().filter(is_settled) {
            let own = all.terms.entry(*term).or_default();
            if own.leader.zip(theirs.leader).is_some_and(|(a, b)| a != b) {
                return Err(Fork::Leaders(*term));
            }
            own.leader = own.leader.or(theirs.leader);
            own.committed = union(own.committed, theirs.committed);
        }

        let mut end = None;
        for (_, (first, last)) in ranges(all.terms.iter()) {
            if end.is_some_and(|end| end >= first) {
                return Err(Fork::Entries(first));
            }
            end = Some(last);
        }

        if !is_pending {
            all.recovery_term = all.recovery_term.max(other.recovery_term);
        }
        all.restored_from = all.restored_from.max(other.restored_from);
        all.drop_oldest();
        Ok(all)
    }

    /// Returns a copy of this list that is truncated after the entry `last`.
    pub(super) fn up_to(&self, last: WireLogId) -> Self {
        let mut own = self.clone();
        own.forget_after(last);
        own
    }

    /// Whether the two lists differ in anything other than a term's last committed index. That index changes with every write.
    pub(super) fn differs_in_substance(&self, other: &Self) -> bool {
        let outline = |(term, epoch): (&u64, &Epoch)| {
            (*term, epoch.leader, epoch.committed.map(|(first, _)| first))
        };
        let terms = self.terms.iter().map(outline);
        !terms.eq(other.terms.iter().map(outline))
            || (self.recovery_term, self.restored_from)
                != (other.recovery_term, other.restored_from)
    }

    /// Drops the terms and index ranges that lie beyond a log that ends with `last`.
    fn forget_after(&mut self, last: WireLogId) {
        self.terms.retain(|term, _| *term <= last.term);
        for (term, epoch) in &mut self.terms {
            let end = last.index.saturating_sub(u64::from(*term < last.term));
            let kept = epoch.committed.filter(|(first, _)| *first <= end);
            epoch.committed = kept.map(|(first, known)| (first, known.min(end)));
        }
    }

    fn drop_oldest(&mut self) {
        while self.terms.len() > EPOCHS_MAX {
            self.terms.pop_first();
        }
    }
}

/// The terms with committed entries, and their first and last index.
fn ranges<'a>(
    terms: impl DoubleEndedIterator<Item = (&'a u64, &'a Epoch)>,
) -> impl DoubleEndedIterator<Item = (u64, (u64, u64))> {
    terms.filter_map(|(term, epoch)| Some((*term, epoch.committed?)))
}

/// The smallest range that covers both. This is valid because all entries between two entries of a term have that term.
fn union(a: Option<(u64, u64)>, b: Option<(u64, u64)>) -> Option<(u64, u64)> {
    match (a, b) {
        (Some(a), Some(b)) => Some((a.0.min(b.0), a.1.max(b.1))),
        _ => a.or(b),
    }
}

#[cfg(test)]
mod tests;
