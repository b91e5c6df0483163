//! What a step that cannot be carried out says about the cluster. The planner is then asked again,
//! so that the other steps need not wait for this one.

use serde::Deserialize;

use super::Step;
use crate::observe::{ImageCheckState, Observed};

/// Why a step cannot be carried out until somebody changes something.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Refusal {
    /// The error.
    pub error: String,
    /// What cannot be applied, if an object is the cause.
    #[serde(default)]
    pub objects: Option<RefusedObjects>,
    /// Whether an agent answered with 403.
    #[serde(default)]
    pub is_forbidden: bool,
    /// Whether an agent answered with 500, as it does for an invalid configuration.
    #[serde(default)]
    pub is_agent_error: bool,
}

/// The Kubernetes objects that cannot be applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RefusedObjects {
    /// Among them are some that servers need for a start.
    OfServers,
    /// Servers can start without them.
    Others,
}

/// Most steps that are planned from one observation: the first one, and one after each of the six
/// kinds of refusal.
pub const STEPS_PER_OBSERVATION_MAX: usize = 7;

/// A new observation that includes the refusal of `step`. None if no other step can take its place.
pub fn after_refusal(observed: &Observed, step: &Step, refusal: &Refusal) -> Option<Observed> {
    let mut next = observed.clone();
    match (step, refusal.objects) {
        (Step::StartClients(_) | Step::StopClient { .. }, Some(_)) => next.clients_refused = true,
        (Step::CheckImage { .. } | Step::CheckConfig { .. }, _) => {
            next.image_check.as_mut()?.state = ImageCheckState::Blocked(refusal.error.clone());
        }
        // A check that cannot run holds up no rollback.
        (Step::CheckRollback { role }, Some(_)) => {
            next.rollout.workloads.get_mut(role)?.rollback_check = None;
        }
        // What Kubernetes refuses for one server, it refuses for all. They restart instead.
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
