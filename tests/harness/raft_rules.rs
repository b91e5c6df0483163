//! Checks Raft's safety rules on repeated observations of all servers.
//!
//! - A term has at most one leader.
//! - A server belongs to one cluster forever.
//! - Two logs that contain an entry with the same index and term are identical up to it (log matching).
//! - Committed entries never change, on any server, and only those are applied: no two servers apply different entries
//!   at one index.
//! - A new leader has all entries that were committed before its term (leader completeness).
//! - Commit index and applied index never decrease while a process runs.
//! - Entries that were on disk are still there after a restart.
//! - Entries that a leader counts as committed are on the disks of a quorum.
//!
//! The rules hold within one history. Where a test cannot avoid a fork, each side has its own [`RaftRules`], and
//! [`RaftRules::check_apart`] checks that no entry passes from one to the other. If the sides are not known
//! beforehand, [`RaftRules::allow_fork`] replaces the comparisons of servers by the rules of `sides`.
//!
//! Each observation contains only the changes since the last one, because unchanged state cannot break a rule later.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use agent_raft::{EntryDigest, LogChanges, Observation, Position, RaftId};
use uuid::Uuid;

mod sides;

/// The observed state of all servers.
#[derive(Default)]
pub struct RaftRules {
    /// Keyed by Raft ID and disk number.
    servers: BTreeMap<(RaftId, u64), Server>,
    clusters: BTreeMap<Uuid, Cluster>,
    /// Commits that leaders claim, checked by [`RaftRules::check_quorums`] after all servers were observed.
    claims: Vec<CommitClaim>,
    may_fork: bool,
}

/// Where an observation comes from.
#[derive(Debug, Clone, Copy)]
pub struct Source {
    /// Disk number. A copied or rolled-back disk gets a new number, because it lacks the votes and entries that were persisted
    /// after the copy was taken.
    pub disk: u64,
    /// Number of the process on that disk.
    pub process: u64,
}

/// The observed state of one server on one disk, over all its processes.
#[derive(Default)]
struct Server {
    cluster: Option<Uuid>,
    /// Number of the process that the remaining fields describe.
    process: u64,
    log: Log,
    committed: u64,
    applied: u64,
    last_applied: Option<Position>,
    /// The last term in which this server was the leader.
    led: Option<u64>,
    voters: Vec<BTreeSet<RaftId>>,
}

/// The last observed state of a log.
#[derive(Default)]
struct Log {
    /// The last purged entry.
    purged: Option<Position>,
    entries: VecDeque<EntryDigest>,
    /// Index of the first entry that is not on disk yet.
    written: u64,
}

/// Facts that all servers of a cluster must agree on.
#[derive(Default)]
struct Cluster {
    leaders: BTreeMap<u64, RaftId>,
    /// For each entry of any server: its digest, and the term of the entry before it if known.
    entries: HashMap<Position, (u64, Option<u64>)>,
    committed: BTreeMap<u64, EntryDigest>,
    /// The highest index that was found on the disks of a quorum.
    on_quorum: u64,
    tree: sides::Tree,
}

/// An entry that a leader considers committed under one of the voter configurations in `configs`.
struct CommitClaim {
    cluster: Uuid,
    leader: RaftId,
    entry: Position,
    configs: Vec<Vec<BTreeSet<RaftId>>>,
}

/// Describes how a rule was broken.
pub type Violation = String;

impl RaftRules {
    /// Ids of all clusters that a server has belonged to.
    pub fn clusters(&self) -> impl Iterator<Item = &Uuid> {
        self.clusters.keys()
    }

    /// Allows several histories from now on. Each history is still checked, and histories must not mix.
    pub fn allow_fork(&mut self) {
        self.may_fork = true;
    }

