//! The conditions of a resource, and the delay before its next reconcile.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;

use super::{Declared, ObjectKind};
use agent_acl::Rules;
use operator_api::crd::condition;
use operator_api::readiness::{DEADLINE, Readiness};
use operator_plan::problem::one_line;

/// Reconcile interval of a synced resource. Polling is needed because agents do not report changes.
const INTERVAL: Duration = Duration::from_secs(60);
/// First and maximum delay while a resource is reconciling. No watch reports that its dependency has arrived.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

/// Reason of the conditions if Consul or the API server refuses a request.
pub(super) const REFUSED: &str = "Refused";

/// State of a resource, with reason and message for its conditions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// The readiness of the resource.
    pub readiness: Readiness,
    /// Reason of the conditions.
    pub reason: &'static str,
    /// Message of the conditions.
    pub message: String,
}

impl Verdict {
    pub(super) fn new(
        readiness: Readiness,
        reason: &'static str,
        message: impl Into<String>,
    ) -> Self {
        Verdict {
            readiness,
            reason,
            message: message.into(),
        }
    }

    /// The verdict for an object that matches its spec. For a policy, the message names the rules that have no effect.
    pub(super) fn synced(declared: &Declared) -> Self {
        let mut message = "the object in Consul matches the spec".to_owned();
        if declared.kind == ObjectKind::Policy {
            let text = declared.content.body["Rules"].as_str().unwrap_or_default();
            let rules = Rules::parse(text).unwrap_or_default();
            let warnings: Vec<_> = rules.warnings().iter().map(ToString::to_string).collect();
            if !warnings.is_empty() {
                message = format!("{message}, but {}", one_line(&warnings.join("; ")));
            }
        }
        Self::new(Readiness::Ready, "Synced", message)
    }

    pub(super) fn waiting(reason: &'static str, message: impl Into<String>) -> Self {
        Self::new(Readiness::Waiting, reason, message)
    }

    pub(super) fn blocked(reason: &'static str, message: impl Into<String>) -> Self {
        Self::new(Readiness::Blocked, reason, message)
    }

    pub(super) fn stalled(reason: &'static str, message: impl Into<String>) -> Self {
        Self::new(Readiness::Stalled, reason, message)
    }
}

/// The conditions `Synced`, `Ready`, `Reconciling` and `Stalled`.
pub fn conditions(
    verdict: &Verdict,
    before: &[Condition],
    generation: i64,
    now: Timestamp,
) -> Vec<Condition> {
    let Verdict {
        readiness,
        reason,
        message,
    } = verdict;
    let generation = Some(generation);

    let synced = [(condition::SYNCED, *readiness == Readiness::Ready)];
    let mut all = condition::with_reason(synced, reason, message, before, generation, now);
    all.extend(readiness.conditions(reason, message, before, generation, now));
    all
}

/// The reason of the condition `Stalled`, if it is `True`.
pub fn stalled_reason(conditions: &[Condition]) -> Option<&str> {
    holding(conditions, condition::STALLED).map(|stalled| stalled.reason.as_str())
}

/// Time until the next reconcile. It is short while a deployment may be waiting for the resource.
pub fn requeue_delay(conditions: &[Condition], now: Timestamp) -> Duration {
    let Some(reconciling) = holding(conditions, condition::RECONCILING) else {
        return INTERVAL;
    };

    let waited = now.duration_since(reconciling.last_transition_time.0);
    if waited > DEADLINE {
        return INTERVAL;
    }
    let waited = Duration::try_from(waited).unwrap_or_default();
    waited.clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX)
}

fn holding<'a>(conditions: &'a [Condition], name: &str) -> Option<&'a Condition> {
    conditions
        .iter()
        .find(|found| found.type_ == name && found.status == "True")
}
