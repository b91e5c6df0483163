//! Decides on the next action for a `ConsulRestore`. Pure.
//!
//! A restore changes the cluster at most once. Its Job is created suspended. The Job's UID is then written to a status field that
//! the API server keeps immutable, and only after that is the Job started. Another Job is only started if the recorded one has
//! reported that it changed nothing: if it is gone, the restore has failed. A recreated resource has no status, so the module
//! `once` detects that case from annotations.
//!
//! A Job can be delayed for a long time, for example by a quota. It must not run after its cluster was deleted or another restore
//! has started, because it would then overwrite data that it was not meant for.

mod retry;
mod source;

use std::time::Duration;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use operator_api::agent::lack_of_memory;
use operator_plan::pods::Manifest;

use super::job::{self, JobOwner, JobRequest, PodRequest, Task};
use super::job_status::{JobStatus, POD_PROBLEM, Report};
use super::location::Location;
use super::{
    Summary, age, blocked, conditions, foreign_job, initial_restore, once, pending, ready_for_jobs,
    schedule, stalled, summary,
};
use operator_api::crd::{
    ConsulCluster, ConsulRestore, ConsulRestoreStatus, ConsulSnapshot, Destination, JobPhase, Phase,
};
use operator_api::k8s::annotate;
use operator_api::readiness::Readiness;
use operator_plan::problem::Problem;
pub(crate) use source::{newest_at_creation, reading_newest};

/// Annotation of the Job: generation of the spec that it was created for.
pub const GENERATION: &str = "consulcluster.dev/generation";

/// Delay while waiting.
const AGAIN: Duration = Duration::from_secs(5);
/// Delay between the steps that start the Job.
const SOON: Duration = Duration::from_millis(100);
/// Delay while former management tokens are being revoked.
const TOKEN_CHECK: Duration = Duration::from_secs(1);

const NOT_ENOUGH_MEMORY: &str = "NotEnoughMemory";
const NOT_OWED: &str = "the cluster no longer owes this restore";

/// Input of the decision.
pub struct Input<'a> {
    /// The resource.
    pub restore: &'a ConsulRestore,
    /// Its cluster.
    pub cluster: Option<&'a ConsulCluster>,
    /// Set if the Service with the cluster's name has another owner.
    pub foreign_service: Option<Problem>,
    /// All snapshots of the namespace, if no Job is recorded.
    pub snapshots: &'a [ConsulSnapshot],
    /// Kind and name of a claim or ServiceAccount that the [`destination`] names, and that does not exist.
    pub missing: Option<(&'static str, String)>,
    /// The restores that were started on the cluster's data.
    pub started: &'a [String],
    /// All restores of the namespace.
    pub others: &'a [ConsulRestore],
    /// State of its Job.
    pub job: JobStatus,
    /// The Job's annotation [`GENERATION`].
    pub job_generation: Option<i64>,
    /// Whether the Job has succeeded, and a former management token from the snapshot may still work.
    pub has_former_tokens: bool,
    /// The operator's `--agent-image`.
    pub default_image: Option<&'a str>,
    /// Why the API server has just refused to create the Job.
    pub refusal: Option<String>,
    /// Current time.
    pub now: Timestamp,
}

impl Input<'_> {
    /// UID of the cluster that created this restore for its `restoreFrom`.
    fn owner_uid(&self) -> Option<&String> {
        let mut owners = self.restore.metadata.owner_references.iter().flatten();
        Some(
            &owners
                .find(|owner| owner.kind == "ConsulCluster" && owner.controller == Some(true))?
                .uid,
        )
    }

    /// Whether the cluster created this restore, and still waits for it.
    fn is_owed(&self) -> bool {
        self.owner_uid()
            .zip(self.cluster)
            .is_some_and(|(uid, cluster)| {
                cluster.metadata.uid.as_ref() == Some(uid) && initial_restore::is_open(cluster)
            })
    }

    /// Whether the cluster created this restore, and may now hold other data.
    fn is_withdrawn(&self) -> bool {
        self.owner_uid().is_some() && !self.is_owed()
    }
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