    /// Adds an observation of a server.
    ///
    /// # Errors
    /// A description of the broken rule.
    pub fn observe(&mut self, source: Source, observation: &Observation) -> Result<(), Violation> {
        let Source { disk, process } = source;
        let Some(id) = observation.cluster else {
            return if observation.state.leads {
                Err(format!("server {} leads without a cluster", observation.id))
            } else {
                Ok(())
            };
        };

        let server = self.servers.entry((observation.id, disk)).or_default();
        let own = *server.cluster.get_or_insert(id);
        if own != id {
            return Err(format!(
                "server {} of cluster {own} is in cluster {id}",
                observation.id
            ));
        }

        let cluster = self.clusters.entry(id).or_default();
        let restarted = server.process != process;
        if restarted {
            server.process = process;
            (server.committed, server.applied, server.led) = (0, 0, None);
            server.last_applied = None;
        }

        if let Some(changes) = &observation.log {
            server.log.apply(changes, restarted)?;
            let misplaced = cluster.tree.add(&server.log, &changes.entries);
            if !self.may_fork {
                cluster.match_logs(&server.log, changes)?;
            } else if let Some(entry) = misplaced
                && !observation.state.leads
            {
                // Leaders are exempt, because the leaders of two sides may begin their terms with identical entries.
                return Err(format!(
                    "two histories mix: {entry:?} follows another entry than on its leader"
                ));
            }
        }

        server.check_indexes(observation)?;
        let state = &observation.state;
        let on_quorum = if self.may_fork {
            server.applied = state.applied;
            std::mem::replace(&mut server.committed, state.committed)
        } else {
            server.check_commits(cluster, observation)?;
            if state.leads {
                server.check_new_leader(cluster, observation)?;
            }
            cluster.on_quorum
        };

        if let Some(applied) = server.log.position(state.applied).filter(|at| at.index > 0)
            && let Some(earlier) = server.last_applied.replace(applied)
        {
            cluster.tree.check_branch(earlier, applied)?;
        }
        if state.leads && state.replicated > on_quorum {
            self.claims.extend(server.commit_claim(id, observation));
        }
        server.voters.clone_from(&observation.state.voters);
        Ok(())
    }

    /// Checks that a server has not received an entry of the `other` history. Call it before [`RaftRules::observe`].
    ///
    /// Both histories may have the entries that were on a disk when it was copied. A leader may also append an entry
    /// that equals one of the other history, such as the empty one that starts its term.
    ///
    /// # Errors
    /// A description of the entry.
    pub fn check_apart(
        &self,
        other: &Self,
        source: Source,
        observation: &Observation,
    ) -> Result<(), Violation> {
        let (Some(id), Some(changes)) = (observation.cluster, &observation.log) else {
            return Ok(());
        };
        if observation.state.leads || !self.servers.contains_key(&(observation.id, source.disk)) {
            return Ok(());
        }
        let knows = |rules: &Self, entry: &EntryDigest| {
            let cluster = rules.clusters.get(&id);
            let known = cluster.and_then(|cluster| cluster.entries.get(&entry.position));
            known.is_some_and(|(digest, _)| *digest == entry.digest)
        };
        let mut entries = changes.entries.iter();
        match entries.find(|entry| !knows(self, entry) && knows(other, entry)) {
            Some(entry) => Err(format!(
                "two histories mix: server {} has received {:?} from the other one",
                observation.id, entry.position
            )),
            None => Ok(()),
        }
    }

    /// Whether the disk with this number has every entry that any server of its cluster has counted as committed.
    pub fn has_all_committed(&self, id: RaftId, disk: u64) -> bool {
        let Some(server) = self.servers.get(&(id, disk)) else {
            return false;
        };
        let cluster = server.cluster.and_then(|id| self.clusters.get(&id));
        let last = cluster.and_then(|cluster| cluster.committed.values().next_back());
        last.is_some_and(|last| server.log.has_on_disk(last.position))
    }

