//! The cluster that a secondary datacenter replicates its data from.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The identity of a primary datacenter's data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimaryLineage {
    /// Name of the datacenter.
    pub datacenter: String,
    /// The ID of the primary's cluster, followed by the IDs of the clusters whose snapshots it has restored.
    pub clusters: Vec<Uuid>,
}

impl PrimaryLineage {
    /// Whether this lineage and `former` have a cluster in common.
    pub fn continues(&self, former: &Self) -> bool {
        self.clusters.iter().any(|id| former.clusters.contains(id))
    }
}
