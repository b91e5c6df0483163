//! The Job controller and the kubelet for the Jobs that check an image or the nodes, or copy the data of another
//! cluster. Tests carry out other Jobs themselves.

use serde_json::{Value, json};

use super::config::items;
use super::controllers::name;
use super::{Flaw, Outage, World};

/// The report of an ordinary agent image.
const REPORT: &str = r#"{"Version": "1.19.0", "Release": "0.8.0", "Formats": {"raft_log": "1"}}"#;

fn role(object: &Value) -> &Value {
    &object["metadata"]["labels"]["consulcluster.dev/role"]
}

/// Whether a Job or a pod checks an image.
pub(super) fn is_check(object: &Value) -> bool {
    role(object) == "image-check"
}

/// Whether a Job or a pod checks that a node can take a server.
pub(super) fn is_node_check(object: &Value) -> bool {
    role(object) == "node-check" || role(object) == "spread"
}

/// Whether a Job or a pod copies data.
fn is_copy(object: &Value) -> bool {
    role(object) == "data-copy"
}

/// Whether a pod belongs to a check Job or a copy Job.
pub(super) fn has_job(pod: &Value) -> bool {
    is_check(pod) || is_node_check(pod) || is_copy(pod)
}

/// Whether the first container of a pod has exited and is not restarted.
pub(super) fn has_ended(pod: &Value) -> bool {
    pod["status"]["containerStatuses"][0]["state"]["terminated"].is_object()
}

impl World {
    /// A pod is created in one turn and ends in the next one.
    pub(super) fn turn_jobs(&mut self) {
        let jobs = self.objects.of("jobs").values();
        let jobs: Vec<_> = jobs.filter(|job| has_job(job)).cloned().collect();
        let is_gone = |pod: &Value| {
            let owner = &pod["metadata"]["ownerReferences"][0]["uid"];
            let has_job = jobs.iter().any(|job| job["metadata"]["uid"] == *owner);
            !has_job || !pod["metadata"]["deletionTimestamp"].is_null()
        };
        let pods = self.list("pods").filter(|pod| has_job(pod));
        let gone: Vec<String> = pods.filter(|pod| is_gone(pod)).map(name).collect();
        for pod in gone {
            self.remove("pods", &pod);
        }
        for job in &jobs {
            if is_copy(job) {
                self.turn_copy(job)
            } else if is_node_check(job) {
                self.turn_node_check(job)
            } else {
                self.turn_check(job)
            }
        }
    }

    /// Advances a copy Job. Its pod exits once the test has set a result. One failure represents all attempts of the Job.
    fn turn_copy(&mut self, job: &Value) {
        let job_name = name(job);
        let pod_name = format!("{}-x", name(job));
        if !job["status"]["conditions"].is_null() {
            return;
        }
        if self.get("pods", &pod_name).is_none() {
            self.make_pod(job, &pod_name);
            return;
        }
        let Some((code, message)) = self.copy_result.clone() else {
            return;
        };
        let state = json!({"terminated": {"exitCode": code, "message": message}});
        self.end_pod(&pod_name, &state);
        let kind = if code == 0 { "Complete" } else { "Failed" };
        self.copied += usize::from(code == 0);
        let at = self.now.to_string();
        let ended = json!({"type": kind, "status": "True", "lastTransitionTime": at});
        self.edit("jobs", &job_name)["status"] = json!({"conditions": [ended]});
    }

    /// Advances a node check. Its pod succeeds on any node that runs, and the Job is deleted when its time to live has passed.
    fn turn_node_check(&mut self, job: &Value) {
        let job_name = name(job);
        let pod_name = format!("{job_name}-x");
        if let Some(ended) = job["status"]["completionTime"].as_str() {
            let age = self.now.duration_since(ended.parse().unwrap()).as_secs();
            let ttl = job["spec"]["ttlSecondsAfterFinished"].as_i64();
            if ttl.is_some_and(|ttl| age >= ttl) {
                self.remove("jobs", &job_name);
            }
            return;
        }
        let Some(pod) = self.shared("pods", &pod_name) else {
            return self.make_pod(job, &pod_name);
        };

        let runs = self.schedule(&pod)
            && self.node_lost_since(&pod_name).is_none()
            && self
                .creation_refusal(&pod["spec"]["containers"][0])
                .is_none();
        if runs {
            self.end_pod(&pod_name, &json!({"terminated": {"exitCode": 0}}));
            self.edit("pods", &pod_name)["status"]["phase"] = json!("Succeeded");
            let complete = json!({"type": "Complete", "status": "True"});
            self.edit("jobs", &job_name)["status"] =
                json!({"succeeded": 1, "completionTime": self.now, "conditions": [complete]});
        }
    }

