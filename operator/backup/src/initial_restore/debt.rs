//! Determines whether a cluster owes its restore.
//!
//! The debt is recorded twice: in the annotation [`MARK`] of the objects that hold the data, which outlive the resource, and in
//! the condition `RestoreOwed`, which outlives a replaced claim. Applications are let in only after both records are cleared, so
//! no crash can leave a record of debt beside their writes.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::recorded;
use operator_api::crd::{ConsulCluster, condition};
use operator_api::k8s::annotation;

/// Annotation of the servers' volume claims, or of the pod of an ephemeral server: [`OWED`], or the result of the restore.
pub const MARK: &str = "consulcluster.dev/initial-restore";

/// Value of [`MARK`] while the restore is owed.
pub const OWED: &str = "owed";

/// Annotation beside [`MARK`]: the claim was new, but its volume already had the data of a cluster.
pub const REUSED: &str = "consulcluster.dev/reused-volume";

/// The result of a restore that would have overwritten data.
pub const SKIPPED: &str = "skipped: the servers already had data";

/// What a cluster owes. A restore passes through the states from `Owed` to `Settled` in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Debt {
    /// No restore was asked for, or the status has its result.
    None,
    /// The spec asks for a restore, and it is not known yet whether the servers have data.
    Undecided {
        /// Whether there are claims, whose servers may be serving applications.
        may_have_data: bool,
    },
    /// The data has to be restored.
    Owed,
    /// The restore has ended with this result, which some marks still lack.
    Settling(String),
    /// The marks have this result, and the status still lacks it.
    Settled(String),
    /// The cluster keeps its data without a restore, for this reason.
    Waived(&'static str),
}

impl Debt {
    /// The debt of a cluster. `holders` are the objects that hold its data.
    pub fn of(cluster: &ConsulCluster, holders: &[&ObjectMeta]) -> Debt {
        let restored = recorded(cluster);
        if restored.is_some_and(|restored| restored.phase.is_final()) {
            return Debt::None;
        }

        let status = cluster.status.as_ref();
        let bootstraps = status.is_some_and(|status| status.bootstrap_server.is_some());
        let is_formed = status.is_some_and(|status| status.cluster_id.is_some());
        let has_source = cluster.spec.restore_from.is_some();
        let is_asked = has_source || restored.is_some();
        let is_marked = holders.iter().any(|holder| is_marked_owed(holder));

        // A cluster that is being formed is empty, whatever an earlier resource has left on its claims.
        if bootstraps && !is_formed && (is_asked || is_marked) {
            return Debt::Owed;
        }

        let has_condition = status
            .is_some_and(|status| condition::is_true(&status.conditions, condition::RESTORE_OWED));
        let mut marks = holders.iter().filter_map(|holder| mark(holder));
        match marks.find(|mark| *mark != OWED) {
            Some(result) if is_marked => Debt::Settling(result.to_owned()),
            Some(result) if has_condition => Debt::Settled(result.to_owned()),
            None if is_marked || has_condition => Debt::Owed,
            _ if !is_asked => Debt::None,
            _ if !is_formed => Debt::Undecided {
                may_have_data: !holders.is_empty(),
            },
            _ if !has_source => Debt::Waived("skipped: spec.restoreFrom was removed"),
            _ => Debt::Waived(SKIPPED),
        }
    }

    /// Whether applications must be kept out.
    pub fn closes_cluster(&self) -> bool {
        match self {
            Debt::None | Debt::Waived(_) => false,
            Debt::Undecided { may_have_data } => !may_have_data,
            Debt::Owed | Debt::Settling(_) | Debt::Settled(_) => true,
        }
    }
}

/// Whether the data of this claim or pod is marked as lacking its restore.
pub fn is_marked_owed(holder: &ObjectMeta) -> bool {
    mark(holder) == Some(OWED)
}

fn mark(holder: &ObjectMeta) -> Option<&str> {
    annotation(holder, MARK)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn debt(status: &Value, marks: &[Option<&str>]) -> Debt {
        let spec = json!({"restoreFrom": {"snapshot": "nightly"}});
        let cluster = from_value(json!({"metadata": {}, "spec": spec, "status": status})).unwrap();
        let holder = |mark: &Option<&str>| {
            from_value(json!({"annotations": mark.map(|mark| json!({MARK: mark}))})).unwrap()
        };
        let holders: Vec<ObjectMeta> = marks.iter().map(holder).collect();
        Debt::of(&cluster, &Vec::from_iter(&holders))
    }

    #[test]
    fn one_result_outweighs_all_records_of_debt() {
        let owed = json!({"type": "RestoreOwed", "status": "True", "reason": "Restoring", "message": "",
            "lastTransitionTime": "2026-11-23T12:00:00Z"});
        let status = json!({"clusterID": "a", "restored": {}, "conditions": [owed]});

        assert_eq!(debt(&status, &[None]), Debt::Owed);
        assert_eq!(
            debt(&status, &[Some(OWED), Some("done")]),
            Debt::Settling("done".to_owned())
        );
        assert_eq!(
            debt(&status, &[None, Some("done")]),
            Debt::Settled("done".to_owned())
        );
    }

    #[test]
    fn a_source_never_makes_existing_data_owe_a_restore() {
        let adopted = json!({"clusterID": "a", "restored": {}});
        let added_later = json!({"clusterID": "a", "bootstrapServer": {"name": "demo-server-0"}});

        assert!(!debt(&Value::Null, &[None]).closes_cluster());
        assert_eq!(debt(&adopted, &[None]), Debt::Waived(SKIPPED));
        assert_eq!(debt(&added_later, &[None]), Debt::Waived(SKIPPED));
    }
}
