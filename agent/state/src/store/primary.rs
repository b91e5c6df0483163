//! The cluster from which a secondary datacenter has its replicated data.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The identity of a primary datacenter's data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimaryLineage {
    /// Name of the datacenter.
    pub datacenter: String,
    /// The ID of its cluster, then those of the clusters whose data it has restored.
    pub clusters: Vec<Uuid>,
}

impl PrimaryLineage {
    /// Whether both have a cluster in common.
    pub fn continues(&self, former: &Self) -> bool {
        self.clusters.iter().any(|id| former.clusters.contains(id))
    }
}
