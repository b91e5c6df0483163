//! Injected defects that keep a pod from being scheduled, or a container from starting or working.

use serde_json::{Value, json};

use super::config::items;
use super::jobs::has_job;
use super::security::contains;
use super::{MISSING, Outage, World};

/// A label value in an affinity or a node selector that only the spare node has.
pub(crate) const SPARE_POOL: &str = "spare-pool";

/// A CPU request that only the spare node can satisfy.
pub(crate) const MANY_CPUS: &str = "32";

/// The last line in the log of a container that crashes.
pub(crate) const LAST_WORDS: &str = "panic: out of luck";

/// An agent with a lower memory limit is OOM-killed, after one second per MiB of its limit.
const MEMORY_MIB_MIN: i64 = 64;

/// How a running container fails. Times are seconds since the container started or got the flaw.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum Flaw {
    Exits(i64),
    /// Only the first container of each pod exits.
    ExitsOnce(i64),
    OutOfMemory(i64),
    /// The readiness probe fails for two seconds in every eight.
    Flaps,
}

impl Flaw {
    /// The `env` of a container with this flaw.
    pub(crate) fn env(self) -> Value {
        json!([{"name": "FLAW", "value": json!(self).to_string()}])
    }

    /// `spec.sidecars` with a container `shipper` that has this flaw.
    pub(crate) fn sidecars(self) -> Value {
        json!([{"name": "shipper", "image": "shipper:1", "env": self.env()}])
    }

    /// A reloadable `spec.config` that gives an agent this flaw.
    pub(crate) fn config(self) -> Value {
        json!({"services": [{"name": "flaw", "tags": [json!(self).to_string()]}]})
    }

    pub(super) fn of_env(container: &Value) -> Option<Flaw> {
        let variable = items(&container["env"]).find(|variable| variable["name"] == "FLAW")?;
        serde_json::from_str(variable["value"].as_str()?).ok()
    }

    pub(super) fn of_files(files: &Value) -> Option<Flaw> {
        let text = files["agent.json"]
            .as_str()
            .filter(|text| text.contains("flaw"))?;
        let config: Value = serde_json::from_str(text).ok()?;
        serde_json::from_str(config["services"][0]["tags"][0].as_str()?).ok()
    }

    pub(super) fn of_resources(resources: &Value) -> Option<Flaw> {
        let limit = resources["limits"]["memory"]
            .as_str()?
            .strip_suffix("Mi")?
            .parse()
            .ok()?;
        (limit < MEMORY_MIB_MIN).then_some(Flaw::OutOfMemory(limit))
    }
}

impl World {
    /// Why no node fits the spec of this pod.
    pub(super) fn scheduling_refusal(&self, pod: &Value) -> Option<&'static str> {
        let spec = &pod["spec"];
        let is_large = |container: &Value| container["resources"]["requests"]["cpu"] == MANY_CPUS;
        if self.lacks_node(pod) {
            Some("0/3 nodes are available: 1 node(s) were unschedulable, 2 Insufficient cpu.")
        } else if self.has_spare_node {
            None
        } else if contains(&spec["nodeSelector"], SPARE_POOL)
            || contains(&spec["affinity"], SPARE_POOL)
        {
            Some("0/3 nodes are available: 3 node(s) didn't match Pod's node affinity/selector.")
        } else if items(&spec["containers"]).any(is_large) || (self.nodes_are_full && has_job(pod))
        {
            Some("0/3 nodes are available: 3 Insufficient cpu.")
        } else {
            None
        }
    }

    /// Reason and message, if the kubelet cannot create this container.
    pub(super) fn creation_refusal(
        &self,
        container: &Value,
    ) -> Option<(&'static str, &'static str)> {
        let needs_secret = items(&container["env"])
            .any(|variable| variable["valueFrom"]["secretKeyRef"]["name"] == MISSING);
        if container["image"] == self.bad_image {
            Some(("ErrImagePull", "not found"))
        } else if self.has_outage(&Outage::Registry) {
            Some(("ErrImagePull", "unexpected status: 503 Service Unavailable"))
        } else if needs_secret && self.get("secrets", MISSING).is_none() {
            Some(("CreateContainerConfigError", "secret missing not found"))
        } else {
            None
        }
    }

    /// Creates the object named [`MISSING`] of this kind.
    pub(crate) fn supply(&mut self, plural: &str) {
        self.store(plural, MISSING, json!({"metadata": {"name": MISSING}}));
    }

    /// Whether this pod would be created and scheduled, and its containers would start.
    pub(crate) fn would_start(&self, pod: &Value) -> bool {
        self.admission_refusal(pod).is_none()
            && (pod["spec"]["nodeName"].is_string() || self.scheduling_refusal(pod).is_none())
            && items(&pod["spec"]["containers"])
                .all(|container| self.creation_refusal(container).is_none())
            && self.start_refusal(pod).is_none()
    }

    /// Whether a container of this pod has a flaw, or would have one after a restart.
    pub(crate) fn is_flawed(&self, pod: &Value) -> bool {
        let containers = &pod["spec"]["containers"];
        let loaded = self.loaded_files(pod);
        items(containers).any(|container| Flaw::of_env(container).is_some())
            || Flaw::of_resources(&containers[0]["resources"]).is_some()
            || Flaw::of_files(&self.files_of(pod, true)).is_some()
            || loaded.and_then(Flaw::of_files).is_some()
    }
}
