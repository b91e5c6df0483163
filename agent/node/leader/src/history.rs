//! Computes the entries that are missing from the history of the cluster's servers. Does no I/O.
//!
//! The leader compares the history with the Raft configuration and with gossip, so a new leader records the events that the
//! former leader could not write. The history is informational: it never decides which servers belong to the cluster.

mod outages;
mod runs;

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use uuid::Uuid;

use super::peers::{Change, RemovalReason};
use crate::bootstrap::{formation_order, raft_cluster_of};
use agent_gossip::Member;
use agent_raft::{PeerNode, RaftId, Status};
use agent_state::{HistoryEntry, HistoryEvent, Outage, Query, Store};
use agent_types::repair::{REPAIR_TAG, Repair};
pub(super) use outages::OutageDetector;

/// Maximum number of entries that wait to be written. An entry usually waits only a few milliseconds.
const PENDING_MAX: usize = 100;

/// Maximum age of a repair that is still added to the history. A server announces its last repair until it restarts. Without this
/// limit, an old repair would be added again after the history has dropped its entry.
const REPAIR_AGE_MAX_MS: u64 = 24 * 60 * 60 * 1000;

/// What the leader knows when it looks for new entries.
pub(super) struct Observed<'a> {
    /// Id of the cluster.
    pub(super) cluster: Uuid,
    /// The state of Raft on this server.
    pub(super) status: &'a Status,
    /// The servers of the LAN pool, and the members that are Raft peers.
    pub(super) members: &'a [Arc<Member>],
    /// The replicated state.
    pub(super) store: &'a Store,
    /// Whether this server runs with `-bootstrap`.
    pub(super) bootstrap: bool,
    /// The time in milliseconds since the Unix epoch.
    pub(super) unix_ms: u64,
}

/// Why the leader began to promote or remove a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reason {
    /// The server was promoted. Holds the last log index of the leader and of that server.
    CaughtUp { leader: u64, server: u64 },
    /// The server was removed.
    Removal(RemovalReason),
}

/// Collects the entries of one leadership until they are written.
#[derive(Default)]
pub(super) struct HistoryRecorder {
    /// Last log index at the beginning of the leadership.
    began_at: Option<u64>,
    /// For each server, why this leader last promoted or removed it. Kept until the history entry is created.
    reasons: BTreeMap<RaftId, Reason>,
    /// The outage that this leader has ended, until the history entry is created.
    outage: Option<Outage>,
    /// Entries that are not written yet, oldest first.
    pending: VecDeque<Arc<HistoryEntry>>,
}

impl HistoryRecorder {
    /// Remembers why the leader is changing the Raft configuration. `leader` is the leader's last log index, and `matched` has
    /// the last log index of each other server.
    pub(super) fn note(&mut self, change: &Change, leader: u64, matched: &BTreeMap<RaftId, u64>) {
        let (id, reason) = match change {
            Change::Promote { id, .. } => {
                let server = matched.get(id).copied().unwrap_or_default();
                (*id, Reason::CaughtUp { leader, server })
            }
            Change::Remove { id, reason, .. } => (*id, Reason::Removal(*reason)),
            Change::FinishJoint | Change::SetAddress { .. } | Change::AddLearner { .. } => return,
        };
        self.reasons.insert(id, reason);
    }

    /// Remembers that this leader has ended an outage.
    pub(super) fn note_outage(&mut self, outage: Outage) {
        self.outage.get_or_insert(outage);
    }

    /// Queues entries for changes that are not in the history yet.
    pub(super) fn observe(&mut self, observed: &Observed<'_>) {
        let Observed { status, store, .. } = observed;
        let began_at = *self.began_at.get_or_insert(status.last_index);
        // Wait until the former leader's writes are applied. Otherwise its history entries would appear to be missing.
        if status.joint || !status.membership_committed || store.last_index() < began_at {
            return;
        }
        let mut outage = self.outage.take();
        let written = store.history();
        // Only a cluster's first leader, which writes the cluster ID, starts a history. A later leader cannot know how the
        // cluster was formed.
        if written.is_empty() && store.changed_index(&Query::ClusterId) <= began_at {
            self.pending.clear();
            self.reasons.clear();
            return;
        }
        // Copy the history only if entries are pending, which is rare.
        let mut history = if self.pending.is_empty() {
            Cow::Borrowed(written)
        } else {
            written.iter().chain(&self.pending).cloned().collect()
        };
        while self.pending.len() < PENDING_MAX
            && let Some(entry) = self.next_entry(observed, outage, &history)
        {
            if entry.outage().is_some() {
                outage = None;
            }
            if entry.event != HistoryEvent::Joined {
                self.reasons.remove(&entry.raft_id);
            }
            let entry = Arc::new(entry);
            history.to_mut().push(entry.clone());
            self.pending.push_back(entry);
        }
    }

