//! Changes of a healthy cluster: scaling, rolling updates and autopilot settings. One server at a
//! time.

use super::cluster_state::{ClusterState, Leader, startable};
use super::healthy::Healthy;
use super::hibernation::takes_changes;
use super::rollout::{Role, Target};
use super::safety::{StopMode, Unsafe, may_stop};
use super::stage::{Decision, Skip};
use super::{Slot, Stall, Step, Waiting};
use crate::observe::{Agent, Peer, RaftData, Resize, Running, SILENCE_MAX};
use operator_api::crd::PauseBefore;

/// The wait for an update that the rollout has paused.
pub(super) const PAUSED_UPDATE: Step = Step::Wait(Waiting::PausedBefore(PauseBefore::Updating));

pub(super) fn paused(state: &ClusterState<'_>, kind: PauseBefore) -> Option<Step> {
    (state.desired.update_policy.pause_before == Some(kind))
        .then_some(Step::Wait(Waiting::PausedBefore(kind)))
}

pub(super) fn outdated(state: &ClusterState<'_>, slot: &Slot) -> bool {
    state.is_outdated(Role::Servers, &slot.name) && takes_changes(state)
}

/// A running server that cannot rejoin the cluster because it still has a reverted change.
fn abandoned<'a>(state: &ClusterState<'a>) -> Option<&'a Slot> {
    state.wanted().find(|slot| {
        let agent = state.server(slot);
        let had_time = agent.is(|running| running.uptime() > SILENCE_MAX && !running.stopping);
        state.is_abandoned(Role::Servers, &slot.name)
            && outdated(state, slot)
            && had_time
            && agent.answers.is_some()
            && !state.caught_up(slot)
    })
}

/// Replaces a server that cannot start because of a reverted change. Also replaces the [`abandoned`] server, if the quorum allows
/// it.
pub(super) fn replace_abandoned(state: &ClusterState<'_>) -> Decision {
    let is_down = |slot: &&Slot| {
        let agent = state.server(slot);
        let waits = |running: &Running| running.start.is_down() && !running.stopping;
        state.is_abandoned(Role::Servers, &slot.name) && agent.is_silent() && agent.is(waits)
    };
    if let Some(slot) = state.slots().iter().rfind(is_down)
        && state.observed.hibernation.is_none()
    {
        return Ok(Step::replace_server(slot));
    }

    let slot = abandoned(state).ok_or(Skip(
        "no server is due for a restart because of a reverted change",
    ))?;
    let is_spared = state.flagged().is_none() && may_stop(state, slot, StopMode::Stop).is_ok();
    if !is_spared {
        return Err(Skip(
            "the server with the reverted change is not safe to stop",
        ));
    }
    Ok(Step::replace_server(slot))
}

/// Reports the [`abandoned`] server if an election may need its vote. Without a quorum, safety rule 4 forbids stopping it, so an
/// administrator has to restart it.
///
/// The report waits until the server's readiness probe fails, which takes longer than an ordinary election. It also waits while
/// any server is starting, because that server might complete the election.
pub(super) fn report_abandoned(state: &ClusterState<'_>) -> Option<Step> {
    let slot = abandoned(state)?;
    let is_unready = state.server(slot).is(|running| running.unready);
    let is_starting = |other: &Agent| other.is(|running| running.uptime() < SILENCE_MAX);
    let blocks_election = state.leader.is_none() && is_unready && !state.servers().any(is_starting);
    blocks_election.then(|| {
        Step::Stalled(Stall::Abandoned {
            server: slot.name.clone(),
        })
    })
}

