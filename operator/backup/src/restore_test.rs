//! Decides when a schedule restores its newest snapshot into a temporary server, and what the result is. Pure.
//!
//! A schedule has at most one test Job, which names its snapshot in an annotation. The Job is deleted only after its result is in
//! the status. A failed Job is kept for its logs until the next test.
//!
//! The Job is an ordinary restore with a temporary server as its sidecar.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::job::{self, JobOwner, JobRequest, PodRequest, SCHEDULE_KIND, Task};
use super::job_status::JobStatus;
use super::schedule::{self, in_order, name, phase};
use super::snapshot::{self, JobAction};
use super::{foreign_job, not_found, summary};
use operator_api::crd::{
    ConsulCluster, ConsulSnapshot, ConsulSnapshotSchedule, Encryption, JobPhase, RestoreTest,
    RestoreTestStatus, condition,
};
use operator_api::k8s::annotate;

/// Annotation of the Job: name of the snapshot that it restores.
pub const SNAPSHOT: &str = "consulcluster.dev/snapshot";

/// Number of retries. A retry is safe because each pod has a new server, and useful because an eviction does not mean that the
/// snapshot is bad.
const RETRIES: i32 = 1;
/// Requeue delay while a test is in progress. Polling is needed because test Jobs are not watched.
const AGAIN: Duration = Duration::from_secs(5);

const NO_PRIVATE_KEY: &str = "restore tests cannot read encrypted snapshots: set spec.restoreTest.privateKeySecret to a Secret that has the private key under private-key";

/// Input of the decision.
pub struct Input<'a> {
    /// The resource.
    pub schedule: &'a ConsulSnapshotSchedule,
    /// Its snapshots, in any order.
    pub made: &'a [ConsulSnapshot],
    /// The ConsulCluster that the schedule backs up; `None` if it does not exist. The test Job takes its pod settings from this
    /// cluster's spec.
    pub cluster: Option<&'a ConsulCluster>,
    /// The operator's `--agent-image`.
    pub default_image: Option<&'a str>,
    /// State of the Job.
    pub job: JobStatus,
    /// The snapshot that the Job names.
    pub tested: Option<String>,
    /// Current time.
    pub now: Timestamp,
}

/// Owner of the Job.
pub fn job_owner(schedule: &ConsulSnapshotSchedule) -> JobOwner<'_> {
    let name = schedule.metadata.name.as_deref().unwrap_or_default();
    JobOwner {
        kind: SCHEDULE_KIND,
        name,
        uid: schedule.metadata.uid.as_deref().unwrap_or_default(),
        schedule: Some(name),
    }
}

/// Whether the schedule has restore tests, or may have a leftover test Job.
pub fn applies(schedule: &ConsulSnapshotSchedule) -> bool {
    schedule.spec.restore_test.is_some() || recorded(schedule).is_some()
}

pub(super) fn recorded(schedule: &ConsulSnapshotSchedule) -> Option<&RestoreTestStatus> {
    schedule.status.as_ref()?.restore_test.as_ref()
}

/// Adds the tests to the decision of the schedule, and returns what to do with the Job.
pub fn decide(input: &Input<'_>, decision: &mut schedule::Decision) -> JobAction {
    let Some(settings) = &input.schedule.spec.restore_test else {
        decision.status.restore_test = None;
        return delete(&input.job);
    };
    let mut status = recorded(input.schedule).cloned().unwrap_or_default();
    let action = advance(input, settings, &mut status);
    if action != JobAction::Nothing || status.phase == JobPhase::Running {
        decision.again = Some(decision.again.map_or(AGAIN, |again| again.min(AGAIN)));
    }

    let problem = if lacks_private_key(input, settings) {
        Some(summary(
            JobPhase::Failed,
            "PrivateKeyMissing",
            NO_PRIVATE_KEY,
        ))
    } else if status.failures > 0 {
        let why = status.message.as_deref().unwrap_or_default();
        let text = format!("the last restore test failed; {why}");
        Some(summary(JobPhase::Failed, "RestoreTestFailed", text))
    } else {
        None
    };
    if let Some(problem) = problem
        && condition::is_true(&decision.status.conditions, condition::READY)
    {
        schedule::report(input.schedule, &problem, &mut decision.status, input.now);
    }
    decision.status.restore_test = Some(status);
    action
}

/// Whether the next snapshot or the newest one is encrypted, and the tests have no key.
fn lacks_private_key(input: &Input<'_>, settings: &RestoreTest) -> bool {
    let encrypts = !Encryption::recipients(input.schedule.spec.encryption.as_ref()).is_empty();
    let needs_key = encrypts || newest(input.made).is_some_and(snapshot::is_encrypted);
    needs_key && settings.private_key_secret.is_none()
}

/// The newest verified snapshot.
fn newest(made: &[ConsulSnapshot]) -> Option<&ConsulSnapshot> {
    let mut latest_first = in_order(made).into_iter();
    latest_first.find(|snapshot| phase(snapshot) == JobPhase::Completed)
}

