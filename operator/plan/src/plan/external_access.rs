//! Servers whose advertised address is missing or wrong.

use super::cluster_state::ClusterState;
use super::reconfigure::outdated;
use super::rollout::{Role, Target};
use super::safety::{StopMode, may_stop};
use super::{Slot, Step, Waiting};
use crate::observe::{BootstrapState, Observed, SILENCE_MAX};
use operator_api::crd::PauseBefore;

/// Replaces a server that the others cannot reach at its address, and that would get another one. It
/// responds to the operator and never catches up, so the rolling update would wait for it for ever.
pub(super) fn readdress(state: &ClusterState<'_>) -> Option<Step> {
    let addresses = &state.observed.addresses;
    if addresses.missing.is_some() {
        return None;
    }
    let is_down = |slot: &Slot| {
        let agent = state.server(slot);
        let starts = agent.answers.is_none() && agent.stuck().is_none();
        agent.running().is_some() && (starts || state.stopping(agent, slot))
    };
    if state.slots().iter().any(is_down) {
        return None;
    }
    if let Some(first) = state.flagged().filter(|slot| is_lost(state, slot)) {
        // No other server can catch up with it, so it cannot leave. Its data says that the cluster is formed.
        let server = first.name.clone();
        let is_recorded = matches!(state.observed.bootstrap, BootstrapState::Done(_));
        return is_recorded.then_some(Step::RestartFirstWithoutBootstrap {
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
            // Before any other server stops, because this one may only seem to be caught up.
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
    // Also those that a scale-down has yet to remove, because they still vote.
    let slot = state.slots().iter().find(is_due);
    let slot = slot.or_else(|| unreachable(state));
    let slot = slot.or_else(|| leader_of_scale_down(state))?;
    (!is_paused).then(|| Step::replace_server(slot))
}

/// No request reaches a lost address, so no quorum depends on that server. That holds for a waking cluster too, which
/// takes no other change.
fn is_lost(state: &ClusterState<'_>, slot: &Slot) -> bool {
    state.observed.addresses.lost.contains(&slot.name) && state.server(slot).answers.is_some()
}

/// Whether a restart would not help this server before its turn, because only the new template has another address.
fn awaits_turn(state: &ClusterState<'_>, slot: &Slot) -> bool {
    state.observed.addresses.outdated.contains(&slot.name)
        && state.rollouts.target(Role::Servers, &slot.name) != Target::Change
}

/// A server with a lost address, the leader last, once another one has failed to catch up. Connections from before the
/// loss keep such servers in their quorum, but one that has restarted cannot reach them, so none could ever be spared.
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
    lost.min_by_key(leads)
        .filter(|_| state.slots().iter().any(is_cut_off))
}

/// The leader, if it is the last server with a lost address and has voters to remove. It may be unable to commit that.
fn leader_of_scale_down<'a>(state: &ClusterState<'a>) -> Option<&'a Slot> {
    let leader = state.leader?.slot;
    let lost = state.slots().iter().filter(|slot| is_lost(state, slot));
    let mut surplus = state.desired.unwanted().iter();
    (lost.eq([leader]) && surplus.any(|slot| state.votes(slot))).then_some(leader)
}

/// The wait that takes the place of a step which would start a server without its address.
pub(super) fn wait_for_address(step: &Step, observed: &Observed) -> Option<Step> {
    let adds = matches!(step, Step::StartServers(_) | Step::StartAgain(_));
    let for_new = observed.addresses.missing_for_new.as_ref().filter(|_| adds);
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
