//! Nodes and their failures, and pods that are deleted without their kubelet.

use std::collections::{BTreeMap, BTreeSet};

use http::StatusCode;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::World;
use super::api::{Answer, Selector, ok, refuse};
use super::config::items;
use super::controllers::name;

pub(super) const HOSTNAME: &str = "kubernetes.io/hostname";
pub(super) const ZONE: &str = "topology.kubernetes.io/zone";

/// Time after which the node controller marks a silent node and its pods as not ready.
pub(super) const NODE_GRACE_SECONDS: i64 = 40;

/// Time after which the garbage collector deletes the pods of a deleted node.
const ORPHAN_SECONDS: i64 = 60;

/// The zone of dedicated nodes.
const DEFAULT_ZONE: &str = "west";

#[derive(Clone)]
pub(crate) struct Nodes {
    /// Whether volumes can be attached to any node of their zone.
    pub(crate) volumes_move: bool,
    /// The reclaim policy of all PersistentVolumes.
    pub(crate) reclaim_policy: &'static str,
    /// Number of further nodes that are unreachable, and have no agent.
    pub(crate) other_lost: usize,
    /// Whether the deletion of a pod without a grace period fails.
    pub(crate) refuses_forced_deletions: bool,
    /// Whether each pod gets a node that is named after it, whatever its spec says. Otherwise the scheduler chooses.
    pub(crate) are_dedicated: bool,
    /// Every Node that has existed, as it is while it is healthy.
    objects: BTreeMap<String, Value>,
    lost_since: BTreeMap<String, Timestamp>,
    /// The lost nodes whose object is gone.
    deleted: BTreeSet<String>,
    /// The nodes that an autoscaler is removing.
    pub(super) draining: BTreeSet<String>,
    /// The PersistentVolumes that outlive their claim, and are reserved for the next claim of the same name.
    pub(super) retained: BTreeSet<String>,
    /// The node that each PersistentVolume was last attached to.
    pub(super) volumes: BTreeMap<String, String>,
}

impl Default for Nodes {
    fn default() -> Self {
        let names = (0..5).map(|ordinal| format!("node-server-{ordinal}"));
        let objects = names.map(|name| (name.clone(), new_node(&name, DEFAULT_ZONE)));
        Nodes {
            volumes_move: false,
            reclaim_policy: "Delete",
            other_lost: 0,
            refuses_forced_deletions: false,
            are_dedicated: true,
            objects: objects.collect(),
            lost_since: BTreeMap::new(),
            deleted: BTreeSet::new(),
            draining: BTreeSet::new(),
            retained: BTreeSet::new(),
            volumes: BTreeMap::new(),
        }
    }
}

/// The dedicated node of the pod of this name.
pub(super) fn dedicated_node(pod: &str) -> String {
    format!("node-{}", pod.trim_start_matches("demo-"))
}

pub(super) fn add_taint(node: &mut Value, key: &str, effect: &str) {
    let mut taints: Vec<Value> = items(&node["spec"]["taints"]).cloned().collect();
    taints.push(json!({"key": key, "effect": effect}));
    node["spec"]["taints"] = json!(taints);
}

fn new_node(name: &str, zone: &str) -> Value {
    let mut labels = json!({HOSTNAME: name, "kubernetes.io/os": "linux"});
    if !zone.is_empty() {
        labels[ZONE] = json!(zone);
    }
    json!({
        "metadata": {"name": name, "labels": labels},
        "spec": {},
        "status": {
            "allocatable": {"cpu": "8", "memory": "32Gi", "pods": "110"},
            "conditions": [{"type": "Ready", "status": "True"}],
        },
    })
}

