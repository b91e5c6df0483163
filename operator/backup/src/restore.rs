//! Decides on the next action for a `ConsulRestore`. Pure.
//!
//! A restore runs at most once. Its Job is created suspended. The Job's UID is then written to a status field that the API server
//! keeps immutable, and only after that is the Job started. No other Job is ever started, whatever fails in between: if the
//! recorded Job is gone, the restore has failed. A recreated resource has no status, so the module `once` detects that case from
//! annotations.
//!
//! A Job can be delayed for a long time, for example by a quota. It must not run after its cluster was deleted or another restore
//! has started, because it would then overwrite data that it was not meant for.

use std::time::Duration;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use operator_api::agent::lack_of_memory;
use operator_plan::pods::Manifest;

use super::job::{self, JobOwner, JobRequest, Recipient};
use super::job_status::{JobStatus, POD_PROBLEM};
use super::location::Location;
use super::{
    Summary, blocked, conditions, foreign_job, once, pending, ready_for_jobs, snapshot, summary,
};
use operator_api::crd::{
    ConsulCluster, ConsulRestore, ConsulRestoreStatus, ConsulSnapshot, JobPhase, Phase,
    RestoreSource,
};
use operator_api::readiness::Readiness;
use operator_plan::problem::Problem;

/// Delay while waiting.
const AGAIN: Duration = Duration::from_secs(5);
/// Delay between the steps that start the Job.
const SOON: Duration = Duration::from_millis(100);
/// Delay while former management tokens are being revoked.
const TOKEN_CHECK: Duration = Duration::from_secs(1);

const NOT_ENOUGH_MEMORY: &str = "NotEnoughMemory";

/// Input of the decision.
pub struct Input<'a> {
    /// The resource.
    pub restore: &'a ConsulRestore,
    /// Its cluster.
    pub cluster: Option<&'a ConsulCluster>,
    /// Set if the Service with the cluster's name has another owner.
    pub foreign_service: Option<Problem>,
    /// The ConsulSnapshot in its source, if it exists.
    pub snapshot: Option<&'a ConsulSnapshot>,
    /// The restores that were started on the cluster's data.
    pub started: &'a [String],
    /// All restores of the namespace.
    pub others: &'a [ConsulRestore],
    /// State of its Job.
    pub job: JobStatus,
    /// Whether the Job has succeeded, and a former management token from the snapshot may still work.
    pub has_former_tokens: bool,
    /// Agent image.
    pub image: Option<&'a str>,
    /// Why the API server has just refused to create the Job.
    pub refusal: Option<String>,
    /// Current time.
    pub now: Timestamp,
}

/// Action on the Job.
#[derive(Debug, Clone, PartialEq)]
pub enum JobAction {
    /// No action.
    Nothing,
    /// Create the Job without starting it.
    CreateSuspended(Box<Manifest<Job>>),
    /// Start the Job, whose UID is already in the status.
    Resume {
        /// UID of the Job.
        uid: String,
    },
    /// Delete the Job and its pod.
    Cancel {
        /// UID of the Job.
        uid: String,
    },
}

/// The decision.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    /// Action on the Job.
    pub action: JobAction,
    /// The new status. It is written before the next reconciliation acts on it.
    pub status: ConsulRestoreStatus,
    /// Delay before the next reconciliation. None to wait for a change.
    pub again: Option<Duration>,
}

/// Location of the snapshot, with its SHA-256 checksum if known.
fn source(
    wanted: &RestoreSource,
    found: Option<&ConsulSnapshot>,
) -> Result<(Location, Option<String>), Summary> {
    let invalid = |why: String| Err(summary(JobPhase::Failed, "InvalidSource", why));
    if let Some(name) = &wanted.snapshot {
        let Some(found) = found else {
            let text = format!("there is no ConsulSnapshot \"{name}\" in this namespace");
            return Err(blocked("SnapshotNotFound", text));
        };
        let status = found.status.clone().unwrap_or_default();
        return match status.phase {
            JobPhase::Completed => Ok((snapshot::location(found), status.sha256)),
            JobPhase::Failed => invalid(format!("the ConsulSnapshot \"{name}\" failed")),
            _ => {
                let text = format!("the ConsulSnapshot \"{name}\" is not complete yet");
                Err(pending("SnapshotNotComplete", text))
            }
        };
    }
    match (&wanted.destination, &wanted.file) {
        (Some(destination), Some(file)) if !file.split('/').any(|part| part == "..") => {
            let location = Location {
                destination: destination.clone(),
                file: file.trim_start_matches('/').to_owned(),
            };
            Ok((location, None))
        }
        (Some(_), Some(file)) => invalid(format!("\"{file}\" must not contain '..'")),
        _ => invalid(
            "the source needs a snapshot, or a file and its destination; local files are only for `operator local`"
                .to_owned(),
        ),
    }
}

