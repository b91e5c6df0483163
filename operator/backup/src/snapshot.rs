//! Decides on the next action for a `ConsulSnapshot`. Pure.

use std::time::Duration;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::job::{self, JobOwner, JobRequest, Recipient};
use super::job_status::{JobStatus, POD_PROBLEM};
use super::location::Location;
use super::{
    SCHEDULE, Summary, blocked, conditions, foreign_job, hibernates, initial_restore, once,
    pending, ready_for_jobs, summary,
};
use operator_api::crd::{ConsulCluster, ConsulSnapshot, ConsulSnapshotStatus, JobPhase};
use operator_plan::pods::Manifest;
use operator_plan::problem::Problem;

/// Number of retries, for transient errors.
const RETRIES: i32 = 2;
/// Requeue delay while the snapshot is waiting to start or its Job is running.
const AGAIN: Duration = Duration::from_secs(5);

/// Input of the decision.
pub struct Input<'a> {
    /// The resource.
    pub snapshot: &'a ConsulSnapshot,
    /// Its cluster.
    pub cluster: Option<&'a ConsulCluster>,
    /// Set if the Service with the cluster's name has another owner.
    pub foreign_service: Option<Problem>,
    /// State of its Job.
    pub job: JobStatus,
    /// Agent image. None if neither the cluster's spec nor the operator has one.
    pub image: Option<&'a str>,
    /// Snapshots of the same schedule to delete after this one is verified.
    pub expired: Vec<ExpiredSnapshot>,
    /// Why the API server has just refused to create the Job.
    pub refusal: Option<String>,
    /// Current time.
    pub now: Timestamp,
}

/// A snapshot to delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpiredSnapshot {
    /// Name of its resource.
    pub name: String,
    /// Location of its file.
    pub location: Location,
}

/// Action on the Job.
#[derive(Debug, Clone, PartialEq)]
pub enum JobAction {
    /// No action.
    Nothing,
    /// Create the Job.
    Create(Box<Manifest<Job>>),
    /// Delete the Job, which is no longer needed.
    Delete {
        /// UID of the Job.
        uid: String,
    },
}

/// The decision.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    /// Action on the Job.
    pub action: JobAction,
    /// Resources whose files were deleted.
    pub forget: Vec<String>,
    /// The new status.
    pub status: ConsulSnapshotStatus,
    /// Delay before the next reconciliation. None to wait for a change.
    pub again: Option<Duration>,
}

/// Location of the snapshot's file. The name is unique, so no file is overwritten.
pub fn location(snapshot: &ConsulSnapshot) -> Location {
    let name = snapshot.metadata.name.as_deref().unwrap_or_default();
    let uid = snapshot.metadata.uid.as_deref().unwrap_or_default();
    // Prefer the recorded file name, because a recreated resource has a different UID.
    let recorded = once::recorded_result(snapshot).and_then(|status| status.file);
    Location {
        destination: snapshot.spec.destination.clone(),
        file: recorded.unwrap_or_else(|| format!("{name}-{}.snap", job::short(uid))),
    }
}

/// Owner of the Job.
pub fn job_owner(snapshot: &ConsulSnapshot) -> JobOwner<'_> {
    let labels = snapshot.metadata.labels.as_ref();
    JobOwner {
        kind: "ConsulSnapshot",
        name: snapshot.metadata.name.as_deref().unwrap_or_default(),
        uid: snapshot.metadata.uid.as_deref().unwrap_or_default(),
        schedule: labels.and_then(|labels| Some(labels.get(SCHEDULE)?.as_str())),
    }
}

/// Makes the decision. The same input always gives the same result.
pub fn decide(input: &Input<'_>) -> Decision {
    let before = input.snapshot.status.clone().unwrap_or_default();
    if before.phase.is_final() {
        // A successful Job is deleted; a failed one remains for its log. A suspended one must not run later.
        let action = match (&input.job, before.phase) {
            (JobStatus::Succeeded { uid, .. }, JobPhase::Completed)
            | (JobStatus::Suspended { uid }, JobPhase::Failed) => {
                JobAction::Delete { uid: uid.clone() }
            }
            _ => JobAction::Nothing,
        };
        return Decision {
            action,
            forget: Vec::new(),
            status: before,
            again: None,
        };
    }

    let mut status = before;
    // The write of the status may have failed after the Job was created.
    if status.file.is_none() && !matches!(input.job, JobStatus::Absent | JobStatus::Foreign) {
        note_start(input, &mut status);
    }

    let mut forget = Vec::new();
    let mut action = JobAction::Nothing;
    let mut summary = match &input.job {
        _ if let Some(recorded) = once::recorded_result(input.snapshot) => {
            status = recorded;
            let reason = match status.phase {
                JobPhase::Completed => "Verified",
                _ => "Failed",
            };
            let message = status.message.clone().unwrap_or_default();
            summary(status.phase, reason, message)
        }
        JobStatus::Absent => match create(input, &mut status) {
            Ok(creation) => {
                action = creation;
                summary(JobPhase::Running, "JobCreated", "starting the Job")
            }
            Err(summary) => summary,
        },
        JobStatus::Foreign => foreign_job(&job_owner(input.snapshot)),
        JobStatus::Suspended { .. } => pending("JobSuspended", "the Job is suspended"),
        JobStatus::Running { problem, .. } => match problem {
            Some(problem) => summary(JobPhase::Running, POD_PROBLEM, problem),
            None => summary(JobPhase::Running, "Running", "taking the snapshot"),
        },
        JobStatus::Succeeded { report, .. } => {
            succeeded(input, report.as_ref(), &mut status, &mut forget)
        }
        JobStatus::Failed { why, .. } => {
            status.completion_time = Some(Time(input.now));
            summary(JobPhase::Failed, "Failed", why.clone())
        }
    };

    if summary.phase == JobPhase::Pending && blocks_schedule(input) {
        status.completion_time = Some(Time(input.now));
        let message = format!(
            "the snapshot was not started within its time limit: {}",
            summary.message
        );
        summary = super::summary(JobPhase::Failed, summary.reason, message);
    }

    let generation = input.snapshot.metadata.generation;
    status.observed_generation = generation;
    status.phase = summary.phase;
    status.message = Some(summary.message.clone());
    status.conditions = conditions(&summary, &status.conditions, generation, input.now);

    // After a final phase, requeue soon to delete the Job. A watch reports everything else.
    let again = Some(match action {
        JobAction::Create(_) => Duration::from_secs(1),
        _ if summary.phase.is_final() => Duration::from_millis(100),
        _ => AGAIN,
    });
    Decision {
        action,
        forget,
        status,
        again,
    }
}

