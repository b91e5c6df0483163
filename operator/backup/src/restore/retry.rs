//! When a restore that has changed nothing is tried again.
//!
//! A cluster that serves keeps collecting data that the restore would replace. So the attempts end after the restore's time
//! limit, and only an edit of the spec starts them again. A cluster that owes the restore has nothing to lose.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::SignedDuration;

use super::Input;
use crate::{Summary, stalled};
use operator_api::crd::{ConsulRestoreStatus, RestoreRetry};

pub(super) const NOT_RESTORED: &str = "NotRestored";

/// Delay after the first failure. It doubles with each further one, because every attempt starts a pod.
const DELAY_MIN: SignedDuration = SignedDuration::from_secs(10);
const DELAY_MAX: SignedDuration = SignedDuration::from_mins(5);

/// The failed attempts for the current spec.
pub(super) fn current<'a>(
    input: &Input<'_>,
    status: &'a ConsulRestoreStatus,
) -> Option<&'a RestoreRetry> {
    let generation = input.restore.metadata.generation.unwrap_or_default();
    status
        .retry
        .as_ref()
        .filter(|retry| retry.generation == generation)
}

/// Fails while no attempt may start.
pub(super) fn check_due(input: &Input<'_>, status: &ConsulRestoreStatus) -> Result<(), Summary> {
    let Some(retry) = current(input, status) else {
        return Ok(());
    };
    let limit = SignedDuration::from_secs(input.restore.spec.time_limit_seconds);
    if input.now.duration_since(retry.since.0) > limit && !input.is_owed() {
        let text = format!(
            "nothing was restored: {}; the attempts have ended, because the cluster has newer data by now: to replace that data, correct the source or raise timeLimitSeconds",
            retry.error
        );
        return Err(stalled(NOT_RESTORED, text));
    }
    if input.now < retry.next_time.0 {
        return Err(waiting(retry));
    }
    Ok(())
}

/// Records a problem that keeps the Job from being created. It starts the time limit, but is checked again without a delay.
pub(super) fn note_obstacle(
    input: &Input<'_>,
    status: &mut ConsulRestoreStatus,
    obstacle: Summary,
) -> Summary {
    // A restore may be created before its cluster, and the attempts belong to one cluster.
    if input.cluster.is_some() {
        record(input, status, &obstacle.message);
    }
    obstacle
}

/// Records that the Job with this UID has changed nothing, which allows another Job.
pub(super) fn note_failure(
    input: &Input<'_>,
    status: &mut ConsulRestoreStatus,
    uid: String,
    error: &str,
) -> Summary {
    status.job_uid = None;
    status.start_time = None;

    let retry = record(input, status, error);
    let delay = DELAY_MIN.saturating_mul(2_i32.saturating_pow(retry.failures.unsigned_abs()));
    retry.next_time = Time(input.now + delay.min(DELAY_MAX));
    retry.failures = retry.failures.saturating_add(1);
    retry.job_uid = Some(uid);
    waiting(retry)
}

fn record<'a>(
    input: &Input<'_>,
    status: &'a mut ConsulRestoreStatus,
    error: &str,
) -> &'a mut RestoreRetry {
    let first = || RestoreRetry {
        generation: input.restore.metadata.generation.unwrap_or_default(),
        failures: 0,
        since: Time(input.now),
        next_time: Time(input.now),
        error: String::new(),
        // The Job of an earlier spec may still exist.
        job_uid: status
            .retry
            .as_ref()
            .and_then(|retry| retry.job_uid.clone()),
    };
    let mut retry = current(input, status).cloned().unwrap_or_else(first);
    error.clone_into(&mut retry.error);
    status.retry.insert(retry)
}

fn waiting(retry: &RestoreRetry) -> Summary {
    let next = retry.next_time.0.strftime("%Y-%m-%dT%H:%M:%SZ");
    let text = format!(
        "nothing was restored: {}; check the source and the Secrets that it names; next attempt at {next}",
        retry.error
    );
    stalled(NOT_RESTORED, text)
}
