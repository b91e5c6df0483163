//! The Nodes and PersistentVolumes of servers, and pods that are deleted without their kubelet.

use http::StatusCode;
use k8s_openapi::jiff::SignedDuration;
use serde_json::{Value, json};

use super::World;
use super::api::{Answer, ok, parameter, refuse};
use super::kubelet::NODE_GRACE_SECONDS;

const HOSTNAME: &str = "kubernetes.io/hostname";

/// What tests can change about nodes and volumes.
#[derive(Clone, Default)]
pub(crate) struct Nodes {
    /// Whether volumes can be attached to any node of their zone.
    pub(crate) volumes_move: bool,
    /// Number of further nodes that are unreachable, and have no agent.
    pub(crate) other_lost: usize,
    /// Whether the deletion of a pod without a grace period fails.
    pub(crate) refuses_forced_deletions: bool,
    /// Pods whose lost node has been deleted.
    deleted: Vec<String>,
}

/// The node that the pod of this name runs on.
pub(super) fn node_name(pod: &str) -> String {
    format!("node-{}", pod.trim_start_matches("demo-"))
}

impl World {
    /// The node of this pod is lost, and its Node object is deleted. Kubernetes deletes the pod a minute later.
    pub(crate) fn delete_node(&mut self, pod: &str) {
        self.lose_node(pod);
        self.nodes.deleted.push(pod.to_owned());
    }

    /// The garbage collector of pods whose node does not exist.
    pub(super) fn turn_orphaned_pods(&mut self) {
        for pod in self.nodes.deleted.clone() {
            let lost_at = self.lost_nodes.get(&pod);
            if lost_at.is_some_and(|at| self.now.duration_since(*at).as_secs() == 60) {
                self.remove_lost_pod(&pod);
            }
        }
    }

    /// Answers a request for Nodes or PersistentVolumes. None if it is about something else.
    pub(super) fn read_nodes(&self, path: &str, query: &str) -> Option<Answer> {
        let segments: Vec<&str> = path.strip_prefix("/api/v1/")?.split('/').collect();
        let found = match segments[..] {
            ["nodes" | "persistentvolumes", ..] if self.forbidden == segments[0] => {
                return Some(refuse(StatusCode::FORBIDDEN, "Forbidden"));
            }
            ["nodes"] => {
                let mut nodes = self.node_objects();
                if let Some(selector) = parameter(query, "labelSelector") {
                    let name = selector.strip_prefix(&format!("{HOSTNAME}=")).unwrap();
                    nodes.retain(|node| node["metadata"]["name"] == name);
                }
                Some(json!({"metadata": {}, "items": nodes}))
            }
            ["nodes", name] => {
                let mut nodes = self.node_objects().into_iter();
                nodes.find(|node| node["metadata"]["name"] == name)
            }
            ["persistentvolumes", name] => Some(self.volume(name)),
            _ => return None,
        };
        Some(
            found.map_or(refuse(StatusCode::NOT_FOUND, "NotFound"), |found| {
                ok(&found)
            }),
        )
    }

    fn node_objects(&self) -> Vec<Value> {
        let node = |name: String, lost_at: Option<_>| {
            let marked_at = lost_at.map(|at| at + SignedDuration::from_secs(NODE_GRACE_SECONDS));
            let ready = match marked_at.filter(|at| *at <= self.now) {
                Some(at) => json!({"type": "Ready", "status": "Unknown", "lastTransitionTime": at}),
                None => json!({"type": "Ready", "status": "True"}),
            };
            json!({"metadata": {"name": name}, "status": {"conditions": [ready]}})
        };

        let pods = (0..5).map(|ordinal| format!("demo-server-{ordinal}"));
        let of_servers = pods
            .filter(|pod| !self.nodes.deleted.contains(pod))
            .map(|pod| node(node_name(&pod), self.lost_nodes.get(&pod).copied()));
        let long_ago = self.now - SignedDuration::from_hours(1);
        let others = (0..self.nodes.other_lost)
            .map(|number| node(format!("other-{number}"), Some(long_ago)));
        of_servers.chain(others).collect()
    }

    fn volume(&self, name: &str) -> Value {
        let (key, value) = if self.nodes.volumes_move {
            ("topology.kubernetes.io/zone", "west".to_owned())
        } else {
            (HOSTNAME, node_name(name.trim_start_matches("pv-data-")))
        };
        let term = json!({"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]});
        let affinity = json!({"required": {"nodeSelectorTerms": [term]}});
        json!({"metadata": {"name": name}, "spec": {"nodeAffinity": affinity}})
    }

    /// Asserts that the operator may force-delete the pod or the volume of this server.
    pub(super) fn check_replacement(&self, pod: &str) {
        assert!(self.lost_nodes.contains_key(pod), "{pod} has its node");
        let recovery = &self.cluster()["spec"]["recovery"];
        assert!(
            recovery["replaceLostServerAfterSeconds"].is_u64(),
            "the spec does not allow to replace {pod}"
        );
        assert!(self.agents.voters_anywhere() > 0, "there is no leader");
    }

    /// Removes a pod at once. The next one gets another node, unless its volume is still on the lost one.
    pub(super) fn remove_lost_pod(&mut self, pod: &str) {
        self.remove("pods", pod);
        self.turn_claims();

        let has_volume = self.get("persistentvolumeclaims", &format!("data-{pod}"));
        if self.nodes.volumes_move || has_volume.is_none() {
            self.lost_nodes.remove(pod);
            self.nodes.deleted.retain(|deleted| deleted != pod);
        }
    }
}
