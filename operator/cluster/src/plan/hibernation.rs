//! Stops all agents for `spec.hibernate`, and starts the servers again.
//!
//! The annotation [`names::HIBERNATED`] on the StatefulSet records the number of stopped servers. While it exists, only the
//! replica count changes. The pod template, the agents' configuration and the retention policy are frozen.

use k8s_openapi::api::apps::v1::StatefulSet;
use serde_json::{Value, json};

use super::Context;
use super::draft::{Draft, patch_set};
use crate::objects::Kind;
use crate::{Error, names};
use operator_apply::Write;
use operator_plan::observe::Hibernation;

/// Removes all client pods. Clients leave when they are stopped.
pub(super) fn stop_clients(context: &Context<'_>, draft: &mut Draft) -> Result<Vec<Write>, Error> {
    let mut writes = Vec::new();
    if let Some(set) = &context.objects.daemon_set
        && context.owner.controls(&set.metadata)
    {
        writes.push(Write::delete(Kind::DaemonSet, &set.metadata));
    }
    if let Some(set) = &mut draft.clients {
        writes.push(patch_set(set, json!({"spec": {"replicas": 0}}))?);
    }
    Ok(writes)
}

/// Removes all server pods.
///
/// With `storage.retain.whenScaled: Delete`, Kubernetes deletes the volumes of pods that are removed by scaling down. So one write
/// sets both the replica count to 0 and the policy to `Retain`, and an operator crash cannot separate the two. The policy stays
/// `Retain` until the servers are back.
pub(super) fn hibernate(draft: &mut Draft, servers: usize) -> Result<Vec<Write>, Error> {
    let notes = json!({names::HIBERNATED: servers.to_string(), names::WOKEN: Value::Null});
    let patch = json!({
        "metadata": {"annotations": notes},
        "spec": {
            "replicas": 0,
            "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Retain"},
        },
    });
    patch_servers(draft, patch)
}

/// Starts servers with the template that they were stopped with.
pub(super) fn wake(
    context: &Context<'_>,
    set: &mut StatefulSet,
    hibernation: Hibernation,
    replicas: usize,
) -> Result<Write, Error> {
    let revision = hibernation.woken_revision;
    let revision = revision.unwrap_or_else(|| context.desired.full_revision());
    let patch = json!({
        "metadata": {"annotations": {names::WOKEN: revision}},
        "spec": {"replicas": replicas},
    });
    patch_set(set, patch)
}

/// Removes the hibernation annotations. The next reconcile applies the spec's template and retention policy.
pub(super) fn end(draft: &mut Draft) -> Result<Vec<Write>, Error> {
    let notes = json!({names::HIBERNATED: Value::Null, names::WOKEN: Value::Null});
    patch_servers(draft, json!({"metadata": {"annotations": notes}}))
}

fn patch_servers(draft: &mut Draft, patch: Value) -> Result<Vec<Write>, Error> {
    match &mut draft.servers {
        Some(set) => Ok(vec![patch_set(set, patch)?]),
        None => Ok(Vec::new()),
    }
}
