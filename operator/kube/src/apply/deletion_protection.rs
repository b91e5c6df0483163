//! Finds out whether Kubernetes enforces `spec.deletionProtection`.
//!
//! The policy in `deploy/deletion-protection.yaml` refuses the deletion. It also refuses a status update with the message
//! [`PROBE`]. So a dry run of that update shows whether the policy is enforced, and the operator needs no permission to delete
//! clusters.

use kube::api::PostParams;

use crate::{Kube, post_params};
use operator_api::crd::{ConsulCluster, ConsulClusterStatus, condition};
use operator_plan::plan::{Step, Waiting};
use operator_plan::status::deletion_protected;

/// Status message of the dry run. The policy quotes it, which distinguishes its rejection from other errors.
const PROBE: &str = "deletion-protection-probe";

impl Kube {
    /// Adds the condition `DeletionProtected`. Returns false if the spec enables deletion protection and its enforcement could
    /// not be confirmed.
    pub async fn add_protection_status(
        &self,
        status: &mut ConsulClusterStatus,
        step: &Step,
    ) -> bool {
        if !self.cluster.spec.deletion_protection {
            return true;
        }
        let before = self
            .stored
            .as_ref()
            .map_or(&[][..], |stored| &stored.conditions);
        let mut found = before
            .iter()
            .find(|old| old.type_ == condition::DELETION_PROTECTED)
            .cloned();

        // Probe only when idle or after a spec change: a changing cluster is reconciled several times a second.
        let rests = matches!(
            step,
            Step::Steady
                | Step::Stalled(_)
                | Step::Hibernated { .. }
                | Step::Wait(Waiting::Paused | Waiting::PausedBefore(_))
        );
        let generation = status.observed_generation;
        if (rests
            || found
                .as_ref()
                .is_none_or(|old| old.observed_generation != generation))
            && let Some(is_enforced) = self.probe_policy().await
        {
            found = Some(deletion_protected(
                is_enforced,
                before,
                self.now(),
                generation,
            ));
        }

        if let Some(unmet) = found.as_ref().filter(|found| found.status != "True") {
            status.message = status
                .message
                .take()
                .map(|text| format!("{text}; {}", unmet.message));
        }
        status.conditions.extend(found);
        condition::is_true(&status.conditions, condition::DELETION_PROTECTED)
    }

    /// Whether the policy applies to this cluster. None if the request failed for another reason.
    async fn probe_policy(&self) -> Option<bool> {
        let mut cluster = self.cluster.clone();
        cluster.status.get_or_insert_default().message = Some(PROBE.to_owned());
        let params = PostParams {
            dry_run: true,
            ..post_params()
        };
        match self
            .api::<ConsulCluster>()
            .replace_status(&self.name, &params, &cluster)
            .await
        {
            Ok(_) => Some(false),
            Err(kube::Error::Api(status)) if status.message.ends_with(PROBE) => Some(true),
            Err(error) => {
                tracing::debug!(cluster = self.name, %error, "cannot probe the deletion protection");
                None
            }
        }
    }
}
