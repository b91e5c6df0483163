//! Decides whose messages reach Raft: one process for each Raft id, and only servers with this server's history (safety
//! rules 8 and 9). `greeting` asks the other servers; `docs/internals/identity.md` has the argument.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::codec::WireLogId;
use super::consensus::SILENCE_MAX;
use super::epochs::store::EpochStore;
use super::epochs::{Epochs, Fork, Incarnation};
use super::log::LogReader;
use super::{RaftId, TypeConfig};

/// How long a divergence is reported after it was last seen: several rounds of greetings.
const DIVERGENCE_RETENTION: Duration = Duration::from_secs(15);

/// What a server says about itself before anything else, since version 3 of the protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) incarnation: Incarnation,
    pub(super) epochs: Epochs,
}

/// A server with this cluster's id and another history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Divergence {
    /// Its Raft id.
    pub id: RaftId,
    /// Whether it is another process than the one that this server knows under that id.
    pub is_copy: bool,
    /// The evidence.
    pub fork: Fork,
}

/// Why a server must not become the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Ineligible {
    /// Its log lacks entries up to this one, which are committed.
    #[error("its log lacks entries that are committed, up to index {}", .0.index)]
    Behind(WireLogId),
    /// This other server was recovered without it.
    #[error("the cluster was recovered without it")]
    Superseded(RaftId),
}

/// The process that answered at the address of a Raft id.
struct Holder {
    incarnation: Incarnation,
    address: SocketAddr,
    /// Cancelled when another process takes its place, or its history turns out to differ.
    replaced: CancellationToken,
}

#[derive(Default)]
struct Knowledge {
    holders: BTreeMap<RaftId, Holder>,
    /// By Raft id, and whether the process is a copy.
    divergences: BTreeMap<(RaftId, bool), (Fork, Instant)>,
    /// The latest recovery that another server has reported: its term, and that server.
    recovery: Option<(u64, RaftId)>,
    /// When this process last became the leader, or accepted a message of one.
    had_leader: Option<Instant>,
}

/// What this server knows about the other servers' processes and histories.
pub(super) struct Gate {
    incarnation: Incarnation,
    pub(super) epochs: Arc<EpochStore>,
    pub(super) log: LogReader,
    /// Locked before `epochs`, where both are.
    knowledge: Mutex<Knowledge>,
}

impl Gate {
    pub(super) fn new(incarnation: Incarnation, epochs: Arc<EpochStore>, log: LogReader) -> Self {
        Self {
            incarnation,
            epochs,
            log,
            knowledge: Mutex::default(),
        }
    }

    /// This server's hello.
    pub(super) fn hello(&self) -> Hello {
        Hello {
            incarnation: self.incarnation,
            epochs: self.epochs.lock().clone(),
        }
    }

    /// Records the process that has answered at `address`, where this server knows `id`.
    pub(super) fn set_holder(&self, id: RaftId, address: SocketAddr, incarnation: Incarnation) {
        let holders = &mut self.lock().holders;
        if let Some(known) = holders.get_mut(&id)
            && known.incarnation == incarnation
        {
            known.address = address;
            return;
        }
        let holder = Holder {
            incarnation,
            address,
            replaced: CancellationToken::new(),
        };
        if let Some(former) = holders.insert(id, holder) {
            former.replaced.cancel();
        }
    }

    /// If this process is the one that answered for `id` at `address`: a token that is cancelled when it no longer is.
    pub(super) fn holds(
        &self,
        id: RaftId,
        address: SocketAddr,
        incarnation: Incarnation,
    ) -> Option<CancellationToken> {
        let knowledge = self.lock();
        let holder = knowledge.holders.get(&id)?;
        let is_same = (holder.address, holder.incarnation) == (address, incarnation);
        is_same.then(|| holder.replaced.clone())
    }

    /// Adds what the holder of `id` knows about the history.
    pub(super) fn learn(&self, id: RaftId, theirs: &Epochs) -> Result<(), Fork> {
        let mut knowledge = self.lock();
        knowledge.recovery = knowledge.recovery.max(Some((theirs.recovery_term(), id)));
        let has_leader = knowledge
            .had_leader
            .is_some_and(|at| at.elapsed() <= SILENCE_MAX);
        let merged = self.epochs.merge(theirs).or_else(|fork| {
            if has_leader || !self.follow_recovery(theirs) {
                return Err(fork);
            }
            Ok(())
        });
        merged.inspect_err(|fork| {
            knowledge.record(id, false, *fork);
            // Heartbeats name no entry that differs, and would go on for as long as their connection.
            if let Some(holder) = knowledge.holders.get_mut(&id) {
                std::mem::take(&mut holder.replaced).cancel();
            }
        })
    }

