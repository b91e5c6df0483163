//! The binding of pods to nodes, the kubelets and the node controller, for the pods of agents.

use std::sync::Arc;

use http::StatusCode;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::api::{Answer, parameter, refuse};
use super::config::items;
use super::controllers::name;
use super::flaws::{Flaw, LAST_WORDS};
use super::jobs::has_ended;
use super::nodes::{NODE_GRACE_SECONDS, dedicated_node};
use super::scheduler::Scheduler;
use super::{Object, World};

/// The condition of the injected readiness gate.
pub(super) const GATE: &str = "target-health.example.com/demo";

/// The kubelet's record of a pod.
#[derive(Clone, Default)]
pub(super) struct Sandbox {
    uid: Value,
    /// The agent comes first.
    containers: Vec<Container>,
    /// The last report and the pod that has it. Most turns change neither, and skip building the status.
    reported: Option<(Vec<Container>, Arc<Object>)>,
}

#[derive(Clone, Default, PartialEq)]
struct Container {
    running_since: Option<Timestamp>,
    /// Reason and message while the container is not running.
    waiting: (&'static str, &'static str),
    /// Whether the agent has loaded its state, and runs in the model of agents.
    is_loaded: bool,
    is_started: bool,
    is_ready: bool,
    starts: u32,
    flaw: Option<(Flaw, Timestamp)>,
    last_exit: Option<Exit>,
    crashes: u32,
    back_off_until: Timestamp,
}

#[derive(Clone, PartialEq)]
struct Exit {
    reason: &'static str,
    code: i32,
    log: String,
    started: Timestamp,
    finished: Timestamp,
}

impl Container {
    fn exit(&mut self, reason: &'static str, code: i32, log: &str, now: Timestamp) {
        let started = self.running_since.take().unwrap_or(now);
        self.last_exit = Some(Exit {
            reason,
            code,
            log: log.to_owned(),
            started,
            finished: now,
        });
        self.is_loaded = false;
        self.is_started = false;
        self.flaw = None;
    }

    /// Records a crash. The first restart is immediate, and then the back-off doubles from 10 seconds to 5 minutes.
    fn crash(&mut self, reason: &'static str, code: i32, log: &str, now: Timestamp) {
        self.exit(reason, code, log, now);
        let delay = match self.crashes {
            0 => 0,
            crashes => (5 << crashes.min(6)).min(300),
        };
        self.crashes += 1;
        self.back_off_until = now + SignedDuration::from_secs(delay);
        self.waiting = ("CrashLoopBackOff", "back-off restarting failed container");
    }

    fn start(&mut self, now: Timestamp) {
        self.running_since = Some(now);
        self.starts += 1;
    }

    fn may_start(&self, now: Timestamp) -> bool {
        self.running_since.is_none() && now >= self.back_off_until
    }

    /// Applies a flaw to the running container, which crashes once the flaw's time has passed.
    fn suffer(&mut self, flaw: Option<Flaw>, now: Timestamp) {
        if self.flaw.map(|(known, _)| known) != flaw {
            self.flaw = flaw.map(|flaw| (flaw, now));
        }
        let Some((flaw, since)) = self.flaw else {
            return;
        };
        let age = now.duration_since(since).as_secs();
        match flaw {
            Flaw::ExitsOnce(_) if self.crashes > 0 => {}
            Flaw::Exits(after) | Flaw::ExitsOnce(after) if age >= after => {
                self.crash("Error", 1, LAST_WORDS, now)
            }
            Flaw::OutOfMemory(after) if age >= after => self.crash("OOMKilled", 137, "", now),
            _ => {}
        }
    }

    fn passes_probe(&self, now: Timestamp) -> bool {
        let is_flapping = matches!(self.flaw, Some((Flaw::Flaps, since)) if now.duration_since(since).as_secs() % 8 >= 6);
        self.running_since.is_some() && !is_flapping
    }

    fn status(&self, spec: &Value) -> Value {
        let state = match self.running_since {
            Some(since) => json!({"running": {"startedAt": since}}),
            None => json!({"waiting": {"reason": self.waiting.0, "message": self.waiting.1}}),
        };
        let mut status = json!({"name": spec["name"], "image": "", "imageID": "", "ready": self.is_ready,
            "started": self.is_started, "restartCount": self.starts.saturating_sub(1), "state": state});
        if let Some(exit) = &self.last_exit {
            let mut ended = json!({"reason": exit.reason, "exitCode": exit.code, "startedAt": exit.started, "finishedAt": exit.finished});
            if spec["terminationMessagePolicy"] == "FallbackToLogsOnError" && !exit.log.is_empty() {
                ended["message"] = json!(exit.log);
            }
            status["lastState"]["terminated"] = ended;
        }
        status
    }
}

