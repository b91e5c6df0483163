//! The parts of the spec that the choice of a step does not cover: the rollout of security features, and the DaemonSet.

use super::{Context, Draft, UpkeepNotes};
use crate::names;
use crate::observe::has_reached_spec;
use operator_plan::plan::{Stall, Step, Waiting};
use operator_plan::security;

/// What the cluster still waits for once the servers and clients match the spec.
pub(super) fn of(context: &Context<'_>, draft: &Draft, upkeep: &UpkeepNotes) -> Option<Waiting> {
    if *context.step != Step::Steady {
        return None;
    }

    let cluster = context.cluster;
    let stages = security::stages(cluster);
    if let Some(error) = security::refused_stage_change(cluster, stages) {
        let step = "change the security features".to_owned();
        return Some(Waiting::Blocked(Box::new(Stall::Refused { step, error })));
    }

    let secrets = &context.snapshot.secrets;
    let own = secrets.own.as_ref();
    let rotates =
        own.is_some_and(|own| security::token_rotation::is_pending(cluster, own, &secrets.user));
    if rotates || security::next(&cluster.spec, stages).is_some() {
        return Some(Waiting::Security);
    }
    let awaited = upkeep.awaited.clone().map(Waiting::NodeAgents);
    awaited.or_else(|| daemon_rollout(context, draft))
}

/// Why the DaemonSet has not reached the spec.
fn daemon_rollout(context: &Context<'_>, draft: &Draft) -> Option<Waiting> {
    let set = draft.daemon_set.as_ref()?;
    if !context.owner.controls(&set.metadata) || context.objects.node_agents.are_rolled_out(set) {
        return None;
    }

    // Nodes come and go, so a cluster that has reached its spec stays ready as long as any node agent is ready.
    let status = set.status.clone().unwrap_or_default();
    if has_reached_spec(context.cluster, context.snapshot.stored_status.as_ref())
        && status.number_ready > 0
    {
        return None;
    }

    let ready = status.number_ready;
    let updated = status.updated_number_scheduled.unwrap_or(0);
    let mut text = format!(
        "{ready} of {} agents of DaemonSet {} are ready, and {updated} are up to date",
        status.desired_number_scheduled,
        names::client_agent(context.name),
    );
    if let Some(cause) = &context.objects.pending_node_agent {
        text = format!("{text}; {cause}");
    }
    Some(Waiting::DaemonSet {
        text,
        desired: status.desired_number_scheduled,
        updated,
        ready,
    })
}
