//! The history of the cluster's servers: how the cluster was formed, and who joined, became a voter, led or left.
//!
//! Only people read it. Nothing may decide by it who belongs to the cluster: that is in the Raft configuration alone.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr};

use super::{Change, Indexes};

/// Most entries that are kept.
///
/// All servers must drop the same entries, so this limit and the next two belong to the meaning of the command.
const ENTRIES_MAX: usize = 200;

/// Most changes of leadership among them, so that an unstable leadership does not push out the rest.
const LEADERS_MAX: usize = 50;

/// Most characters of each text.
const TEXT_CHARS_MAX: usize = 300;

/// Start of the evidence of an entry about a repair. Agents up to release 0.6.0 could not decode another event, so a repair
/// is stored as a repeated [`HistoryEvent::Voter`] with this mark.
const REPAIR_MARK: &str = "repair ";

/// Start of the evidence of an entry about a [`ServerRun`], which is stored like a repair.
const RUN_MARK: &str = "process ";

/// What happened. Append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryEvent {
    /// A server formed the cluster alone, with `-bootstrap`.
    FormedAlone,
    /// A server formed the cluster together with others, with `-bootstrap-expect`.
    FormedTogether,
    /// A server was added without a vote.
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
    /// When the leader saw it, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// What happened.
    pub event: HistoryEvent,
    /// Raft id of the server that it is about.
    pub raft_id: u64,
    /// Node name of that server.
    pub node: String,
    /// A sentence for people.
    pub text: String,
    /// The facts that it was told from, such as log indexes.
    pub evidence: String,
    /// Log index that wrote it. Set by the state.
    pub index: u64,
}

/// What gossip says about one run of a voter's process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerRun {
    /// The gossip generation, which increases with every start.
    pub generation: u64,
    /// How far the run has got.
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

impl ServerRun {
    /// The evidence of the entry about this run. [`HistoryEntry::run`] is the inverse.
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

    /// The evidence of the entry about a repair. `id` tells the repairs of one server apart.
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

    /// Adds an entry, and drops an old one if there are too many.
    pub(super) fn add(&mut self, change: &mut Change<'_>, entry: &HistoryEntry) {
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
            let oldest = (0..entries.len()).find(|at| !is_needed(&entries, *at));
            // There are never so many servers that all entries are needed. If there were, the first one would stay.
            entries.remove(oldest.unwrap_or(1));
        }
        self.entries = Arc::new(entries);
        change.changed_topics.history();
    }

    pub(super) fn indexes(&self) -> Indexes {
        Indexes::same(self.entries.last().map_or(0, |entry| entry.index))
    }
}

/// Whether an entry stays, however old it is: how the cluster was formed, and the present state of each server. Without
/// these, the leader would take old facts for new ones, and write them again.
fn is_needed(entries: &[Arc<HistoryEntry>], at: usize) -> bool {
    let entry = &entries[at];
    let later = &entries[at + 1..];
    let is_latest_state = || {
        let mut states = later
            .iter()
            .filter(|one| one.event.belongs_after().is_some());
        states.all(|one| one.raft_id != entry.raft_id)
    };
    match entry.event {
        HistoryEvent::FormedAlone | HistoryEvent::FormedTogether | HistoryEvent::BootstrapEnded => {
            true
        }
        HistoryEvent::Joined | HistoryEvent::Voter => is_latest_state(),
        // The first entry says that this server was there.
        HistoryEvent::Left | HistoryEvent::Removed => {
            entry.raft_id == entries[0].raft_id && is_latest_state()
        }
        HistoryEvent::Leader => later.iter().all(|one| one.event != HistoryEvent::Leader),
    }
}

fn shortened(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}
