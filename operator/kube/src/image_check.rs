//! Runs and reads the Jobs of a rollout: the [checks](operator_plan::plan::rollout::check) in advance, and the probe after a failure.

use std::collections::BTreeMap;

use agent_types::formats::{Formats, VersionRange, first_unknown, release_0_1_0};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use serde::Deserialize;
use serde_json::json;

use super::objects::{self, Kind, Object, PodRole};
use super::read::{or_refusal, pod_refusal};
use super::revisions::Wanted;
use super::trial::good_template;
use super::{Error, Kube, names, observe, pod_status, targets};
use operator_api::crd::{KubernetesObject, condition};
use operator_backup::job_status;
use operator_plan::live_settings::Settings;
use operator_plan::observe::{
    Answers, BootstrapState, CheckSubject, ImageCheck, ImageCheckState, Observed,
};
use operator_plan::plan::Mode;
use operator_plan::plan::rollout::check::{CheckResult, CheckSize, Obstacle};
use operator_plan::plan::rollout::{Probe, Role};
use operator_plan::pods::{Manifest, has_name};

/// Time after which a Job without a pod gets none, for example because of a quota.
const POD_SECONDS_MAX: f64 = 10.0;

/// Time after which a pod without a result is not waited for. Pulling a large image takes minutes.
const RESULT_SECONDS_MAX: f64 = 600.0;

/// How the agent of release 0.1.0 refuses the first argument of the check. Other programs use other
/// words.
const RELEASE_0_1_0: &str = "flag provided but not defined: -report\nRun 'agent validate -help'";

/// The last line of such errors, which is no help here.
const HINT: &str = "\nRun 'agent ";

/// The Jobs that an observation has looked at.
#[derive(Debug, Clone, Default)]
pub(super) struct CheckJobs {
    /// Names of those whose result counts.
    wanted: Vec<String>,
    /// Name of the probe that exists.
    probe: Option<String>,
    /// The revision that is being checked, and the Jobs to try for it, in this order.
    due: Option<(Wanted, Vec<Manifest<Job>>)>,
}

/// The agent's report.
#[derive(Deserialize)]
struct Report {
    #[serde(rename = "Formats")]
    formats: Formats,
}

/// Whether the pod belongs to a check.
pub(super) fn is_check(pod: &Pod) -> bool {
    let role = pod.labels().get(names::ROLE);
    role.is_some_and(|role| role == names::IMAGE_CHECK)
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
        Some(problem) => CheckResult::Blocked(Obstacle::Scheduling, problem),
        None if !is_late => CheckResult::Open,
        None if state.is_some_and(|state| state.running.is_some()) => {
            CheckResult::Refused("its entrypoint is not the agent".to_owned())
        }
        None => CheckResult::Impossible("timed out after 10 minutes".to_owned()),
    }
}

