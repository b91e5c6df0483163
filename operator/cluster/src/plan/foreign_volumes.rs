//! Takes over volumes that hold the data of another ConsulCluster, once the spec confirms the takeover.
//!
//! The owner, `NAMESPACE/NAME`, is recorded in an annotation on each claim and in a file on each volume. If the annotation names
//! another owner, the operator stops, whichever version the agents have. If the file names another owner, the agent itself
//! refuses to start. The file covers the cases in which the StatefulSet was restored too, or a claim lost its annotations.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use serde_json::json;
use uuid::Uuid;

use super::draft::{Draft, apply_set, patch_set};
use super::{Context, bootstrap, claims, config_files, hibernation, scale, stop, templates};
use crate::objects::{Kind, replica_count};
use crate::{Error, names, ownership};
use operator_apply::{Stop, Write};
use operator_backup::initial_restore::{MARK, SKIPPED, is_marked_owed};
use operator_plan::plan::Mode;

/// Stops all agents of workloads that were restored with the volumes. No volume is deleted.
pub(super) fn stop_copies(context: &Context<'_>, draft: &mut Draft) -> Result<Vec<Write>, Error> {
    let mut writes = hibernation::hibernate(draft, context.desired.servers)?;
    writes.extend(stop_former_clients(context, draft)?);
    writes.extend(delete_pods(context));
    Ok(writes)
}

/// Orders the servers to form the new cluster `id` from the data of `voter` at their next start.
pub(super) fn clone_volumes(
    context: &Context<'_>,
    draft: &mut Draft,
    voter: &str,
    id: Uuid,
) -> Result<Vec<Write>, Error> {
    let order = json!({"raft_clone": {
        "owner": claims::volume_owner(context),
        "cluster_id": id,
        "node_name": voter,
    }});
    take_over(
        context,
        draft,
        Some(id),
        config_files::write_order(context, names::CLONE, order),
    )
}

/// Orders the servers to accept the data of `from` unchanged.
pub(super) fn move_volumes(
    context: &Context<'_>,
    draft: &mut Draft,
    from: &str,
) -> Result<Vec<Write>, Error> {
    let order = format!("{from} {}", claims::volume_owner(context));
    take_over(
        context,
        draft,
        None,
        config_files::write_order(context, names::MOVED, order),
    )
}

/// Writes the clone or move order for the agents, and then takes over the claims. This is safe if the operator crashes. Until the
/// first claim names the new owner, the step is planned again. After that, the order already exists, and the usual steps start
/// the servers.
fn take_over(
    context: &Context<'_>,
    draft: &mut Draft,
    id: Option<Uuid>,
    order: Write,
) -> Result<Vec<Write>, Error> {
    let status = context.change_status(|status| {
        // The data is adopted, so `bootstrap.from` is skipped.
        status.bootstrap_server = None;
        if let Some(id) = id {
            status.replaced_cluster_id = status.cluster_id.replace(id.to_string());
        }
    });
    let mut writes = vec![status, bootstrap::withdraw_permit(context), order];
    writes.extend(stop_former_clients(context, draft)?);
    writes.extend(mark_claims(context, id));

    let Some(set) = &mut draft.servers else {
        return Ok(writes);
    };
    // Apply the spec's template before the servers start. Pods from a restored template would join the original cluster through
    // its Service.
    let wanted = templates::wanted_set(
        context,
        Mode::Server,
        scale::with_volumes(context),
        Some(set),
    );
    writes.push(apply_set(context, set, &wanted));
    if context.objects.hibernation().is_some() {
        writes.extend(hibernation::end(draft)?);
    }
    // Delete the pods, because new pods see the order immediately instead of at the kubelet's next restart.
    writes.extend(delete_pods(context));
    Ok(writes)
}

/// Records the new owner on all claims, including those that were created manually without labels.
fn mark_claims(context: &Context<'_>, id: Option<Uuid>) -> Vec<Write> {
    let mut notes = json!({names::OWNER: claims::volume_owner(context)});
    if let Some(id) = id {
        notes[names::CLUSTER_ID] = json!(id);
    }

    // This resource may have taken the volumes for empty. They only owe a restore if the cluster that they come from did.
    let came_owing = |claim: &PersistentVolumeClaim| {
        is_marked_owed(&claim.metadata) && claim.annotations().contains_key(names::CLUSTER_ID)
    };
    if context.observed.owes_restore && !context.objects.claims.iter().any(came_owing) {
        notes[MARK] = json!(SKIPPED);
    }

    let patch = json!({"metadata": {"labels": names::labels(context.name), "annotations": notes}});
    (0..context.desired.server_slots.len())
        .filter_map(|ordinal| claims::named(context, ordinal))
        .filter(|claim| ownership::is_usable_claim(&claim.metadata, context.name))
        .map(|claim| Write::patch(Kind::PersistentVolumeClaim, &claim.metadata, patch.clone()))
        .collect()
}

/// Stops the clients, which would otherwise remain members of the previous cluster. They are started again when the servers are
/// ready.
pub(super) fn stop_former_clients(
    context: &Context<'_>,
    draft: &mut Draft,
) -> Result<Vec<Write>, Error> {
    let mut writes = Vec::new();
    if let Some(set) = &mut draft.clients
        && replica_count(set) > 0
    {
        writes.push(patch_set(set, json!({"spec": {"replicas": 0}}))?);
    }
    // This also matches a restored or orphaned DaemonSet, which has no controller reference.
    if let Some(set) = &context.objects.daemon_set
        && context.owner.check(Kind::DaemonSet, &set.metadata).is_ok()
    {
        writes.push(Write::delete(Kind::DaemonSet, &set.metadata));
    }
    Ok(writes)
}

fn delete_pods(context: &Context<'_>) -> impl Iterator<Item = Write> {
    let pods = context
        .objects
        .pods
        .iter()
        .chain(&context.objects.client_agents);
    pods.filter(stop::stays)
        .map(|pod| stop::stop(pod, Stop::Delete))
}
