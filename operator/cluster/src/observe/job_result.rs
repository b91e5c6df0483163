//! Reads the result of a check from its Job and pod.

use std::collections::BTreeMap;

use agent_types::formats::{Formats, VersionRange, first_unknown};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use serde::Deserialize;

use crate::snapshot::Snapshot;
use crate::{names, pod_status};
use operator_backup::job_status;
use operator_plan::observe::{Answers, Start};
use operator_plan::plan::release;
use operator_plan::plan::rollout::check::{CheckResult, Obstacle};

/// Time after which a Job without a pod is assumed never to get one, for example because of a quota.
const POD_SECONDS_MAX: f64 = 10.0;

/// Maximum time to wait for a pod's result. Pulling a large image takes minutes.
const RESULT_SECONDS_MAX: f64 = 600.0;

/// Start of the usage hint at the end of the agent's errors, which is cut off.
const HINT: &str = "\nRun 'agent ";

/// Reasons for which a container waits after the kubelet has tried to run its command. CRI-O reports a missing command
/// when it creates the container, and containerd when it starts it.
const COMMAND_ERRORS: [&str; 2] = ["CreateContainerError", "RunContainerError"];

/// The agent's report.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Report {
    /// Version of the agent. Every supported release reports it.
    release: Option<String>,
    formats: Formats,
}

/// The result of the check Job with this name. `read` derives the result from the Job's pod, unless the pod failed to mount its
/// volumes.
pub(super) fn of(
    snapshot: &Snapshot,
    job: &str,
    read: impl Fn(&Pod) -> CheckResult,
) -> CheckResult {
    let objects = &snapshot.objects;
    if let Some(pod) = objects.check_pod(job) {
        return match objects.setup_failures.get(&pod.name_any()) {
            // A node drain can end the pod with any exit code, so ignore the result. The Job is created again.
            _ if pod.metadata.deletion_timestamp.is_some() => CheckResult::Open,
            _ if was_ended_by_reboot(pod) => CheckResult::Absent,
            // The check cannot run, because an agent may be using the claim that failed to mount.
            Some(why) if may_concern_claim(pod, why) => CheckResult::Impossible(why.clone()),
            Some(why) => CheckResult::Lacks(why.clone()),
            None => read(pod),
        };
    }

    let checks = &objects.check_jobs;
    if let Some(refusal) = &checks.list_refusal {
        return CheckResult::Impossible(refusal.clone());
    }
    match checks.pod_refusals.get(job) {
        // Only the Event's text distinguishes a quota from other admission failures.
        Some(why) if why.contains("exceeded quota") => {
            CheckResult::Blocked(Obstacle::Quota, why.clone())
        }
        Some(why) => CheckResult::Blocked(Obstacle::Admission, why.clone()),
        None => {
            let found = checks.jobs.iter().find(|found| found.name_any() == job);
            result_of_job(found, snapshot.now)
        }
    }
}

/// The result of a pod that runs `agent validate`. `own` names the init containers of the template, as opposed to those that
/// admission has injected.
pub(super) fn of_validation(pod: &Pod, own: &[String], now: Timestamp) -> CheckResult {
    result_of_init_containers(pod, own).unwrap_or_else(|| result_of_pod(pod, now))
}

/// The result of a pod whose agent runs a command that writes no report.
pub(super) fn of_command(pod: &Pod, now: Timestamp) -> CheckResult {
    let state = pod_status::agent_container(pod).and_then(|agent| agent.state.as_ref());
    let ended = state.and_then(|state| state.terminated.as_ref());
    if ended.is_some_and(|ended| ended.exit_code == 0) {
        return CheckResult::Succeeded;
    }
    result_of_pod(pod, now)
}

/// Like [`of_command`], but also requires that the sidecars' images and Secrets are available. The sidecars do not run, because
/// their command does not exist.
pub(super) fn of_start(pod: &Pod, own: &[String], now: Timestamp) -> CheckResult {
    let result = result_of_init_containers(pod, own).unwrap_or_else(|| of_command(pod, now));
    if result != CheckResult::Succeeded {
        return result;
    }

    let sidecars = pod_status::containers(pod).filter(|status| status.name != names::CONTAINER);
    for sidecar in sidecars {
        let reason = pod_status::waiting(sidecar).map(|waiting| waiting.reason.as_deref());
        let is_created =
            reason.is_none_or(|reason| COMMAND_ERRORS.contains(&reason.unwrap_or_default()));
        if is_created {
            continue;
        }
        return match pod_status::container_problem(sidecar) {
            Some(problem) => CheckResult::Lacks(format!("container {}: {problem}", sidecar.name)),
            None if is_late(pod, now) => timed_out(),
            None => CheckResult::Open,
        };
    }
    result
}

/// Whether this mount failure may concern a PersistentVolumeClaim. The kubelet's message names the volume that it cannot set up.
fn may_concern_claim(pod: &Pod, failure: &str) -> bool {
    let volumes = pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten());
    let (claims, others): (Vec<_>, Vec<_>) =
        volumes.partition(|volume| volume.persistent_volume_claim.is_some());
    let names_other_volume = others
        .iter()
        .any(|volume| failure.contains(&format!("volume \"{}\"", volume.name)));
    !claims.is_empty() && !names_other_volume
}

