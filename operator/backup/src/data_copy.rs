//! Reads the progress of the Job for `spec.bootstrap.from`, and builds the cluster's `status.copied`. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;

use super::job_status::{self, JobStatus};
use operator_api::crd::{ConsulCluster, ConsulClusterStatus, Copied, CopiedKind, JobPhase};
use operator_api::names;
use operator_plan::observe::CopyState;
use operator_plan::status::completed_copy;

/// Delay before a failed Job is replaced by a new one. It roughly equals the Job's last backoff between pods.
const RETRY_SECONDS: i64 = 300;

/// Time after which a Job without a pod is assumed never to get one, for example because of a quota.
const POD_SECONDS: i64 = 10;

/// Time after which the missing pod of a completed Job is assumed to be deleted.
const REPORT_SECONDS: i64 = 10;

/// Limits of the lists and texts in the status.
const KINDS_MAX: usize = 32;
const LEFT_OUT_MAX: usize = 64;
const KIND_CHARS_MAX: usize = 64;

/// Report of `agent migrate`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Report {
    message: String,
    kinds: BTreeMap<String, Count>,
    left_out: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Count {
    total: i64,
    written: i64,
    left_out: i64,
}

/// Whether the spec asks for the data of another cluster, and it is not copied yet.
pub fn is_open(cluster: &ConsulCluster) -> bool {
    cluster.spec.copies_from().is_some() && completed_copy(cluster.status.as_ref()).is_none()
}

/// The value of `status.copied` for a skipped copy. The copy is skipped if the servers have data from an earlier resource,
/// because that data must not be mixed with another cluster's. `None` if this resource has bootstrapped the cluster or has yet to
/// do so.
pub fn skipped(status: Option<&ConsulClusterStatus>) -> Option<Copied> {
    let status = status?;
    let is_adopted = status.cluster_id.is_some() && status.bootstrap_server.is_none();
    is_adopted.then(|| Copied {
        phase: JobPhase::Completed,
        message: Some("skipped: the servers already had data".to_owned()),
        ..Copied::default()
    })
}

/// The state of a Job. `wanted` is its revision for the current spec.
pub fn state(
    job: &Job,
    pods: &[Pod],
    cluster_uid: &str,
    wanted: &str,
    now: Timestamp,
) -> CopyState {
    let name = job.metadata.name.as_deref().unwrap_or_default();
    let labels = job.metadata.labels.as_ref();
    let is_current = labels
        .and_then(|labels| labels.get(names::REVISION))
        .is_some_and(|revision| revision == wanted);
    let is_past = |time: Option<&Time>, seconds: i64| {
        time.is_some_and(|time| now.as_second() - time.0.as_second() >= seconds)
    };
    let completed = job.status.as_ref();
    let completed = completed.and_then(|status| status.completion_time.as_ref());
    let is_recent = completed.is_some() && !is_past(completed, REPORT_SECONDS);

    match job_status::read(Some(job), pods, cluster_uid) {
        // The pods were read before the Job, so the report may be missing. The next reconcile finds it.
        JobStatus::Succeeded { .. } if is_recent && !job_status::has_successful_pod(job, pods) => {
            CopyState::Running(String::new())
        }
        // A successful copy is final, even if the spec has changed since.
        JobStatus::Succeeded { .. } => CopyState::Done,
        JobStatus::Foreign => CopyState::Failed(format!(
            "Job \"{name}\" already exists and is not owned by this resource: delete it"
        )),
        _ if job.metadata.deletion_timestamp.is_some() => {
            CopyState::Running("the previous attempt is being stopped".to_owned())
        }
        JobStatus::Absent => CopyState::Due,
        _ if !is_current => CopyState::Due,
        JobStatus::Failed { why, .. } => {
            if is_past(job_status::failed_at(job), RETRY_SECONDS) {
                CopyState::Due
            } else {
                CopyState::Failed(why)
            }
        }
        JobStatus::Suspended { .. } => CopyState::Running(format!(
            "the Job {name} is suspended: set its spec.suspend to false"
        )),
        JobStatus::Running { problem, .. } => {
            let created = job.metadata.creation_timestamp.as_ref();
            let lacks_pod = pods.is_empty() && is_past(created, POD_SECONDS);
            let hint = || format!("the Job {name} has no pod: see `kubectl describe job {name}`");
            CopyState::Running(problem.or_else(|| lacks_pod.then(hint)).unwrap_or_default())
        }
    }
}

