//! Gives the DaemonSet the template that its rollout asks for, and removes agents whose pod is gone.

use agent_client::api::agent;
use k8s_openapi::api::apps::v1::DaemonSet;
use kube::ResourceExt as _;
use serde_json::json;

use super::draft::{Draft, next_generation};
use super::{Context, Purpose, Task};
use crate::diff::holds;
use crate::node_agents::strategy;
use crate::objects::{self, Kind, Object as _, PodRole, Workload as _};
use crate::rollout::stored_record;
use crate::snapshot::KubeObjects;
use crate::trial::{self, former_template};
use crate::{Error, names};
use operator_apply::Write;
use operator_plan::plan::rollout::{Role, Target};
use operator_plan::pods::Manifest;
use operator_plan::problem::{Blocks, Problem};

/// Maximum number of agents that are removed in one reconcile.
const FORGOTTEN_MAX: usize = 50;

/// Whether pods of the DaemonSet may have an earlier template.
pub(super) fn is_rolling(objects: &KubeObjects) -> bool {
    let set = objects.daemon_set.as_ref();
    set.is_some_and(|set| objects.node_agents.is_rolling(set))
}

/// Stores the rollout's state and the rollback template in annotations of the DaemonSet.
pub(super) fn store_rollout(
    context: &Context<'_>,
    set: &mut DaemonSet,
) -> Result<Vec<Write>, Error> {
    let record = context.rollouts.record(Role::NodeAgents);

    // After the spec is reverted, keep the annotation with the previous template until the DaemonSet uses that template again.
    let wanted = context.facts.wanted(PodRole::ClientAgents);
    let is_applied = wanted.is_some_and(|wanted| wanted.revision == set.revision());
    let former = match record {
        Some(_) => trial::good_template(set),
        None if is_applied => None,
        None => former_template(set),
    };
    if stored_record(set).as_ref() == record && former == former_template(set) {
        return Ok(Vec::new());
    }

    let notes = json!({
        names::ROLLOUT: record.map(serde_json::to_string).transpose()?,
        names::FORMER_TEMPLATE: former.as_ref().map(serde_json::to_string).transpose()?,
    });
    let mut annotations = json!(set.annotations());
    json_patch::merge(&mut annotations, &notes);
    set.metadata.annotations = serde_json::from_value(annotations)?;

    // The status of a large DaemonSet changes all the time, so the patch only requires the same UID.
    Ok(vec![Write::PatchIfPresent {
        kind: Kind::DaemonSet,
        name: set.name_any(),
        patch: json!({"metadata": {"uid": set.uid(), "annotations": notes}}),
    }])
}

/// Creates or updates the DaemonSet, unless it must not be changed now.
pub(super) fn converge(context: &Context<'_>, draft: &mut Draft) -> Option<Write> {
    let wanted = wanted(context, draft.daemon_set.as_ref())?;
    let Some(live) = &mut draft.daemon_set else {
        let write = context.apply(&wanted, None);
        next_generation(&mut draft.daemon_set.insert(wanted.typed).metadata);
        return Some(write);
    };
    if holds(&live.to_json(), &wanted.to_json()) {
        return None;
    }

    let write = context.apply(&wanted, Some(&live.metadata));
    if live.revision() != wanted.typed.revision() {
        next_generation(&mut live.metadata);
    }
    Some(write)
}

fn wanted(context: &Context<'_>, live: Option<&DaemonSet>) -> Option<Manifest<DaemonSet>> {
    let rollouts = context.rollouts;
    let mut daemon = objects::client_daemon(context.cluster, &context.facts.image, live);
    let Some(live) = live else {
        return (!rollouts.holds_spec()).then_some(daemon);
    };

    match (
        rollouts.workload_target(Role::NodeAgents),
        former_template(live),
    ) {
        (Target::Change, _) => {}
        (Target::Good, Some(former)) => {
            daemon.typed.spec.get_or_insert_default().template = former;
            daemon = Manifest::new(daemon.typed);
        }
        (Target::Good, None) | (Target::Current, _) => return None,
    }

    if rollouts.record(Role::NodeAgents).is_some() {
        trial::keep_notes(&mut daemon.typed, live);
    }
    strategy::adapt(&mut daemon.typed, live, &context.objects.node_agents);
    Some(daemon)
}

/// Reports that the DaemonSet cannot create all of its pods.
pub(super) fn refused_pods(context: &Context<'_>) -> Vec<Task> {
    let Some(refusal) = &context.objects.daemon_refusal else {
        return Vec::new();
    };
    let object = format!("Pod of DaemonSet {}", names::client_agent(context.name));
    let problem = Problem::refused(object, refusal, Blocks::Nothing);
    vec![Task::attempt(Purpose::Object, Err(problem.into()))]
}

/// Makes these failed agents leave, which removes their nodes and services from the catalog.
pub(super) fn forget(context: &Context<'_>, agents: &[String]) -> Vec<Task> {
    let force_leave = |name: &String| {
        let write = context.call_leader(agent::force_leave(name));
        Task::attempt(Purpose::BestEffort, write.map(|write| vec![write]))
    };
    agents.iter().take(FORGOTTEN_MAX).map(force_leave).collect()
}
