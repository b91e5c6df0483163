//! Applies a changed `spec.commonMetadata` to existing objects, without restarting a pod.
//!
//! New objects get the metadata when they are created, and Services whenever they are applied. Relabeling runs after the step of
//! a reconcile, because it makes the observation outdated.
//!
//! Kubernetes considers the pods of a changed template outdated, which fires its rollout alerts. So pods that have the template's
//! revision also get the label by which their controller counts them as updated.

use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::{Context, Purpose, Task, node_agents};
use crate::node_agents::{POD_GENERATION, generation_label};
use crate::objects::{self, Kind, Workload, claim_template, replica_count};
use crate::ownership::Ownership;
use crate::rollout::stored_record;
use crate::snapshot::KubeObjects;
use crate::trial::{CONTROLLER_REVISION, Fallback, Gate};
use crate::{Error, names, pod_status};
use operator_api::crd::{CommonMetadata, ConsulCluster, PodMetadata};
use operator_api::k8s::types::{ObjectMeta, PersistentVolumeClaim, StatefulSet};
use operator_api::typed;
use operator_apply::Write;
use operator_kube::if_unchanged;
use operator_plan::common_metadata;

/// Maximum number of patches in one reconcile, so that thousands of node agents do not delay a repair.
const PATCHES_MAX: usize = 100;

/// The inputs of relabeling. While they are unchanged, objects outside the observation need not be listed again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RelabelState {
    common: CommonMetadata,
    /// UIDs of the pods. A new pod may have a claim from an older claim template.
    pods: Vec<Option<String>>,
    /// Until its template is updated, the DaemonSet creates pods with the former metadata.
    daemon_generation: Option<i64>,
}

impl RelabelState {
    fn of(context: &Context<'_>) -> Self {
        let objects = context.objects;
        RelabelState {
            common: context.cluster.spec.common_metadata.clone(),
            pods: objects.pods.iter().map(|pod| pod.uid()).collect(),
            daemon_generation: objects
                .daemon_set
                .as_ref()
                .and_then(|set| set.metadata.generation),
        }
    }
}

/// Whether some object may have outdated metadata, so that all of them must be listed.
pub(super) fn is_due(context: &Context<'_>) -> bool {
    if !context.decision.may_change {
        return false;
    }

    let objects = context.objects;
    let pods = objects.pods.iter().map(|pod| (Kind::Pod, &pod.metadata));
    let claims = objects
        .claims
        .iter()
        .map(|claim| (Kind::PersistentVolumeClaim, &claim.metadata));
    let is_outdated = pods
        .chain(claims)
        .any(|(kind, live)| metadata_patch(context, kind, live).is_some());
    let awaits_labels = objects
        .daemon_set
        .as_ref()
        .and_then(generation_label)
        .is_some();

    // A key that was removed from the spec shows up as a leftover on pods and claims. If none of those exist yet, all objects must
    // be listed to find leftovers.
    let shows_removal = !objects.pods.is_empty() || !objects.claims.is_empty();
    let is_unchanged = match &context.snapshot.recall.relabeled {
        Some(done) => *done == RelabelState::of(context),
        None => context.cluster.spec.common_metadata.is_empty() && shows_removal,
    };
    is_outdated || awaits_labels || !is_unchanged || !template_patches(context).is_empty()
}

/// The tasks that apply `spec.commonMetadata` to all objects, and the state to remember if they succeed.
pub(super) fn plan(context: &Context<'_>) -> (Option<RelabelState>, Vec<Task>) {
    if !context.decision.may_change {
        return (context.snapshot.recall.relabeled.clone(), Vec::new());
    }

    let details = &context.snapshot.details;
    let mut writes = template_patches(context);
    match &details.metadata {
        Some(Ok(listed)) => writes.extend(
            listed
                .iter()
                .filter_map(|(kind, live)| metadata_patch(context, *kind, live)),
        ),
        Some(Err(error)) => writes.push(Write::Fail(Error::NotYet(error.clone()))),
        None => {}
    }
    if writes.len() > PATCHES_MAX {
        writes.truncate(PATCHES_MAX);
        writes.push(Write::Fail(Error::Changed(
            "more objects need spec.commonMetadata".to_owned(),
        )));
    }
    for claim in missing_claims(context) {
        if matches!(details.claims.get(&claim.name_any()), Some(None)) {
            writes.push(Write::Create(context.manifest(&claim)));
        }
    }

    let state = RelabelState::of(context);
    let tasks = writes
        .into_iter()
        .map(|write| Task::new(Purpose::Metadata, [write]));
    ((!state.common.is_empty()).then_some(state), tasks.collect())
}

/// Patches of the pod templates that can change now without a restart. Each fails if the step has changed its workload.
fn template_patches(context: &Context<'_>) -> Vec<Write> {
    // Wait for the check: a label or annotation can break pod creation, for example through an injector, and no trial would show
    // that.
    if context.facts.is_unchecked {
        return Vec::new();
    }

    let sets = sets_at_rest(context.objects);
    let mut all: Vec<_> = sets
        .filter_map(|set| template_patch(context.cluster, set, Value::Null))
        .collect();
    if let Some(set) = &context.objects.daemon_set
        && context.owner.ownership(&set.metadata) == Ownership::Ours
        && stored_record(set).is_none()
        && !node_agents::is_rolling(context.objects)
    {
        // The rolling update resumes when all pods count as updated.
        all.extend(template_patch(
            context.cluster,
            set,
            json!({"updateStrategy": {"type": "OnDelete"}}),
        ));
    }
    all
}

