//! `spec.bootstrap.from`: copies the data of another cluster into a new one, once.

use super::cluster_state::ClusterState;
use super::{Stall, Step, Waiting};
use crate::observe::CopyState;

/// Starts the copy or reports its state. This is the last stage, for two reasons: the data is only written once the cluster is
/// complete, and a failing copy blocks nothing but readiness.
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
