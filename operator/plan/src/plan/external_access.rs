//! Servers whose advertised address is missing or wrong.

use super::cluster_state::ClusterState;
use super::reconfigure::outdated;
use super::rollout::{Role, Target};
use super::safety::{StopMode, may_stop};
use super::stage::{Decision, Skip};
use super::{Slot, Step, Waiting};
use crate::observe::{BootstrapState, Observed, SILENCE_MAX};
use operator_api::crd::PauseBefore;

/// Replaces a server that is unreachable at its advertised address and would get a new address on restart. Such a server responds
/// to the operator but never catches up, so the rolling update would wait for it forever.
pub(super) fn readdress(state: &ClusterState<'_>) -> Decision {
    let addresses = &state.observed.addresses;
    if addresses.missing.is_some() {
        return Err(Skip("a server has no external address yet"));
    }

    let is_down = |slot: &Slot| {
        let agent = state.server(slot);
        let starts = agent.answers.is_none() && agent.stuck().is_none();
        agent.running().is_some() && (starts || state.stopping(agent, slot))
    };
    if state.slots().iter().any(is_down) {
        return Err(Skip("a server is starting or stopping"));
    }

    if let Some(first) = state.flagged().filter(|slot| is_lost(state, slot)) {
        // The other servers cannot catch up with the first server, so it restarts without leaving the cluster. That is safe
        // because its data already records that the cluster is formed.
        let server = first.name.clone();
        if !matches!(state.observed.bootstrap, BootstrapState::Done(_)) {
            return Err(Skip("the cluster ID is not recorded yet"));
        }
        return Ok(Step::RestartFirstWithoutBootstrap {
            server,
            leave: false,
        });
    }

    let is_paused = state.desired.update_policy.pause_before == Some(PauseBefore::Updating);
    let is_due = |slot: &&Slot| {
        let leads = state.leader.is_some_and(|leader| leader.slot == *slot);
        let is_spared = may_stop(state, slot, StopMode::Stop).is_ok();
        let is_behind = !state.caught_up(slot);
        let is_due = if is_lost(state, slot) {
            // Replace this server before any other stops, because it may only appear to be caught up.
            is_behind || is_spared
        } else {
            addresses.outdated.contains(&slot.name)
                && state.flagged().is_none()
                && outdated(state, slot)
                && is_behind
                && is_spared
        };
        is_due && !leads && !awaits_turn(state, slot)
    };
    // Include surplus servers that a scale-down has not removed yet, because they still vote.
    let slot = state.slots().iter().find(is_due);
    let slot = slot.or_else(|| unreachable(state));
    let slot = slot.or_else(|| leader_of_scale_down(state));
    let slot = slot.ok_or(Skip("no server is due for a new address"))?;
    if is_paused {
        return Err(Skip("updatePolicy.pauseBefore pauses updates"));
    }
    Ok(Step::replace_server(slot))
}

/// Whether a server responds to the operator but is no longer reachable at its advertised address. No quorum depends on such a
/// server. It may therefore be replaced even while the cluster resumes from hibernation, when no other change is applied.
fn is_lost(state: &ClusterState<'_>, slot: &Slot) -> bool {
    state.observed.addresses.lost.contains(&slot.name) && state.server(slot).answers.is_some()
}

/// Whether this server must wait for its turn in the rollout, because only the new template changes its address.
fn awaits_turn(state: &ClusterState<'_>, slot: &Slot) -> bool {
    state.observed.addresses.outdated.contains(&slot.name)
        && state.rollouts.target(Role::Servers, &slot.name) != Target::Change
}

/// Picks a server with a lost address to replace, once another server has failed to catch up. The leader is picked last.
///
/// A server with a lost address stays in the quorum through its existing connections. A restarted server cannot reach it and
/// never catches up, so the usual quorum check would never allow stopping it.
fn unreachable<'a>(state: &ClusterState<'a>) -> Option<&'a Slot> {
    let is_cut_off = |slot: &Slot| {
        let had_time = state
            .server(slot)
            .is(|running| running.uptime() > SILENCE_MAX);
        had_time && state.stuck(slot).is_none() && !is_lost(state, slot) && !state.caught_up(slot)
    };
    let lost = state.slots().iter();
    let lost = lost.filter(|slot| is_lost(state, slot) && !awaits_turn(state, slot));
    let leads = |slot: &&Slot| state.leader.is_some_and(|leader| leader.slot == *slot);
    let slot = lost.min_by_key(leads)?;
    state.slots().iter().any(is_cut_off).then_some(slot)
}

/// The leader, if it is the last server with a lost address and a scale-down is pending. Such a leader may be unable to commit
/// the removal of the surplus voters.
fn leader_of_scale_down<'a>(state: &ClusterState<'a>) -> Option<&'a Slot> {
    let leader = state.leader?.slot;
    let lost = state.slots().iter().filter(|slot| is_lost(state, slot));
    let mut surplus = state.desired.unwanted().iter();
    (lost.eq([leader]) && surplus.any(|slot| state.votes(slot))).then_some(leader)
}

/// Returns a wait to replace `step` if the step would start a server that has no external address yet.
pub(super) fn wait_for_address(step: &Step, observed: &Observed) -> Option<Step> {
    let adds = matches!(step, Step::StartServers(_) | Step::StartAgain(_));
    let for_new = if adds {
        observed.addresses.missing_for_new.as_ref()
    } else {
        None
    };
    let missing = observed.addresses.missing.as_ref().or(for_new)?;
    let starts = matches!(
        step,
        Step::Reserve { .. }
            | Step::StartFirst(_)
            | Step::StartServers(_)
            | Step::StartAgain(_)
            | Step::TransferLeader { .. }
            | Step::ReplaceServer { .. }
    );
    starts.then(|| Step::Wait(Waiting::Address(missing.clone())))
}