/// Owner of the Job.
pub fn job_owner(restore: &ConsulRestore) -> JobOwner<'_> {
    JobOwner {
        kind: "ConsulRestore",
        name: restore.metadata.name.as_deref().unwrap_or_default(),
        uid: restore.metadata.uid.as_deref().unwrap_or_default(),
        schedule: None,
    }
}

/// Makes the decision. The same input always gives the same result.
pub fn decide(input: &Input<'_>) -> Decision {
    let mut status = input.restore.status.clone().unwrap_or_default();
    if status.phase.is_final() {
        return Decision {
            action: JobAction::Nothing,
            status,
            again: None,
        };
    }

    let (summary, action, again) = match status.job_uid.clone() {
        None => before_recorded(input, &mut status),
        Some(uid) => after_recorded(input, &mut status, uid),
    };

    let generation = input.restore.metadata.generation;
    if summary.phase.is_final() {
        status.completion_time = Some(Time(input.now));
    }
    status.observed_generation = generation;
    status.phase = summary.phase;
    status.message = Some(summary.message.clone());
    status.conditions = conditions(&summary, &status.conditions, generation, input.now);
    Decision {
        action,
        status,
        again: (!summary.phase.is_final()).then_some(again),
    }
}

/// Decides while no Job UID is recorded in the status.
fn before_recorded(
    input: &Input<'_>,
    status: &mut ConsulRestoreStatus,
) -> (Summary, JobAction, Duration) {
    let Some(uid) = input.job.uid() else {
        return match create(input, status) {
            Ok(action) => (pending("JobCreated", "created the Job"), action, SOON),
            Err(summary) => (summary, JobAction::Nothing, AGAIN),
        };
    };
    // Record this Job as the only one that may run the restore, even if a user has already started it manually.
    status.job_uid = Some(uid);
    status.start_time = Some(Time(input.now));
    let summary = summary(JobPhase::Running, "Reserved", "starting the Job");
    (summary, JobAction::Nothing, SOON)
}

/// The action that creates the Job, or the reason why it cannot be created.
fn create(input: &Input<'_>, status: &mut ConsulRestoreStatus) -> Result<JobAction, Summary> {
    if input.job == JobStatus::Foreign {
        return Err(foreign_job(&job_owner(input.restore)));
    }
    if let Some(why) = once::unconfirmed(input.restore, input.started, later_restore(input)) {
        return Err(Summary {
            readiness: Readiness::Stalled,
            ..pending("ConfirmationNeeded", why)
        });
    }

    let spec = &input.restore.spec;
    let (location, sha256) = source(&spec.source, input.snapshot)?;
    let service = input.foreign_service.as_ref();
    let (cluster, image) = ready_for_jobs(&spec.cluster, input.cluster, service, input.image)?;
    if let Some(summary) = lacks_memory(input.snapshot, cluster, status) {
        return Err(summary);
    }
    if let Some(why) = &input.refusal {
        return Err(blocked("JobRefused", why));
    }

    status.location = Some(location.location());
    let request = JobRequest {
        job_owner: job_owner(input.restore),
        cluster,
        recipient: Recipient::Cluster,
        image,
        location: &location,
        verb: "restore",
        flags: Vec::from_iter(sha256.map(|sha256| format!("-sha256={sha256}"))),
        time_limit_seconds: spec.time_limit_seconds,
        resources: spec.resources.as_ref(),
        // No retries, because a second pod would restore the snapshot a second time.
        retries: 0,
        suspended: true,
    };
    Ok(JobAction::CreateSuspended(job::job(&request)))
}

/// Why the servers would run out of memory. The size is only known for a ConsulSnapshot; for a file, the Job checks it.
fn lacks_memory(
    snapshot: Option<&ConsulSnapshot>,
    cluster: &ConsulCluster,
    status: &ConsulRestoreStatus,
) -> Option<Summary> {
    let size = u64::try_from(snapshot?.status.as_ref()?.size_bytes?).ok()?;
    let limit = cluster.spec.memory_limit_bytes();
    if let Some(why) = limit.and_then(|limit| lack_of_memory(size, limit.try_into().ok()?)) {
        return Some(blocked(NOT_ENOUGH_MEMORY, why));
    }

    let servers = cluster.status.as_ref()?;
    let is_changing = servers.observed_generation != cluster.metadata.generation
        || matches!(
            servers.phase,
            Some(Phase::Updating | Phase::Stalled | Phase::Paused)
        );
    let has_waited = status
        .conditions
        .iter()
        .any(|condition| condition.reason == NOT_ENOUGH_MEMORY);
    let text = "the servers do not have their new memory limit yet";
    (has_waited && is_changing).then(|| pending(NOT_ENOUGH_MEMORY, text))
}

