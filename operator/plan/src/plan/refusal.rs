//! Feeds the refusal of a step back into the observation. The planner then runs again, so that the refused step does not block
//! the others.

use serde::Deserialize;

use super::Step;
use crate::observe::{ImageCheckState, Observed};

/// An error that keeps a step from being carried out. It need not be permanent: a quota or a webhook may accept a later attempt.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Refusal {
    /// The error.
    pub error: String,
    /// The kind of objects that cannot be applied, if an object is the cause.
    #[serde(default)]
    pub objects: Option<RefusedObjects>,
    /// Whether an agent answered with 403.
    #[serde(default)]
    pub is_forbidden: bool,
    /// Whether an agent answered with 500, as it does for an invalid configuration.
    #[serde(default)]
    pub is_agent_error: bool,
}

/// Which Kubernetes objects cannot be applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RefusedObjects {
    /// At least one of the objects is needed to start servers.
    OfServers,
    /// None of the objects is needed to start servers.
    Others,
}

/// Maximum number of steps planned from one observation: the first step, and one after each of the six kinds of refusal.
pub const STEPS_PER_OBSERVATION_MAX: usize = 7;

/// Returns the observation with the refusal of `step` added, so that the planner chooses another step. None if no other step can
/// take its place.
pub fn after_refusal(observed: &Observed, step: &Step, refusal: &Refusal) -> Option<Observed> {
    let mut next = observed.clone();
    match (step, refusal.objects) {
        (Step::StartClients(_) | Step::StopClient { .. }, Some(_)) => next.clients_refused = true,
        (Step::CheckImage { .. } | Step::CheckConfig { .. }, _) => {
            next.image_check.as_mut()?.state = ImageCheckState::Blocked(refusal.error.clone());
        }
        // A check that cannot run must not block the rollback.
        (Step::CheckRollback { role }, Some(_)) => {
            next.rollout.workloads.get_mut(role)?.rollback_check = None;
        }
        // If Kubernetes refuses to resize one server, it will refuse for all, so restart them instead.
        (Step::Resize { .. }, Some(RefusedObjects::Others)) => next.resize_refused = true,
        (Step::TransferLeader { .. }, _) if refusal.is_forbidden && !observed.transfer_refused => {
            next.transfer_refused = true
        }
        (Step::Reload { agents }, _) if refusal.is_agent_error => {
            let errors = &mut next.rollout.reload_errors;
            let known = errors.insert(agents.first()?.clone(), refusal.error.clone());
            if known.is_some() {
                return None;
            }
        }
        _ => return None,
    }
    Some(next)
}