/// The value of `status.copied` for a copy in this state. `job` is the copy Job with its pods.
pub fn record(from: &str, state: &CopyState, job: Option<(&Job, &[Pod])>) -> Copied {
    let report = job.and_then(|(job, pods)| job_status::newest_report(job, pods));
    let report = report.and_then(|text| serde_json::from_str::<Report>(text).ok());
    let report = report.unwrap_or_default();

    let (phase, message) = match state {
        CopyState::Due => (
            JobPhase::Pending,
            "the copy starts when all servers are healthy".to_owned(),
        ),
        CopyState::Running(problem) if problem.is_empty() => {
            (JobPhase::Running, "copying".to_owned())
        }
        CopyState::Running(problem) => (JobPhase::Running, problem.clone()),
        CopyState::Blocked(cause) => (JobPhase::Pending, cause.clone()),
        CopyState::Failed(error) => (JobPhase::Pending, format!("failed: {error}")),
        CopyState::Done if report.message.is_empty() => (JobPhase::Completed, "copied".to_owned()),
        CopyState::Done => (JobPhase::Completed, report.message),
    };

    let kind = |(kind, count): (String, Count)| CopiedKind {
        kind: kind.chars().take(KIND_CHARS_MAX).collect(),
        total: count.total,
        written: count.written,
        left_out: count.left_out,
    };
    let kinds = report.kinds.into_iter().take(KINDS_MAX);
    let status = job.and_then(|(job, _)| job.status.as_ref());
    Copied {
        phase,
        from: Some(from.to_owned()),
        message: Some(message),
        kinds: kinds.map(kind).collect(),
        left_out: report.left_out.into_iter().take(LEFT_OUT_MAX).collect(),
        completion_time: status.and_then(|status| status.completion_time.clone()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::job_status::tests::exited;

    const NOW: &str = "2026-11-23T12:00:00Z";

    fn job(status: &Value) -> Job {
        serde_json::from_value(json!({
            "metadata": {
                "name": "demo-copy-1", "uid": "job", "creationTimestamp": "2026-11-23T11:00:00Z",
                "labels": {names::REVISION: "new"},
                "ownerReferences": [{"apiVersion": "v1", "kind": "X", "name": "x", "uid": "cluster"}],
            },
            "spec": {"template": {}}, "status": status,
        }))
        .unwrap()
    }

    fn ended(kind: &str, at: &str) -> Value {
        json!({"conditions": [{"type": kind, "status": "True", "lastTransitionTime": at}]})
    }

    fn state_of(status: &Value, pods: &[Pod], wanted: &str) -> CopyState {
        state(&job(status), pods, "cluster", wanted, NOW.parse().unwrap())
    }

    #[test]
    fn a_successful_copy_stays_done_after_a_spec_change() {
        for wanted in ["new", "newer"] {
            assert_eq!(
                state_of(&ended("Complete", NOW), &[], wanted),
                CopyState::Done
            );
        }
    }

    #[test]
    fn completed_copy_job_counts_as_running_until_its_successful_pod_is_seen() {
        let failed = [exited(1, json!({"phase": "failed"}))];
        let done = [exited(0, json!({"phase": "done"}))];
        let at = |time: &str, pods: &[Pod]| {
            let mut status = ended("Complete", time);
            status["completionTime"] = json!(time);
            state_of(&status, pods, "new")
        };
        let waits = CopyState::Running(String::new());
        assert_eq!(at(NOW, &[]), waits);
        assert_eq!(at(NOW, &failed), waits);
        assert_eq!(at(NOW, &done), CopyState::Done);
        assert_eq!(at("2026-11-23T11:59:00Z", &[]), CopyState::Done);
    }

    #[test]
    fn copy_job_without_a_pod_suggests_kubectl_describe_job() {
        let CopyState::Running(problem) = state_of(&Value::Null, &[], "new") else {
            panic!("expected a running copy");
        };
        assert!(
            problem.contains("kubectl describe job demo-copy-1"),
            "{problem}"
        );
    }

    #[test]
    fn copy_status_shows_the_object_counts_from_the_jobs_termination_message() {
        let report = json!({
            "phase": "done", "message": "everything was copied",
            "kinds": {"keys": {"total": 5, "written": 4, "left_out": 1}, "nodes": {"total": 2, "written": 2}},
            "left_out": ["key a/b: larger than 512 KiB"],
        });
        let job = job(&ended("Complete", NOW));
        let pods = [exited(0, report)];
        let with = |pods: &[Pod]| record("http://old:8500", &CopyState::Done, Some((&job, pods)));
        let copied = with(&pods);
        assert_eq!(copied.phase, JobPhase::Completed);
        assert_eq!(copied.message.as_deref(), Some("everything was copied"));
        let numbers: Vec<_> = copied
            .kinds
            .iter()
            .map(|kind| (kind.kind.as_str(), kind.total, kind.written, kind.left_out))
            .collect();
        assert_eq!(numbers, [("keys", 5, 4, 1), ("nodes", 2, 2, 0)]);
        assert_eq!(copied.left_out, ["key a/b: larger than 512 KiB"]);
        // Without the pod, there is no report.
        assert_eq!(with(&[]).message.as_deref(), Some("copied"));
    }
}
