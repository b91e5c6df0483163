//! Node autoscalers that consolidate: they taint a node, evict its pods and delete it.

use serde_json::Value;

use super::World;
use super::config::items;
use super::controllers::name;
use super::jobs::has_ended;
use super::nodes::add_taint;

const DO_NOT_DISRUPT: &str = "karpenter.sh/do-not-disrupt";
const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";
const SAFE_VOLUMES: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Autoscaler {
    /// Replaces a node with a new one in the same zone. It ignores that a local volume cannot follow its pod.
    Karpenter,
    /// Removes a node only if each of its pods fits on another one.
    ClusterAutoscaler,
}

impl Autoscaler {
    /// Why this pod, or a pod of this template, keeps the autoscaler from removing its node.
    pub(crate) fn objection(self, pod: &Value) -> Option<&'static str> {
        let annotations = &pod["metadata"]["annotations"];
        let safe_volumes = annotations[SAFE_VOLUMES].as_str().unwrap_or_default();
        let is_local_storage = |volume: &Value| {
            let is_on_disk =
                volume["emptyDir"].is_object() && volume["emptyDir"]["medium"] != "Memory";
            (is_on_disk || volume["hostPath"].is_object())
                && !safe_volumes.split(',').any(|safe| volume["name"] == safe)
        };

        match self {
            Autoscaler::Karpenter => {
                (annotations[DO_NOT_DISRUPT] == "true").then_some(DO_NOT_DISRUPT)
            }
            Autoscaler::ClusterAutoscaler => match annotations[SAFE_TO_EVICT].as_str() {
                Some("true") => None,
                Some("false") => Some(SAFE_TO_EVICT),
                _ => items(&pod["spec"]["volumes"])
                    .any(is_local_storage)
                    .then_some("local storage"),
            },
        }
    }

    fn taint(self) -> &'static str {
        match self {
            Autoscaler::Karpenter => "karpenter.sh/disrupted",
            Autoscaler::ClusterAutoscaler => "ToBeDeletedByClusterAutoscaler",
        }
    }
}

impl World {
    /// Begins to remove a node, or says which pod prevents that. Needs [`World::use_nodes`].
    pub(crate) fn consolidate(&mut self, autoscaler: Autoscaler, node: &str) -> Result<(), String> {
        assert!(!self.nodes.are_dedicated, "call use_nodes first");
        let mut others = self.node_objects();
        others.retain(|other| other["metadata"]["name"] != node);

        for pod in self.pods_to_evict(node) {
            let name = name(pod);
            if let Some(objection) = autoscaler.objection(pod) {
                return Err(format!("{name}: {objection}"));
            }
            if name.starts_with("demo-server-") && !self.budget_allows_eviction(pod) {
                return Err(format!("{name}: the disruption budget"));
            }
            if autoscaler == Autoscaler::ClusterAutoscaler {
                self.choose_among(pod, &others)
                    .map_err(|why| format!("{name}: {why}"))?;
            }
        }

        if autoscaler == Autoscaler::Karpenter {
            self.add_node_like(node);
        }
        add_taint(self.node_mut(node), autoscaler.taint(), "NoSchedule");
        self.nodes.draining.insert(node.to_owned());
        Ok(())
    }

    /// Whether an autoscaler is removing a node.
    pub(crate) fn is_consolidating(&self) -> bool {
        !self.nodes.draining.is_empty()
    }

    pub(super) fn turn_autoscaler(&mut self) {
        for node in self.nodes.draining.clone() {
            let pods: Vec<String> = self.pods_to_evict(&node).map(name).collect();
            if pods.is_empty() {
                self.nodes.draining.remove(&node);
                self.remove_node(&node);
            }
            for pod in pods {
                self.evict_for_drain(&pod);
            }
        }
    }

    fn pods_to_evict(&self, node: &str) -> impl Iterator<Item = &Value> {
        self.list("pods").filter(move |pod| {
            pod["spec"]["nodeName"] == node && !super::daemon_set::owns(pod) && !has_ended(pod)
        })
    }
}
