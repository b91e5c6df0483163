//! Which servers have lost their node, and whether their volumes can move. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Node, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume, PersistentVolumeClaim, Pod,
};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use super::placement::Relocation;
use crate::pod_status;
use crate::snapshot::Snapshot;
use operator_plan::observe::{LostNode, Running, SpareNode};
use operator_plan::placement::{HOSTNAME_LABEL, Placement};
use operator_plan::plan::Desired;

/// Taints of nodes that were stopped on purpose, such as those that AKS deallocates instead of deleting them.
const STOPPED_TAINTS: [&str; 2] = [
    "node.cloudprovider.kubernetes.io/shutdown",
    "ToBeDeletedByClusterAutoscaler",
];

/// Annotation of a claim with the node for which its volume was provisioned.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// The observed state of Kubernetes nodes. Only `zones` is filled in unless a server may have lost its node.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeReport {
    /// The zones of the servers' nodes, by node name. `None` if Nodes cannot be read.
    pub zones: Option<BTreeMap<String, String>>,
    /// Whether `zones` is `None` for lack of a permission.
    pub are_zones_refused: bool,
    /// Why Jobs that look for a spare node have no pod, by Job name.
    pub check_refusals: BTreeMap<String, String>,
    /// The zone of each unscheduled server's volume, by the server's ordinal.
    pub volume_zones: BTreeMap<usize, String>,
    /// The node of each affected server, by the server's ordinal.
    pub server_nodes: BTreeMap<usize, ServerNode>,
    /// Whether most Kubernetes nodes are lost. Only determined if a replacement is due.
    pub are_most_nodes_lost: bool,
    /// Why the operator may not read nodes or PersistentVolumes.
    pub refusal: Option<String>,
}

/// The node that a server's pod runs on, or that its volume needs.
#[derive(Debug, Clone)]
pub(crate) struct ServerNode {
    pub node_name: String,
    /// The matching Node objects. Empty if the node was deleted. There may be several, because a volume selects nodes by label.
    pub nodes: Vec<Node>,
    /// Name of the PersistentVolume, if it cannot move.
    pub local_volume: Option<String>,
    /// Whether the PersistentVolume has the reclaim policy `Retain`.
    pub is_volume_retained: bool,
}

/// A reference to one node, from a pod or a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NodeReference {
    Name(String),
    Label { key: String, value: String },
}

/// The server pods that are not ready, by ordinal. Empty unless `spec.recovery.replaceLostServerAfterSeconds` is set.
pub(crate) fn suspects(snapshot: &Snapshot) -> Vec<(usize, &Pod)> {
    if after_seconds(snapshot).is_none() {
        return Vec::new();
    }

    let pods = snapshot.objects.server_pods(&snapshot.name);
    pods.filter(|(_, pod)| !pod_status::is_ready(pod)).collect()
}

/// Whether any node has been lost for long enough to replace its server.
pub(crate) fn is_any_due(snapshot: &Snapshot, report: &NodeReport) -> bool {
    let Some(seconds) = after_seconds(snapshot) else {
        return false;
    };
    lost_by_ordinal(snapshot, report)
        .any(|(_, lost)| snapshot.now.duration_since(lost.since).as_secs() >= seconds.into())
}

/// Whether a replacement of this pod was recorded but then interrupted. The deletion of its claim may be waiting for the pod to
/// go.
pub(super) fn is_replaced(snapshot: &Snapshot, pod: &Pod) -> bool {
    let statuses = snapshot.cluster.status.iter();
    let mut records = statuses.flat_map(|status| &status.replaced_servers);
    records.any(|record| pod.metadata.uid.as_ref() == Some(&record.pod_uid))
}

/// The lost Kubernetes nodes, keyed by the Consul node name of the server that ran there.
pub(super) fn observe(
    snapshot: &Snapshot,
    desired: &Desired,
    placement: &Placement,
) -> BTreeMap<String, LostNode> {
    let with_spare_node = |(ordinal, mut lost): (usize, LostNode)| {
        let server = desired.server_slots.get(ordinal)?.name.clone();
        lost.spare_node = if is_volume_discarded(snapshot, ordinal) {
            // The check had passed before the interruption, and waiting cannot save the volume.
            SpareNode::Found
        } else {
            let node = snapshot.nodes.server_nodes.get(&ordinal)?;
            Relocation::new(snapshot, desired, placement, &server).spare_node(snapshot, node)
        };
        Some((server, lost))
    };
    lost_by_ordinal(snapshot, &snapshot.nodes)
        .filter_map(with_spare_node)
        .collect()
}

