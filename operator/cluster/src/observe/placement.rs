//! Where the servers run, and the check for a node that can take one of them. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use crate::names;
use crate::objects::Workload as _;
use crate::snapshot::Snapshot;
use operator_plan::observe::SpareNode;
use operator_plan::placement::keep_apart::node_of;
use operator_plan::placement::{Domain, Location, Placement, node_check};
use operator_plan::plan::{Desired, hash};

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
        let zone = snapshot.nodes.zones.get(node).cloned();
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
        let question = serde_json::json!([server, placement, revision]).to_string();
        Relocation {
            job: names::node_check(&snapshot.name, &hash(&question)),
            crowded,
        }
    }

    /// The result of the check so far.
    pub(super) fn spare_node(&self, snapshot: &Snapshot) -> SpareNode {
        let mut pods = snapshot.objects.node_checks.iter();
        let pod = pods.find(|pod| job_of(pod) == Some(self.job.as_str()));
        pod.map_or(SpareNode::Unchecked, node_check::result)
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