/// Whether a scheduled snapshot has been pending for longer than its time limit. It blocks the schedule's next snapshot, and
/// Kubernetes applies no deadline to a suspended Job.
fn blocks_schedule(input: &Input<'_>) -> bool {
    let ConsulSnapshot { metadata, spec, .. } = input.snapshot;
    let limit = SignedDuration::from_secs(spec.time_limit_seconds);
    let status = input.snapshot.status.as_ref();
    let started = status.and_then(|status| status.start_time.as_ref());
    let since = started.or(metadata.creation_timestamp.as_ref());
    since.is_some_and(|since| input.now.duration_since(since.0) > limit)
        && job_owner(input.snapshot).schedule.is_some()
        && !input.cluster.is_some_and(hibernates)
}

/// The action that creates the Job, or the reason why it cannot be created.
fn create(input: &Input<'_>, status: &mut ConsulSnapshotStatus) -> Result<JobAction, Summary> {
    let spec = &input.snapshot.spec;
    let service = input.foreign_service.as_ref();
    let (cluster, image) = ready_for_jobs(&spec.cluster, input.cluster, service, input.image)?;
    // Wait for the initial restore, or a snapshot of the empty cluster would become the schedule's newest one.
    if initial_restore::is_open(cluster) && job_owner(input.snapshot).schedule.is_some() {
        let text = format!(
            "the cluster \"{}\" is being restored from a snapshot",
            spec.cluster
        );
        return Err(pending("ClusterRestoring", text));
    }
    if let Some(why) = input.refusal.clone() {
        return Err(blocked("JobRefused", why));
    }

    let location = location(input.snapshot);
    let mut flags = Vec::new();
    if spec.destination.pvc.is_some() {
        flags.push("-make-folders".to_owned());
    }
    for expired in &input.expired {
        flags.push(format!("-delete={}", expired.location.argument()));
    }

    note_start(input, status);
    let request = JobRequest {
        job_owner: job_owner(input.snapshot),
        cluster,
        recipient: Recipient::Cluster,
        image,
        location: &location,
        verb: "save",
        flags,
        time_limit_seconds: spec.time_limit_seconds,
        resources: spec.resources.as_ref(),
        retries: RETRIES,
        suspended: false,
    };
    Ok(JobAction::Create(job::job(&request)))
}

fn note_start(input: &Input<'_>, status: &mut ConsulSnapshotStatus) {
    let location = location(input.snapshot);
    status.location = Some(location.location());
    status.file = Some(location.file);
    status.start_time.get_or_insert(Time(input.now));
    status.cluster_id = input
        .cluster
        .and_then(|cluster| cluster.status.as_ref()?.cluster_id.clone());
}

fn succeeded(
    input: &Input<'_>,
    report: Option<&super::job_status::Report>,
    status: &mut ConsulSnapshotStatus,
    forget: &mut Vec<String>,
) -> Summary {
    status.completion_time = Some(Time(input.now));
    let Some(report) = report else {
        // Without a report there is no proof of the verification.
        let text = "the Job succeeded, but its result is unknown: its pod was deleted, or its termination message was truncated".to_owned();
        return summary(JobPhase::Failed, "NoReport", text);
    };

    status.index = Some(report.index);
    status.size_bytes = Some(report.size);
    status.sha256 = Some(report.sha256.clone());
    for expired in &input.expired {
        if report.deleted.contains(&expired.location.argument()) {
            forget.push(expired.name.clone());
        }
    }

    let mut text = format!("verified, up to index {}", report.index);
    if let Some(kept) = report.not_deleted.first() {
        text.push_str(&format!(
            "; {} could not be deleted: {}",
            kept.location, kept.error
        ));
    }
    summary(JobPhase::Completed, "Verified", text)
}