/// The destination that a restore reads, if it is known.
pub fn destination<'a>(
    restore: &'a ConsulRestore,
    snapshots: &'a [ConsulSnapshot],
) -> Option<&'a Destination> {
    let source = &restore.spec.source;
    let named = snapshots
        .iter()
        .find(|found| Some(schedule::name(found)) == source.snapshot.as_deref());
    named
        .map(|named| &named.spec.destination)
        .or(source.destination.as_ref())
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

    let (mut summary, action, again) = match status.job_uid.clone() {
        None => before_recorded(input, &mut status),
        Some(uid) => after_recorded(input, &mut status, uid),
    };

    if summary.phase.is_final() {
        status.completion_time = Some(Time(input.now));
        status.retry = None;
    }
    // Stay stalled during a further attempt, so that the condition does not flap.
    if let Some(retry) = retry::current(input, &status)
        && retry.failures > 0
        && summary.readiness == Readiness::Waiting
    {
        summary.readiness = Readiness::Stalled;
        // A pod's problem is read back from the conditions, so its message must not grow.
        if summary.reason != POD_PROBLEM {
            let earlier = format!("; the last attempt failed: {}", retry.error);
            summary.message.push_str(&earlier);
        }
    }

    let generation = input.restore.metadata.generation;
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
    let wanted = create(input, status);
    let Some(uid) = input.job.uid() else {
        return match wanted {
            Ok(job) => (
                pending("JobCreated", "created the Job"),
                JobAction::CreateSuspended(job),
                SOON,
            ),
            Err(summary) => (summary, JobAction::Nothing, AGAIN),
        };
    };

    let has_failed = status
        .retry
        .as_ref()
        .is_some_and(|retry| retry.job_uid.as_ref() == Some(&uid));
    let is_suspended = matches!(input.job, JobStatus::Suspended { .. });
    let is_outdated = is_suspended && input.job_generation != input.restore.metadata.generation;
    match wanted {
        // A failed Job is kept for its logs until the next attempt.
        Err(summary) if has_failed => (summary, JobAction::Nothing, AGAIN),
        Err(summary) if is_suspended => (summary, JobAction::Cancel { uid }, AGAIN),
        Ok(_) if has_failed || is_outdated => (
            pending("JobReplaced", "replacing the Job"),
            JobAction::Cancel { uid },
            SOON,
        ),
        // Record this Job as the only one that may run the restore, even if a user has already started it manually.
        _ => {
            status.job_uid = Some(uid);
            status.start_time = Some(Time(input.now));
            let summary = summary(JobPhase::Running, "Reserved", "starting the Job");
            (summary, JobAction::Nothing, SOON)
        }
    }
}

/// The Job, or the reason why none may start.
fn create(
    input: &Input<'_>,
    status: &mut ConsulRestoreStatus,
) -> Result<Box<Manifest<Job>>, Summary> {
    check_permitted(input, status)?;
    retry::check_due(input, status)?;

    let source = source::find(input).map_err(|error| match error {
        source::Error::Awaited(summary) => summary,
        source::Error::Wrong(summary) => retry::note_obstacle(input, status, summary),
    })?;
    let taken = source
        .snapshot
        .and_then(|snapshot| snapshot.status.as_ref());
    note_file(status, &source.location);
    status.snapshot_time = taken.and_then(|taken| taken.start_time.clone());

    let spec = &input.restore.spec;
    let cluster = ready_for_jobs(&spec.cluster, input.cluster, input.foreign_service.as_ref())?;
    if !input.is_owed() {
        source::check_still_newest(input)
            .map_err(|newer| retry::note_obstacle(input, status, newer))?;
    }
    // The pod would never start, and so could not report that it changed nothing.
    if let Some((kind, name)) = &input.missing {
        let text = format!(
            "there is no {kind} \"{name}\" in this namespace: create it, or correct the source"
        );
        return Err(retry::note_obstacle(
            input,
            status,
            blocked("SourceNotFound", text),
        ));
    }
    if let Some(summary) = lacks_memory(source.snapshot, cluster, status) {
        return Err(summary);
    }
    if let Some(why) = &input.refusal {
        return Err(blocked("JobRefused", why));
    }

    let sha256 = taken.and_then(|taken| taken.sha256.as_ref());
    let mut job = job::job(&JobRequest {
        job_owner: Some(job_owner(input.restore)),
        pod: PodRequest {
            cluster,
            task: Task::Restore {
                key_secret: spec.source.private_key_secret.as_deref(),
            },
            default_image: input.default_image,
            location: &source.location,
            flags: Vec::from_iter(sha256.map(|sha256| format!("-sha256={sha256}"))),
            resources: spec.resources.as_ref(),
        },
        time_limit_seconds: spec.time_limit_seconds,
        // No retries, because a second pod would restore the snapshot a second time.
        retries: 0,
        suspended: true,
    })?;
    if let Some(generation) = input.restore.metadata.generation {
        annotate(&mut job.typed.metadata, GENERATION, generation.to_string());
    }
    Ok(job)
}

