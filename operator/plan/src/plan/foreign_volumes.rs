//! Volumes with the data of another ConsulCluster: restored into another namespace, or under another
//! name.
//!
//! Only the user knows whether the original cluster still exists, so no agent runs until the spec confirms a clone or a move. The
//! confirmation codes are a hash of the old and the new owner, so a code that is copied along with the spec is not valid
//! elsewhere.

use super::cluster_state::ClusterState;
use super::stage::{Decision, Skip};
use super::{Stall, Step, hash};
use crate::observe::Agent;

/// Clones or moves the volumes if the spec confirms it. Until then, stops all agents and reports both options.
pub(super) fn await_confirmation(state: &ClusterState<'_>) -> Decision {
    let found = state.observed.foreign_volumes.as_ref();
    let found = found.ok_or(Skip("the volumes do not belong to another ConsulCluster"))?;
    let from = found.owner.clone();
    let hash = hash(&format!("{from} {}", found.here));
    let clone_code = format!("clone-{hash}");
    let move_code = format!("move-{hash}");
    let wanted = &state.desired.recovery;

    let starts = |name: &&String| {
        let mut slots = state.wanted();
        slots.any(|slot| slot.name == **name)
    };
    let mut candidates = found.servers.iter().filter(starts);
    let voter = match &wanted.survivor {
        Some(survivor) => candidates.find(|name| *name == survivor),
        None => candidates.next(),
    };

    if wanted.token.as_ref() == Some(&move_code) {
        return Ok(Step::MoveVolumes { from });
    }
    if let Some(voter) = voter
        && wanted.token.as_ref() == Some(&clone_code)
    {
        let voter = voter.clone();
        return Ok(Step::CloneVolumes { from, voter });
    }

    let runs = |agent: &Agent| agent.is(|running| !running.stopping);
    let observed = state.observed;
    let mut agents = observed.servers.values().chain(observed.clients.values());
    // Do not stop servers that refuse to start with the foreign data. They send no traffic, and their pods are the only evidence
    // of the problem.
    if !found.refused && agents.any(runs) {
        return Ok(Step::StopCopies { from });
    }
    Ok(Step::Stalled(Stall::ForeignVolumes {
        from,
        voter: voter.cloned(),
        clone_code,
        move_code,
    }))
}
