//! The StatefulSet controller, the deletion of pods and the answers of agents.

use std::collections::BTreeMap;

use k8s_openapi::jiff::SignedDuration;
use operator::observe::{Answers, RaftRole};
use serde_json::{Value, json};

use super::config::items;
use super::kubelet::GATE;
use super::{PLACE, World};

/// The initial time of every simulated cluster.
pub(super) const START: &str = "2026-11-23T12:00:00Z";

/// Whether a pod or template has `-bootstrap`.
pub(super) fn has_flag(pod: &Value) -> bool {
    let args = pod["spec"]["containers"][0]["args"].as_array();
    args.is_some_and(|args| args.iter().any(|arg| arg == "-bootstrap"))
}

/// Whether a pod or template keeps its data in an emptyDir volume.
pub(super) fn is_ephemeral(pod: &Value) -> bool {
    items(&pod["spec"]["volumes"])
        .any(|volume| volume["name"] == "data" && volume["emptyDir"].is_object())
}

/// Whether the permit is valid for the pod, so that `-bootstrap` has an effect.
fn counts(pod: &Value, permit: &Value) -> bool {
    let name = pod["metadata"]["name"].as_str().unwrap_or_default();
    let number = name.rsplit('-').next().unwrap_or_default();
    let args = pod["spec"]["containers"][0]["args"].as_array();
    let asked = args.into_iter().flatten().find_map(|arg| {
        let asked = arg.as_str()?.strip_prefix("-bootstrap-permit=")?;
        asked.strip_prefix("AGENT_BOOTSTRAP_PERMIT=")
    });
    let asked = asked.map(|asked| asked.replace("$(POD_NUMBER)", number));
    has_flag(pod) && asked.as_deref() == permit.as_str()
}

fn leaves_on_stop(pod: &Value) -> bool {
    let args = pod["spec"]["containers"][0]["args"].as_array();
    args.is_some_and(|args| {
        args.iter().any(|arg| {
            arg.as_str()
                .is_some_and(|arg| arg.contains("leave_on_terminate = true"))
        })
    })
}

pub(super) fn name(object: &Value) -> String {
    object["metadata"]["name"]
        .as_str()
        .unwrap_or_default()
        .to_owned()
}

fn number(set: &str, pod: &str) -> Option<u64> {
    pod.strip_prefix(set)?.strip_prefix('-')?.parse().ok()
}

impl World {
    /// Whether the pod would form a cluster if it started now.
    pub(super) fn may_form(&self, pod: &Value) -> bool {
        let permit = self.get("configmaps", "demo-bootstrap-permit");
        permit.is_some_and(|map| counts(pod, &map["data"]["AGENT_BOOTSTRAP_PERMIT"]))
    }

    /// Lets everything except the operator run for this many seconds.
    pub(crate) fn skip(&mut self, seconds: usize) {
        (0..seconds).for_each(|_| self.turn());
    }

    /// Lets everything except the operator run for a second.
    pub(crate) fn turn(&mut self) {
        self.now += SignedDuration::from_secs(1);
        self.remember();
        self.turn_orphaned_pods();
        self.turn_autoscaler();
        for set in ["demo-server", "demo-client"] {
            self.turn_set(set);
        }
        let is_of_job = |pod: &Value| pod["metadata"]["ownerReferences"][0]["kind"] == "Job";
        let agents = self
            .list("pods")
            .filter(|pod| !is_of_job(pod) && !super::daemon_set::owns(pod));
        let pods: Vec<_> = agents.map(name).collect();
        pods.iter().for_each(|pod| self.turn_pod(pod));
        self.turn_balancers();
        self.turn_jobs();
        self.turn_daemon_set();
        self.turn_claims();
        self.agents.bootstrap = operator::observe::BootstrapState::Open;
        self.agents.pass();
        if self.probes_at_once {
            self.probe();
        }
    }

