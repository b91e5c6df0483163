//! The Events about a plan, and about risks that are visible in the spec and on the pods.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;

use super::results::Results;
use super::{Input, Memory, spec_warnings};
use crate::events::{self, ClusterEvent, warning};
use crate::snapshot::Snapshot;
use crate::{names, pod_status};
use operator_plan::plan::Step;
use operator_plan::security;

/// How long an OOM kill is reported. This matches how long Kubernetes keeps Events.
const OUT_OF_MEMORY_AGE_MAX: SignedDuration = SignedDuration::from_hours(1);

/// The Events that have not been published yet, except for those about changes of the status.
pub(super) fn of_plan(
    input: Input<'_>,
    results: &Results,
    memory: &mut Memory,
) -> Vec<ClusterEvent> {
    let Input {
        snapshot,
        observation,
        intent,
        ..
    } = input;
    let observed = &observation.observed;

    let mut current = events::evidence(&observation.desired, observed);
    // These steps may be refused and retried many times, so their Event is published only after they succeed.
    let is_often_refused = matches!(
        intent.step,
        Step::StartClients(_) | Step::StopClient { .. } | Step::Resize { .. }
    );
    if results.is_step_done || !is_often_refused {
        current.extend(events::step(&intent.step, observed));
    }
    current.extend(events::deleted_claims(&observation.desired, observed));
    current.extend(rebuilt_secret(snapshot, results));
    current.extend(events::exposure(&snapshot.cluster));

    let mut lasting = warnings(input);
    lasting.extend(intent.warnings.iter().chain(&results.warnings).cloned());
    lasting.extend(events::repairs(observed));

    let mut new: Vec<_> = current
        .into_iter()
        .filter_map(|event| memory.once(event))
        .collect();
    new.extend(
        lasting
            .into_iter()
            .filter_map(|event| memory.once_ever(event)),
    );
    new
}

/// The warning that another operator has written the status since the last reconcile.
pub(super) fn second_operator(input: Input<'_>, memory: &mut Memory) -> Option<ClusterEvent> {
    let stored = input.snapshot.stored_status.as_ref();
    let writer = stored.and_then(|status| status.operator.as_deref());
    if !memory.is_new_writer(writer) {
        return None;
    }
    let other = writer.filter(|writer| *writer != input.identity)?;
    Some(events::second_operator(other, input.identity))
}

/// The Event for a lost Secret, until its rebuild is complete.
fn rebuilt_secret(snapshot: &Snapshot, results: &Results) -> Option<ClusterEvent> {
    let note = results.rebuild.as_ref()?;
    let name = names::cluster_secrets(&snapshot.name);
    let authority = if security::issues_certificates(&snapshot.cluster) {
        "; the CA is being replaced because its private key was lost: distribute the new ca.crt to applications and external agents"
    } else {
        ""
    };
    let note =
        format!("{note}{authority}; find out who deleted it, and keep a backup of Secret {name}");
    Some(warning("SecretRebuilt", note))
}

/// The warnings about the pods, the spec and the checks of a rollout.
fn warnings(input: Input<'_>) -> Vec<ClusterEvent> {
    let snapshot = input.snapshot;
    let failure = input.intent.rollouts.failure();
    let new_failure = failure.filter(|failure| failure.at == snapshot.now);
    let skipped = input.observation.facts.checks.skipped.iter();

    out_of_memory(snapshot, input.now)
        .map(|note| ("OutOfMemory", note))
        .chain(new_failure.map(|failure| ("TrialFailed", failure.to_string())))
        .chain(best_effort(snapshot).map(|note| ("BestEffort", note)))
        .chain(spec_warnings::all(snapshot))
        .chain(skipped.map(|note| ("CheckSkipped", note.clone())))
        .map(|(reason, note)| warning(reason, note))
        .collect()
}

/// A message for each agent that was recently OOM-killed.
pub(super) fn out_of_memory(snapshot: &Snapshot, now: Timestamp) -> impl Iterator<Item = String> {
    snapshot.objects.pods.iter().filter_map(move |pod| {
        let at = pod_status::out_of_memory_at(pod)?;
        let name = pod.name_any();
        let field = match names::number(&names::server(&snapshot.name), &name) {
            Some(_) => "resources",
            None => "clientPods.resources",
        };
        (now.duration_since(at) < OUT_OF_MEMORY_AGE_MAX)
            .then(|| format!("{name} ran out of memory at {at}: raise the memory in spec.{field}"))
    })
}

fn best_effort(snapshot: &Snapshot) -> Option<String> {
    let class = |pod: &Pod| pod.status.as_ref()?.qos_class.clone();
    let mut servers = snapshot.objects.server_pods(&snapshot.name);
    servers.find(|(_, pod)| class(pod).as_deref() == Some("BestEffort"))?;
    Some("the servers request no CPU or memory, so writes can fail when other pods on their nodes are busy: set spec.resources.requests, such as cpu: 100m and memory: 128Mi".to_owned())
}
