//! Decides on the next action for a `ConsulSnapshot`. Pure.

use std::time::Duration;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::job::{self, JobOwner, JobRequest, PodRequest, Task};
use super::job_status::{JobStatus, POD_PROBLEM};
use super::location::Location;
use super::{
    SCHEDULE, Summary, blocked, conditions, foreign_job, hibernates, initial_restore, once,
    pending, ready_for_jobs, restore, summary,
};
use operator_api::agent::Recipients;
use operator_api::crd::{
    ConsulCluster, ConsulRestore, ConsulSnapshot, ConsulSnapshotStatus, Encryption, JobPhase,
    encryption_required,
};
use operator_api::names;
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
    /// The operator's `--agent-image`.
    pub default_image: Option<&'a str>,
    /// All restores of the namespace, if the Job is still to be created.
    pub restores: &'a [ConsulRestore],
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
        file: recorded
            .unwrap_or_else(|| format!("{name}-{}{}", job::short(uid), extension(snapshot))),
    }
}

/// Whether the snapshot has recipients.
pub(crate) fn is_encrypted(snapshot: &ConsulSnapshot) -> bool {
    !Encryption::recipients(snapshot.spec.encryption.as_ref()).is_empty()
}

/// The end of the file's name.
pub(crate) fn extension(snapshot: &ConsulSnapshot) -> &'static str {
    if is_encrypted(snapshot) {
        ".snap.age"
    } else {
        ".snap"
    }
}

/// Fails if nothing can be encrypted to the recipients. The schema cannot check their checksums.
pub(crate) fn check_recipients(recipients: &[String]) -> Result<(), Summary> {
    match Recipients::parse(recipients) {
        Err(error) if !recipients.is_empty() => {
            let text = format!("spec.encryption.recipients: {error}");
            Err(summary(JobPhase::Failed, "InvalidRecipient", text))
        }
        _ => Ok(()),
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
        JobStatus::Failed { why, .. } => summary(JobPhase::Failed, "Failed", why.clone()),
    };

    if summary.phase == JobPhase::Pending && blocks_schedule(input) {
        let message = format!(
            "the snapshot was not started within its time limit: {}",
            summary.message
        );
        summary = super::summary(JobPhase::Failed, summary.reason, message);
    }

    if summary.phase.is_final() {
        status.completion_time.get_or_insert(Time(input.now));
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
    let ConsulSnapshot { metadata, spec, .. } = input.snapshot;
    // The operator's own snapshots are those of a stored schedule, which must go on. The API server cannot enforce this rule,
    // because it must accept a finished snapshot that a backup tool creates again.
    let manager = metadata
        .labels
        .as_ref()
        .and_then(|labels| labels.get(names::MANAGED_BY));
    if spec.encryption.is_none() && manager.is_none_or(|manager| manager != names::MANAGER) {
        let text = format!("{}, in a new ConsulSnapshot", encryption_required());
        return Err(summary(JobPhase::Failed, "EncryptionNotChosen", text));
    }
    let recipients = Encryption::recipients(spec.encryption.as_ref());
    check_recipients(recipients)?;

    let cluster = ready_for_jobs(&spec.cluster, input.cluster, input.foreign_service.as_ref())?;
    // In both cases, this snapshot would become the newest one of its destination, and be restored instead of the lost data.
    if initial_restore::is_open(cluster) {
        let text = format!(
            "the cluster \"{}\" waits for its spec.restoreFrom",
            spec.cluster
        );
        return Err(pending("ClusterRestoring", text));
    }
    if let Some(name) = restore::reading_newest(input.restores, &spec.destination) {
        let text = format!(
            "the ConsulRestore \"{name}\" is restoring the newest snapshot of this destination"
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

    let job = job::job(&JobRequest {
        job_owner: Some(job_owner(input.snapshot)),
        pod: PodRequest {
            cluster,
            task: Task::Save { recipients },
            default_image: input.default_image,
            location: &location,
            flags,
            resources: spec.resources.as_ref(),
        },
        time_limit_seconds: spec.time_limit_seconds,
        retries: RETRIES,
        suspended: false,
    })?;
    note_start(input, status);
    Ok(JobAction::Create(job))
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
