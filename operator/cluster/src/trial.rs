//! The rollout gate, which gives the last good template to any pod that is recreated before the rollout reaches it. Pure.
//!
//! The StatefulSet controller enforces the gate, so it also works while no operator runs. The controller creates pods below
//! `updateStrategy.rollingUpdate.partition` from `status.currentRevision`, and all others from the template.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::objects::{Pools, Workload, replica_count};
use super::snapshot::KubeObjects;
use super::{names, pod_status};
use operator_api::k8s::annotate;

/// Label of a pod with the name of its ControllerRevision.
pub(super) const CONTROLLER_REVISION: &str = "controller-revision-hash";

/// A partition above every ordinal.
const CLOSED: usize = 1000;

/// Largest template that is recorded. All annotations of an object share 256 KiB.
const TEMPLATE_BYTES_MAX: usize = 200_000;

/// The last good revision of a StatefulSet whose template has changed. Stored in the annotation [`names::TRIAL`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Fallback {
    /// Label of the last revision that was ready.
    pub revision: String,
    /// Agent image of that revision.
    pub image: Option<String>,
    /// ConfigMap of that revision.
    pub files: Option<String>,
    /// The gossip pools in which that revision advertises a load balancer's address.
    pub balancer: Option<Pools>,
    /// The pod for which the gate was last [`Gate::Open`].
    turn: Option<Turn>,
    /// UID of the StatefulSet, if it was restored from a backup and the operator has already reset its `status.currentRevision`.
    pub restored: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Turn {
    ordinal: usize,
    /// UID of the pod that is replaced. None if there was none.
    uid: Option<String>,
    since: Timestamp,
}

/// Which newly created pods get the current template.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Gate {
    /// No pod gets the current template.
    Closed,
    /// Pods from this ordinal on get the current template.
    From(usize),
    /// All pods get the current template. During a trial, this lasts only until one pod is created, because a partition cannot
    /// select a single lower ordinal.
    Open,
}

impl Gate {
    pub(super) fn of(set: &StatefulSet) -> Gate {
        let partition = || {
            let strategy = set.spec.as_ref()?.update_strategy.as_ref()?;
            usize::try_from(strategy.rolling_update.as_ref()?.partition?).ok()
        };
        match partition() {
            None => Gate::Open,
            Some(CLOSED) => Gate::Closed,
            Some(ordinal) => Gate::From(ordinal),
        }
    }

    /// `updateStrategy`, as a merge patch.
    pub(super) fn strategy(self) -> Value {
        let partition = match self {
            Gate::Open => return json!({"type": "OnDelete", "rollingUpdate": null}),
            Gate::Closed => CLOSED,
            Gate::From(ordinal) => ordinal,
        };
        json!({"type": "RollingUpdate", "rollingUpdate": {"partition": partition}})
    }
}

impl Fallback {
    /// The recorded fallback.
    pub(super) fn of(set: &StatefulSet) -> Option<Fallback> {
        serde_json::from_str(set.annotations().get(names::TRIAL)?).ok()
    }

    /// The fallback for the StatefulSet's next template.
    pub(super) fn next(set: &StatefulSet) -> Fallback {
        if let Some(failed) = Fallback::of(set) {
            return Fallback {
                turn: None,
                ..failed
            };
        }
        let pod = pod_status::template_pod(set);
        Fallback {
            revision: set.revision(),
            image: pod_status::agent_image(pod).map(str::to_owned),
            files: set.files().map(str::to_owned),
            balancer: Pools::of_pod(pod),
            ..Fallback::default()
        }
    }

    /// Records that the pod with this ordinal is being replaced, and returns a gate that gives it the current template. Returns
    /// `None` while that gate would give the template to another pod too.
    pub(super) fn give_turn(
        &mut self,
        objects: &KubeObjects,
        set: &StatefulSet,
        ordinal: usize,
        now: Timestamp,
    ) -> Option<Gate> {
        let is_updated = |above| {
            objects
                .pod_of(set, above)
                .is_some_and(|pod| has_template(set, pod))
        };
        match Gate::of(set) {
            Gate::From(first) if first <= ordinal => return Some(Gate::From(first)),
            // Use a partition only if all higher pods are updated, because the controller deletes outdated pods above it.
            _ if (ordinal + 1..replica_count(set)).all(is_updated) => {
                return Some(Gate::From(ordinal));
            }
            _ if is_other_due(objects, set, ordinal, now) => return None,
            _ => {}
        }
        let uid = objects.pod_of(set, ordinal).and_then(Pod::uid);
        self.turn = Some(Turn {
            ordinal,
            uid,
            since: now,
        });
        Some(Gate::Open)
    }

    /// The gate to use between two pod replacements. It never gives the current template to more pods than the existing gate
    /// does.
    pub(super) fn gate(&self, objects: &KubeObjects, set: &StatefulSet, now: Timestamp) -> Gate {
        let is_pending = |turn: &Turn| {
            let pod = objects.pod_of(set, turn.ordinal);
            pod.is_none_or(|pod| pod.metadata.uid == turn.uid)
                && is_due(objects, set, turn.ordinal, now)
                && !is_other_due(objects, set, turn.ordinal, now)
        };
        match Gate::of(set) {
            Gate::From(first) if !exposes_needed_pod(objects, set, first, now) => Gate::From(first),
            Gate::Open if self.turn.as_ref().is_some_and(is_pending) => Gate::Open,
            _ => Gate::Closed,
        }
    }

