//! The DaemonSet controller, and the scheduler and kubelets of its nodes. The pods only have a status: their agents
//! cannot be queried, and do not join the cluster.

use std::collections::BTreeMap;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::config::items;
use super::controllers::name;
use super::kubelet::is_reported_ready;
use super::{Flaw, LAST_WORDS, World};

const SET: &str = "demo-client-agent";
const HASH: &str = "controller-revision-hash";
const POD_GENERATION: &str = "pod-template-generation";
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

/// Time from the binding of a pod until it is ready.
const START_SECONDS: i64 = 2;

/// A Kubernetes node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Node {
    Healthy,
    /// The node's kubelet is gone. The node controller has tainted the node, and marks its pods as not ready.
    Dead,
    /// The node has no room for a new pod, even after another pod has left.
    Full,
    /// A Windows node without a taint, which cannot pull the agent's image.
    Windows,
    /// The node has just joined, and does not create containers yet.
    Starting,
}

#[derive(Clone, Default)]
pub(crate) struct Controller {
    /// Without nodes, the DaemonSet has no pods, and its status shows [`World::node_agents`].
    pub(crate) nodes: BTreeMap<String, Node>,
    /// Number of ready pods that rolling updates have deleted.
    pub(crate) restarts: usize,
    /// The node metadata of the clients that the servers list as failed, by name.
    pub(crate) failed_members: BTreeMap<String, Value>,
    /// Every template that the DaemonSet has had. The index serves as its hash.
    templates: Vec<Value>,
    hash: usize,
    generation: u64,
}

/// Whether the pod belongs to the DaemonSet.
pub(super) fn owns(pod: &Value) -> bool {
    pod["metadata"]["ownerReferences"][0]["kind"] == "DaemonSet"
}

fn node_of(pod: &Value) -> &str {
    let required =
        &pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    required["nodeSelectorTerms"][0]["matchFields"][0]["values"][0]
        .as_str()
        .unwrap()
}

fn is_terminating(pod: &Value) -> bool {
    !pod["metadata"]["deletionTimestamp"].is_null()
}

impl Node {
    fn matches_selector(self, template: &Value) -> bool {
        let os = if self == Node::Windows {
            "windows"
        } else {
            "linux"
        };
        let wanted = &template["spec"]["nodeSelector"]["kubernetes.io/os"];
        wanted.is_null() || wanted == os
    }

    /// Whether the node should get a pod. A pod that a tainted node has already may stay.
    fn needs_pod(self, template: &Value) -> bool {
        let tolerates_all = items(&template["spec"]["tolerations"])
            .any(|toleration| *toleration == json!({"operator": "Exists"}));
        self.matches_selector(template) && (self != Node::Dead || tolerates_all)
    }
}

impl Controller {
    /// Notes the present template. The API server would increment the generation when the template is written.
    fn record(&mut self, template: &Value) {
        if self.templates.get(self.hash) == Some(template) {
            return;
        }

        self.generation += 1;
        let known = self.templates.iter().position(|known| known == template);
        self.hash = known.unwrap_or(self.templates.len());
        if known.is_none() {
            self.templates.push(template.clone());
        }
    }

    fn is_updated(&self, pod: &Value) -> bool {
        let labels = &pod["metadata"]["labels"];
        let has = |key: &str, value: String| labels[key].as_str() == Some(&value);
        has(HASH, self.hash.to_string()) || has(POD_GENERATION, self.generation.to_string())
    }
}

impl World {
    /// Adds a node for the DaemonSet, or changes its state.
    pub(crate) fn set_node(&mut self, name: &str, node: Node) {
        self.daemon_set.nodes.insert(name.to_owned(), node);
    }

    /// Makes the servers list the agent of this node as failed.
    pub(crate) fn fail_node_agent(&mut self, node: &str) {
        let files = self.files_of(self.daemon_pods()[node], true);
        let file: Value = serde_json::from_str(files["live.json"].as_str().unwrap()).unwrap();
        let members = &mut self.daemon_set.failed_members;
        members.insert(format!("demo-client-{node}"), file["node_meta"].clone());
    }

    /// Deletes a Node. The garbage collector then removes its pod.
    pub(crate) fn delete_daemon_node(&mut self, node: &str) {
        let pod = name(self.daemon_pods()[node]);
        self.remove("pods", &pod);
        self.daemon_set.nodes.remove(node);
    }

    /// Adds the failed members to a response of `/v1/agent/members`.
    pub(super) fn with_failed_members(&self, members: &Value) -> Value {
        let failed = self.daemon_set.failed_members.keys().map(
            |name| json!({"Name": name, "Addr": "10.0.0.1", "Port": 8301, "Status": 4, "Tags": {"role": "node"}}),
        );
        items(members).cloned().chain(failed).collect()
    }

