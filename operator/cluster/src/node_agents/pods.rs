//! Summarizes the pods of the DaemonSet, and selects the pods that decide whether a change has succeeded. Pure.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use operator_plan::observe::Agent;

use super::POD_GENERATION;
use crate::objects::Workload as _;
use crate::observe::running_agent;
use crate::rollout::stored_record;
use crate::{names, pod_status};

/// Maximum number of pods that a trial samples. The trial's state has to fit in an annotation.
const SAMPLE_SIZE_MAX: usize = 20;

/// Time in which a live kubelet acknowledges a pod that was bound to its node.
const ACKNOWLEDGEMENT_SECONDS_MAX: f64 = 60.0;

/// The observed state of the DaemonSet's pods.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeAgents {
    /// Generation of the DaemonSet when the pods were read.
    generation: Option<i64>,
    /// Empty if the pods were not listed because no change is in progress.
    pub(crate) pods: Vec<AgentPod>,
    /// Why the DaemonSet cannot create the pods of a trial.
    pub(crate) refusal: Option<String>,
}

/// The summary of a pod.
#[derive(Debug, Clone)]
pub(crate) struct AgentPod {
    name: String,
    /// The Kubernetes node that the pod is meant for.
    pub node: String,
    pub revision: String,
    /// The label [`POD_GENERATION`].
    pub template_generation: Option<String>,
    pub is_terminating: bool,
    pub state: State,
    agent: Agent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Ready,
    /// The pod is starting, stopping or failing.
    Unready,
    /// The scheduler or the kubelet finds no room for the pod on its node.
    Unschedulable,
    /// The node's kubelet no longer reports.
    Lost,
}

impl AgentPod {
    /// Summarizes a pod. Returns `None` for a deleted pod that has terminated, which Kubernetes ignores too. Crashes are counted
    /// for the agent container and for `sidecars`.
    pub(crate) fn new(pod: &Pod, sidecars: &[String], now: Timestamp) -> Option<Self> {
        let is_terminating = pod.metadata.deletion_timestamp.is_some();
        let phase = pod
            .status
            .as_ref()
            .and_then(|status| status.phase.as_deref());
        if is_terminating && matches!(phase, Some("Succeeded" | "Failed")) {
            return None;
        }

        let running = pod_status::running(pod, now);
        let state = if is_unschedulable(pod) || is_rejected(pod) {
            State::Unschedulable
        } else if !running.lost.is_empty() || is_unacknowledged(pod, now) {
            State::Lost
        } else if pod_status::is_ready(pod) {
            State::Ready
        } else {
            State::Unready
        };

        let mut agent = running_agent(running);
        agent.crash = pod_status::last_crash(pod, sidecars);
        Some(AgentPod {
            name: pod.name_any(),
            node: target_node(pod).cloned().unwrap_or_default(),
            revision: pod_status::revision(&pod.metadata),
            template_generation: pod.labels().get(POD_GENERATION).cloned(),
            is_terminating,
            state,
            agent,
        })
    }

    /// Whether the pod is unavailable for a reason other than the change: its node is dead, or the node had no working agent
    /// before the change.
    pub(crate) fn is_excused(&self, unavailable_nodes: &BTreeSet<&str>) -> bool {
        match self.state {
            State::Lost => true,
            State::Unschedulable | State::Unready => unavailable_nodes.contains(self.node.as_str()),
            State::Ready => false,
        }
    }

    /// Whether the pod has another revision, and can be replaced.
    pub(crate) fn is_outdated(&self, revision: &str) -> bool {
        self.revision != revision && self.state != State::Lost
    }
}

impl NodeAgents {
    pub(crate) fn new(set: &DaemonSet) -> Self {
        NodeAgents {
            generation: set.metadata.generation,
            ..NodeAgents::default()
        }
    }

    /// Whether both the listed pods and the DaemonSet's status reflect its latest spec.
    pub(crate) fn is_current(&self, set: &DaemonSet) -> bool {
        self.generation == set.metadata.generation && is_processed(set)
    }

    /// Whether a pod on a live node may have another revision than the DaemonSet.
    pub(crate) fn is_rolling(&self, set: &DaemonSet) -> bool {
        let revision = set.revision();
        !self.is_current(set) || self.pods.iter().any(|pod| pod.is_outdated(&revision))
    }

    /// Whether pods are missing: a node has no pod, or the DaemonSet's status counts more unready pods than were listed.
    pub(crate) fn lacks_pods(&self, set: &DaemonSet) -> bool {
        let status = set.status.clone().unwrap_or_default();
        let unready = self.pods.iter().filter(|pod| pod.state != State::Ready);
        let expected_unready = status.desired_number_scheduled - status.number_ready;

        status.current_number_scheduled < status.desired_number_scheduled
            || unready.count() < usize::try_from(expected_unready).unwrap_or(0)
    }

