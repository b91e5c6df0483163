//! The subresource `pods/resize`, and how the kubelet applies it.

use http::StatusCode;
use serde_json::{Value, json};

use super::World;
use super::api::{Answer, refuse};

/// How the cluster handles a resize of a running pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resizing {
    /// The kubelet applies the new resources.
    InPlace,
    /// Kubernetes does not know the subresource.
    Unknown,
    /// A quota refuses the new resources.
    Quota,
    /// The kubelet does not apply the new resources, for this reason.
    Pending(&'static str),
}

/// Whether `new` lacks a request or limit of `old`.
fn removes(old: &Value, new: &Value) -> bool {
    ["requests", "limits"].iter().any(|list| {
        let mut names = old[list].as_object().into_iter().flatten();
        names.any(|(name, _)| new[list][name].is_null())
    })
}

impl World {
    pub(super) fn resize(&mut self, name: &str, body: &Value) -> Answer {
        if self.resizing == Resizing::Unknown {
            let reason = "the server could not find the requested resource";
            return refuse(StatusCode::NOT_FOUND, reason);
        }
        let Some(pod) = self.get("pods", name) else {
            return refuse(StatusCode::NOT_FOUND, "NotFound");
        };
        let mut containers = pod["spec"]["containers"].clone();
        let agent = &body["spec"]["containers"][0];
        assert_eq!(agent["name"], containers[0]["name"]);
        let mut resources = agent["resources"].clone();
        let how = resources.as_object_mut().unwrap().remove("$patch");
        assert_eq!(how, Some(json!("replace")));
        let before = &containers[0]["resources"];
        if self.resizing == Resizing::Quota && *before != resources {
            let reason = "pods is forbidden: exceeded quota: small";
            return refuse(StatusCode::FORBIDDEN, reason);
        }
        if removes(before, &resources) {
            let reason =
                "spec.containers[0].resources: Forbidden: resource limits cannot be removed";
            return refuse(StatusCode::UNPROCESSABLE_ENTITY, reason);
        }
        containers[0]["resources"] = resources;
        let patch = json!({"metadata": body["metadata"], "spec": {"containers": containers}});
        self.patch("pods", name, &patch, false)
    }

    /// The resources that a pod's agent has, and the pod condition while a resize is pending. A resize takes one turn.
    pub(super) fn resources_in_use(&self, pod: &Value) -> (Value, Option<Value>) {
        let wanted = pod["spec"]["containers"][0]["resources"].clone();
        let status = &pod["status"];
        let used = status["containerStatuses"][0]["resources"].clone();
        if status["containerStatuses"].is_null() || used == wanted {
            return (wanted, None);
        }
        let is_too_large = wanted["requests"]["cpu"] == super::MANY_CPUS;
        let resizing = if is_too_large {
            Resizing::Pending("Infeasible")
        } else {
            self.resizing
        };
        if let Resizing::Pending(reason) = resizing {
            let condition = json!({"type": "PodResizePending", "status": "True", "reason": reason, "message": "no room"});
            return (used, Some(condition));
        }
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        if conditions.any(|condition| condition["type"] == "PodResizeInProgress") {
            return (wanted, None);
        }
        let condition = json!({"type": "PodResizeInProgress", "status": "True"});
        (used, Some(condition))
    }
}
