//! Snapshots and restores on Kubernetes, and the copy of another cluster's data: the decisions, as pure
//! functions of the resources and the time.
//!
//! A Job with the agent image does the work: its pod reads the credentials, accesses the storage
//! and holds the snapshot in memory. It reports the result through its termination message.
//!
//! May use `operator-api` and `operator-plan`, but no client and no clock.

pub mod data_copy;
pub mod initial_restore;
pub mod job;
pub mod job_status;
pub mod location;
pub mod once;
pub mod restore;
pub mod restore_test;
pub mod schedule;
pub mod snapshot;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;

use operator_api::crd::{ConsulCluster, JobPhase, Phase, condition};
use operator_api::readiness::Readiness;
use operator_plan::problem::Problem;

/// Label: name of the schedule that created the object.
pub const SCHEDULE: &str = "consulcluster.dev/schedule";
/// Label: UID of that schedule. A later schedule with the same name does not delete the snapshots
/// of the earlier one.
pub const SCHEDULE_UID: &str = "consulcluster.dev/schedule-uid";
/// Annotation: scheduled time of a snapshot.
pub(crate) const SCHEDULED_FOR: &str = "consulcluster.dev/scheduled-for";
/// Label of Jobs and their pods: `snapshot`, `restore`, `restore-test` or `list`.
pub const JOB: &str = "consulcluster.dev/job";

/// Whether a condition of the cluster is `True`.
fn is(cluster: &ConsulCluster, name: &str) -> bool {
    let status = cluster.status.as_ref();
    status.is_some_and(|status| condition::is_true(&status.conditions, name))
}

/// Reason and message if the cluster cannot serve requests now.
pub fn not_serving(name: &str, cluster: Option<&ConsulCluster>) -> Option<(&'static str, String)> {
    let Some(cluster) = cluster else {
        return Some(("ClusterNotFound", not_found(name)));
    };
    if hibernates(cluster) {
        return Some(("ClusterHibernated", hibernated(name)));
    }
    if !is(cluster, condition::BOOTSTRAPPED) {
        let text = format!("the cluster \"{name}\" is not bootstrapped yet");
        return Some(("ClusterNotFormed", text));
    }
    if !is(cluster, condition::AVAILABLE) {
        let text = format!("the cluster \"{name}\" has no leader with a quorum");
        return Some(("ClusterUnavailable", text));
    }
    None
}

/// The readiness of a resource whose cluster is [`not_serving`]. If the cluster exists, it reports its own problems, so the
/// resource only waits.
pub fn awaiting_cluster(cluster: Option<&ConsulCluster>) -> Readiness {
    match cluster {
        Some(_) => Readiness::Waiting,
        None => Readiness::Blocked,
    }
}

/// The cluster for the Job of a snapshot or restore, or why the Job cannot be started now.
fn ready_for_jobs<'a>(
    name: &str,
    cluster: Option<&'a ConsulCluster>,
    foreign_service: Option<&Problem>,
) -> Result<&'a ConsulCluster, Summary> {
    if let Some((reason, why)) = not_serving(name, cluster) {
        return Err(Summary {
            readiness: awaiting_cluster(cluster),
            ..pending(reason, why)
        });
    }
    // Jobs reach the servers through this Service, so a foreign Service would receive their token.
    if let Some(problem) = foreign_service {
        return Err(blocked("ServiceForeign", problem.to_string()));
    }
    cluster.ok_or_else(|| blocked("ClusterNotFound", not_found(name)))
}

fn not_found(cluster: &str) -> String {
    format!("there is no ConsulCluster \"{cluster}\" in this namespace")
}

/// The summary to report if a Job with the needed name exists but has another owner.
fn foreign_job(owner: &job::JobOwner<'_>) -> Summary {
    let name = job::name(owner);
    let text =
        format!("Job \"{name}\" already exists and is not owned by this resource: delete it");
    blocked("JobForeign", text)
}

/// Whether the cluster's agents are stopped by `spec.hibernate`, or may stop at any moment. False while the cluster has to heal
/// before it hibernates, so that snapshots are still possible.
pub fn hibernates(cluster: &ConsulCluster) -> bool {
    let Some(status) = &cluster.status else {
        return cluster.spec.hibernate;
    };
    let seen = status.observed_generation == cluster.metadata.generation;
    let stops = status.is_hibernated() || status.phase == Some(Phase::Hibernating);
    cluster.spec.hibernate && (stops || !seen)
}

/// Message for a resource that has to wait until the cluster wakes up.
fn hibernated(name: &str) -> String {
    format!("the cluster \"{name}\" is hibernated; set its spec.hibernate to false to wake it")
}

/// Phase, reason and message for the status of a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Summary {
    phase: JobPhase,
    readiness: Readiness,
    reason: &'static str,
    message: String,
}

fn summary(phase: JobPhase, reason: &'static str, message: impl Into<String>) -> Summary {
    let readiness = match phase {
        JobPhase::Completed => Readiness::Ready,
        JobPhase::Failed => Readiness::Stalled,
        // No stall deadline is needed, because the Job has its own time limit.
        JobPhase::Pending | JobPhase::Running => Readiness::Waiting,
    };
    Summary {
        phase,
        readiness,
        reason,
        message: message.into(),
    }
}

fn pending(reason: &'static str, message: impl Into<String>) -> Summary {
    summary(JobPhase::Pending, reason, message)
}

/// Pending, and stalled once the deadline has passed.
fn blocked(reason: &'static str, message: impl Into<String>) -> Summary {
    Summary {
        readiness: Readiness::Blocked,
        ..pending(reason, message)
    }
}

/// Pending, and stalled at once.
fn stalled(reason: &'static str, message: impl Into<String>) -> Summary {
    Summary {
        readiness: Readiness::Stalled,
        ..pending(reason, message)
    }
}

impl From<job::NoImage> for Summary {
    fn from(error: job::NoImage) -> Self {
        blocked("NoImage", error.to_string())
    }
}

/// Duration in the largest unit that is still precise enough.
pub fn age(from: Timestamp, to: Timestamp) -> String {
    let seconds = to.duration_since(from).as_secs().abs();
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7200 => format!("{}m", seconds / 60),
        7200..172_800 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// The conditions for kstatus.
fn conditions(
    summary: &Summary,
    before: &[Condition],
    generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    let Summary {
        readiness,
        reason,
        message,
        ..
    } = summary;
    readiness.conditions(reason, message, before, generation, now)
}
