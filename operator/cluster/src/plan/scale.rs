//! The steps that change the replica count of a StatefulSet.

use agent_client::api::agent;
use serde_json::json;

use super::draft::{Draft, apply_set, patch_set};
use super::{Context, claims, hibernation, stop, templates};
use crate::objects::replica_count;
use crate::trial::{self, Fallback, Gate, former_template};
use crate::{Error, pod_status};
use operator_apply::Write;
use operator_plan::plan::{Launch, Mode};

/// Starts servers. A single apply sets both the replica count and the template without `-bootstrap`, so no pod that is created
/// later has the flag.
pub(super) fn start(
    context: &Context<'_>,
    draft: &mut Draft,
    launches: &[Launch],
    at_least: usize,
) -> Result<Vec<Write>, Error> {
    let mut replicas = context.objects.replicas(Mode::Server).max(at_least);
    for launch in launches {
        replicas = replicas.max(context.ordinal(&launch.name)? + 1);
    }
    servers(context, draft, replicas)
}

/// The replica count that includes every desired server that has a volume. For a hibernated cluster, it is the number of servers
/// that were stopped.
pub(super) fn with_volumes(context: &Context<'_>) -> usize {
    if let Some(hibernation) = context.objects.hibernation() {
        return hibernation.servers;
    }
    let has_claim = |ordinal: &usize| context.objects.claim(context.name, *ordinal).is_some();
    (0..context.desired.servers)
        .rfind(has_claim)
        .map_or(0, |ordinal| ordinal + 1)
}

/// Makes the server leave and removes its pod in the same step. The agent lingers after the leave: if it exited, the kubelet would
/// restart it and it would vote again. A StatefulSet can only remove the highest ordinal.
pub(super) fn remove_server(
    context: &Context<'_>,
    draft: &mut Draft,
    server: &str,
) -> Result<Vec<Write>, Error> {
    let ordinal = context.ordinal(server)?;
    let replicas = context.objects.replicas(Mode::Server);
    if replicas != ordinal + 1 {
        return Err(Error::Changed(format!(
            "{server} cannot be removed: it does not have the highest ordinal among the {replicas} servers"
        )));
    }

    let mut writes = Vec::from_iter(stop::lock(context, draft, ordinal));
    if let Ok(target) = context.snapshot.target(server) {
        let leave = agent::leave().flag("linger");
        writes.push(Write::call(target, leave));
    }
    writes.extend(servers(context, draft, ordinal)?);
    Ok(writes)
}

pub(super) fn servers(
    context: &Context<'_>,
    draft: &mut Draft,
    replicas: usize,
) -> Result<Vec<Write>, Error> {
    for ordinal in context.objects.replicas(Mode::Server)..replicas {
        claims::check_usable(context, ordinal)?;
    }
    if let (Some(set), Some(record)) = (&mut draft.servers, context.objects.hibernation()) {
        return Ok(vec![hibernation::wake(context, set, record, replicas)?]);
    }
    scale(context, draft, Mode::Server, replicas)
}

pub(super) fn clients(context: &Context<'_>, draft: &mut Draft) -> Result<Vec<Write>, Error> {
    let replicas = usize::try_from(context.cluster.spec.clients).unwrap_or(0);
    scale(context, draft, Mode::Client, replicas)
}

/// Sets the replica count. Also applies the spec's template if the StatefulSet does not exist yet or has `-bootstrap`.
fn scale(
    context: &Context<'_>,
    draft: &mut Draft,
    mode: Mode,
    replicas: usize,
) -> Result<Vec<Write>, Error> {
    let Some(set) = draft.set(mode) else {
        let wanted = templates::wanted_set(context, mode, replicas, None);
        return Ok(vec![Write::CreateNew(context.manifest(&wanted))]);
    };
    if pod_status::has_bootstrap_template(set) {
        let wanted = templates::wanted_set(context, mode, replicas, Some(set));
        return Ok(vec![apply_set(context, set, &wanted)]);
    }

    if replica_count(set) == 0
        && let Some(former) = former_template(set)
    {
        // Without pods, Kubernetes considers the rollout complete and drops the previous revision. So restore the previous
        // template for the new pods, and restart the trial.
        let restore = templates::restore(context, mode, set, former);
        let mut patch = trial::patch(set, None, Gate::Open)?;
        patch["spec"]["replicas"] = json!(replicas);
        return Ok(vec![restore, patch_set(set, patch)?]);
    }

    let mut patch = json!({"spec": {"replicas": replicas}});
    if Fallback::of(set).is_some() {
        patch["spec"]["updateStrategy"] = Gate::Closed.strategy();
    }
    Ok(vec![patch_set(set, patch)?])
}
