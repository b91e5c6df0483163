//! Observes the [checks](operator_plan::plan::rollout::check) of a change, and of the last good revision before a rollback.

use std::collections::BTreeMap;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use kube::ResourceExt as _;

use super::bootstrap_state;
use super::desired::Wanted;
use super::job_result::{self, mismatch};
use crate::objects::{self, Object as _, PodRole, Workload as _};
use crate::snapshot::Snapshot;
use crate::trial::good_template;
use crate::{names, pod_status};
use operator_plan::live_settings;
use operator_plan::observe::{BootstrapState, CheckSubject, ImageCheck, ImageCheckState};
use operator_plan::plan::Mode;
use operator_plan::plan::rollout::Role;
use operator_plan::plan::rollout::check::{CheckResult, CheckSize};
use operator_plan::pods::Manifest;

/// The Jobs of the checks, from which their creation and deletion is planned.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// The Jobs of the spec's check.
    pub of_spec: Jobs,
    /// The revision whose check is due or running.
    pub revision: Option<Wanted>,
    /// The Jobs of the checks before a rollback.
    pub of_rollbacks: BTreeMap<Role, Jobs>,
    /// A note for each check that cannot run.
    pub skipped: Vec<String>,
}

/// The Jobs of one check.
#[derive(Debug, Default)]
pub(crate) struct Jobs {
    /// Names of the Jobs whose results are still needed.
    pub needed: Vec<String>,
    /// The Jobs to try next, in this order, until the API server accepts one.
    pub due: Vec<Manifest<Job>>,
}

/// What a check examines.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Checked {
    /// The revision of the spec.
    Change,
    /// The last good revision.
    Rollback,
}

/// Derives a check result from the pod of a Job.
type PodReader<'a> = &'a dyn Fn(&Pod) -> CheckResult;

impl Jobs {
    fn result(
        &mut self,
        snapshot: &Snapshot,
        job: &Manifest<Job>,
        read: PodReader<'_>,
    ) -> CheckResult {
        self.needed.push(job.name().to_owned());
        job_result::of(snapshot, job.name(), read)
    }

    /// Returns the result of a check. The check uses a Job with small resource requests, or one with the agents' resources if the
    /// small Job cannot run. If the pod is blocked, a control Job with the template `other` shows whether the checked revision is
    /// the cause.
    fn run(
        &mut self,
        snapshot: &Snapshot,
        job: impl Fn(CheckSize) -> Manifest<Job>,
        read: PodReader<'_>,
        other: &PodTemplateSpec,
    ) -> (CheckResult, CheckSize) {
        let small = job(CheckSize::Small);
        let large = job(CheckSize::OfAgents);
        let of_small = self.result(snapshot, &small, read);
        let of_large = self.result(snapshot, &large, read);

        let (result, size) = if of_small == CheckResult::Absent && of_large == CheckResult::Absent {
            self.due = vec![small, large];
            (CheckResult::Absent, CheckSize::Small)
        } else if of_small.depends_on_size() {
            self.due = vec![large];
            (of_large, CheckSize::OfAgents)
        } else {
            (of_small, CheckSize::Small)
        };
        if !result.needs_control(size) {
            return (result, size);
        }
        (self.compare(snapshot, result, other, size), size)
    }

    /// Compares the result of a blocked pod with that of a control Job with the template `other`.
    fn compare(
        &mut self,
        snapshot: &Snapshot,
        blocked: CheckResult,
        other: &PodTemplateSpec,
        size: CheckSize,
    ) -> CheckResult {
        let control = objects::control_job(&snapshot.cluster, other, size);
        let read = |pod: &Pod| job_result::of_command(pod, snapshot.now);
        let of_control = self.result(snapshot, &control, &read);
        self.due = vec![control];
        blocked.compared_with(of_control)
    }

