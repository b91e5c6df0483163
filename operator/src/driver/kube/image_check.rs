//! Checks another image with a Job before the servers' template gets it.
//!
//! The template is the only record: once it has the image, the check is over. Until then, everything
//! that starts a server starts it with the image that the others run.
//!
//! A check that cannot run says nothing about the image. The servers then change to it without one:
//! one at a time, and no further than to the first that does not come back.

use std::collections::BTreeMap;

use agent_types::formats::{Formats, VersionRange, first_unknown, release_0_1_0};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use k8s_openapi::jiff::Timestamp;
use kube::api::PropagationPolicy;
use serde::Deserialize;

use super::objects::{self, Kind, Object, replica_count};
use super::{Error, Kube, names, observe, pod_status};
use crate::backup::job_status;
use crate::observe::{Answers, BootstrapState, CheckSubject, ImageCheck, ImageCheckState};

/// Time after which a Job without a pod gets none, for example because of a quota.
const POD_SECONDS_MAX: f64 = 10.0;

/// Time after which a pod without a result is not waited for. Pulling a large image takes minutes.
const RESULT_SECONDS_MAX: f64 = 600.0;

/// How the agent of release 0.1.0 refuses the first argument of the check. Other programs use other
/// words.
const RELEASE_0_1_0: &str = "flag provided but not defined: -report\nRun 'agent validate -help'";

/// The last line of such errors, which is no help here.
const HINT: &str = "\nRun 'agent ";

/// What the Job of a check and its pod say.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum CheckResult {
    /// There is no Job, or one that ended without a result.
    Absent,
    /// There is no result yet.
    Open,
    /// The agent runs, accepts the configuration, and understands these formats.
    Understands(Formats),
    /// A server with this image would not start.
    Refused(String),
    /// There will be no result, for a reason that has nothing to do with the image.
    Impossible(String),
}

/// The agent's report.
#[derive(Deserialize)]
struct Report {
    #[serde(rename = "Formats")]
    formats: Formats,
}

/// Whether the pod belongs to a check.
pub(super) fn is_check(pod: &Pod) -> bool {
    let labels = pod.metadata.labels.as_ref();
    let role = labels.and_then(|labels| labels.get(names::ROLE));
    role.is_some_and(|role| role == names::IMAGE_CHECK)
}

/// The Job of a pod.
fn job_of(pod: &Pod) -> Option<&OwnerReference> {
    let mut owners = pod.metadata.owner_references.iter().flatten();
    owners.find(|owner| owner.kind == "Job")
}

fn result_of_job(job: Option<&Job>, now: Timestamp) -> CheckResult {
    let Some(job) = job.filter(|job| !job_status::is_finished(job)) else {
        return CheckResult::Absent;
    };
    let created = job.metadata.creation_timestamp.as_ref();
    match created.is_some_and(|at| pod_status::age_seconds(at, now) > POD_SECONDS_MAX) {
        true => CheckResult::Impossible("Kubernetes has not created a pod for the Job".to_owned()),
        false => CheckResult::Open,
    }
}

fn result_of_pod(pod: &Pod, now: Timestamp) -> CheckResult {
    let status = pod.status.clone().unwrap_or_default();
    if let Some(reason) = status.reason {
        // Evicted, for example.
        let message = status.message.unwrap_or_default();
        return CheckResult::Impossible(format!("{reason}: {message}"));
    }
    let container = pod_status::agent_container(pod);
    let state = container.and_then(|container| container.state.as_ref());
    if let Some(ended) = state.and_then(|state| state.terminated.as_ref()) {
        return result_of_container(ended);
    }
    let created = pod.metadata.creation_timestamp.as_ref();
    let is_late = created.is_some_and(|at| pod_status::age_seconds(at, now) > RESULT_SECONDS_MAX);
    match pod_status::start_problem(pod, now) {
        Some(problem) if container.is_some() => CheckResult::Refused(problem),
        // No node has room for the pod. The servers have theirs.
        Some(problem) => CheckResult::Impossible(problem),
        None if !is_late => CheckResult::Open,
        None if state.is_some_and(|state| state.running.is_some()) => {
            CheckResult::Refused("its entrypoint is not the agent".to_owned())
        }
        None => CheckResult::Impossible("timed out after 10 minutes".to_owned()),
    }
}