/// Whether the pod has the condition `Ready`.
pub(crate) fn is_reported_ready(pod: &Value) -> bool {
    has_condition(pod, "Ready")
}

fn has_condition(pod: &Value, kind: &str) -> bool {
    items(&pod["status"]["conditions"])
        .any(|condition| condition["type"] == kind && condition["status"] == "True")
}

fn has_gate(pod: &Value) -> bool {
    items(&pod["spec"]["readinessGates"]).any(|gate| gate["conditionType"] == GATE)
}

impl World {
    /// Makes the agent exit with an error. In contrast, `agents.kill` simulates a reboot of its node.
    pub(crate) fn crash(&mut self, pod: &str) {
        self.agents.kill(pod);
        self.sandboxes.get_mut(pod).unwrap().containers[0].crash("Error", 1, LAST_WORDS, self.now);
    }

    /// Binds the pod to a node, or reports why there is none. True if the pod has a node.
    pub(super) fn schedule(&mut self, object: &Value) -> bool {
        if !object["spec"]["nodeName"].is_null() {
            return true;
        }
        let pod = name(object);
        let why = match self.choose_node(object) {
            Ok(node) => {
                self.put_on(&pod, &node);
                return true;
            }
            Err(why) => why,
        };

        let mut condition = self.pod_condition(object, "PodScheduled", false);
        condition["reason"] = json!("Unschedulable");
        condition["message"] = json!(why);
        self.set_pod_status(&pod, json!({"phase": "Pending", "conditions": [condition]}));
        false
    }

    /// The node for a pod, or the scheduler's message.
    pub(super) fn choose_node(&self, pod: &Value) -> Result<String, String> {
        let name = name(pod);
        if let Some(why) = self.scheduling_refusal(pod) {
            Err(why.to_owned())
        } else if self.is_claim_deleted(&name) {
            Err(format!(
                "0/3 nodes are available: persistentvolumeclaim \"data-{name}\" is being deleted."
            ))
        } else if !self.nodes.are_dedicated {
            self.choose_among(pod, &self.node_objects())
        } else if self.node_lost_since(&name).is_some() {
            Err("0/3 nodes are available: 1 node(s) had untolerated taint(s).".to_owned())
        } else {
            Ok(dedicated_node(&name))
        }
    }

    pub(super) fn choose_among(&self, pod: &Value, nodes: &[Value]) -> Result<String, String> {
        let volume = self.volume_of(&name(pod)).map(|name| self.volume(name));
        let is_other = |other: &&Value| {
            other["metadata"]["name"] != pod["metadata"]["name"] && !has_ended(other)
        };
        let scheduler = Scheduler {
            pod,
            volume: &volume.unwrap_or_default(),
            nodes,
            pods: self.list("pods").filter(is_other).collect(),
        };
        scheduler.choose()
    }

    /// Runs the containers of a pod with its arguments and the current environment.
    pub(super) fn turn_pod(&mut self, pod: &str) {
        let Some(object) = self.shared("pods", pod) else {
            return;
        };
        if let Some(since) = self.node_lost_since(pod)
            && !object["spec"]["nodeName"].is_null()
        {
            if self.now.duration_since(since).as_secs() >= NODE_GRACE_SECONDS {
                let mut status = object["status"].clone();
                // A pod that was bound to a silent node has no conditions yet.
                if status["conditions"][0].is_null() {
                    status = json!({"phase": "Pending", "conditions": [null]});
                }
                status["conditions"][0] = self.pod_condition(&object, "Ready", false);
                self.set_pod_status(pod, status);
            }
            return;
        }

        match self.deletions.remove(pod) {
            Some(0) => return self.agents.kill(pod),
            Some(left) => drop(self.deletions.insert(pod.to_owned(), left - 1)),
            None if !object["metadata"]["deletionTimestamp"].is_null() => {
                if !self.agents.runs(pod) {
                    self.remove("pods", pod);
                }
                return;
            }
            None => {}
        }

        let uid = &object["metadata"]["uid"];
        if let Some(left @ 1..) = self.lingering.get_mut(&uid.to_string()) {
            *left -= 1;
            return;
        }
        // The scheduler may choose a lost node that is not tainted yet.
        if !self.schedule(&object) || self.node_lost_since(pod).is_some() {
            return;
        }
        if self.retry_join {
            self.agents.retry_join(pod);
        }

        let specs = object["spec"]["containers"].as_array().unwrap();
        let known = self
            .sandboxes
            .remove(pod)
            .filter(|sandbox| sandbox.uid == *uid);
        let mut sandbox = known.unwrap_or_else(|| Sandbox {
            uid: uid.clone(),
            ..Sandbox::default()
        });
        sandbox
            .containers
            .resize_with(specs.len(), Container::default);
        self.turn_agent(pod, &object, &mut sandbox.containers[0]);
        for (spec, sidecar) in specs.iter().zip(&mut sandbox.containers).skip(1) {
            self.turn_sidecar(spec, sidecar);
        }
        self.report(pod, &mut sandbox);
        self.sandboxes.insert(pod.to_owned(), sandbox);
    }

