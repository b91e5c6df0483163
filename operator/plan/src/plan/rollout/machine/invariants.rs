//! What must hold after each transition, as `debug_assert!`s. The rules are those of `docs/reference/guarantees.md`.
//!
//! A stored state may have been edited by hand, so these assertions only concern what a transition has changed.

use super::{Check, Facts, Failure, Progress, Rollout, State, Verdict};

/// Asserts that `rollout` may go on to `next`, which differs from its state.
pub(super) fn assert_transition(rollout: &Rollout, next: &State, facts: &Facts) {
    let state = &rollout.state;
    debug_assert!(
        is_in_table(state, next),
        "the table has no transition from {state:?} to {next:?}"
    );

    match (state, next) {
        (State::Updating(before), State::Updating(after)) => assert_one_turn(before, after, facts),
        (_, State::Updating(after)) => {
            debug_assert_eq!(
                facts.check,
                Check::Passed,
                "rule 22: an update begins only after its check"
            );
            assert_one_turn(&Progress::default(), after, facts);
        }
        (_, State::Idle) => debug_assert!(
            facts
                .members
                .iter()
                .all(|member| facts.has_spec_template(member))
                && !facts.awaits_other_agents,
            "rule 24: an update is complete only when every agent has the template of the spec"
        ),
        (_, State::CheckingRollback { failure }) => assert_verdict(rollout, failure, facts),
        (_, State::RollingBack { .. }) => debug_assert!(
            facts.can_restore_template || !facts.changes_template(),
            "rule 19: no agent goes back to a template that is lost, or that would lose its data"
        ),
        (_, State::Failed { .. }) => debug_assert!(
            facts
                .members
                .iter()
                .all(|member| facts.has_good_revision(member)),
            "rule 22: a rollback is complete only when every agent has the last good revision"
        ),
        (_, State::Checking { .. } | State::Refused { .. } | State::Stuck { .. }) => {}
    }
}

/// Whether the table in [`super`] has this transition. Edits and retries are left out, because they precede all transitions.
fn is_in_table(state: &State, next: &State) -> bool {
    match state {
        State::Checking { .. } | State::Refused { .. } => {
            matches!(next, State::Refused { .. } | State::Updating(_))
        }
        State::Updating(_) => matches!(
            next,
            State::Updating(_) | State::Idle | State::CheckingRollback { .. }
        ),
        State::CheckingRollback { .. } | State::Stuck { .. } => {
            matches!(next, State::RollingBack { .. } | State::Stuck { .. })
        }
        State::RollingBack { .. } => matches!(next, State::Failed { .. }),
        State::Idle | State::Failed { .. } => false,
    }
}

/// Asserts that the change reaches one agent at a time.
fn assert_one_turn(before: &Progress, after: &Progress, facts: &Facts) {
    debug_assert!(
        facts.members.iter().all(|member| {
            let name = member.name.as_str();
            !after.has_reached(name) || before.has_reached(name) || after.agent() == Some(name)
        }),
        "rule 22: an agent gets the change only by a turn: {before:?}, then {after:?}"
    );
    debug_assert!(
        before
            .agent()
            .and_then(|agent| facts.member(agent))
            .is_none_or(
                |member| after.has_reached(&member.name) || !facts.has_spec_template(member)
            ),
        "rule 22: an agent that has the change keeps its turn until it passes: {before:?}, then {after:?}"
    );
}

/// Asserts that a new failure has evidence, and is retried unless a person is needed.
fn assert_verdict(rollout: &Rollout, failure: &Failure, facts: &Facts) {
    debug_assert!(
        facts
            .member(&failure.agent)
            .is_some_and(|member| facts.has_spec_template(member)),
        "rule 24: only an agent with the template of the spec can fail a change: {failure:?}"
    );
    debug_assert_eq!(
        failure.retry_at.is_some(),
        failure.verdict != Verdict::Broken && rollout.has_retries_left(facts),
        "rule 24: a change is retried unless it is broken or has no retry left: {failure:?}"
    );
    debug_assert!(
        failure.verdict != Verdict::Postponed || failure.retry_at.is_some(),
        "rule 25: a change that waits for a person is `Stalled`, not postponed: {failure:?}"
    );
}
