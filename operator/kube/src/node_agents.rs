//! The DaemonSet in a rollout. Kubernetes replaces its pods, and stops at the first one that is not ready.
//!
//! To Kubernetes, a pod from before a change of `spec.commonMetadata` is outdated. So a revision with such pods has the
//! strategy `OnDelete`, and after a rollback to it the operator replaces the pods of the trial.

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use kube::ResourceExt as _;
use kube::api::ListParams;
use operator_api::k8s::annotate;
use operator_plan::common_metadata;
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
            && let Some(start_problem) = self.reader().lasting_refusal(set).await?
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
        let Some(live) = live else {
            return Ok(daemon);
        };

        if let Some(trial) = trial {
            trial::keep_notes(&mut daemon.typed, live);
            if let Some(former) = former_template(live).filter(|_| trial.failure.is_some()) {
                daemon.typed.spec.get_or_insert_default().template = former;
                daemon = Manifest::new(daemon.typed);
            }
        }
        keep_relabeled_pods(&mut daemon.typed, live);
        Ok(daemon)
    }

    /// Replaces the pods of a trial as a rolling update would: unready ones first, and ready ones only while all pods are ready.
    pub(super) async fn roll_back_node_agents(&self) -> Result<(), Error> {
        let set = self.objects.daemon_set.as_ref();
        let Some(set) = set.filter(|set| pod_status::is_rolling_back(set)) else {
            return Ok(());
        };
        let status = set.status.clone().unwrap_or_default();
        // Until then, the controller may create pods from the template of the trial.
        if status.observed_generation < set.metadata.generation {
            return Ok(());
        }

        let labels = format!(
            "{},{}!={}",
            names::pod_selector(&self.name, PodRole::ClientAgents.role()),
            names::REVISION,
            set.revision()
        );
        // Without a limit, because the pod that has failed may be the last one.
        let params = ListParams::default().labels(&labels);
        let pods = self.api::<Pod>().list(&params).await?.items;
        if pods.is_empty() {
            let patch =
                json!({"metadata": {"uid": set.uid(), "annotations": {names::ROLLING_BACK: null}}});
            return self
                .merge(Kind::DaemonSet, &set.name_any(), &patch)
                .await
                .map(drop);
        }

        let stays = |pod: &Pod| pod.metadata.deletion_timestamp.is_none();
        let are_all_ready =
            status.number_ready >= status.desired_number_scheduled && pods.iter().all(stays);
        let unready = pods
            .iter()
            .find(|pod| stays(pod) && !pod_status::is_ready(pod));
        match unready.or(pods.first().filter(|_| are_all_ready)) {
            Some(pod) => self.delete_found(Kind::Pod, &pod.metadata).await,
            None => Ok(()),
        }
    }
}

/// The last good revision, if its pods may have been created with other common metadata than its template has.
fn relabeled_revision(wanted: &DaemonSet, live: &DaemonSet) -> Option<String> {
    if pod_status::is_relabeled(live) {
        return Some(live.revision());
    }

    let former = former_template(live)?;
    let good = pod_status::template_revision(&former);
    let common =
        |template: &PodTemplateSpec| template.metadata.as_ref().map(common_metadata::recorded);
    let returns_relabeled =
        wanted.revision() == good && wanted.template().and_then(common) != common(&former);
    (returns_relabeled || live.annotations().get(names::RELABELED) == Some(&good)).then_some(good)
}

/// Keeps Kubernetes from replacing pods that differ from the template only by `spec.commonMetadata`.
fn keep_relabeled_pods(wanted: &mut DaemonSet, live: &DaemonSet) {
    let Some(revision) = relabeled_revision(wanted, live) else {
        return;
    };
    // Also during the trial of another revision, which may be rolled back.
    annotate(&mut wanted.metadata, names::RELABELED, &revision);
    if wanted.revision() != revision {
        return;
    }

    let spec = wanted.spec.get_or_insert_default();
    spec.update_strategy.get_or_insert_default().type_ = Some("OnDelete".to_owned());
    if !pod_status::is_relabeled(live) || pod_status::is_rolling_back(live) {
        annotate(&mut wanted.metadata, names::ROLLING_BACK, "true");
    }
}