    fn turn_agent(&mut self, pod: &str, object: &Value, agent: &mut Container) {
        if agent.is_loaded && !self.agents.runs(pod) {
            agent.exit("Unknown", 255, "", self.now);
        }
        if agent.may_start(self.now) {
            self.start_agent(pod, object, agent);
        }
        let Some(since) = agent.running_since else {
            return;
        };
        if !agent.is_loaded && self.now.duration_since(since).as_secs() >= self.load_seconds {
            agent.is_loaded = true;
            if !self.agents.runs(pod) {
                let flag = self.may_form(object);
                self.agents
                    .launch(pod, pod.starts_with("demo-server-"), flag);
                self.advertise(pod, object);
            }
        }

        let flaw = Flaw::of_env(&object["spec"]["containers"][0])
            .or_else(|| Flaw::of_resources(&object["status"]["containerStatuses"][0]["resources"]))
            .or_else(|| Flaw::of_files(self.loaded_files(object)?));
        agent.suffer(flaw, self.now);
        if agent.running_since.is_none() {
            self.agents.kill(pod);
        }
    }

    fn start_agent(&mut self, pod: &str, object: &Value, agent: &mut Container) {
        if let Some(why) = self.creation_refusal(&object["spec"]["containers"][0]) {
            agent.waiting = why;
            return;
        }
        self.obey(pod, object);
        if self.agents.is_corrupt(pod) {
            // Start in CrashLoopBackOff right away, which saves the repair tests many rounds.
            agent.starts = agent.starts.max(6);
            agent.waiting = ("CrashLoopBackOff", "back-off restarting failed container");
            if agent.last_exit.as_ref().is_none_or(|exit| exit.code != 1) {
                agent.exit("Error", 1, "the Raft log is corrupt", self.now);
            }
        } else if let Some(why) = self.start_refusal(object) {
            agent.start(self.now);
            agent.crash("Error", 1, &why, self.now);
        } else if self.lacks_address(object) {
            agent.waiting = ("ContainerCreating", "");
        } else {
            agent.start(self.now);
            self.start_with_config(pod);
        }
    }

    fn turn_sidecar(&self, spec: &Value, sidecar: &mut Container) {
        if sidecar.may_start(self.now) {
            match self.creation_refusal(spec) {
                Some(why) => sidecar.waiting = why,
                None => sidecar.start(self.now),
            }
        }
        if sidecar.running_since.is_some() {
            sidecar.is_started = true;
            sidecar.suffer(Flaw::of_env(spec), self.now);
        }
    }

    /// Probes the containers, and writes the status of the pod.
    fn report(&mut self, pod: &str, sandbox: &mut Sandbox) {
        let containers = &mut sandbox.containers;
        for container in containers.iter_mut() {
            container.is_ready = container.passes_probe(self.now);
        }
        containers[0].is_ready &= self.agents.is_ready(pod);
        containers[0].is_started |= self.agents.answers(pod);
        let object = self.shared("pods", pod).unwrap();
        if matches!(&sandbox.reported, Some((former, at)) if former == containers && Arc::ptr_eq(at, &object))
        {
            return;
        }

        let (resources, resize) = self.resources_in_use(&object);
        let specs = items(&object["spec"]["containers"]);
        let mut statuses: Vec<_> = containers
            .iter()
            .zip(specs)
            .map(|(container, spec)| container.status(spec))
            .collect();
        statuses[0]["resources"] = resources;
        let is_ready = containers.iter().all(|container| container.is_ready);
        let mut conditions = self.readiness(&object, is_ready);
        let awaits_gate = is_ready && conditions[0]["status"] != "True";
        conditions.extend(resize.clone());
        let has_run = containers.iter().all(|container| container.starts > 0);
        let number = self.made_at(&object);
        let status = json!({
            "phase": if has_run { "Running" } else { "Pending" },
            "podIP": format!("10.0.{}.{}", number / 250, number % 250 + 1),
            "startTime": object["status"].get("startTime").cloned().unwrap_or_else(|| json!(self.now)),
            "containerStatuses": statuses,
            "conditions": conditions,
            "observedGeneration": object["metadata"]["generation"],
        });
        self.set_pod_status(pod, status);
        sandbox.reported = (resize.is_none() && !awaits_gate)
            .then(|| (containers.clone(), self.shared("pods", pod).unwrap()));
    }

