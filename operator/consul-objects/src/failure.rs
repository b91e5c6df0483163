//! Turns failed requests into verdicts for a resource.

use agent_acl::Rules;
use agent_entries as entries;

use super::verdict::REFUSED;
use super::{Declared, ObjectKind, Verdict};
use operator_api::crd::condition;
use operator_plan::problem::one_line;

/// Why a reconcile ended early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// Consul refused a request with this message.
    RefusedByConsul(String),
    /// The API server refused a request, for example because of a webhook or a quota.
    RefusedByKubernetes(String),
    /// An administrator has to correct the cluster or Kubernetes, as the message says.
    Misconfigured(String),
    /// Another client changed the object between the read and the write.
    ChangedMeanwhile,
}

/// What to do when no agent has served a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OutageReaction {
    /// Write this verdict to the status.
    Report(Verdict),
    /// Keep the status, and reconcile at the usual interval.
    Wait,
    /// Keep the status, and try again soon.
    Retry,
}

impl Failure {
    /// The verdict for the resource's conditions.
    pub fn verdict(self, declared: &Declared) -> Verdict {
        match self {
            Failure::RefusedByConsul(refusal) if is_invalid(declared) => {
                Verdict::stalled(REFUSED, refusal)
            }
            // The object may depend on another that does not exist yet, as a role depends on its policies.
            Failure::RefusedByConsul(refusal) => Verdict::blocked(REFUSED, refusal),
            Failure::RefusedByKubernetes(refusal) => {
                let message = format!("the API server rejected it: {}", one_line(&refusal));
                Verdict::blocked(REFUSED, message)
            }
            Failure::Misconfigured(message) => Verdict::stalled(REFUSED, message),
            Failure::ChangedMeanwhile => {
                let title = declared.title();
                let message = format!("the {title} was modified concurrently in Consul");
                Verdict::waiting("ChangedMeanwhile", message)
            }
        }
    }
}

/// Decides what to do when no agent has served a request.
pub fn react_to_outage(declared: &Declared, error: &str) -> OutageReaction {
    // The conditions must not go on describing an earlier spec.
    if declared.status.observed_generation != Some(declared.generation) {
        return OutageReaction::Report(Verdict::waiting("ClusterUnavailable", one_line(error)));
    }

    // Do not retry synced resources early, which would add load to agents that may be overloaded.
    let is_at_rest = condition::is_true(&declared.status.conditions, condition::SYNCED)
        && declared.content.expiration_ttl.is_none()
        && !declared.is_deleted;
    if is_at_rest {
        OutageReaction::Wait
    } else {
        OutageReaction::Retry
    }
}

/// Whether the object is invalid regardless of other objects in Consul. This only classifies a refusal and never prevents a
/// request, because the agents may be newer than the operator.
fn is_invalid(declared: &Declared) -> bool {
    let body = &declared.content.body;
    match declared.kind {
        ObjectKind::ConfigEntry => entries::read(body.clone()).is_err(),
        ObjectKind::Policy => {
            let rules = Rules::parse(body["Rules"].as_str().unwrap_or_default());
            !rules.is_ok_and(|rules| rules.refusal().is_none())
        }
        ObjectKind::Role | ObjectKind::Token | ObjectKind::AuthMethod => false,
    }
}
