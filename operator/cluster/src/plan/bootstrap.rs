//! The steps that form a cluster. Only [`start_first`] sets `-bootstrap`.

use agent_client::api::agent;
use kube::ResourceExt as _;
use kube::api::PropagationPolicy;
use serde_json::json;
use uuid::Uuid;

use super::{Context, Draft, Keys, claims, foreign_volumes, secrets, stop};
use crate::objects::{self, Kind, Object as _, replica_count};
use crate::read::secrets::security_status;
use crate::{Error, names, pod_status};
use operator_api::crd::{BootstrapRecord, Phase};
use operator_apply::Write;
use operator_plan::observe::BootstrapState;

/// Records in the status that only this server may bootstrap, and creates its claim.
pub(super) fn reserve(
    context: &Context<'_>,
    server: &str,
    keys: Keys<'_>,
) -> Result<Vec<Write>, Error> {
    let ordinal = context.ordinal(server)?;

    // Check for name conflicts before creating the claim. A conflict forces the user to rename the cluster, which would leave the
    // claim behind.
    if let Some(set) = &context.snapshot.details.named_set {
        context.owner.check(Kind::StatefulSet, set)?;
    }
    claims::check_usable(context, ordinal)?;

    // Create the Secret before the first pod, so that the cluster never runs without its security features.
    let (secrets, writes) = secrets::initial(context, keys)?.unzip();
    let mut writes = writes.unwrap_or_default();
    if !context.cluster.spec.ephemeral {
        writes.push(Write::Create(
            context.manifest(&objects::first_claim(context.cluster, ordinal)),
        ));
    }

    writes.push(context.change_status(|status| {
        status.phase = Some(Phase::Preparing);
        status.bootstrap_server = Some(BootstrapRecord {
            name: server.to_owned(),
            ..BootstrapRecord::default()
        });
        if let Some(secrets) = &secrets {
            status.security = Some(security_status(secrets));
        }
    }));
    Ok(writes)
}

/// Starts the first server. The StatefulSet is created and never updated here, so a stale observation, a retry or a second
/// operator cannot add `-bootstrap` to an existing StatefulSet.
pub(super) fn start_first(
    context: &Context<'_>,
    draft: &mut Draft,
    server: &str,
) -> Result<Vec<Write>, Error> {
    if !matches!(&context.observed.bootstrap, BootstrapState::Reserved(name) if name == server) {
        return Err(Error::Changed(
            "the bootstrap is no longer reserved for this server".to_owned(),
        ));
    }
    if context.ordinal(server)? != 0 {
        return Err(Error::Incomplete(format!(
            "the first server must have ordinal 0, not {server}"
        )));
    }
    if draft.servers.is_some() {
        // The StatefulSet was scaled to 0 before the cluster was formed.
        return stop_unformed(context);
    }

    let permit = objects::permit(context.cluster);
    let seen = context.objects.config_map(permit.name());
    let set = objects::first_server(context.cluster, &context.facts.image);

    let mut writes = foreign_volumes::stop_former_clients(context, draft)?;
    writes.push(context.apply(&permit, seen.map(|seen| &seen.metadata)));
    writes.push(Write::CreateNew(context.manifest(&set)));
    Ok(writes)
}

/// Records the cluster ID. The next reconcile withdraws the permit before its step.
pub(super) fn record(context: &Context<'_>, cluster: Uuid) -> Write {
    context.change_status(|status| {
        status.cluster_id = Some(cluster.to_string());
        if let Some(record) = &mut status.bootstrap_server {
            let ordinal = context
                .desired
                .server_ordinal(&record.name)
                .unwrap_or_default();
            record.pod_uid = context
                .snapshot
                .server_pod(ordinal)
                .and_then(|pod| pod.uid());
            record.pvc_uid = context
                .objects
                .claim(context.name, ordinal)
                .and_then(|claim| claim.uid());
        }
    })
}

pub(super) fn withdraw_permit(context: &Context<'_>) -> Write {
    Write::DeleteOwn {
        kind: Kind::ConfigMap,
        name: names::permit(context.name),
    }
}

/// Restarts the first server without `-bootstrap`.
///
/// If the server is the only voter, its pod is deleted instead of evicted: it is the whole quorum, and surplus servers that never
/// joined would count against the disruption budget forever. The pod is also deleted if another pod is not ready, for example
/// because of a sidecar.
pub(super) fn restart_first(
    context: &Context<'_>,
    draft: &mut Draft,
    server: &str,
    leave: bool,
) -> Result<Vec<Write>, Error> {
    if context.cluster.spec.ephemeral {
        // Restart only the container, which keeps the data. Without the permit, the agent ignores `-bootstrap`.
        let leave = Write::call(context.snapshot.target(server)?, agent::leave());
        return Ok(vec![withdraw_permit(context), leave]);
    }

    let ordinal = context.ordinal(server)?;
    let has_flag = draft
        .servers
        .as_ref()
        .is_some_and(pod_status::has_bootstrap_template);
    if has_flag || (leave && !is_budget_spent(context, ordinal)) {
        return stop::replace_server(context, draft, server);
    }
    stop::recreate_pod(context, draft, ordinal)
}

/// Whether the disruption budget would refuse to evict this server, because another server is not ready or the cluster has only
/// two servers. In that case, a node drain cannot evict a server either.
fn is_budget_spent(context: &Context<'_>, own: usize) -> bool {
    let pods = context.objects.server_pods(context.name);
    let others: Vec<_> = pods.filter(|(ordinal, _)| *ordinal != own).collect();
    others.len() == 1 || others.iter().any(|(_, pod)| !pod_status::is_ready(pod))
}

/// Deletes the StatefulSet and its pods, because no cluster was formed. Volumes remain.
pub(super) fn stop_unformed(context: &Context<'_>) -> Result<Vec<Write>, Error> {
    let objects = context.objects;
    let Some(set) = objects
        .servers
        .as_ref()
        .filter(|set| set.metadata.deletion_timestamp.is_none())
    else {
        return Ok(Vec::new());
    };

    // Do not delete a StatefulSet that owns claims, because Kubernetes would delete the claims with it. Their volumes may hold
    // data that the operator cannot see.
    let mut owners = objects
        .claims
        .iter()
        .flat_map(|claim| claim.owner_references());
    if owners.any(|owner| Some(&owner.uid) == set.metadata.uid.as_ref()) {
        let text = "the StatefulSet still owns volume claims that would be deleted with it";
        return Err(Error::Changed(text.to_owned()));
    }

    // Annotate the claims as empty. Only a running server can report that it has no data, so without the annotation these servers
    // would be started again just to check.
    let note =
        json!({"metadata": {"annotations": {names::RESERVED_BY: context.cluster.metadata.uid}}});
    let mut writes: Vec<_> = (1..replica_count(set))
        .filter_map(|ordinal| objects.claim(context.name, ordinal))
        .map(|claim| Write::patch(Kind::PersistentVolumeClaim, &claim.metadata, note.clone()))
        .collect();
    writes.push(Write::Delete {
        kind: Kind::StatefulSet,
        object: set.metadata.clone(),
        propagation: PropagationPolicy::Foreground,
    });
    Ok(writes)
}
