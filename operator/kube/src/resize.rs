//! Resizes running servers in place when `spec.resources` changes, where Kubernetes supports that.
//!
//! Once a pod is resized, its label [`names::REVISION`] no longer describes its resources. So the pod is annotated before the
//! request, and gets the new label when its containers have the new resources. All state is on the pod, so the operator remembers
//! nothing. If Kubernetes refuses the request or does not complete it, the server restarts as for any other change.

use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::Patch;
use serde_json::{Value, json};

use super::apply::attempts::Attempts;
use super::diff::holds;
use super::objects::{Kind, Workload as _};
use super::trial::CONTROLLER_REVISION;
use super::{Error, Kube, names, patch_params, pod_status};
use operator_plan::observe::{Resize, Running};
use operator_plan::problem::{Blocks, Problem};

/// Maximum time for a resize. It can be slow: the node may have to wait for other pods to leave, and a memory limit is only
/// applied once usage is below it.
const RESIZE_SECONDS_MAX: f64 = 180.0;

/// Parts of the messages with which a quota or a LimitRange refuses resources. They would refuse a new
/// pod, too, so the server must not stop.
const LIMIT_REFUSALS: [&str; 3] = ["quota: ", " usage per ", " ratio per "];

/// The action that gives a server the resources in the spec.
#[derive(Debug, Clone, PartialEq)]
enum Need {
    /// No action. The revision label shows whether the pod needs a restart for other reasons.
    Nothing,
    /// Update the revision label, because the resize is complete.
    Label,
    /// An in-place resize.
    Resize(Resize),
    /// A restart.
    Restart,
}

/// The last resize request for a pod, as recorded in the annotation [`names::RESIZING`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    /// Kubernetes has accepted no request so far, so the pod still has the resources of its revision label.
    First,
    /// Kubernetes has accepted an earlier request, but not this one.
    AfterAccepted,
    /// Kubernetes accepted the request at this time.
    Accepted(Timestamp),
}

impl Request {
    /// The pod's last request, and the revision that it asked for.
    fn of(pod: &Pod) -> Option<(Self, &str)> {
        let annotation = pod.annotations().get(names::RESIZING)?;
        let Some((revision, time)) = annotation.split_once(' ') else {
            return Some((Self::First, annotation));
        };
        let request = time.parse().map_or(Self::AfterAccepted, Self::Accepted);
        Some((request, revision))
    }

    fn annotation(self, revision: &str) -> String {
        match self {
            Self::First => revision.to_owned(),
            Self::AfterAccepted => format!("{revision} pending"),
            Self::Accepted(time) => format!("{revision} {time}"),
        }
    }
}

/// The outcome of a request to patch a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Patched {
    Stored,
    /// The API server does not know the subresource. `resize` exists since Kubernetes 1.33.
    UnknownSubresource,
}

/// The action that a server pod needs. `wanted` is the spec's revision label. Pods with a label in `resizable` differ from it
/// only in the agent's resources.
fn need(pod: &Pod, wanted: &str, resizable: &[String], now: Timestamp) -> Need {
    let label = pod_status::revision(&pod.metadata);
    let request = Request::of(pod);
    let is_resizable = resizable.contains(&label);
    if request.is_none() && (label == wanted || !is_resizable) {
        return Need::Nothing;
    }
    if !is_resizable {
        return Need::Restart;
    }

    let since = match request {
        Some((Request::Accepted(since), revision)) if revision == wanted => since,
        _ => return Need::Resize(Resize::Due),
    };

    let is_late = pod_status::age_seconds(&Time(since), now) > RESIZE_SECONDS_MAX;
    match open_condition(pod) {
        None if has_resources(pod) => Need::Label,
        Some(open) if is_infeasible(pod, open) => Need::Restart,
        _ if is_late => Need::Restart,
        Some(open) => {
            let reason = open.reason.as_deref().filter(|reason| !reason.is_empty());
            let reason = reason.unwrap_or(&open.type_);
            let text = pod_status::reason_and_message(reason, open.message.as_deref());
            Need::Resize(Resize::Pending(text))
        }
        None => {
            let text = "the kubelet has not reported the new resources";
            Need::Resize(Resize::Pending(text.to_owned()))
        }
    }
}

