//! Chooses the entries that a full history drops. All servers must choose the same entries, so these rules never change.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::{HistoryEntry, HistoryEvent, RunStage};

/// Servers with up to this many entries of a kind lose them by age alone. An ordinary server joins, becomes a voter and leaves.
const ORDINARY_ENTRIES: usize = 3;

/// The rule by which a full history makes room.
#[derive(Debug, Clone, Copy)]
pub(in crate::store) enum Eviction {
    /// Drops the oldest entry. Only old logs need this rule: see `old_formats.rs`.
    Oldest,
    /// Takes the most frequent [`Kind`], and drops the oldest entry of the server that has the most entries of that kind. So one
    /// server's restarts evict neither outages nor the joins of other servers, even if it is removed and rejoins each time.
    ByKind,
}

/// The kinds of entries that share the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Membership,
    Leadership,
    /// A graceful stop, or the start that follows it.
    Restart,
    /// An outage, a repair, a failure, or any other start.
    Incident,
}

impl Eviction {
    /// Removes at least one entry.
    pub(super) fn evict(self, entries: &mut Vec<Arc<HistoryEntry>>) {
        let restarts = match self {
            Self::Oldest => BTreeMap::new(),
            Self::ByKind => restarts(entries),
        };
        let chosen = match self {
            Self::Oldest => (0..entries.len()).find(|at| !is_needed(entries, *at)),
            Self::ByKind => oldest_of_most_frequent_kind(entries, &restarts),
        };
        // In practice there are never so many servers that every entry is needed. If there were, drop the second entry, so that
        // the first is kept.
        let chosen = chosen.unwrap_or(1);

        // A start without its stop would look like the end of a crash.
        if let Some(&start) = restarts.get(&chosen) {
            entries.remove(start);
        }
        entries.remove(chosen);
    }
}

/// The planned restarts: the position of each graceful stop, with that of the start that follows it.
fn restarts(entries: &[Arc<HistoryEntry>]) -> BTreeMap<usize, usize> {
    let mut restarts = BTreeMap::new();
    let mut latest = BTreeMap::new();
    for (at, entry) in entries.iter().enumerate() {
        if let Some(run) = entry.run()
            && let Some((stop, RunStage::Stopped)) = latest.insert(entry.raft_id, (at, run.stage))
            && run.stage == RunStage::Running
        {
            restarts.insert(stop, at);
        }
    }
    restarts
}

fn oldest_of_most_frequent_kind(
    entries: &[Arc<HistoryEntry>],
    restarts: &BTreeMap<usize, usize>,
) -> Option<usize> {
    let mut kinds: Vec<Kind> = entries.iter().map(|entry| kind(entry)).collect();
    for (&stop, &start) in restarts {
        kinds[stop] = Kind::Restart;
        kinds[start] = Kind::Restart;
    }
    let group = |at: usize| (kinds[at], entries[at].node.as_str());
    let mut of_kind = BTreeMap::<Kind, usize>::new();
    let mut of_group = BTreeMap::<(Kind, &str), usize>::new();
    for (at, kind) in kinds.iter().enumerate() {
        *of_kind.entry(*kind).or_default() += 1;
        *of_group.entry(group(at)).or_default() += 1;
    }

    let is_evictable = |at: &usize| match restarts.get(at) {
        Some(&start) => !is_needed(entries, start),
        None => {
            kinds[*at] != Kind::Restart
                && !is_needed(entries, *at)
                && !ends_earlier_entries(entries, *at)
        }
    };
    (0..entries.len()).filter(is_evictable).max_by_key(|at| {
        (
            of_kind[&kinds[*at]],
            of_group[&group(*at)].max(ORDINARY_ENTRIES),
            Reverse(*at),
        )
    })
}

/// Whether an entry records the final departure of a server that earlier entries show as present. Without it, the leader would
/// record the departure again.
fn ends_earlier_entries(entries: &[Arc<HistoryEntry>], at: usize) -> bool {
    let entry = &entries[at];
    let shows_server = |other: &Arc<HistoryEntry>| {
        other.raft_id == entry.raft_id && other.event.belongs_after() == Some(true)
    };
    entry.event.belongs_after() == Some(false)
        && entries[..at].iter().any(shows_server)
        && !entries[at..].iter().any(shows_server)
}

/// The kind of an entry that is not part of a planned restart.
fn kind(entry: &HistoryEntry) -> Kind {
    if entry.run().is_some() || entry.is_repair() || entry.outage().is_some() {
        Kind::Incident
    } else if entry.event == HistoryEvent::Leader {
        Kind::Leadership
    } else {
        Kind::Membership
    }
}

/// Whether an entry must be kept regardless of its age: it records how the cluster was formed, or the current state of a server.
/// Without these entries, the leader would treat old facts as new and record them again.
fn is_needed(entries: &[Arc<HistoryEntry>], at: usize) -> bool {
    let entry = &entries[at];
    let later = &entries[at + 1..];
    let is_latest_state = || {
        let mut states = later
            .iter()
            .filter(|newer| newer.event.belongs_after().is_some());
        states.all(|newer| newer.raft_id != entry.raft_id)
    };
    match entry.event {
        HistoryEvent::FormedAlone | HistoryEvent::FormedTogether | HistoryEvent::BootstrapEnded => {
            true
        }
        HistoryEvent::Joined | HistoryEvent::Voter => is_latest_state(),
        // The first entry is always kept. If it names this server, keep the entry about the server's removal too.
        HistoryEvent::Left | HistoryEvent::Removed => {
            entry.raft_id == entries[0].raft_id && is_latest_state()
        }
        HistoryEvent::Leader => later
            .iter()
            .all(|newer| newer.event != HistoryEvent::Leader),
    }
}
