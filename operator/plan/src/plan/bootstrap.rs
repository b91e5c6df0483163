//! The manual bootstrap: form the cluster with one server, start the others, then restart the first
//! one without `-bootstrap`.

use super::cluster_state::{ClusterState, startable};
use super::heal::start_fails;
use super::reconfigure::{cannot_stop, outdated, paused};
use super::stage::{Decision, NO_LEADER, Skip};

use super::healthy::Healthy;
use super::{Launch, Slot, Stall, Step, Waiting};
use crate::observe::{Agent, BootstrapState};
use operator_api::crd::PauseBefore;

/// Step 1: start one server with `-bootstrap`, only if no server has data of a cluster.
pub(super) fn start_first_server(state: &ClusterState<'_>) -> Decision {
    if state.servers().any(Agent::has_state) {
        return Err(Skip("a server has the data of a cluster"));
    }
    if let BootstrapState::Done(cluster) = &state.observed.bootstrap {
        return Ok(Step::Stalled(Stall::DataLost { cluster: *cluster }));
    }

    // A running server that does not respond may already be in a cluster.
    for slot in state.slots() {
        let agent = state.server(slot);
        if state.stopping(agent, slot) {
            return Ok(Step::Wait(Waiting::Exit(slot.name.clone())));
        }
        if let Some(start_problem) = state.stuck(slot) {
            // The server has no data to lose, and may start with the current configuration.
            return Ok(if outdated(state, slot) {
                Step::StopUnformed {
                    server: slot.name.clone(),
                }
            } else {
                Step::Stalled(Stall::Stuck {
                    agent: slot.name.clone(),
                    error: start_problem.to_owned(),
                })
            });
        }
        if agent.is_silent() {
            return Ok(Step::Wait(Waiting::Answer(slot.name.clone())));
        }
    }

    if state.flagged().is_some() {
        return Ok(Step::Wait(Waiting::Leader));
    }
    let BootstrapState::Reserved(reserved) = &state.observed.bootstrap else {
        let first = state
            .wanted()
            .next()
            .ok_or(Skip("the spec has no servers"))?;
        let server = first.name.clone();
        return Ok(Step::Reserve { server });
    };
    let Some(first) = state.slot(reserved) else {
        return Ok(Step::Stalled(Stall::ReservedElsewhere {
            reserved: reserved.clone(),
        }));
    };

    let agent = state.server(first);
    if agent.running().is_some() {
        return Ok(Step::StopUnformed {
            server: first.name.clone(),
        });
    }
    if !startable(agent) {
        return start_fails(agent, first).ok_or(Skip("the reserved server cannot be started"));
    }
    Ok(Step::StartFirst(Launch {
        bootstrap: true,
        ..state.launch(first, true)
    }))
}

/// Records the cluster ID before anything else depends on it.
pub(super) fn record_cluster_id(state: &ClusterState<'_>) -> Decision {
    let cluster = state
        .cluster
        .ok_or(Skip("no server reports a cluster ID"))?;
    match state.observed.bootstrap {
        BootstrapState::Done(_) => Err(Skip("the cluster ID is already recorded")),
        BootstrapState::Open | BootstrapState::Reserved(_) => {
            state.leader.ok_or(NO_LEADER)?;
            Ok(Step::Record { cluster })
        }
    }
}

/// Step 2: start all other servers, without `-bootstrap`, as soon as the first one leads.
pub(super) fn start_other_servers(state: &ClusterState<'_>) -> Decision {
    let leader = state.leader.ok_or(NO_LEADER)?;
    if !state.server(leader.slot).flagged() {
        return Err(Skip("the leader does not run with -bootstrap"));
    }
    let missing = |slot: &&Slot| startable(state.server(slot)) && state.peer(slot).is_none();
    let launches: Vec<_> = state
        .wanted()
        .filter(missing)
        .map(|slot| state.launch(slot, true))
        .collect();
    if launches.is_empty() {
        return Err(Skip("no new server can be started"));
    }
    Ok(Step::StartServers(launches))
}

/// Step 5: restart the first server without `-bootstrap` once all others are caught-up voters.
pub(super) fn restart_first_server(state: &Healthy<'_>) -> Decision {
    let wanted = state.desired.wanted();
    let flagged = wanted.iter().find(|slot| state.server(slot).flagged());
    let flagged = flagged.ok_or(Skip("no server of the spec runs with -bootstrap"))?;
    if let Some(missing) = wanted.iter().find(|slot| !state.caught_up(slot)) {
        let have = wanted.iter().filter(|slot| state.votes(slot)).count();
        let missing = missing.name.clone();
        return Ok(Step::Wait(Waiting::Voters {
            have,
            want: wanted.len(),
            missing,
        }));
    }
    if let Some(wait) = paused(state, PauseBefore::Rotating) {
        return Ok(wait);
    }
    let restart = state.restart_first(flagged);
    Ok(restart.unwrap_or_else(|why| cannot_stop(state, flagged, why)))
}

/// Step 6: wait until no gossip member has the tag `bootstrap`.
pub(super) fn await_tag_removal(state: &ClusterState<'_>) -> Decision {
    let wait = state.wanted().find_map(|slot| {
        let member = state.tagged(state.server(slot).answers.as_ref()?)?;
        Some(Step::Wait(Waiting::FlagInGossip {
            server: member.name.clone(),
            seen_by: slot.name.clone(),
        }))
    });
    wait.ok_or(Skip("no server sees the bootstrap tag in gossip"))
}
