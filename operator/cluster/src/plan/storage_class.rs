//! Switches new claims to the spec's StorageClass after a ConsulCluster has adopted an existing StatefulSet.
//!
//! A claim template cannot change. So the StatefulSet is deleted without its pods and claims, and created again.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::api::PropagationPolicy;

use super::{Context, Draft, Purpose, Task, scale, templates};
use crate::objects::{self, Kind, Workload as _, replica_count};
use crate::rollout::skips_trial;
use crate::{Error, pod_status};
use operator_apply::Write;
use operator_plan::plan::Mode;

/// Deletes the StatefulSet if it has another StorageClass, or creates it if it was deleted. Either action makes the observation
/// outdated, so the task also postpones the step.
pub(super) fn recreate_set(context: &Context<'_>, draft: &Draft) -> Option<Task> {
    if !context.state.bootstrapped() {
        return None;
    }

    let write = match &draft.servers {
        Some(set) => delete(context, set)?,
        None => create(context)?,
    };
    let outdated = Error::Changed("the StatefulSet is being created again".to_owned());
    Some(Task::new(Purpose::Object, [write, Write::Fail(outdated)]))
}

fn delete(context: &Context<'_>, set: &StatefulSet) -> Option<Write> {
    let wanted = objects::storage(context.cluster).storage_class_name?;
    let claim = objects::claim_template(set)?.spec.as_ref()?;
    let mut servers = context.desired.wanted().iter();
    let is_at_rest = context.observed.image_check.is_none()
        && replica_count(set) == context.desired.servers
        && servers.all(|slot| context.state.caught_up(slot));
    if claim.storage_class_name == Some(wanted) || !is_at_rest || !keeps_pods(context) {
        return None;
    }

    Some(Write::Delete {
        kind: Kind::StatefulSet,
        object: set.metadata.clone(),
        propagation: PropagationPolicy::Orphan,
    })
}

fn create(context: &Context<'_>) -> Option<Write> {
    let orphans = context.objects.orphans(context.name);
    let last = orphans.map(|(ordinal, _)| ordinal).max()?;
    if !skips_trial(context.cluster) && !keeps_pods(context) {
        return None;
    }

    let replicas = scale::with_volumes(context).max(last + 1);
    let set = templates::wanted_set(context, Mode::Server, replicas, None);
    Some(Write::CreateNew(context.manifest(&set)))
}

/// Whether a new StatefulSet's template matches all existing pods. It must, because a new StatefulSet skips the pre-rollout check
/// and has no revision to roll back to.
fn keeps_pods(context: &Context<'_>) -> bool {
    let image = &context.facts.image;
    let revision = objects::servers(context.cluster, image, 0, None)
        .typed
        .revision();
    context.objects.server_pods(context.name).all(|(_, pod)| {
        pod_status::revision(&pod.metadata) == revision
            && (context.cluster.spec.image.is_some()
                || pod_status::agent_image(pod.spec.as_ref()) == Some(image))
    })
}
