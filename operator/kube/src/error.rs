//! Errors of observations and steps, and their classification: whether to retry, to report, or to continue with other objects.
//! Pure.

use std::time::Duration;

use kube::core::Status;

use super::agents::AgentError;
use operator_plan::plan::{Outcome, Refusal, RefusedObjects, Stall, Step};
use operator_plan::problem::Problem;

/// Number of consecutive failures to reach the API server before they are reported. With backoff, this takes about 15 s.
const OUTAGE_FAILURES: u32 = 5;
/// Number of consecutive refused evictions before they are reported. With backoff, this takes about eight minutes.
const REFUSED_EVICTIONS: u32 = 100;
/// Upper limit for a retry delay that the API server requests.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// Why an observation or a step failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API server rejected a request or did not respond.
    #[error("{0}")]
    Api(#[source] Box<kube::Error>),
    /// An agent rejected a request or did not respond.
    #[error(transparent)]
    Agent(#[from] AgentError),
    /// The state changed since it was observed. The next reconciliation sees the new one.
    #[error("{0}")]
    Changed(String),
    /// The ConsulCluster was deleted.
    #[error("the resource was deleted")]
    Gone,
    /// An administrator has to complete or correct something.
    #[error("{0}")]
    Incomplete(String),
    /// A dependency is missing but may still appear, such as a Secret that the spec names.
    #[error("{0}")]
    NotYet(String),
    /// One object cannot be applied until the user changes something. Other objects can still be applied.
    #[error("{0}")]
    Impossible(Box<Problem>),
    /// Another operator is the leader.
    #[error("this operator is no longer the leader")]
    Deposed,
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        Error::Api(Box::new(error))
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Error::Impossible(Box::new(problem))
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        kube::Error::SerdeError(error).into()
    }
}

impl Error {
    /// The error of a step that would replace a pod before the StatefulSet controller has seen the latest template.
    pub fn unprocessed_template() -> Self {
        let text = "the StatefulSet controller has not processed the latest template yet";
        Error::Changed(text.to_owned())
    }

    /// The response with which the API server rejected a request.
    pub fn status(&self) -> Option<&Status> {
        if let Error::Api(error) = self
            && let kube::Error::Api(status) = &**error
        {
            return Some(status);
        }
        None
    }

    /// Whether the error is transient. Such errors are retried soon and not reported.
    pub fn is_passing(&self) -> bool {
        match self {
            Error::Changed(_) | Error::Gone | Error::Deposed => true,
            // Conflicts, failed preconditions, and a disruption budget that does not allow an
            // eviction yet.
            Error::Api(_) => matches!(self.status().map(|s| s.code), Some(404 | 409 | 429)),
            Error::Agent(_) | Error::Incomplete(_) | Error::NotYet(_) | Error::Impossible(_) => {
                false
            }
        }
    }

    /// The API server's message, if the request will be refused again until the user changes something. `None` for transient
    /// errors such as timeouts, conflicts and server errors.
    pub fn refusal(&self) -> Option<&str> {
        let status = self.status()?;
        let is_refusal = matches!(status.code, 400 | 403 | 405 | 406 | 415) || is_invalid(status);
        is_refusal.then_some(&status.message)
    }

    /// Whether the error certainly needs user action. 400 and 403 do not count, because webhooks and quotas return them and may
    /// accept the request later.
    pub fn is_permanent(&self) -> bool {
        match self {
            Error::Api(_) => self.status().is_some_and(is_invalid),
            Error::Impossible(problem) => problem.is_permanent,
            Error::Incomplete(_) => true,
            Error::Agent(_)
            | Error::NotYet(_)
            | Error::Changed(_)
            | Error::Gone
            | Error::Deposed => false,
        }
    }

    /// The outcome of `step` for the status, given this error and the number of consecutive failures before it.
    pub fn outcome(&self, step: &Step, failures: u32) -> Outcome {
        if self.is_permanent() {
            Outcome::Failed(Stall::refused(step, self.to_string()))
        } else if self.is_reported(failures) || self.status().is_some_and(is_about_budget) {
            Outcome::Failed(Stall::request_failed(step, self.to_string()))
        } else {
            Outcome::Interrupted
        }
    }

    /// Whether requests for other objects would fail too, because the API server is unreachable or another operator leads.
    pub fn affects_all_requests(&self) -> bool {
        match self {
            Error::Api(_) => self.status().is_none(),
            Error::Deposed | Error::Gone => true,
            Error::Agent(_)
            | Error::Changed(_)
            | Error::Impossible(_)
            | Error::Incomplete(_)
            | Error::NotYet(_) => false,
        }
    }

    /// Whether the API server is restarting, overloaded or not reachable.
    fn is_outage(&self) -> bool {
        let Error::Api(error) = self else {
            return false;
        };
        match &**error {
            kube::Error::Api(status) => matches!(status.code, 503 | 504),
            kube::Error::Service(_) | kube::Error::HyperError(_) => true,
            _ => false,
        }
    }

