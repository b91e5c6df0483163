//! A server's volume claim that is being deleted.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde::{Deserialize, Serialize};

/// A PersistentVolumeClaim that is being deleted. Kubernetes keeps it only as long as the server's pod exists, and the deletion
/// cannot be withdrawn.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeletedClaim {
    /// Name of the claim.
    pub claim: String,
    /// Name of its PersistentVolume.
    pub volume: String,
}

impl DeletedClaim {
    /// Describes the claim, if it is being deleted. A claim without a volume has no data, and is ignored.
    pub fn of(claim: &PersistentVolumeClaim) -> Option<Self> {
        claim.metadata.deletion_timestamp.as_ref()?;
        Some(DeletedClaim {
            claim: claim.metadata.name.clone()?,
            volume: claim.spec.as_ref()?.volume_name.clone()?,
        })
    }
}
