//! Adapts the DaemonSet's update strategy to its pods. Pure.
//!
//! - Pods on dead, full and faulty nodes count against `maxUnavailable`, so the limit is raised by their number. A change
//!   can break a pod or make it too large, so a live node only counts if its agent was unavailable before the change.
//! - Kubernetes considers a pod outdated even if only `spec.commonMetadata` has changed. So the rolling update is paused
//!   with `OnDelete` until the relabeling has marked the pods of the template's revision as updated.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetUpdateStrategy};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt as _;
use operator_api::crd::percentage;
use operator_api::k8s::annotate;

use super::pods::{NodeAgents, State, is_processed, recorded_unavailable_nodes};
use crate::objects::Workload as _;
use crate::trial::former_template;
use crate::{names, pod_status};

/// Annotation of a DaemonSet, which the API server increments with each change of the template.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

/// Kubernetes counts a pod as updated if this label equals [`TEMPLATE_GENERATION`]. The template's hash would also work, but it
/// is only stored in a ControllerRevision, which the operator may not read.
pub(crate) const POD_GENERATION: &str = "pod-template-generation";

/// Maximum size of [`names::UNAVAILABLE_NODES`]. All annotations share 256 KiB, and the former template needs most of that.
const NODE_LIST_BYTES_MAX: usize = 32 << 10;

/// The pod state on which the update strategy depends. It can change without a change to the DaemonSet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Progress {
    skipped: usize,
    is_rolling: bool,
    needs_pause: bool,
}

impl Progress {
    pub(crate) fn of(set: &DaemonSet, agents: &NodeAgents) -> Self {
        let revision = set.revision();
        Progress {
            skipped: count_skipped(&revision, &recorded_unavailable_nodes(set), agents),
            is_rolling: agents.is_rolling(set),
            needs_pause: needs_pause(&revision, set, agents),
        }
    }
}

/// Adapts the update strategy of `wanted`, which is about to be applied over `live`.
pub(crate) fn adapt(wanted: &mut DaemonSet, live: &DaemonSet, agents: &NodeAgents) {
    let revision = wanted.revision();
    let unavailable_nodes = unavailable_nodes(&revision, live, agents);
    if !unavailable_nodes.is_empty() || live.annotations().contains_key(names::UNAVAILABLE_NODES) {
        let nodes = Vec::from_iter(unavailable_nodes.iter().copied());
        annotate(
            &mut wanted.metadata,
            names::UNAVAILABLE_NODES,
            nodes.join(" "),
        );
    }

    let spec = wanted.spec.get_or_insert_default();
    let strategy = spec.update_strategy.get_or_insert_default();
    if needs_pause(&revision, live, agents) {
        strategy.type_ = Some("OnDelete".to_owned());
    }

    let skipped = count_skipped(&revision, &unavailable_nodes, agents);
    if skipped > 0 && agents.pods.iter().any(|pod| pod.is_outdated(&revision)) {
        raise_max_unavailable(strategy, live, skipped);
    }
}

/// Number of pods that count against `maxUnavailable` although the change did not make them unavailable.
fn count_skipped(revision: &str, unavailable_nodes: &BTreeSet<&str>, agents: &NodeAgents) -> usize {
    // Do not count outdated pods. Kubernetes replaces an unavailable outdated pod immediately, and not every Kubernetes version
    // counts it against `maxUnavailable` before that.
    agents
        .pods
        .iter()
        .filter(|pod| pod.is_excused(unavailable_nodes))
        .filter(|pod| pod.is_terminating || pod.revision == revision)
        .count()
}

/// Whether the rolling update is paused with `OnDelete`.
pub(crate) fn is_paused(set: &DaemonSet) -> bool {
    let strategy = set
        .spec
        .as_ref()
        .and_then(|spec| spec.update_strategy.as_ref());
    strategy.is_some_and(|strategy| strategy.type_.as_deref() == Some("OnDelete"))
}

