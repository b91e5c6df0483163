//! The history of the cluster's servers: how the cluster was formed, and which servers joined, became voters, became the leader
//! or left.
//!
//! The history is informational. No code may derive cluster membership from it: only the Raft configuration defines that.

mod eviction;

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr};

use super::{Change, Indexes};
pub(super) use eviction::Eviction;

/// Maximum number of entries that are kept.
///
/// All servers must drop the same entries, so this limit and the next two are part of the command's semantics.
const ENTRIES_MAX: usize = 200;

/// Maximum number of entries about leader changes, so that unstable leadership does not evict the other entries.
const LEADERS_MAX: usize = 50;

/// Maximum number of characters in each text field.
const TEXT_CHARS_MAX: usize = 300;

/// Prefix of the `evidence` field that marks a history entry as a repair. A running server cannot decode an event type that it
/// does not know, so a repair is stored as a repeated [`HistoryEvent::Voter`] with this prefix.
const REPAIR_MARK: &str = "repair ";

/// Prefix of the `evidence` field that marks a history entry as a [`ServerRun`]. As with repairs, this avoids a new event type.
const RUN_MARK: &str = "process ";

/// Prefix of the `evidence` field that marks a history entry as an [`Outage`].
const OUTAGE_MARK: &str = "outage ";

/// The type of event that a history entry records. Append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryEvent {
    /// A server formed the cluster alone, with `-bootstrap`.
    FormedAlone,
    /// A server formed the cluster together with others, with `-bootstrap-expect`.
    FormedTogether,
    /// A server was added as a non-voter.
    Joined,
    /// A server became a voter.
    Voter,
    /// A server left, and was removed.
    Left,
    /// A server was removed for another reason.
    Removed,
    /// Another server became the leader.
    Leader,
    /// No server runs with `-bootstrap` any more: the manual bootstrap is complete.
    BootstrapEnded,
}

impl HistoryEvent {
    /// Whether the server belongs to the cluster after this event; `None` if the event does not change that.
    pub fn belongs_after(self) -> Option<bool> {
        match self {
            Self::FormedAlone | Self::FormedTogether | Self::Joined | Self::Voter => Some(true),
            Self::Left | Self::Removed => Some(false),
            Self::Leader | Self::BootstrapEnded => None,
        }
    }
}

/// An entry of the history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryEntry {
    /// When the leader observed the event, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// What happened.
    pub event: HistoryEvent,
    /// Raft id of the server that the entry is about.
    pub raft_id: u64,
    /// Node name of that server.
    pub node: String,
    /// A human-readable description.
    pub text: String,
    /// The facts from which the event was inferred, such as log indexes.
    pub evidence: String,
    /// The log index that wrote the entry. Set by the state machine.
    pub index: u64,
}

/// One run of a voter's process, as observed through gossip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerRun {
    /// The gossip generation, which increases with every start.
    pub generation: u64,
    /// The stage that the run has reached.
    pub stage: RunStage,
    /// The server's release; empty if it announces none.
    pub release: String,
}

/// The stages of a [`ServerRun`], in the only order in which they can occur.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, EnumString, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum RunStage {
    /// The server is alive.
    Running,
    /// The server has stopped gracefully, and is expected back.
    Stopped,
    /// The server has failed, or has not returned in time after a stop.
    Failed,
}

/// A time in which the cluster had no leader with a quorum. It ends at the time of its history entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outage {
    /// When it began, in milliseconds since the Unix epoch; `None` if that was before the recording server started.
    pub since_unix_ms: Option<u64>,
}

impl Outage {
    /// Encodes this outage for the `evidence` field of a history entry. [`HistoryEntry::outage`] decodes it.
    pub fn evidence(self) -> String {
        match self.since_unix_ms {
            Some(since) => format!("{OUTAGE_MARK}{since}"),
            None => format!("{OUTAGE_MARK}unknown"),
        }
    }
}

impl ServerRun {
    /// Encodes this run for the `evidence` field of a history entry. [`HistoryEntry::run`] decodes it.
    pub fn evidence(&self) -> String {
        let stage: &str = self.stage.into();
        format!("{RUN_MARK}{} {stage} {}", self.generation, self.release)
    }
}

impl HistoryEntry {
    /// The run that the entry is about, if it is about one.
    pub fn run(&self) -> Option<ServerRun> {
        if self.event != HistoryEvent::Voter {
            return None;
        }
        let mut words = self.evidence.strip_prefix(RUN_MARK)?.splitn(3, ' ');
        Some(ServerRun {
            generation: words.next()?.parse().ok()?,
            stage: words.next()?.parse().ok()?,
            release: words.next()?.to_owned(),
        })
    }

    /// The outage that the entry is about, if it is about one.
    pub fn outage(&self) -> Option<Outage> {
        let since = self.evidence.strip_prefix(OUTAGE_MARK)?;
        Some(Outage {
            since_unix_ms: since.parse().ok(),
        })
    }

    /// Builds the `evidence` field of a history entry about a repair. `id` distinguishes the repairs of one server.
    pub fn repair_evidence(id: &str) -> String {
        format!("{REPAIR_MARK}{id}")
    }

    /// Whether the entry is about a repair of a voter's Raft data.
    pub fn is_repair(&self) -> bool {
        self.event == HistoryEvent::Voter && self.evidence.starts_with(REPAIR_MARK)
    }
}

/// The table of the history.
#[derive(Clone, Default, PartialEq)]
pub(super) struct History {
    /// The oldest first.
    pub(super) entries: Arc<Vec<Arc<HistoryEntry>>>,
}

impl History {
    pub(super) fn restore(entries: Vec<Arc<HistoryEntry>>) -> Self {
        Self {
            entries: Arc::new(entries),
        }
    }

    /// Adds an entry, and drops old ones if there are too many.
    pub(super) fn add(
        &mut self,
        change: &mut Change<'_>,
        entry: &HistoryEntry,
        eviction: Eviction,
    ) {
        let mut entries = Vec::clone(&self.entries);
        entries.push(Arc::new(HistoryEntry {
            unix_ms: entry.unix_ms,
            event: entry.event,
            raft_id: entry.raft_id,
            node: shortened(&entry.node),
            text: shortened(&entry.text),
            evidence: shortened(&entry.evidence),
            index: change.index,
        }));
        let is_leader = |at: &usize| entries[*at].event == HistoryEvent::Leader;
        let leaders: Vec<usize> = (0..entries.len()).filter(is_leader).collect();
        if leaders.len() > LEADERS_MAX {
            entries.remove(leaders[0]);
        }
        if entries.len() > ENTRIES_MAX {
            eviction.evict(&mut entries);
        }
        self.entries = Arc::new(entries);
        change.changed_topics.history();
    }

    pub(super) fn indexes(&self) -> Indexes {
        Indexes::same(self.entries.last().map_or(0, |entry| entry.index))
    }
}

fn shortened(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}
