//! The last stage of a reconcile: derives the status, the Events and the next reconcile from a plan and its outcome. Pure.

mod events;
mod memory;
mod results;
mod spec_warnings;
mod status;

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;

use crate::Error;
use crate::events::ClusterEvent;
use crate::observe::Observation;
use crate::plan::{Intent, Purpose, RelabelState};
use crate::snapshot::Snapshot;
pub(crate) use memory::{AppliedSupport, Memory, Recall, RefusedStep};
use operator_api::crd::{ConsulCluster, ConsulClusterStatus};
use operator_apply::Outcome;
use operator_plan::plan::{STEPS_PER_OBSERVATION_MAX, Step, after_refusal};
use operator_runtime::requeue;
use results::Results;

/// What the operator publishes and remembers after a plan was applied.
pub(crate) struct Report {
    pub events: Vec<ClusterEvent>,
    pub log: Vec<LogLine>,
    /// The current status. `None` if it is unknown.
    pub status: Option<ConsulClusterStatus>,
    /// The resource with that status, if the stored status is outdated.
    pub update: Option<ConsulCluster>,
    /// The supporting objects, if the plan has compared them with the spec and applied them.
    pub support: Option<AppliedSupport>,
    pub relabeled: Option<RelabelState>,
    pub next: Next,
}

/// A message for the operator's log.
#[derive(Clone)]
pub(crate) enum LogLine {
    Debug(String),
    Info(String),
    Warning(String),
}

/// What follows a report.
pub(crate) enum Next {
    /// Plan again at once, because another step can replace the refused one.
    Replan(Box<RefusedStep>),
    /// Reconcile again after a delay.
    Requeue {
        step: Step,
        delay: Duration,
        /// Whether nothing is left to do, so that a quick check can replace the next reconciles.
        is_at_rest: bool,
    },
    /// The reconcile has failed. See [`failure`].
    Retry(Error),
}

/// The inputs of a report, apart from the outcome.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    pub snapshot: &'a Snapshot,
    pub observation: &'a Observation,
    pub intent: &'a Intent,
    /// Name of this operator's pod.
    pub identity: &'a str,
    /// The time after the plan was applied.
    pub now: Timestamp,
}

/// Reports on a plan. `memory` only affects deadlines, delays and which Events are repeated.
pub(crate) fn report(input: Input<'_>, outcome: Outcome<Purpose>, memory: &mut Memory) -> Report {
    let results = Results::new(input, outcome);
    let mut events = events::of_plan(input, &results, memory);
    let mut log = results.log(input.intent);
    if let Some(event) = events::second_operator(input, memory) {
        log.push(LogLine::Warning(event.note.clone()));
        events.extend(memory.once(event));
    }

    let mut status = None;
    let (support, relabeled) = (results.support.clone(), results.relabeled.clone());
    let next = match refused_step(input, &results, memory) {
        Some(refused) => Next::Replan(Box::new(refused)),
        None => {
            let shown = status::shown_step(input, &results, memory);
            status = status::update(input, &results, &shown, memory, &mut events);
            let is_settled = status.as_ref().is_some_and(|status| status.is_settled);
            next(input.intent, results, &shown.step, is_settled, memory)
        }
    };

    let (status, update) = status
        .map(|status| (status.current, status.to_write))
        .unzip();
    Report {
        events,
        log,
        status,
        update: update.flatten(),
        support,
        relabeled,
        next,
    }
}

/// The Event for a reconcile that failed in any stage, and the delay before the next attempt.
pub(crate) fn failure(error: &Error, memory: &mut Memory) -> (Vec<ClusterEvent>, Duration) {
    let failures = memory.failed();
    let mut events = Vec::new();
    // An object that cannot be applied is reported by a separate Event.
    if !matches!(error, Error::Impossible(_)) && error.is_reported(failures) {
        events.extend(memory.once(crate::events::warning("Failed", error.to_string())));
    }

    let delay = if error.is_passing() {
        requeue::passing(failures)
    } else {
        requeue::failed(failures)
    };
    (events, delay)
}

/// The step, if it was refused and the planner has another step for that case.
fn refused_step(input: Input<'_>, results: &Results, memory: &Memory) -> Option<RefusedStep> {
    if input.snapshot.recall.refused.len() + 1 >= STEPS_PER_OBSERVATION_MAX {
        return None;
    }
    let step = &input.intent.step;
    let error = results.error.as_ref()?;
    let refusal = error.for_planner(memory.failures)?;
    after_refusal(&input.observation.observed, step, &refusal)?;

    let problem = match (step, error) {
        // The next step either applies the spec in another way, or reports why it cannot be applied.
        (
            Step::Resize { .. }
            | Step::CheckImage { .. }
            | Step::CheckConfig { .. }
            | Step::CheckRollback { .. },
            _,
        ) => None,
        (_, Error::Impossible(problem)) => Some((**problem).clone()),
        _ => None,
    };
    Some(RefusedStep {
        step: step.clone(),
        refusal,
        problem,
    })
}

fn next(
    intent: &Intent,
    results: Results,
    shown: &Step,
    is_settled: bool,
    memory: &mut Memory,
) -> Next {
    let has_problems = !results.problems().is_empty();
    if let Some(error) = results.error.or(results.optional_error) {
        return Next::Retry(error);
    }

    // The delay depends on the planned step, unless the status shows a stall. So a steady cluster whose status shows a wait keeps
    // the steady interval, which is enough because watches report the node agents' progress.
    let step = &intent.step;
    let paced = if matches!(shown, Step::Stalled(_)) {
        shown
    } else {
        step
    };
    let repeats = memory.succeeded(step);
    let mut delay = results
        .requeue_after
        .unwrap_or_else(|| requeue::after(paced, repeats));
    if intent.rollouts.is_updating() {
        delay = requeue::in_trial(delay);
    }
    if has_problems {
        delay = requeue::with_problems(delay);
    }

    // Keep polling while a rollout is unfinished. A node agent is skipped once its node has been unresponsive for long enough, and
    // no watch event marks that moment.
    let is_finished = *step == Step::Steady && results.unfinished.is_none();
    Next::Requeue {
        step: step.clone(),
        delay,
        is_at_rest: is_finished && is_settled && !has_problems && results.requeue_after.is_none(),
    }
}