/// The value of [`POD_GENERATION`] that marks pods of the template's revision as updated. `None` unless the update is paused, so
/// that `kubectl rollout restart` still works.
pub(crate) fn generation_label(set: &DaemonSet) -> Option<&String> {
    if !is_paused(set) || !is_processed(set) {
        return None;
    }
    set.annotations().get(TEMPLATE_GENERATION)
}

/// The nodes whose agent was unavailable before the DaemonSet got this revision.
fn unavailable_nodes<'a>(
    revision: &str,
    live: &'a DaemonSet,
    agents: &'a NodeAgents,
) -> BTreeSet<&'a str> {
    let recorded = recorded_unavailable_nodes(live);
    let present = live.revision();

    // If one untested template replaces another, add no nodes to the list, because the first template may have broken their
    // agents. A rollback may add nodes, because its target template is known to work.
    let good = former_template(live).map(|former| pod_status::template_revision(&former));
    let is_present_proven = good.as_ref().is_none_or(|good| *good == present);
    let is_rollback = good.is_some_and(|good| good == revision);
    let are_both_unproven = !is_present_proven && !is_rollback;
    if revision == present || are_both_unproven {
        return recorded;
    }

    // If no agent is ready, the nodes are not the cause. Listing all nodes as unavailable would leave no pod that shows whether
    // the change works.
    let is_any_ready = agents.pods.iter().any(|pod| pod.state == State::Ready);

    let mut nodes = BTreeSet::new();
    let mut size_bytes = 0;
    for pod in &agents.pods {
        let node = pod.node.as_str();
        let was_recorded = recorded.contains(node);
        let is_unavailable = match pod.state {
            State::Unschedulable => was_recorded || pod.revision == present,
            // Do not list a node whose agent was broken by the failed change, because that agent should work again after the
            // rollback.
            State::Unready => is_any_ready && (was_recorded || is_present_proven),
            State::Ready | State::Lost => false,
        };
        if is_unavailable && size_bytes < NODE_LIST_BYTES_MAX {
            size_bytes += node.len() + 1;
            nodes.insert(node);
        }
    }
    nodes
}

/// Whether Kubernetes might replace pods that have this revision already.
fn needs_pause(revision: &str, live: &DaemonSet, agents: &NodeAgents) -> bool {
    let kept: Vec<_> = agents
        .pods
        .iter()
        .filter(|pod| pod.revision == revision)
        .collect();
    if revision != live.revision() {
        // After a rollback or a revert, these pods may come from a template with different metadata.
        return !kept.is_empty();
    }
    if !is_paused(live) {
        return false;
    }
    if !agents.is_current(live) {
        return true;
    }

    // The DaemonSet's status shows whether its controller has seen the new pod labels. But it does not count misscheduled pods as
    // updated, so those are added here.
    let status = live.status.clone().unwrap_or_default();
    let mut updated = status.updated_number_scheduled.unwrap_or(0);
    let label = generation_label(live);
    if kept
        .iter()
        .all(|pod| pod.template_generation.as_ref() == label)
    {
        updated += status.number_misscheduled;
    }
    usize::try_from(updated).unwrap_or(0) < kept.len()
}

fn raise_max_unavailable(strategy: &mut DaemonSetUpdateStrategy, live: &DaemonSet, skipped: usize) {
    let nodes = live
        .status
        .as_ref()
        .map_or(0, |status| status.desired_number_scheduled);
    let rolling_update = strategy.rolling_update.get_or_insert_default();
    let configured = match &rolling_update.max_unavailable {
        Some(IntOrString::Int(pods)) => *pods,
        // Rounded up, as Kubernetes does.
        Some(IntOrString::String(text)) => (percentage(text).unwrap_or(0) * nodes + 99) / 100,
        None => 1,
    };

    let skipped = i32::try_from(skipped).unwrap_or(0);
    rolling_update.max_unavailable = Some(IntOrString::Int(configured.saturating_add(skipped)));
}
