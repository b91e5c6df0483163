//! Renders the status of a cluster.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::events::out_of_memory;
use super::results::Results;
use super::{Input, Memory, spec_warnings};
use crate::events::{self, ClusterEvent};
use crate::{names, pod_status};
use operator_api::crd::{ConsulCluster, ConsulClusterStatus, condition};
use operator_backup::initial_restore;
use operator_plan::plan::{Outcome, Report as Shown, Stall, Step, Waiting};
use operator_plan::problem::{Problem, ProblemKind};
use operator_plan::status::{add_deadline, add_problems, deletion_protected, summarize};

/// Age at which a full reconcile rewrites an unchanged status. A steady cluster is fully reconciled every ten minutes.
const STATUS_AGE_MAX: Duration = Duration::from_secs(180);

/// Maximum length of the security message in the status.
const MESSAGE_CHARS_MAX: usize = 1024;

/// The new status.
pub(super) struct Update {
    pub current: ConsulClusterStatus,
    /// The resource with the new status, if the stored one is outdated.
    pub to_write: Option<ConsulCluster>,
    /// Whether the stored status was up to date apart from its timestamp, and no restore, deletion protection or permission is pending.
    pub is_settled: bool,
}

/// The step that the status shows: the planned one, or the wait or stall that keeps it from succeeding.
pub(super) fn shown_step(input: Input<'_>, results: &Results, memory: &mut Memory) -> Shown {
    let step = planned_step(input, results);
    let outcome = match &results.error {
        Some(error) => error.outcome(&step, memory.failures),
        None if input.intent.step == Step::Steady => steady_outcome(results.problems()),
        None => Outcome::Applied,
    };
    let progress = memory.progress(&input.snapshot.cluster);
    progress.record(&step, outcome, &input.observation.observed, input.now)
}

/// The new status. Adds the Events about its changes to `news`. `None` if the cluster must not be reported as ready, because
/// objects for this spec may be missing.
pub(super) fn update(
    input: Input<'_>,
    results: &Results,
    shown: &Shown,
    memory: &mut Memory,
    news: &mut Vec<ClusterEvent>,
) -> Option<Update> {
    let Input {
        snapshot,
        identity,
        now,
        ..
    } = input;
    if shown.step == Step::Steady && !results.has_tried_all_objects {
        return None;
    }
    // The planned step has its own Event.
    if shown.step != planned_step(input, results) {
        let event = events::step(&shown.step, &input.observation.observed);
        news.extend(event.and_then(|event| memory.once(event)));
    }

    let mut cluster = snapshot.cluster.clone();
    let mut stored = snapshot.stored_status.clone();
    if let Some((version, written)) = &results.written {
        cluster.metadata.resource_version.clone_from(version);
        cluster.status.clone_from(written);
        stored.clone_from(written);
    }

    let mut status = render(input, &cluster, &shown.step);
    if let Some(deadline) = shown.deadline {
        add_deadline(&mut status, deadline);
    }
    let debt = &input.observation.facts.debt;
    initial_restore::qualify(&cluster, &mut status, debt, results.restore.as_ref(), now);
    add_problems(
        &mut status,
        stored.as_ref(),
        results.problems.as_deref(),
        now,
    );
    let is_protected = add_protection(&mut status, input);
    add_security(&mut status, input, results, &shown.step);

    // Derive the Events before summarizing. A summary refers to the conditions, and an Event must not, because it outlives them.
    let before = snapshot.stored_status.as_ref();
    news.extend(events::status_changes(before, &status));
    news.extend(events::problems(before, results.problems()));
    summarize(&mut status, &shown.step);

    let observed_time = status.observed_time.as_ref();
    let is_old =
        observed_time.is_none_or(|at| now.duration_since(at.0).unsigned_abs() > STATUS_AGE_MAX);
    let changed = is_changed(stored.as_ref(), &status);
    // No watch reports that a permission was granted.
    let is_permitted = !snapshot.details.lacks_node_permissions;
    let is_settled =
        !changed && !initial_restore::is_open(&cluster) && is_protected && is_permitted;
    let to_write = (changed || is_old).then(|| {
        status.observed_time = Some(Time(now));
        status.operator = Some(identity.to_owned());
        cluster.status = Some(status.clone());
        cluster
    });
    Some(Update {
        current: status,
        to_write,
        is_settled,
    })
}

fn planned_step(input: Input<'_>, results: &Results) -> Step {
    let unfinished = results.unfinished.clone();
    unfinished.map_or_else(|| input.intent.step.clone(), Step::Wait)
}

/// The outcome of a steady step. A refused object does not fail the step, but keeps the cluster from becoming ready.
fn steady_outcome(problems: &[Problem]) -> Outcome {
    let refused = || {
        problems
            .iter()
            .filter(|problem| problem.kind == ProblemKind::Refused)
    };
    if let Some(problem) = refused().find(|problem| problem.is_permanent) {
        return Outcome::Failed(Stall::refused(&Step::Steady, problem.to_string()));
    }

    refused().next().map_or(Outcome::Applied, |problem| {
        Outcome::Failed(Stall::request_failed(&Step::Steady, problem.to_string()))
    })
}