/// Extends the problem of an unscheduled server with the zone that its volume needs.
pub(super) fn explain_zone(snapshot: &Snapshot, ordinal: usize, running: &mut Running) {
    let problem = &mut running.start_problem;
    if let Some(zone) = snapshot.nodes.volume_zones.get(&ordinal)
        && !problem.is_empty()
    {
        *problem = format!("its volume needs a node in zone {zone}: add one there; {problem}");
    }
}

/// Extends a server's problem with a note that the operator lacks the permission to check whether its node is lost.
pub(super) fn explain_refusal(snapshot: &Snapshot, pod: &Pod, running: &mut Running) {
    let problem = if has_node(pod) {
        &mut running.lost
    } else {
        &mut running.start_problem
    };
    if let Some(refusal) = &snapshot.nodes.refusal
        && !problem.is_empty()
    {
        *problem = format!(
            "the operator cannot replace a lost server without permission to read nodes and PersistentVolumes: set the chart value readNodes=true ({refusal}); {problem}"
        );
    }
}

/// Whether an interrupted replacement has already deleted the server's claim.
fn is_volume_discarded(snapshot: &Snapshot, ordinal: usize) -> bool {
    let claim = snapshot.objects.claim(&snapshot.name, ordinal);
    let pod = snapshot.server_pod(ordinal);
    claim.is_some_and(|claim| claim.metadata.deletion_timestamp.is_some())
        && pod.is_some_and(|pod| is_replaced(snapshot, pod))
}

fn has_node(pod: &Pod) -> bool {
    pod.spec.iter().any(|spec| spec.node_name.is_some())
}

fn after_seconds(snapshot: &Snapshot) -> Option<u32> {
    let recovery = &snapshot.cluster.spec.recovery;
    recovery.replace_lost_server_after_seconds
}

fn lost_by_ordinal(
    snapshot: &Snapshot,
    report: &NodeReport,
) -> impl Iterator<Item = (usize, LostNode)> {
    let pods = snapshot.objects.server_pods(&snapshot.name);
    pods.filter_map(|(ordinal, pod)| {
        let server_node = report.server_nodes.get(&ordinal)?;

        let mut since = node_lost_since(snapshot, server_node)?;
        // Count from the pod's creation at the earliest, because a pod that tolerates the taints of a lost node can be scheduled
        // there again.
        if has_node(pod) {
            since = since.max(pod.metadata.creation_timestamp.as_ref()?.0);
        }

        let lost = LostNode {
            node: server_node.node_name.clone(),
            since,
            local_volume: server_node.local_volume.clone(),
            are_most_nodes_lost: report.are_most_nodes_lost,
            spare_node: SpareNode::Unchecked,
        };
        Some((ordinal, lost))
    })
}

/// When the node was lost, or `None` if it is not lost. A deleted node leaves no timestamp behind, so the cluster's status
/// records when it was first found missing.
fn node_lost_since(snapshot: &Snapshot, server_node: &ServerNode) -> Option<Timestamp> {
    if !server_node.nodes.is_empty() {
        let times: Option<Vec<_>> = server_node.nodes.iter().map(unready_since).collect();
        return times?.into_iter().max();
    }

    let statuses = snapshot.cluster.status.iter();
    let mut records = statuses.flat_map(|status| &status.lost_servers);
    match records.find(|record| record.node == server_node.node_name) {
        Some(record) => Some(record.since.0),
        // Round down, because the status stores whole seconds.
        None => Timestamp::from_second(snapshot.now.as_second()).ok(),
    }
}

/// When the node stopped being ready. `None` if it is ready or has not reported yet.
pub(crate) fn unready_since(node: &Node) -> Option<Timestamp> {
    let conditions = node.status.as_ref()?.conditions.as_ref()?;
    let ready = conditions.iter().find(|found| found.type_ == "Ready")?;
    if ready.status == "True" {
        return None;
    }
    Some(ready.last_transition_time.as_ref()?.0)
}

