//! An unreachable or deleted Kubernetes node that a server depends on.

use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// A node that is unreachable or gone, and that a server's pod runs on or needs for its volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct LostNode {
    /// Name of the node.
    pub node: String,
    /// The time when the server lost this node.
    pub since: Timestamp,
    /// Name of the server's PersistentVolume, if it cannot move to another node.
    pub local_volume: Option<String>,
    /// Whether more than half of all nodes are unreachable. Only known once the node has been lost for long enough.
    pub are_most_nodes_lost: bool,
    /// Whether another node can take the server. Only checked before a local volume is discarded.
    pub spare_node: SpareNode,
}

/// Whether a node can take a server without putting a majority of the servers in one place.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SpareNode {
    /// The check has no pod yet.
    #[default]
    Unchecked,
    /// No such node was found so far, for this reason.
    Missing(String),
    /// The volume must not be discarded, whatever nodes there are. The text has the reason and the remedy.
    Refused(String),
    /// The check has run on such a node, but the pod template does not steer the server there yet.
    Unsteered,
    /// The check has run on such a node.
    Found,
}
