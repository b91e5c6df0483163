//! The state of a server that is resized in place when `spec.resources` changes, where Kubernetes supports that. Pure.
//!
//! Once a pod is resized, its label [`names::REVISION`] no longer describes its resources. So the pod is annotated before the
//! request, and gets the new label when its containers have the new resources. All state is on the pod, so the operator remembers
//! nothing. If Kubernetes refuses the request or does not complete it, the server restarts as for any other change.

use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use serde_json::json;

use super::diff::holds;
use super::{names, pod_status};
use operator_plan::observe::{Resize, Running};

/// Maximum time for a resize. It can be slow: the node may have to wait for other pods to leave, and a memory limit is only
/// applied once usage is below it.
const RESIZE_SECONDS_MAX: f64 = 180.0;

/// The action that gives a server the resources in the spec.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Need {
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
pub(crate) enum Request {
    /// Kubernetes has accepted no request so far, so the pod still has the resources of its revision label.
    First,
    /// Kubernetes has accepted an earlier request, but not this one.
    AfterAccepted,
    /// Kubernetes accepted the request at this time.
    Accepted(Timestamp),
}

impl Request {
    /// The pod's last request, and the revision that it asked for.
    pub(crate) fn of(pod: &Pod) -> Option<(Self, &str)> {
        let annotation = pod.annotations().get(names::RESIZING)?;
        let Some((revision, time)) = annotation.split_once(' ') else {
            return Some((Self::First, annotation));
        };
        let request = time.parse().map_or(Self::AfterAccepted, Self::Accepted);
        Some((request, revision))
    }

    pub(crate) fn annotation(self, revision: &str) -> String {
        match self {
            Self::First => revision.to_owned(),
            Self::AfterAccepted => format!("{revision} pending"),
            Self::Accepted(time) => format!("{revision} {time}"),
        }
    }
}

/// The action that a server pod needs. `wanted` is the spec's revision label. Pods with a label in `resizable` differ from it
/// only in the agent's resources.
pub(crate) fn need(pod: &Pod, wanted: &str, resizable: &[String], now: Timestamp) -> Need {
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

#[cfg(test)]
mod tests;
