//! Rollouts of the DaemonSet. Kubernetes replaces its pods, and pauses while `maxUnavailable` of them are not ready.

mod pods;
mod strategy;

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use operator_plan::observe::{Running, Start};
use operator_plan::plan::rollout::{Revision, Role, Target, Workload};
use operator_plan::pods::Manifest;
use serde_json::json;

use super::objects::{self, Kind, PodRole, Workload as _};
use super::observe::running_agent;
use super::read::Reader;
use super::revisions::Wanted;
use super::rollout::{changed_containers, stored_record};
use super::snapshot::KubeObjects;
use super::trial::{self, former_template};
use super::unfinished::has_reached_spec;
use super::{Error, Kube, names, pod_status, targets};
use pods::AgentPod;
pub(super) use pods::NodeAgents;
pub(super) use strategy::{POD_GENERATION, Progress, generation_label};

/// Number of pods in one page of the listing. There may be thousands, so only a summary of each is kept.
const PAGE_SIZE: u32 = 250;

impl Reader<'_> {
    /// Reads the state of the node agents from their DaemonSet. Also lists its pods, but only while a change may be in progress.
    pub(super) async fn node_agents(
        &self,
        set: &DaemonSet,
        objects: &KubeObjects,
    ) -> Result<NodeAgents, Error> {
        let mut agents = NodeAgents::new(set);
        if !self.needs_node_agent_pods(set, objects) {
            return Ok(agents);
        }

        // List all pods, because there is no selector for pods that are not ready.
        let changed = changed_containers(set);
        let role = PodRole::ClientAgents.role();
        let mut params = targets::pods_of_role(self.name, role).limit(PAGE_SIZE);
        loop {
            let page = self.api::<Pod>().list(&params).await?;
            let summarize = |pod| AgentPod::new(pod, &changed, self.now());
            agents.pods.extend(page.items.iter().filter_map(summarize));

            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                break;
            }
        }

        let status = set.status.clone().unwrap_or_default();
        let lacks_pods = status.current_number_scheduled < status.desired_number_scheduled;
        if lacks_pods && stored_record(set).is_some() {
            agents.refusal = self.lasting_refusal(set).await?;
        }
        Ok(agents)
    }

    /// Whether the pods must be listed. They are listed only while a change may be in progress. Listing them whenever a pod is
    /// unavailable would mean a listing in every reconcile, because a large Kubernetes cluster always has some node down.
    fn needs_node_agent_pods(&self, set: &DaemonSet, objects: &KubeObjects) -> bool {
        let status = set.status.clone().unwrap_or_default();
        let is_updating = stored_record(set).is_some()
            || strategy::is_paused(set)
            || !pods::is_processed(set)
            || status.updated_number_scheduled.unwrap_or(0) < status.current_number_scheduled;

        // Kubernetes counts the pod of a dead node as misscheduled, because of the node's taint.
        let has_unavailable_pods =
            status.number_ready < status.desired_number_scheduled || status.number_misscheduled > 0;
        let has_reached_spec = has_reached_spec(self.cluster, self.cluster.status.as_ref());
        is_updating
            || (has_unavailable_pods && !has_reached_spec && self.are_servers_ready(objects))
    }

    /// Whether the agent containers of all servers are ready; sidecars are ignored. Until they are, the operator polls the
    /// servers and does not wait for node agents.
    fn are_servers_ready(&self, objects: &KubeObjects) -> bool {
        let ready = objects.server_pods(self.name).filter(|(_, pod)| {
            pod.metadata.deletion_timestamp.is_none()
                && pod_status::agent_container(pod).is_some_and(|agent| agent.ready)
        });
        i64::try_from(ready.count())
            .is_ok_and(|ready| ready >= i64::from(self.cluster.spec.servers))
    }
}

/// The rollout planner's view of the DaemonSet. `None` if there is no template to roll back to, in which case a change gets no
/// trial.
pub(super) fn workload(set: &DaemonSet, agents: &NodeAgents, wanted: &Wanted) -> Option<Workload> {
    let status = set.status.clone().unwrap_or_default();
    let good = match former_template(set) {
        Some(former) => pod_status::template_revision(&former),
        None if status.number_ready > 0 && trial::template_annotation(set).is_some() => {
            set.revision()
        }
        None => return None,
    };

    let tried = set.revision();
    let mut sample = BTreeMap::new();
    if tried != good {
        sample = agents.sample(set, &tried);

        // A pod that could not be created has no name, so use the DaemonSet's name.
        if let Some(refusal) = &agents.refusal {
            let agent = running_agent(Running {
                revision: tried.clone(),
                start: Start::Uncreated,
                start_problem: refusal.clone(),
                ..Running::default()
            });
            sample.insert(set.name_any(), agent);
        }
    }

    Some(Workload {
        good: Revision {
            template: good,
            settings: None,
        },
        wanted: wanted.revision.clone(),
        record: stored_record(set),
        sample,
        is_updating: tried != wanted.revision || agents.is_rolling(set) || agents.lacks_pods(set),
        ..Workload::default()
    })
}

impl Kube {
    /// Stores the rollout's state and the rollback template in annotations of the DaemonSet.
    pub(super) async fn store_node_rollout(&self) -> Result<(), Error> {
        let Some(set) = &self.objects.daemon_set else {
            return Ok(());
        };
        let record = self.rollouts.record(Role::NodeAgents);

        // After the spec is reverted, keep the annotation with the previous template until the DaemonSet uses that template
        // again.
        let is_applied = self
            .wanted(PodRole::ClientAgents)
            .is_some_and(|wanted| wanted.revision == set.revision());
        let former = match record {
            Some(_) => trial::good_template(set),
            None if is_applied => None,
            None => former_template(set),
        };
        if stored_record(set).as_ref() == record && former == former_template(set) {
            return Ok(());
        }

        let notes = json!({
            names::ROLLOUT: record.map(serde_json::to_string).transpose()?,
            names::FORMER_TEMPLATE: former.as_ref().map(serde_json::to_string).transpose()?,
        });
        let patch = json!({"metadata": {"uid": set.uid(), "annotations": notes}});
        self.merge(Kind::DaemonSet, &set.name_any(), &patch)
            .await
            .map(drop)
    }

    /// The DaemonSet to apply over `live`, or `None` if it must not be changed now.
    pub(super) fn wanted_daemon(
        &self,
        live: Option<&DaemonSet>,
    ) -> Result<Option<Manifest<DaemonSet>>, Error> {
        let mut daemon = objects::client_daemon(&self.cluster, &self.image()?, live);
        let Some(live) = live else {
            return Ok((!self.rollouts.holds_spec()).then_some(daemon));
        };

        let target = self.rollouts.workload_target(Role::NodeAgents);
        match (target, former_template(live)) {
            (Target::Change, _) => {}
            (Target::Good, Some(former)) => {
                daemon.typed.spec.get_or_insert_default().template = former;
                daemon = Manifest::new(daemon.typed);
            }
            (Target::Good, None) | (Target::Current, _) => return Ok(None),
        }

        if self.rollouts.record(Role::NodeAgents).is_some() {
            trial::keep_notes(&mut daemon.typed, live);
        }
        strategy::adapt(&mut daemon.typed, live, &self.objects.node_agents);
        Ok(Some(daemon))
    }
}