    /// Whether every node that can run an agent has a ready one with the DaemonSet's revision.
    pub(crate) fn are_rolled_out(&self, set: &DaemonSet) -> bool {
        let status = set.status.clone().unwrap_or_default();
        let has_agents = status.number_ready > 0 || status.desired_number_scheduled == 0;

        // An unschedulable pod only counts during a trial, when the change may have raised its resource needs.
        let is_on_trial = stored_record(set).is_some();
        let unavailable_nodes = recorded_unavailable_nodes(set);
        let is_done = |pod: &AgentPod| match pod.state {
            State::Ready | State::Lost => true,
            State::Unschedulable => !is_on_trial || pod.is_excused(&unavailable_nodes),
            State::Unready => false,
        };

        has_agents
            && !self.is_rolling(set)
            && !self.lacks_pods(set)
            && self.pods.iter().all(is_done)
    }

    /// A sample of the pods with this revision, by name, for judging the trial. Pods that are not ready or have crashed are
    /// preferred.
    pub(crate) fn sample(&self, set: &DaemonSet, revision: &str) -> BTreeMap<String, Agent> {
        let unavailable_nodes = recorded_unavailable_nodes(set);
        let mut pods: Vec<_> = self
            .pods
            .iter()
            .filter(|pod| pod.revision == revision)
            .filter(|pod| !pod.is_terminating && !pod.is_excused(&unavailable_nodes))
            .collect();
        pods.sort_by_key(|pod| (pod.state == State::Ready, pod.agent.crash.is_none()));

        pods.into_iter()
            .take(SAMPLE_SIZE_MAX)
            .map(|pod| (pod.name.clone(), pod.agent.clone()))
            .collect()
    }
}

/// Whether the DaemonSet controller has processed the latest spec.
pub(crate) fn is_processed(set: &DaemonSet) -> bool {
    let status = set.status.as_ref();
    status.is_some_and(|status| status.observed_generation >= set.metadata.generation)
}

/// The nodes in the annotation [`names::UNAVAILABLE_NODES`].
///
/// Only nodes that were unavailable before the change are recorded. A node that runs out of capacity later is not added, because
/// a backlog of pending pods could then displace the agents one after the other.
pub(crate) fn recorded_unavailable_nodes(set: &DaemonSet) -> BTreeSet<&str> {
    let note = set.annotations().get(names::UNAVAILABLE_NODES);
    note.map_or("", String::as_str).split_whitespace().collect()
}

/// The node that a pod runs on or is meant for. The DaemonSet controller sets a node affinity and leaves the binding to the
/// scheduler.
fn target_node(pod: &Pod) -> Option<&String> {
    let spec = pod.spec.as_ref()?;
    if let Some(node) = &spec.node_name {
        return Some(node);
    }

    let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
    let required = affinity
        .required_during_scheduling_ignored_during_execution
        .as_ref()?;
    let fields = required
        .node_selector_terms
        .first()?
        .match_fields
        .as_ref()?;
    let name = fields.iter().find(|field| field.key == "metadata.name")?;
    name.values.as_ref()?.first()
}

fn is_unschedulable(pod: &Pod) -> bool {
    let unscheduled = pod_status::condition(pod, "PodScheduled", "False");
    unscheduled.is_some_and(|condition| condition.reason.as_deref() == Some("Unschedulable"))
}

/// Whether the kubelet rejected the pod for lack of resources. Other reasons, such as a forbidden sysctl, do not count, because
/// they may be caused by the template and affect every node.
fn is_rejected(pod: &Pod) -> bool {
    let Some(status) = &pod.status else {
        return false;
    };
    let reason = status.reason.as_deref().unwrap_or_default();
    let has_started = pod_status::containers(pod)
        .flat_map(|container| container.state.iter().chain(&container.last_state))
        .any(|state| {
            let exit = state.terminated.as_ref();
            state.running.is_some() || exit.is_some_and(|exit| exit.started_at.is_some())
        });

    status.phase.as_deref() == Some("Failed")
        && (reason == "Evicted" || reason.starts_with("OutOf"))
        && !has_started
}

/// Whether the kubelet has not acknowledged a bound pod in time. A pod that tolerates every taint can be bound to a dead node.
fn is_unacknowledged(pod: &Pod, now: Timestamp) -> bool {
    let start_time = pod
        .status
        .as_ref()
        .and_then(|status| status.start_time.as_ref());
    let bound_at = pod_status::condition(pod, "PodScheduled", "True")
        .and_then(|condition| condition.last_transition_time.as_ref());

    start_time.is_none()
        && bound_at.is_some_and(|at| pod_status::age_seconds(at, now) > ACKNOWLEDGEMENT_SECONDS_MAX)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pod_rejected_by_the_kubelet_for_lack_of_resources_is_unschedulable() {
        let unknown = json!({"exitCode": 137, "reason": "ContainerStatusUnknown"});
        let killed = json!({"exitCode": 137, "startedAt": Timestamp::UNIX_EPOCH});
        for (reason, exit, expected) in [
            ("Evicted", &unknown, State::Unschedulable),
            ("OutOfcpu", &unknown, State::Unschedulable),
            ("Evicted", &killed, State::Unready),
            ("SysctlForbidden", &unknown, State::Unready),
        ] {
            let container = json!({"name": "agent", "state": {"terminated": exit}});
            let status =
                json!({"phase": "Failed", "reason": reason, "containerStatuses": [container]});
            let pod = serde_json::from_value(json!({"status": status})).unwrap();

            let summary = AgentPod::new(&pod, &[], Timestamp::UNIX_EPOCH).unwrap();
            assert_eq!(summary.state, expected, "{status}");
        }
    }
}