fn delete(job: &JobStatus) -> JobAction {
    job.uid()
        .map_or(JobAction::Nothing, |uid| JobAction::Delete { uid })
}

fn advance(input: &Input<'_>, settings: &RestoreTest, status: &mut RestoreTestStatus) -> JobAction {
    let tested = input.tested.as_deref().unwrap_or_default();
    let is_recorded = status.phase.is_final() && status.snapshot == input.tested;
    let owner = job_owner(input.schedule);
    let job_name = job::name(&owner);
    let newest = newest(input.made);
    let is_outdated = newest.is_some_and(|newest| name(newest) != tested);

    let (next, message) = match &input.job {
        JobStatus::Absent => return start(input, settings, newest, status),
        JobStatus::Foreign => (JobPhase::Pending, foreign_job(&owner).message),
        JobStatus::Suspended { .. } if is_outdated => return delete(&input.job),
        JobStatus::Suspended { .. } => (JobPhase::Running, "the Job is suspended".to_owned()),
        JobStatus::Running { problem, .. } => {
            let problem = problem.as_ref().map(|problem| format!(": {problem}"));
            let text = format!("restoring {tested}{}", problem.unwrap_or_default());
            (JobPhase::Running, text)
        }
        JobStatus::Succeeded { .. } if is_recorded => return delete(&input.job),
        JobStatus::Succeeded { .. } => {
            status.last_success.clone_from(&input.tested);
            status.last_success_time = Some(Time(input.now));
            status.failures = 0;
            let text = format!("{tested} was restored into a temporary server");
            (JobPhase::Completed, text)
        }
        JobStatus::Failed { .. } if is_recorded && is_outdated => return delete(&input.job),
        JobStatus::Failed { .. } if is_recorded => return JobAction::Nothing,
        // Do not count the failure if retention has deleted the tested file. While another snapshot is running, wait, because its
        // Job may have deleted the file.
        JobStatus::Failed { .. } if input.made.iter().all(|s| name(s) != tested) => {
            return delete(&input.job);
        }
        JobStatus::Failed { .. } if input.made.iter().any(|s| phase(s) == JobPhase::Running) => {
            return JobAction::Nothing;
        }
        JobStatus::Failed { why, .. } => {
            status.failures = status.failures.saturating_add(1);
            let text = format!(
                "{tested} could not be restored: {why}; read the logs of Job {job_name}, and delete it to test again"
            );
            (JobPhase::Failed, text)
        }
    };

    status.phase = next;
    status.snapshot.clone_from(&input.tested);
    status.message = Some(message);
    JobAction::Nothing
}

/// Creates the Job, if a test is due.
fn start(
    input: &Input<'_>,
    settings: &RestoreTest,
    newest: Option<&ConsulSnapshot>,
    status: &mut RestoreTestStatus,
) -> JobAction {
    let spec = &input.schedule.spec;
    let interval = SignedDuration::from_hours(settings.min_interval_hours.into());
    let is_recent = |at: &Time| input.now.duration_since(at.0) < interval;
    let is_proven = newest.map(name) == status.last_success.as_deref()
        || status.last_success_time.as_ref().is_some_and(is_recent);
    if status.phase == JobPhase::Completed && is_proven {
        return JobAction::Nothing;
    }

    let mut wait = |why: String| {
        status.phase = JobPhase::Pending;
        status.message = Some(why);
        JobAction::Nothing
    };
    if lacks_private_key(input, settings) {
        return wait(NO_PRIVATE_KEY.to_owned());
    }
    let Some(newest) = newest else {
        return wait("there is no verified snapshot".to_owned());
    };
    let Some(cluster) = input.cluster else {
        return wait(not_found(&spec.cluster));
    };

    let checksum = newest.status.as_ref().and_then(|s| s.sha256.as_ref());
    let task = Task::Test {
        key_secret: settings.private_key_secret.as_deref(),
        server_resources: settings
            .resources
            .as_ref()
            .or(cluster.spec.resources.as_ref()),
    };
    let job = job::job(&JobRequest {
        job_owner: Some(job_owner(input.schedule)),
        pod: PodRequest {
            cluster,
            task,
            default_image: input.default_image,
            location: &snapshot::location(newest),
            flags: Vec::from_iter(checksum.map(|sha256| format!("-sha256={sha256}"))),
            resources: spec.resources.as_ref(),
        },
        time_limit_seconds: spec.time_limit_seconds,
        retries: RETRIES,
        suspended: false,
    });
    let mut job = match job {
        Ok(job) => job,
        Err(error) => return wait(error.to_string()),
    };
    annotate(&mut job.typed.metadata, SNAPSHOT, name(newest));

    status.phase = JobPhase::Running;
    status.snapshot = Some(name(newest).to_owned());
    status.message = Some(format!("restoring {}", name(newest)));
    JobAction::Create(job)
}