/// The status for this observation and step. `cluster` has the last written status.
fn render(input: Input<'_>, cluster: &ConsulCluster, step: &Step) -> ConsulClusterStatus {
    let Input {
        snapshot,
        observation,
        intent,
        now,
        ..
    } = input;
    let desired = &observation.desired;
    let mut status =
        operator_plan::status::status(cluster, desired, &observation.observed, step, now);

    // Take these fields from the last written status. Only steps change them, and the observation was made before the step
    // ran.
    let written = cluster.status.as_ref();
    status.bootstrap_server = written.and_then(|status| status.bootstrap_server.clone());
    status.replaced_servers = written.map_or(Vec::new(), |status| status.replaced_servers.clone());

    for member in &mut status.members {
        let number = desired.server_ordinal(&member.name);
        let pod = number.and_then(|number| snapshot.server_pod(number));
        member.pod_uid = pod.and_then(|pod| pod.metadata.uid.clone());
        member.pod = pod.and_then(|pod| pod.metadata.name.clone());

        let answers = snapshot.answers.get(&member.name);
        if answers.is_some_and(|answers| Some(&answers.version) == status.version.as_ref()) {
            let image = pod.and_then(|pod| pod_status::agent_image(pod.spec.as_ref()));
            status.image = image.map(str::to_owned);
        }
    }
    // Omit a surplus server that has only a volume left, because the scale subresource counts pods.
    status.members.retain(|member| {
        let number = desired.server_ordinal(&member.name);
        member.pod.is_some() || number.is_some_and(|number| number < desired.servers)
    });
    let pods = status.members.iter().filter(|member| member.pod.is_some());
    status.servers = i32::try_from(pods.count()).unwrap_or(i32::MAX);
    status.selector = Some(names::pod_selector(&snapshot.name, "server"));

    let warnings = spec_warnings::all(snapshot);
    let failure = if step.reports_failure() {
        None
    } else {
        intent.rollouts.failure()
    };
    for note in out_of_memory(snapshot, now)
        .take(1)
        .chain(failure.map(ToString::to_string))
        .chain(warnings.into_iter().map(|(_, note)| note))
    {
        add_note(&mut status, &note);
        status.message = status.message.map(|text| format!("{text}; {note}"));
    }

    if intent.rollouts.awaits_server_restart()
        && matches!(
            step,
            Step::Stalled(Stall::Overdue { .. } | Stall::WithoutEffect { .. })
        )
    {
        let text = format!(
            "if the spec change is meant to fix this, annotate the cluster with {}=true and delete the pods one at a time",
            names::SKIP_TRIAL
        );
        add_note(&mut status, &text);
        status.message = Some(format!("{step}; {text}"));
    }
    if let Step::Reload { .. } = step {
        let text = "the kubelet updates the mounted files within a minute or two";
        add_note(&mut status, text);
        status.message = Some(format!("{step}; {text}"));
    }

    status.copied.clone_from(&observation.facts.copied);
    if let (Some(wanted), Some(copied)) = (&desired.copies_from, &status.copied)
        && copied.from.as_ref().is_some_and(|source| source != wanted)
    {
        let text =
            "spec.bootstrap.from was changed after its data had been copied, which has no effect";
        add_note(&mut status, text);
    }
    status
}

/// Adds the condition `DeletionProtected`. Returns false if the spec enables deletion protection and its enforcement could not be
/// confirmed.
fn add_protection(status: &mut ConsulClusterStatus, input: Input<'_>) -> bool {
    let snapshot = input.snapshot;
    if !snapshot.cluster.spec.deletion_protection {
        return true;
    }

    let stored = snapshot.stored_status.as_ref();
    let before = stored.map_or(&[][..], |stored| &stored.conditions);
    let found = match snapshot.details.is_protection_enforced {
        Some(is_enforced) => Some(deletion_protected(
            is_enforced,
            before,
            input.now,
            status.observed_generation,
        )),
        None => before
            .iter()
            .find(|old| old.type_ == condition::DELETION_PROTECTED)
            .cloned(),
    };
    if let Some(unmet) = found.as_ref().filter(|found| found.status != "True") {
        status.message = status
            .message
            .take()
            .map(|text| format!("{text}; {}", unmet.message));
    }
    status.conditions.extend(found);
    condition::is_true(&status.conditions, condition::DELETION_PROTECTED)
}

/// Adds the security message to the status and to the condition `Reconciling`.
fn add_security(
    status: &mut ConsulClusterStatus,
    input: Input<'_>,
    results: &Results,
    shown: &Step,
) {
    let upkeep = &input.intent.upkeep;
    let is_blocked = matches!(shown, Step::Stalled(_) | Step::Wait(Waiting::Blocked(_)));
    let messages: Vec<&str> = match (&results.error, &upkeep.if_skipped) {
        (None, _) => [&upkeep.deferred, &results.rebuild, &results.security]
            .into_iter()
            .filter_map(Option::as_deref)
            .collect(),
        (Some(_), Some(waiting)) if is_blocked => vec![waiting],
        (Some(_), _) => return,
    };

    let text: String = messages
        .join("; ")
        .chars()
        .take(MESSAGE_CHARS_MAX)
        .collect();
    if !text.is_empty() {
        add_note(status, &format!("security: {text}"));
    }
    if let Some(security) = &mut status.security {
        security.message = (!text.is_empty()).then_some(text);
    }
}

/// Appends a text to the message of the condition `Reconciling`, and to that of an active `Stalled`, where users look for the
/// remedy.
fn add_note(status: &mut ConsulClusterStatus, text: &str) {
    for found in &mut status.conditions {
        let is_stall = found.type_ == condition::STALLED && found.status == "True";
        if is_stall || found.type_ == condition::RECONCILING {
            found.message = format!("{}; {text}", found.message);
        }
    }
}

/// Whether the status should be written. Changes of log indexes are ignored, or a busy cluster would cause constant writes.
fn is_changed(before: Option<&ConsulClusterStatus>, after: &ConsulClusterStatus) -> bool {
    let comparable = |status: &ConsulClusterStatus| {
        let mut status = status.clone();
        status.last_log_index = None;
        for member in &mut status.members {
            member.last_log_index = None;
        }
        status
    };
    before.map(comparable) != Some(comparable(after))
}