    fn turn_set(&mut self, set_name: &str) {
        let Some(set) = self.shared("statefulsets", set_name) else {
            return;
        };
        let pods: Vec<_> = self
            .list("pods")
            .map(name)
            .filter(|pod| number(set_name, pod).is_some())
            .collect();
        if !set["metadata"]["deletionTimestamp"].is_null() {
            if pods.is_empty() {
                self.remove("statefulsets", set_name);
            }
            pods.iter().for_each(|pod| self.terminate(pod, false));
            return;
        }

        let replicas = set["spec"]["replicas"].as_u64().unwrap_or(1);
        for pod in &pods {
            if number(set_name, pod).is_some_and(|number| number >= replicas) {
                self.terminate(pod, false);
                let gone =
                    set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete";
                if gone {
                    self.delete_claim(pod);
                }
            }
        }

        for number in 0..replicas {
            let pod = format!("{set_name}-{number}");
            for template in items(&set["spec"]["volumeClaimTemplates"]) {
                self.create_claim(&pod, template, &set["spec"]["selector"]["matchLabels"]);
            }
            if self.get("pods", &pod).is_none() && !self.is_claim_deleted(&pod) {
                let mut object = self.next_pod(set_name, number);
                if self.gate_seconds.is_some() {
                    object["spec"]["readinessGates"] = json!([{"conditionType": GATE}]);
                }
                assert!(
                    !has_flag(&object) || has_flag(&set["spec"]["template"]),
                    "a pod has -bootstrap although the template no longer does"
                );
                if set_name == "demo-server" && is_ephemeral(&object) {
                    self.agents.lose(&pod);
                }
                self.create_pod(&set, object);
            }
        }
        self.turn_revisions(&set, replicas);
    }

    /// Creates the pod of a workload. If admission refuses it, records an Event and returns false.
    pub(super) fn create_pod(&mut self, workload: &Value, mut pod: Value) -> bool {
        let Some(why) = self.admission_refusal(&pod) else {
            pod["metadata"]["creationTimestamp"] = json!(self.now);
            self.store("pods", &name(&pod), pod);
            return true;
        };

        let uid = workload["metadata"]["uid"].as_str().unwrap().to_owned();
        let message = format!("create Pod {} failed: {why}", name(&pod));
        let first = json!({
            "metadata": {"name": format!("refusal-{}", self.failed_creates.len()), "namespace": PLACE.0},
            "involvedObject": {"uid": uid},
            "reason": "FailedCreate",
            "message": message,
            "firstTimestamp": self.now,
        });
        let event = self.failed_creates.entry((uid, message)).or_insert(first);
        event["lastTimestamp"] = json!(self.now);
        event["count"] = json!(event["count"].as_u64().unwrap_or(0) + 1);
        false
    }

    /// Events about pods that the workload in the query could not create. They remain after the cause is fixed.
    pub(super) fn refusals(&self, query: &str) -> Vec<Value> {
        let events = self
            .failed_creates
            .iter()
            .filter(|((uid, _), _)| query.contains(uid));
        events.map(|(_, event)| event.clone()).collect()
    }

    /// Sends SIGTERM. The safety rules are only checked if the operator requested it.
    pub(crate) fn terminate(&mut self, pod: &str, checked: bool) {
        let end_of_grace = self.now + SignedDuration::from_secs(30);
        let object = self.edit("pods", pod);
        if !object["metadata"]["deletionTimestamp"].is_null() {
            return;
        }
        object["metadata"]["deletionTimestamp"] = json!(end_of_grace);
        let leave = leaves_on_stop(object);
        if self.kubelet_delay > 0 && !leave {
            if checked {
                self.agents.clone().stop_checked(pod, leave);
            }
            self.deletions.insert(pod.to_owned(), self.kubelet_delay);
        } else if checked {
            self.agents.stop_checked(pod, leave);
        } else {
            self.agents.kill(pod);
        }
    }

