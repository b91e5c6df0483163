//! When a resource is `Ready`, `Reconciling` or `Stalled`. A `ConsulCluster` follows the same rule with its own deadlines.
//!
//! Helm and Flux treat `Stalled` as final. So it is only set if user action is certainly needed, or after a deadline.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::crd::condition::{self, State};

/// How long a resource may be [blocked](Readiness::Blocked) before it is stalled.
pub const DEADLINE: SignedDuration = SignedDuration::from_mins(10);

/// The readiness of a resource, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Readiness {
    /// The resource matches its spec.
    Ready,
    /// Work is in progress, or the resource waits for another one that reports its own problems. There is no deadline.
    Waiting,
    /// A dependency is missing or a conflict exists. This may resolve by itself, because a chart's objects arrive in any order.
    Blocked,
    /// The resource cannot make progress without user action.
    Stalled,
}

impl Readiness {
    /// The conditions `Ready`, `Reconciling` and `Stalled`, in this order.
    ///
    /// The [`DEADLINE`] restarts whenever the reason or the generation changes. Its start is stored as the transition time of
    /// `Reconciling`, so it survives a restart of the operator.
    pub fn conditions(
        self,
        reason: &str,
        message: &str,
        before: &[Condition],
        generation: Option<i64>,
        now: Timestamp,
    ) -> Vec<Condition> {
        let conditions = |state: State| {
            condition::with_reason(state.conditions(), reason, message, before, generation, now)
        };
        match self {
            Readiness::Ready => return conditions(State::Ready),
            Readiness::Waiting => return conditions(State::Reconciling),
            Readiness::Stalled => return conditions(State::Stalled),
            Readiness::Blocked => {}
        }

        let with_same_cause = |name: &str| {
            before.iter().find(|old| {
                old.type_ == name
                    && old.status == "True"
                    && old.reason == reason
                    && old.observed_generation == generation
            })
        };
        let since =
            with_same_cause(condition::RECONCILING).map_or(now, |old| old.last_transition_time.0);
        let deadline = since.checked_add(DEADLINE).unwrap_or(since);
        if now >= deadline || with_same_cause(condition::STALLED).is_some() {
            return conditions(State::Stalled);
        }

        let mut blocked = conditions(State::Reconciling);
        if let Some(reconciling) = blocked.iter_mut().find(|new| new.status == "True") {
            let deadline = deadline.strftime("%Y-%m-%dT%H:%M:%SZ");
            reconciling.message = format!("{message}; retrying, with a deadline of {deadline}");
            reconciling.last_transition_time = Time(since);
        }
        blocked
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minute(number: i64) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_mins(number)
    }

    fn blocked(reason: &str, before: &[Condition], generation: i64, at: i64) -> Vec<Condition> {
        Readiness::Blocked.conditions(reason, "missing", before, Some(generation), minute(at))
    }

    fn is_stalled(conditions: &[Condition]) -> bool {
        condition::is_true(conditions, condition::STALLED)
    }

    #[test]
    fn a_blocked_resource_stalls_at_its_deadline() {
        let first = blocked("Refused", &[], 1, 0);
        assert!(!is_stalled(&first));
        assert_eq!(
            first[1].message,
            "missing; retrying, with a deadline of 1970-01-01T00:10:00Z"
        );
        assert_eq!(blocked("Refused", &first, 1, 9), first);

        let overdue = blocked("Refused", &first, 1, 10);
        assert!(is_stalled(&overdue));
        assert_eq!(blocked("Refused", &overdue, 1, 11), overdue);
    }

    #[test]
    fn stall_deadline_restarts_when_the_reason_or_the_generation_changes() {
        let waiting = Readiness::Waiting.conditions("NotFormed", "", &[], Some(1), minute(0));
        let first = blocked("Refused", &waiting, 1, 30);
        assert!(!is_stalled(&blocked("Refused", &first, 1, 39)));

        let overdue = blocked("Refused", &first, 1, 40);
        assert!(is_stalled(&overdue));
        assert!(!is_stalled(&blocked("Refused", &overdue, 2, 41)));
    }
}
