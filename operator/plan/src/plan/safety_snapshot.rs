//! A snapshot is taken before the first server changes to another image or is removed.

use super::healthy::Healthy;
use super::rollout::Role;
use super::stage::{Decision, Skip};
use super::{Stall, Step, Waiting, reconfigure, reload};
use crate::observe::{Agent, SafetySnapshot, SafetySnapshotState};

/// Takes the snapshot just before the first step of the change, after all repairs and after `updatePolicy.pauseBefore`. Taking it
/// this late means that it misses the fewest writes.
pub(super) fn take(state: &Healthy<'_>) -> Decision {
    let SafetySnapshot {
        name,
        state: progress,
    } = state
        .observed
        .safety_snapshot
        .clone()
        .ok_or(Skip("no snapshot is needed"))?;
    if !state.bootstrapped() {
        return Err(Skip(
            "the bootstrap is not complete, or a server has yet to rejoin",
        ));
    }
    if !begins_change(state) {
        return Err(Skip("no update or removal of a healthy server is next"));
    }

    let held = match progress {
        SafetySnapshotState::Due => return Ok(Step::TakeSnapshot { name }),
        SafetySnapshotState::Running(problem) => Step::Wait(Waiting::Snapshot { name, problem }),
        SafetySnapshotState::Failed(error) => Step::Stalled(Stall::SnapshotFailed { name, error }),
    };
    // Resizes and reloads need not wait. They stop no server, and the snapshot may only succeed once the servers have more
    // memory.
    let harmless = reconfigure::resize(state).or_else(|_| reload::reload(state));
    Ok(harmless.unwrap_or(held))
}

/// Whether the next step acts on a healthy server. Removing a dead or unresponsive server is a repair, not a change.
fn begins_change(state: &Healthy<'_>) -> bool {
    let roll = if state.rollouts.is_rolled_back(Role::Servers) {
        None
    } else {
        reconfigure::roll(state).ok()
    };
    let next = reconfigure::scale_down(state).ok().or(roll);
    let acts = !matches!(
        next,
        None | Some(Step::Wait(_) | Step::Stalled(_) | Step::ForgetServer { .. })
    );
    acts && !state.servers().any(Agent::is_silent)
}
