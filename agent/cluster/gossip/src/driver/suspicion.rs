//! Checks suspected members over TCP before they are declared dead.
//!
//! In SWIM a death is final until the member starts a new generation, and every member would see both the failure and the rejoin.
//! To avoid false failures, a suspect is contacted over TCP before its suspicion expires. A death that another member reports is
//! checked in the same way.

use std::io;

use foca::{Incarnation, State};

use super::super::JoinError;
use super::super::codec::{Entry, FrameKind};
use super::super::identity::Identity;
use super::super::refusal::RefusalKind;
use super::super::swim::{Due, SuspectCheck};
use super::{Driver, ExchangePurpose, Phase, log_failure};

/// Time that a member has to refute a death that another member has reported, as a multiple of the probe interval.
const REPORTED_DEATH_MULT: u32 = 2;
/// How many refused connections, one probe interval apart, prove that a process is gone. One is not enough: a process
/// that is restarting also refuses for a moment.
const REFUSALS: u32 = 2;
/// Maximum number of dead members that are contacted at once because another member lists them as alive. The rest are retried
/// along with the failed members.
const REVIVED_MAX: usize = 8;
/// One concurrent check of a reported death is allowed per this many file descriptors of the process, clamped to `CHECKS_MAX`.
/// The failure of a whole rack must not use up the descriptors.
const DESCRIPTORS_PER_CHECK: u64 = 32;
const CHECKS_MAX: (u64, u64) = (16, 512);

impl Driver {
    /// Starts to check a suspect, unless a check is running.
    pub(super) fn suspect(&mut self, check: SuspectCheck) {
        if self.checking.insert(check.who.id) {
            self.check(check);
        }
    }

    /// Checks the deaths that other members have reported.
    pub(super) fn check_reported_deaths(&mut self) {
        let reported_deaths = self.metadata.lock().take_reported_deaths();
        for (who, incarnation) in reported_deaths {
            if self.is_server(who.id) {
                self.check_reported_death(who, incarnation);
            } else if !self.checking.contains(&who.id) {
                self.unchecked.insert(who.id, (who, incarnation));
            }
        }
        if self.unchecked.is_empty() {
            return;
        }
        let checks_max = self.env.net.descriptors().limit() / DESCRIPTORS_PER_CHECK;
        while (self.checking.len() as u64) < checks_max.clamp(CHECKS_MAX.0, CHECKS_MAX.1)
            && let Some((_, (who, incarnation))) = self.unchecked.pop_first()
        {
            self.check_reported_death(who, incarnation);
        }
    }

    fn check_reported_death(&mut self, who: Identity, incarnation: Incarnation) {
        if self.checking.contains(&who.id) || !self.is_suspect(&who, incarnation) {
            return;
        }
        let check = SuspectCheck {
            who,
            incarnation,
            token: self.token,
            reported_by_other: true,
            refusals: 0,
        };
        let after = self
            .health
            .extend(self.settings.probe_interval * REPORTED_DEATH_MULT);
        self.set_timer(after, Due::Swim(check.verdict()));
        self.suspect(check);
    }

    /// Contacts a suspect and tells it that it is suspected, so that it can refute.
    pub(super) fn check(&mut self, check: SuspectCheck) {
        if self.phase == Phase::Left || !self.is_suspect(&check.who, check.incarnation) {
            self.checking.remove(&check.who.id);
            return;
        }
        let who = check.who.clone();
        let request = self.mutual_state(who.id);
        self.send_request(
            request,
            who.addr,
            FrameKind::Fetch,
            ExchangePurpose::SuspectCheck(check),
        );
    }

    /// Handles the result of a check; `failure` is the reason if there was no response.
    pub(super) fn checked(&mut self, mut check: SuspectCheck, failure: Option<&JoinError>) {
        let refused = match failure {
            Some(JoinError::Connect { source, .. }) => {
                source.kind() == io::ErrorKind::ConnectionRefused
            }
            // Another node has the address.
            Some(JoinError::Refused { kind, .. }) => *kind == RefusalKind::Gone,
            _ => false,
        };
        if refused {
            check.refusals += 1;
            if check.refusals < REFUSALS {
                self.set_timer(self.settings.probe_interval, Due::SuspectCheck(check));
                return;
            }
            // Probes are unanswered and the machine refuses connections: waiting longer would not change the result.
            if self.is_suspect(&check.who, check.incarnation) {
                let result = self.swim.handle_timer(check.verdict(), &mut self.outbox);
                log_failure("verdict", result);
            }
        } else if failure.is_none() && !check.reported_by_other {
            tracing::warn!(
                target: "serf",
                "'{}' at {} responds over TCP but not over UDP: it is slow, the network blocks UDP, or it cannot reach the \
                 address that this agent advertises (behind NAT or Docker's bridge, set -advertise)",
                check.who.name, check.who.addr,
            );
        }
        self.checking.remove(&check.who.id);
    }

    /// Whether foca suspects this member in this incarnation.
    pub(super) fn is_suspect(&self, who: &Identity, incarnation: Incarnation) -> bool {
        self.swim.iter_membership_state().any(|member| {
            member.id() == who
                && member.incarnation() == incarnation
                && member.state() == State::Suspect
        })
    }

    /// Contacts members that this node considers dead but another member lists as alive, so that they start a new generation.
    pub(super) fn revive(&mut self, entries: &[Entry]) {
        // Ask foca too, because it remembers a death for longer than the member list does.
        let is_dead = |who: &Identity| {
            let mut members = self.swim.iter_membership_state();
            !matches!(self.view.swim_state(who.id), Some((_, true)))
                && members.any(|member| member.state() == State::Down && member.id() == who)
        };
        let living: Vec<Identity> = entries
            .iter()
            .filter(|entry| entry.member.state() == State::Alive)
            .map(|entry| entry.member.id())
            .filter(|who| who.id != self.settings.id && is_dead(who))
            .filter(|who| self.metadata.lock().intent_for(who).is_none())
            .take(REVIVED_MAX)
            .cloned()
            .collect();
        for who in living {
            self.start_sync(who.id, who.addr, ExchangePurpose::Routine);
        }
    }
}