/// The refusal by one of the spec's init containers, which a Job does not restart.
fn result_of_init_containers(pod: &Pod, of_spec: &[KubernetesObject]) -> Option<CheckResult> {
    // After an eviction or the agent's exit, the kubelet has stopped them.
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
            (code != 0 && has_name(of_spec, &init.name)).then(|| {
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
    let mut servers = answers.iter().filter(|(_, answers)| answers.raft.is_some());
    servers.find_map(|(server, answers)| {
        let in_use = &answers.formats_in_use();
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
    fn protected_image(&self) -> Option<&str> {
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

    /// Whether agents of this role could lose something by a revision that has been neither checked nor in use.
    fn needs_check(&self, wanted: &Wanted, answers: &BTreeMap<String, Answers>) -> bool {
        if self.checked().split(' ').any(|hash| hash == wanted.check) {
            return false;
        }
        let Some(good) = self.good_template(wanted.role) else {
            return false;
        };
        if self.template_changes(&good).is_some() {
            return true;
        }
        let last_ready = pod_status::template_revision(&good);
        let runs = |pod: &Pod| {
            pod_status::is_ready(pod) && pod_status::revision(&pod.metadata) == wanted.revision
        };
        let is_in_use = last_ready == wanted.revision || self.objects.pods.iter().any(runs);
        let live = Settings::of(&self.cluster).live_hash();
        !(is_in_use && answers.values().any(|one| one.live_settings == live))
    }

    /// The last good template of a role that has agents.
    fn good_template(&self, role: PodRole) -> Option<PodTemplateSpec> {
        let live = &self.objects;
        match role {
            PodRole::FirstServer | PodRole::Servers => good_template(live.servers.as_ref()?),
            PodRole::Clients if live.replicas(Mode::Client) == 0 => None,
            PodRole::Clients => good_template(live.clients.as_ref()?),
            PodRole::ClientAgents => good_template(live.daemon_set.as_ref()?),
        }
    }

    /// Hashes of the checks that are over.
    pub(super) fn checked(&self) -> &str {
        let set = self.objects.servers.as_ref();
        set.and_then(|set| set.annotations().get(names::CHECKED))
            .map_or("", String::as_str)
    }

    /// The state of the checks. None if the objects may have what the spec asks for.
    pub(super) async fn observe_checks(
        &mut self,
        answers: &BTreeMap<String, Answers>,
    ) -> Result<Option<ImageCheck>, Error> {
        let is_on = self.cluster.spec.update_policy.check_image != Some(false);
        let Some(current) = self.protected_image().filter(|_| is_on).map(str::to_owned) else {
            return Ok(None);
        };
        let image = self.image()?;
        let subject = if image == current {
            CheckSubject::Config
        } else {
            CheckSubject::Image
        };
        for wanted in self.facts.wanted.clone() {
            if !self.needs_check(&wanted, answers) {
                continue;
            }
            let (mut result, size) = self.observe_check(&image, &wanted).await?;
            let mut unsupported = None;
            if let CheckResult::Understands(formats) = &result {
                unsupported = mismatch(formats, answers).filter(|_| subject == CheckSubject::Image);
                if unsupported.is_none() && wanted.role == PodRole::Servers {
                    result = Box::pin(self.observe_dns(&wanted, size))
                        .await?
                        .unwrap_or(result);
                }
            }
            let state = match result {
                CheckResult::Absent => Some(ImageCheckState::Due),
                CheckResult::Open => Some(ImageCheckState::Running),
                CheckResult::Refused(why) if wanted.role == PodRole::Servers => {
                    Some(ImageCheckState::Refused(why))
                }
                CheckResult::Refused(why) => {
                    Some(ImageCheckState::Refused(format!("for clients: {why}")))
                }
                CheckResult::Understands(_) => unsupported.map(ImageCheckState::Refused),
                CheckResult::Blocked(_, why) | CheckResult::Impossible(why) => {
                    self.warn_unchecked(wanted.role, &why);
                    None
                }
            };
            // One Job at a time, because a quota may have room for no more.
            if let Some(state) = state {
                return Ok(Some(ImageCheck {
                    image,
                    current,
                    state,
                    subject,
                }));
            }
        }
        Ok(None)
    }

    /// The result of the small pod, or if that cannot run, of one with the agents' resources.
    async fn observe_check(
        &mut self,
        image: &str,
        wanted: &Wanted,
    ) -> Result<(CheckResult, CheckSize), Error> {
        let job = |size| objects::check_job(&self.cluster, image, wanted.role, size);
        let (small, large) = (job(CheckSize::Small), job(CheckSize::OfAgents));
        let of_small = self.check_result(&small).await?;
        let of_large = self.check_result(&large).await?;
        let (size, mut result, mut due) = match (of_small, of_large) {
            (CheckResult::Absent, CheckResult::Absent) => {
                (CheckSize::Small, CheckResult::Absent, vec![small, large])
            }
            (first, result) if first.depends_on_size() => {
                (CheckSize::OfAgents, result, vec![large])
            }
            (result, _) => (CheckSize::Small, result, Vec::new()),
        };

        if result.needs_control(size)
            && let Some(good) = self.good_template(wanted.role)
        {
            let control = objects::control_job(&self.cluster, &good, size);
            result = result.compared_with(self.check_result(&control).await?);
            due = vec![control];
        }

        self.objects.check_jobs.due = Some((wanted.clone(), due));
        Ok((result, size))
    }

    /// The result for changed DNS settings. None if they work.
    ///
    /// No trial shows this: a restarted server knows its peers' addresses, but new agents and all Jobs need names.
    async fn observe_dns(
        &mut self,
        wanted: &Wanted,
        size: CheckSize,
    ) -> Result<Option<CheckResult>, Error> {
        let good = self.good_template(wanted.role);
        let Some([job, control]) =
            good.and_then(|good| objects::dns_jobs(&self.cluster, &good, size))
        else {
            return Ok(None);
        };

        let why = match self.command_result(wanted, job).await? {
            Some(CheckResult::Refused(why)) => why,
            other => return Ok(other),
        };
        Ok(Some(match self.command_result(wanted, control).await? {
            None => CheckResult::Refused(format!(
                "with spec.dnsPolicy and spec.dnsConfig, a pod cannot reach the cluster's Service: {why}"
            )),
            // The cluster may be down, and the change its remedy.
            Some(CheckResult::Refused(_)) => CheckResult::Impossible(why),
            Some(other) => other,
        }))
    }

    /// The result of a Job that writes no report, which becomes the due one. None if its command has succeeded.
    async fn command_result(
        &mut self,
        wanted: &Wanted,
        job: Manifest<Job>,
    ) -> Result<Option<CheckResult>, Error> {
        let result = self.check_result(&job).await?;
        let agent = self.pod_of(&job).and_then(pod_status::agent_container);
        let code =
            agent.and_then(|agent| Some(agent.state.as_ref()?.terminated.as_ref()?.exit_code));
        self.objects.check_jobs.due = Some((wanted.clone(), vec![job]));
        Ok((code != Some(0)).then_some(result))
    }

    fn probe_job(&self, role: Role) -> Result<Manifest<Job>, Error> {
        let role = match role {
            Role::Servers => PodRole::Servers,
            Role::Clients => PodRole::Clients,
            Role::NodeAgents => PodRole::ClientAgents,
        };
        Ok(objects::probe_job(&self.cluster, &self.image()?, role))
    }

    /// The result of a role's probe, if it has one yet.
    pub(super) async fn observe_probe(&mut self, role: Role) -> Result<Option<Probe>, Error> {
        let job = self.probe_job(role)?;
        let result = self.job_result(&job).await?;
        if result != CheckResult::Absent {
            self.objects.check_jobs.probe = Some(job.name().to_owned());
        }

        // The sidecars have a command that does not exist, so their creation ends with this error.
        let is_created = |status: &&ContainerStatus| {
            let waiting = pod_status::waiting(status);
            waiting.is_none_or(|waiting| waiting.reason.as_deref() == Some("RunContainerError"))
        };
        let containers = self
            .pod_of(&job)
            .into_iter()
            .flat_map(pod_status::containers);
        let (created, waiting): (Vec<_>, Vec<_>) = containers.partition(is_created);
        let is_blocked = waiting
            .iter()
            .any(|status| pod_status::container_problem(status).is_some())
            || (created.is_empty()
                && matches!(result, CheckResult::Blocked(..) | CheckResult::Refused(_)));

        Ok(if is_blocked {
            Some(Probe::Blocked)
        } else {
            (waiting.is_empty() && !created.is_empty()).then_some(Probe::Started)
        })
    }

    fn pod_of(&self, job: &Manifest<Job>) -> Option<&Pod> {
        let mut pods = self.objects.checks.iter();
        let is_job = |owner: &OwnerReference| owner.kind == "Job" && owner.name == job.name();
        pods.find(|pod| pod.owner_references().iter().any(is_job))
    }

    /// The result of a Job, which is kept while the check is open.
    async fn check_result(&mut self, job: &Manifest<Job>) -> Result<CheckResult, Error> {
        self.objects.check_jobs.wanted.push(job.name().to_owned());
        self.job_result(job).await
    }

    async fn job_result(&self, job: &Manifest<Job>) -> Result<CheckResult, Error> {
        let now = self.now();
        if let Some(pod) = self.pod_of(job) {
            let mut volumes = pod
                .spec
                .iter()
                .flat_map(|spec| spec.volumes.iter().flatten());
            let has_claim = volumes.any(|volume| volume.persistent_volume_claim.is_some());
            return Ok(match self.objects.mount_refusals.get(&pod.name_any()) {
                // An agent may be using that volume.
                Some(why) if has_claim => CheckResult::Impossible(why.clone()),
                Some(why) => CheckResult::Refused(why.clone()),
                None => result_of_init_containers(pod, &self.cluster.spec.init_containers)
                    .unwrap_or_else(|| result_of_pod(pod, now)),
            });
        }
        let found = match or_refusal(self.api::<Job>().get_opt(job.name()).await)? {
            Ok(found) => found,
            Err(refusal) => return Ok(CheckResult::Impossible(refusal)),
        };
        if let Some(found) = found.as_ref().filter(|job| !job_status::is_finished(job))
            && let Some(why) = pod_refusal(self.api(), &found.metadata).await?
        {
            // Only the text of the Event tells a quota from other admission.
            let obstacle = if why.contains("exceeded quota") {
                Obstacle::Quota
            } else {
                Obstacle::Admission
            };
            return Ok(CheckResult::Blocked(obstacle, why));
        }
        Ok(result_of_job(found.as_ref(), now))
    }

    fn warn_unchecked(&mut self, role: PodRole, why: &str) {
        let (role, why) = (role.role(), operator_plan::problem::one_line(why));
        let note = format!(
            "the change of the {role} pods was not checked, and one pod tries it first: {why}"
        );
        self.warnings.push(("CheckSkipped", note));
    }

    /// Creates the Job that is due. If the API server refuses it, records that the check is over.
    pub(super) async fn start_check(&mut self) -> Result<(), Error> {
        let Some((wanted, jobs)) = self.objects.check_jobs.due.take() else {
            return Ok(());
        };
        let mut refusal = None;
        for job in &jobs {
            match self.create_check(job).await {
                Err(Error::Impossible(problem)) => refusal = Some(problem.message),
                other => return other,
            }
        }
        let (Some(why), Some(set)) = (refusal, &self.objects.servers) else {
            return Ok(());
        };
        let checked = format!("{} {}", self.checked(), wanted.check);
        let patch = json!({"metadata": {"annotations": {names::CHECKED: checked}}});
        self.patch_set(set, patch).await?;
        self.warn_unchecked(wanted.role, &why);
        Ok(())
    }

    /// Creates the Job of a check. One that ended without a result is deleted first.
    async fn create_check(&self, job: &Manifest<Job>) -> Result<(), Error> {
        if self.create(job).await? {
            return Ok(());
        }
        match self.api::<Job>().get_opt(job.name()).await? {
            Some(found) if job_status::is_finished(&found) => {
                self.delete_found(Kind::Job, &found.metadata).await
            }
            // Created by a request whose answer was lost.
            _ => Ok(()),
        }
    }

    /// Creates the probe that a failed trial needs, and deletes the Jobs whose result nobody waits for any more.
    ///
    /// # Errors
    /// Transient API errors. Kubernetes deletes the Jobs after a while in any case.
    pub(super) async fn apply_check_jobs(&self, observed: &Observed) -> Result<(), Error> {
        let CheckJobs { wanted, probe, .. } = &self.objects.check_jobs;
        // A pod of a finished check would take the place that a stopped server frees in a quota.
        let is_recorded = self
            .facts
            .wanted
            .iter()
            .all(|wanted| self.checked().contains(&wanted.check));
        let mut kept = if is_recorded {
            Vec::new()
        } else {
            wanted.clone()
        };
        if let Some((role, _)) = observed
            .rollout
            .trials
            .iter()
            .find(|(_, trial)| trial.needs_probe)
        {
            let job = self.probe_job(*role)?;
            kept.push(job.name().to_owned());
            if probe.as_deref() != Some(job.name()) {
                ignore_refusal(self.create_check(&job).await)?;
            }
        }

        // A Job without a pod can only be left after an edit or a stall, so a steady cluster needs no listing.
        let is_unsettled = self.stored.as_ref().is_some_and(|status| {
            status.observed_generation != self.cluster.metadata.generation
                || condition::is_true(&status.conditions, condition::STALLED)
        });
        if !is_unsettled && wanted.is_empty() && probe.is_none() && self.objects.checks.is_empty() {
            return Ok(());
        }

        let params = targets::pods_of_role(&self.name, names::IMAGE_CHECK);
        let jobs = or_refusal(self.api::<Job>().list(&params).await)?;
        for name in jobs.iter().flatten().map(Job::name_any) {
            if !kept.contains(&name) {
                ignore_refusal(self.delete_own(Kind::Job, &name).await)?;
            }
        }
        Ok(())
    }
}

/// A Job that may not be created or deleted holds up no agent.
fn ignore_refusal(result: Result<(), Error>) -> Result<(), Error> {
    match result {
        Err(error) if matches!(error, Error::Impossible(_)) || error.refusal().is_some() => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests;