/// Whether the node was stopped on purpose. It then says nothing about the network or the control plane.
pub(crate) fn is_stopped(node: &Node) -> bool {
    let mut taints = node.spec.iter().flat_map(|spec| &spec.taints).flatten();
    taints.any(|taint| STOPPED_TAINTS.contains(&taint.key.as_str()))
}

/// The only zone in which this volume can be attached. CSI drivers have zone labels of their own.
pub(crate) fn only_zone(volume: &PersistentVolume) -> Option<&String> {
    let affinity = volume.spec.as_ref()?.node_affinity.as_ref()?;
    let [term] = affinity.required.as_ref()?.node_selector_terms.as_slice() else {
        return None;
    };
    let labels = term.match_expressions.iter().flatten();
    let mut labels = labels.filter_map(only_value);
    let (_, zone) = labels.find(|(key, _)| key.ends_with("/zone"))?;
    Some(zone)
}

/// The only node that can ever mount this volume. Returns `None` in case of doubt, because a node-local volume gets discarded. A
/// zonal volume counts as movable, even while its zone has no other node.
pub(crate) fn only_node(
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
) -> Option<NodeReference> {
    let affinity = volume.spec.as_ref()?.node_affinity.as_ref()?;
    let terms = &affinity.required.as_ref()?.node_selector_terms;
    let selected_node = claim.annotations().get(SELECTED_NODE);

    // A node must match one of the terms, so all of them have to name the same node.
    let mut nodes = terms.iter().map(|term| node_of_term(term, selected_node));
    let first = nodes.next()??;
    let is_only = nodes.all(|other| other.as_ref() == Some(&first));
    is_only.then_some(first)
}

fn node_of_term(term: &NodeSelectorTerm, selected_node: Option<&String>) -> Option<NodeReference> {
    let mut fields = term.match_fields.iter().flatten().filter_map(only_value);
    if let Some((_, name)) = fields.find(|(key, _)| *key == "metadata.name") {
        return Some(NodeReference::Name(name.clone()));
    }

    // CSI drivers for local disks have labels of their own, whose value is the name of the node.
    let labels = term.match_expressions.iter().flatten();
    let (key, value) = labels
        .filter_map(only_value)
        .find(|(key, value)| *key == HOSTNAME_LABEL || Some(*value) == selected_node)?;
    Some(NodeReference::Label {
        key: key.clone(),
        value: value.clone(),
    })
}

/// The key and the value of a requirement that accepts only one value.
fn only_value(requirement: &NodeSelectorRequirement) -> Option<(&String, &String)> {
    match requirement.values.as_deref()? {
        [value] if requirement.operator == "In" => Some((&requirement.key, value)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn term(key: &str, operator: &str, values: &[&str]) -> Value {
        json!({"matchExpressions": [{"key": key, "operator": operator, "values": values}]})
    }

    #[test]
    fn a_volume_is_local_only_if_its_affinity_names_one_node() {
        let host = |name| term(HOSTNAME_LABEL, "In", &[name]);
        let by_name = json!({"key": "metadata.name", "operator": "In", "values": ["a"]});
        let zone = term("topology.kubernetes.io/zone", "In", &["west"]);
        for (terms, is_local) in [
            (json!([host("a")]), true),
            (
                json!([term("topology.topolvm.io/node", "In", &["a"])]),
                true,
            ),
            (json!([{"matchFields": [by_name]}]), true),
            (json!([zone]), false),
            (json!([host("a"), zone]), false),
            (json!([host("a"), host("b")]), false),
            (json!([term(HOSTNAME_LABEL, "In", &["a", "b"])]), false),
            (json!([term(HOSTNAME_LABEL, "NotIn", &["a"])]), false),
            (json!([]), false),
        ] {
            let claim = from_value(json!({"metadata": {"annotations": {SELECTED_NODE: "a"}}}));
            let affinity = json!({"required": {"nodeSelectorTerms": terms}});
            let volume = from_value(json!({"spec": {"nodeAffinity": affinity}}));

            let node = only_node(&claim.unwrap(), &volume.unwrap());
            assert_eq!(node.is_some(), is_local, "{terms}");
        }
    }
}