    /// The pods of the DaemonSet, by their node.
    pub(crate) fn daemon_pods(&self) -> BTreeMap<&str, &Value> {
        let pods = self.list("pods").filter(|pod| owns(pod));
        pods.map(|pod| (node_of(pod), pod)).collect()
    }

    pub(super) fn turn_daemon_set(&mut self) {
        let pods: Vec<_> = self.daemon_pods().into_values().map(name).collect();
        let Some(set) = self.shared("daemonsets", SET) else {
            for pod in pods {
                self.remove("pods", &pod);
            }
            return;
        };

        self.daemon_set.record(&set["spec"]["template"]);
        for pod in pods {
            self.turn_daemon_pod(&pod);
        }
        self.place_daemon_pods(&set);
        if set["spec"]["updateStrategy"]["type"] == "RollingUpdate" {
            self.roll_daemon_pods(&set);
        }

        let status = self.daemon_status(&set);
        let generation = self.daemon_set.generation.to_string();
        let is_annotated = set["metadata"]["annotations"][TEMPLATE_GENERATION] == generation;
        if set["spec"]["template"].is_object() && !is_annotated {
            self.edit("daemonsets", SET)["metadata"]["annotations"][TEMPLATE_GENERATION] =
                json!(generation);
        }
        if set["status"] != status {
            self.edit("daemonsets", SET)["status"] = status;
        }
    }

    /// Creates the missing pods, and deletes those on nodes that the template does not select.
    fn place_daemon_pods(&mut self, set: &Value) {
        let template = &set["spec"]["template"];
        for (node_name, node) in self.daemon_set.nodes.clone() {
            let pod = self
                .daemon_pods()
                .get(node_name.as_str())
                .map(|pod| name(pod));
            match pod {
                Some(pod) if !node.matches_selector(template) => self.delete_daemon_pod(&pod),
                None if node.needs_pod(template) => self.create_daemon_pod(set, &node_name),
                _ => {}
            }
        }
    }

    fn create_daemon_pod(&mut self, set: &Value, node: &str) {
        let mut pod = set["spec"]["template"].clone();
        let metadata = &mut pod["metadata"];
        metadata["name"] = json!(format!("{SET}-{node}-{}", self.made));
        metadata["labels"][HASH] = json!(self.daemon_set.hash.to_string());
        metadata["labels"][POD_GENERATION] = json!(self.daemon_set.generation.to_string());
        metadata["ownerReferences"] = json!([
            {"apiVersion": "apps/v1", "kind": "DaemonSet", "name": SET, "uid": set["metadata"]["uid"]}
        ]);

        let field = json!({"key": "metadata.name", "operator": "In", "values": [node]});
        pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
            json!({"nodeSelectorTerms": [{"matchFields": [field]}]});
        self.create_pod(set, pod);
    }

    fn delete_daemon_pod(&mut self, pod: &str) {
        let end_of_grace = self.now + SignedDuration::from_secs(30);
        let pod = self.edit("pods", pod);
        if !is_terminating(pod) {
            pod["metadata"]["deletionTimestamp"] = json!(end_of_grace);
        }
    }

    /// Deletes all outdated pods that are not ready, and as many ready ones as `maxUnavailable` allows.
    fn roll_daemon_pods(&mut self, set: &Value) {
        let controller = &self.daemon_set;
        let pods = self.daemon_pods();
        let mut desired = 0;
        let mut unavailable = 0;
        let mut broken = Vec::new();
        let mut candidates = Vec::new();
        for (node_name, node) in &controller.nodes {
            let needs_pod = node.needs_pod(&set["spec"]["template"]);
            desired += usize::from(needs_pod);
            match pods.get(node_name.as_str()) {
                None => unavailable += usize::from(needs_pod),
                Some(pod) if is_terminating(pod) => unavailable += 1,
                Some(pod) if controller.is_updated(pod) => {
                    unavailable += usize::from(!is_reported_ready(pod));
                }
                Some(pod) if is_reported_ready(pod) => candidates.push(name(pod)),
                // Newer versions of Kubernetes count this pod as unavailable, and so delete fewer.
                Some(pod) => broken.push(name(pod)),
            }
        }

        let limit = &set["spec"]["updateStrategy"]["rollingUpdate"]["maxUnavailable"];
        let limit = match limit.as_str().and_then(|text| text.strip_suffix('%')) {
            Some(percent) => (percent.parse::<usize>().unwrap() * desired).div_ceil(100),
            None => usize::try_from(limit.as_u64().unwrap()).unwrap(),
        };
        candidates.truncate(limit.saturating_sub(unavailable));
        self.daemon_set.restarts += candidates.len();
        for pod in broken.iter().chain(&candidates) {
            self.delete_daemon_pod(pod);
        }
    }