/// Fails if this resource may not run a Job, whatever its source is.
fn check_permitted(input: &Input<'_>, status: &ConsulRestoreStatus) -> Result<(), Summary> {
    if input.job == JobStatus::Foreign {
        return Err(foreign_job(&job_owner(input.restore)));
    }
    if input.is_withdrawn() {
        return Err(summary(JobPhase::Failed, "Superseded", NOT_OWED));
    }
    if let Some(retry) = retry::current(input, status)
        && let Some(why) = deleted_since(input, Some(&retry.since))
    {
        let text = format!("nothing was restored, and {why}");
        return Err(summary(JobPhase::Failed, "Superseded", text));
    }
    // A cluster that owes its restore has no data to lose, and creates the resource again after a failure.
    match once::unconfirmed(input.restore, input.started, later_restore(input)) {
        Some(why) if !input.is_owed() => Err(stalled("ConfirmationNeeded", why)),
        _ => Ok(()),
    }
}

fn note_file(status: &mut ConsulRestoreStatus, location: &Location) {
    status.location = Some(location.location());
    status.file = (!location.is_whole()).then(|| location.file.clone());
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

/// A message if the cluster that existed at this time is gone, even if another one has its name.
fn deleted_since(input: &Input<'_>, time: Option<&Time>) -> Option<String> {
    let is_newer = |cluster: &ConsulCluster| cluster.metadata.creation_timestamp.as_ref() > time;
    let message = || format!("the cluster \"{}\" was deleted", input.restore.spec.cluster);
    input.cluster.is_none_or(is_newer).then(message)
}

/// Why a started Job must be cancelled.
fn superseded(input: &Input<'_>, started: Option<&Time>) -> Option<String> {
    if let Some(why) = deleted_since(input, started) {
        return Some(why);
    }
    if input.is_withdrawn() {
        return Some(NOT_OWED.to_owned());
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
            status.retry = None;
            let text = match report {
                Some(report) => note_result(input, status, report),
                None => "restored".to_owned(),
            };
            return (restored(input, text), JobAction::Nothing, TOKEN_CHECK);
        }
        JobStatus::Failed {
            why,
            is_unchanged: true,
            ..
        } => retry::note_failure(input, status, uid, why),
        JobStatus::Failed { why, .. } => summary(JobPhase::Failed, "Failed", why),
    };
    (result, JobAction::Nothing, AGAIN)
}

/// Copies the report of a successful Job to the status, and returns the message.
fn note_result(input: &Input<'_>, status: &mut ConsulRestoreStatus, report: &Report) -> String {
    status.index = Some(report.index);
    if let (Some(destination), Some(file), None) = (
        &input.restore.spec.source.destination,
        &report.file,
        &status.file,
    ) {
        note_file(
            status,
            &Location {
                destination: destination.clone(),
                file: file.clone(),
            },
        );
    }
    if report.taken.is_some() {
        status.snapshot_time.clone_from(&report.taken);
    }

    let mut text = format!(
        "restored {}",
        status.file.as_deref().unwrap_or("the snapshot")
    );
    if let (Some(taken), Some(started)) = (&status.snapshot_time, &status.start_time) {
        text.push_str(&format!(", taken {} earlier,", age(taken.0, started.0)));
    }
    text.push_str(&format!(" to index {}", report.index));
    if report.left_out > 0 {
        text.push_str(&format!(
            "; {} Consul objects were skipped: `agent snapshot inspect` lists them",
            report.left_out
        ));
    }
    text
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
