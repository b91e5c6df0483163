//! Steps that need a confirmation in the spec: recovery after the loss of a quorum, and moving data
//! aside.
//!
//! The confirmation stays in the spec, but each step runs only once: a recovery code is only valid for one outage, and data is
//! moved aside once per token.

use std::cmp::Reverse;

use super::cluster_state::{ClusterState, startable};
use super::reconfigure::transfer_leadership;
use super::safety::{StopMode, may_stop};
use super::stage::{Decision, NO_LEADER, Skip};
use super::{QuorumRecovery, RecoveryOffer, Slot, Stall, Step, hash};
use crate::observe::{Agent, Process};
use operator_api::crd::MoveAside;

/// Recovers the quorum from the server with the most recent log, if the spec confirms this server and this outage.
///
/// # Errors
/// The spec does not confirm the recovery. The error holds the recovery to offer to the user, or None if no server has survived.
pub(super) fn recover_quorum(state: &ClusterState<'_>) -> Result<Step, Option<RecoveryOffer>> {
    let recovery = survivor(state).ok_or(None)?;
    let code = code(state, &recovery);
    let wanted = &state.desired.recovery;
    let expected = wanted
        .survivor
        .clone()
        .filter(|name| *name != recovery.server);
    if wanted.token.as_ref() == Some(&code) && expected.is_none() {
        return Ok(Step::RecoverQuorum(recovery));
    }
    Err(Some(RecoveryOffer {
        survivor: recovery.server,
        last_log_index: recovery.last_log_index,
        code,
        expected,
    }))
}

/// Chooses the server to recover from: the remaining peer with the highest last log term, then index. By the rules of Raft, it
/// has every entry that any other remaining peer knows to be committed. Learners are included, because they may have the only
/// copy of an entry. Voters win ties.
fn survivor(state: &ClusterState<'_>) -> Option<QuorumRecovery> {
    let cluster = state.cluster?;
    let left = state
        .slots()
        .iter()
        .enumerate()
        .filter_map(|(number, slot)| {
            let answers = state.server(slot).answers.as_ref()?;
            let raft = answers.raft.as_ref()?;
            let told = !raft.raft_id.is_empty() && raft.last_log_index > 0;
            let ours = answers.cluster == Some(cluster) && state.peer(slot).is_some();
            (told && ours).then_some((number, slot, answers, raft))
        });
    let (_, slot, answers, raft) = left.max_by_key(|(number, slot, _, raft)| {
        let log_end = (raft.last_log_term, raft.last_log_index);
        (log_end, state.votes(slot), Reverse(*number))
    })?;
    if state
        .configuration()
        .iter()
        .any(|peer| state.lives_elsewhere(answers, peer))
    {
        return None;
    }
    Some(QuorumRecovery {
        server: slot.name.clone(),
        address: slot.address.clone(),
        node_id: answers.node_id.clone(),
        cluster,
        raft_id: raft.raft_id.clone(),
        last_log_term: raft.last_log_term,
        last_log_index: raft.last_log_index,
    })
}

/// The confirmation code: a hash of the survivor's Raft ID and the configuration that lost its quorum. The recovery writes a
/// configuration with a higher index, so a code is never valid twice. The last log index is not included, because a leader
/// without followers still appends entries.
fn code(state: &ClusterState<'_>, recovery: &QuorumRecovery) -> String {
    let slot = state.slot(&recovery.server);
    let set_at = slot.and_then(|slot| Some(state.server(slot).raft()?.configuration_index));
    let voters = state.configuration().iter().filter(|peer| peer.voter);
    let mut voters: Vec<_> = voters.map(|peer| (&peer.name, &peer.node_id)).collect();
    voters.sort();
    // Include the lost machines in the hash. They may return, and an unused code must not be valid for their next outage.
    let lost: String = state.servers().filter_map(Agent::lost).collect();
    hash(&format!(
        "{} {} {set_at:?} {voters:?}{lost}",
        recovery.cluster, recovery.raft_id
    ))
}

/// The `moveAside` request, if it has not been applied yet.
fn asked<'a>(state: &ClusterState<'a>) -> Result<&'a MoveAside, Skip> {
    let asked = state.desired.recovery.move_aside.as_ref();
    let asked = asked.ok_or(Skip("spec.recovery.moveAside is not set"))?;
    let moved = |slot: &Slot| {
        let agent = state.server(slot);
        slot.name == asked.server && agent.moved_aside.contains(&asked.token)
    };
    if state.slots().iter().any(moved) {
        return Err(Skip("the data was already moved aside for this token"));
    }
    Ok(asked)
}

/// Moves a server's data aside if the spec asks for it. The data must prevent the server from starting, belong to another
/// cluster, or differ from the data of the other servers.
pub(super) fn move_aside(state: &ClusterState<'_>) -> Decision {
    let MoveAside { server, token } = asked(state)?;
    let slot = state.slot(server);
    let slot = slot.ok_or(Skip(
        "spec.recovery.moveAside names no server of this cluster",
    ))?;
    let agent = state.server(slot);
    let fails = match &agent.process {
        Process::Exited(exited) => exited.failed_starts > 0 || !startable(agent),
        Process::Running(_) => state.stuck(slot).is_some(),
        Process::Absent => false,
    };
    // Data of another cluster is only moved if there is a leader to join.
    let stranger = state.foreign(slot).is_some() && state.leader.is_some_and(|l| l.slot != slot);
    // A damaged server may still vote or lead, so wait until it is safe to stop. The other stages continue meanwhile.
    let differs = state.damage(slot).is_some()
        && state.voters() > 1
        && may_stop(state, slot, StopMode::Stop).is_ok();
    if let Some(leader) = state.leader.filter(|leader| differs && leader.slot == slot) {
        return transfer_leadership(state, leader);
    }
    if !(fails || stranger || differs) {
        return Err(Skip(
            "the server has no known problem with its data, or is not safe to stop",
        ));
    }
    Ok(Step::MoveAside {
        server: server.clone(),
        token: token.clone(),
    })
}

/// Reports a `moveAside` request that cannot be applied, once everything else is done.
pub(super) fn report_unmoved(state: &ClusterState<'_>) -> Decision {
    let MoveAside { server, .. } = asked(state)?;
    state.leader.ok_or(NO_LEADER)?;
    Ok(Step::Stalled(Stall::DataInUse {
        server: server.clone(),
    }))
}
