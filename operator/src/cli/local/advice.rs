//! Rewords the planner's Kubernetes-specific messages in terms of processes and files. Does no I/O.

use operator_api::crd::ConsulClusterStatus;
use operator_api::names;
use operator_plan::plan::rollout::Failure;
use operator_plan::plan::{Stall, Step, Waiting};

/// The text of a step.
pub(super) fn step(step: &Step) -> String {
    match step {
        Step::Stalled(cause) => format!("stalled: {}", stall(cause)),
        Step::Wait(Waiting::Retry(failure)) => format!("wait: {}", retry(failure)),
        other => other.to_string(),
    }
}

/// Describes why the cluster is stalled and what the user should do.
pub(super) fn stall(stall: &Stall) -> String {
    match stall {
        Stall::RolledBack(failure) => {
            format!("{failure}; it was rolled back; {}", next_try(failure))
        }
        Stall::NotRolledBack { failure, .. } => format!(
            "{failure}; the rollout was stopped, but cannot be rolled back; {}",
            next_try(failure)
        ),
        Stall::DataLost { cluster } => format!(
            "cluster {cluster} exists, but no server holds any of its data; the operator never bootstraps a second cluster: \
             restore the data directories, or delete the cluster with `operator local destroy`"
        ),
        Stall::DataBeyondSpec { servers, count } => format!(
            "the servers within spec.servers have lost their data, and there is no leader; {} still have data, but may \
             have left before the last writes, so they are not started automatically: restore the lost data \
             directories, set spec.servers to {count}, or start a new cluster from a snapshot",
            servers.join(", ")
        ),
        other => other.to_string(),
    }
}

/// The message shown while a failed change waits to be retried.
pub(super) fn retry(failure: &Failure) -> String {
    format!(
        "{failure}; the change may not be the cause; {}",
        next_try(failure)
    )
}

fn next_try(failure: &Failure) -> String {
    let options = match failure.retry_at {
        Some(at) => format!("the change is tried again at {at:.0}, or when you give"),
        None => "correct the cluster's file, or try again by giving".to_owned(),
    };
    format!("{options} the annotation {} a new value", names::RETRY)
}

/// Rewrites the messages in a status: the planner's Kubernetes wording of `step` is replaced by the wording for local processes.
pub(super) fn reword(status: &mut ConsulClusterStatus, step: &Step) {
    let (planned, local) = match step {
        Step::Stalled(cause) => (cause.to_string(), stall(cause)),
        Step::Wait(waiting @ Waiting::Retry(failure)) => (waiting.to_string(), retry(failure)),
        _ => return,
    };
    let conditions = status.conditions.iter_mut().map(|found| &mut found.message);
    for message in conditions.chain(&mut status.message) {
        *message = message.replace(&planned, &local);
    }
}
