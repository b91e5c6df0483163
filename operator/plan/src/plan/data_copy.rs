//! `spec.bootstrap.from`: copies the data of another cluster into a new one, once.

use super::cluster_state::ClusterState;
use super::stage::{Decision, NO_LEADER, Skip};
use super::{Stall, Step, Waiting};
use crate::observe::CopyState;

/// Starts the copy or reports its state. This stage follows all changes, for two reasons: the data is only written once the cluster is
/// complete, and a failing copy blocks nothing but readiness.
pub(super) fn copy(state: &ClusterState<'_>) -> Decision {
    let from = state.desired.copies_from.clone();
    let from = from.ok_or(Skip("spec.bootstrap.from is not set"))?;
    state.leader.ok_or(NO_LEADER)?;
    match state.observed.copy.clone() {
        CopyState::Due => Ok(Step::StartCopy { from }),
        CopyState::Running(problem) => Ok(Step::Wait(Waiting::Copy { from, problem })),
        CopyState::Blocked(error) | CopyState::Failed(error) => {
            Ok(Step::Stalled(Stall::CopyFailed { from, error }))
        }
        CopyState::Done => Err(Skip("the data has been copied")),
    }
}