/// Replaces a server that does not respond and has an outdated configuration, so that a bad change
/// can be reverted. A server that does not come up at all is in no quorum, so this needs no leader.
pub(super) fn replace_stuck(state: &ClusterState<'_>) -> Decision {
    let stuck = |slot: &&Slot| state.stuck(slot).is_some() && outdated(state, slot);
    if let Some(slot) = state.slots().iter().find(stuck) {
        return Ok(Step::replace_server(slot));
    }

    let silent = |slot: &&Slot| {
        let agent = state.server(slot);
        let long = agent.is(|running| running.uptime() > SILENCE_MAX && !running.stopping);
        long && agent.answers.is_none() && agent.lost().is_none() && outdated(state, slot)
    };
    let slot = state.wanted().find(silent);
    let slot = slot.ok_or(Skip(
        "no outdated server fails to start or has long been silent",
    ))?;

    // Skip the quorum check for a single server. If a reverted change has made it unresponsive, no leader is known, so the check
    // would never pass.
    let is_withdrawn = state.is_abandoned(Role::Servers, &slot.name)
        || state.rollouts.is_rolled_back(Role::Servers);
    let running = state.observed.servers.values().filter_map(Agent::running);
    let is_alone =
        state.desired.servers == 1 && running.count() == 1 && state.server(slot).has_state();
    if (is_withdrawn && is_alone) || may_stop(state, slot, StopMode::Stop).is_ok() {
        return Ok(Step::replace_server(slot));
    }
    Err(Skip("the silent server is not safe to stop"))
}

/// Removes the server with the highest ordinal: it transfers the leadership, leaves, and is removed
/// from the peers. Dead servers are removed first, because they only count against the quorum.
pub(super) fn scale_down(state: &Healthy<'_>) -> Decision {
    let leader = state.leader();
    let unwanted = state.desired.unwanted();
    let runs = |slot: &&Slot| state.server(slot).running().is_some();
    let dead = unwanted
        .iter()
        .find(|slot| !runs(slot) && state.peer(slot).is_some());
    let slot = dead.or_else(|| unwanted.iter().rev().find(runs));
    let slot = slot.ok_or(Skip("there is no server beyond spec.servers"))?;
    if let Some(wait) = paused(state, PauseBefore::Scaling) {
        return Ok(wait);
    }

    let server = slot.name.clone();
    if dead.is_some() {
        // Only failed members can be forced to leave, and gossip needs a few seconds to detect a
        // failure.
        if leader.answers.sees_alive(&server) {
            return Ok(Step::Wait(Waiting::Death(server)));
        }
        return Ok(Step::ForgetServer {
            server,
            leader: leader.slot.name.clone(),
        });
    }

    match state.remove(slot) {
        Err(why) => Ok(cannot_stop(state, slot, why)),
        Ok(_) if leader.slot == slot => transfer_leadership(state, leader),
        Ok(step) => Ok(step),
    }
}

/// The wait for a server that is not safe to stop, or a stall if another surplus server does not start. Servers are removed from
/// the highest ordinal down, so the stuck server has to be repaired first.
pub(super) fn cannot_stop(state: &ClusterState<'_>, slot: &Slot, why: Unsafe) -> Step {
    let others = state.desired.unwanted().iter();
    let stuck = others.filter(|other| *other != slot).find_map(|other| {
        let agent = other.name.clone();
        let error = state.stuck(other)?.to_owned();
        Some(Step::Stalled(Stall::Stuck { agent, error }))
    });
    stuck.unwrap_or(Step::Wait(Waiting::Unsafe(why)))
}

/// Starts the missing server with the lowest ordinal and waits until it is a voter before the next
/// one.
pub(super) fn scale_up(state: &Healthy<'_>) -> Decision {
    let slot = state.wanted().find(|slot| startable(state.server(slot)));
    let slot = slot.ok_or(Skip("no server of the spec is stopped and can be started"))?;
    let launch = state.launch(slot, true);
    if state.server(slot).raft_data == RaftData::Present {
        return Ok(Step::StartAgain(launch));
    }
    Ok(paused(state, PauseBefore::Scaling).unwrap_or(Step::StartServers(vec![launch])))
}

