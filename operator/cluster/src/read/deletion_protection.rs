//! Finds out whether Kubernetes enforces `spec.deletionProtection`.
//!
//! The policy in `deploy/deletion-protection.yaml` refuses the deletion. It also refuses a status update with the message
//! [`PROBE`]. So a dry run of that update shows whether the policy is enforced, and the operator needs no permission to delete
//! clusters.

use kube::api::PostParams;

use super::Reader;
use operator_api::crd::ConsulCluster;
use operator_kube::post_params;

/// Status message of the dry run. The policy quotes it, which distinguishes its rejection from other errors.
const PROBE: &str = "deletion-protection-probe";

impl Reader<'_> {
    /// Whether the policy applies to this cluster. None if the request failed for another reason.
    pub(super) async fn is_protection_enforced(&self) -> Option<bool> {
        let mut cluster = self.cluster.clone();
        cluster.status.get_or_insert_default().message = Some(PROBE.to_owned());
        let params = PostParams {
            dry_run: true,
            ..post_params()
        };
        match self
            .api::<ConsulCluster>()
            .replace_status(self.name, &params, &cluster)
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
