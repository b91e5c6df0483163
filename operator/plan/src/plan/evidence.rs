//! Distinguishes stalls that certainly need manual intervention from those that may resolve on their own.
//!
//! Helm and Flux treat `Stalled` as terminal. A stall that may resolve is therefore reported as a wait first, and `overdue` turns
//! it into a stall after `updatePolicy.progressDeadlineSeconds`.

use super::{Stall, Step, Waiting};
use crate::observe::{Agent, CopyState, Observed};

impl Stall {
    /// Whether this stall certainly needs manual intervention.
    pub(super) fn is_evidence(&self, observed: &Observed) -> bool {
        match self {
            // A missing node, image, volume or Secret may still appear, but a crash loop does not resolve itself.
            Stall::Stuck { agent, .. } => observed.agent(agent).is_some_and(Agent::is_broken),
            // A missing Secret may still appear. A failed Job has already used up its retries.
            Stall::CopyFailed { .. } => !matches!(observed.copy, CopyState::Blocked(_)),
            // Often temporary: nodes reboot or get replaced, and webhooks, quotas and the API server recover.
            Stall::NodeLost { .. } | Stall::RequestFailed { .. } => false,
            // Lost nodes may return, but this is an outage, so the recovery is offered at once.
            Stall::QuorumLost { .. } => true,
            // The replacement of a volume deletes the claim just before the pod.
            Stall::ClaimDeleted { .. } => false,
            // The deadline has already passed.
            Stall::Overdue { .. } | Stall::WithoutEffect { .. } => true,
            Stall::DataLost { .. }
            | Stall::DataBeyondSpec { .. }
            | Stall::ReservedElsewhere { .. }
            | Stall::ForeignVolumes { .. }
            | Stall::LastCopy { .. }
            | Stall::DataInUse { .. }
            | Stall::OtherCluster { .. }
            | Stall::UnknownVoter { .. }
            | Stall::UpgradeRequired { .. }
            | Stall::ImageRefused { .. }
            | Stall::ConfigRefused { .. }
            | Stall::RolledBack(_)
            | Stall::NotRolledBack { .. }
            | Stall::SnapshotFailed { .. }
            | Stall::Abandoned { .. }
            | Stall::Refused { .. }
            | Stall::StartFails { .. } => true,
        }
    }
}

impl Step {
    /// Wraps a stall in a wait. The stall is only reported if the wait lasts for `updatePolicy.progressDeadlineSeconds`.
    pub fn blocked(stall: Stall) -> Step {
        Step::Wait(Waiting::Blocked(Box::new(stall)))
    }
}

/// Turns a stall that may resolve on its own into a wait with a deadline.
pub(super) fn wait_without_evidence(step: Step, observed: &Observed) -> Step {
    match step {
        Step::Stalled(stall) if !stall.is_evidence(observed) => Step::blocked(stall),
        other => other,
    }
}
