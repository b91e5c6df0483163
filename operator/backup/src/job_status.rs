//! Reads the result of a Job from the Job and its pods. Pure.

use k8s_openapi::api::batch::v1::{Job, JobCondition};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde::Deserialize;

use operator_api::names;

/// Reason of the conditions of a snapshot or restore whose Job makes no progress.
pub(super) const POD_PROBLEM: &str = "PodProblem";

const LATE: &str = "time limit exceeded";

/// Report of the agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Report {
    /// Raft index of the snapshot.
    pub index: i64,
    /// Size in bytes.
    pub size: i64,
    /// SHA-256 checksum.
    #[serde(rename = "SHA256")]
    pub sha256: String,
    /// Expired snapshots that were deleted.
    pub deleted: Vec<String>,
    /// Expired snapshots that could not be deleted.
    pub not_deleted: Vec<NotDeleted>,
    /// Number of objects of Consul that were not restored.
    pub left_out: u64,
    /// Name of the file that was restored.
    pub file: Option<String>,
    /// Time when the restored snapshot was taken.
    pub taken: Option<Time>,
}

/// Report of a restore that has failed.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RestoreFailure {
    /// Whether it failed before the cluster can have changed.
    unchanged: bool,
    error: String,
}

/// An expired snapshot that could not be deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NotDeleted {
    /// Location of the snapshot.
    pub location: String,
    /// The error.
    pub error: String,
}

/// The fields that every progress report of a long-running command has, whether it succeeded or not.
#[derive(Deserialize)]
struct Progress {
    phase: String,
    message: String,
}

/// State of a Job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JobStatus {
    /// The Job does not exist.
    Absent,
    /// A Job with that name exists but has another owner.
    Foreign,
    /// Created and not started.
    Suspended {
        /// UID of the Job.
        uid: String,
    },
    /// Running, or about to.
    Running {
        /// UID of the Job.
        uid: String,
        /// Why it makes no progress, if known.
        problem: Option<String>,
    },
    /// Succeeded.
    Succeeded {
        /// UID of the Job.
        uid: String,
        /// Report of the agent. None if the pod is gone, or if its report ends before the checksum.
        report: Option<Report>,
    },
    /// Failed.
    Failed {
        /// UID of the Job.
        uid: String,
        /// The error.
        why: String,
        /// Whether every pod has reported that it left the cluster unchanged.
        is_unchanged: bool,
    },
}

impl JobStatus {
    /// UID of the Job, if the resource has one.
    pub(super) fn uid(&self) -> Option<String> {
        match self {
            JobStatus::Absent | JobStatus::Foreign => None,
            JobStatus::Suspended { uid }
            | JobStatus::Running { uid, .. }
            | JobStatus::Succeeded { uid, .. }
            | JobStatus::Failed { uid, .. } => Some(uid.clone()),
        }
    }
}

/// Reads the state of a Job from its pods. `owner` is the UID of the resource that it should belong
/// to.
pub fn read(job: Option<&Job>, pods: &[Pod], job_owner: &str) -> JobStatus {
    let Some(job) = job else {
        return JobStatus::Absent;
    };
    let mut owners = job.metadata.owner_references.iter().flatten();
    if !owners.any(|owner| owner.uid == job_owner) {
        return JobStatus::Foreign;
    }
    read_own(job, pods)
}

