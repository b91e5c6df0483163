//! Expands and annotates the servers' volume claims, and finds those that a server must not use.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use serde_json::json;

use super::{Context, Purpose, Task};
use crate::objects::{self, Kind};
use crate::{Error, names, ownership, volumes};
use operator_apply::Write;
use operator_backup::once;
use operator_plan::observe::BootstrapState;
use operator_plan::plan::{Mode, Step};
use operator_plan::problem::Problem;
use operator_plan::security;

/// Names of the claims that the step may use, and that the listing by labels did not include.
pub(super) fn unlisted(context: &Context<'_>) -> Vec<String> {
    let all = context.desired.server_slots.len();
    let ordinals = match context.step {
        Step::Reserve { .. } => 0..1,
        Step::StartServers(_) | Step::StartAgain(_) | Step::RestartDead(_) => {
            context.objects.replicas(Mode::Server)..all
        }
        Step::CloneVolumes { .. } | Step::MoveVolumes { .. } => 0..all,
        _ => return Vec::new(),
    };
    ordinals
        .filter(|ordinal| context.objects.claim(context.name, *ordinal).is_none())
        .map(|ordinal| names::claim(context.name, ordinal))
        .collect()
}

/// The claim with the name that this server's pod would use, whatever its labels.
pub(super) fn named<'a>(
    context: &Context<'a>,
    ordinal: usize,
) -> Option<&'a PersistentVolumeClaim> {
    let unlisted = || {
        let name = names::claim(context.name, ordinal);
        context.snapshot.details.claims.get(&name)?.as_ref()
    };
    context
        .objects
        .claim(context.name, ordinal)
        .or_else(unlisted)
}

/// Checks that a new server does not get the volume of another application. A StatefulSet uses every claim with the right name.
pub(super) fn check_usable(context: &Context<'_>, ordinal: usize) -> Result<(), Error> {
    match named(context, ordinal) {
        Some(claim)
            if !context.cluster.spec.ephemeral
                && !ownership::is_usable_claim(&claim.metadata, context.name) =>
        {
            Err(Problem::foreign_claim(&claim.name_any(), &names::selector(context.name)).into())
        }
        _ => Ok(()),
    }
}

/// Reports the claims of an earlier resource that will never be bound.
pub(super) fn unusable(context: &Context<'_>) -> Vec<Task> {
    let problems = volumes::unusable(context.objects, context.cluster).into_iter();
    problems
        .map(|problem| Task::attempt(Purpose::Object, Err(problem.into())))
        .collect()
}

/// Enlarges the volumes that are smaller than the spec asks for, and reports those that are larger or do not grow.
pub(super) fn expand(context: &Context<'_>) -> Vec<Task> {
    if context.cluster.spec.ephemeral {
        return Vec::new();
    }
    let size = objects::storage(context.cluster).size.0;
    let sizes = context.objects.volume_sizes(context.name);
    let smaller = volumes::to_grow(&sizes, &size);

    let mut tasks = Vec::new();
    for claim in &context.objects.claims {
        if smaller.contains(&claim.name_any()) {
            let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
            let write = Write::patch(Kind::PersistentVolumeClaim, &claim.metadata, patch);
            tasks.push(Task::new(Purpose::Expansion(claim.name_any()), [write]));
        }
    }

    let mut problems = volumes::problems(&sizes, &size, &[], None);
    problems.extend(volumes::not_grown(
        &context.objects.claims,
        context.snapshot.now,
    ));
    tasks.extend(
        problems
            .into_iter()
            .map(|problem| Task::attempt(Purpose::Support, Err(problem.into()))),
    );
    tasks
}

/// Annotates each claim with the cluster ID, the owner, the security stages and the restores. Volume backups keep annotations,
/// but rarely the status of a resource.
pub(super) fn annotate(context: &Context<'_>) -> Vec<Task> {
    let Context {
        observed, objects, ..
    } = context;
    let (BootstrapState::Done(id), None) = (&observed.bootstrap, &observed.foreign_volumes) else {
        return Vec::new();
    };

    let restores = once::entries(objects.claims.iter().map(|claim| &claim.metadata));
    let mut tasks = Vec::new();
    for (ordinal, slot) in context.desired.server_slots.iter().enumerate() {
        let Some(claim) = objects.claim(context.name, ordinal) else {
            continue;
        };
        let agent = observed.servers.get(&slot.name);
        if agent.and_then(|agent| agent.cluster()) != Some(*id) {
            continue;
        }

        let mut notes = BTreeMap::from([
            (names::CLUSTER_ID, id.to_string()),
            (names::OWNER, volume_owner(context)),
        ]);
        notes.extend(names::NOT_PRUNED.map(|(key, note)| (key, note.to_owned())));
        if let Some(secrets) = &context.snapshot.secrets.own {
            notes.insert(security::STAGES, secrets.stages.to_string());
        }
        if let Some(note) = once::missing_entries(&claim.metadata, &restores) {
            notes.insert(once::RESTORES, note);
        }

        notes.retain(|key, note| claim.annotations().get(*key) != Some(note));
        if !notes.is_empty() {
            let patch = json!({"metadata": {"annotations": notes}});
            let write = Write::patch(Kind::PersistentVolumeClaim, &claim.metadata, patch);
            tasks.push(Task::new(Purpose::Object, [write]));
        }
    }
    tasks
}

/// `NAMESPACE/NAME` of this resource.
pub(super) fn volume_owner(context: &Context<'_>) -> String {
    ownership::volume_owner(&context.snapshot.namespace, context.name)
}
