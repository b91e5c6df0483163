//! Observes the workloads for the [state machine](operator_plan::plan::rollout) of a rollout.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use kube::api::LogParams;
use kube::{Resource, ResourceExt as _};
use operator_plan::observe::{Crash, Observed};
use operator_plan::plan::Mode;
use operator_plan::plan::rollout::{self, Revision, Role, Trial, Workload};

use super::objects::{self, replica_count};
use super::trial::{Fallback, former_template};
use super::{Error, Kube, names, pod_status};

/// Largest part of a container's log that is read.
const LOG_BYTES_MAX: i64 = 4096;

/// The trial that is stored on a workload.
pub(super) fn stored_trial(workload: &impl Resource) -> Option<Trial> {
    serde_json::from_str(workload.annotations().get(names::ROLLOUT)?).ok()
}

/// Names of the containers that differ from the workload's former template.
pub(super) fn changed_containers(workload: &(impl Resource + objects::Workload)) -> Vec<String> {
    let Some(former) = former_template(workload).and_then(|former| former.spec) else {
        return Vec::new();
    };
    let containers = workload
        .template()
        .into_iter()
        .flat_map(|template| &template.spec)
        .flat_map(all_containers);
    let changed =
        containers.filter(|container| all_containers(&former).all(|other| other != *container));
    changed.map(|container| container.name.clone()).collect()
}

fn all_containers(pod: &PodSpec) -> impl Iterator<Item = &Container> {
    pod.init_containers.iter().flatten().chain(&pod.containers)
}

impl Kube {
    /// Adds the next state of each trial to the observation. Nothing is written yet.
    pub(super) async fn observe_rollout(&mut self, observed: &mut Observed) -> Result<(), Error> {
        let mut workloads = BTreeMap::new();
        for mode in [Mode::Server, Mode::Client] {
            if let Some(set) = self.observe_set(mode, observed) {
                workloads.insert(mode.into(), set);
            }
        }
        if let Some(set) = self.observe_node_agents().await? {
            workloads.insert(Role::NodeAgents, set);
        }
        for (role, workload) in &mut workloads {
            if let Some(trial) = &workload.trial
                && trial.needs_probe
            {
                workload.probe = self.observe_probe(*role).await?;
            }
        }

        let now = self.now();
        rollout::advance(&mut self.desired, observed, &workloads, now);

        // The pod of a new failure is about to be replaced, and its log with it.
        for trial in observed.rollout.trials.values_mut() {
            let Some(failure) = trial.failure.as_mut().filter(|_| trial.since == now) else {
                continue;
            };
            if let Some(crash) = failure.crash.as_mut().filter(|crash| crash.log.is_empty()) {
                crash.log = self.read_log(&failure.agent, crash).await;
            }
            self.warnings.push(("TrialFailed", failure.to_string()));
        }
        Ok(())
    }

    fn observe_set(&self, mode: Mode, observed: &Observed) -> Option<Workload> {
        let set = self.objects.set(mode)?;
        let fallback = Fallback::next(set);
        let files = fallback.files.and_then(|name| self.config_map(&name));
        let has_only_copy =
            mode == Mode::Server && self.cluster.spec.ephemeral && replica_count(set) == 1;
        Some(Workload {
            good: Revision {
                template: fallback.revision,
                settings: files.and_then(|map| objects::common_settings(map.data.as_ref()?)),
            },
            wanted: self.wanted_revision(mode).to_owned(),
            trial: stored_trial(set),
            is_guarded: self.is_guarded(mode, observed),
            is_irreversible: has_only_copy
                || (Fallback::of(set).is_some() && former_template(set).is_none()),
            ..Workload::default()
        })
    }

    /// Whether the user wants every new pod to get the latest template.
    pub(super) fn skips_trial(&self) -> bool {
        let note = self.cluster.annotations().get(names::SKIP_TRIAL);
        note.is_some_and(|value| value == "true")
    }

    /// Whether the pods of the StatefulSet should come back with the template they had, also after somebody scaled it to 0.
    pub(super) fn is_guarded(&self, mode: Mode, observed: &Observed) -> bool {
        let spec = &self.cluster.spec;
        self.objects.set(mode).is_some_and(|set| {
            let has_pods = match mode {
                Mode::Server => observed.hibernation.is_none(),
                Mode::Client => {
                    replica_count(set) > 0
                        || (Fallback::of(set).is_some() && spec.clients > 0 && !spec.hibernate)
                }
            };
            has_pods
                && !pod_status::has_bootstrap_template(set)
                && observed.foreign_volumes.is_none()
                && !self.skips_trial()
        })
    }

    /// The last log lines of a crashed container. Empty if they cannot be read, for example without the permission.
    async fn read_log(&self, agent: &str, crash: &Crash) -> String {
        let prefix = self.cluster.spec.prefix(&self.name);
        let renamed = agent.replacen(prefix, &self.name, 1);
        let is_renamed = self
            .objects
            .pods
            .iter()
            .any(|pod| pod.name_any() == renamed);
        let pod = if is_renamed { &renamed } else { agent };

        // The log only counts as the previous one once the container has restarted.
        for previous in [true, false] {
            let params = LogParams {
                container: Some(crash.container.clone()),
                previous,
                tail_lines: Some(pod_status::LOG_LINES as i64),
                limit_bytes: Some(LOG_BYTES_MAX),
                ..LogParams::default()
            };
            if let Ok(log) = self.api::<Pod>().logs(pod, &params).await {
                return pod_status::last_lines(&log);
            }
        }
        String::new()
    }
}
