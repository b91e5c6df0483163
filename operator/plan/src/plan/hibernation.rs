//! `spec.hibernate`: stops all agents, and later brings the same cluster back.
//!
//! Clients stop first, because they leave, and that has to be written to the catalog. Then all
//! servers stop at once, without leaving. This loses no acknowledged write, in whatever order their
//! processes end: such a write is on the disks of a majority of the voters, no disk is deleted, and
//! the voters stay the same. Any majority that starts again therefore has a server with the write,
//! and only such a server can be elected. To stop one server after another would not be safer: while
//! a quorum is left, its leader may remove the stopped servers as dead ones.
//!
//! The [`Hibernation`] record is written atomically with stopping the servers. While it exists, the spec only decides whether to
//! hibernate or to resume: the servers resume with their previous number and configuration, and other changes are applied once
//! they have a quorum.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::cluster_state::ClusterState;
use super::healthy::Healthy;
use super::stage::{Decision, Skip};
use super::{Desired, Slot, Step, Waiting, reload};
use crate::observe::{Agent, BootstrapState, Hibernation, Observed};

/// The desired state, with the server count frozen at its recorded value during a hibernation.
pub(super) fn as_before<'a>(desired: &'a Desired, observed: &Observed) -> Cow<'a, Desired> {
    match &observed.hibernation {
        Some(hibernation) => Cow::Owned(Desired {
            servers: hibernation.servers,
            ..desired.clone()
        }),
        None => Cow::Borrowed(desired),
    }
}

/// Keeps a stopped or never started cluster stopped, and completes a stop that is in progress. Must precede every stage that
/// starts or heals a server.
pub(super) fn stay_hibernated(state: &ClusterState<'_>) -> Decision {
    if !state.desired.hibernate {
        return Err(Skip("spec.hibernate is not set"));
    }
    if let Some(step) = stop(state, state.desired.servers) {
        if state.observed.hibernation.is_none() {
            return Err(Skip("the hibernation has not begun"));
        }
        return Ok(step);
    }
    let has_data = state.servers().any(Agent::has_state);
    let formed = matches!(state.observed.bootstrap, BootstrapState::Done(_));
    // If the cluster has lost all its data, let the later stages report that as usual.
    if formed && !has_data {
        return Err(Skip("the cluster has lost all its data"));
    }
    Ok(Step::Hibernated { formed: has_data })
}

/// Stops a healthy cluster. No earlier stage had anything to do, so all servers are caught-up voters with the current
/// configuration, and the bootstrap is complete.
///
/// Reloadable settings are applied first. A running server that rejects a setting keeps the old value, but no server would start
/// with the new one.
pub(super) fn begin(state: &Healthy<'_>) -> Decision {
    if !state.desired.hibernate {
        return Err(Skip("spec.hibernate is not set"));
    }
    // Report a failed change instead of hibernating, because the clients would resume with that change.
    if state.rollouts.failure().is_some() {
        return Err(Skip("a change has failed"));
    }
    if let Some(step) = reload::reload_server(state) {
        return Ok(step);
    }
    if let Some(backup) = &state.observed.backup {
        return Ok(Step::Wait(Waiting::Backup(backup.clone())));
    }
    let runs = |slot: &Slot| state.server(slot).running().is_some();
    let last = state.slots().iter().rposition(runs);
    let step = last.and_then(|last| stop(state, last + 1));
    step.ok_or(Skip("no server is running"))
}

/// Ends the hibernation once the servers have resumed, so that spec changes are rolled out again, one server at a time.
///
/// A server that cannot start does not delay this if the others have a leader. Without a leader, the frozen configuration may be
/// the cause, for example an image that no longer exists. The hibernation then ends if the spec was changed after the servers
/// were started.
pub(super) fn end(state: &ClusterState<'_>) -> Decision {
    let hibernation = state.observed.hibernation.as_ref();
    let hibernation = hibernation.ok_or(Skip("the cluster is not resuming from a hibernation"))?;
    let stuck = |slot: &Slot| state.stuck(slot).is_some();
    // A server that is not running need not be waited for: an earlier stage would have started it if that were possible.
    let back = |slot: &Slot| {
        state.caught_up(slot) || stuck(slot) || state.server(slot).running().is_none()
    };
    let changed = is_changed(hibernation, state.desired);
    let wanted = state.desired.wanted();
    let ends = match state.leader {
        Some(_) => changed || wanted.iter().all(back),
        None => changed && wanted.iter().any(stuck),
    };
    if !ends {
        return Err(Skip("the servers have not all resumed yet"));
    }
    Ok(Step::EndHibernation)
}

/// Whether servers with an outdated configuration may be replaced now. False while they resume from a hibernation with their
/// previous configuration.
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

/// Returns `step` until all of these agents are stopping, then waits for them to exit.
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