/// Reads the state of a Job that is known to be the caller's.
pub fn read_own(job: &Job, pods: &[Pod]) -> JobStatus {
    let uid = job.metadata.uid.clone().unwrap_or_default();
    let pods = pods_of(job, pods);
    let is_unchanged = !pods.is_empty() && pods.iter().all(|pod| reports_no_change(pod));
    // An injected sidecar may fail, or keep the pod running. So the Job counts as successful once the agent container has
    // succeeded.
    let beside_sidecar = |pod: &&Pod| sidecars(pod).next().is_some() && has_succeeded(pod);
    if condition(job, "Complete").is_some() || pods.iter().any(beside_sidecar) {
        let report = pods
            .iter()
            .rev()
            .find_map(|pod| serde_json::from_str(termination_message(pod)?).ok());
        return JobStatus::Succeeded { uid, report };
    }

    if let Some(failed) = failed_condition(job) {
        let platform = failed.message.clone().unwrap_or_default();
        let summary = pods.iter().rev().find_map(|pod| failure(pod));
        let stuck = || pods.iter().rev().find_map(|pod| problem(pod));
        let why = match summary.or_else(stuck) {
            Some(summary) if is_late(job) => format!("{LATE}; {summary}"),
            Some(summary) => summary,
            None if is_late(job) => format!(
                "{LATE} without an error from the agent: check that the pod reaches the storage and the servers, or raise timeLimitSeconds"
            ),
            None => platform,
        };
        return JobStatus::Failed {
            uid,
            why,
            is_unchanged,
        };
    }

    // While a sidecar runs, Kubernetes would not notice the agent's failure until the Job's time limit, so report the failure
    // here. This does not apply to a Job with retries, which still retries if the sidecar exits.
    let spec = job.spec.as_ref();
    let runs_once = spec.is_some_and(|spec| spec.backoff_limit == Some(0));
    if runs_once
        && let Some(pod) = pods.last().filter(|pod| has_running_sidecar(pod))
        && let Some(end) = terminated(pod)
    {
        let ended = || format!("the agent exited with code {}", end.exit_code);
        let why = failure(pod).unwrap_or_else(ended);
        return JobStatus::Failed {
            uid,
            why,
            is_unchanged,
        };
    }

    if spec.and_then(|spec| spec.suspend) == Some(true) {
        return JobStatus::Suspended { uid };
    }

    let problem = pods.iter().rev().find_map(|pod| {
        problem(pod).or_else(|| {
            let summary = failure(pod)?;
            Some(if runs_once {
                summary
            } else {
                format!("an attempt failed, retrying: {summary}")
            })
        })
    });
    // A pod succeeds a moment before its Job is complete, so do not report earlier failures then.
    let problem = if pods.iter().any(|pod| has_succeeded(pod)) {
        None
    } else {
        problem
    };
    JobStatus::Running { uid, problem }
}

/// For a Job without a pod, carries over the problem from the owner's previous conditions. Kubernetes deletes the pod at the time
/// limit, which would lose the cause.
pub fn keep_problem(status: &mut JobStatus, job: &Job, before: &[Condition]) {
    let Some(last) = before
        .iter()
        .find(|condition| condition.reason == POD_PROBLEM)
    else {
        return;
    };
    let counts = job
        .status
        .iter()
        .flat_map(|status| [status.active, status.terminating, status.failed]);
    let had_pod = counts.flatten().any(|count| count > 0);
    match status {
        JobStatus::Running { problem, .. } if had_pod && problem.is_none() => {
            *problem = Some(last.message.clone());
        }
        JobStatus::Failed { why, .. } if is_late(job) => *why = format!("{LATE}; {}", last.message),
        _ => {}
    }
}

fn is_late(job: &Job) -> bool {
    failed_condition(job).is_some_and(|failed| failed.reason.as_deref() == Some("DeadlineExceeded"))
}

/// The pods of a Job, oldest first.
fn pods_of<'a>(job: &Job, pods: &'a [Pod]) -> Vec<&'a Pod> {
    let is_own = |pod: &&Pod| {
        let mut owners = pod.metadata.owner_references.iter().flatten();
        owners.any(|owner| Some(&owner.uid) == job.metadata.uid.as_ref())
    };
    let mut pods: Vec<&Pod> = pods.iter().filter(is_own).collect();
    pods.sort_by_key(|pod| pod.metadata.creation_timestamp.clone());
    pods
}

/// The statuses of all containers other than the agent.
fn sidecars(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let all = pod
        .status
        .iter()
        .flat_map(|status| status.container_statuses.iter().flatten());
    all.filter(|status| status.name != names::CONTAINER)
}