    /// Checks the commits that leaders claim. Call it after each server was observed.
    ///
    /// # Errors
    /// A description of the broken rule.
    pub fn check_quorums(&mut self) -> Result<(), Violation> {
        for claim in std::mem::take(&mut self.claims) {
            let has = |id: &RaftId| {
                let mut disks = self.servers.range((*id, 0)..=(*id, u64::MAX));
                disks.any(|(_, server)| server.log.has_on_disk(claim.entry))
            };
            let majority = |voters: &BTreeSet<RaftId>| {
                voters.iter().filter(|id| has(id)).count() > voters.len() / 2
            };
            let mut configs = claim.configs.iter();
            if !configs.any(|config| config.iter().all(majority)) {
                return Err(format!(
                    "server {} counts {:?} as committed, which is not on the disks of a quorum of {:?}",
                    claim.leader, claim.entry, claim.configs
                ));
            }
            let cluster = self.clusters.entry(claim.cluster).or_default();
            cluster.on_quorum = cluster.on_quorum.max(claim.entry.index);
        }
        Ok(())
    }
}

impl Server {
    /// Checks that commit and applied index do not decrease.
    fn check_indexes(&self, observation: &Observation) -> Result<(), Violation> {
        let committed = observation.state.committed;
        let applied = observation.state.applied;
        if committed < self.committed || applied < self.applied {
            return Err(format!(
                "server {} went back from commit {} and applied {} to {committed} and {applied}",
                observation.id, self.committed, self.applied
            ));
        }
        if applied > committed {
            return Err(format!(
                "server {} has applied {applied}, but only {committed} is committed",
                observation.id
            ));
        }
        Ok(())
    }

    /// Checks that committed entries do not change.
    fn check_commits(
        &mut self,
        cluster: &mut Cluster,
        observation: &Observation,
    ) -> Result<(), Violation> {
        let committed = observation.state.committed;
        let applied = observation.state.applied;
        // A snapshot replaces entries, so it is compared by its last one.
        if let Some(purged) = self.log.purged
            && let Some(first) = cluster.committed.get(&purged.index)
            && first.position != purged
        {
            return Err(format!(
                "committed entry {first:?} is {purged:?} in the snapshot of server {}",
                observation.id
            ));
        }

        // A truncated log must still contain all committed entries.
        let truncated = observation
            .log
            .as_ref()
            .is_some_and(|changes| changes.reset);

        let from = if truncated { 0 } else { self.committed + 1 };
        let from = from.max(self.log.purged.map_or(0, |purged| purged.index + 1));
        for index in from..=committed {
            let entry = self.log.entry(index);
            // An accepted snapshot counts as committed before it is written to disk. Until then, the log lacks the snapshot's
            // entries, or has entries of an earlier term at their indexes.
            let is_replaced = |entry: EntryDigest| {
                let first = cluster.committed.get(&index);
                first.is_some_and(|first| entry.position.term < first.position.term)
            };
            if index > applied && entry.is_none_or(is_replaced) {
                (self.committed, self.applied) = (self.committed.max(index - 1), applied);
                return Ok(());
            }
            let Some(entry) = entry else {
                // Index 0 means that nothing is committed.
                if index == 0 {
                    continue;
                }
                return Err(format!(
                    "server {} lacks committed entry {index}",
                    observation.id
                ));
            };
            let first = *cluster.committed.entry(index).or_insert(entry);
            if first != entry {
                return Err(format!(
                    "committed entry {first:?} is {entry:?} on server {}",
                    observation.id
                ));
            }
        }

        (self.committed, self.applied) = (committed, applied);
        Ok(())
    }

    /// Checks that a new leader is the only one in its term and has all entries that were committed in earlier terms.
    fn check_new_leader(
        &mut self,
        cluster: &mut Cluster,
        observation: &Observation,
    ) -> Result<(), Violation> {
        let term = observation.state.term;
        if self.led == Some(term) {
            return Ok(());
        }
        self.led = Some(term);
        let first = *cluster.leaders.entry(term).or_insert(observation.id);
        if first != observation.id {
            return Err(format!(
                "servers {first} and {} lead in term {term}",
                observation.id
            ));
        }
        let mut committed = cluster.committed.values().rev();
        let last = committed.find(|entry| entry.position.term < term);
        match last {
            Some(last) if !self.log.has(last.position) => Err(format!(
                "server {} leads in term {term} without committed entry {:?}",
                observation.id, last.position
            )),
            _ => Ok(()),
        }
    }