    /// The result for changed DNS settings. None if they have not changed.
    ///
    /// A trial would not detect broken DNS: a restarted server knows its peers' addresses, but new agents and all Jobs need DNS.
    fn run_dns(
        &mut self,
        snapshot: &Snapshot,
        good: &PodTemplateSpec,
        size: CheckSize,
    ) -> Option<CheckResult> {
        let [job, control] = objects::dns_jobs(&snapshot.cluster, good, size)?;
        let read = |pod: &Pod| job_result::of_command(pod, snapshot.now);

        let result = self.result(snapshot, &job, &read);
        self.due = vec![job];
        let CheckResult::Refused(why) = result else {
            return Some(result);
        };

        let of_control = self.result(snapshot, &control, &read);
        self.due = vec![control];
        Some(match of_control {
            CheckResult::Succeeded => CheckResult::Refused(format!(
                "with spec.dnsPolicy and spec.dnsConfig, a pod cannot reach the cluster's Service: {why}"
            )),
            // The control failed too, so the check is inconclusive: the cluster may be down, and the change may be the fix.
            CheckResult::Refused(_) => CheckResult::Impossible(why),
            other => other,
        })
    }
}

impl Checks {
    /// Observes the check of the spec. `None` if no check blocks the change.
    pub(super) fn observe_spec(
        &mut self,
        snapshot: &Snapshot,
        revisions: &[Wanted],
        image: &str,
    ) -> Option<ImageCheck> {
        let current = protected_image(snapshot)?;
        let subject = if image == current {
            CheckSubject::Config
        } else {
            CheckSubject::Image
        };

        // One role at a time, because a quota may have room for only one Job.
        let state = revisions.iter().find_map(|wanted| {
            let good = good_template_of(snapshot, wanted.role)?;
            if !needs_check(snapshot, wanted, &good) {
                return None;
            }

            self.revision = Some(wanted.clone());
            let result = self.check_revision(snapshot, wanted, &good, image);
            self.state(result, wanted.role, Checked::Change)
        })?;
        Some(ImageCheck {
            image: image.to_owned(),
            current: current.to_owned(),
            state,
            subject,
        })
    }

    fn check_revision(
        &mut self,
        snapshot: &Snapshot,
        wanted: &Wanted,
        good: &PodTemplateSpec,
        image: &str,
    ) -> CheckResult {
        let cluster = &snapshot.cluster;
        let role = wanted.role;
        let job = |size| objects::check_job(cluster, image, role, size);
        let names = cluster.spec.init_containers.iter();
        let init_containers: Vec<_> = names
            .filter_map(|init| Some(init.get("name")?.as_str()?.to_owned()))
            .collect();
        let read = |pod: &Pod| job_result::of_validation(pod, &init_containers, snapshot.now);
        let (result, size) = self.of_spec.run(snapshot, job, &read, good);

        let CheckResult::Understands(formats) = &result else {
            return result;
        };
        if let Some(why) = mismatch(formats, &snapshot.answers) {
            return CheckResult::Refused(why);
        }

        // On a retry, also run a pod with the agents' resources and sidecars. The small check pod did not reveal what blocked the
        // last attempt, but this pod may.
        if wanted.is_retry {
            let job = objects::retry_job(cluster, image, role);
            let read = |pod: &Pod| job_result::of_start(pod, &init_containers, snapshot.now);
            let started = self.of_spec.result(snapshot, &job, &read);
            self.of_spec.due = vec![job];
            let size = CheckSize::OfAgents;
            match started {
                CheckResult::Succeeded => {}
                CheckResult::Blocked(..) => {
                    return self.of_spec.compare(snapshot, started, good, size);
                }
                other => return other,
            }
        }

        if role != PodRole::Servers {
            return result;
        }
        self.of_spec.run_dns(snapshot, good, size).unwrap_or(result)
    }

    /// Observes the check of a role's `good` template, which is to replace the `failed` one.
    pub(super) fn observe_rollback(
        &mut self,
        snapshot: &Snapshot,
        role: Role,
        good: &PodTemplateSpec,
        failed: &PodTemplateSpec,
    ) -> Option<ImageCheckState> {
        let job = |size| objects::rollback_job(&snapshot.cluster, good, size);
        let containers = good
            .spec
            .iter()
            .flat_map(|pod| pod.init_containers.iter().flatten());
        let init_containers: Vec<_> = containers.map(|init| init.name.clone()).collect();
        let read = |pod: &Pod| match job_result::of_start(pod, &init_containers, snapshot.now) {
            // With checks disabled, a failure must not block the rollback: the user may have disabled them because these
            // containers cannot run in a Job.
            CheckResult::Refused(why) if !are_checks_on(snapshot) => CheckResult::Impossible(why),
            result => result,
        };
        let jobs = self.of_rollbacks.entry(role).or_default();
        let (result, _) = jobs.run(snapshot, job, &read, failed);
        self.state(result, role.into(), Checked::Rollback)
    }

