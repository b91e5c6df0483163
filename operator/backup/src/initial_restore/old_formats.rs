//! Reads the status of an initial restore that release 0.7.0 has begun.
//!
//! That release records no debt, neither on the claims nor in a condition, and takes the removal of `spec.restoreFrom` as the end
//! of the restore.

use super::Debt;
use super::status::FAILED;
use operator_api::crd::{ConsulCluster, condition};

/// The debt of a formed cluster that has no record of one. None unless the status shows a restore in progress.
pub(super) fn unrecorded_debt(cluster: &ConsulCluster) -> Option<Debt> {
    let status = cluster.status.as_ref()?;
    let is_restoring = status.bootstrap_server.is_some()
        && super::recorded(cluster).is_some()
        && cluster.spec.restore_from.is_some();
    if !is_restoring {
        return None;
    }

    // That release lets applications in once the restore is stalled.
    let is_stalled = status
        .condition(condition::STALLED)
        .is_some_and(|stalled| stalled.status == "True" && stalled.reason == FAILED);
    Some(if is_stalled {
        Debt::Abandoned
    } else {
        Debt::Owed
    })
}