/// The pod condition of a pending or running resize.
fn open_condition(pod: &Pod) -> Option<&PodCondition> {
    let find = |kind| pod_status::condition(pod, kind, "True");
    find("PodResizePending").or_else(|| find("PodResizeInProgress"))
}

/// Whether the node can never give the pod its resources. The condition may still be about an earlier
/// request.
fn is_infeasible(pod: &Pod, open: &PodCondition) -> bool {
    let seen = open.observed_generation;
    open.reason.as_deref() == Some("Infeasible")
        && (seen.is_none() || seen >= pod.metadata.generation)
}

/// Whether the kubelet has applied the pod's resources. Only meaningful if no resize condition is set.
fn has_resources(pod: &Pod) -> bool {
    let seen = pod.status.as_ref().and_then(|s| s.observed_generation);
    if seen.is_some() {
        return seen >= pod.metadata.generation;
    }
    // Fallback for Kubernetes 1.33, which reports no generation. It is less reliable, because some runtimes report rounded
    // values.
    let used = pod_status::agent_container(pod).and_then(|status| status.resources.as_ref());
    let given =
        pod_status::agent_spec(pod.spec.as_ref()).and_then(|agent| agent.resources.as_ref());
    holds(&json!(used), &json!(given))
}

/// Makes a refusal by a quota or a LimitRange block the restart of servers.
fn block_servers_if_over_limit(mut error: Error) -> Error {
    if let Error::Impossible(problem) = &mut error
        && LIMIT_REFUSALS
            .iter()
            .any(|part| problem.message.contains(part))
    {
        problem.blocks = Blocks::Servers;
    }
    error
}

/// Records the pod's resize state in `running`.
pub(super) fn observe(
    running: &mut Running,
    pod: &Pod,
    wanted: &str,
    resizable: &[String],
    now: Timestamp,
) {
    running.resize = match need(pod, wanted, resizable, now) {
        Need::Nothing => return,
        Need::Label => {
            wanted.clone_into(&mut running.revision);
            return;
        }
        Need::Resize(resize) => Some(resize),
        Need::Restart => None,
    };
    if pod.annotations().contains_key(names::RESIZING) {
        // After a resize request, the revision label no longer describes the pod's resources, even if the spec is reverted or
        // rolled back.
        running.is_stale = true;
    }
}

impl Kube {
    /// Asks Kubernetes to give a running server the resources in the spec.
    ///
    /// # Errors
    /// [`Error::Impossible`] if Kubernetes refuses the resize. If a new pod would be refused too, the problem also blocks server
    /// restarts.
    pub(super) async fn resize(&mut self, server: &str) -> Result<(), Error> {
        let set = names::server(&self.name);
        let number = self.number(server)?;
        let Some(pod) = self.objects.pod(&set, number) else {
            return Ok(());
        };
        let request = match Request::of(pod) {
            None | Some((Request::First, _)) => Request::First,
            Some(_) => Request::AfterAccepted,
        };
        let is_unchanged = request == Request::First
            && pod_status::revision(&pod.metadata) == self.desired.revision;
        let pod = pod.name_any();
        self.annotate_resize(&pod, Some(request)).await?;

        let mut resources = json!(self.cluster.spec.resources);
        // Replace the resources, so that entries removed from the spec disappear. Kubernetes may refuse such a removal.
        resources["$patch"] = json!("replace");
        let agent = json!({"name": names::CONTAINER, "resources": resources});
        let patch = json!({"spec": {"containers": [agent]}});
        let patched = self.patch_pod(&pod, Some("resize"), patch).await;
        match patched.map_err(block_servers_if_over_limit)? {
            Patched::Stored => {
                let accepted = Request::Accepted(self.now());
                self.annotate_resize(&pod, Some(accepted)).await
            }
            // The spec was reverted after a refused request, so the pod needs no restart.
            Patched::UnknownSubresource if is_unchanged => self.annotate_resize(&pod, None).await,
            Patched::UnknownSubresource => {
                let error = "this version of Kubernetes cannot resize a pod";
                let problem = Problem::refused(format!("Pod {pod}"), error, Blocks::Nothing);
                Err(Error::Impossible(Box::new(problem)))
            }
        }
    }