    fn make_pod(&mut self, job: &Value, pod_name: &str) {
        let job_name = name(job);
        let mut pod = job["spec"]["template"].clone();
        pod["metadata"]["name"] = json!(pod_name);
        let uid = &job["metadata"]["uid"];
        pod["metadata"]["ownerReferences"] = json!([{"apiVersion": "batch/v1", "kind": "Job", "name": job_name, "uid": uid, "controller": true}]);
        if self.create_pod(job, pod) {
            self.edit("jobs", &job_name)["status"] = json!({"active": 1});
        }
    }

    fn end_pod(&mut self, pod_name: &str, state: &Value) {
        let container = json!({"name": "agent", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state});
        self.edit("pods", pod_name)["status"] = json!({"containerStatuses": [container]});
    }

    fn turn_check(&mut self, job: &Value) {
        let job_name = name(job);
        let pod_name = format!("{}-x", name(job));
        if let Some(pod) = self.shared("pods", &pod_name) {
            if self.schedule(&pod) {
                self.run_check(&pod);
            }
        } else if job["status"].is_null() {
            self.make_pod(job, &pod_name);
        } else {
            // The pod was deleted, and a check Job does not create a second one.
            let failed =
                json!({"type": "Failed", "status": "True", "reason": "BackoffLimitExceeded"});
            self.edit("jobs", &job_name)["status"] = json!({"conditions": [failed]});
        }
    }

    /// Runs the pod of a check. The agent exits at once, and sidecars keep running unless they crash.
    fn run_check(&mut self, pod: &Value) {
        if has_ended(pod) && self.has_outage(&Outage::Registry) {
            return;
        }
        let Some(validation) = self.validate(pod) else {
            return;
        };
        let mut statuses = Vec::new();
        for container in items(&pod["spec"]["containers"]) {
            let state = if let Some((reason, message)) = self.creation_refusal(container) {
                json!({"waiting": {"reason": reason, "message": message}})
            } else if container["args"][0] == "catalog" {
                // Only name servers in 10.0.0.0/8 know the cluster's Services.
                let mut servers = items(&pod["spec"]["dnsConfig"]["nameservers"]);
                if servers.all(|address| address.as_str().unwrap().starts_with("10.")) {
                    json!({"terminated": {"exitCode": 0}})
                } else {
                    json!({"terminated": {"exitCode": 1, "message": "failed to lookup address"}})
                }
            } else if container["name"] == "agent" {
                let (code, message) = self.result_of(container, &validation);
                json!({"terminated": {"exitCode": code, "message": message}})
            } else if let Some(Flaw::Exits(_)) = Flaw::of_env(container) {
                json!({"terminated": {"exitCode": 1}})
            } else {
                json!({"running": {}})
            };
            statuses.push(json!({"name": container["name"], "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state}));
        }
        self.set_pod_status(&name(pod), json!({"containerStatuses": statuses}));
    }

    /// Exit code and termination message of the agent of a check.
    fn result_of(&mut self, agent: &Value, validation: &Result<(), String>) -> (i32, String) {
        if agent["args"] == json!(["version"]) {
            return (0, String::new());
        }
        let image = agent["image"].as_str().unwrap();
        self.checked.insert(image.to_owned());
        match validation {
            Ok(()) => self
                .check_results
                .get(image)
                .cloned()
                .unwrap_or((0, REPORT.to_owned())),
            Err(why) => (1, why.clone()),
        }
    }
}