fn result_of_container(ended: &ContainerStateTerminated) -> CheckResult {
    let said = ended.message.as_deref().unwrap_or_default();
    if ended.exit_code == 0 {
        return match serde_json::from_str::<Report>(said) {
            Ok(report) => CheckResult::Understands(report.formats),
            Err(_) => CheckResult::Refused("its entrypoint is not the agent".to_owned()),
        };
    }
    if said.contains(RELEASE_0_1_0) {
        return CheckResult::Understands(release_0_1_0());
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

/// Why an agent that understands these formats cannot take the place of the servers.
fn mismatch(understood: &Formats, answers: &BTreeMap<String, Answers>) -> Option<String> {
    let former = release_0_1_0();
    let mut servers = answers.iter().filter(|(_, answers)| answers.raft.is_some());
    servers.find_map(|(server, answers)| {
        let in_use = match answers.formats.is_empty() {
            true => &former,
            false => &answers.formats,
        };
        let (format, version) = first_unknown(understood, in_use)?;
        let own = understood.get(format).map(VersionRange::to_string);
        Some(format!(
            "{server} uses version {version} of {format}, and the agent in the image supports {}",
            own.as_deref().unwrap_or("none")
        ))
    })
}

impl Kube {
    /// The image that servers are started with, if changes are checked first. A cluster that is being
    /// formed has no servers to protect, and a hibernated one wakes with what it had.
    pub(super) fn protected_image(&self) -> Option<&str> {
        let set = self.objects.servers.as_ref()?;
        let is_formed = matches!(
            observe::bootstrap_state(&self.cluster),
            BootstrapState::Done(_)
        );
        let hibernates = self.objects.hibernation().is_some();
        if !is_formed || hibernates || pod_status::has_bootstrap_template(set) {
            return None;
        }
        pod_status::template_image(set)
    }

    pub(super) fn skips_checks(&self) -> bool {
        self.cluster.spec.update_policy.check_image == Some(false)
    }

    /// Whether a server runs well with this image and everything else that the spec asks for. That
    /// is so when a change is taken back before it has reached all servers.
    pub(super) fn is_in_use(&self, image: &str) -> bool {
        let live = self.objects.servers.as_ref();
        let (_, revision) = objects::servers(&self.cluster, image, 0, live);
        let mut servers = self.objects.server_pods(&self.name);
        servers.any(|(_, pod)| {
            pod_status::is_ready(pod) && pod_status::revision(&pod.metadata) == revision
        })
    }

    /// The state of the check of the configuration, or else of the image in the spec. None if the servers
    /// may have the image.
    pub(super) async fn observe_checks(
        &mut self,
        answers: &BTreeMap<String, Answers>,
    ) -> Result<Option<ImageCheck>, Error> {
        if let Some(check) = self.observe_config(answers).await? {
            return Ok(Some(check));
        }
        let (Some(image), Some(current)) = (&self.cluster.spec.image, self.protected_image())
        else {
            return Ok(None);
        };
        let (image, current) = (image.clone(), current.to_owned());
        if image == current || self.skips_checks() || self.is_in_use(&image) {
            return Ok(None);
        }
        let job = objects::image_check(&self.cluster, &image);
        self.objects.wanted_checks.push(job.name().to_owned());
        let state = match self.check_result(&job).await? {
            CheckResult::Absent => ImageCheckState::Due,
            CheckResult::Open => ImageCheckState::Running,
            CheckResult::Refused(why) => ImageCheckState::Refused(why),
            CheckResult::Understands(formats) => match mismatch(&formats, answers) {
                Some(why) => ImageCheckState::Refused(why),
                None => return Ok(None),
            },
            CheckResult::Impossible(why) => {
                tracing::warn!(cluster = self.name, image, why, "image not checked");
                return Ok(None);
            }
        };
        Ok(Some(ImageCheck {
            image,
            current,
            state,
            subject: CheckSubject::Image,
        }))
    }

    pub(super) async fn check_result(&self, job: &Object) -> Result<CheckResult, Error> {
        let now = Timestamp::now();
        let mut pods = self.objects.checks.iter();
        let pod = pods.find(|pod| job_of(pod).is_some_and(|owner| owner.name == job.name()));
        if let Some(pod) = pod {
            return Ok(result_of_pod(pod, now));
        }
        let found = self.api::<Job>().get_opt(job.name()).await;
        match found.map_err(Error::from) {
            Ok(found) => Ok(result_of_job(found.as_ref(), now)),
            Err(error) => match error.refusal() {
                Some(refusal) => Ok(CheckResult::Impossible(refusal.to_owned())),
                None => Err(error),
            },
        }
    }

    /// Creates the Job that checks an image. Where there can be none, the servers get it without a check.
    pub(super) async fn start_image_check(&self, image: &str) -> Result<(), Error> {
        let job = objects::image_check(&self.cluster, image);
        match self.start_check(&job).await {
            Err(Error::Impossible(problem)) => {
                tracing::warn!(cluster = self.name, image, %problem, "image not checked");
                let live = self.objects.servers.as_ref();
                let replicas = live.map_or(0, replica_count);
                let (set, _) = objects::servers(&self.cluster, image, replicas, live);
                let live = live.map(|live| &live.metadata);
                self.apply_workload(&set, live).await
            }
            other => other,
        }
    }

    /// Creates the Job of a check. One that ended without a result is deleted first.
    pub(super) async fn start_check(&self, job: &Object) -> Result<(), Error> {
        if self.create(job).await? {
            return Ok(());
        }
        match self.api::<Job>().get_opt(job.name()).await? {
            Some(found) if job_status::is_finished(&found) => {
                let uid = found.metadata.uid.as_ref();
                self.delete(Kind::Job, job.name(), uid, PropagationPolicy::Background)
                    .await
            }
            // Created by a request whose answer was lost.
            _ => Ok(()),
        }
    }

    /// Deletes the Jobs whose result nobody waits for any more, because the servers may have the
    /// image or the spec has changed.
    ///
    /// # Errors
    /// The API server's, if it may pass. Kubernetes deletes the Jobs after a while in any case.
    pub(super) async fn end_image_checks(&self) -> Result<(), Error> {
        let jobs = self.objects.checks.iter().filter_map(job_of);
        let jobs: Vec<_> = jobs
            .filter(|job| !self.objects.wanted_checks.contains(&job.name))
            .collect();
        for job in jobs {
            let propagation = PropagationPolicy::Background;
            let deleted = self.delete(Kind::Job, &job.name, Some(&job.uid), propagation);
            match deleted.await {
                Ok(()) | Err(Error::Impossible(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