    /// Records a request for the spec's revision on the pod. None removes the annotation.
    async fn annotate_resize(&mut self, pod: &str, request: Option<Request>) -> Result<(), Error> {
        let value = request.map(|request| request.annotation(&self.desired.revision));
        let patch = json!({"metadata": {"annotations": {names::RESIZING: value}}});
        self.patch_pod(pod, None, patch).await.map(drop)
    }

    /// Updates the revision label of servers whose resize is complete. Returns problems for the pods that cannot be patched.
    ///
    /// # Errors
    /// Transient API errors.
    pub(super) async fn label_resized(&mut self) -> Result<Vec<Problem>, Error> {
        let wanted = self.desired.revision.clone();
        let now = self.now();
        let resizable = &self.facts.resizable;
        let servers = self.objects.server_pods(&self.name);
        let resized = servers.filter(|(_, pod)| need(pod, &wanted, resizable, now) == Need::Label);
        let resized: Vec<_> = resized.map(|(_, pod)| pod.name_any()).collect();

        let mut labels = json!({names::REVISION: wanted});
        // Also set the controller's revision label. Otherwise the StatefulSet counts the pod as not updated, and
        // KubeStatefulSetUpdateNotRolledOut fires.
        if let Some(set) = &self.objects.servers {
            // Wait until the StatefulSet has the new template, because a resize can finish before that template's trial has
            // begun.
            if set.revision() != wanted || !pod_status::is_processed(set) {
                return Ok(Vec::new());
            }
            if let Some(status) = &set.status
                && let Some(revision) = &status.update_revision
            {
                labels[CONTROLLER_REVISION] = json!(revision);
            }
        }

        let mut attempts = Attempts::default();
        for pod in resized {
            let patch = json!({"metadata": {
                "labels": labels,
                "annotations": {names::RESIZING: Value::Null},
            }});
            attempts.note(self.patch_pod(&pod, None, patch).await.map(drop))?;
        }
        attempts.finish()
    }

    /// Changes a pod or its subresource, unless it changed since it was read.
    async fn patch_pod(
        &mut self,
        name: &str,
        subresource: Option<&str>,
        mut patch: Value,
    ) -> Result<Patched, Error> {
        self.check_leadership()?;
        let api = self.api::<Pod>();
        let params = patch_params();
        let mut pods = self.objects.pods.iter_mut();
        let found = pods.find(|pod| pod.metadata.name.as_deref() == Some(name));
        let Some(pod) = found else {
            return Err(Error::Changed(format!("Pod {name} does not exist")));
        };

        patch["metadata"]["uid"] = json!(pod.metadata.uid);
        patch["metadata"]["resourceVersion"] = json!(pod.metadata.resource_version);
        let patch = Patch::Strategic(&patch);
        let stored = match subresource {
            Some(part) => api.patch_subresource(part, name, &params, &patch).await,
            None => api.patch(name, &params, &patch).await,
        };
        match stored {
            Ok(stored) => {
                // Keep the result, because the next patch or a restart needs the new resource version.
                *pod = stored;
                Ok(Patched::Stored)
            }
            Err(kube::Error::Api(status)) if status.code == 404 && subresource.is_some() => {
                Ok(Patched::UnknownSubresource)
            }
            Err(error) => Err(self.about(Kind::Pod, name, error)),
        }
    }
}

#[cfg(test)]
mod tests;