    /// Accepts a recovery that has given up committed entries of which this server has only heard. Returns whether it
    /// did.
    fn follow_recovery(&self, theirs: &Epochs) -> bool {
        let mut has_followed = false;
        self.epochs.change(|own| {
            let is_later = theirs.recovery_term() > own.recovery_term();
            let last = self.log.last().filter(|_| is_later);
            if let Some(Ok(merged)) = last.map(|last| own.up_to(last.into()).merged(theirs)) {
                (*own, has_followed) = (merged, true);
            }
            has_followed
        });
        has_followed
    }

    /// Compares the history with that of a process which is not known to hold `id`. Learns nothing from it.
    pub(super) fn compare(&self, id: RaftId, hello: &Hello) {
        let mut knowledge = self.lock();
        let merged = self.epochs.lock().merged(&hello.epochs);
        if let (Err(fork), Some(holder)) = (merged, knowledge.holders.get(&id)) {
            let is_copy = holder.incarnation != hello.incarnation;
            knowledge.record(id, is_copy, fork);
        }
    }

    /// Records that the process with `id` at a second address has another history, if it has.
    pub(super) fn compare_copy(&self, id: RaftId, theirs: &Epochs) {
        let merged = self.epochs.lock().merged(theirs);
        if let Err(fork) = merged {
            self.lock().record(id, true, fork);
        }
    }

    /// Records that this server leads `term`.
    pub(super) fn record_own_leadership(&self, term: u64) {
        self.lock().had_leader = Some(Instant::now());
        (self.epochs).change(|epochs| epochs.record_leader(term, self.incarnation));
    }

    /// For how long this server has been the leader of `term`, with its present configuration.
    pub(super) fn leadership_time(&self, term: u64) -> Option<Duration> {
        let since = self.lock().had_leader?;
        let is_own = self.epochs.lock().leader_of(term) == Some(self.incarnation);
        is_own.then(|| since.elapsed())
    }

    /// Whether a leader's request may reach Raft: it replaces no committed entry, and no later leader is known. Records
    /// who leads its term.
    pub(super) fn admits_append(
        &self,
        leader: Incarnation,
        request: &AppendEntriesRequest<TypeConfig>,
        own_term: u64,
    ) -> bool {
        let term = request.vote.leader_id.term;
        let mut knowledge = self.lock();
        let (mut checked, mut is_deposed) = (Ok(()), false);
        self.epochs.change(|epochs| {
            // A deposed leader may have entries that were replaced. Raft tells it so, unless this server's disk has
            // forgotten the later term.
            if term < own_term.max(epochs.last_term()) {
                is_deposed = term >= own_term && !knowledge.has_recovery_after(term, epochs);
                return false;
            }
            // What holds for both ends of a term holds for the entries between them.
            let terms = (request.entries).chunk_by(|a, b| a.log_id.leader_id == b.log_id.leader_id);
            let entries = terms.flat_map(|of| [of[0].log_id, of[of.len() - 1].log_id]);
            let mut ids = request.prev_log_id.into_iter().chain(entries);
            checked = match epochs.leader_of(term) {
                Some(known) if known != leader => Err(Fork::Leaders(term)),
                _ => ids.try_for_each(|id| epochs.check_entry(id.into())),
            };
            if checked.is_ok() {
                knowledge.had_leader = Some(Instant::now());
            }
            checked.is_ok() && epochs.record_leader(term, leader)
        });
        if let Err(fork) = checked {
            knowledge.record(request.vote.leader_id.voted_for, false, fork);
        }
        checked.is_ok() && !is_deposed
    }

    /// Whether this server, as the leader of `term`, knows of a later leader, or of committed entries that its log
    /// contradicts.
    pub(super) fn is_superseded(&self, term: u64) -> bool {
        let knowledge = self.lock();
        let epochs = self.epochs.lock();
        let (is_recovered, last_term) = (
            knowledge.has_recovery_after(term, &epochs),
            epochs.last_term(),
        );
        drop(epochs);
        !is_recovered && (last_term > term || self.contradicted_commit().is_some())
    }

    /// The last committed entry, if this server's log has another one in its place, or could not be continued to it.
    /// The end of such a log can never be committed, however late its term is.
    pub(super) fn contradicted_commit(&self) -> Option<WireLogId> {
        let epochs = self.epochs.lock();
        let (committed, last) = (epochs.last_committed()?, self.log.last()?);
        let own_term = self.log.term_at(committed.index);
        let differs = own_term.is_some_and(|term| term != committed.term);
        (differs || epochs.check_entry(last.into()).is_err()).then_some(committed)
    }

