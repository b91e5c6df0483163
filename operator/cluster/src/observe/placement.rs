//! Where the servers run, and the check for a node that can take one of them. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::lost_nodes::ServerNode;
use crate::names;
use crate::objects::Workload as _;
use crate::snapshot::Snapshot;
use operator_plan::observe::SpareNode;
use operator_plan::placement::keep_apart::{self, node_of};
use operator_plan::placement::{Domain, Location, Placement, node_check};
use operator_plan::plan::{Desired, hash};

/// The remedy if the operator does not discard a volume.
const BY_HAND: &str =
    "move the server and then replace its volume by hand, as the manual's recovery page describes";

/// What a node must offer to take a lost server.
pub(crate) struct Relocation {
    /// Name of the Job that checks for such a node. It changes with the question, so that no outdated answer counts.
    pub job: String,
    /// Names of the pods whose node or zone the server must avoid.
    pub crowded: BTreeMap<String, Domain>,
}

/// The locations of the servers. A server without a scheduled pod keeps the location in the status, because its volume is there.
pub(super) fn observe(snapshot: &Snapshot, desired: &Desired) -> Placement {
    let slots = desired.server_slots.iter().enumerate();
    let locations = slots.filter_map(|(ordinal, slot)| {
        let pod = snapshot.server_pod(ordinal);
        if pod.is_none() && ordinal >= desired.servers {
            return None;
        }

        let recorded = recorded_location(snapshot, &slot.name);
        let Some(node) = pod.and_then(node_of) else {
            return Some((slot.name.clone(), recorded?));
        };
        // The Node object of a lost server may have been deleted.
        let former_zone = recorded.filter(|former| former.node == node);
        let zone = snapshot
            .nodes
            .zones
            .as_ref()
            .and_then(|zones| zones.get(node).cloned());
        let location = Location {
            node: node.to_owned(),
            zone: zone.or(former_zone.and_then(|former| former.zone)),
        };
        Some((slot.name.clone(), location))
    });
    Placement(locations.collect())
}

impl Relocation {
    pub(crate) fn new(
        snapshot: &Snapshot,
        desired: &Desired,
        placement: &Placement,
        server: &str,
    ) -> Self {
        let pod_name = |(other, domain): (String, Domain)| {
            let ordinal = desired.server_ordinal(&other)?;
            Some((names::server_pod(&snapshot.name, ordinal), domain))
        };
        let crowded = placement.crowded(server, placement.domain_to_keep(server));
        let crowded: BTreeMap<_, _> = crowded.into_iter().filter_map(pod_name).collect();

        let revision = snapshot.objects.servers.as_ref().map(|set| set.revision());
        // A new name also replaces a check that is stuck. Kubernetes never ends a Job whose pod is on a lost node.
        let period = snapshot.now.as_second() / node_check::SECONDS_MAX;
        let question = serde_json::json!([server, placement, revision, period]).to_string();
        Relocation {
            job: names::node_check(&snapshot.name, &hash(&question)),
            crowded,
        }
    }

    /// The result of the check so far, for a server on this lost node.
    pub(super) fn spare_node(&self, snapshot: &Snapshot, lost: &ServerNode) -> SpareNode {
        let set = snapshot.objects.servers.as_ref();
        let template = set.and_then(|set| set.template()?.spec.as_ref());
        if !lost.nodes.is_empty() && template.is_some_and(node_check::tolerates_lost_nodes) {
            return SpareNode::Refused("its tolerations allow its new pod on that node too: if the node will not return, delete the Node object".to_owned());
        }

        let mut pods = snapshot.objects.node_checks.iter();
        let Some(pod) = pods.find(|pod| job_of(pod) == Some(self.job.as_str())) else {
            let refusal = snapshot.nodes.check_refusals.get(&self.job);
            return refusal.map_or(SpareNode::Unchecked, |why| {
                SpareNode::Refused(format!("the Job that looks for another node cannot create its pod: allow that pod, or {BY_HAND} ({why})"))
            });
        };

        // The template cannot be edited during a trial, and the rollout waits for this server. So in that case only the preference
        // for separate nodes steers its new pod.
        let is_steered = set.is_some_and(|set| {
            keep_apart::is_in_trial(set)
                || keep_apart::is_enforced(set, &snapshot.name, &self.crowded)
        });
        match node_check::result(pod) {
            SpareNode::Found if !is_steered => SpareNode::Unsteered,
            SpareNode::Missing(why) if node_check::lacks_claim(&why) => {
                SpareNode::Refused(format!(
                    "the Job that looks for another node has not got its temporary claim: allow one more claim of a server's size in the namespace's quota, or {BY_HAND} ({why})"
                ))
            }
            result => result,
        }
    }
}

/// Name of the Job of a pod.
pub(crate) fn job_of(pod: &Pod) -> Option<&str> {
    let mut owners = pod.owner_references().iter();
    Some(&owners.find(|owner| owner.kind == "Job")?.name)
}

/// Whether the pod belongs to the operator's check for a spare node.
pub(crate) fn is_node_check(pod: &Pod) -> bool {
    let role = pod.labels().get(names::ROLE);
    role.is_some_and(|role| role == names::NODE_CHECK)
}

fn recorded_location(snapshot: &Snapshot, server: &str) -> Option<Location> {
    let mut members = snapshot.cluster.status.as_ref()?.members.iter();
    let member = members.find(|member| member.name == server)?;
    Some(Location {
        node: member.node.clone()?,
        zone: member.zone.clone(),
    })
}