    /// Takes the next entry to write. If the write fails, [`Self::observe`] finds the entry again.
    pub(super) fn next(&mut self) -> Option<HistoryEntry> {
        self.pending.pop_front().map(Arc::unwrap_or_clone)
    }

    /// The next entry that the history lacks.
    fn next_entry(
        &self,
        observed: &Observed<'_>,
        outage: Option<Outage>,
        history: &[Arc<HistoryEntry>],
    ) -> Option<HistoryEntry> {
        if history.is_empty() {
            return observed.formation();
        }
        let present = present_servers(history);
        self.arrival(observed, history, &present)
            .or_else(|| observed.leadership(history))
            .or_else(|| observed.end_of_outage(outage?, history))
            .or_else(|| self.departure(observed, &present))
            .or_else(|| observed.end_of_bootstrap(history))
            .or_else(|| observed.repair(history))
            .or_else(|| observed.change_of_run(history))
    }

    /// The entry for a server that was added or became a voter.
    fn arrival(
        &self,
        observed: &Observed<'_>,
        history: &[Arc<HistoryEntry>],
        present: &BTreeMap<RaftId, &HistoryEntry>,
    ) -> Option<HistoryEntry> {
        let status = observed.status;
        // With `-bootstrap-expect`, all servers are voters from the start.
        let is_forming = history.iter().all(|entry| {
            matches!(
                entry.event,
                HistoryEvent::FormedTogether | HistoryEvent::Voter
            )
        });
        status.peers.iter().find_map(|(&id, peer)| {
            let name = &peer.name;
            let votes = status.voters.contains(&id);
            let known = present.get(&id).map(|entry| entry.event);
            let (event, text, evidence) = match known {
                None if votes && is_forming => (
                    HistoryEvent::Voter,
                    format!("{name} is a voter from the start"),
                    format!("Raft address {}", peer.addr),
                ),
                None => (
                    HistoryEvent::Joined,
                    format!("{name} joined"),
                    format!("Raft address {}", peer.addr),
                ),
                Some(HistoryEvent::Joined) if votes => (
                    HistoryEvent::Voter,
                    format!("{name} became a voter"),
                    self.positions(observed, id, name),
                ),
                Some(_) => return None,
            };
            Some(observed.entry(event, id, name, text, evidence))
        })
    }

    /// Describes the last log indexes of the leader and of a server at the time of that server's promotion.
    fn positions(&self, observed: &Observed<'_>, id: RaftId, name: &str) -> String {
        let status = observed.status;
        let (leader, server) = match self.reasons.get(&id) {
            Some(Reason::CaughtUp { leader, server }) => (*leader, *server),
            // The server is the current leader, so a former leader promoted it.
            _ if id == status.id => {
                return format!("last log index {} on {name}", status.last_index);
            }
            _ => (
                status.last_index,
                status.matched.get(&id).copied().unwrap_or_default(),
            ),
        };
        let own = observed.own_name();
        format!("last log index {leader} on {own}, {server} on {name}")
    }

    /// The entry for a server that is no longer in the Raft configuration.
    fn departure(
        &self,
        observed: &Observed<'_>,
        present: &BTreeMap<RaftId, &HistoryEntry>,
    ) -> Option<HistoryEntry> {
        let peers = &observed.status.peers;
        let (&id, known) = present.iter().find(|(id, _)| !peers.contains_key(*id))?;
        let name = &known.node;
        let (event, text) = match self.reasons.get(&id) {
            Some(Reason::Removal(RemovalReason::Left)) => {
                (HistoryEvent::Left, format!("{name} left"))
            }
            Some(Reason::Removal(reason)) => (
                HistoryEvent::Removed,
                format!("{name} was removed: {reason}"),
            ),
            // The server was removed manually, or by a former leader.
            _ => (HistoryEvent::Removed, format!("{name} was removed")),
        };
        let voters = observed.voters();
        Some(observed.entry(event, id, name, text, format!("voters: {voters}")))
    }
}

