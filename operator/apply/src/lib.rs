//! The fourth stage of a cluster's reconcile: sends the requests of a [`Plan`], and returns their [`Outcome`].
//!
//! This crate makes no decision about the cluster. It depends on no crate that defines the spec or an observation, so it cannot
//! name either. It only follows the order of the plan, and stops where a write or one of its preconditions fails.
//!
//! May use `operator-kube` and `agent-client`.

mod agents;
mod managed_fields;
mod objects;
mod outcome;
mod plan;
mod pods;
mod writer;

use operator_kube::{Error, Shared};

pub use outcome::{Failure, Outcome};
pub use plan::{Call, Manifest, Plan, Stop, Task, Write};
use writer::Writer;

/// Carries out a plan. Repeating any part of it is safe, and the next observation shows the result.
pub async fn apply<P>(plan: Plan<P>, client: &Shared) -> Outcome<P> {
    let mut writer = Writer::new(client, &plan.owner);
    let mut outcome = Outcome::default();

    if apply_objects(plan.objects, &mut writer, &mut outcome).await {
        let step = run(plan.step, &mut writer, &mut outcome).await;
        if step.is_ok() {
            run_all(plan.upkeep, &mut writer, &mut outcome).await;
        }
        outcome.step = Some(step);
    }
    run_all(plan.optional, &mut writer, &mut outcome).await;

    outcome.cluster = writer.cluster;
    outcome
}

/// Applies one group of objects after the other. Returns whether each object was either applied or refused for good.
async fn apply_objects<P>(
    groups: Vec<Vec<Task<P>>>,
    writer: &mut Writer<'_>,
    outcome: &mut Outcome<P>,
) -> bool {
    for group in groups {
        run_all(group, writer, outcome).await;
        if outcome
            .failures
            .iter()
            .any(|failure| failure.problem().is_none())
        {
            return false;
        }
    }
    true
}

/// Runs independent tasks. A failure only ends the list if no other request can succeed either.
async fn run_all<P>(tasks: Vec<Task<P>>, writer: &mut Writer<'_>, outcome: &mut Outcome<P>) {
    for task in tasks {
        let Err(failure) = run(task, writer, outcome).await else {
            continue;
        };
        let affects_all = failure.error.affects_all_requests();
        outcome.failures.push(failure);
        if affects_all {
            return;
        }
    }
}

/// Runs a task, or its replacement if the API server refuses it.
async fn run<P>(
    mut task: Task<P>,
    writer: &mut Writer<'_>,
    outcome: &mut Outcome<P>,
) -> Result<(), Failure<P>> {
    loop {
        if let Some(problem) = outcome.problem_blocking(task.needs) {
            return Err(Failure {
                purpose: task.purpose,
                error: Error::from(problem.clone()),
                response: None,
            });
        }

        let Err((error, response)) = Box::pin(writer.send_all(task.writes)).await else {
            return Ok(());
        };
        let failure = Failure {
            purpose: task.purpose,
            error,
            response,
        };
        match task.if_refused {
            Some(replacement) if failure.problem().is_some() => {
                outcome.replaced.push(failure);
                task = *replacement;
            }
            _ => return Err(failure),
        }
    }
}
