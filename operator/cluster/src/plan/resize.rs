//! Resizes running servers in place. [`crate::resize`] explains the state on their pods.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::{Context, Purpose, Task};
use crate::objects::{Kind, Workload as _};
use crate::resize::{Need, Request, need};
use crate::trial::CONTROLLER_REVISION;
use crate::{Error, names, pod_status};
use operator_apply::Write;
use operator_plan::problem::{Blocks, Problem};

/// Asks Kubernetes to give a running server the resources in the spec.
pub(super) fn resize(context: &Context<'_>, server: &str) -> Result<Vec<Write>, Error> {
    let Some(pod) = context.snapshot.server_pod(context.ordinal(server)?) else {
        return Ok(Vec::new());
    };
    let revision = &context.desired.revision;
    let request = match Request::of(pod) {
        None | Some((Request::First, _)) => Request::First,
        Some(_) => Request::AfterAccepted,
    };

    let is_reverted = request == Request::First && pod_status::revision(&pod.metadata) == *revision;
    let if_unsupported = if is_reverted {
        // The pod still has the resources of the spec, so it needs no restart.
        annotate(pod, None)
    } else {
        let object = format!("Pod {}", pod.name_any());
        let error = "this version of Kubernetes cannot resize a pod";
        Write::Fail(Problem::refused(object, error, Blocks::Nothing).into())
    };

    let mut resources = json!(context.cluster.spec.resources);
    // Replace the resources, so that entries removed from the spec disappear. Kubernetes may refuse such a removal.
    resources["$patch"] = json!("replace");
    let agent = json!({"name": names::CONTAINER, "resources": resources});
    let accepted = Request::Accepted(context.snapshot.now);
    Ok(vec![
        annotate(pod, Some(request.annotation(revision))),
        Write::Resize {
            seen: pod.metadata.clone(),
            patch: json!({"spec": {"containers": [agent]}}),
            if_accepted: Box::new(annotate(pod, Some(accepted.annotation(revision)))),
            if_unsupported: Box::new(if_unsupported),
        },
    ])
}

/// Records a resize request on the pod. `None` removes the annotation.
fn annotate(pod: &Pod, request: Option<String>) -> Write {
    let patch = json!({"metadata": {"annotations": {names::RESIZING: request}}});
    Write::patch(Kind::Pod, &pod.metadata, patch)
}

/// Updates the revision label of servers whose resize is complete.
pub(super) fn label_resized(context: &Context<'_>) -> Vec<Task> {
    let wanted = &context.desired.revision;
    let mut labels = json!({names::REVISION: wanted});
    if let Some(set) = &context.objects.servers {
        // Wait until the StatefulSet has the new template, because a resize can finish before that template's trial has begun.
        if set.revision() != *wanted || !pod_status::is_processed(set) {
            return Vec::new();
        }
        // Also set the controller's revision label. Otherwise the StatefulSet counts the pod as not updated, and
        // KubeStatefulSetUpdateNotRolledOut fires.
        if let Some(status) = &set.status
            && let Some(revision) = &status.update_revision
        {
            labels[CONTROLLER_REVISION] = json!(revision);
        }
    }

    let patch =
        json!({"metadata": {"labels": labels, "annotations": {names::RESIZING: Value::Null}}});
    let resizable = &context.facts.resizable;
    let pods = context
        .objects
        .server_pods(context.name)
        .map(|(_, pod)| pod);
    pods.filter(|pod| need(pod, wanted, resizable, context.snapshot.now) == Need::Label)
        .map(|pod| Write::patch(Kind::Pod, &pod.metadata, patch.clone()))
        .map(|write| Task::new(Purpose::Object, [write]))
        .collect()
}