fn has_running_sidecar(pod: &Pod) -> bool {
    let mut states = sidecars(pod).flat_map(|sidecar| &sidecar.state);
    states.any(|state| state.running.is_some())
}

fn has_succeeded(pod: &Pod) -> bool {
    terminated(pod).is_some_and(|end| end.exit_code == 0)
}

/// Whether `pods` includes a successful pod of the Job.
pub(crate) fn has_successful_pod(job: &Job, pods: &[Pod]) -> bool {
    pods_of(job, pods).into_iter().any(has_succeeded)
}

/// The termination message of the Job's newest pod that has one.
pub(crate) fn newest_report<'a>(job: &Job, pods: &'a [Pod]) -> Option<&'a str> {
    let pods = pods_of(job, pods);
    pods.into_iter().rev().find_map(termination_message)
}

/// A condition of the Job that is true.
fn condition<'a>(job: &'a Job, name: &str) -> Option<&'a JobCondition> {
    let mut conditions = job.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|found| found.type_ == name && found.status == "True")
}

/// The condition that shows that a Job can no longer succeed: `Failed` or `FailureTarget`. Since Kubernetes 1.31, `Failed` is
/// only set when all pods have terminated, and a pod on a lost node never terminates.
fn failed_condition(job: &Job) -> Option<&JobCondition> {
    condition(job, "Failed").or_else(|| condition(job, "FailureTarget"))
}

/// When the Job failed permanently.
pub fn failed_at(job: &Job) -> Option<&Time> {
    failed_condition(job)?.last_transition_time.as_ref()
}

/// Whether the Job has succeeded or failed.
pub fn is_finished(job: &Job) -> bool {
    condition(job, "Complete").is_some() || condition(job, "Failed").is_some()
}

/// How the agent's container ended. The platform may have added others to the pod.
fn terminated(pod: &Pod) -> Option<&ContainerStateTerminated> {
    let statuses = pod.status.as_ref()?.container_statuses.as_ref()?;
    let agent = statuses
        .iter()
        .find(|status| status.name == names::CONTAINER)?;
    agent.state.as_ref()?.terminated.as_ref()
}

/// Termination message of the agent's container.
fn termination_message(pod: &Pod) -> Option<&str> {
    let summary = terminated(pod)?.message.as_deref()?;
    Some(summary.trim()).filter(|summary| !summary.is_empty())
}

fn reports_no_change(pod: &Pod) -> bool {
    let report = termination_message(pod).and_then(|said| serde_json::from_str(said).ok());
    report.is_some_and(|report: RestoreFailure| report.unchanged)
}

/// Why a pod failed: the error in its report, or the last line of its log.
fn failure(pod: &Pod) -> Option<String> {
    let end = terminated(pod)?;
    let Some(said) = termination_message(pod) else {
        let text = "the Job's pod was OOMKilled: raise its memory limit";
        return (end.reason.as_deref() == Some("OOMKilled")).then(|| text.to_owned());
    };
    if let Ok(report) = serde_json::from_str::<RestoreFailure>(said) {
        return Some(report.error);
    }
    let Ok(progress) = serde_json::from_str::<Progress>(said) else {
        return Some(last_line(said));
    };
    Some(match progress.phase.as_str() {
        "failed" => progress.message,
        // The agent was killed, for example for using too much memory.
        _ => format!(
            "the pod exited with code {} ({}) after it had reported: {}",
            end.exit_code,
            end.reason.as_deref().unwrap_or("unknown reason"),
            progress.message
        ),
    })
}

/// Last line of a text.
pub fn last_line(text: &str) -> String {
    text.lines().last().unwrap_or_default().trim().to_owned()
}

