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
use super::epochs::store::EpochStore;
use super::epochs::{Epochs, Fork, Incarnation};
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
    /// Its log lacks entries up to this index, which are committed.
    #[error("its log lacks entries that are committed, up to index {0}")]
    Behind(u64),
    /// This other server was recovered without it.
    #[error("the cluster was recovered without it")]
    Superseded(RaftId),
}

/// The process that answered at the address of a Raft id.
struct Holder {
    incarnation: Incarnation,
    address: SocketAddr,
    /// Cancelled when another process takes its place.
    replaced: CancellationToken,
}

#[derive(Default)]
struct Knowledge {
    holders: BTreeMap<RaftId, Holder>,
    /// By Raft id, and whether the process is a copy.
    divergences: BTreeMap<(RaftId, bool), (Fork, Instant)>,
    /// The latest recovery that another server has reported: its term, and that server.
    recovery: Option<(u64, RaftId)>,
    /// Whether this process has led, or followed a leader.
    had_leader: bool,
}

/// What this server knows about the other servers' processes and histories.
pub(super) struct Gate {
    incarnation: Incarnation,
    pub(super) epochs: Arc<EpochStore>,
    /// Locked before `epochs`, where both are.
    knowledge: Mutex<Knowledge>,
}

impl Gate {
    pub(super) fn new(incarnation: Incarnation, epochs: Arc<EpochStore>) -> Self {
        Self {
            incarnation,
            epochs,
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
        let merged = self.epochs.merge(theirs);
        merged.inspect_err(|fork| knowledge.record(id, false, *fork))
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
        self.lock().had_leader = true;
        (self.epochs).change(|epochs| epochs.record_leader(term, self.incarnation));
    }

    /// Checks that a leader's request replaces no committed entry, and records who leads its term. `leader` is `None`
    /// for a server of an earlier release.
    pub(super) fn check_append(
        &self,
        leader: Option<Incarnation>,
        request: &AppendEntriesRequest<TypeConfig>,
        own_term: u64,
    ) -> Result<(), Fork> {
        let term = request.vote.leader_id.term;
        let mut knowledge = self.lock();
        let mut checked = Ok(());
        self.epochs.change(|epochs| {
            // A deposed leader may have entries that were replaced. Raft tells it so.
            if term < own_term.max(epochs.last_term()) {
                return false;
            }
            // What holds for both ends of a term holds for the entries between them.
            let terms = (request.entries).chunk_by(|a, b| a.log_id.leader_id == b.log_id.leader_id);
            let entries = terms.flat_map(|of| [of[0].log_id, of[of.len() - 1].log_id]);
            let mut ids = request.prev_log_id.into_iter().chain(entries);
            checked = match epochs.leader_of(term).zip(leader) {
                Some((known, leader)) if known != leader => Err(Fork::Leaders(term)),
                _ => ids.try_for_each(|id| epochs.check_entry(id.into())),
            };
            knowledge.had_leader |= checked.is_ok();
            checked.is_ok() && leader.is_some_and(|leader| epochs.record_leader(term, leader))
        });
        checked.inspect_err(|fork| knowledge.record(request.vote.leader_id.voted_for, false, *fork))
    }

    /// Checks that a log which ends with `last` has every entry that is known to be committed. Raft sees to that by
    /// itself, unless a voter's disk has gone back in time.
    pub(super) fn check_candidate(&self, last: Option<WireLogId>) -> Result<(), Ineligible> {
        match self.epochs.lock().last_committed() {
            Some(committed) if last < Some(committed) => Err(Ineligible::Behind(committed.index)),
            _ => Ok(()),
        }
    }

    /// Checks that this server, whose log ends with `last`, may ask for votes.
    pub(super) fn check_own_candidacy(&self, last: Option<WireLogId>) -> Result<(), Ineligible> {
        let knowledge = self.lock();
        // A cluster that runs is never stopped by another one.
        if let Some((term, id)) = knowledge.recovery.filter(|_| !knowledge.had_leader) {
            let epochs = self.epochs.lock();
            if term > epochs.recovery_term() && !epochs.is_recovering() {
                return Err(Ineligible::Superseded(id));
            }
        }
        self.check_candidate(last)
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
    fn record(&mut self, id: RaftId, is_copy: bool, fork: Fork) {
        let seen = (fork, Instant::now());
        self.divergences.insert((id, is_copy), seen);
    }
}
