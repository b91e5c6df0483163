//! `spec.bootstrap.from`: copies the data of another cluster into a new one, once.

use super::cluster_state::ClusterState;
use super::{Stall, Step, Waiting};
use crate::observe::CopyState;

/// Comes last: the data is written to a whole cluster, and a copy that cannot succeed holds up
/// nothing but the readiness.
pub(super) fn copy(state: &ClusterState<'_>) -> Option<Step> {
    let from = state.desired.copies_from.clone()?;
    state.leader?;
    match state.observed.copy.clone() {
        CopyState::Due => Some(Step::StartCopy { from }),
        CopyState::Running(problem) => Some(Step::Wait(Waiting::Copy { from, problem })),
        CopyState::Blocked(error) | CopyState::Failed(error) => {
            Some(Step::Stalled(Stall::CopyFailed { from, error }))
        }
        CopyState::Done => None,
    }
}
