//! Decides which votes and appends are passed to Raft, so that Raft stays safe when disks were copied, rolled back or recovered.
//! Does no I/O.
//!
//! [`Knowledge::admit`] implements all rules, `gate` calls it, and `model` model-checks it. `docs/internals/identity.md` has the
//! safety argument.

use tokio::time::Instant;

use super::RaftId;
use super::codec::WireLogId;
use super::consensus::SILENCE_MAX;
use super::epochs::{Epochs, Fork, Incarnation};

/// The cluster history that a server knows of, in addition to its own log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Knowledge {
    pub(super) epochs: Epochs,
    /// Whether `epochs` has a change that must be saved at once.
    pub(super) must_save: bool,
    /// When this process last became the leader, or admitted an append.
    pub(super) had_leader: Option<Instant>,
    /// The term of the latest quorum recovery that another server has reported, and the ID of that server.
    pub(super) recovery: Option<(u64, RaftId)>,
}

/// The facts about this server's log that the rules use.
#[derive(Debug, Clone, Copy)]
pub(super) struct Log {
    pub(super) last: Option<WireLogId>,
    /// Term of the log's entry at the index of [`Epochs::last_committed`], if it has an entry there.
    pub(super) term_at_commit: Option<u64>,
}

/// The input of the admission rules: a message from another server, or an action that this server is about to take.
#[derive(Debug, Clone, Copy)]
pub(super) enum Message<'a> {
    /// Another server's epochs, which it sends before its RPCs and when it opens a connection.
    Hello {
        from: RaftId,
        /// Whether the sender is in this server's configuration.
        is_peer: bool,
        epochs: &'a Epochs,
    },
    /// A request for a vote in `term`; `None` for a pre-vote.
    Vote {
        term: Option<u64>,
        last: Option<WireLogId>,
    },
    /// Entries, a heartbeat or a snapshot.
    Append {
        leader: Incarnation,
        term: u64,
        /// Term of the receiver's saved vote.
        own_term: u64,
        /// The log IDs to check for a fork: the entry before the appended ones, and the first and last appended entry of each
        /// term.
        ids: &'a [WireLogId],
    },
    /// This server is about to request votes.
    Campaign,
    /// This server checks whether it may remain the leader.
    Lead { term: u64 },
}

/// How an admitted message is passed to Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    Unchanged,
    /// Treat the candidate's log as up to date, because this server's last entry can never be committed.
    AsUpToDate,
}

/// Why a message is not passed to Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("this server is in a quorum recovery that excludes the sender")]
    LeftOut,
    #[error("the histories differ: {0}")]
    Fork(Fork),
    #[error("term {0} has a leader")]
    HasLeader(u64),
    #[error(transparent)]
    Ineligible(#[from] Ineligible),
}

/// Why a server must not become the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Ineligible {
    /// The server's log lacks committed entries, up to the given log id.
    #[error("its log lacks entries that are committed, up to index {}", .0.index)]
    Behind(WireLogId),
    /// The given server went through a quorum recovery that excluded this server.
    #[error("the cluster was recovered without it")]
    Superseded(RaftId),
}

pub(super) type Verdict = Result<Pass, Refusal>;

/// An admission rule. Each has a name, so that the model checker can disable it and show which property then fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// Until its first commit, a recovered server listens only to the servers in its new configuration.
    IgnoreLeftOut,
    /// Epochs that contradict this server's epochs are refused.
    RefuseFork,
    /// When another server reports a quorum recovery, this server forgets the known commits that are not in its own log.
    FollowRecovery,
    /// A server that has recently heard from a leader forgets no commits because of another server's quorum recovery.
    KeepLiveLeader,
    /// No vote is granted in a term whose leader is known.
    NoVoteInLedTerm,
    /// No vote is granted to a candidate whose log lacks the floor. The floor is the last entry that is known to be committed.
    NoVoteBelowFloor,
    /// If a voter's log conflicts with the last known committed entry, the voter treats the candidate's log as up to date. This
    /// is the only rule that permits more than Raft does. It is safe because the conflicting entries can never be committed, and
    /// the candidate has the committed entry.
    IgnoreDeadEntries,
    /// Appends are refused if a later leader is known.
    RefuseDeposedLeader,
    /// Appends from a second process in the same term are refused.
    RefuseSecondLeader,
    /// No entry may replace a committed entry.
    RefuseContradiction,
    /// A process starts no election if it has learned of another server's quorum recovery and has had no leader since it started.
    NoCampaignAfterRecovery,
    /// A server whose log lacks the last known committed entry starts no election. A single voter would otherwise elect itself.
    NoCampaignBelowFloor,
    /// A leader steps down if a later leader is known.
    YieldToLaterLeader,
    /// A leader steps down if its log conflicts with the last known committed entry.
    YieldToCommit,
    /// A quorum recovery on another server does not make a leader step down.
    OutlastRecovery,
}

impl Knowledge {
    /// Admits or refuses a message, and updates the known history from it.
    pub(super) fn admit(&mut self, log: Log, message: Message<'_>, now: Instant) -> Verdict {
        self.admit_by(|_| true, log, message, now)
    }