    fn daemon_status(&self, set: &Value) -> Value {
        let controller = &self.daemon_set;
        let generation = &set["metadata"]["generation"];
        if controller.nodes.is_empty() {
            let (ready, desired) = self.node_agents;
            return json!({"observedGeneration": generation, "numberReady": ready, "numberMisscheduled": 0,
                "desiredNumberScheduled": desired, "currentNumberScheduled": desired, "updatedNumberScheduled": desired});
        }

        let needs_pod = |node: &Node| node.needs_pod(&set["spec"]["template"]);
        let (scheduled, misscheduled): (Vec<_>, Vec<_>) = self
            .daemon_pods()
            .into_values()
            .partition(|pod| needs_pod(&controller.nodes[node_of(pod)]));
        json!({
            "observedGeneration": generation,
            "desiredNumberScheduled": controller.nodes.values().filter(|node| needs_pod(node)).count(),
            "currentNumberScheduled": scheduled.len(),
            "numberMisscheduled": misscheduled.len(),
            "numberReady": scheduled.iter().filter(|pod| is_reported_ready(pod)).count(),
            "updatedNumberScheduled": scheduled.iter().filter(|pod| controller.is_updated(pod)).count(),
        })
    }

    /// Does the work of the scheduler, the kubelet and the node controller.
    fn turn_daemon_pod(&mut self, pod_name: &str) {
        let pod = self.shared("pods", pod_name).unwrap();
        let node = self.daemon_set.nodes[node_of(&pod)];
        let is_bound = !pod["spec"]["nodeName"].is_null();
        if is_terminating(&pod) && (node != Node::Dead || !is_bound) {
            self.remove("pods", pod_name);
            return;
        }

        let status = if !is_bound {
            self.schedule_daemon_pod(&pod, node)
        } else if node == Node::Dead {
            let mut status = pod["status"].clone();
            if is_reported_ready(&pod) {
                status["conditions"][0] = self.pod_condition(&pod, "Ready", false);
            }
            status
        } else {
            self.run_daemon_pod(&pod, node)
        };
        self.set_pod_status(pod_name, status);
    }

    fn schedule_daemon_pod(&mut self, pod: &Value, node: Node) -> Value {
        let refusal = match node {
            Node::Full => Some("0/3 nodes are available: 1 Too many pods."),
            _ => self.scheduling_refusal(pod),
        };

        let mut condition = self.pod_condition(pod, "PodScheduled", refusal.is_none());
        if let Some(why) = refusal {
            condition["reason"] = json!("Unschedulable");
            condition["message"] = json!(why);
        } else {
            self.edit("pods", &name(pod))["spec"]["nodeName"] = json!(node_of(pod));
        }
        json!({"phase": "Pending", "conditions": [condition]})
    }

    fn run_daemon_pod(&self, pod: &Value, node: Node) -> Value {
        let started: Timestamp = pod["status"]["startTime"]
            .as_str()
            .map_or(self.now, |time| time.parse().unwrap());
        let agent = &pod["spec"]["containers"][0];
        let obstacle = match node {
            Node::Windows => Some(("ErrImagePull", "no match for platform in manifest")),
            Node::Starting => Some(("ContainerCreating", "")),
            _ => self.creation_refusal(agent),
        };
        let has_flaw = Flaw::of_env(agent)
            .or(Flaw::of_resources(&agent["resources"]))
            .is_some();

        let mut container =
            json!({"name": agent["name"], "image": "", "imageID": "", "restartCount": 0});
        let mut is_ready = false;
        if let Some((reason, message)) = obstacle {
            container["state"] = json!({"waiting": {"reason": reason, "message": message}});
        } else if has_flaw {
            container["state"] = json!({"waiting": {"reason": "CrashLoopBackOff"}});
            container["lastState"]["terminated"] = json!({"reason": "Error", "exitCode": 1, "message": LAST_WORDS,
                "startedAt": started, "finishedAt": started});
        } else {
            container["state"] = json!({"running": {"startedAt": started}});
            is_ready = self.now.duration_since(started).as_secs() >= START_SECONDS;
        }
        container["ready"] = json!(is_ready);
        container["started"] = json!(is_ready);

        let conditions =
            ["Ready", "ContainersReady"].map(|kind| self.pod_condition(pod, kind, is_ready));
        json!({
            "phase": if obstacle.is_some() { "Pending" } else { "Running" },
            "startTime": started,
            "containerStatuses": [container],
            "conditions": conditions,
        })
    }
}
