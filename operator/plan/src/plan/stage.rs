//! A stage of the planner returns its step, or says why it has none.

use super::Step;

/// The step of a stage, or why the stage does not act.
pub(crate) type Decision = Result<Step, Skip>;

/// Why a stage does not act. The text is static, so it costs a reconcile nothing.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Skip(pub(crate) &'static str);

/// The reason of every stage that needs a leader.
pub(crate) const NO_LEADER: Skip = Skip("there is no leader");

/// A stage that did not determine the step of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Skipped {
    /// Name of the stage.
    pub stage: &'static str,
    /// Why it did not act.
    pub reason: &'static str,
}

/// A step, and the name of the stage that chose it.
pub(super) struct Choice {
    pub(super) stage: &'static str,
    pub(super) step: Step,
}

/// Runs the stages in order until one has a step, and passes the reason of each earlier stage to `on_skip`.
pub(super) fn first_step<S>(
    stages: &[(&'static str, impl Fn(&S) -> Decision)],
    state: &S,
    on_skip: &mut dyn FnMut(Skipped),
) -> Option<Choice> {
    for &(stage, ref decide) in stages {
        match decide(state) {
            Ok(step) => return Some(Choice { stage, step }),
            Err(Skip(reason)) => on_skip(Skipped { stage, reason }),
        }
    }
    None
}
