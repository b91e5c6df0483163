//! Address changes of living members. A new address is accepted only after the old one has failed a probe (safety rule 8). A
//! higher generation is not enough proof, because a process on a copy of the member's data directory has a higher generation too.

use std::sync::Arc;
use std::time::Duration;

use foca::State;
use futures::future::join_all;
use tokio::time::sleep;

use super::super::codec::{Entry, Exchange, FrameKind};
use super::super::conflicts::Conflict;
use super::super::holder::{CONNECT_TIME_MIN, Presence, Prober};
use super::super::identity::Identity;
use super::super::refusal::{Refusal, in_use};
use super::{Command, Driver, Phase};

/// Maximum number of members of a joining pool whose old addresses are probed before the join is answered. One duplicate is
/// enough to refuse the join.
const JOIN_PROBES_MAX: usize = 4;

/// Maximum number of moves that are probed at once. Other moves are noticed when their old address fails in SWIM.
const HELD_MAX: usize = 256;

/// Connect timeout for an old address, so that a probe fits into an exchange.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(1);

/// A possible address change: a process at a new address claims the node id of a living member.
pub(crate) struct Move {
    holder: Identity,
    claim: Entry,
    outcome: Outcome,
}

/// The result of probing a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The old address is free.
    Moved,
    /// The old address accepts connections but does not answer, or has not been probed yet.
    Undecided,
    /// The member is still at the old address, and does not respond at the new one.
    Outdated,
    /// Both processes run.
    Duplicate,
}

impl Driver {
    /// The address changes that must be probed before `theirs` is merged: that of the sender, and for a join also those of the
    /// other members of its pool.
    pub(super) fn moves_in(&self, kind: FrameKind, theirs: &Exchange) -> Vec<Move> {
        let sender = &theirs.hello.identity;
        // Two kinds of messages are refused without probing. One is a probe, which names its receiver as the sender. The other is
        // a message from another pool, where a server legitimately has a second address.
        if sender.id == self.settings.id || theirs.hello.datacenter != self.settings.pool {
            return Vec::new();
        }
        let is_checked = |entry: &&Entry| match kind {
            FrameKind::Join => entry.member.state() != State::Down,
            _ => entry.member.id() == sender,
        };
        // The sender's entry is the first.
        let entries = theirs.entries.iter().filter(is_checked);
        let moves = entries.filter_map(|entry| self.move_of(entry));
        moves.take(JOIN_PROBES_MAX).collect()
    }

    fn move_of(&self, claim: &Entry) -> Option<Move> {
        let holder = self.metadata.lock().holder(claim.member.id())?.clone();
        Some(Move {
            holder,
            claim: claim.clone(),
            outcome: Outcome::Undecided,
        })
    }

    /// Probes `moves`, and then resumes `waiting`, the command that contained them.
    pub(super) fn probe_moves(&mut self, mut moves: Vec<Move>, waiting: Option<Command>) {
        let env = self.env.clone();
        let settings = Arc::clone(&self.settings);
        let sealer = self.shared.sealer.clone();
        let requests = self.requests_in.clone();
        self.spawn(async move {
            let prober = &Prober {
                env: &env,
                sealer: sealer.as_deref(),
                certificates: settings.verified_certificates(),
                pool: &settings.pool,
                connect_time: (settings.probe_timeout).clamp(CONNECT_TIME_MIN, CONNECT_TIME_MAX),
            };
            join_all(moves.iter_mut().map(|claimed| claimed.probe(prober))).await;
            // Keep holding the update for a while, so that the many datagrams of a duplicate do not each trigger a probe.
            if waiting.is_none()
                && moves
                    .iter()
                    .all(|claimed| claimed.outcome != Outcome::Moved)
            {
                sleep(settings.probe_interval).await;
            }
            let waiting = waiting.map(Box::new);
            let _ = requests.send(Command::Probed { moves, waiting }).await;
        });
    }

    /// Holds back the updates that would move a living member, and probes their old addresses.
    pub(super) fn hold_moves(&mut self) {
        let claims = self.metadata.lock().take_claimed_moves();
        for claim in claims {
            let id = claim.member.id().id;
            if let Some(held) = self.held.get_mut(&id) {
                if held.member.id().generation < claim.member.id().generation {
                    *held = claim;
                }
            } else if self.held.len() < HELD_MAX
                && let Some(claimed) = self.move_of(&claim)
            {
                self.held.insert(id, claim);
                self.probe_moves(vec![claimed], None);
            }
        }
    }

    /// Handles the end of [`Self::probe_moves`].
    pub(super) fn probed(&mut self, moves: Vec<Move>, waiting: Option<Command>) {
        let mut released = Vec::new();
        let mut refusal = None;
        for claimed in &moves {
            let holder = &claimed.holder;
            let claimant = claimed.claim.member.id();
            match claimed.outcome {
                Outcome::Moved => released.push(holder.clone()),
                Outcome::Duplicate => {
                    let reason = in_use(claimant, holder);
                    let conflict =
                        Conflict::duplicate(claimant, claimed.claim.tags(), &reason.to_string());
                    self.shared.conflicts.record(conflict);
                    refusal = Some(reason);
                }
                Outcome::Undecided | Outcome::Outdated => {}
            }
        }
        self.metadata.lock().set_released(released);
        match waiting {
            Some(command) => self.resume(command, &moves, refusal),
            None => moves.iter().for_each(|claimed| self.end_hold(claimed)),
        }
        self.refresh();
        self.metadata.lock().set_released(Vec::new());
    }

    /// Answers or merges an exchange whose moves have been probed.
    fn resume(&mut self, command: Command, moves: &[Move], refusal: Option<Refusal>) {
        // The sender is evidently running, because it sent this exchange. So treat it as a duplicate even if the probe of its new
        // address failed.
        let refusal = |theirs: &Exchange| {
            let sender = &theirs.hello.identity;
            let own = moves
                .iter()
                .find(|claimed| claimed.claim.member.id() == sender);
            let own = own.filter(|claimed| claimed.outcome == Outcome::Outdated);
            refusal.or(own.map(|claimed| in_use(sender, &claimed.holder)))
        };
        match command {
            Command::Answer {
                kind,
                request,
                reply,
            } => {
                let answer = refusal(&request).map_or_else(|| self.answer(kind, request), Err);
                let _ = reply.send(answer);
            }
            Command::Joined { answer, reply } => {
                let joined = refusal(&answer).map_or_else(|| self.joined(answer), Err);
                self.reply_when_visible(reply, joined);
            }
            _ => {}
        }
    }

    fn end_hold(&mut self, claimed: &Move) {
        let claim = self.held.remove(&claimed.holder.id);
        // An undecided move is held again when it is merged, until its old address answers or SWIM declares it failed.
        let is_open = matches!(claimed.outcome, Outcome::Moved | Outcome::Undecided);
        if let Some(claim) = claim
            && is_open
            && self.phase != Phase::Left
        {
            let update = self.exchange_with(None, vec![claim]);
            self.merge(FrameKind::Sync, &update);
        }
    }
}

impl Move {
    async fn probe(&mut self, prober: &Prober<'_>) {
        self.outcome = match prober.probe(&self.holder).await {
            Presence::Gone => Outcome::Moved,
            Presence::Frozen => Outcome::Undecided,
            Presence::Alive => match prober.probe(self.claim.member.id()).await {
                Presence::Alive => Outcome::Duplicate,
                Presence::Frozen | Presence::Gone => Outcome::Outdated,
            },
        };
    }
}