/// The name of another restore into the same cluster that started later than this one. If this restore has not started, its
/// creation time is compared instead.
fn later_restore<'a>(input: &Input<'a>) -> Option<&'a str> {
    let started = |restore: &ConsulRestore| restore.status.as_ref()?.start_time.clone();
    let own = input.restore;
    let since = started(own).or(own.metadata.creation_timestamp.clone())?;
    let mut others = input.others.iter();
    let later = others.find(|other| {
        other.spec.cluster == own.spec.cluster
            && other.metadata.uid != own.metadata.uid
            && started(other).is_some_and(|at| at > since)
    });
    later?.metadata.name.as_deref()
}

/// Why a started Job must be cancelled.
fn superseded(input: &Input<'_>, started: Option<&Time>) -> Option<String> {
    let is_newer = |cluster: &ConsulCluster| cluster.metadata.creation_timestamp.as_ref() > started;
    if input.cluster.is_none_or(is_newer) {
        return Some(format!(
            "the cluster \"{}\" was deleted",
            input.restore.spec.cluster
        ));
    }
    later_restore(input).map(|name| format!("the ConsulRestore \"{name}\" was started later"))
}

/// Decides once a Job UID is recorded. Only that Job may run.
fn after_recorded(
    input: &Input<'_>,
    status: &mut ConsulRestoreStatus,
    uid: String,
) -> (Summary, JobAction, Duration) {
    let gone = "the Job was deleted before it reported a result, so the restore may or may not have happened: check the data, and create a new ConsulRestore if needed";
    let job = Some(&input.job).filter(|job| job.uid().as_ref() == Some(&uid));
    let result = match job.unwrap_or(&JobStatus::Absent) {
        JobStatus::Absent | JobStatus::Foreign => summary(JobPhase::Failed, "JobGone", gone),
        JobStatus::Suspended { .. } | JobStatus::Running { .. }
            if let Some(why) = superseded(input, status.start_time.as_ref()) =>
        {
            let text = format!("cancelled before it reported a result, because {why}");
            let result = summary(JobPhase::Failed, "Superseded", text);
            return (result, JobAction::Cancel { uid }, AGAIN);
        }
        JobStatus::Suspended { .. } => {
            let result = summary(JobPhase::Running, "Starting", "starting the Job");
            return (result, JobAction::Resume { uid }, SOON);
        }
        JobStatus::Running { problem, .. } => match problem {
            Some(problem) => summary(JobPhase::Running, POD_PROBLEM, problem),
            None => summary(JobPhase::Running, "Running", "restoring the snapshot"),
        },
        JobStatus::Succeeded { report, .. } => {
            status.index = report.as_ref().map(|report| report.index);
            let text = match report {
                Some(report) if report.left_out > 0 => format!(
                    "restored to index {}; {} Consul objects were skipped: `agent snapshot inspect` lists them",
                    report.index, report.left_out
                ),
                Some(report) => format!("restored to index {}", report.index),
                None => "restored".to_owned(),
            };
            return (restored(input, text), JobAction::Nothing, TOKEN_CHECK);
        }
        JobStatus::Failed { why, .. } => summary(JobPhase::Failed, "Failed", why),
    };
    (result, JobAction::Nothing, AGAIN)
}

/// The summary of a successful Job. The restore is complete once the cluster's controller has revoked the old tokens that the
/// snapshot brought back.
fn restored(input: &Input<'_>, text: String) -> Summary {
    let cluster = if input.has_former_tokens {
        input.cluster
    } else {
        None
    };
    match cluster {
        None => summary(JobPhase::Completed, "Restored", text),
        // Do not wait for a paused cluster: the user may be waiting for the restore before resuming it.
        Some(cluster) if cluster.spec.paused => {
            let text = format!(
                "{text}; the snapshot may contain former management tokens, which work until the cluster is resumed"
            );
            summary(JobPhase::Completed, "Restored", text)
        }
        Some(_) => {
            let text = format!(
                "{text}; waiting for the operator to revoke any former management tokens that the snapshot brought back"
            );
            summary(JobPhase::Running, "RevokingTokens", text)
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_snapshot_too_large_for_the_servers_reports_the_needed_memory() {
        let spec = json!({"cluster": "c", "destination": {}});
        let mut snapshot = ConsulSnapshot::new("s", from_value(spec).unwrap());
        snapshot.status.get_or_insert_default().size_bytes = Some(99_000_000);
        let with_limit = |memory: &str| {
            let spec = json!({"resources": {"limits": {"memory": memory}}});
            let cluster = ConsulCluster::new("c", from_value(spec).unwrap());
            lacks_memory(Some(&snapshot), &cluster, &ConsulRestoreStatus::default())
        };
        assert!(
            with_limit("400Mi")
                .unwrap()
                .message
                .contains("at least 473Mi")
        );
        assert_eq!(with_limit("473Mi"), None);
    }
}