    fn admit_by(
        &mut self,
        on: impl Fn(Rule) -> bool,
        log: Log,
        message: Message<'_>,
        now: Instant,
    ) -> Verdict {
        let last_term = self.epochs.last_term();
        match message {
            Message::Hello {
                from,
                is_peer,
                epochs,
            } => {
                if on(Rule::IgnoreLeftOut) && self.epochs.is_recovering() && !is_peer {
                    return Err(Refusal::LeftOut);
                }
                let is_new_recovery = epochs.recovery_term() > self.epochs.recovery_term();
                if is_new_recovery {
                    self.recovery = self.recovery.max(Some((epochs.recovery_term(), from)));
                }
                let has_leader = on(Rule::KeepLiveLeader)
                    && self.had_leader.is_some_and(|at| now - at <= SILENCE_MAX);
                let follows = on(Rule::FollowRecovery) && is_new_recovery && !has_leader;
                let merged = self.epochs.merged(epochs).or_else(|fork| match log.last {
                    // The conflict may only concern commits beyond this server's log, which the recovery discarded. Retry without
                    // them.
                    Some(last) if follows => self.epochs.up_to(last).merged(epochs),
                    _ => Err(fork),
                });
                match merged {
                    Ok(merged) => {
                        self.must_save |= merged.differs_in_substance(&self.epochs);
                        self.epochs = merged;
                    }
                    Err(fork) if on(Rule::RefuseFork) => return Err(Refusal::Fork(fork)),
                    Err(_) => {}
                }
            }
            Message::Vote { term, last } => {
                if on(Rule::NoVoteInLedTerm)
                    && let Some(term) = term
                    && self.epochs.leader_of(term).is_some()
                {
                    return Err(Refusal::HasLeader(term));
                }
                if on(Rule::NoVoteBelowFloor) {
                    self.check_floor(last)?;
                }
                if on(Rule::IgnoreDeadEntries) && self.check_log(log).is_err() {
                    return Ok(Pass::AsUpToDate);
                }
            }
            // Raft refuses this append, and tells its sender the later term.
            Message::Append { term, own_term, .. } if term < own_term => {}
            Message::Append { term, .. } if term < last_term => {
                let outlasts = on(Rule::OutlastRecovery) && term < self.epochs.recovery_term();
                if on(Rule::RefuseDeposedLeader) && !outlasts {
                    return Err(Refusal::HasLeader(last_term));
                }
            }
            Message::Append {
                leader, term, ids, ..
            } => {
                let known = self.epochs.leader_of(term);
                if on(Rule::RefuseSecondLeader) && known.is_some_and(|known| known != leader) {
                    return Err(Refusal::Fork(Fork::Leaders(term)));
                }
                if on(Rule::RefuseContradiction) {
                    let checked = ids.iter().try_for_each(|id| self.epochs.check_entry(*id));
                    checked.map_err(Refusal::Fork)?;
                }
                self.record_leader(term, leader, now);
            }
            Message::Campaign => {
                if on(Rule::NoCampaignAfterRecovery)
                    && let Some((term, recovered)) = self.recovery
                    && term > self.epochs.recovery_term()
                    && self.had_leader.is_none()
                    && !self.epochs.is_recovering()
                {
                    return Err(Ineligible::Superseded(recovered).into());
                }
                if on(Rule::NoCampaignBelowFloor) {
                    self.check_log(log)?;
                    self.check_floor(log.last)?;
                }
            }
            Message::Lead { term }
                if on(Rule::OutlastRecovery) && term < self.epochs.recovery_term() => {}
            Message::Lead { term } => {
                if on(Rule::YieldToLaterLeader) && term < last_term {
                    return Err(Refusal::HasLeader(last_term));
                }
                if on(Rule::YieldToCommit) {
                    self.check_log(log)?;
                }
            }
        }
        Ok(Pass::Unchanged)
    }

    /// Records that the process `leader`, which may be this one, leads `term` at `now`.
    pub(super) fn record_leader(&mut self, term: u64, leader: Incarnation, now: Instant) {
        self.had_leader = Some(now);
        self.must_save |= self.epochs.record_leader(term, leader);
    }

    /// Records that the state machine has applied `entry`, which follows `previous`.
    pub(super) fn record_applied(&mut self, previous: Option<WireLogId>, entry: WireLogId) {
        // A recovered server may have applied entries that were never committed. They become part of the history only if
        // the next leader builds on them.
        if self.epochs.is_recovering() && entry.term < self.epochs.recovery_term() {
            return;
        }
        if let Some(previous) = previous.filter(|id| id.term != entry.term) {
            self.epochs.record_committed(previous);
        }
        self.must_save |= self.epochs.record_committed(entry);
    }

    /// Checks that a log whose last entry is `last` is recent enough to contain every entry that is known to be committed.
    fn check_floor(&self, last: Option<WireLogId>) -> Result<(), Ineligible> {
        match self.epochs.last_committed() {
            Some(floor) if last < Some(floor) || self.contradicts(last) => {
                Err(Ineligible::Behind(floor))
            }
            _ => Ok(()),
        }
    }

    /// Checks that this server's log has the last committed entry, or can be extended to it without a conflict.
    fn check_log(&self, log: Log) -> Result<(), Ineligible> {
        let differs = |floor: WireLogId| log.term_at_commit.is_some_and(|term| term != floor.term);
        match self.epochs.last_committed() {
            Some(floor) if differs(floor) || self.contradicts(log.last) => {
                Err(Ineligible::Behind(floor))
            }
            _ => Ok(()),
        }
    }

    fn contradicts(&self, entry: Option<WireLogId>) -> bool {
        entry.is_some_and(|entry| self.epochs.check_entry(entry).is_err())
    }
}

#[cfg(test)]
mod model;
