//! Handles `spec.restoreFrom`: creates a ConsulRestore and reflects its progress in the cluster's
//! status. Pure.

use k8s_openapi::jiff::Timestamp;

use super::data_copy;
use super::job::short;
use operator_api::crd::{
    ConsulCluster, ConsulClusterStatus, ConsulRestore, ConsulRestoreSpec, JobPhase, RestoreSource,
    Restored, condition,
};

/// Whether the spec has a restore that is not complete.
pub fn is_open(cluster: &ConsulCluster) -> bool {
    let ended = recorded(cluster).is_some_and(|restored| restored.phase.is_final());
    cluster.spec.restore_from.is_some() && !ended
}

/// The spec's restore source, as long as the cluster lacks its data. This includes the time after a failed restore.
pub(crate) fn missing_source(cluster: &ConsulCluster) -> Option<&RestoreSource> {
    let is_done = recorded(cluster).is_some_and(|restored| restored.phase == JobPhase::Completed);
    if is_done {
        return None;
    }
    cluster.spec.restore_from.as_ref()
}

fn recorded(cluster: &ConsulCluster) -> Option<&Restored> {
    cluster.status.as_ref()?.restored.as_ref()
}

/// Name of the ConsulRestore. It contains a part of the UID, because a later cluster can have the
/// same name.
pub fn name(cluster: &ConsulCluster) -> String {
    let own = cluster.metadata.name.as_deref().unwrap_or_default();
    let uid = cluster.metadata.uid.as_deref().unwrap_or_default();
    format!("{own}-initial-{}", short(uid))
}

/// The ConsulRestore to create, and the new status.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    /// The ConsulRestore to create, if it does not exist.
    pub make: Option<ConsulRestore>,
    /// Progress for the status.
    pub restored: Restored,
    /// Whether the ConsulRestore needs an administrator.
    pub is_stalled: bool,
}

impl Decision {
    /// The restore cannot start for this reason. The cluster waits for it, and does not become ready without its data.
    pub fn pending(reason: String) -> Self {
        Decision {
            make: None,
            restored: Restored {
                phase: JobPhase::Pending,
                by: None,
                message: Some(reason),
            },
            is_stalled: false,
        }
    }
}

/// Decides the next action. `status` is the cluster status that is about to be written.
pub fn decide(
    cluster: &ConsulCluster,
    status: &ConsulClusterStatus,
    found: Option<&ConsulRestore>,
) -> Decision {
    let name = name(cluster);
    let only = |phase, by, message: Option<&str>| {
        let message = message.map(str::to_owned);
        Decision {
            make: None,
            restored: Restored { phase, by, message },
            is_stalled: false,
        }
    };

    if let Some(found) = found {
        let summary = found.status.clone().unwrap_or_default();
        return Decision {
            is_stalled: condition::is_true(&summary.conditions, condition::STALLED),
            ..only(summary.phase, Some(name), summary.message.as_deref())
        };
    }
    if recorded(cluster).is_some_and(|before| before.by.is_some()) {
        // The ConsulRestore was created earlier and has been deleted.
        let message = "the ConsulRestore was deleted before it completed";
        return only(JobPhase::Failed, Some(name), Some(message));
    }
    if let Some(skipped) = data_copy::skipped(Some(status)) {
        // The servers had data from an earlier resource, which is not overwritten.
        return only(skipped.phase, None, skipped.message.as_deref());
    }
    if !condition::is_true(&status.conditions, condition::BOOTSTRAPPED) {
        return only(JobPhase::Pending, None, Some("waiting for the bootstrap"));
    }

    let own = cluster.metadata.name.as_deref().unwrap_or_default();
    let restore = |source| ConsulRestore {
        metadata: cluster.child_metadata(&name),
        spec: ConsulRestoreSpec::new(own, source),
        status: None,
    };
    Decision {
        make: cluster.spec.restore_from.clone().map(restore),
        ..only(JobPhase::Pending, None, Some("created the ConsulRestore"))
    }
}

/// Keeps the cluster from being `Ready` until the restore is complete. Removing `restoreFrom` from the spec accepts the cluster
/// as it is. `is_stalled` comes from the [`Decision`].
pub fn qualify(
    cluster: &ConsulCluster,
    status: &mut ConsulClusterStatus,
    is_stalled: bool,
    now: Timestamp,
) {
    let (Some(restored), true) = (&status.restored, cluster.spec.restore_from.is_some()) else {
        return;
    };

    let (reason, stalled) = match restored.phase {
        JobPhase::Completed => return,
        JobPhase::Failed => ("RestoreFailed", true),
        JobPhase::Pending | JobPhase::Running if is_stalled => ("RestoreFailed", true),
        JobPhase::Pending | JobPhase::Running => ("Restoring", false),
    };
    let why = restored.message.clone().unwrap_or_default();
    let mut text = format!("spec.restoreFrom: {why}");
    if restored.phase == JobPhase::Failed {
        text.push_str(
            "; remove the field to continue without the snapshot, and create a ConsulRestore to try again",
        );
    }

    let before = cluster.status.as_ref();
    let before = before.map(|status| status.conditions.as_slice());
    let before = before.unwrap_or_default();
    let mut set = |name: &str, value: &str, from: &str| {
        let mut all = status.conditions.iter_mut();
        let Some(found) = all.find(|c| c.type_ == name && c.status == from) else {
            return;
        };
        found.status = value.to_owned();
        found.reason = reason.to_owned();
        found.message.clone_from(&text);
        found.last_transition_time = condition::transition_time(before, name, value, now);
    };

    set(condition::READY, "False", "True");
    if stalled {
        set(condition::STALLED, "True", "False")
    } else {
        set(condition::RECONCILING, "True", "False")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn with_stalled(status: &str) -> Value {
        json!({"phase": "Pending", "conditions": [{"type": "Stalled", "status": status, "reason": "Any",
            "message": "", "lastTransitionTime": Timestamp::UNIX_EPOCH}]})
    }

    #[test]
    fn a_stalled_restore_stalls_the_cluster() {
        let source = json!({"snapshot": "nightly"});
        let cluster = from_value(json!({"metadata": {}, "spec": {"restoreFrom": source}})).unwrap();
        let spec = json!({"cluster": "demo", "source": source});

        for stalled in ["True", "False"] {
            let restore = json!({"metadata": {}, "spec": spec, "status": with_stalled(stalled)});
            let conditions = &with_stalled("False")["conditions"];
            let mut status = from_value(json!({"conditions": conditions})).unwrap();

            let decision = decide(&cluster, &status, Some(&from_value(restore).unwrap()));
            status.restored = Some(decision.restored);
            qualify(
                &cluster,
                &mut status,
                decision.is_stalled,
                Timestamp::UNIX_EPOCH,
            );
            assert_eq!(status.conditions[0].status, stalled);
        }
    }
}