impl World {
    /// Replaces the dedicated nodes with these, each a name and a zone. The scheduler moves existing pods without a restart.
    pub(crate) fn use_nodes(&mut self, nodes: &[(&str, &str)]) {
        self.nodes.are_dedicated = false;
        self.nodes.objects.clear();
        self.nodes.volumes.clear();
        for (name, zone) in nodes {
            self.add_node(name, zone);
        }

        let is_placed =
            |pod: &&Value| pod["spec"]["nodeName"].is_string() && !super::daemon_set::owns(pod);
        let pods: Vec<String> = self.list("pods").filter(is_placed).map(name).collect();
        for pod in &pods {
            self.edit("pods", pod)["spec"]["nodeName"] = Value::Null;
        }
        for pod in &pods {
            let node = self.choose_node(self.get("pods", pod).unwrap()).unwrap();
            self.put_on(pod, &node);
        }
    }

    /// Adds a healthy node. An empty zone means that the node has no such label.
    pub(crate) fn add_node(&mut self, name: &str, zone: &str) {
        let node = new_node(name, zone);
        self.nodes.objects.insert(name.to_owned(), node);
    }

    /// Adds a node with the labels of another one, as a node group does. Returns its name.
    pub(crate) fn add_node_like(&mut self, model: &str) -> String {
        let name = format!("added-{}", self.nodes.objects.len());
        let mut labels = self.nodes.objects[model]["metadata"]["labels"].clone();
        labels[HOSTNAME] = json!(name);

        self.add_node(&name, "");
        self.node_mut(&name)["metadata"]["labels"] = labels;
        name
    }

    pub(crate) fn node_mut(&mut self, name: &str) -> &mut Value {
        self.nodes.objects.get_mut(name).unwrap()
    }

    /// The names of the nodes that have not been deleted.
    pub(crate) fn node_names(&self) -> Vec<String> {
        let names = self.nodes.objects.keys();
        let present = names.filter(|name| !self.nodes.deleted.contains(*name));
        present.cloned().collect()
    }

    /// Whether a node runs and has no taint.
    pub(crate) fn takes_pods(&self, node: &str) -> bool {
        let taints = &self.nodes.objects[node]["spec"]["taints"];
        !self.nodes.lost_since.contains_key(node) && taints[0].is_null()
    }

    /// The zone of a node, or an empty string.
    pub(crate) fn zone_of(&self, node: &str) -> String {
        let object = self.nodes.objects.get(node);
        let zone = object.and_then(|object| object["metadata"]["labels"][ZONE].as_str());
        zone.unwrap_or_default().to_owned()
    }

    /// The node that a pod runs on, or else the one that its volume was last attached to.
    pub(crate) fn node_of(&self, pod: &str) -> String {
        let object = self.get("pods", pod);
        let bound = object.and_then(|object| object["spec"]["nodeName"].as_str());
        let of_volume = || self.nodes.volumes.get(self.volume_of(pod)?);
        let known = bound.or_else(|| of_volume().map(String::as_str));
        known.map_or_else(|| dedicated_node(pod), str::to_owned)
    }

    pub(crate) fn pods_on(&self, node: &str) -> Vec<String> {
        let pods = self.list("pods");
        pods.filter(|pod| pod["spec"]["nodeName"] == node)
            .map(name)
            .collect()
    }

    /// Binds a pod and its volume to a node. A running pod keeps running.
    pub(crate) fn put_on(&mut self, pod: &str, node: &str) {
        self.edit("pods", pod)["spec"]["nodeName"] = json!(node);
        if pod.starts_with("demo-server-") && !self.nodes.objects.contains_key(node) {
            self.add_node(node, DEFAULT_ZONE);
        }
        self.attach_volume(pod, node);
    }

    /// The node loses power.
    pub(crate) fn power_off(&mut self, node: &str) {
        for pod in self.pods_on(node) {
            self.agents.kill(&pod);
        }
        self.nodes.lost_since.insert(node.to_owned(), self.now);
    }

    /// The node loses power, and its Node object is deleted. Kubernetes deletes its pods a minute later.
    pub(crate) fn remove_node(&mut self, node: &str) {
        self.power_off(node);
        self.nodes.deleted.insert(node.to_owned());
    }

    /// [`World::power_off`] for the node of this pod.
    pub(crate) fn lose_node(&mut self, pod: &str) {
        self.power_off(&self.node_of(pod));
    }