/// Why a pod does not start.
fn problem(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    // Look at init containers first. While they block the pod, the other containers wait without a reason of their own.
    let waiting = (status.init_container_statuses.iter())
        .chain(&status.container_statuses)
        .flatten()
        .find_map(|container| container.state.as_ref()?.waiting.as_ref());
    if let Some(waiting) = waiting {
        let reason = waiting.reason.as_deref().unwrap_or_default();
        if !matches!(reason, "" | "ContainerCreating" | "PodInitializing") {
            let message = waiting.message.as_deref().unwrap_or_default();
            return Some(
                format!("{reason}: {message}")
                    .trim_end_matches(": ")
                    .to_owned(),
            );
        }
    }
    let unscheduled = status
        .conditions
        .iter()
        .flatten()
        .find(|c| c.type_ == "PodScheduled" && c.status == "False")?;
    unscheduled.message.clone()
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn job(status: Value) -> Job {
        let value = json!({
            "metadata": {"name": "j", "uid": "job", "ownerReferences": [{"apiVersion": "v1", "kind": "X", "name": "x", "uid": "owner"}]},
            "spec": {"suspend": false, "template": {}}, "status": status,
        });
        serde_json::from_value(value).unwrap()
    }

    fn pod(status: Value) -> Pod {
        let value = json!({
            "metadata": {"name": "p", "ownerReferences": [{"apiVersion": "v1", "kind": "Job", "name": "j", "uid": "job"}]},
            "status": status,
        });
        serde_json::from_value(value).unwrap()
    }

    fn container(state: Value) -> Value {
        json!({"containerStatuses": [{"name": "agent", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state}]})
    }

    /// A pod whose agent has exited with this termination message.
    pub(crate) fn exited(code: i32, message: impl ToString) -> Pod {
        let state = json!({"terminated": {"exitCode": code, "message": message.to_string()}});
        pod(container(state))
    }

    fn problem_of(pods: &[Pod]) -> Option<String> {
        match read(Some(&job(json!({}))), pods, "owner") {
            JobStatus::Running { problem, .. } => problem,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn termination_message_is_read_from_the_agent_container_and_not_from_a_sidecar() {
        let status = |name: &str, message: &str| {
            let state = json!({"terminated": {"exitCode": 0, "message": message}});
            json!({"name": name, "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state})
        };
        let report = r#"{"Index":7,"Size":9,"SHA256":"ab"}"#;
        let statuses = [status("a-proxy", "bye"), status("agent", report)];
        let done = pod(json!({"containerStatuses": statuses}));
        assert_eq!(termination_message(&done), Some(report));
    }

    #[test]
    fn a_container_that_is_being_created_is_not_a_problem() {
        let creating = container(json!({"waiting": {"reason": "ContainerCreating"}}));
        assert_eq!(problem_of(&[pod(creating)]), None);
    }

    #[test]
    fn a_successful_attempt_clears_earlier_failures() {
        let failed = exited(1, "log\nthere is no bucket\n");
        assert_eq!(
            problem_of(std::slice::from_ref(&failed)).as_deref(),
            Some("an attempt failed, retrying: there is no bucket")
        );
        assert_eq!(problem_of(&[failed, exited(0, r#"{"Index":7}"#)]), None);
    }

    #[test]
    fn failed_job_shows_the_error_from_the_agents_termination_message() {
        let failed = json!({"type": "Failed", "status": "True", "message": "BackoffLimitExceeded"});
        let job = job(json!({"conditions": [failed]}));
        let why = |code: i32, report: Value| {
            let state = json!({"terminated": {"exitCode": code, "reason": "OOMKilled", "message": report.to_string()}});
            match read(Some(&job), &[pod(container(state))], "owner") {
                JobStatus::Failed { why, .. } => why,
                other => panic!("{other:?}"),
            }
        };
        let refused = json!({"phase": "failed", "message": "the token was refused", "kinds": {}});
        assert_eq!(why(1, refused), "the token was refused");
        let killed = json!({"phase": "copying", "message": "copying keys", "kinds": {}});
        assert_eq!(
            why(137, killed),
            "the pod exited with code 137 (OOMKilled) after it had reported: copying keys"
        );
    }

    #[test]
    fn job_with_another_owner_has_the_status_foreign() {
        let job = job(json!({}));
        assert_eq!(read(Some(&job), &[], "other"), JobStatus::Foreign);
    }
}
