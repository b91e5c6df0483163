//! Handles `spec.restoreFrom`. Pure.
//!
//! A cluster that is created with the field owes a restore until one has completed, or a person has skipped it. Applications
//! cannot reach the cluster meanwhile, so the restore can be repeated as often as necessary.

mod attempt;
mod debt;
mod status;

use super::job::short;
use operator_api::crd::{ConsulCluster, JobPhase, RestoreSource, Restored};

pub use attempt::{Action, Attempts, Decision, Input, decide};
pub use debt::{Debt, MARK, OWED, REUSED, SKIPPED, is_marked_owed};
pub use status::qualify;

/// Whether the cluster waits for its restore, according to its spec and status.
pub fn is_open(cluster: &ConsulCluster) -> bool {
    match recorded(cluster) {
        Some(restored) => !restored.phase.is_final(),
        None => cluster.spec.restore_from.is_some(),
    }
}

/// Name of the ConsulRestore. It contains a part of the UID, because a later cluster can have the same name. All attempts have
/// this name, so that only one exists at a time.
pub fn name(cluster: &ConsulCluster) -> String {
    format!("{}{}", name_prefix(cluster), short_uid(cluster))
}

/// The spec's restore source, as long as the cluster lacks its data. This includes the time after a failed restore.
pub(crate) fn missing_source(cluster: &ConsulCluster) -> Option<&RestoreSource> {
    let is_done = recorded(cluster).is_some_and(|restored| restored.phase == JobPhase::Completed);
    if is_done {
        return None;
    }
    cluster.spec.restore_from.as_ref()
}

fn name_prefix(cluster: &ConsulCluster) -> String {
    let own = cluster.metadata.name.as_deref().unwrap_or_default();
    format!("{own}-initial-")
}

fn short_uid(cluster: &ConsulCluster) -> &str {
    short(cluster.metadata.uid.as_deref().unwrap_or_default())
}

fn recorded(cluster: &ConsulCluster) -> Option<&Restored> {
    cluster.status.as_ref()?.restored.as_ref()
}