/// Whether a container ended for an unknown cause, as after a node reboot, in a pod that was neither evicted nor rejected.
fn was_ended_by_reboot(pod: &Pod) -> bool {
    let Some(status) = pod.status.as_ref().filter(|status| status.reason.is_none()) else {
        return false;
    };

    let init_containers = status.init_container_statuses.iter().flatten();
    init_containers
        .chain(pod_status::agent_container(pod))
        .filter_map(|container| container.state.as_ref()?.terminated.as_ref())
        .any(pod_status::has_unknown_cause)
}

fn is_late(pod: &Pod, now: Timestamp) -> bool {
    let created = pod.metadata.creation_timestamp.as_ref();
    created.is_some_and(|at| pod_status::age_seconds(at, now) > RESULT_SECONDS_MAX)
}

fn timed_out() -> CheckResult {
    CheckResult::Impossible("timed out after 10 minutes".to_owned())
}

fn result_of_job(job: Option<&Job>, now: Timestamp) -> CheckResult {
    let Some(job) = job.filter(|job| !job_status::is_finished(job)) else {
        return CheckResult::Absent;
    };
    let created = job.metadata.creation_timestamp.as_ref();
    if created.is_some_and(|at| pod_status::age_seconds(at, now) > POD_SECONDS_MAX) {
        CheckResult::Impossible("Kubernetes has not created a pod for the Job".to_owned())
    } else {
        CheckResult::Open
    }
}

fn result_of_pod(pod: &Pod, now: Timestamp) -> CheckResult {
    let status = pod.status.clone().unwrap_or_default();
    if let Some(reason) = status.reason {
        // The pod failed as a whole, for example by an eviction.
        let message = status.message.unwrap_or_default();
        return CheckResult::Impossible(format!("{reason}: {message}"));
    }
    let container = pod_status::agent_container(pod);
    let state = container.and_then(|container| container.state.as_ref());
    if let Some(ended) = state.and_then(|state| state.terminated.as_ref()) {
        return result_of_container(ended);
    }

    let is_failing = pod_status::running(pod, now).start == Start::Failing;
    match pod_status::start_problem(pod, now) {
        Some(problem) if is_failing => CheckResult::Refused(problem),
        Some(problem) if container.is_some() => CheckResult::Lacks(problem),
        Some(problem) => CheckResult::Blocked(Obstacle::Scheduling, problem),
        None if !is_late(pod, now) => CheckResult::Open,
        None if state.is_some_and(|state| state.running.is_some()) => {
            CheckResult::Refused("its entrypoint is not the agent".to_owned())
        }
        None => timed_out(),
    }
}

/// A refusal, if one of the init containers in `own` has failed. A Job does not restart them.
fn result_of_init_containers(pod: &Pod, own: &[String]) -> Option<CheckResult> {
    // Look at init containers only while the agent container is waiting. After an eviction or the agent's exit, the kubelet has
    // stopped them, which is not a failure.
    pod_status::waiting(pod_status::agent_container(pod)?)?;
    let status = pod
        .status
        .as_ref()
        .filter(|status| status.reason.is_none())?;
    status
        .init_container_statuses
        .iter()
        .flatten()
        .find_map(|init| {
            let code = init.state.as_ref()?.terminated.as_ref()?.exit_code;
            (code != 0 && own.contains(&init.name)).then(|| {
                CheckResult::Refused(format!(
                    "init container {} exited with code {code}",
                    init.name
                ))
            })
        })
}

fn result_of_container(ended: &ContainerStateTerminated) -> CheckResult {
    let said = ended.message.as_deref().unwrap_or_default();
    if ended.exit_code == 0 {
        return match serde_json::from_str::<Report>(said) {
            Ok(report)
                if report
                    .release
                    .as_deref()
                    .is_none_or(release::is_unsupported) =>
            {
                CheckResult::Refused(format!(
                    "this operator needs an agent of release {} or later",
                    release::OLDEST
                ))
            }
            Ok(report) => CheckResult::Understands(report.formats),
            Err(_) => CheckResult::Refused("its entrypoint is not the agent".to_owned()),
        };
    }
    let said = said.split(HINT).next().unwrap_or_default().trim();
    CheckResult::Refused(match said {
        "" => format!(
            "it exited with code {}: {}",
            ended.exit_code,
            ended.reason.as_deref().unwrap_or("unknown reason")
        ),
        said => job_status::last_line(said),
    })
}

/// Why an agent that supports the `understood` formats cannot replace the running servers.
pub(super) fn mismatch(
    understood: &Formats,
    answers: &BTreeMap<String, Answers>,
) -> Option<String> {
    let mut servers = answers.iter().filter(|(_, answers)| answers.raft.is_some());
    servers.find_map(|(server, answers)| {
        let (format, version) = first_unknown(understood, &answers.formats)?;
        let own = understood.get(format).map(VersionRange::to_string);
        Some(format!(
            "{server} uses version {version} of {format}, and the agent in the image supports {}",
            own.as_deref().unwrap_or("none")
        ))
    })
}

#[cfg(test)]
mod tests;