    /// Carries out the recovery orders that an agent reads at startup: move its data aside, or recover the quorum.
    pub(super) fn obey(&mut self, pod: &str, object: &Value) {
        let env = object["spec"]["containers"][0]["env"].as_array();
        let asks = |name: &str| env.is_some_and(|env| env.iter().any(|var| var["name"] == name));
        if !pod.starts_with("demo-server-") {
            return;
        }
        let config = self.shared("configmaps", "demo-config").unwrap_or_default();
        if let Some(cluster) = config["data"]["AGENT_SET_ASIDE_CLUSTER"].as_str()
            && asks("AGENT_SET_ASIDE_CLUSTER")
        {
            self.agents.set_aside(pod, cluster.parse().unwrap());
        }
        let orders = config["data"]["recovery.json"].as_str().unwrap_or("{}");
        let orders: Value = serde_json::from_str(orders).unwrap();
        let alone = &orders["quorum_recovery"];
        let aside = &orders["raft_set_aside"];
        if aside["node_name"] == pod {
            let token = aside["token"].as_str().unwrap();
            self.agents.move_aside_on(pod, token);
        }
        if let Some(id) = alone["raft_id"].as_str() {
            let index = alone["last_log_index"].as_u64().unwrap();
            self.agents.go_on_alone(pod, id, index);
        }
    }

    /// Drains the node of a pod; false if the budget does not allow it, or is missing.
    pub(crate) fn drain(&mut self, pod: &str) -> bool {
        if self.get("poddisruptionbudgets", "demo-server").is_none() {
            return false;
        }
        let uid = self.edit("pods", pod)["metadata"]["uid"].clone();
        let body = json!({"deleteOptions": {"preconditions": {"uid": uid}}});
        self.evict(pod, &body).0.is_success()
    }

    pub(super) fn made_at(&self, object: &Value) -> u64 {
        let uid = object["metadata"]["uid"].as_str().unwrap_or_default();
        uid.rsplit('-')
            .next()
            .and_then(|end| end.parse().ok())
            .unwrap_or(0)
    }
}

fn tags(server: bool, bootstrap: bool, cluster: Option<uuid::Uuid>) -> Value {
    let mut tags = json!({"role": if server { "consul" } else { "node" }, "port": "8300"});
    if bootstrap {
        tags["bootstrap"] = json!("1");
    }
    if let Some(cluster) = cluster {
        tags["cluster"] = json!(cluster.to_string());
    }
    tags
}

/// `/v1/agent/self`.
pub(super) fn own(name: &str, answers: &Answers) -> Value {
    let seen = answers.member(name).unwrap();
    let member = json!({"Name": name, "Addr": "10.0.0.1", "Port": 8301, "Status": 1, "Tags": tags(seen.server, seen.bootstrap, answers.cluster)});
    let stats = answers.raft.as_ref().map(|raft| {
        let state = match raft.role {
            RaftRole::Leader => "Leader",
            RaftRole::Candidate => "Candidate",
            RaftRole::Shutdown => "Shutdown",
            RaftRole::Follower => "Follower",
        };
        json!({"state": state, "term": raft.term.to_string(), "num_peers": raft.num_peers.to_string(),
            "raft_id": raft.raft_id, "latest_configuration_index": raft.configuration_index.to_string(), "last_log_term": raft.last_log_term.to_string(),
            "last_log_index": raft.last_log_index.to_string(), "commit_index": raft.commit_index.to_string()})
    });
    let config = json!({"NodeName": name, "NodeID": answers.node_id, "Version": "1", "Server": answers.raft.is_some()});
    json!({"Config": config, "Member": member, "Stats": {"raft": stats}})
}

/// `/v1/agent/members`.
pub(super) fn members(answers: &Answers, advertised: &BTreeMap<String, Value>) -> Value {
    let member = |seen: &operator::observe::GossipMember| {
        use operator::observe::GossipStatus::{Alive, Failed, Leaving, Left};
        let status = match seen.status {
            Alive => 1,
            Leaving => 2,
            Left => 3,
            Failed => 4,
        };
        let address = advertised.get(&seen.name).and_then(Value::as_str);
        json!({"Name": seen.name, "Addr": address.unwrap_or("10.0.0.1"), "Port": 8301, "Status": status, "Tags": tags(seen.server, seen.bootstrap, seen.cluster)})
    };
    answers.members.iter().map(member).collect()
}

/// `/v1/operator/raft/configuration`.
pub(super) fn configuration(answers: &Answers) -> Value {
    let server = |peer: &operator::observe::Peer| json!({"ID": peer.name, "Node": peer.name, "Address": "10.0.0.1:8300", "Voter": peer.voter});
    json!({"Servers": answers.peers.iter().map(server).collect::<Vec<_>>()})
}