impl Observed<'_> {
    fn entry(
        &self,
        event: HistoryEvent,
        raft_id: RaftId,
        node: &str,
        text: String,
        evidence: String,
    ) -> HistoryEntry {
        HistoryEntry {
            unix_ms: self.unix_ms,
            event,
            raft_id,
            node: node.to_owned(),
            text,
            evidence,
            index: 0,
        }
    }

    fn own_name(&self) -> &str {
        let own = self.status.peers.get(&self.status.id);
        own.map_or("the leader", |peer| peer.name.as_str())
    }

    /// The names of the voters.
    fn voters(&self) -> String {
        let voters = self.status.voters.iter();
        let peers = voters.filter_map(|id| self.status.peers.get(id));
        let mut names: Vec<&str> = peers.map(|peer| peer.name.as_str()).collect();
        names.sort_unstable();
        names.join(", ")
    }

    /// The entry that says which server formed the cluster, and with which flag.
    fn formation(&self) -> Option<HistoryEntry> {
        let Status {
            id, peers, voters, ..
        } = self.status;
        let (event, id, flag) = if self.bootstrap {
            (HistoryEvent::FormedAlone, id, "-bootstrap".to_owned())
        } else {
            // The first server in this order is the initiator; see `bootstrap::decide`.
            let order = |peer: &PeerNode| {
                let member = self.members.iter().find(|member| member.id == peer.node_id);
                member.map_or((true, peer.node_id), |member| formation_order(member))
            };
            let (id, _) = peers.iter().min_by_key(|(_, peer)| order(peer))?;
            let flag = format!("-bootstrap-expect {}", voters.len());
            (HistoryEvent::FormedTogether, id, flag)
        };
        let name = &peers.get(id)?.name;
        let text = format!("{name} formed the cluster with {flag}");
        let evidence = format!("cluster id {}, voters: {}", self.cluster, self.voters());
        Some(self.entry(event, *id, name, text, evidence))
    }

    /// The entry for this server's leadership, unless the history already names it as the last leader. A server that formed the
    /// cluster alone counts as its first leader.
    fn leadership(&self, history: &[Arc<HistoryEntry>]) -> Option<HistoryEntry> {
        let leads = |entry: &&Arc<HistoryEntry>| {
            matches!(
                entry.event,
                HistoryEvent::FormedAlone | HistoryEvent::Leader
            )
        };
        let id = self.status.id;
        if history
            .iter()
            .rfind(leads)
            .is_some_and(|last| last.raft_id == id)
        {
            return None;
        }
        let term = self.status.term;
        let last_index = self.status.last_index;
        let name = self.own_name();
        let text = format!("{name} became the leader");
        let evidence = format!("term {term}, last log index {last_index}");
        Some(self.entry(HistoryEvent::Leader, id, name, text, evidence))
    }

    /// The entry for a repair that a voter announces in gossip.
    fn repair(&self, history: &[Arc<HistoryEntry>]) -> Option<HistoryEntry> {
        self.members.iter().find_map(|member| {
            let tag = member.tags.get(REPAIR_TAG)?;
            let (kind, repaired_at_ms) = Repair::parse_tag(tag)?;
            let id: RaftId = member.tags.get("raft_id")?.parse().ok()?;
            let evidence = HistoryEntry::repair_evidence(tag);

            let is_recent = self.unix_ms.saturating_sub(repaired_at_ms) < REPAIR_AGE_MAX_MS;
            let is_recorded = history
                .iter()
                .any(|entry| entry.raft_id == id && entry.evidence == evidence);
            if !is_recent || is_recorded || !self.status.voters.contains(&id) {
                return None;
            }

            let text = format!("{} {}", member.name, kind.description());
            Some(self.entry(HistoryEvent::Voter, id, &member.name, text, evidence))
        })
    }

    /// The entry for the end of the manual bootstrap, if no server runs with `-bootstrap` any more.
    fn end_of_bootstrap(&self, history: &[Arc<HistoryEntry>]) -> Option<HistoryEntry> {
        let formed = history.first()?;
        let is_recorded = |entry: &Arc<HistoryEntry>| entry.event == HistoryEvent::BootstrapEnded;
        if formed.event != HistoryEvent::FormedAlone || history.iter().any(is_recorded) {
            return None;
        }
        let has_flag = |member: &Arc<Member>| {
            member.tags.contains_key("bootstrap")
                && raft_cluster_of(member).is_none_or(|cluster| cluster == self.cluster)
        };
        // Require that gossip knows every peer, because after a restart it finds the other servers only gradually.
        let is_known_without_flag = |peer: &PeerNode| {
            let mut members = self.members.iter();
            members.any(|member| member.id == peer.node_id && !has_flag(member))
        };
        // A failed server may come back with the flag.
        let may_have_flag =
            |member: &Arc<Member>| has_flag(member) && member.status != agent_gossip::Status::Left;
        if !self.status.peers.values().all(is_known_without_flag)
            || self.members.iter().any(may_have_flag)
        {
            return None;
        }
        let text = "no server runs with -bootstrap any more: the manual bootstrap is complete";
        let evidence = format!("voters: {}", self.voters());
        Some(self.entry(
            HistoryEvent::BootstrapEnded,
            formed.raft_id,
            &formed.node,
            text.to_owned(),
            evidence,
        ))
    }
}

/// The servers that belong to the cluster according to the history, each with its latest entry.
fn present_servers(history: &[Arc<HistoryEntry>]) -> BTreeMap<RaftId, &HistoryEntry> {
    let mut present = BTreeMap::new();
    for entry in history {
        match entry.event.belongs_after() {
            Some(true) => {
                present.insert(entry.raft_id, &**entry);
            }
            Some(false) => {
                present.remove(&entry.raft_id);
            }
            None => {}
        }
    }
    present
}

#[cfg(test)]
mod tests;
