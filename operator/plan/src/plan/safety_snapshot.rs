//! A snapshot is taken before the first server changes to another image or is removed.

use super::healthy::Healthy;
use super::rollout::Role;
use super::{Stall, Step, Waiting, reconfigure, reload};
use crate::observe::{Agent, SafetySnapshot, SafetySnapshotState};

/// Replaces the step that would begin the change. The snapshot is therefore taken after every repair and after
/// `updatePolicy.pauseBefore`, when it misses the fewest writes.
pub(super) fn take(state: &Healthy<'_>) -> Option<Step> {
    let SafetySnapshot {
        name,
        state: progress,
    } = state.observed.safety_snapshot.clone()?;
    if !state.bootstrapped() || !begins_change(state) {
        return None;
    }
    let held = match progress {
        SafetySnapshotState::Due => return Some(Step::TakeSnapshot { name }),
        SafetySnapshotState::Running(problem) => Step::Wait(Waiting::Snapshot { name, problem }),
        SafetySnapshotState::Failed(error) => Step::Stalled(Stall::SnapshotFailed { name, error }),
    };
    // Resizes and reloads may proceed: they stop no server, and the snapshot may need more memory.
    let harmless = reconfigure::resize(state).or_else(|| reload::reload(state));
    Some(harmless.unwrap_or(held))
}

/// Whether the next step acts on a healthy server. Removing a dead or unresponsive server is a repair, not a change.
fn begins_change(state: &Healthy<'_>) -> bool {
    let roll = if state.rollouts.is_rolled_back(Role::Servers) {
        None
    } else {
        reconfigure::roll(state)
    };
    let next = reconfigure::scale_down(state).or(roll);
    let acts = !matches!(
        next,
        None | Some(Step::Wait(_) | Step::Stalled(_) | Step::ForgetServer { .. })
    );
    acts && !state.servers().any(Agent::is_silent)
}