    /// The last entry that this leader considers committed, with the configurations that may have committed it.
    fn commit_claim(&self, id: Uuid, observation: &Observation) -> Option<CommitClaim> {
        // The leader may have changed its configuration after it counted the acknowledgements.
        let now = &observation.state.voters;
        let before = &self.voters;
        let mut configs = vec![now.clone(), before.clone()];
        // Two consecutive joint configurations have a uniform one between them, which a single-node leader leaves at once.
        if let ([_, finished], [begun, _]) = (&before[..], &now[..])
            && finished == begun
        {
            configs.push(vec![finished.clone()]);
        }
        Some(CommitClaim {
            cluster: id,
            leader: observation.id,
            entry: self.log.position(observation.state.replicated)?,
            configs,
        })
    }
}

impl Log {
    /// Applies changes. After a restart, all entries that were on disk must still exist.
    fn apply(&mut self, changes: &LogChanges, restarted: bool) -> Result<(), Violation> {
        if !changes.reset {
            self.entries.extend(&changes.entries);
        } else {
            let before = std::mem::take(self);
            self.entries.extend(&changes.entries);
            self.purged = changes.purged;
            let kept = before.entries.iter();
            if restarted {
                for entry in kept.take_while(|entry| entry.position.index < before.written) {
                    if !self.has(entry.position) {
                        return Err(format!(
                            "{:?} was on disk and is gone after a restart",
                            entry.position
                        ));
                    }
                }
            }
        }

        self.purged = changes.purged;
        self.written = changes.written;
        let purged =
            |entry: &EntryDigest| Some(entry.position.index) <= changes.purged.map(|p| p.index);
        while self.entries.front().is_some_and(purged) {
            self.entries.pop_front();
        }
        Ok(())
    }

    fn entry(&self, index: u64) -> Option<EntryDigest> {
        let first = self.entries.front()?.position.index;
        let at = usize::try_from(index.checked_sub(first)?).ok()?;
        self.entries.get(at).copied()
    }

    /// The entry at `index`, which may be the last purged one.
    fn position(&self, index: u64) -> Option<Position> {
        let purged = self.purged.filter(|purged| purged.index == index);
        purged.or_else(|| Some(self.entry(index)?.position))
    }

    /// Whether the log contains this entry, or contained it before it was purged.
    fn has(&self, entry: Position) -> bool {
        match self.purged {
            Some(purged) if entry.index == purged.index => entry == purged,
            Some(purged) if entry.index < purged.index => true,
            _ => self.entry(entry.index).is_some_and(|m| m.position == entry),
        }
    }

    /// Whether this entry is on disk.
    fn has_on_disk(&self, entry: Position) -> bool {
        let written = entry.index < self.written;
        let purged = self.purged.is_some_and(|p| entry.index <= p.index);
        (written || purged) && self.has(entry)
    }
}

impl Cluster {
    /// Checks that entries with the same index and term have the same digest, and the same term before them.
    fn match_logs(&mut self, log: &Log, changes: &LogChanges) -> Result<(), Violation> {
        for entry in &changes.entries {
            let at = entry.position;
            let before = at.index.checked_sub(1).and_then(|at| log.position(at));
            let before = before.map(|before| before.term);
            let known = self.entries.entry(at).or_insert((entry.digest, before));
            if known.0 != entry.digest {
                return Err(format!("there are two entries {at:?}"));
            }
            match (known.1, before) {
                (Some(first), Some(other)) if first != other => {
                    return Err(format!(
                        "{at:?} follows an entry of term {first} and one of term {other}"
                    ));
                }
                (None, Some(_)) => known.1 = before,
                _ => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
