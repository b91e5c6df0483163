//! `spec.hibernate`: stops all agents, and later brings the same cluster back.
//!
//! Clients stop first, because they leave, and that has to be written to the catalog. Then all
//! servers stop at once, without leaving. This loses no acknowledged write, in whatever order their
//! processes end: such a write is on the disks of a majority of the voters, no disk is deleted, and
//! the voters stay the same. Any majority that starts again therefore has a server with the write,
//! and only such a server can be elected. To stop one server after another would not be safer: while
//! a quorum is left, its leader may remove the stopped servers as dead ones.
//!
//! The record of the stopped servers ([`Hibernation`]) is written together with the stop. While it
//! exists, the spec only matters for the decision to sleep or to wake: the servers come back in the
//! number and with the configuration that they had, and changes follow when their quorum is back.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::cluster_state::ClusterState;
use super::healthy::Healthy;
use super::{Desired, Slot, Step, Waiting, reload};
use crate::observe::{Agent, BootstrapState, Hibernation, Observed};

/// The desired state with the number of servers that were stopped, until they are back.
pub(super) fn as_before<'a>(desired: &'a Desired, observed: &Observed) -> Cow<'a, Desired> {
    match &observed.hibernation {
        Some(hibernation) => Cow::Owned(Desired {
            servers: hibernation.servers,
            ..desired.clone()
        }),
        None => Cow::Borrowed(desired),
    }
}

/// Leaves a cluster alone that is stopped or was never started, and completes a stop that has
/// begun. Before anything that would start or heal a server.
pub(super) fn stay_hibernated(state: &ClusterState<'_>) -> Option<Step> {
    if !state.desired.hibernate {
        return None;
    }
    if let Some(step) = stop(state, state.desired.servers) {
        return state.observed.hibernation.is_some().then_some(step);
    }
    let has_data = state.servers().any(Agent::has_state);
    let formed = matches!(state.observed.bootstrap, BootstrapState::Done(_));
    // A cluster that lost all its data is reported like one that is awake.
    (has_data || !formed).then_some(Step::Hibernated { formed: has_data })
}

/// Stops a cluster that is whole: every stage before this one has found nothing to do, so all
/// servers are caught-up voters with the current configuration, and the bootstrap is over.
///
/// That includes settings that need no restart. Servers that refuse one go on with the former one,
/// but none of them would start again.
pub(super) fn begin(state: &Healthy<'_>) -> Option<Step> {
    // A failed change is reported instead, because the clients would wake with it.
    if !state.desired.hibernate || state.rollouts.failure().is_some() {
        return None;
    }
    if let Some(step) = reload::reload_server(state) {
        return Some(step);
    }
    if let Some(backup) = &state.observed.backup {
        return Some(Step::Wait(Waiting::Backup(backup.clone())));
    }
    let runs = |slot: &Slot| state.server(slot).running().is_some();
    let last = state.slots().iter().rposition(runs)?;
    stop(state, last + 1)
}

/// Ends the hibernation when the servers are back, so that changes of the spec are taken up, one
/// server at a time.
///
/// A server that cannot start does not hold this up while the others have a leader. Without a
/// leader, the configuration that the servers were stopped with may be the cause, for example an
/// image that no longer exists. It is given up if the spec was changed after they were started.
pub(super) fn end(state: &ClusterState<'_>) -> Option<Step> {
    let hibernation = state.observed.hibernation.as_ref()?;
    let stuck = |slot: &Slot| state.stuck(slot).is_some();
    // Servers that can start were started by an earlier stage.
    let back = |slot: &Slot| {
        state.caught_up(slot) || stuck(slot) || state.server(slot).running().is_none()
    };
    let changed = is_changed(hibernation, state.desired);
    let wanted = state.desired.wanted();
    let ends = match state.leader {
        Some(_) => changed || wanted.iter().all(back),
        None => changed && wanted.iter().any(stuck),
    };
    ends.then_some(Step::EndHibernation)
}

/// Whether servers are replaced because their configuration differs from the spec. Not while they
/// come back with the one that they were stopped with.
pub(super) fn takes_changes(state: &ClusterState<'_>) -> bool {
    let hibernation = state.observed.hibernation.as_ref();
    hibernation.is_none_or(|hibernation| is_changed(hibernation, state.desired))
}

/// Whether the spec was changed after the servers were started again.
fn is_changed(hibernation: &Hibernation, desired: &Desired) -> bool {
    let woken = hibernation.woken_revision.as_ref();
    woken.is_some_and(|revision| *revision != desired.full_revision())
}

/// Stops the clients, then the servers. None if nothing runs.
fn stop(state: &ClusterState<'_>, servers: usize) -> Option<Step> {
    stop_all(&state.observed.clients, Step::StopClients)
        .or_else(|| stop_all(&state.observed.servers, Step::Hibernate { servers }))
}

/// The step, until all of these agents were told to stop, then the wait for their end.
fn stop_all(agents: &BTreeMap<String, Agent>, step: Step) -> Option<Step> {
    let mut stopping = None;
    for (name, agent) in agents {
        match agent.running() {
            Some(running) if running.stopping => stopping = Some(name),
            Some(_) => return Some(step),
            None => {}
        }
    }
    stopping.map(|name| Step::Wait(Waiting::Hibernation(name.clone())))
}
