//! Stores the rollouts, and sets the [gate](crate::trial) of each StatefulSet accordingly. Nothing here stops a pod.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt as _;
use serde_json::json;

use super::draft::{Draft, next_generation, patch_set};
use super::{Context, Purpose, Task, node_agents, templates};
use crate::events::{self, ClusterEvent};
use crate::objects::Workload as _;
use crate::rollout::stored_record;
use crate::trial::{self, Fallback, Gate, former_template};
use crate::{Error, names};
use operator_apply::Write;
use operator_plan::plan::Mode;
use operator_plan::plan::rollout::{State, Target};

/// Interval at which the StatefulSet controller is prompted to retry creating a refused pod.
const WAKE_INTERVAL_SECONDS: i64 = 30;

/// Stores the state of each rollout on its workload, and then updates that workload's gate.
pub(super) fn store_rollouts(context: &Context<'_>, draft: &mut Draft) -> Vec<Task> {
    let mut tasks = Vec::new();
    for (mode, set) in [
        (Mode::Server, &mut draft.servers),
        (Mode::Client, &mut draft.clients),
    ] {
        let Some(set) = set else { continue };
        tasks.push(Task::attempt(
            Purpose::Object,
            store_rollout(context, mode, set),
        ));
        tasks.extend(restore_fallback(context, set, &mut draft.warnings));
        tasks.push(Task::attempt(
            Purpose::Object,
            wake_controller(context, set),
        ));
    }
    if let Some(set) = &mut draft.daemon_set {
        tasks.push(Task::attempt(
            Purpose::Object,
            node_agents::store_rollout(context, set),
        ));
    }
    tasks
}

fn store_rollout(
    context: &Context<'_>,
    mode: Mode,
    set: &mut StatefulSet,
) -> Result<Vec<Write>, Error> {
    let mut writes = Vec::new();
    let record = context.rollouts.record(mode.into());
    if stored_record(set).as_ref() != record {
        let note = record.map(serde_json::to_string).transpose()?;
        writes.push(patch_set(
            set,
            json!({"metadata": {"annotations": {names::ROLLOUT: note}}}),
        )?);
    }
    writes.extend(update(context, mode, set)?);
    Ok(writes)
}

/// Closes the gate after a pod has been replaced, rolls back a failed template, and removes the gate when the trial is over.
pub(super) fn update(
    context: &Context<'_>,
    mode: Mode,
    set: &mut StatefulSet,
) -> Result<Vec<Write>, Error> {
    let Some(fallback) = Fallback::of(set) else {
        return Ok(Vec::new());
    };

    let rollouts = context.rollouts;
    let role = mode.into();
    if rollouts.workload_target(role) == Target::Good
        && let Some(former) = former_template(set)
    {
        let mut writes = set_gate(set, Some(&fallback), Gate::Closed)?;
        writes.push(templates::restore(context, mode, set, former));
        writes.extend(set_gate(set, None, Gate::Open)?);
        return Ok(writes);
    }

    // Keep the gate until it is safe for all pods to get the current template.
    let is_complete =
        *rollouts.state(role) == State::Idle && set.revision() == context.desired.revision_of(mode);
    let is_reverted = set.revision() == fallback.revision && !rollouts.changes_template(role);
    if is_complete || is_reverted || !rollouts.has_turns(role) {
        return set_gate(set, None, Gate::Open);
    }

    let gate = fallback.gate(context.objects, set, context.snapshot.now);
    set_gate(set, Some(&fallback), gate)
}

/// Sets `status.currentRevision` again after a restored backup has dropped it.
fn restore_fallback(
    context: &Context<'_>,
    set: &mut StatefulSet,
    warnings: &mut Vec<ClusterEvent>,
) -> Option<Task> {
    let mut fallback = Fallback::of(set)?;
    let revision = fallback.lost_fallback(context.objects, set)?;
    // Set it only once. If the backup lacked that ControllerRevision, the StatefulSet controller reverts the value.
    if fallback.restored == set.metadata.uid {
        let why = "the StatefulSet has lost its previous revision; complete or revert the change";
        warnings.push(events::unguarded_rollout(why));
        return None;
    }

    fallback.restored = set.uid();
    let gate = Gate::of(set);
    let record = set_gate(&mut set.clone(), Some(&fallback), gate);
    let pin = set_current_revision(set, Some(&revision));
    let writes = set_gate(set, Some(&fallback), gate)
        .map(|record| [pin].into_iter().chain(record).collect());
    // The write resets `observedGeneration`.
    next_generation(&mut set.metadata);
    Some(
        Task::attempt(Purpose::Object, writes)
            .or_if_refused(Task::attempt(Purpose::Object, record)),
    )
}

/// Sets the revision that pods get while the gate is closed for them.
pub(super) fn set_current_revision(set: &StatefulSet, revision: Option<&str>) -> Write {
    // The controller may overwrite the revision from its cache. Resetting `observedGeneration` makes it write the status again,
    // which shows whether it kept the value.
    Write::PatchSetStatus {
        seen: set.metadata.clone(),
        status: json!({"currentRevision": revision, "observedGeneration": 0}),
    }
}

/// Prompts the StatefulSet controller to retry creating a refused pod. Its own backoff grows to 15 minutes, but it reacts to every
/// change of the StatefulSet.
fn wake_controller(context: &Context<'_>, set: &mut StatefulSet) -> Result<Vec<Write>, Error> {
    let period = context.snapshot.now.as_second() / WAKE_INTERVAL_SECONDS;
    let note = context.objects.pod_refusal(set).map(|_| period.to_string());
    if set.annotations().get(names::CREATE_ATTEMPT) == note.as_ref() {
        return Ok(Vec::new());
    }
    let patch = json!({"metadata": {"annotations": {names::CREATE_ATTEMPT: note}}});
    Ok(vec![patch_set(set, patch)?])
}

/// Opens the gate for this agent's pod, if the rollout wants it on the new template. The controller may then delete the current
/// pod.
pub(super) fn give_turn(
    context: &Context<'_>,
    mode: Mode,
    set: &mut StatefulSet,
    agent: &str,
    ordinal: usize,
) -> Result<Vec<Write>, Error> {
    let is_due = context.rollouts.target(mode.into(), agent) == Target::Change;
    let Some(mut fallback) = Fallback::of(set).filter(|_| is_due) else {
        return Ok(Vec::new());
    };
    let gate = fallback.give_turn(context.objects, set, ordinal, context.snapshot.now);
    let gate = gate.ok_or_else(|| Error::Changed("another pod is being replaced".to_owned()))?;
    set_gate(set, Some(&fallback), gate)
}

/// The patch that gives the StatefulSet this fallback and gate, unless it has them.
pub(super) fn set_gate(
    set: &mut StatefulSet,
    fallback: Option<&Fallback>,
    gate: Gate,
) -> Result<Vec<Write>, Error> {
    if Fallback::of(set).as_ref() == fallback && Gate::of(set) == gate {
        return Ok(Vec::new());
    }
    let patch = trial::patch(set, fallback, gate)?;
    Ok(vec![patch_set(set, patch)?])
}
