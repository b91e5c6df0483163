//! Checks for a node that can take a lost server, steers its new pod there, and keeps autoscalers away from the only server.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::json;

use super::{Context, Purpose, Task};
use crate::names;
use crate::objects::{Kind, Workload as _, claim_template};
use crate::observe::placement::{Relocation, job_of};
use operator_apply::Write;
use operator_plan::autoscalers::DO_NOT_DISRUPT;
use operator_plan::observe::SpareNode;
use operator_plan::placement::keep_apart::{self, Move};
use operator_plan::placement::node_check::NodeCheck;
use operator_plan::plan::{Step, server_needing_node};

/// Annotation of the only server's pod: the keys of [`DO_NOT_DISRUPT`] that the operator has added, separated by commas.
const PROTECTED_BY: &str = "consulcluster.dev/only-server";

/// Prepares the move of a lost server, deletes all other checks, and ends the separation after a move.
pub(super) fn tasks(context: &Context<'_>) -> Vec<Task> {
    let server = server_needing_node(&context.state);
    let wanted = server.map(|server| relocation(context, server).job);

    let pods = context.objects.node_checks.iter();
    let pods = pods.filter(|pod| pod.metadata.deletion_timestamp.is_none());
    let jobs: BTreeSet<&str> = pods.filter_map(job_of).collect();
    let unneeded = jobs
        .into_iter()
        .filter(|job| Some(*job) != wanted.as_deref());
    let mut writes: Vec<_> = unneeded
        .map(|job| Write::DeleteOwn {
            kind: Kind::Job,
            name: job.to_owned(),
        })
        .collect();

    writes.extend(server.and_then(|server| prepare_move(context, server)));
    writes.extend(release(context));
    let tasks = writes.into_iter();
    tasks
        .map(|write| Task::new(Purpose::Object, [write]))
        .collect()
}

/// Labels the servers whose node or zone the successor of this pod must avoid.
pub(super) fn keep_apart(context: &Context<'_>, server: &str, pod: &Pod) -> Vec<Write> {
    let moving = Move::new(pod, context.snapshot.now);
    let crowded = relocation(context, server).crowded.into_iter();
    crowded
        .map(|(name, domain)| Write::PatchIfPresent {
            kind: Kind::Pod,
            name,
            patch: moving.patch(domain),
        })
        .collect()
}

/// Keeps autoscalers from removing the node of the only server, until other servers have the data. The pod is annotated and not
/// the template, so that neither scaling nor an operator upgrade changes the template.
pub(super) fn protect_only_server(context: &Context<'_>) -> Option<Task> {
    if !context.decision.may_change {
        return None;
    }

    let pod = context.snapshot.server_pod(0)?;
    let mut changes = BTreeMap::new();
    match pod.annotations().get(PROTECTED_BY) {
        None if context.desired.servers == 1 => {
            // The user's values take precedence.
            let mut missing = Vec::from(DO_NOT_DISRUPT);
            missing.retain(|(key, _)| !pod.annotations().contains_key(*key));
            let keys: Vec<_> = missing.iter().map(|(key, _)| *key).collect();
            changes.insert(PROTECTED_BY, json!(keys.join(",")));
            changes.extend(missing.into_iter().map(|(key, value)| (key, json!(value))));
        }
        Some(added) if context.desired.servers > 1 && context.state.voters() > 2 => {
            let keys = added.split_terminator(',').chain([PROTECTED_BY]);
            changes.extend(keys.map(|key| (key, json!(null))));
        }
        _ => return None,
    }

    let write = Write::PatchIfPresent {
        kind: Kind::Pod,
        name: pod.name_any(),
        patch: json!({"metadata": {"uid": pod.metadata.uid, "annotations": changes}}),
    };
    Some(Task::new(Purpose::Metadata, [write]))
}

fn relocation(context: &Context<'_>, server: &str) -> Relocation {
    let placement = &context.observed.placement;
    Relocation::new(context.snapshot, context.desired, placement, server)
}

/// Starts the check, and makes the template steer the server once the check has passed.
fn prepare_move(context: &Context<'_>, server: &str) -> Option<Write> {
    let set = context.objects.servers.as_ref()?;
    let relocation = relocation(context, server);
    match context.observed.lost_nodes.get(server)?.spare_node {
        SpareNode::Unchecked => {
            let ordinal = context.desired.server_ordinal(server)?;
            let lost = context.snapshot.nodes.server_nodes.get(&ordinal)?;
            let check = NodeCheck {
                cluster: context.cluster,
                template: set.template()?,
                claim: claim_template(set).filter(|_| !lost.is_volume_retained),
                pod: &names::server_pod(context.name, ordinal),
                crowded: &relocation.crowded,
                reserved: &[],
            };
            let job = check.job(&relocation.job, names::NODE_CHECK);
            Some(Write::Create(context.manifest(&job)))
        }
        SpareNode::Unsteered => {
            let patch = keep_apart::template_patch(set, context.name, &relocation.crowded)?;
            Some(Write::patch(Kind::StatefulSet, &set.metadata, patch))
        }
        SpareNode::Missing(_) | SpareNode::Refused(_) | SpareNode::Found => None,
    }
}

/// Removes the labels of a move that is over. Each patch fails if the plugin has begun another move in the meantime.
fn release(context: &Context<'_>) -> Vec<Write> {
    if matches!(context.step, Step::ReplaceLostServer { .. }) {
        return Vec::new();
    }

    let servers = context.objects.server_pods(context.name);
    let servers: Vec<&Pod> = servers.map(|(_, pod)| pod).collect();
    servers
        .iter()
        .filter(|pod| keep_apart::is_obsolete(pod, &servers, context.snapshot.now))
        .map(|pod| Write::patch(Kind::Pod, &pod.metadata, keep_apart::release_patch()))
        .collect()
}