    /// [`World::remove_node`] for the node of this pod.
    pub(crate) fn delete_node(&mut self, pod: &str) {
        self.remove_node(&self.node_of(pod));
    }

    /// The lost node of this pod boots again.
    pub(crate) fn restore_node(&mut self, pod: &str) {
        let node = self.node_of(pod);
        assert!(!self.nodes.deleted.contains(&node), "{node} was deleted");
        self.nodes.lost_since.remove(&node);
    }

    /// All lost nodes boot again, except for the deleted ones.
    pub(crate) fn restore_nodes(&mut self) {
        let nodes = &mut self.nodes;
        nodes
            .lost_since
            .retain(|node, _| nodes.deleted.contains(node));
    }

    /// When the node of this pod was lost. None if it runs.
    pub(crate) fn node_lost_since(&self, pod: &str) -> Option<Timestamp> {
        if self.nodes.lost_since.is_empty() {
            return None;
        }
        self.nodes.lost_since.get(&self.node_of(pod)).copied()
    }

    /// The garbage collector of pods whose node does not exist.
    pub(super) fn turn_orphaned_pods(&mut self) {
        for node in self.nodes.deleted.clone() {
            let age = self.now.duration_since(self.nodes.lost_since[&node]);
            if age.as_secs() >= ORPHAN_SECONDS {
                for pod in self.pods_on(&node) {
                    self.remove_lost_pod(&pod);
                }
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
                let selector = Selector::of(query);
                let mut nodes = self.node_objects();
                nodes.retain(|node| selector.matches(node));
                Some(json!({"metadata": {}, "items": nodes}))
            }
            ["nodes", name] => {
                let mut nodes = self.node_objects().into_iter();
                nodes.find(|node| node["metadata"]["name"] == name)
            }
            ["persistentvolumes", name] => Some(self.volume(name)),
            _ => return None,
        };
        Some(match found {
            Some(found) => ok(&found),
            None => refuse(StatusCode::NOT_FOUND, "NotFound"),
        })
    }

    /// The Nodes as the API server shows them.
    pub(super) fn node_objects(&self) -> Vec<Value> {
        let listed = self.node_names().into_iter().map(|name| {
            let lost_since = self.nodes.lost_since.get(&name).copied();
            self.with_health(self.nodes.objects[&name].clone(), lost_since)
        });

        let long_ago = self.now - SignedDuration::from_hours(1);
        let others = (0..self.nodes.other_lost).map(|number| {
            let node = new_node(&format!("other-{number}"), DEFAULT_ZONE);
            self.with_health(node, Some(long_ago))
        });
        listed.chain(others).collect()
    }

    /// Adds what the node controller writes about a silent node.
    fn with_health(&self, mut node: Value, lost_since: Option<Timestamp>) -> Value {
        let marked_at = lost_since.map(|at| at + SignedDuration::from_secs(NODE_GRACE_SECONDS));
        if let Some(at) = marked_at.filter(|at| *at <= self.now) {
            node["status"]["conditions"][0] =
                json!({"type": "Ready", "status": "Unknown", "lastTransitionTime": at});
            for effect in ["NoSchedule", "NoExecute"] {
                add_taint(&mut node, "node.kubernetes.io/unreachable", effect);
            }
        }
        node
    }

    /// Asserts that the operator may force-delete the pod or the volume of this server.
    pub(super) fn check_replacement(&self, pod: &str) {
        assert!(self.node_lost_since(pod).is_some(), "{pod} has its node");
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

        if self.nodes.volumes_move || self.volume_of(pod).is_none() {
            self.renew_dedicated_node(pod);
        }
    }

    /// Replaces the pod's dedicated node, if it is lost, with a new one of the same name.
    pub(super) fn renew_dedicated_node(&mut self, pod: &str) {
        if self.nodes.are_dedicated {
            let node = dedicated_node(pod);
            self.nodes.lost_since.remove(&node);
            self.nodes.deleted.remove(&node);
        }
    }
}