    /// Converts a result into the check's state. `None` if the check has passed or cannot run.
    fn state(
        &mut self,
        result: CheckResult,
        role: PodRole,
        checked: Checked,
    ) -> Option<ImageCheckState> {
        let with_role = |why: String| match role {
            PodRole::FirstServer | PodRole::Servers => why,
            PodRole::Clients | PodRole::ClientAgents => format!("for clients: {why}"),
        };
        match result {
            CheckResult::Absent => Some(ImageCheckState::Due),
            CheckResult::Open => Some(ImageCheckState::Running),
            CheckResult::Lacks(why) => Some(ImageCheckState::Blocked(with_role(why))),
            CheckResult::Refused(why) => Some(ImageCheckState::Refused(with_role(why))),
            CheckResult::Understands(_) | CheckResult::Succeeded => None,
            CheckResult::Blocked(_, why) | CheckResult::Impossible(why) => {
                self.skipped.push(skip_note(checked, role, &why));
                None
            }
        }
    }
}

/// The note of the Event about a check that cannot run.
pub(crate) fn skip_note(checked: Checked, role: PodRole, why: &str) -> String {
    let subject = match checked {
        Checked::Change => "change",
        Checked::Rollback => "rollback",
    };
    let role = role.role();
    let why = operator_plan::problem::one_line(why);
    format!(
        "the {subject} of the {role} pods was not checked in advance, so it is tested on one pod first: {why}"
    )
}

fn are_checks_on(snapshot: &Snapshot) -> bool {
    snapshot.cluster.spec.update_policy.check_image != Some(false)
}

/// The servers' current image, if changes must be checked first. No check is needed while the cluster is being formed, or while
/// it is hibernated, because it wakes with its previous template.
fn protected_image(snapshot: &Snapshot) -> Option<&str> {
    let set = snapshot.objects.servers.as_ref()?;
    let is_formed = matches!(bootstrap_state(&snapshot.cluster), BootstrapState::Done(_))
        && !pod_status::has_bootstrap_template(set);
    if !are_checks_on(snapshot) || !is_formed || snapshot.objects.hibernation().is_some() {
        return None;
    }
    pod_status::template_image(set)
}

/// The last good template of a role that has agents.
fn good_template_of(snapshot: &Snapshot, role: PodRole) -> Option<PodTemplateSpec> {
    let live = &snapshot.objects;
    match role {
        PodRole::FirstServer | PodRole::Servers => good_template(live.servers.as_ref()?),
        PodRole::Clients if live.replicas(Mode::Client) == 0 => None,
        PodRole::Clients => good_template(live.clients.as_ref()?),
        PodRole::ClientAgents => good_template(live.daemon_set.as_ref()?),
    }
}

/// Whether a revision needs a check, because it has been neither checked nor in use.
fn needs_check(snapshot: &Snapshot, wanted: &Wanted, good: &PodTemplateSpec) -> bool {
    let objects = &snapshot.objects;
    if objects.is_checked(wanted) {
        return false;
    }
    if objects::template_changes(&snapshot.cluster, good).is_some() {
        return true;
    }

    // A revert gets a check too, because an object that the former revision needs may be gone.
    let is_good = pod_status::template_revision(good) == wanted.revision;
    let has_other_revision = |pod: &Pod| {
        pod.labels()
            .get(names::ROLE)
            .is_some_and(|role| role == wanted.role.role())
            && pod_status::revision(&pod.metadata) != wanted.revision
    };
    let has_other_node_agents = wanted.role == PodRole::ClientAgents
        && objects
            .daemon_set
            .as_ref()
            .is_some_and(|set| set.revision() != wanted.revision);
    if is_good && (has_other_node_agents || objects.pods.iter().any(has_other_revision)) {
        return true;
    }

    let runs = |pod: &Pod| {
        pod_status::is_ready(pod) && pod_status::revision(&pod.metadata) == wanted.revision
    };
    let is_template_in_use = is_good || objects.pods.iter().any(runs);
    let settings = live_settings::hash(&snapshot.cluster);
    let mut answers = snapshot.answers.values();
    let are_settings_in_use = answers.any(|answers| answers.live_settings == settings);
    !(is_template_in_use && are_settings_in_use)
}