/// Resizes running servers in place, one at a time, in the order of [`roll`]. No server stops, so this needs neither a quorum
/// check nor an image check. A server that cannot be resized in place restarts in [`roll`].
pub(super) fn resize(state: &Healthy<'_>) -> Decision {
    if state.observed.resize_refused {
        return Err(Skip("the platform refuses to resize in place"));
    }

    // Only a server whose target is the spec's revision can be resized, because the resources of other revisions are unknown.
    let is_due = |slot: &&Slot| {
        outdated(state, slot) && state.rollouts.target(Role::Servers, &slot.name) == Target::Change
    };
    let due = state.wanted().rev().filter(is_due);
    let resizes =
        due.filter_map(|slot| Some((slot, state.server(slot).running()?.resize.as_ref()?)));

    // A resize that has begun comes first, and the leader last.
    let leader = state.leader();
    let (slot, resize) = resizes
        .min_by_key(|(slot, resize)| (**resize == Resize::Due, *slot == leader.slot))
        .ok_or(Skip("no server is due for a resize in place"))?;
    if state.rollouts.pauses(Role::Servers, &slot.name) {
        return Ok(PAUSED_UPDATE);
    }
    let server = slot.name.clone();
    Ok(match resize {
        Resize::Due => Step::Resize { server },
        Resize::Pending(reason) => Step::Wait(Waiting::Resize {
            server,
            reason: reason.clone(),
        }),
    })
}

/// Restarts a server that differs from its target. The leader transfers its leadership first.
///
/// During a rollout, only the server whose turn it is differs from its target. After a rollback or a revert, several may.
pub(super) fn roll(state: &Healthy<'_>) -> Decision {
    // Order: first an unready server, even if it is the leader, because it uses up the disruption budget. Then the server on
    // which the change has failed. Otherwise the leader comes last.
    let leader = state.leader();
    let failed = state.rollouts.failure().map(|failure| &failure.agent);
    let order = |slot: &&Slot| {
        let is_ready = !state.server(slot).is(|running| running.unready);
        (is_ready, failed != Some(&slot.name), *slot == leader.slot)
    };
    let all = state.wanted().rev();
    let slot = all.filter(|slot| outdated(state, slot)).min_by_key(order);
    let slot = slot.ok_or(Skip("no server is due for a restart"))?;

    if state.rollouts.withholds_restart(Role::Servers, &slot.name) {
        return Err(Skip("the spec has not passed its check"));
    }
    if state.rollouts.pauses(Role::Servers, &slot.name) {
        return Ok(PAUSED_UPDATE);
    }

    let step = match state.replace(slot) {
        Ok(step) => step,
        Err(why) => return Ok(Step::Wait(Waiting::Unsafe(why))),
    };
    if leader.slot == slot && state.voters() > 1 && !state.observed.transfer_refused {
        return transfer_leadership(state, leader);
    }
    Ok(step)
}

/// Sets autopilot's `MinQuorum`, so that autopilot does not remove servers below a majority of the desired number. This only
/// matters once servers are lost, so the other changes come first.
pub(super) fn set_min_quorum(state: &Healthy<'_>) -> Decision {
    let leader = state.leader();
    let set = leader.answers.min_quorum;
    let set = set.ok_or(Skip("the leader has not reported its MinQuorum"))?;
    if set == state.desired.min_quorum {
        return Err(Skip("MinQuorum matches the spec"));
    }
    Ok(Step::SetMinQuorum {
        leader: leader.slot.name.clone(),
        servers: state.desired.min_quorum,
    })
}

/// Reports a voter that is not a server of this resource. The operator does not remove it, because only an administrator knows
/// why it was joined.
pub(super) fn report_unknown_voter(state: &ClusterState<'_>) -> Decision {
    let is_unknown = |peer: &&Peer| peer.voter && state.slot_of(peer).is_none();
    let voter = state.configuration().iter().find(is_unknown);
    let voter = voter.ok_or(Skip("every voter is a server of this resource"))?;
    let name = voter.name.clone();
    let address = voter.address.clone();
    Ok(Step::Stalled(Stall::UnknownVoter { name, address }))
}

/// Transfers the leadership to the caught-up server with the lowest ordinal, because a rollout replaces that server last.
pub(super) fn transfer_leadership(state: &ClusterState<'_>, leader: Leader<'_>) -> Decision {
    let (next, answers) = state
        .wanted()
        .filter(|slot| *slot != leader.slot && state.caught_up(slot))
        .find_map(|slot| Some((slot, state.server(slot).answers.as_ref()?)))
        .ok_or(Skip("no caught-up server can take over from the leader"))?;
    Ok(Step::TransferLeader {
        from: leader.slot.name.clone(),
        to: next.name.clone(),
        to_id: answers.node_id.clone(),
    })
}