    /// Checks that a log which ends with `last` has every entry that is known to be committed. Raft sees to that by
    /// itself, unless a voter's disk has gone back in time.
    pub(super) fn check_candidate(&self, last: Option<WireLogId>) -> Result<(), Ineligible> {
        let epochs = self.epochs.lock();
        let contradicts = last.is_some_and(|last| epochs.check_entry(last).is_err());
        match epochs.last_committed() {
            Some(committed) if last < Some(committed) || contradicts => {
                Err(Ineligible::Behind(committed))
            }
            _ => Ok(()),
        }
    }

    /// Checks that this server, whose log ends with `last`, may ask for votes.
    pub(super) fn check_own_candidacy(&self, last: Option<WireLogId>) -> Result<(), Ineligible> {
        let knowledge = self.lock();
        // A cluster that runs is never stopped by another one.
        if let Some((term, id)) = knowledge
            .recovery
            .filter(|_| knowledge.had_leader.is_none())
        {
            let epochs = self.epochs.lock();
            if term > epochs.recovery_term() && !epochs.is_recovering() {
                return Err(Ineligible::Superseded(id));
            }
        }
        match self.contradicted_commit() {
            Some(committed) => Err(Ineligible::Behind(committed)),
            None => self.check_candidate(last),
        }
    }

    /// The servers with another history that this one is in contact with.
    pub(super) fn divergences(&self) -> Vec<Divergence> {
        let divergences = &mut self.lock().divergences;
        divergences.retain(|_, (_, seen)| seen.elapsed() < DIVERGENCE_RETENTION);
        let all = divergences.iter();
        all.map(|(&(id, is_copy), &(fork, _))| Divergence { id, is_copy, fork })
            .collect()
    }

    /// Whether the process at `address` can be the one that leads `term` in this server's history.
    pub(super) fn may_lead(&self, id: RaftId, address: SocketAddr, term: u64) -> bool {
        let leader = self.epochs.lock().leader_of(term);
        let holder = self
            .lock()
            .holders
            .get(&id)
            .map(|holder| (holder.address, holder.incarnation));
        // Servers of earlier releases name no incarnation.
        let is_other = holder
            .zip(leader)
            .is_some_and(|(holder, leader)| holder != (address, leader));
        !is_other && !self.has_diverged(id)
    }

    /// Whether the holder of `id` is among [`Self::divergences`].
    fn has_diverged(&self, id: RaftId) -> bool {
        let found = self.lock().divergences.get(&(id, false)).copied();
        found.is_some_and(|(_, seen)| seen.elapsed() < DIVERGENCE_RETENTION)
    }

    fn lock(&self) -> MutexGuard<'_, Knowledge> {
        self.knowledge
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl Knowledge {
    /// Whether a server was recovered after `term`. That stops no leader: a cluster that runs is never stopped by another
    /// one.
    fn has_recovery_after(&self, term: u64, epochs: &Epochs) -> bool {
        let reported = self.recovery.map_or(0, |(recovery, _)| recovery);
        reported.max(epochs.recovery_term()) > term
    }

    fn record(&mut self, id: RaftId, is_copy: bool, fork: Fork) {
        let seen = (fork, Instant::now());
        self.divergences.insert((id, is_copy), seen);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::LogStore;
    use agent_env::MemoryDisk;

    #[tokio::test]
    async fn connections_of_a_server_end_when_its_history_turns_out_to_differ() {
        let disk = Arc::new(MemoryDisk::new());
        let epochs = EpochStore::open(disk.clone(), "/".as_ref(), false).unwrap();
        let log = LogStore::open(disk, "/wal".as_ref(), Default::default()).unwrap();
        let (gate, address) = (
            Gate::new(1, Arc::new(epochs), log.reader()),
            ([127, 0, 0, 2], 8300).into(),
        );
        let committed_by = |leader| {
            let mut epochs = Epochs::default();
            epochs.record_leader(2, leader);
            epochs.record_committed(WireLogId { term: 2, index: 9 });
            epochs
        };
        gate.set_holder(7, address, 70);
        let connection = gate.holds(7, address, 70).unwrap();
        assert_eq!(gate.learn(7, &committed_by(1)), Ok(()));
        assert!(!connection.is_cancelled());
        assert_eq!(gate.learn(7, &committed_by(70)), Err(Fork::Leaders(2)));
        assert!(connection.is_cancelled());
    }
}
