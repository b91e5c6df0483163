//! Step 7 of the manual bootstrap: starts the clients, and keeps them joined and up to date.

use uuid::Uuid;

use super::cluster_state::{ClusterState, startable};
use super::healthy::Healthy;
use super::reconfigure::PAUSED_UPDATE;
use super::rollout::{self, Role, State, check};
use super::stage::{Decision, NO_LEADER, Skip};
use super::{Slot, Stall, Step, Waiting, reload};
use crate::observe::Answers;

/// Starts missing clients, joins them, and stops those that are no longer in the spec. Does nothing from the request to hibernate
/// until the servers have resumed.
pub(super) fn start_and_join(state: &ClusterState<'_>) -> Decision {
    let hibernates = state.desired.hibernate || state.observed.hibernation.is_some();
    if hibernates {
        return Err(Skip("the cluster is hibernating or resuming"));
    }
    let leader = state.leader.ok_or(NO_LEADER)?;
    if !state.bootstrapped() {
        return Err(Skip(
            "the bootstrap is not complete, or a server has yet to rejoin",
        ));
    }

    let slots = &state.desired.client_slots;
    let gone = slots.iter().filter(|slot| startable(state.client(slot)));
    let launches: Vec<_> = gone.map(|slot| state.launch(slot, false)).collect();
    if !launches.is_empty() {
        return Ok(Step::StartClients(launches));
    }

    let apart = |slot: &&Slot| {
        let agent = state.client(slot);
        // Compare the cluster ID too, because the servers of a previous cluster may have had the same names.
        let apart = |answers: &Answers| {
            !answers.sees_alive(&leader.slot.name) || is_of_other_cluster(answers, state.cluster)
        };
        agent.running().is_some()
            && !state.stopping(agent, slot)
            && agent.answers.as_ref().is_some_and(apart)
    };
    if let Some(slot) = slots.iter().find(apart) {
        let answers = state.client(slot).answers.as_ref();
        if answers.is_some_and(|answers| is_of_other_cluster(answers, state.cluster)) {
            // A client cannot change clusters without leaving, so restart it.
            return Ok(Step::stop_client(slot));
        }
        let to = leader.slot.name.clone();
        let address = leader.slot.address.clone();
        return Ok(Step::Join {
            agent: slot.name.clone(),
            to,
            address,
        });
    }

    let unwanted = state.observed.clients.iter().find(|(name, agent)| {
        agent.is(|running| !running.stopping) && !slots.iter().any(|slot| slot.name == **name)
    });
    let (name, _) = unwanted.ok_or(Skip("no client has to be started, joined or removed"))?;
    Ok(Step::StopClient {
        client: name.clone(),
    })
}

/// Whether a client belongs to another cluster.
fn is_of_other_cluster(answers: &Answers, cluster: Option<Uuid>) -> bool {
    answers.cluster.is_some() && answers.cluster != cluster
}

/// Waits until every client is a member, then restarts the outdated clients one at a time. Outdated clients that fail to start
/// are restarted first, because the current configuration may fix them.
pub(super) fn roll(state: &Healthy<'_>) -> Decision {
    if let Ok(wait) = rollout::report::await_verdict(state, Role::Clients) {
        return Ok(wait);
    }

    let slots = &state.desired.client_slots;
    let is_outdated = |slot: &&Slot| state.is_outdated(Role::Clients, &slot.name);
    let outdated: Vec<_> = slots.iter().filter(is_outdated).collect();
    let leader = state.leader();
    let is_broken = |slot: &&&Slot| {
        let agent = state.client(slot);
        let is_out = agent.answers.is_none() || !leader.answers.sees_alive(&slot.name);
        (agent.stuck().is_some() || (is_out && state.is_abandoned(Role::Clients, &slot.name)))
            && !state.stopping(agent, slot)
    };
    if let Some(slot) = outdated.iter().find(is_broken) {
        return Ok(Step::stop_client(slot));
    }

    // Do not wait if the rollout is stuck, because the client on which the change failed may never respond.
    if let State::Stuck { .. } = state.rollouts.state(Role::Clients) {
        return Err(Skip(
            "the change failed on a client and cannot be rolled back",
        ));
    }

    // Look for broken clients first, so that a client that is merely waiting does not hide them.
    for slot in slots {
        let agent = state.client(slot);
        if let Some(error) = agent.stuck()
            && agent.is_broken()
            && !state.stopping(agent, slot)
        {
            let stall = Stall::Stuck {
                agent: slot.name.clone(),
                error: error.to_owned(),
            };
            // Before reporting the stall, reload the other agents, and report a pending check, because the checked change may fix
            // the client.
            let step = reload::reload(state).or_else(|_| check::result(state));
            return Ok(step.unwrap_or(Step::Stalled(stall)));
        }
    }

    for slot in slots {
        let agent = state.client(slot);
        if let Some(step) = super::heal::start_fails(agent, slot) {
            return Ok(step);
        }
        if state.stopping(agent, slot) {
            return Ok(Step::Wait(Waiting::Exit(slot.name.clone())));
        }
        if agent.answers.is_none() {
            let client = slot.name.clone();
            return Ok(Step::Wait(match agent.stuck() {
                Some(error) => Waiting::Start {
                    client,
                    error: error.to_owned(),
                },
                None => Waiting::Answer(client),
            }));
        }
        if !leader.answers.sees_alive(&slot.name) {
            return Ok(Step::Wait(Waiting::Member(slot.name.clone())));
        }
    }

    let slot = outdated
        .first()
        .ok_or(Skip("no client differs from its target"))?;
    if state.rollouts.withholds_restart(Role::Clients, &slot.name) {
        return Err(Skip("the clients wait until the servers are updated"));
    }
    if state.rollouts.pauses(Role::Clients, &slot.name) {
        return Ok(PAUSED_UPDATE);
    }
    Ok(Step::stop_client(slot))
}
