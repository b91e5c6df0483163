//! Tests the permissions that `spec.recovery.replaceLostServerAfterSeconds` needs, long before a node is lost.

use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kube::Api;

use super::Reader;

impl Reader<'_> {
    /// Whether the API server forbids reading Nodes or PersistentVolumes. It checks the permission before it looks for the
    /// object, so any name will do.
    pub(super) async fn lacks_node_permissions(&self) -> bool {
        let nodes: Api<Node> = Api::all(self.client.clone());
        let volumes: Api<PersistentVolume> = Api::all(self.client.clone());
        is_forbidden(&nodes.get_metadata(self.name).await)
            || is_forbidden(&volumes.get_metadata(self.name).await)
    }
}

fn is_forbidden<T>(answer: &kube::Result<T>) -> bool {
    matches!(answer, Err(kube::Error::Api(status)) if status.code == 403)
}
