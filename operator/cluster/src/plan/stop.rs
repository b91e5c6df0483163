//! Chooses how a pod is stopped, and in which order with the lock and the rollout gate.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::{Context, Draft, gate, scale};
use crate::objects::{self, Workload as _, replica_count};
use crate::trial::Fallback;
use crate::{Error, names, pod_status};
use operator_apply::{Stop, Write};
use operator_plan::plan::Mode;
use operator_plan::plan::rollout::Target;

/// Replaces a server's pod with one of the latest template.
pub(super) fn replace_server(
    context: &Context<'_>,
    draft: &mut Draft,
    server: &str,
) -> Result<Vec<Write>, Error> {
    let ordinal = context.ordinal(server)?;
    let lock = lock(context, draft, ordinal);
    let Some(set) = &mut draft.servers else {
        return Err(missing_set(context));
    };
    if pod_status::has_bootstrap_template(set) {
        // The template still has `-bootstrap`, as happens in a single-server cluster. Apply the template without the flag first.
        let replicas = replica_count(set);
        return scale::servers(context, draft, replicas);
    }

    let mut writes = vec![require_template(context, Mode::Server, set)?];
    let Some(pod) = context.snapshot.server_pod(ordinal) else {
        writes.extend(gate::give_turn(
            context,
            Mode::Server,
            set,
            server,
            ordinal,
        )?);
        return Ok(writes);
    };
    if !stays(&pod) {
        return Ok(writes);
    }

    // An unreachable server is deleted, because its eviction could block forever: the disruption budget waits for the other pods,
    // and they only become ready once they can reach this server.
    let is_unreachable =
        context.facts.has_expired(server) || context.facts.balancers.has_lost(ordinal, pod);
    // The disruption budget does not allow the eviction of a pod that is not ready.
    let is_down = pod_status::agent_address(pod).is_none() || !pod_status::is_ready(pod);
    let way = if is_down || is_unreachable {
        Stop::DeleteIfUnchanged
    } else {
        Stop::Evict
    };
    let keeps_address = objects::advertising(pod.spec.as_ref())
        == objects::advertising(pod_status::template_pod(set));
    // These pods need no new revision. Recreating them is enough to drop `-bootstrap` and to load the current certificate and
    // address.
    let needs_restart_only =
        (is_unreachable && keeps_address) || pod_status::has_bootstrap_flag(pod.spec.as_ref());
    let turn = if needs_restart_only {
        Vec::new()
    } else {
        gate::give_turn(context, Mode::Server, set, server, ordinal)?
    };

    writes.extend(lock);
    if way == Stop::Evict {
        // Evict first: once the gate is open, the StatefulSet controller would delete the pod regardless of the budget.
        writes.push(stop(pod, way));
        writes.extend(turn);
    } else {
        // Open the gate first, because a deleted pod may be gone immediately.
        writes.extend(turn);
        writes.push(stop(pod, way));
    }
    Ok(writes)
}

/// Deletes a server's pod, bypassing the disruption budget. Only for a server that no quorum depends on, or that is the whole
/// quorum.
pub(super) fn recreate_pod(
    context: &Context<'_>,
    draft: &Draft,
    ordinal: usize,
) -> Result<Vec<Write>, Error> {
    let live = draft.servers.as_ref();
    let Some(set) = live.filter(|set| !pod_status::has_bootstrap_template(set)) else {
        let text = "the servers' StatefulSet is missing or still has the -bootstrap flag";
        return Err(Error::Changed(text.to_owned()));
    };

    let pod = context.snapshot.server_pod(ordinal).filter(stays);
    let mut writes = vec![Write::RequireProcessed(set.name_any())];
    writes.extend(lock(context, draft, ordinal));
    writes.extend(pod.map(|pod| stop(pod, Stop::Delete)));
    Ok(writes)
}

/// Stops a client. A surplus client is removed by scaling down; any other is restarted with the latest template.
pub(super) fn stop_client(
    context: &Context<'_>,
    draft: &mut Draft,
    client: &str,
) -> Result<Vec<Write>, Error> {
    let Some(set) = &mut draft.clients else {
        return Ok(Vec::new());
    };
    let wanted = &context.desired.client_slots;
    let Some(ordinal) = wanted.iter().position(|slot| slot.name == client) else {
        return scale::clients(context, draft);
    };

    let mut writes = vec![require_template(context, Mode::Client, set)?];
    if !context.facts.has_expired(client) {
        writes.extend(gate::give_turn(
            context,
            Mode::Client,
            set,
            client,
            ordinal,
        )?);
    }
    let pod = context.objects.pod_of(set, ordinal).filter(stays);
    writes.extend(pod.map(|pod| stop(pod, Stop::DeleteIfUnchanged)));
    Ok(writes)
}

/// Takes the lock for stopping this server. Skipped for a pod with `-bootstrap`, because the kubectl plugin stops no server while
/// such a pod runs.
pub(super) fn lock(context: &Context<'_>, draft: &Draft, ordinal: usize) -> Option<Write> {
    let pod = context.snapshot.server_pod(ordinal).filter(stays)?;
    if pod_status::has_bootstrap_flag(pod.spec.as_ref()) {
        return None;
    }
    Some(Write::Lock {
        seen: draft.servers.as_ref()?.metadata.clone(),
        pod: Box::new(pod.metadata.clone()),
        pods: context
            .objects
            .pods
            .iter()
            .map(|pod| pod.metadata.clone())
            .collect(),
    })
}

pub(super) fn stop(pod: &Pod, way: Stop) -> Write {
    let seen = pod.metadata.clone();
    Write::Stop { seen, way }
}

/// Whether the pod is not being deleted.
pub(super) fn stays(pod: &&Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none()
}

/// The precondition that a new pod gets the template that the rollout asks for. Writing that template may take several reconciles.
fn require_template(context: &Context<'_>, mode: Mode, set: &StatefulSet) -> Result<Write, Error> {
    let is_written = match context.rollouts.workload_target(mode.into()) {
        Target::Change => set.revision() == context.desired.revision_of(mode),
        Target::Good => Fallback::of(set).is_none(),
        Target::Current => true,
    };
    if !is_written && context.objects.hibernation().is_none() {
        let text = "the StatefulSet does not have the latest template yet";
        return Err(Error::Changed(text.to_owned()));
    }
    // The gate is planned from the StatefulSet's status, so that status must describe the latest template.
    if !pod_status::is_processed(set) {
        return Err(Error::unprocessed_template());
    }
    Ok(Write::RequireProcessed(set.name_any()))
}

fn missing_set(context: &Context<'_>) -> Error {
    if context.objects.orphans(context.name).next().is_none() {
        return Error::Changed("the StatefulSet was deleted".to_owned());
    }
    Error::Incomplete(format!(
        "the StatefulSet was deleted, and recreating it would apply the changed spec to all pods: revert the change until the StatefulSet exists again, or annotate the cluster with {}=true",
        names::SKIP_TRIAL
    ))
}