    /// The ControllerRevision of the pods that await their turn, if `status.currentRevision` no longer names it. This happens
    /// when a backup is restored, which drops the status.
    pub(super) fn lost_fallback(&self, objects: &KubeObjects, set: &StatefulSet) -> Option<String> {
        let status = set.status.as_ref()?;
        if !pod_status::is_processed(set)
            || status.current_revision != status.update_revision
            || set.revision() == self.revision
        {
            return None;
        }
        let mut pods = (0..replica_count(set)).filter_map(|ordinal| objects.pod_of(set, ordinal));
        let waiting = pods.find(|pod| {
            pod_status::revision(&pod.metadata) == self.revision
                && !pod_status::has_bootstrap_flag(pod.spec.as_ref())
        })?;
        waiting.labels().get(CONTROLLER_REVISION).cloned()
    }
}

fn has_template(set: &StatefulSet, pod: &Pod) -> bool {
    let status = set.status.as_ref();
    pod.labels().get(CONTROLLER_REVISION)
        == status.and_then(|status| status.update_revision.as_ref())
}

/// Whether the controller is about to create the pod with this ordinal.
fn is_due(objects: &KubeObjects, set: &StatefulSet, ordinal: usize, now: Timestamp) -> bool {
    let Some(pod) = objects.pod_of(set, ordinal) else {
        let is_refused = pod_status::is_processed(set) && objects.pod_refusal(set).is_some();
        return ordinal < replica_count(set) && !is_refused;
    };
    let agent = pod_status::running(pod, now);
    agent.stopping && agent.lost.is_empty()
}

/// Whether the controller is about to create a pod with another ordinal. A pod whose creation was refused does not count.
fn is_other_due(objects: &KubeObjects, set: &StatefulSet, ordinal: usize, now: Timestamp) -> bool {
    let is_refused =
        |other| objects.pod_refusal(set).is_some() && objects.pod_of(set, other).is_none();
    (0..replica_count(set))
        .any(|other| other != ordinal && !is_refused(other) && is_due(objects, set, other, now))
}

/// Whether a partition at ordinal `first` puts a needed pod at risk. That is the case if all pods from `first` on are updated,
/// and one of them is ready while another pod is down. After any further template edit, the controller would delete the pods
/// above the partition regardless of the disruption budget.
fn exposes_needed_pod(
    objects: &KubeObjects,
    set: &StatefulSet,
    first: usize,
    now: Timestamp,
) -> bool {
    let staying = |ordinal: usize| {
        let pod = objects.pod_of(set, ordinal);
        pod.filter(|pod| pod.metadata.deletion_timestamp.is_none())
    };
    let updated: Option<Vec<&Pod>> = (first..replica_count(set))
        .map(|ordinal| staying(ordinal).filter(|pod| has_template(set, pod)))
        .collect();
    let updated = updated.unwrap_or_default();
    let is_one_down = (0..first).any(|ordinal| !staying(ordinal).is_some_and(pod_status::is_ready))
        || updated
            .iter()
            .any(|pod| pod_status::start_problem(pod, now).is_some());
    is_one_down && updated.into_iter().any(pod_status::is_ready)
}

/// The revision attributed to a pod that does not exist: the previous revision if the pod still awaits its turn, else the
/// template's.
pub(super) fn revision_of_missing(set: &StatefulSet, ordinal: usize) -> String {
    let awaits_turn = |fallback: &Fallback| match Gate::of(set) {
        Gate::Open => false,
        Gate::From(first) => ordinal < first,
        Gate::Closed => fallback
            .turn
            .as_ref()
            .is_none_or(|turn| turn.ordinal != ordinal),
    };
    Fallback::of(set)
        .filter(awaits_turn)
        .map_or_else(|| set.revision(), |fallback| fallback.revision)
}

/// The template from before the present rollout of a workload.
pub(super) fn former_template(workload: &impl kube::Resource) -> Option<PodTemplateSpec> {
    serde_json::from_str(workload.annotations().get(names::FORMER_TEMPLATE)?).ok()
}

/// The last good template of a workload.
pub(super) fn good_template(set: &(impl kube::Resource + Workload)) -> Option<PodTemplateSpec> {
    former_template(set).or_else(|| set.template().cloned())
}

/// The workload's template as the value of an annotation. None if it is too large for one.
pub(super) fn template_annotation(set: &impl Workload) -> Option<String> {
    let text = serde_json::to_string(&set.template()).ok()?;
    (text.len() <= TEMPLATE_BYTES_MAX).then_some(text)
}

/// The merge patch that begins, continues or ends a trial.
pub(super) fn patch(
    set: &StatefulSet,
    fallback: Option<&Fallback>,
    gate: Gate,
) -> serde_json::Result<Value> {
    let mut notes = json!({names::TRIAL: fallback.map(serde_json::to_string).transpose()?});
    if fallback.is_none() {
        notes[names::FORMER_TEMPLATE] = Value::Null;
    } else if Fallback::of(set).is_none() {
        notes[names::FORMER_TEMPLATE] = json!(template_annotation(set));
    }
    Ok(json!({"metadata": {"annotations": notes}, "spec": {"updateStrategy": gate.strategy()}}))
}

/// Copies the state of the rollout from the live StatefulSet into the one that is to be applied.
pub(super) fn keep(wanted: &mut StatefulSet, live: Option<&StatefulSet>) {
    let Some(live) = live else { return };
    keep_notes(wanted, live);
    if Fallback::of(live).is_some() && Gate::of(live) != Gate::Open {
        let strategy = serde_json::from_value(Gate::of(live).strategy());
        wanted.spec.get_or_insert_default().update_strategy = strategy.ok();
    }
}

/// Copies the annotations of the rollout.
pub(super) fn keep_notes<K: kube::Resource>(wanted: &mut K, live: &K) {
    for key in [names::ROLLOUT, names::TRIAL, names::FORMER_TEMPLATE] {
        if let Some(note) = live.annotations().get(key) {
            annotate(wanted.meta_mut(), key, note);
        }
    }
}