    /// Whether the error should be shown to administrators, given the number of consecutive failures before it. Short outages of
    /// the API server are hidden, because they need no action.
    pub fn is_reported(&self, failures: u32) -> bool {
        if self.status().is_some_and(|status| status.code == 429) {
            // A refused eviction is normal for a while, but a disruption budget may keep refusing forever, so report it
            // eventually.
            return failures >= REFUSED_EVICTIONS;
        }
        !self.is_passing() && (!self.is_outage() || failures >= OUTAGE_FAILURES)
    }

    /// Converts the error into the planner's [`Refusal`], if it [is reported](Self::is_reported).
    pub fn for_planner(&self, failures: u32) -> Option<Refusal> {
        self.is_reported(failures).then(|| Refusal {
            error: self.to_string(),
            is_forbidden: matches!(self, Error::Agent(error) if error.is_forbidden),
            is_agent_error: matches!(self, Error::Agent(error) if error.is_internal),
            objects: match self {
                Error::Impossible(problem) if problem.blocks.servers() => {
                    Some(RefusedObjects::OfServers)
                }
                Error::Impossible(_) => Some(RefusedObjects::Others),
                _ => None,
            },
        })
    }

    /// How long the API server asks to wait before the next request. Zero if it does not say.
    pub fn retry_after(&self) -> Duration {
        let Some(status) = self.status() else {
            return Duration::ZERO;
        };
        let Some(details) = &status.details else {
            // An overloaded API server responds in plain text, with the delay only in a header that the client library drops. So
            // assume one second for status 429.
            return Duration::from_secs(u64::from(status.code == 429));
        };
        if is_about_budget(status) {
            // This 429 concerns one pod, not API server load, and usually clears immediately.
            return Duration::ZERO;
        }
        Duration::from_secs(details.retry_after_seconds.into()).min(RETRY_AFTER_MAX)
    }
}

/// Whether the API server rejects the object itself.
fn is_invalid(status: &Status) -> bool {
    matches!(status.code, 413 | 422)
        // The API server reports an unknown field with status 500.
        || status.message.starts_with("failed to create typed patch object")
}

/// Whether a disruption budget refuses an eviction.
fn is_about_budget(status: &Status) -> bool {
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    causes.any(|cause| cause.reason == "DisruptionBudget")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn refusal(status: serde_json::Value) -> Error {
        kube::Error::Api(serde_json::from_value(status).unwrap()).into()
    }

    #[test]
    fn a_short_outage_of_the_api_server_is_not_reported() {
        for error in [
            Error::from(kube::Error::Service("no result within 12 s".into())),
            refusal(json!({"code": 503})),
            refusal(json!({"code": 504})),
        ] {
            assert!(!error.is_reported(0), "{error}");
            assert!(error.is_reported(OUTAGE_FAILURES), "{error}");
        }
        assert!(refusal(json!({"code": 403})).is_reported(0));
        assert!(!refusal(json!({"code": 409})).is_reported(100));
    }

    #[test]
    fn only_permanent_errors_stall_the_cluster_immediately() {
        let step = Step::StopClients;
        let budget = json!({"causes": [{"reason": "DisruptionBudget"}]});
        let agent = AgentError {
            node: "a".to_owned(),
            reason: "leadership transfer timeout".to_owned(),
            is_forbidden: false,
            is_internal: true,
        };
        for error in [
            refusal(json!({"code": 400})),
            refusal(json!({"code": 403})),
            refusal(json!({"code": 500})),
            refusal(json!({"code": 503})),
            refusal(json!({"code": 429, "details": budget})),
            Error::Agent(agent),
            Error::NotYet("Secret a is missing".to_owned()),
        ] {
            let expected = Outcome::Failed(Stall::request_failed(&step, error.to_string()));
            assert_eq!(error.outcome(&step, OUTAGE_FAILURES), expected);
        }

        for error in [
            refusal(json!({"code": 422})),
            Error::Incomplete("no image".to_owned()),
        ] {
            let expected = Outcome::Failed(Stall::refused(&step, error.to_string()));
            assert_eq!(error.outcome(&step, 0), expected);
        }

        let conflict = refusal(json!({"code": 409}));
        assert_eq!(conflict.outcome(&step, 100), Outcome::Interrupted);
    }

    #[test]
    fn retry_delay_honours_retry_after_up_to_one_minute() {
        let budget = json!([{"reason": "DisruptionBudget", "message": "still being processed"}]);
        for (code, details, seconds) in [
            (429, json!(null), 1),
            (503, json!(null), 0),
            (429, json!({"retryAfterSeconds": 7}), 7),
            (503, json!({"retryAfterSeconds": 7}), 7),
            (429, json!({"retryAfterSeconds": 4_000_000_000_u32}), 60),
            (429, json!({"retryAfterSeconds": 10, "causes": budget}), 0),
        ] {
            let delay = refusal(json!({"code": code, "details": details})).retry_after();
            assert_eq!(delay.as_secs(), seconds, "{code} {details}");
        }
        assert_eq!(Error::Gone.retry_after(), Duration::ZERO);
    }
}
