//! Rollouts of the DaemonSet. Kubernetes replaces its pods, and pauses while `maxUnavailable` of them are not ready. Pure.

pub(crate) mod pods;
pub(crate) mod strategy;

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::DaemonSet;
use kube::ResourceExt as _;
use operator_plan::observe::{Running, Start};
use operator_plan::plan::rollout::{Revision, Workload};

use super::objects::Workload as _;
use super::observe::desired::Wanted;
use super::observe::running_agent;
use super::pod_status;
use super::rollout::stored_record;
use super::trial::{self, former_template};
pub(super) use pods::NodeAgents;
pub(super) use strategy::{POD_GENERATION, Progress, generation_label};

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
