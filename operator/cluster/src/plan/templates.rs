//! Gives each StatefulSet the pod template that its rollout asks for, and reverts manual changes. Nothing here stops a pod, and
//! only steps change replica counts.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PodTemplateSpec;

use super::draft::{Draft, apply_set};
use super::{Context, Purpose, Task, gate, storage_class};
use crate::diff::holds;
use crate::objects::{self, Kind, Object as _, Workload as _, replica_count};
use crate::trial::{Fallback, Gate};
use crate::{Error, names, pod_status};
use operator_api::k8s::annotate;
use operator_apply::Write;
use operator_plan::plan::Mode;
use operator_plan::plan::rollout::Target;
use operator_plan::pods::Manifest;
use operator_plan::problem::Blocks;

/// The tasks for both StatefulSets. A StatefulSet is left unchanged in these cases:
///
/// - It has `-bootstrap` and the bootstrap is still running. A step removes the flag.
/// - The cluster is hibernated and its servers are not back yet.
/// - An object that its pods need was refused.
pub(super) fn tasks(context: &Context<'_>, draft: &mut Draft) -> Vec<Task> {
    if context.objects.hibernation().is_some() {
        return Vec::new();
    }

    let mut tasks = Vec::from_iter(delete_clients_with_other_claims(context, draft));
    if context.state.bootstrapped() || !context.objects.has_bootstrap_template() {
        let task = storage_class::recreate_set(context, draft)
            .or_else(|| update(context, Mode::Server, draft.servers.as_mut()?));
        tasks.extend(task.map(|task| task.needing(Blocks::Servers)));
    }
    if let Some(set) = &mut draft.clients {
        tasks.extend(update(context, Mode::Client, set).map(|task| task.needing(Blocks::Clients)));
    }
    tasks
}

/// The StatefulSet that the spec asks for.
pub(super) fn wanted_set(
    context: &Context<'_>,
    mode: Mode,
    replicas: usize,
    live: Option<&StatefulSet>,
) -> Manifest<StatefulSet> {
    let image = &context.facts.image;
    if mode == Mode::Client {
        return objects::client_set(context.cluster, image, replicas, live);
    }

    let mut set = objects::servers(context.cluster, image, replicas, live);
    let revisions = context.facts.wanted.iter();
    let checked: Vec<_> = revisions.map(|wanted| wanted.check.as_str()).collect();
    annotate(&mut set.typed.metadata, names::CHECKED, checked.join(" "));
    set
}

/// Restores the StatefulSet's previous template. The gate must be closed, or the controller would delete pods.
pub(super) fn restore(
    context: &Context<'_>,
    mode: Mode,
    set: &mut StatefulSet,
    former: PodTemplateSpec,
) -> Write {
    let mut object = wanted_set(context, mode, replica_count(set), Some(set)).typed;
    object.spec.get_or_insert_default().template = former;
    annotate(
        &mut object.metadata,
        names::CHECKED,
        context.objects.checked(),
    );
    apply_set(context, set, &Manifest::new(object))
}

/// Gives a StatefulSet the template of the spec. A new revision is only written behind a closed gate.
fn update(context: &Context<'_>, mode: Mode, set: &mut StatefulSet) -> Option<Task> {
    let rollouts = context.rollouts;
    if rollouts.workload_target(mode.into()) != Target::Change {
        return None;
    }

    let is_new_revision = set.revision() != context.desired.revision_of(mode);
    let has_gate = Fallback::of(set).is_some();
    if !is_new_revision || (!has_gate && rollouts.record(mode.into()).is_none()) {
        return Some(Task::attempt(Purpose::Object, write(context, mode, set)));
    }

    // A new gate needs `status.currentRevision` to name the current template. Under `OnDelete`, Kubernetes before 1.37 leaves it
    // at the first revision, which has `-bootstrap`. So set it, and wait until the controller has confirmed the value.
    if !has_gate {
        let status = set
            .status
            .as_ref()
            .filter(|_| pod_status::is_processed(set))?;
        if status.current_revision != status.update_revision {
            let pin = gate::set_current_revision(set, status.update_revision.as_deref());
            let unguarded = Task::attempt(Purpose::Object, write(context, mode, &mut set.clone()));
            return Some(Task::new(Purpose::Gate, [pin]).or_if_refused(unguarded));
        }
    }
    Some(Task::attempt(
        Purpose::Object,
        write_behind_gate(context, mode, set),
    ))
}

fn write_behind_gate(
    context: &Context<'_>,
    mode: Mode,
    set: &mut StatefulSet,
) -> Result<Vec<Write>, Error> {
    let fallback = Fallback::next(set);
    let mut writes = gate::set_gate(set, Some(&fallback), Gate::Closed)?;
    writes.extend(write(context, mode, set)?);
    Ok(writes)
}

fn write(context: &Context<'_>, mode: Mode, set: &mut StatefulSet) -> Result<Vec<Write>, Error> {
    let wanted = wanted_set(context, mode, replica_count(set), Some(set));
    if holds(&set.to_json(), &wanted.to_json()) {
        return Ok(Vec::new());
    }
    let mut writes = vec![apply_set(context, set, &wanted)];
    writes.extend(gate::update(context, mode, set)?);
    Ok(writes)
}

/// Deletes the clients' StatefulSet if `spec.clientPods.storage` has changed. That field can only change while there are no
/// clients. A later step recreates the StatefulSet.
fn delete_clients_with_other_claims(context: &Context<'_>, draft: &mut Draft) -> Option<Task> {
    let has_other_claims = |set: &mut StatefulSet| {
        objects::has_other_claims(set, &wanted_set(context, Mode::Client, 0, None).typed)
    };
    let set = draft.clients.take_if(has_other_claims)?;
    Some(Task::new(
        Purpose::Object,
        [Write::delete(Kind::StatefulSet, &set.metadata)],
    ))
}
