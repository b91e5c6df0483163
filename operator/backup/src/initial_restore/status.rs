//! Shows the restore in the cluster's status.

use k8s_openapi::jiff::Timestamp;

use super::{Debt, Decision};
use operator_api::crd::{ConsulCluster, ConsulClusterStatus, JobPhase, condition};

/// Reason of the conditions while the restore needs nobody.
const RESTORING: &str = "Restoring";
/// Reason of the conditions while the restore fails.
pub(super) const FAILED: &str = "RestoreFailed";

/// Adds the progress of the restore to `status`, and keeps the cluster from being `Ready` without its data. `cluster` has the
/// previous status.
pub fn qualify(
    cluster: &ConsulCluster,
    status: &mut ConsulClusterStatus,
    debt: &Debt,
    decision: Option<&Decision>,
    now: Timestamp,
) {
    if let Some(decision) = decision {
        status.restored = Some(decision.restored.clone());
    }
    let Some(restored) = &status.restored else {
        return;
    };

    let lacks_data = restored.phase != JobPhase::Completed && cluster.spec.restore_from.is_some();
    if !lacks_data && !debt.closes_cluster() {
        return;
    }

    let message = restored.message.as_deref().unwrap_or_default();
    let mut text = format!("spec.restoreFrom: {message}");
    let mut stall = decision.and_then(|decision| decision.stall);
    // An earlier release or `operator local` gave the restore up. Applications may have written since, so it is not repeated.
    if restored.phase == JobPhase::Failed {
        text.push_str(
            "; restore the snapshot into the running cluster if you need it, and remove the field",
        );
        stall = Some(FAILED);
    }
    let reason = stall.unwrap_or(RESTORING);

    let before = cluster.status.as_ref();
    let before = before.map_or(&[][..], |status| &status.conditions);
    let mut set = |name: &str, value: &str, from: &str| {
        let mut all = status.conditions.iter_mut();
        let Some(found) = all.find(|found| found.type_ == name && found.status == from) else {
            return false;
        };
        found.status = value.to_owned();
        found.reason = reason.to_owned();
        found.message.clone_from(&text);
        found.last_transition_time = condition::transition_time(before, name, value, now);
        true
    };

    let activity = match stall {
        Some(_) => condition::STALLED,
        None => condition::RECONCILING,
    };
    set(activity, "True", "False");
    if set(condition::READY, "False", "True") {
        status.message = Some(text);
    }

    if matches!(debt, Debt::Owed | Debt::Settling(_)) {
        status.conditions.extend(condition::with_reason(
            [(condition::RESTORE_OWED, true)],
            reason,
            "applications cannot reach the cluster until its data is restored",
            before,
            status.observed_generation,
            now,
        ));
    }
}