    /// The conditions `Ready` and `ContainersReady`, and that of the readiness gate if the pod has one.
    fn readiness(&self, pod: &Value, are_containers_ready: bool) -> Vec<Value> {
        let containers = self.pod_condition(pod, "ContainersReady", are_containers_ready);
        if !has_gate(pod) {
            let ready = self.pod_condition(pod, "Ready", are_containers_ready);
            return vec![ready, containers];
        }

        let since = containers["lastTransitionTime"].as_str().unwrap();
        let age = self.now.duration_since(since.parse().unwrap());
        let is_open = are_containers_ready && age.as_secs() >= self.gate_seconds.unwrap_or(0);
        let mut ready = self.pod_condition(pod, "Ready", is_open);
        if are_containers_ready && !is_open {
            ready["reason"] = json!("ReadinessGatesNotReady");
        }
        vec![ready, containers, self.pod_condition(pod, GATE, is_open)]
    }

    /// The kubelets report the readiness of their pods without delay.
    pub(super) fn probe(&mut self) {
        let pods = self
            .list("pods")
            .filter(|pod| !is_reported_ready(pod) && self.is_ready(pod));
        for pod in pods.map(name).collect::<Vec<_>>() {
            let mut sandbox = self.sandboxes.remove(&pod).unwrap();
            self.report(&pod, &mut sandbox);
            self.sandboxes.insert(pod, sandbox);
        }
    }

    /// Whether all containers would pass their probes now, and no readiness gate is closed.
    pub(crate) fn is_ready(&self, pod: &Value) -> bool {
        if has_gate(pod) && !has_condition(pod, GATE) {
            return false;
        }
        let pod = name(pod);
        let passes = |sandbox: &Sandbox| {
            sandbox
                .containers
                .iter()
                .all(|container| container.passes_probe(self.now))
        };
        self.sandboxes.get(&pod).is_some_and(passes) && self.agents.is_ready(&pod)
    }

    /// A condition, which keeps its time of transition unless its status changes.
    pub(super) fn pod_condition(&self, pod: &Value, kind: &str, holds: bool) -> Value {
        let status = if holds { "True" } else { "False" };
        let same = items(&pod["status"]["conditions"])
            .find(|condition| condition["type"] == kind && condition["status"] == status);
        same.cloned().unwrap_or_else(
            || json!({"type": kind, "status": status, "lastTransitionTime": self.now}),
        )
    }

    pub(super) fn set_pod_status(&mut self, pod: &str, status: Value) {
        if self.get("pods", pod).unwrap()["status"] != status {
            self.version += 1;
            let version = self.version.to_string();
            let object = self.edit("pods", pod);
            object["status"] = status;
            object["metadata"]["resourceVersion"] = json!(version);
        }
    }

    /// The subresource `pods/log`.
    pub(super) fn log(&self, pod: &str, query: &str) -> Answer {
        let Some(object) = self.get("pods", pod) else {
            return refuse(StatusCode::NOT_FOUND, "NotFound");
        };
        if self.node_lost_since(pod).is_some() {
            return refuse(StatusCode::INTERNAL_SERVER_ERROR, "no route to host");
        }
        let wanted = parameter(query, "container").unwrap_or_else(|| "agent".to_owned());
        let index = items(&object["spec"]["containers"]).position(|spec| spec["name"] == wanted);
        let sandbox = self
            .sandboxes
            .get(pod)
            .filter(|sandbox| sandbox.uid == object["metadata"]["uid"]);
        let is_previous = parameter(query, "previous").is_some_and(|value| value == "true");
        match index.and_then(|index| sandbox?.containers.get(index)) {
            Some(Container {
                running_since: Some(_),
                ..
            }) if !is_previous => (StatusCode::OK, "starting\n".to_owned()),
            Some(Container {
                last_exit: Some(exit),
                ..
            }) => (StatusCode::OK, format!("starting\n{}\n", exit.log)),
            _ => refuse(StatusCode::BAD_REQUEST, "the container has no log"),
        }
    }
}
