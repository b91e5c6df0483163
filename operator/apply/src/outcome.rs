//! The result of applying a plan.

use kube::api::DynamicObject;

use operator_kube::{Blocks, Error, Problem};

/// What became of the tasks of a [`Plan`](crate::Plan).
#[derive(Debug)]
pub struct Outcome<P> {
    /// The result of the step. `None` if it was not attempted, because of a transient error with one of the objects.
    pub step: Option<Result<(), Failure<P>>>,
    /// The other tasks that failed, in order.
    pub failures: Vec<Failure<P>>,
    /// The refused tasks whose [replacement](crate::Task::if_refused) ran instead.
    pub replaced: Vec<Failure<P>>,
    /// The ConsulCluster as the API server stored it, if the plan wrote its status.
    pub cluster: Option<DynamicObject>,
}

/// A task that failed.
#[derive(Debug)]
pub struct Failure<P> {
    /// The [purpose](crate::Task::purpose) of the task.
    pub purpose: P,
    /// The error. A lasting refusal of an object is [`Error::Impossible`].
    pub error: Error,
    /// The API server's own message, if it rejected a request.
    pub response: Option<String>,
}

impl<P> Default for Outcome<P> {
    fn default() -> Self {
        Outcome {
            step: None,
            failures: Vec::new(),
            replaced: Vec::new(),
            cluster: None,
        }
    }
}

impl<P> Outcome<P> {
    /// The first problem so far that blocks any of these agents.
    pub(crate) fn problem_blocking(&self, agents: Blocks) -> Option<&Problem> {
        let mut problems = self.failures.iter().filter_map(Failure::problem);
        problems.find(|problem| {
            (agents.servers() && problem.blocks.servers())
                || (agents.clients() && problem.blocks.clients())
        })
    }
}

impl<P> Failure<P> {
    /// The problem, if the task will fail again until the user changes something.
    pub fn problem(&self) -> Option<&Problem> {
        match &self.error {
            Error::Impossible(problem) => Some(problem),
            _ => None,
        }
    }
}
