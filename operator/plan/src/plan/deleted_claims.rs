//! Protects the data on volume claims that are being deleted (safety rule 30).
//!
//! Kubernetes keeps such a claim only as long as its pod exists, so any stop of that server destroys its data. That is harmless
//! while the caught-up voters with intact claims are a quorum, because they rebuild the server. Otherwise the endangered servers
//! hold the last copies, and no working server is stopped.

use super::stage::{Decision, Skip};
use super::{ClusterState, Slot, Stall, Step};
use crate::observe::{DeletedClaim, Start};

/// What stopping a server does to its copy of the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disruption {
    /// The server returns with its volume, unless the claim is being deleted.
    Restart,
    /// The server returns with an empty volume.
    Discard,
    /// The server leaves the cluster.
    Remove,
}

impl<'a> ClusterState<'a> {
    /// Whether the data would be lost, or need a recovery, without the pods whose claims are being deleted.
    pub fn depends_on_deleted_claims(&self) -> bool {
        self.endangered().next().is_some() && !is_majority(self.intact().count(), self.voters())
    }

    /// Describes the claims that are being deleted, with the remedy. None if no data depends on such a claim.
    pub fn deleted_claims(&self) -> Option<Stall> {
        let (first, _) = self.endangered().next()?;
        let claims = self.endangered().map(|(_, claim)| claim.clone()).collect();
        if self.depends_on_deleted_claims() {
            return Some(Stall::LastCopy { claims });
        }
        let command = self.desired.replace_command(first);
        Some(Stall::ClaimDeleted { claims, command })
    }

    /// The servers whose pod keeps data on a deleted claim. A stopping pod does not count, because its data cannot be saved
    /// anymore, but the pod of a lost node stays until somebody forces its deletion.
    fn endangered(&self) -> impl Iterator<Item = (&'a Slot, &'a DeletedClaim)> {
        self.slots().iter().filter_map(|slot| {
            let claim = self.observed.deleted_claims.get(&slot.name)?;
            let agent = self.server(slot);
            let pod = agent.running()?;
            let stays = pod.start != Start::Uncreated && (!pod.stopping || !pod.lost.is_empty());
            (stays && agent.has_state()).then_some((slot, claim))
        })
    }

    /// The caught-up voters whose claims are not being deleted.
    fn intact(&self) -> impl Iterator<Item = &'a Slot> {
        self.slots().iter().filter(|slot| {
            self.caught_up(slot) && !self.observed.deleted_claims.contains_key(&slot.name)
        })
    }
}

/// Checks that no deleted claim forbids this disruption of a server. The quorum needs a separate check, with
/// [`may_stop`](super::safety::may_stop).
///
/// # Errors
/// The claims that the user has to deal with first.
pub fn may_disrupt(
    state: &ClusterState<'_>,
    slot: &Slot,
    how: Disruption,
) -> Result<(), Box<Stall>> {
    let Some(stall) = state.deleted_claims() else {
        return Ok(());
    };

    let others = state.intact().filter(|other| *other != slot).count();
    let is_safe = match how {
        Disruption::Restart => {
            // The repair of a server that does not work can only add an intact copy.
            let is_endangered = state.endangered().any(|(other, _)| other == slot);
            let is_repair = !is_endangered && !state.caught_up(slot);
            is_repair || !state.depends_on_deleted_claims()
        }
        Disruption::Discard => is_majority(others, state.voters()),
        Disruption::Remove => is_majority(others, state.voters() - usize::from(state.votes(slot))),
    };
    if is_safe {
        Ok(())
    } else {
        Err(Box::new(stall))
    }
}

/// The stall that takes the place of `step`, if that step would give up data that the other servers cannot rebuild.
pub(super) fn keep_pods(state: &ClusterState<'_>, step: &Step) -> Option<Step> {
    let (server, how) = match step {
        Step::ReplaceServer { server }
        | Step::RestartFirstWithoutBootstrap { server, .. }
        | Step::RepairSecondBootstrap { server, .. }
        | Step::MoveAside { server, .. } => (server, Disruption::Restart),
        Step::RecoverQuorum(recovery) => (&recovery.server, Disruption::Restart),
        Step::ReplaceLostServer {
            server,
            discarded_volume,
            ..
        } => match discarded_volume {
            Some(_) => (server, Disruption::Discard),
            None => (server, Disruption::Restart),
        },
        Step::RemoveServer { server } => (server, Disruption::Remove),

        // No server could rebuild the data during a hibernation. The clients only stop as its first step.
        Step::StopClients | Step::Hibernate { .. } => {
            return state.deleted_claims().map(Step::Stalled);
        }
        // These steps stop all servers, too, but must not leave them running with another cluster's data.
        Step::StopCopies { .. } | Step::CloneVolumes { .. } | Step::MoveVolumes { .. } => {
            if !state.depends_on_deleted_claims() {
                return None;
            }
            return state.deleted_claims().map(Step::Stalled);
        }

        // No server has data yet.
        Step::StopUnformed { .. }
        // These steps stop no server.
        | Step::Reserve { .. }
        | Step::StartFirst(_)
        | Step::Record { .. }
        | Step::StartServers(_)
        | Step::StartAgain(_)
        | Step::RestartDead(_)
        | Step::Join { .. }
        | Step::TransferLeader { .. }
        | Step::ForgetServer { .. }
        | Step::RemoveGhost { .. }
        | Step::CheckImage { .. }
        | Step::CheckConfig { .. }
        | Step::CheckRollback { .. }
        | Step::Resize { .. }
        | Step::Reload { .. }
        | Step::SetMinQuorum { .. }
        | Step::StartCopy { .. }
        | Step::TakeSnapshot { .. }
        | Step::StartClients(_)
        | Step::StopClient { .. }
        | Step::EndHibernation
        | Step::Hibernated { .. }
        | Step::Wait(_)
        | Step::Steady
        | Step::Stalled(_) => return None,
    };
    let stall = may_disrupt(state, state.slot(server)?, how).err()?;
    Some(Step::Stalled(*stall))
}

/// Keeps a cluster with a deleted claim from counting as ready. The operator does not replace the server by itself, because the
/// deletion of one claim is often the first of several.
pub(super) fn report(state: &ClusterState<'_>) -> Decision {
    let stall = state.deleted_claims();
    stall
        .map(Step::Stalled)
        .ok_or(Skip("no data is on a claim that is being deleted"))
}

fn is_majority(servers: usize, voters: usize) -> bool {
    servers > voters / 2
}
