//! Applies the rules of `admission` on a running server. Also records which process holds each Raft id, and which servers have a
//! diverged history (safety rules 8 and 9). The module's two locks are never held at the same time.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::RaftId;
use super::admission::{Log, Message, Refusal, Verdict};
use super::epochs::store::EpochStore;
use super::epochs::{Epochs, Fork, Incarnation};
use super::log::LogReader;
use super::wire::Hello;

/// How long a divergence is reported after it was last seen: several rounds of greetings.
const DIVERGENCE_RETENTION: Duration = Duration::from_secs(15);

/// A server that has this cluster's ID, but whose history has diverged from this server's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Divergence {
    /// The server's Raft id.
    pub id: RaftId,
    /// Whether the process differs from the one that this server knows under that Raft id.
    pub is_copy: bool,
    /// The evidence of the fork.
    pub fork: Fork,
}

/// The holder of a Raft id: the process that answered at the known address of that id.
struct Holder {
    incarnation: Incarnation,
    address: SocketAddr,
    /// Cancelled when another process replaces this one, or its history turns out to differ.
    replaced: CancellationToken,
}

/// A process with a diverged history that is not identified yet. It is either a copy of a server, or that server after a restart.
struct Unverified {
    incarnation: Incarnation,
    fork: Fork,
    first_seen: Instant,
}

#[derive(Default)]
struct Others {
    holders: BTreeMap<RaftId, Holder>,
    unverified: BTreeMap<RaftId, Unverified>,
    /// Keyed by Raft id and by whether the process is a copy.
    divergences: BTreeMap<(RaftId, bool), (Fork, Instant)>,
}

/// What this server knows about the other servers' processes and histories.
pub(super) struct Gate {
    incarnation: Incarnation,
    pub(super) epochs: Arc<EpochStore>,
    pub(super) log: LogReader,
    others: Mutex<Others>,
}

impl Gate {
    pub(super) fn new(incarnation: Incarnation, epochs: Arc<EpochStore>, log: LogReader) -> Self {
        Self {
            incarnation,
            epochs,
            log,
            others: Mutex::default(),
        }
    }

    /// The hello that this server sends to others: its incarnation and its epochs.
    pub(super) fn hello(&self) -> Hello {
        Hello {
            incarnation: self.incarnation,
            epochs: self.epochs.read(Epochs::clone),
        }
    }