/// The patch of a workload's template. `spec` has further fields to change with it.
fn template_patch(cluster: &ConsulCluster, set: &dyn Workload, mut spec: Value) -> Option<Write> {
    spec["template"]["metadata"] = objects::template_changes(cluster, set.template()?)?;
    // Patch the workload and its template together, because admission may require the labels on both.
    let own = changes(cluster, set.kind(), set.metadata());
    Some(Write::PatchIfPresent {
        kind: set.kind(),
        name: set.name().to_owned(),
        patch: if_unchanged(json!({"metadata": own, "spec": spec}), set.metadata()),
    })
}

/// The StatefulSets that are not in a trial.
fn sets_at_rest(objects: &KubeObjects) -> impl Iterator<Item = &StatefulSet> {
    let sets = objects.servers.iter().chain(&objects.clients);
    sets.filter(|set| Fallback::of(set).is_none() && Gate::of(set) == Gate::Open)
}

/// The label that makes the workload's controller count a pod as updated. `None` unless the pod has the template's revision.
fn updated_label<'a>(
    context: &Context<'a>,
    pod: &ObjectMeta,
) -> Option<(&'static str, &'a String)> {
    if let Some(set) = &context.objects.daemon_set
        && has_revision_of(set, pod)
    {
        return Some((POD_GENERATION, generation_label(set)?));
    }

    let set = sets_at_rest(context.objects).find(|set| has_revision_of(*set, pod))?;
    let mut pods = context.objects.pods.iter();
    let pod = pods.find(|observed| observed.metadata.uid == pod.uid)?;

    // A pod with the right revision label may still be outdated: it may run with `-bootstrap`, be resizing, or be due for a
    // restart.
    let is_due = pod_status::has_bootstrap_flag(pod.spec.as_ref())
        || pod.annotations().contains_key(names::RESIZING)
        || pod_status::is_restart_due(set, pod, context.snapshot.now);
    if is_due || !pod_status::is_processed(set) {
        return None;
    }
    Some((
        CONTROLLER_REVISION,
        set.status.as_ref()?.update_revision.as_ref()?,
    ))
}

fn metadata_patch(context: &Context<'_>, kind: Kind, live: &ObjectMeta) -> Option<Write> {
    let is_own = matches!(kind, Kind::Pod | Kind::PersistentVolumeClaim)
        || context.owner.ownership(live) == Ownership::Ours;
    if !is_own {
        return None;
    }

    let mut changes = changes(context.cluster, kind, live);
    if kind == Kind::Pod
        && let Some((key, value)) = updated_label(context, live)
        && label(live, key) != Some(value)
    {
        changes.get_or_insert_default()["labels"][key] = json!(value);
    }

    let mut metadata = changes?;
    metadata["uid"] = json!(live.uid);
    Some(Write::PatchIfPresent {
        kind,
        name: live.name.clone()?,
        patch: json!({"metadata": metadata}),
    })
}

/// The patch for an object's metadata, ignoring keys that have a more specific source.
fn changes(cluster: &ConsulCluster, kind: Kind, live: &ObjectMeta) -> Option<Value> {
    if kind == Kind::Pod {
        return objects::pod_changes(cluster, live);
    }

    let mut own = PodMetadata::default();
    if kind == Kind::PersistentVolumeClaim
        || live.name == Some(names::cluster_secrets(&cluster.name_any()))
    {
        own.annotations = names::NOT_PRUNED
            .map(|(key, note)| (key.to_owned(), note.to_owned()))
            .into();
    }
    common_metadata::patch(live, &cluster.spec.common_metadata, &own)
}

/// The claims that the StatefulSets may be about to need. A claim template is immutable, and admission may refuse claims with its
/// outdated metadata, so the operator creates these claims itself.
pub(super) fn missing_claims(context: &Context<'_>) -> impl Iterator<Item = PersistentVolumeClaim> {
    let sets = context
        .objects
        .servers
        .iter()
        .chain(&context.objects.clients);
    sets.filter(|set| set.metadata.deletion_timestamp.is_none())
        .flat_map(|set| claims_without_pods(context, set))
}

fn claims_without_pods(context: &Context<'_>, set: &StatefulSet) -> Vec<PersistentVolumeClaim> {
    let is_outdated = |claim: &&PersistentVolumeClaim| {
        changes(
            context.cluster,
            Kind::PersistentVolumeClaim,
            &claim.metadata,
        )
        .is_some()
    };
    let Some(template) = claim_template(set).filter(is_outdated) else {
        return Vec::new();
    };

    let selector = set
        .spec
        .as_ref()
        .and_then(|spec| spec.selector.match_labels.clone());
    let claim = |ordinal: usize| {
        let mut metadata = template.metadata.clone();
        metadata.name = Some(format!(
            "{}-{}-{ordinal}",
            template.name_any(),
            set.name_any()
        ));
        metadata
            .labels
            .get_or_insert_default()
            .extend(selector.clone().unwrap_or_default());
        let spec = template.spec.clone();
        typed! { PersistentVolumeClaim { metadata, spec } }
    };
    (0..replica_count(set))
        .filter(|ordinal| context.objects.pod_of(set, *ordinal).is_none())
        .map(claim)
        .collect()
}

fn label<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a String> {
    metadata.labels.as_ref()?.get(key)
}

/// Whether the pod has the role and the revision of the workload's template.
fn has_revision_of(set: &dyn Workload, pod: &ObjectMeta) -> bool {
    let template = set
        .template()
        .and_then(|template| template.metadata.as_ref());
    template.is_some_and(|template| {
        [names::ROLE, names::REVISION]
            .into_iter()
            .all(|key| label(template, key) == label(pod, key))
    })
}
