//! Tells the stalls that prove that a person must act from those that can end by themselves.
//!
//! Helm and Flux take `Stalled` as final. So a stall without evidence is a wait at first, and `overdue` reports it
//! when `updatePolicy.progressDeadlineSeconds` have passed.

use super::{Stall, Step, Waiting};
use crate::observe::{Agent, CopyState, Observed};

impl Stall {
    /// Whether nothing improves without a person.
    pub(super) fn is_evidence(&self, observed: &Observed) -> bool {
        match self {
            // A node, an image, a volume or a Secret may be late. A crash loop does not end.
            Stall::Stuck { agent, .. } => observed.agent(agent).is_some_and(Agent::is_broken),
            // A Secret may be late. A Job only fails after several attempts.
            Stall::CopyFailed { .. } => !matches!(observed.copy, CopyState::Blocked(_)),
            // Nodes reboot and are replaced. Webhooks, quotas and the API server recover.
            Stall::NodeLost { .. } | Stall::RequestFailed { .. } => false,
            // Lost nodes may return, but this is an outage, so the recovery is offered at once.
            Stall::QuorumLost { .. } => true,
            // The deadline has already passed.
            Stall::Overdue { .. } | Stall::WithoutEffect { .. } => true,
            Stall::DataLost { .. }
            | Stall::DataBeyondSpec { .. }
            | Stall::ReservedElsewhere { .. }
            | Stall::ForeignVolumes { .. }
            | Stall::DataInUse { .. }
            | Stall::OtherCluster { .. }
            | Stall::UnknownVoter { .. }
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
    /// The wait that becomes this stall if it lasts for `updatePolicy.progressDeadlineSeconds`.
    pub fn blocked(stall: Stall) -> Step {
        Step::Wait(Waiting::Blocked(Box::new(stall)))
    }
}

/// Replaces a stall without evidence by the wait for its deadline.
pub(super) fn wait_without_evidence(step: Step, observed: &Observed) -> Step {
    match step {
        Step::Stalled(stall) if !stall.is_evidence(observed) => Step::blocked(stall),
        other => other,
    }
}