    /// Records the process that has answered at `address`, the known address of `id`.
    pub(super) fn set_holder(&self, id: RaftId, address: SocketAddr, incarnation: Incarnation) {
        let holders = &mut self.others.lock().holders;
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

    /// Checks that `incarnation` is the process that answered for `id` at `address`. If so, returns a token that is cancelled
    /// when another process replaces it.
    pub(super) fn holds(
        &self,
        id: RaftId,
        address: SocketAddr,
        incarnation: Incarnation,
    ) -> Option<CancellationToken> {
        let others = self.others.lock();
        let holder = others.holders.get(&id)?;
        let is_same = (holder.address, holder.incarnation) == (address, incarnation);
        is_same.then(|| holder.replaced.clone())
    }

    /// Applies the admission rules to a message, or to an action of this server.
    pub(super) fn admit(&self, message: Message<'_>) -> Verdict {
        self.epochs.change(|knowledge| {
            let committed = knowledge.epochs.last_committed();
            let log = Log {
                last: self.log.last().map(Into::into),
                term_at_commit: committed.and_then(|id| self.log.term_at(id.index)),
            };
            knowledge.admit(log, message, Instant::now())
        })
    }

    /// Applies the admission rules to a message from the process that holds `id`, and records a fork.
    pub(super) fn admit_from(&self, id: RaftId, message: Message<'_>) -> Verdict {
        let verdict = self.admit(message);
        if let Err(Refusal::Fork(fork)) = verdict {
            let mut others = self.others.lock();
            others.record(id, false, fork);
            // Close the server's connections. Heartbeats carry no conflicting entry, so they would otherwise keep being admitted.
            if let Some(holder) = others.holders.get_mut(&id) {
                std::mem::take(&mut holder.replaced).cancel();
            }
        }
        verdict
    }

    /// Compares this server's history with that of a process which is not known to hold `id`. Does not merge its epochs.
    pub(super) fn compare(&self, id: RaftId, has_address: bool, hello: &Hello) {
        let merged = self.epochs.read(|own| own.merged(&hello.epochs));
        let mut others = self.others.lock();
        if let (Err(fork), Some(holder)) = (merged, others.holders.get(&id)) {
            if has_address && holder.incarnation != hello.incarnation {
                let known = others.unverified.get(&id);
                let known = known.filter(|known| known.incarnation == hello.incarnation);
                let process = Unverified {
                    incarnation: hello.incarnation,
                    fork,
                    first_seen: known.map_or_else(Instant::now, |known| known.first_seen),
                };
                others.unverified.insert(id, process);
            } else {
                others.record(id, false, fork);
            }
        }
    }

    /// Records that a greeting was sent to the known address of `id`. A diverged process that uses this id, but did not answer
    /// there, is now reported as a copy. A greeting that `started` before the process was first seen proves nothing, because the
    /// process may not have been listening yet.
    pub(super) fn record_greeting(&self, id: RaftId, started: Instant) {
        let mut others = self.others.lock();
        if let Entry::Occupied(entry) = others.unverified.entry(id)
            && entry.get().first_seen <= started
        {
            let process = entry.remove();
            let holder = others.holders.get(&id).map(|holder| holder.incarnation);
            others.record(id, holder != Some(process.incarnation), process.fork);
        }
    }

    /// Records a divergence if the process with `id` at a second address has a different history.
    pub(super) fn compare_copy(&self, id: RaftId, theirs: &Epochs) {
        if let Err(fork) = self.epochs.read(|own| own.merged(theirs)) {
            self.others.lock().record(id, true, fork);
        }
    }

    /// Records that this server leads `term`.
    pub(super) fn record_own_leadership(&self, term: u64) {
        let known = self.epochs.change(|own| {
            let known = own.epochs.leader_of(term);
            own.record_leader(term, self.incarnation, Instant::now());
            known
        });
        // Another process has led this term, so the same log ids now name different entries. Close all connections, because only
        // a new hello reveals the fork.
        if known.is_some_and(|leader| leader != self.incarnation) {
            for holder in self.others.lock().holders.values_mut() {
                std::mem::take(&mut holder.replaced).cancel();
            }
        }
    }

    /// For how long this server has been the leader of `term`, with its present configuration.
    pub(super) fn leadership_time(&self, term: u64) -> Option<Duration> {
        self.epochs.change(|own| {
            let leads = own.epochs.leader_of(term) == Some(self.incarnation);
            if leads {
                Some(own.had_leader?.elapsed())
            } else {
                None
            }
        })
    }

    /// The servers in contact with this one whose history has diverged from its own.
    pub(super) fn divergences(&self) -> Vec<Divergence> {
        let divergences = &mut self.others.lock().divergences;
        divergences.retain(|_, (_, seen)| seen.elapsed() < DIVERGENCE_RETENTION);
        let all = divergences.iter();
        all.map(|(&(id, is_copy), &(fork, _))| Divergence { id, is_copy, fork })
            .collect()
    }

    /// Whether the process at `address` can be the one that leads `term` in this server's history.
    pub(super) fn may_lead(&self, id: RaftId, address: SocketAddr, term: u64) -> bool {
        let leader = self.epochs.read(|own| own.leader_of(term));
        let holder = self
            .others
            .lock()
            .holders
            .get(&id)
            .map(|holder| (holder.address, holder.incarnation));
        let is_other = holder
            .zip(leader)
            .is_some_and(|(holder, leader)| holder != (address, leader));
        !is_other && !self.has_diverged(id)
    }

    /// Whether the holder of `id` is among [`Self::divergences`].
    fn has_diverged(&self, id: RaftId) -> bool {
        let found = self.others.lock().divergences.get(&(id, false)).copied();
        found.is_some_and(|(_, seen)| seen.elapsed() < DIVERGENCE_RETENTION)
    }
}

impl Others {
    fn record(&mut self, id: RaftId, is_copy: bool, fork: Fork) {
        let seen = (fork, Instant::now());
        self.divergences.insert((id, is_copy), seen);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::WireLogId;
    use crate::log::LogStore;
    use agent_env::MemoryDisk;

    fn gate_and_address() -> (Gate, SocketAddr) {
        let disk = Arc::new(MemoryDisk::new());
        let epochs = EpochStore::open(disk.clone(), "/".as_ref(), false).unwrap();
        let log = LogStore::open(disk, "/wal".as_ref(), Default::default()).unwrap();
        let gate = Gate::new(1, Arc::new(epochs), log.reader());
        (gate, ([127, 0, 0, 2], 8300).into())
    }

    #[tokio::test(start_paused = true)]
    async fn diverged_server_counts_as_a_copy_only_if_another_process_answers_at_its_address() {
        let led_by = |leader| {
            let mut epochs = Epochs::default();
            epochs.record_leader(2, leader);
            epochs.record_committed(WireLogId { term: 2, index: 9 });
            epochs
        };
        for (holder, is_copy) in [(Some(71), false), (Some(70), true), (None, false)] {
            let (gate, address) = gate_and_address();
            gate.epochs.change(|own| own.epochs = led_by(1));
            gate.set_holder(7, address, 70);
            let hello = Hello {
                incarnation: 71,
                epochs: led_by(70),
            };
            let before_sighting = Instant::now();
            tokio::time::advance(Duration::from_secs(1)).await;
            gate.compare(7, holder.is_some(), &hello);
            if let Some(holder) = holder {
                gate.record_greeting(7, before_sighting);
                assert_eq!(gate.divergences(), []);
                // Further sightings during a greeting do not postpone the decision.
                let started = Instant::now();
                tokio::time::advance(Duration::from_secs(1)).await;
                gate.compare(7, true, &hello);
                gate.set_holder(7, address, holder);
                gate.record_greeting(7, started);
            }
            let id = 7;
            let fork = Fork::Leaders(2);
            assert_eq!(gate.divergences(), [Divergence { id, is_copy, fork }]);
        }
    }

    #[tokio::test]
    async fn connections_of_a_server_are_closed_when_its_history_has_diverged() {
        let (gate, address) = gate_and_address();
        let hello_with_leader = |leader| {
            let mut epochs = Epochs::default();
            epochs.record_leader(2, leader);
            epochs.record_committed(WireLogId { term: 2, index: 9 });
            gate.admit_from(
                7,
                Message::Hello {
                    from: 7,
                    is_peer: true,
                    epochs: &epochs,
                },
            )
            .err()
        };
        gate.set_holder(7, address, 70);
        let connection = gate.holds(7, address, 70).unwrap();
        assert_eq!(hello_with_leader(1), None);
        assert!(!connection.is_cancelled());
        assert_eq!(hello_with_leader(70), Some(Refusal::Fork(Fork::Leaders(2))));
        assert!(connection.is_cancelled());

        let connection = gate.holds(7, address, 70).unwrap();
        gate.record_own_leadership(2);
        assert!(!connection.is_cancelled());
        gate.epochs.change(|own| own.epochs.record_leader(3, 70));
        gate.record_own_leadership(3);
        assert!(connection.is_cancelled());
    }
}
