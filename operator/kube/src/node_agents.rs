//! The DaemonSet in a rollout. Kubernetes replaces its pods, and stops at the first one that is not ready.

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::ListParams;
use operator_plan::observe::{Running, Start};
use operator_plan::plan::rollout::{Revision, Trial, Workload};
use operator_plan::pods::Manifest;
use serde_json::json;

use super::objects::{self, Kind, PodRole, Workload as _};
use super::observe::running_agent;
use super::rollout::{changed_containers, stored_trial};
use super::trial::{self, former_template};
use super::{Error, Kube, names, pod_status};

/// Number of updated pods that are read. There may be thousands, and a bad template fails in the first ones.
const UPDATED_PODS_MAX: u32 = 20;

impl Kube {
    /// The DaemonSet as the rollout sees it.
    pub(super) async fn observe_node_agents(&self) -> Result<Option<Workload>, Error> {
        let role = PodRole::ClientAgents;
        let (Some(set), Some(wanted)) = (&self.objects.daemon_set, self.wanted(role)) else {
            return Ok(None);
        };

        let former = former_template(set);
        let good = former.as_ref().map(pod_status::template_revision);
        let status = set.status.clone().unwrap_or_default();
        let trial = stored_trial(set);
        let tried = trial
            .as_ref()
            .map_or(&wanted.revision, |trial| &trial.target.template)
            .clone();
        let has_fallback = former.is_some()
            || (status.number_ready > 0 && trial::template_annotation(set).is_some());
        let mut workload = Workload {
            good: Revision {
                template: good.unwrap_or_else(|| set.revision()),
                settings: None,
            },
            wanted: wanted.revision.clone(),
            trial,
            is_guarded: has_fallback && !self.skips_trial(),
            is_updating: self.daemon_is_rolling() || set.revision() != wanted.revision,
            is_degraded: status.number_ready < status.desired_number_scheduled,
            ..Workload::default()
        };
        if workload.trial.is_none() {
            return Ok(Some(workload));
        }

        let labels = format!(
            "{},{}={tried}",
            names::pod_selector(&self.name, role.role()),
            names::REVISION
        );
        let params = ListParams::default()
            .labels(&labels)
            .limit(UPDATED_PODS_MAX);
        let changed = changed_containers(set);
        for pod in self.api::<Pod>().list(&params).await? {
            let mut agent = running_agent(pod_status::running(&pod, self.now()));
            agent.crash = pod_status::last_crash(&pod, &changed);
            workload.sample.insert(pod.name_any(), agent);
        }

        // A pod that was refused has no name, so it goes by that of the DaemonSet.
        if status.current_number_scheduled < status.desired_number_scheduled
            && let Some(start_problem) = self.lasting_refusal(set).await?
        {
            let agent = running_agent(Running {
                revision: tried,
                start: Start::Uncreated,
                start_problem,
                ..Running::default()
            });
            workload.sample.insert(set.name_any(), agent);
        }
        Ok(Some(workload))
    }

    /// Stores the trial on the DaemonSet, with the template to return to.
    pub(super) async fn store_node_trial(&self, trial: Option<&Trial>) -> Result<(), Error> {
        let Some(set) = &self.objects.daemon_set else {
            return Ok(());
        };

        // After a revert, the former template is needed until the DaemonSet has it again.
        let is_applied = self
            .wanted(PodRole::ClientAgents)
            .is_some_and(|wanted| wanted.revision == set.revision());
        let former = match trial {
            Some(_) => trial::good_template(set),
            None => former_template(set).filter(|_| !is_applied),
        };
        if stored_trial(set).as_ref() == trial && former == former_template(set) {
            return Ok(());
        }

        let notes = json!({
            names::ROLLOUT: trial.map(serde_json::to_string).transpose()?,
            names::FORMER_TEMPLATE: former.as_ref().map(serde_json::to_string).transpose()?,
        });
        let patch = json!({"metadata": {"uid": set.uid(), "annotations": notes}});
        self.merge(Kind::DaemonSet, &set.name_any(), &patch)
            .await
            .map(drop)
    }

    /// The DaemonSet to apply over `live`.
    pub(super) fn wanted_daemon(
        &self,
        live: Option<&DaemonSet>,
        trial: Option<&Trial>,
    ) -> Result<Manifest<DaemonSet>, Error> {
        let mut daemon = objects::client_daemon(&self.cluster, &self.image()?, live);
        let Some((live, trial)) = live.zip(trial) else {
            return Ok(daemon);
        };

        trial::keep_notes(&mut daemon.typed, live);
        if let Some(former) = former_template(live).filter(|_| trial.failure.is_some()) {
            daemon.typed.spec.get_or_insert_default().template = former;
            daemon = Manifest::new(daemon.typed);
        }
        Ok(daemon)
    }
}
