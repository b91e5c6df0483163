//! Delays before the next reconciliation. Pure, except for [`jitter`], which the controllers apply last.

use std::time::Duration;

use rand::RngExt as _;

use operator_plan::plan::{Step, Waiting};

/// Delay after a step, whose result is usually visible immediately.
const AFTER_STEP: Duration = Duration::from_millis(50);
/// Initial delay while waiting for agents. They do not report changes, and every delay adds to the
/// time until a cluster is ready.
const WAIT_MIN: Duration = Duration::from_millis(150);
/// Maximum delay while waiting for agents.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Delay while an agent is in a rollout trial. Watches report changes of its pod.
const TRIAL: Duration = Duration::from_secs(1);

/// Delay for a steady or hibernated cluster. Watches report most problems earlier, through the readiness probes.
const STEADY: Duration = Duration::from_secs(60);
/// Delay while the cluster is stalled, paused or waiting to retry a change, or an object cannot be applied.
const IDLE: Duration = Duration::from_secs(20);
/// First and maximum delay after an error.
const FAILED: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(60));
/// First and maximum delay after a transient error.
const PASSING: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// First and maximum delay after a watch error. The values allow two attempts within 5 s. Two are needed because an API server
/// that has just started refuses the first attempt while it fills its cache.
const WATCH: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(1500));

/// Changes the delay by up to a quarter, so that clusters that failed together are not retried
/// together.
pub fn jitter(delay: Duration) -> Duration {
    delay.mul_f64(rand::rng().random_range(0.75..1.25))
}

fn grow((first, most): (Duration, Duration), times: u32) -> Duration {
    agent_env::doubled(first, most, times)
}

/// Delay after the nth consecutive error, counted from 0.
pub fn failed(times: u32) -> Duration {
    grow(FAILED, times)
}

/// Delay after the nth consecutive transient error, counted from 0.
pub fn passing(times: u32) -> Duration {
    grow(PASSING, times)
}

/// Delay after the nth consecutive error of a watch, counted from 0.
pub(crate) fn watch(times: u32) -> Duration {
    jitter(grow(WATCH, times))
}

/// Delay after a step that was planned for the nth time in a row, counted from 0.
pub fn after(step: &Step, same: u32) -> Duration {
    match step {
        Step::Steady | Step::Hibernated { .. } => STEADY,
        Step::Stalled(_)
        | Step::Wait(Waiting::Paused | Waiting::PausedBefore(_) | Waiting::Retry(_)) => IDLE,
        // The cluster is blocked on Kubernetes. A long delay is enough, because watches report most of the changes that unblock
        // it.
        Step::Wait(Waiting::Blocked(_)) => WAIT_MAX,
        Step::Wait(Waiting::Trial { .. }) if same < 200 => TRIAL,
        // Short delays for half a minute, then longer ones.
        Step::Wait(_) => match same.checked_sub(200) {
            None => WAIT_MIN,
            Some(more) => (WAIT_MIN + WAIT_MIN.saturating_mul(more)).min(WAIT_MAX),
        },
        // If the same step is planned again, the last attempt had no effect, so back off.
        _ => (AFTER_STEP * 2_u32.saturating_pow(same.min(7))).min(WAIT_MAX),
    }
}

/// Caps the delay during a rollout trial, because no watch reports a deadline or an unresponsive server.
pub fn in_trial(delay: Duration) -> Duration {
    delay.min(WAIT_MAX)
}

/// Caps the delay while an object cannot be applied, because no watch reports when the cause is resolved.
pub fn with_problems(delay: Duration) -> Duration {
    delay.min(IDLE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_after_failures_are_bounded() {
        for times in [0, 1, 5, 50, u32::MAX] {
            let delay = failed(times);
            assert!(
                delay >= FAILED.0.mul_f64(0.7) && delay <= FAILED.1.mul_f64(1.3),
                "{times}: {delay:?}"
            );
        }
        assert!(failed(6) > failed(0));
        assert!(passing(9) <= PASSING.1.mul_f64(1.3));
    }

    #[test]
    fn requeue_delay_grows_when_the_same_step_repeats() {
        let join = Step::Join {
            agent: "b".into(),
            to: "a".into(),
            address: "10.0.0.1".into(),
        };
        assert_eq!(after(&join, 0), AFTER_STEP);
        assert!(after(&join, 7) > Duration::from_secs(5) - Duration::from_millis(1));
    }

    #[test]
    fn requeue_delay_while_waiting_starts_below_a_second_and_is_capped() {
        let wait = Step::Wait(Waiting::Leader);
        assert!(
            after(&wait, 0) < Duration::from_secs(1) && after(&wait, 199) < Duration::from_secs(1)
        );
        assert!(after(&wait, 10_000) <= WAIT_MAX.mul_f64(1.3));
    }
}
